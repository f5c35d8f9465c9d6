//! An encrypted backup is written with a public key alone.

use std::iter::{empty, once};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use quorate_copy::{
    Backup, BackupWriter, CopyProgress, Error, Notes, PositionPoint, Store, Verification,
};
use quorate_protocol::internal::hex;
use quorate_protocol::{GroupPosition, Offset, ParkedReason, PartitionId};

use crate::golden::with_every_field;
use crate::merging::{grow, prune};
use crate::sample::{CLUSTER, TOPIC, add, batch, contents, data_file, round};

const PUBLIC: &str = "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx";
const PRIVATE: &str = "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N";

pub(crate) async fn writer(directory: &Path) -> BackupWriter {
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
    let point = writer.commit(point, Notes::default()).await.unwrap();
    assert_eq!(verify(dir.path()).await.last_good.as_ref(), Some(point));
    for (name, bytes) in contents(dir.path()) {
        let text = String::from_utf8_lossy(&bytes);
        for hidden in [
            "value",
            "client/",
            "admin/ops",
            "invoices",
            "no leader",
            PUBLIC,
        ] {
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

fn sha256(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// Changes the content of a point, and corrects its hash.
fn forge(path: &Path, format: u32, change: impl Fn(&str) -> String) {
    let text = std::fs::read_to_string(path).expect("a point");
    let (_, content) = text.split_once(r#""content":"#).expect("an envelope");
    let content = change(content.strip_suffix('}').expect("an object"));
    let hash = sha256(content.as_bytes());
    let forged = format!(r#"{{"format":{format},"sha256":"{hash}","content":{content}}}"#);
    std::fs::write(path, forged).expect("written");
}

type Change<'a> = &'a dyn Fn(&str) -> String;

#[tokio::test]
async fn encrypted_part_fits_only_its_own_file() {
    let [dir, plain] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut writer = writer(dir.path()).await;
    writer.bind_blocks().await.unwrap();
    add(&mut writer, &[(0, 1), (0, 2)]).await;
    add(
        &mut crate::sample::writer(plain.path()).await,
        &[(0, 1), (0, 2)],
    )
    .await;
    let (name, good) = ("points/000000000002.json", contents(dir.path()));
    assert!(good["backup.json"].starts_with(br#"{"format":3,"#));
    let sealed = |text: &str| text.find(r#","sealed""#).unwrap();
    let first = String::from_utf8(good["points/000000000001.json"].clone()).unwrap();
    let of_first = &first[sealed(&first)..first.len() - 1];
    let changes: [(u32, Change<'_>); 5] = [
        (3, &|text| text.replace("orders", "others")),
        (3, &|text| format!("{}{of_first}", &text[..sealed(text)])),
        (3, &|text| format!("{}}}", &text[..sealed(text)])),
        (2, &str::to_owned),
        (1, &str::to_owned),
    ];
    for (index, (format, change)) in changes.into_iter().enumerate() {
        forge(&dir.path().join(name), format, change);
        let found = verify(dir.path()).await;
        assert!(found.damage.concat().contains(name), "{index}: {found:?}");
        std::fs::write(dir.path().join(name), &good[name]).unwrap();
    }
    forge(&dir.path().join(name), 3, str::to_owned);
    assert_eq!(verify(dir.path()).await.damaged, 0);

    // The time of the round, in the header of a data file.
    let mut file = std::fs::read(data_file(dir.path(), 1)).unwrap();
    file.truncate(file.len() - 64);
    file[40] ^= 1;
    file.extend(sha256(&file).bytes());
    std::fs::write(data_file(dir.path(), 1), file).unwrap();
    assert!(verify(dir.path()).await.damage[0].contains("cannot be decrypted"));
    std::fs::copy(data_file(plain.path(), 1), data_file(dir.path(), 1)).unwrap();
    assert!(verify(dir.path()).await.damage[0].contains("is not encrypted"));
}

#[tokio::test]
async fn hashes_are_checked_without_a_key() {
    let dir = tempfile::tempdir().unwrap();
    add(&mut writer(dir.path()).await, &[(0, 2), (1, 3)]).await;
    let check = async || {
        let backup = Backup::open(Store::directory(dir.path()).without_decryption());
        let found = backup
            .await
            .unwrap()
            .verify(&CopyProgress::default())
            .await
            .unwrap();
        (found.files, found.damaged)
    };
    assert_eq!(check().await, (2, 0));
    let mut file = std::fs::read(data_file(dir.path(), 1)).unwrap();
    file[200] ^= 1;
    std::fs::write(data_file(dir.path(), 1), file).unwrap();
    assert_eq!(check().await, (1, 1));
}

/// In both, the topic `orders` has left the points, and has then got the file 0 a second time.
#[tokio::test]
async fn backups_of_version_0_4_are_pruned_and_continued() {
    for (name, recipients) in [("0.4-plain", &[][..]), ("0.4-encrypted", &[PUBLIC])] {
        let dir = tempfile::tempdir().unwrap();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
        for (file, bytes) in contents(&golden.join(name)) {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
        assert_eq!(prune(dir.path(), None, false).await.files, 0);
        let mut store = Store::directory(dir.path()).without_decryption();
        let id = Backup::open(store.clone())
            .await
            .unwrap()
            .cluster()
            .unwrap()
            .1;
        for key in recipients {
            store = store.with_recipients(vec![key.parse().unwrap()]).unwrap();
        }
        let mut writer = BackupWriter::open(store, "prod", id).await.unwrap();
        writer.bind_blocks().await.unwrap();
        let mut point = writer.previous().unwrap().clone();
        let orders = &mut point.topics[1];
        let mut files = writer.topic(orders.id, point.time_us).await.unwrap();
        files
            .push(PartitionId::new(0), &batch(4, 10))
            .await
            .unwrap();
        orders.partitions[0].end = Offset::new(5);
        files.finish(orders).await.unwrap();
        assert_eq!((orders.files.first, orders.files.next), (0, 2));
        writer.commit(point, Notes::default()).await.unwrap();
        let found = verify(dir.path()).await;
        assert_eq!((found.points, found.damaged), (4, 0), "{found:?}");
    }
}
