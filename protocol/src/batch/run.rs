//! Consecutive records of a stored batch without its header: how a log stores records whose
//! neighbours were removed.
//!
//! A run is much shorter than a batch with the same records, and becomes one again when it is read.

use bytes::BytesMut;

use crate::batch::layout::{
    Attributes, BATCH_HEADER_LEN, BROKER_HEADER_LEN, Codec, MESSAGE_ID_LEN,
};
use crate::batch::record_batch::RecordBatch;
use crate::batch::{layout, publisher};
use crate::ids::{GroupId, HybridTime, Offset, Term};
use crate::varint::{put_varint, take_varint, unzigzag, zigzag};

/// Consecutive records of one batch, not compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRun<'a> {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Number of records.
    pub count: u32,
    /// Term of the leader that appended them.
    pub term: Term,
    /// Time at which the leader appended them.
    pub append_time: HybridTime,
    base_timestamp_us: u64,
    max_timestamp_us: u64,
    ids: &'a [u8],
    records: &'a [u8],
    publisher: Option<&'a str>,
}

/// In place of the number of records, which is never 0: the publisher and that number follow.
const HAS_PUBLISHER: u64 = 0;

/// What all runs of a partition have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunOrigin {
    /// The Raft group of the partition.
    pub group: GroupId,
    /// The topic, as [`TopicId::hash32`](crate::TopicId::hash32).
    pub topic_hash: u32,
}

impl RecordBatch {
    /// The topic and group of this batch.
    pub fn origin(&self) -> RunOrigin {
        RunOrigin {
            group: self.group(),
            topic_hash: self.topic_hash(),
        }
    }

    /// The records in each of these ascending ranges. Without a record of this batch, a range gives
    /// no run. Empty if the records are compressed or damaged.
    #[must_use]
    pub fn runs(&self, ranges: &[(Offset, Offset)]) -> Vec<RecordRun<'_>> {
        let attributes = self.attributes();
        if attributes.control || attributes.codec != Codec::NONE {
            return Vec::new();
        }
        let (base, end) = (self.base_offset(), self.next_offset());
        let [_, mut rest, _] = self.sections();
        let mut at = base;
        let mut runs = Vec::new();
        for (from, to) in ranges {
            let (from, to) = (*from.max(&base), *to.min(&end));
            if from >= to {
                continue;
            }
            let Some(run) = self.run(&mut rest, at, (from, to)) else {
                return Vec::new();
            };
            runs.push(run);
            at = to;
        }
        runs
    }

    /// The records in `[from, to)`. `rest` begins at the record `at`, and afterwards at `to`.
    fn run<'a>(
        &'a self,
        rest: &mut &'a [u8],
        at: Offset,
        (from, to): (Offset, Offset),
    ) -> Option<RecordRun<'a>> {
        let count = usize::try_from(to.distance_from(from)).ok()?;
        skip(rest, usize::try_from(from.distance_from(at)).ok()?)?;
        let after = *rest;
        skip(rest, count)?;
        let skipped = usize::try_from(from.distance_from(self.base_offset())).ok()?;
        let ids = if self.attributes().has_ids {
            let start = BATCH_HEADER_LEN + skipped * MESSAGE_ID_LEN;
            self.bytes().get(start..start + count * MESSAGE_ID_LEN)?
        } else {
            &[]
        };
        Some(RecordRun {
            base_offset: from,
            count: u32::try_from(count).ok()?,
            term: self.term(),
            append_time: self.append_time(),
            base_timestamp_us: self.base_timestamp_us(),
            max_timestamp_us: self.max_timestamp_us(),
            ids,
            records: after.get(..after.len() - rest.len())?,
            publisher: self.publisher(),
        })
    }
}

fn take_publisher<'a>(block: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(take_varint(block)?).ok()?;
    let name = str::from_utf8(block.split_off(..length)?).ok()?;
    publisher::is_valid(name).then_some(name)
}

/// Removes this many records.
pub(crate) fn skip(records: &mut &[u8], count: usize) -> Option<()> {
    for _ in 0..count {
        let length = usize::try_from(take_varint(records)?).ok()?;
        *records = records.get(length..)?;
    }
    Some(())
}

impl<'a> RecordRun<'a> {
    /// Offset after the last record.
    pub fn next_offset(&self) -> Offset {
        let next = self.base_offset.checked_add(u64::from(self.count));
        next.unwrap_or(Offset::new(u64::MAX))
    }

    /// The fewest first records that have at least `bytes` bytes, and the others if there are any.
    pub fn split(&self, bytes: usize) -> (Self, Option<Self>) {
        self.split_checked(bytes)
            .map_or((*self, None), |(first, rest)| (first, Some(rest)))
    }

