//! Two programs in one directory.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::time::Duration;

use quorate_copy::clock::{now_us, time_of};

use crate::merging::{grow, prune};
use crate::sample::{TOPIC, add, batch, contents, data_file, verify, writer};

#[tokio::test]
async fn new_files_get_the_owner_and_the_mode_of_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, head) = (writer(dir.path()).await, dir.path().join("backup.json"));
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&head, Permissions::from_mode(0o640)).unwrap();
    if head.metadata().unwrap().uid() == 0 {
        chown(&head, Some(65_534), Some(65_534)).unwrap();
    }
    let model = head.metadata().unwrap();
    grow(&mut writer, 1..=17).await;
    writer.merge().await.unwrap();
    assert_eq!(prune(dir.path(), Some(1), false).await.points, 15);
    let files = contents(dir.path()).into_keys().map(|name| (name, 0o640));
    for (name, mode) in files.chain([("merged/points".to_owned(), 0o750)]) {
        let found = dir.path().join(&name).metadata().unwrap();
        let found = (found.uid(), found.gid(), found.mode() & 0o777);
        assert_eq!(found, (model.uid(), model.gid(), mode), "{name}");
    }
}

#[tokio::test]
async fn writer_and_prune_both_succeed_and_set_nothing_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    grow(&mut writer, 1..=2).await;
    for end in 3..30 {
        let ((), pruned) = tokio::join!(
            grow(&mut writer, end..=end),
            prune(dir.path(), Some(1), false)
        );
        let head = fs::read_to_string(dir.path().join("backup.json")).unwrap();
        let numbers = format!(
            r#""oldest_point":{},"newest_point":{end}"#,
            pruned.oldest_point
        );
        assert!(head.contains(&numbers), "{head}");
    }
    assert_eq!(verify(dir.path()).await.unwrap().damaged, 0);
}

#[tokio::test]
async fn writer_changes_nothing_in_a_directory_that_was_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let mut old = writer(&path).await;
    add(&mut old, &[(0, 1), (1, 2), (2, 3)]).await;
    fs::rename(&path, dir.path().join("aside")).unwrap();
    add(
        &mut crate::encryption::writer(&path).await,
        &[(0, 1), (1, 2), (2, 3)],
    )
    .await;
    let before = contents(&path);
    let mut files = old.topic(TOPIC, 4).await.unwrap();
    files
        .push(quorate_protocol::PartitionId::new(0), &batch(3, 10))
        .await
        .unwrap();
    files
        .finish(&mut crate::sample::topic(2, 4))
        .await
        .unwrap_err();
    old.expire(99).await.unwrap_err();
    let refusal = old.reload().await.unwrap_err();
    assert!(
        refusal.to_string().contains("is encrypted for"),
        "{refusal}"
    );
    assert_eq!(contents(&path), before);
}

#[tokio::test]
async fn temporary_file_is_deleted_after_ten_minutes() {
    let dir = tempfile::tempdir().unwrap();
    add(&mut writer(dir.path()).await, &[(0, 1)]).await;
    let leave = |name: &str, seconds: u64| {
        let path = data_file(dir.path(), 1).with_extension(name);
        let modified = time_of(now_us()) - Duration::from_secs(seconds);
        File::create(&path).unwrap().set_modified(modified).unwrap();
        path
    };
    let (young, old) = (leave("a.partial", 500), leave("partial", 601));
    assert_eq!(prune(dir.path(), None, false).await.files, 1);
    assert!(young.exists() && !old.exists());
    let old = leave("b.partial", 601);
    writer(dir.path()).await;
    assert!(young.exists() && !old.exists());
}
