//! Writers that are interrupted, meet each other, or delete old points.

use std::os::unix::fs::PermissionsExt;

use quorate_copy::{BackupWriter, Notes, Point, Store};
use quorate_protocol::ClusterId;

use crate::sample::{CLUSTER, TOPIC, add, contents, data_file, round, verify, writer};

#[tokio::test]
async fn interrupted_round_is_continued_after_its_last_file() {
    let dir = tempfile::tempdir().unwrap();
    for (interrupted, end) in [(2, 3), (5, 6)] {
        round(&writer(dir.path()).await, 0, interrupted, 10).await;
        let mut writer = writer(dir.path()).await;
        let held = writer.topic(TOPIC, 0).await.unwrap().held()[0].end;
        assert_eq!(held.get(), interrupted);
        add(&mut writer, &[(0, end)]).await;
    }
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (2, 4, 0));
}

#[tokio::test]
async fn damaged_file_of_an_interrupted_round_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1)]).await;
    round(&writer, 0, 2, 10).await;
    round(&writer, 0, 3, 10).await;
    std::fs::write(data_file(dir.path(), 1), "torn").unwrap();
    add(&mut writer, &[(0, 4)]).await;
    assert_eq!(writer.previous().unwrap().topics[0].files.first, 3);
    assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
}

#[tokio::test]
async fn topic_with_a_missing_file_is_copied_anew_by_the_next_writer() {
    for missing in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        add(&mut writer(dir.path()).await, &[(0, 1), (0, 2), (0, 3)]).await;
        std::fs::remove_file(data_file(dir.path(), missing)).unwrap();
        let mut writer = writer(dir.path()).await;
        add(&mut writer, &[(0, 4), (0, 5)]).await;
        assert_eq!(writer.previous().unwrap().topics[0].files.first, 3);
        writer.expire(5).await.unwrap();
        assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
    }
}

#[tokio::test]
async fn directory_with_other_files_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("lost+found")).unwrap();
    std::fs::write(dir.path().join("ca.key"), "secret").unwrap();
    let opened = BackupWriter::open(Store::directory(dir.path()), "prod", CLUSTER).await;
    assert!(opened.unwrap_err().to_string().contains("contains ca.key"));
    std::fs::remove_file(dir.path().join("ca.key")).unwrap();
    add(&mut writer(dir.path()).await, &[(0, 1)]).await;
}

#[tokio::test]
async fn batches_beyond_the_size_of_a_file_go_to_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let point = round(&writer, 0, 2, 2 << 20).await;
    assert_eq!(point.topics[0].files.next, 2);
    writer.commit(point, Notes::default()).await.unwrap();
    assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
    let mode = data_file(dir.path(), 0).metadata().unwrap().permissions();
    assert_eq!(mode.mode() & 0o077, 0);
}

#[tokio::test]
async fn second_writer_and_other_cluster_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let open = async |id| {
        let opened = BackupWriter::open(Store::directory(dir.path()), "prod", id).await;
        opened.unwrap_err().to_string()
    };
    let first = writer(dir.path()).await;
    assert!(open(CLUSTER).await.contains("another process writes"));
    first.close().await.unwrap();
    assert!(open(ClusterId::new(8)).await.contains("is of the cluster"));
}

#[tokio::test]
async fn existing_point_is_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1)]).await;
    let path = dir.path().join("points/000000000002.json");
    std::fs::write(&path, "theirs").unwrap();
    let refusal = writer
        .commit(Point::default(), Notes::default())
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("another process writes"));
    assert_eq!(std::fs::read(path).unwrap(), b"theirs");
}

#[tokio::test]
async fn expiry_keeps_exactly_what_the_remaining_points_need() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 10), (0, 20), (15, 30), (30, 40)]).await;
    for (since, points, files) in [(19, 4, 4), (20, 3, 4), (35, 2, 3), (99, 1, 1)] {
        writer.expire(since).await.unwrap();
        let found = verify(dir.path()).await.unwrap();
        assert_eq!(
            (found.points, found.files, found.damaged),
            (points, files, 0)
        );
        assert_eq!(contents(dir.path()).len() as u64, 1 + points + files);
    }
    writer
        .commit(Point::default(), Notes::default())
        .await
        .unwrap();
    writer.expire(99).await.unwrap();
    assert_eq!(
        contents(dir.path()).len(),
        2,
        "a deleted topic has no files"
    );
}

#[tokio::test]
async fn topic_that_returns_survives_the_expiry_of_its_old_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 10)]).await;
    writer
        .commit(Point::default(), Notes::default())
        .await
        .unwrap();
    add(&mut writer, &[(0, 20)]).await;
    assert_eq!(writer.expire(99).await.unwrap(), 2);
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.files, found.damaged), (1, 0));
    assert_eq!(contents(dir.path()).len(), 3);
}
