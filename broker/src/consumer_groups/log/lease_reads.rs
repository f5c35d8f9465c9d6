//! Reads the records of a lease and encodes the frames that deliver them. Also reads keys for key
//! order.

use std::hash::{DefaultHasher, Hasher};
use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use quorate_net::memory::{Holder, MemoryPermit};
use quorate_protocol::{
    Bounded, LeaseGrant, Message, Offset, RecordBatch, offset_runs, records, records_header,
};

use crate::consumer_groups::strategy::events::{KeyHash, KeysRead, Lease, LeaseResult};
use crate::partition::{DecompressedBatches, Partition, PartitionReadError, truncate_decompressed};

/// Maximum bytes in one lease, unless its first record is larger.
const LEASE_BYTES_MAX: u64 = 1 << 20;
/// Size of the first log read for a run of records. Each further read doubles it.
const READ_BYTES: usize = 64 << 10;
/// A run of records continues after a gap of at most so many offsets.
const GAP_MAX: u64 = 32;
/// Maximum bytes that are read from the log for one lease. Each read counts as at least
/// `READ_BYTES`, because it may wait for the disk.
const LOG_BYTES_MAX: usize = 4 << 20;
/// A batch is kept in pieces if a lease has less than one of this many of its records.
const SPARSE_PARTS: u64 = 8;
/// Batches that decompress to more than this are sent whole.
const DECOMPRESSED_MAX: usize = 4 << 20;
/// How many bytes of records are read at once for their keys.
const KEYS_BYTES: usize = 256 << 10;

/// Reads the records of a lease. Returns the frames for the member, as chunks.
pub(crate) async fn read(
    partition: &Partition,
    term: u64,
    lease: &Lease,
    holder: Holder,
) -> (LeaseResult, Vec<Bytes>) {
    let bytes_max = usize::try_from(lease.bytes_max.min(LEASE_BYTES_MAX)).unwrap_or(usize::MAX);
    let wanted: Vec<_> = lease.records.iter().collect();
    let first = lease.records.first().unwrap_or_default();
    let until = wanted.last().map_or(first, |(_, to)| *to);
    let memory = match partition.page_memory(holder, first, until, bytes_max) {
        Ok(memory) => memory,
        Err(request) => request.await,
    };
    let mut leased = LeasedBatches {
        partition,
        term,
        wanted: &wanted,
        to: first,
        batches: Vec::new(),
        bytes: 0,
    };

    let (mut run_end, mut read_bytes, mut log_bytes) = (first, READ_BYTES, 0);
    while let Some(next) = leased.next_wanted().filter(|_| leased.bytes < bytes_max) {
        if let Some(piece) = partition.read_piece(term, next) {
            leased.add(next, &[piece]);
            continue;
        }
        if log_bytes >= LOG_BYTES_MAX {
            break;
        }

        if next >= run_end {
            (run_end, read_bytes) = (end_of_run(leased.still_wanted(next)), READ_BYTES);
        }
        let bytes = read_bytes.min(bytes_max - leased.bytes);
        read_bytes = 2 * bytes;

        let mut read = partition.read_until(next, run_end, bytes, &memory).await;
        if let Ok(batches) = &mut read {
            truncate_decompressed(batches, bytes);
            let lengths = batches
                .iter()
                .map(|batch| batch.uncompressed_len() as usize);
            log_bytes += lengths.sum::<usize>().max(READ_BYTES);
        }
        match read {
            Ok(batches) if leased.add(next, &batches) => {}
            // Send what was read; the rest goes into a later lease.
            _ if !leased.batches.is_empty() => break,
            Ok(_) => {
                report_missing(partition, next);
                return (LeaseResult::Failed, Vec::new());
            }
            Err(error) => return (refused(partition, next, &error), Vec::new()),
        }
    }
    frames(lease, &leased, memory)
}

/// The end of the first ranges, which are so close that one read serves them best.
fn end_of_run(wanted: &[(Offset, Offset)]) -> Offset {
    let mut runs = wanted.chunk_by(|(_, end), (next, _)| next.distance_from(*end) <= GAP_MAX);
    let last = runs.next().and_then(<[_]>::last);
    last.map_or(Offset::ZERO, |(_, end)| *end)
}

