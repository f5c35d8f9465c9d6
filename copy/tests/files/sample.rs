//! Backups of invented records.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_copy::{
    Backup, BackupWriter, CopyProgress, Files, LastBatch, Notes, PartitionPoint, Point, Store,
    TopicPoint, Verification,
};
use quorate_protocol::{
    AckLevel, BatchBuilder, BatchIdentity, ClusterId, GroupId, HybridTime, MessageId, Offset,
    PartitionId, ProducerEpoch, ProducerId, RecordBatch, RecordDraft, Sequence, Stamp, StorageMode,
    Term, TopicId, TopicSettings,
};

pub(crate) const CLUSTER: ClusterId = ClusterId::new(7);
pub(crate) const TOPIC: TopicId = TopicId::new(9);

/// One record of `size` bytes.
pub(crate) fn batch(offset: u64, size: usize) -> RecordBatch {
    let mut builder = BatchBuilder::new(size);
    let record = RecordDraft {
        key: Some(b"key"),
        value: Some(&vec![b'v'; size]),
        headers: &[("name", Some(b"value"))],
        timestamp_us: 1_000,
        id: Some(MessageId::new(u128::from(offset) + 1)),
    };
    builder.push(&record).expect("a record");
    let draft = builder.finish(BatchIdentity {
        producer_id: ProducerId::new(1),
        epoch: ProducerEpoch::new(1),
        base_sequence: Sequence::new(offset),
        topic_hash: 0,
    });
    draft.stamp(Stamp {
        base_offset: Offset::new(offset),
        term: Term::new(2),
        append_time: HybridTime::from_parts(2_000 + offset, 0),
        group: GroupId::new(1),
    })
}

pub(crate) fn topic(start: u64, end: u64) -> TopicPoint {
    TopicPoint {
        name: "orders".to_owned(),
        growths: quorate_protocol::Growths::default(),
        id: TOPIC,
        replicas: 3,
        settings: TopicSettings {
            retention_bytes: 0,
            retention_time_ms: 0,
            storage: StorageMode::FILE,
            flush_interval_us: 0,
            ack: AckLevel::QUORUM,
            dedup_window_ms: 120_000,
            dedup_ids_max: TopicSettings::NO_DEDUP_CAP,
            segment_age_ms: 604_800_000,
            record_bytes_max: 1 << 20,
            store_publisher: false,
        },
        partitions: vec![PartitionPoint {
            start: Offset::new(start),
            end: Offset::new(end),
            term: Term::new(2),
            last: Some(LastBatch::of(&batch(end - 1, 1))),
            read_us: end,
            ..PartitionPoint::default()
        }],
        files: Files::default(),
    }
}

pub(crate) async fn writer(directory: &Path) -> BackupWriter {
    let opened = BackupWriter::open(Store::directory(directory), "prod", CLUSTER);
    opened.await.expect("a writer")
}

/// Writes the records that the backup lacks of `start..end`, and returns a point at the time `end`.
pub(crate) async fn round(writer: &BackupWriter, start: u64, end: u64, size: usize) -> Point {
    let mut files = writer.topic(TOPIC, end).await.expect("the topic");
    let held = files.held().first().map_or(0, |held| held.end.get());
    for offset in held.max(start)..end {
        let pushed = files.push(PartitionId::new(0), &batch(offset, size)).await;
        pushed.expect("written");
    }
    let mut topic = topic(start, end);
    Point {
        time_us: end,
        finished_us: end,
        new_bytes: files.finish(&mut topic).await.expect("written"),
        topics: vec![topic],
        ..Point::default()
    }
}

/// Adds a point for each log range.
pub(crate) async fn add(writer: &mut BackupWriter, ranges: &[(u64, u64)]) {
    for (start, end) in ranges {
        let point = round(writer, *start, *end, 10).await;
        writer
            .commit(point, Notes::default())
            .await
            .expect("a point");
    }
}

pub(crate) async fn verify(directory: &Path) -> quorate_copy::Result<Verification> {
    let backup = Backup::open(Store::directory(directory)).await?;
    backup.verify(&CopyProgress::default()).await
}

pub(crate) fn data_file(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("topics/{TOPIC}/{number:012}"))
}

/// All files below `directory`, by their relative names.
pub(crate) fn contents(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut open = vec![directory.to_owned()];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            let entries = path.read_dir().expect("a directory");
            open.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else {
            let name = path.strip_prefix(directory).expect("inside").display();
            files.insert(name.to_string(), std::fs::read(&path).expect("a file"));
        }
    }
    files
}
