//! Expiry beside a writer, and with damaged points or wrong times.

use std::fs;

use quorate_copy::{Backup, CopyProgress, Notes, Point, Store};
use quorate_protocol::TopicId;

use crate::merging::{grow, prune};
use crate::sample::{add, data_file, round, verify, writer};

#[tokio::test]
async fn prune_holds_although_the_writer_sets_the_head_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1), (1, 2), (2, 3)]).await;
    let head = fs::read(dir.path().join("backup.json")).unwrap();
    assert_eq!(prune(dir.path(), Some(1), false).await.oldest_point, 2);
    fs::write(dir.path().join("backup.json"), head).unwrap();
    add(&mut writer, &[(2, 4)]).await;
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (3, 3, 0));
}

#[tokio::test]
async fn damaged_and_missing_points_expire_like_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5)]).await;
    fs::write(dir.path().join("points/000000000001.json"), "torn").unwrap();
    fs::remove_file(dir.path().join("points/000000000003.json")).unwrap();
    assert_eq!(writer.expire(4).await.unwrap(), 3);
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (2, 2, 0));
    assert!(!data_file(dir.path(), 0).exists());
}

#[tokio::test]
async fn point_from_the_future_neither_ages_nor_keeps_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let now_us = quorate_copy::clock::now_us();
    let (hour_us, mut end) = (3_600_000_000, 0);
    let mut add_at = async |finished_us| {
        end += 1;
        let mut point = round(&writer, 0, end, 10).await;
        point.time_us = finished_us;
        point.finished_us = finished_us;
        writer.commit(point, Notes::default()).await.unwrap();
    };
    for finished_us in [
        now_us - 2 * hour_us,
        now_us - hour_us,
        now_us + 48 * hour_us,
    ] {
        add_at(finished_us).await;
    }
    assert_eq!(prune(dir.path(), Some(24 * hour_us), false).await.points, 0);
    add_at(now_us).await;
    assert_eq!(prune(dir.path(), Some(0), false).await.points, 3);
}

#[tokio::test]
async fn last_point_with_intact_files_does_not_expire() {
    let dir = tempfile::tempdir().unwrap();
    grow(&mut writer(dir.path()).await, 1..=4).await;
    fs::remove_file(data_file(dir.path(), 2)).unwrap();
    let expiry = prune(dir.path(), Some(0), false).await;
    assert_eq!(expiry.oldest_point, 2);
    assert!(expiry.held_back.unwrap().contains("the topic orders"));
}

#[tokio::test]
async fn files_are_followed_beyond_one_window_of_points() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let mut point = round(&writer, 0, 1, 10).await;
    let mut wide = point.topics[0].clone();
    wide.id = TopicId::new(10);
    wide.files = Default::default();
    wide.partitions = vec![Default::default(); 65_536];
    point.topics.push(wide);
    writer.commit(point, Notes::default()).await.unwrap();
    grow(&mut writer, 2..=2).await;
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.files, found.damaged), (2, 0));
}

#[tokio::test]
async fn points_that_expire_during_a_check_are_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1), (1, 2), (2, 3)]).await;
    let opened = Backup::open(Store::directory(dir.path())).await.unwrap();
    writer.expire(2).await.unwrap();
    let found = opened.verify(&CopyProgress::default()).await.unwrap();
    assert_eq!((found.points, found.damaged), (2, 0));
    assert_eq!(found.last_good.unwrap().number, 3);
}

#[tokio::test]
async fn check_goes_on_with_later_points_when_its_own_expire() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1)]).await;
    let opened = Backup::open(Store::directory(dir.path())).await.unwrap();
    add(&mut writer, &[(1, 2)]).await;
    writer.expire(2).await.unwrap();
    let found = opened.verify(&CopyProgress::default()).await.unwrap();
    assert_eq!((found.damaged, found.last_good.unwrap().number), (0, 2));
}

#[tokio::test]
async fn number_of_a_deleted_file_is_not_used_again() {
    // A point has named the files, or only an interrupted round has written them.
    for is_named in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut first = writer(dir.path()).await;
        let point = round(&first, 0, 2, 2 << 20).await;
        if is_named {
            first.commit(point, Notes::default()).await.unwrap();
        }
        first
            .commit(Point::default(), Notes::default())
            .await
            .unwrap();
        first.expire(99).await.unwrap();
        assert!(!data_file(dir.path(), 1).exists());
        drop(first);
        let mut second = writer(dir.path()).await;
        add(&mut second, &[(2, 3)]).await;
        assert_eq!(second.previous().unwrap().topics[0].files.first, 2);
    }
}

#[tokio::test]
async fn files_of_a_running_round_are_no_leftovers() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    writer
        .commit(Point::default(), Notes::default())
        .await
        .unwrap();
    let point = round(&writer, 0, 1, 10).await;
    assert_eq!(prune(dir.path(), Some(0), false).await.files, 0);
    writer.commit(point, Notes::default()).await.unwrap();
    assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
}

#[tokio::test]
async fn files_of_a_point_that_cannot_be_read_stay() {
    let dir = tempfile::tempdir().unwrap();
    add(&mut writer(dir.path()).await, &[(0, 1), (1, 2)]).await;
    fs::write(dir.path().join("points/000000000001.json"), "torn").unwrap();
    assert_eq!(prune(dir.path(), None, false).await.files, 0);
}
