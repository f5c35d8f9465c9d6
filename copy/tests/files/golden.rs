//! The format does not change, and a newer one is refused.

use std::path::Path;

use quorate_copy::{
    AccessPoint, Backup, GroupPoint, Notes, Point, PositionPoint, QuotaPoint, RevocationPoint,
    RulePoint, Store,
};
use quorate_protocol::Offset;

use crate::sample::{add, round, verify, writer};
use crate::unpacked::unpacked;

pub(crate) fn with_every_field(mut point: Point) -> Point {
    let partition = &mut point.topics[0].partitions[0];
    partition.missed = Some((Offset::new(2), Offset::new(3)));
    partition.incomplete = Some("no leader".to_owned());
    partition.absent = true;
    partition.positions.push(PositionPoint {
        group: "billing".to_owned(),
        committed: Offset::new(4),
        cursor: vec![1, 2, 3],
    });
    point.groups.push(GroupPoint {
        name: "billing".to_owned(),
        created_us: 1,
        settings: [("order".to_owned(), "none".to_owned())].into(),
        authors: ["admin/ops", "", ""].map(str::to_owned),
        pause: None,
        owner: quorate_protocol::GroupOwner::Shared,
    });
    point.access = Some(AccessPoint {
        rules: vec![RulePoint {
            denies: false,
            principals: "client/billing".to_owned(),
            actions: "subscribe".to_owned(),
            on: "orders".to_owned(),
            note: "invoices".to_owned(),
        }],
        quotas: vec![QuotaPoint {
            principals: "client/*".to_owned(),
            publish: Some(1 << 20),
            deliver: None,
            connections: Some(8),
        }],
        revocations: vec![RevocationPoint {
            principal: "client/old".to_owned(),
            serial: Some("0a".to_owned()),
            issued_until_us: 1,
            banned: false,
        }],
    });
    point
}

#[tokio::test]
async fn golden_backup_of_format_1_is_read_and_written() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/format-1");
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    add(&mut writer, &[(0, 2)]).await;
    let point = with_every_field(round(&writer, 3, 5, 10).await);
    let point = writer.commit(point, Notes::default()).await.unwrap();
    let read = verify(&golden).await.unwrap();
    let written = verify(dir.path()).await.unwrap();

    for found in [&read, &written] {
        assert_eq!((found.points, found.files, found.damaged), (2, 2, 0));
    }
    assert_eq!(written.last_good.as_ref(), Some(point));
    assert_eq!(unpacked(dir.path()), unpacked(&golden));

    let (read, mut expected) = (read.last_good.unwrap(), point.clone());
    expected.new_bytes = read.new_bytes;
    expected.topics[0].files.sha256 = read.topics[0].files.sha256.clone();
    assert_eq!(read, expected);
}

#[tokio::test]
async fn newer_format_is_refused_with_its_number() {
    let dir = tempfile::tempdir().unwrap();
    let head = r#"{"format":4,"sha256":"","content":{}}"#;
    std::fs::write(dir.path().join("backup.json"), head).unwrap();
    let refusal = Backup::open(Store::directory(dir.path()))
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("has format 4"), "{refusal}");
}