    fn split_checked(&self, bytes: usize) -> Option<(Self, Self)> {
        let rest_max = self.records.len().checked_sub(bytes.max(1))?;
        let mut rest = self.records;
        let mut count = 0_u32;
        while rest.len() > rest_max {
            skip(&mut rest, 1)?;
            count += 1;
        }
        let id_bytes = usize::try_from(count).ok()? * MESSAGE_ID_LEN;
        let (ids, rest_ids) = self.ids.split_at(id_bytes.min(self.ids.len()));
        let first = Self {
            count,
            ids,
            records: self.records.get(..self.records.len() - rest.len())?,
            ..*self
        };
        let rest = Self {
            base_offset: first.next_offset(),
            count: self.count.checked_sub(count).filter(|left| *left > 0)?,
            ids: rest_ids,
            records: rest,
            ..*self
        };
        Some((first, rest))
    }

    /// Appends the run to a block. `before` is the position after the previous run of the block, or
    /// the start of the block.
    pub fn encode(&self, block: &mut Vec<u8>, before: &RunPosition) {
        let has_ids = u64::from(!self.ids.is_empty());
        let timestamp = self
            .base_timestamp_us
            .wrapping_sub(self.append_time.micros());

        put_varint(block, self.base_offset.distance_from(before.offset));
        if let Some(name) = self.publisher {
            put_varint(block, HAS_PUBLISHER);
            put_varint(block, name.len() as u64);
            block.extend_from_slice(name.as_bytes());
        }

        let fields = [
            u64::from(self.count),
            (self.records.len() as u64) << 1 | has_ids,
            self.term.get().wrapping_sub(before.term.get()),
            self.append_time.get().wrapping_sub(before.time.get()),
            zigzag(timestamp.cast_signed()),
            self.max_timestamp_us.wrapping_sub(self.base_timestamp_us),
        ];
        for field in fields {
            put_varint(block, field);
        }
        block.extend_from_slice(self.ids);
        block.extend_from_slice(self.records);
    }

    /// Reads the next run of a block and removes it from `block`. `None` if the bytes are not a
    /// run.
    pub fn decode(block: &mut &'a [u8], before: &mut RunPosition) -> Option<Self> {
        let base_offset = before.offset.checked_add(take_varint(block)?)?;
        let (publisher, count) = match take_varint(block)? {
            HAS_PUBLISHER => (Some(take_publisher(block)?), take_varint(block)?),
            count => (None, count),
        };
        let count = u32::try_from(count).ok()?;
        let length = take_varint(block)?;
        let term = Term::new(before.term.get().wrapping_add(take_varint(block)?));
        let time = HybridTime::new(before.time.get().wrapping_add(take_varint(block)?));
        let timestamp = unzigzag(take_varint(block)?);
        let base_timestamp_us = time.micros().wrapping_add_signed(timestamp);
        let max_timestamp_us = base_timestamp_us.wrapping_add(take_varint(block)?);
        let id_bytes = match length & 1 {
            1 => usize::try_from(count).ok()?.checked_mul(MESSAGE_ID_LEN)?,
            _ => 0,
        };
        let (ids, rest) = block.split_at_checked(id_bytes)?;
        let (records, rest) = rest.split_at_checked(usize::try_from(length >> 1).ok()?)?;
        *block = rest;
        let run = Self {
            base_offset,
            count,
            term,
            append_time: time,
            base_timestamp_us,
            max_timestamp_us,
            ids,
            records,
            publisher,
        };
        *before = RunPosition::after(&run);
        Some(run)
    }

    /// The run as a batch of its own.
    pub fn to_batch(&self, origin: RunOrigin) -> RecordBatch {
        let length = BATCH_HEADER_LEN + self.ids.len() + self.records.len();
        let mut bytes = BytesMut::with_capacity(length);
        bytes.resize(BATCH_HEADER_LEN, 0);
        bytes.extend_from_slice(self.ids);
        bytes.extend_from_slice(self.records);
        let attributes = Attributes {
            codec: Codec::NONE,
            control: false,
            has_ids: !self.ids.is_empty(),
        };
        let short = |length: usize| u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
        let put = layout::put;
        let offset = self.base_offset.get().to_le_bytes();
        put(&mut bytes, layout::BASE_OFFSET, &offset);
        put(&mut bytes, layout::TERM, &self.term.get().to_le_bytes());
        let time = self.append_time.get().to_le_bytes();
        put(&mut bytes, layout::APPEND_TIME, &time);
        let batch_len = short(length - BROKER_HEADER_LEN);
        put(&mut bytes, layout::BATCH_LEN, &batch_len);
        put(&mut bytes, layout::GROUP, &origin.group.get().to_le_bytes());
        put(&mut bytes, layout::MAGIC, &layout::MAGIC_AND_VERSION);
        let bits = attributes.bits().to_le_bytes();
        put(&mut bytes, layout::ATTRIBUTES, &bits);
        put(&mut bytes, layout::RECORD_COUNT, &self.count.to_le_bytes());
        let base = self.base_timestamp_us.to_le_bytes();
        put(&mut bytes, layout::BASE_TIMESTAMP, &base);
        let max = self.max_timestamp_us.to_le_bytes();
        put(&mut bytes, layout::MAX_TIMESTAMP, &max);
        let plain = short(self.records.len());
        put(&mut bytes, layout::UNCOMPRESSED_LEN, &plain);
        let hash = origin.topic_hash.to_le_bytes();
        put(&mut bytes, layout::TOPIC_HASH, &hash);
        if let Some(name) = self.publisher {
            // No retry is compared with a run.
            publisher::append(&mut bytes, 0, name);
        }
        layout::put_checksums(&mut bytes);
        RecordBatch::stamped(bytes.freeze())
    }
}

