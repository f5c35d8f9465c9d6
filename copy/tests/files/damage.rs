//! `verify` finds every change.

use std::fs;

use quorate_copy::Notes;

use crate::sample::{add, contents, data_file, round, verify, writer};

#[tokio::test]
async fn every_flipped_or_missing_file_fails_the_check() {
    let dir = tempfile::tempdir().unwrap();
    add(&mut writer(dir.path()).await, &[(0, 1), (0, 2), (1, 3)]).await;
    assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
    let files = contents(dir.path());
    assert_eq!(files.len(), 7);
    for (name, good) in files {
        let path = dir.path().join(&name);
        let check = async |what: &str| {
            let said = match verify(dir.path()).await {
                Ok(found) => found.damage.join("; "),
                Err(refusal) => refusal.to_string(),
            };
            assert!(said.contains(&name), "{name}, {what}: {said:?}");
        };
        for at in (0..good.len()).step_by(5) {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 8);
            fs::write(&path, bad).unwrap();
            check(&format!("byte {at}")).await;
        }
        fs::write(&path, &good[..good.len() / 2]).unwrap();
        check("cut").await;
        fs::write(&path, []).unwrap();
        check("empty").await;
        fs::remove_file(&path).unwrap();
        check("missing").await;
        fs::write(&path, good).unwrap();
    }
}

#[tokio::test]
async fn last_good_point_is_the_newest_without_the_damaged_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 1), (0, 2), (0, 3)]).await;
    fs::remove_file(data_file(dir.path(), 1)).unwrap();
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.damaged, found.last_good.unwrap().number), (1, 1));
}

#[tokio::test]
async fn intact_file_of_another_history_is_damage() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    add(&mut writer(dir.path()).await, &[(0, 1), (0, 2)]).await;
    let mut second = writer(other.path()).await;
    for end in [1, 2] {
        let point = round(&second, 0, end, 11).await;
        second.commit(point, Notes::default()).await.unwrap();
    }
    for number in [1, 0] {
        fs::copy(
            data_file(other.path(), number),
            data_file(dir.path(), number),
        )
        .unwrap();
        assert!(verify(dir.path()).await.unwrap().damaged > 0);
    }
}

#[tokio::test]
async fn point_that_names_records_without_files_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let mut point = round(&writer, 0, 2, 10).await;
    point.topics[0].partitions[0].end = quorate_protocol::Offset::new(3);
    writer.commit(point, Notes::default()).await.unwrap();
    let found = verify(dir.path()).await.unwrap();
    assert!(found.damage[0].contains("orders/0"), "{:?}", found.damage);
}

#[tokio::test]
async fn oversized_file_is_not_read() {
    let dir = tempfile::tempdir().unwrap();
    add(&mut writer(dir.path()).await, &[(0, 1)]).await;
    let file = fs::File::create(data_file(dir.path(), 0)).unwrap();
    file.set_len((128 << 20) + 1).unwrap();
    let found = verify(dir.path()).await.unwrap();
    assert!(found.damage[0].contains("more than"), "{:?}", found.damage);
}

#[tokio::test]
async fn problems_beyond_a_hundred_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let mut point = round(&writer, 0, 1, 10).await;
    point.topics[0].files.next += 101;
    writer.commit(point, Notes::default()).await.unwrap();
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.damage.len(), found.damaged), (100, 101));
}
