//! An encrypted backup is written with a public key alone.

use std::iter::{empty, once};
use std::path::Path;

use quorate_copy::{Backup, BackupWriter, CopyProgress, Error, PositionPoint, Store, Verification};
use quorate_protocol::{GroupPosition, Offset, ParkedReason};

use crate::golden::with_every_field;
use crate::merging::{grow, prune};
use crate::sample::{CLUSTER, TOPIC, add, contents, data_file, round};

const PUBLIC: &str = "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx";
const PRIVATE: &str = "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N";

async fn writer(directory: &Path) -> BackupWriter {
    let recipient = PUBLIC.parse().expect("a public key");
    let store = Store::directory(directory).with_recipients(vec![recipient]);
    let opened = BackupWriter::open(store.expect("a store"), "prod", CLUSTER);
    opened.await.expect("a writer")
}

async fn verify(directory: &Path) -> Verification {
    let identity = PRIVATE.parse().expect("a private key");
    let store = Store::directory(directory).with_identities(vec![identity]);
    let backup = Backup::open(store).await.expect("a backup");
    let verified = backup.verify(&CopyProgress::default()).await;
    verified.expect("a result")
}

#[tokio::test]
async fn store_sees_no_record_key_or_rule() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    let mut point = with_every_field(round(&writer, 3, 5, 10).await);
    let parked = (Offset::new(3), Offset::new(4));
    let reason = ParkedReason {
        attempts: 1,
        reason: "cannot parse the value".to_owned(),
    };
    let position = GroupPosition::new(
        parked.1,
        empty(),
        once(parked),
        empty(),
        once((parked.0, reason)),
    );
    let positions = &mut point.topics[0].partitions[0].positions;
    positions.push(PositionPoint::of("jobs".to_owned(), &position));
    let point = writer.commit(point).await.unwrap();
    assert_eq!(verify(dir.path()).await.last_good.as_ref(), Some(point));
    for (name, bytes) in contents(dir.path()) {
        let text = String::from_utf8_lossy(&bytes);
        for hidden in ["value", "client/", "admin/ops", "invoices", PUBLIC] {
            assert!(!text.contains(hidden), "{name} has {hidden}");
        }
        // Version 0.3 refuses a file of this format.
        assert!(
            text.starts_with(r#"{"format":2,"#) || text.starts_with("QRBK\x02"),
            "{name}"
        );
    }

    let without_key = Store::directory(dir.path()).without_decryption();
    let readable = Backup::open(without_key)
        .await
        .unwrap()
        .point(1)
        .await
        .unwrap();
    let position = readable.topics[0].partitions[0].positions[1]
        .decode()
        .unwrap();
    assert_eq!(
        (position.parked(), position.reasons().len()),
        (&[parked][..], 0)
    );

    // Without backup.json, a point still tells that it needs a key.
    std::fs::remove_file(dir.path().join("backup.json")).unwrap();
    let backup = Backup::open(Store::directory(dir.path())).await.unwrap();
    assert!(matches!(backup.point(1).await, Err(Error::Refused { .. })));
}

#[tokio::test]
async fn public_key_continues_expires_and_notices_lost_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = writer(dir.path()).await;
    add(&mut first, &[(0, 2)]).await;
    // The writer is killed before it stores the point.
    round(&first, 0, 4, 10).await;
    drop(first);

    let mut second = writer(dir.path()).await;
    let held = second.topic(TOPIC, 5).await.unwrap().held()[0].clone();
    assert_eq!((held.end.get(), held.last.unwrap().appended_us), (4, 2_003));
    add(&mut second, &[(2, 6)]).await;
    assert_eq!(second.expire(6).await.unwrap(), 1);
    assert!(!data_file(dir.path(), 0).exists());
    let found = verify(dir.path()).await;
    assert_eq!((found.points, found.files, found.damaged), (1, 2, 0));
    drop(second);

    std::fs::remove_file(data_file(dir.path(), 1)).unwrap();
    add(&mut writer(dir.path()).await, &[(2, 7)]).await;
    assert_eq!(verify(dir.path()).await.last_good.unwrap().number, 3);
}

#[tokio::test]
async fn plain_file_is_not_taken_into_an_encrypted_backup() {
    let [plain, dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    round(&crate::sample::writer(plain.path()).await, 0, 2, 10).await;
    let writer = writer(dir.path()).await;
    std::fs::rename(plain.path().join("topics"), dir.path().join("topics")).unwrap();
    assert!(writer.topic(TOPIC, 2).await.unwrap().held().is_empty());
}

#[tokio::test]
async fn files_of_several_runs_are_merged_and_pruned_without_a_key() {
    let dir = tempfile::tempdir().unwrap();
    grow(&mut writer(dir.path()).await, 1..=10).await;
    let mut second = writer(dir.path()).await;
    grow(&mut second, 11..=20).await;
    second.merge().await.unwrap();
    assert!(!data_file(dir.path(), 0).exists());
    let found = verify(dir.path()).await;
    assert_eq!((found.points, found.files, found.damaged), (20, 20, 0));
    assert_eq!(prune(dir.path(), Some(0), false).await.points, 19);
    let found = verify(dir.path()).await;
    assert_eq!((found.points, found.files, found.damaged), (1, 20, 0));
}

/// Keys and nonces are random, so this backup is only read.
#[tokio::test]
async fn golden_encrypted_backup_is_read() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/format-2-encrypted");
    let found = verify(&golden).await;
    assert_eq!((found.points, found.files, found.damaged), (1, 1, 0));
    let point = found.last_good.unwrap();
    assert_eq!(point.topics[0].partitions[0].end.get(), 2);
    assert_eq!(
        point.access.unwrap().revocations[0].principal,
        "client/thief"
    );
}