/// The position before a run, from which its fields are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunPosition {
    /// Offset after the previous run.
    pub offset: Offset,
    /// Term of the previous run.
    pub term: Term,
    /// Append time of the previous run.
    pub time: HybridTime,
}

impl RunPosition {
    /// The position after a run.
    pub fn after(run: &RecordRun<'_>) -> Self {
        Self {
            offset: run.next_offset(),
            term: run.term,
            time: run.append_time,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, BatchIdentity, RecordDraft, Stamp};
    use crate::ids::MessageId;

    fn batch(base: u64, with_ids: bool) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for number in 0..10_u8 {
            let value = vec![number; usize::from(number) * 40];
            let draft = RecordDraft {
                key: Some(&[number]),
                value: Some(&value),
                headers: &[("n", Some(b"v"))],
                timestamp_us: 1_000 - u64::from(number % 3),
                id: with_ids.then(|| MessageId::new(u128::from(number))),
            };
            builder.push(&draft).unwrap();
        }
        let identity = BatchIdentity {
            topic_hash: 4,
            ..BatchIdentity::default()
        };
        builder.finish(identity).stamp(Stamp {
            base_offset: Offset::new(base),
            term: Term::new(base / 50),
            append_time: HybridTime::from_parts(900 + base, 6),
            group: GroupId::new(7),
        })
    }

    #[test]
    fn run_becomes_the_same_batch_as_a_slice() {
        let batches = [batch(100, false), batch(110, true), batch(200, false)];
        let ranges = [(90, 101), (103, 107), (109, 112), (119, 120), (204, 205)];
        let ranges = ranges.map(|(from, to)| (Offset::new(from), Offset::new(to)));
        let mut block = Vec::new();
        let start = RunPosition {
            offset: Offset::new(50),
            ..RunPosition::default()
        };
        let mut position = start;
        for run in batches.iter().flat_map(|batch| batch.runs(&ranges)) {
            run.encode(&mut block, &position);
            position = RunPosition::after(&run);
        }
        let mut rest = &*block;
        let mut position = start;
        let mut found = Vec::new();
        while !rest.is_empty() {
            let run = RecordRun::decode(&mut rest, &mut position).unwrap();
            let batch = run.to_batch(batches[0].origin());
            found.push(RecordBatch::parse(batch.into_bytes()).unwrap());
        }
        let slices: Vec<_> = batches
            .iter()
            .flat_map(|batch| batch.slices(&ranges))
            .collect();
        assert_eq!(found.len(), 6);
        for (found, slice) in found.iter().zip(&slices) {
            assert_eq!(found.base_offset(), slice.base_offset());
            assert_eq!(found.append_time(), slice.append_time());
            assert_eq!(found.term(), slice.term());
            assert_eq!(found.payload(), slice.payload());
            assert_eq!(found.base_timestamp_us(), slice.base_timestamp_us());
            assert!(found.message_ids().eq(slice.message_ids()));
        }
    }

    #[test]
    fn split_run_is_the_two_runs_of_its_parts() {
        let at = Offset::new;
        for batch in [batch(0, false), batch(0, true)] {
            let whole = batch.runs(&[(at(0), at(10))])[0];
            for count in 1..10 {
                let parts = batch.runs(&[(at(0), at(count)), (at(count), at(10))]);
                let bytes = parts[0].records.len();
                for least in [bytes - 1, bytes] {
                    assert_eq!(whole.split(least), (parts[0], Some(parts[1])));
                }
            }
            for least in [whole.records.len() - 1, usize::MAX] {
                assert_eq!(whole.split(least), (whole, None));
            }
        }
    }

    #[test]
    fn damaged_block_is_no_run() {
        let batch = batch(0, true);
        let all = [(Offset::ZERO, Offset::new(10))];
        let mut block = Vec::new();
        batch.runs(&all)[0].encode(&mut block, &RunPosition::default());
        for length in 0..block.len() {
            let mut position = RunPosition::default();
            assert!(RecordRun::decode(&mut &block[..length], &mut position).is_none());
        }
    }
}
