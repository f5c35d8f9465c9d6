//! The records of the journal: copies of log entries, each with the position that it continues.
//!
//! The value of a record is the batch of the entry. Its key:
//!
//! ```text
//! at  field
//!  0  u8 version 1, u8 kind of the entry
//!  2  u64 replica
//! 10  u64 index
//! 18  u32 chain value before the entry
//! ```

use bytes::Bytes;
use quorate_protocol::{
    BatchBuilder, LogIndex, RecordBatch, RecordDraft, RecordView, ReplicaId, records,
};

use crate::entry::{Entry, EntryKind};
use crate::file::Storage;
use crate::layout::{FieldReader, FieldWriter, in_memory};
use crate::log::ChainedEntry;

/// The first byte of a record's key.
const VERSION: u8 = 1;
/// The version and the kind, the replica and the index as u64, and the chain as u32.
const KEY_LEN: usize = 22;
/// A batch of the journal takes no further record once it has this length. That keeps it far below
/// the 8 MiB that a frame can hold.
const BATCH_LEN: u64 = 1 << 20;

/// Copies of entries of any number of logs, which become durable with one flush.
#[derive(Debug, Default)]
pub struct JournalWrite {
    pub(super) batches: Vec<BatchBuilder>,
}

impl JournalWrite {
    /// Adds the copy of an entry; false if it is too long.
    pub(super) fn push(
        &mut self,
        storage: &dyn Storage,
        replica: ReplicaId,
        chain: u32,
        entry: &Entry,
    ) -> bool {
        let key = FieldWriter::new(KEY_LEN)
            .bytes(&[VERSION, entry.kind.to_byte()])
            .u64(replica.get())
            .u64(entry.index.get())
            .u32(chain)
            .done();
        let record = RecordDraft {
            key: Some(&key),
            value: Some(entry.batch.bytes()),
            headers: &[],
            timestamp_us: 0,
            id: None,
        };
        let full = in_memory(storage.threshold("journal batch", 64, BATCH_LEN));
        let open = self.batches.last_mut();
        if open.is_some_and(|open| open.len() < full && open.push(&record).is_ok()) {
            return true;
        }
        let mut batch = BatchBuilder::new(4096);
        let fits = batch.push(&record).is_ok();
        self.batches.extend(fits.then_some(batch));
        fits
    }
}

/// The copies in one batch of the journal; `None` if it has anything else.
pub(crate) fn decode(batch: &RecordBatch) -> Option<Vec<(ReplicaId, ChainedEntry)>> {
    let payload = batch.payload();
    records(&payload, batch.record_count(), batch.base_timestamp_us())
        .map(|record| decode_record(&record.ok()?))
        .collect()
}

fn decode_record(record: &RecordView<'_>) -> Option<(ReplicaId, ChainedEntry)> {
    let mut key = FieldReader::new(record.key?);
    if key.u8()? != VERSION {
        return None;
    }
    let kind = EntryKind::from_byte(key.u8()?)?;
    let replica = ReplicaId::new(key.u64()?);
    let index = LogIndex::new(key.u64()?);
    let chain = key.u32()?;
    // A copy, so that the entries of one replica do not keep those of all others in memory.
    let batch = RecordBatch::parse(Bytes::copy_from_slice(record.value?)).ok()?;
    let entry = Entry { index, kind, batch };
    key.is_empty()
        .then_some((replica, ChainedEntry { chain, entry }))
}