/// Logs a failed read, and maps it to a result for the work queue.
pub(crate) fn refused(
    partition: &Partition,
    from: Offset,
    error: &PartitionReadError,
) -> LeaseResult {
    let partition = partition.spec().label();
    match error {
        PartitionReadError::OutOfRange { start, .. } if *start > from => {
            tracing::warn!(partition, %from, to = %start, "retention removed records that a work queue had not handled");
            LeaseResult::Removed { start: *start }
        }
        error => {
            tracing::warn!(partition, %error, "could not read records for a work queue; will retry");
            LeaseResult::Failed
        }
    }
}

pub(crate) fn report_missing(partition: &Partition, from: Offset) {
    let partition = partition.spec().label();
    tracing::warn!(partition, %from, "the records for a work queue are missing in the log; will retry");
}

/// The batches read for a lease.
struct LeasedBatches<'a> {
    partition: &'a Partition,
    term: u64,
    wanted: &'a [(Offset, Offset)],
    /// Everything wanted before this offset was read.
    to: Offset,
    batches: Vec<Bytes>,
    bytes: usize,
}

impl<'a> LeasedBatches<'a> {
    /// The wanted ranges that end after an offset.
    fn still_wanted(&self, from: Offset) -> &'a [(Offset, Offset)] {
        let done = self.wanted.partition_point(|(_, to)| *to <= from);
        self.wanted.split_at(done).1
    }

    fn next_wanted(&self) -> Option<Offset> {
        let (from, _) = self.still_wanted(self.to).first()?;
        Some(self.to.max(*from))
    }

    /// Adds the wanted records of these batches, which were read from `from` on. Returns whether
    /// there were any.
    fn add(&mut self, from: Offset, batches: &[RecordBatch]) -> bool {
        let before = self.batches.len();
        for batch in batches {
            let (base, end) = (batch.base_offset(), batch.next_offset());
            if batch.attributes().control || end <= from {
                continue;
            }

            let wanted = self.still_wanted(base.max(from));
            let (wanted, _) = wanted.split_at(wanted.partition_point(|(from, _)| *from < end));
            let keep = |plain: &RecordBatch| self.partition.keep_pieces(self.term, plain);
            for part in parts(batch, wanted, self.partition.decompressed(), keep) {
                self.bytes += part.len();
                self.batches.push(part.into_bytes());
            }
            self.to = end;
        }
        self.batches.len() > before
    }
}

/// Slices the wanted records out of a batch. A compressed batch is decompressed, unless all of it
/// is wanted or it is too large to decompress for every lease. `keep` gets a batch that many
/// further leases may need.
fn parts(
    batch: &RecordBatch,
    wanted: &[(Offset, Offset)],
    decompressed: &DecompressedBatches,
    keep: impl FnOnce(&RecordBatch),
) -> Vec<RecordBatch> {
    let all =
        |(from, to): &(Offset, Offset)| *from <= batch.base_offset() && *to >= batch.next_offset();
    if wanted.is_empty() || wanted.iter().any(all) {
        return wanted.first().map(|_| batch.clone()).into_iter().collect();
    }
    let is_long = usize::try_from(batch.uncompressed_len()).is_ok_and(|len| len > DECOMPRESSED_MAX);
    let plain = (!is_long).then(|| decompressed.get(batch).ok()).flatten();
    let parts = plain.as_ref().map(|plain| plain.slices(wanted));
    let Some((plain, parts)) = plain.zip(parts.filter(|parts| parts.len() == wanted.len())) else {
        // The member finds its records in the whole batch, or reports that they are damaged.
        return vec![batch.clone()];
    };

    let leased: u64 = parts
        .iter()
        .map(|part| u64::from(part.record_count()))
        .sum();
    if leased * SPARSE_PARTS < u64::from(batch.record_count()) {
        keep(&plain);
    }
    parts
}

fn frames(
    lease: &Lease,
    leased: &LeasedBatches<'_>,
    mut memory: MemoryPermit,
) -> (LeaseResult, Vec<Bytes>) {
    let from = lease.records.first().unwrap_or_default();
    let sent = lease
        .records
        .iter()
        .map(|(from, to)| (from, to.min(leased.to)));
    let grant = LeaseGrant {
        assignment: lease.assignment,
        from,
        leased: Bounded::clipped(offset_runs(from, sent, usize::MAX)),
        failed: Bounded::clipped(lease.failed.iter().copied()),
    };
    let header = records_header(u32::try_from(leased.bytes).unwrap_or(u32::MAX));
    let mut pieces: Vec<Bytes> = lease.suspects.iter().map(Message::to_frame).collect();
    pieces.extend([grant.to_frame(), Bytes::copy_from_slice(&header)]);
    // Many small batches would fill the queue of the member's stream.
    match leased.batches.len() {
        0..=8 => pieces.extend(leased.batches.iter().cloned()),
        _ => {
            let mut bytes = BytesMut::with_capacity(leased.bytes);
            leased
                .batches
                .iter()
                .for_each(|batch| bytes.extend_from_slice(batch));
            pieces.push(bytes.freeze());
        }
    }
    let to = leased.to;
    let bytes = u64::try_from(leased.bytes).unwrap_or(u64::MAX);
    memory.resize(bytes);
    // The stream may copy small pieces, and keeps a large one until the member has received it.
    if let Some(largest) = pieces.iter_mut().max_by_key(|piece| piece.len()) {
        *largest = memory.attach(std::mem::take(largest));
    }
    (LeaseResult::Sent { to, bytes }, pieces)
}

/// Reads the keys of the records from `from` on.
pub(crate) async fn read_keys(partition: &Partition, from: Offset) -> KeysRead {
    let batches = match partition.read(from, KEYS_BYTES).await {
        Ok(batches) => batches,
        Err(error) => {
            return match refused(partition, from, &error) {
                LeaseResult::Removed { start } => KeysRead::Removed { start },
                LeaseResult::Sent { .. } | LeaseResult::Failed => KeysRead::Failed,
            };
        }
    };
    let mut keys = Vec::new();
    let mut at = from;
    for batch in &batches {
        add_keys(&mut keys, &mut at, batch, partition.decompressed());
    }
    if keys.is_empty() {
        report_missing(partition, from);
        return KeysRead::Failed;
    }
    KeysRead::Keys(keys)
}

/// Adds the keys of the records from `at` on. A record that is missing or damaged has none.
fn add_keys(
    keys: &mut Vec<KeyHash>,
    at: &mut Offset,
    batch: &RecordBatch,
    decompressed: &DecompressedBatches,
) {
    let (base, end) = (batch.base_offset(), batch.next_offset());
    let mut add = |offset: Offset, key: KeyHash| {
        while *at < offset {
            keys.push(None);
            *at = at.next();
        }
        if *at == offset && offset < end {
            keys.push(key);
            *at = at.next();
        }
    };
    if !batch.attributes().control
        && let Ok(plain) = decompressed.get(batch)
    {
        let payload = plain.payload();
        let records = records(&payload, plain.record_count(), plain.base_timestamp_us());
        let mut offset = base;
        for record in records.map_while(Result::ok) {
            add(offset, record.key.map(hash));
            offset = offset.next();
        }
    }
    add(end, None);
}

/// Brokers compare these hashes across a boundary, so a test pins their value.
fn hash(key: &[u8]) -> NonZeroU64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    NonZeroU64::new(hasher.finish()).unwrap_or(NonZeroU64::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_of_a_key_is_the_same_in_every_build() {
        assert_eq!(hash(b"order-1").get(), 0x0ff0_6e4f_f914_f1b3);
    }
    use crate::tests::undecodable;

    #[test]
    fn undecodable_record_is_leased_in_a_valid_batch() {
        for batch in undecodable::batches() {
            for offset in (0..3).map(Offset::new) {
                let sent = parts(
                    &batch,
                    &[(offset, offset.next())],
                    &DecompressedBatches::default(),
                    |_| {},
                );
                assert_eq!(sent.len(), 1);
                let part = RecordBatch::parse(sent[0].bytes().clone()).unwrap();
                assert!((part.base_offset()..part.next_offset()).contains(&offset));
            }
        }
    }

    #[test]
    fn read_ends_before_a_long_gap() {
        let ranges = [(0, 5), (5 + GAP_MAX, 50), (51 + GAP_MAX, 100)];
        let wanted = ranges.map(|(from, to)| (Offset::new(from), Offset::new(to)));
        assert_eq!(end_of_run(&wanted), Offset::new(50));
    }

    #[test]
    fn key_order_gets_an_entry_for_each_undecodable_record() {
        for batch in undecodable::batches() {
            let (mut keys, mut at) = (Vec::new(), Offset::ZERO);
            add_keys(&mut keys, &mut at, &batch, &DecompressedBatches::default());
            assert_eq!((keys.len(), at), (3, Offset::new(3)));
        }
    }
}
