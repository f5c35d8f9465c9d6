//! Decodes the records of a batch, one at a time and without copying.

use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use quorate_protocol::{
    Codec, ErrorCode, HybridTime, Offset, PartitionId, RecordBatch, RecordView, Term, decompress,
    records,
};

use crate::error::{Error, Result};
use crate::record::expiry::Expiry;
use crate::record::{Headers, Record};
use crate::runtime::clock::time_of;

/// The most records for which memory is reserved before they are decoded.
const RESERVED_MAX: usize = 1024;

/// The topic, partition and broker that a batch comes from.
#[derive(Debug, Clone)]
pub(crate) struct RecordOrigin {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionId,
    pub(crate) broker: Arc<str>,
}

impl RecordOrigin {
    /// The error in place of the records `from..to`.
    #[cold]
    fn undecodable(&self, from: Offset, to: Offset, cause: &Error) -> Error {
        let (topic, partition) = (&self.topic, self.partition);
        let message =
            format!("{topic}/{partition}: records {from}..{to} cannot be decoded: {cause}");
        let help = format!(
            "to continue after them, ask the subscription for its next record, or start at offset {to} of partition {partition}"
        );
        Error::new(cause.code(), message)
            .with_help(help)
            .with_undecodable(partition, from, to)
            .in_topic(topic)
    }
}

/// The records of one batch.
#[derive(Debug)]
pub(crate) struct BatchReader {
    origin: RecordOrigin,
    batch: RecordBatch,
    /// The decompressed records that were not read yet.
    payload: Bytes,
    left: u32,
    index: u32,
    offset: Offset,
    from: Offset,
    until: Offset,
    term: Term,
    hlc: HybridTime,
    timestamp: SystemTime,
    base_timestamp_us: u64,
    has_ids: bool,
    publisher: Option<Arc<str>>,
    /// A later record of another partition was returned before.
    pub(super) late: bool,
    pub(super) expiry: Option<Expiry>,
}

impl BatchReader {
    /// Starts at `from` and ends before `until`.
    pub(crate) fn new(
        origin: RecordOrigin,
        batch: RecordBatch,
        from: Offset,
        until: Offset,
    ) -> Result<Self> {
        let attributes = batch.attributes();
        let from = from.max(batch.base_offset());
        let payload = decompress(batch.payload(), attributes.codec, batch.uncompressed_len())
            .map_err(|error| {
                let cause = Error::new(error.code(), error.to_string());
                origin.undecodable(from, until.min(batch.next_offset()), &cause)
            })?;
        let mut reader = Self {
            payload,
            left: batch.record_count(),
            index: 0,
            offset: batch.base_offset(),
            from,
            until,
            term: batch.term(),
            hlc: batch.append_time(),
            timestamp: time_of(batch.append_time().micros()),
            base_timestamp_us: batch.base_timestamp_us(),
            has_ids: attributes.has_ids,
            publisher: batch.publisher().map(Arc::from),
            late: false,
            expiry: None,
            origin,
            batch,
        };
        while reader.offset < from && reader.left > 0 {
            reader.take(|_, _| ())?;
        }
        Ok(reader)
    }

    /// The size of the batch in bytes, as credit counts it.
    pub(crate) fn batch_len(&self) -> usize {
        self.batch.len()
    }

    /// The bytes that decompressing has allocated.
    pub(super) fn decompressed_len(&self) -> usize {
        match self.batch.attributes().codec {
            Codec::NONE => 0,
            _ => index(self.batch.uncompressed_len()),
        }
    }

    #[inline]
    pub(super) const fn origin(&self) -> &RecordOrigin {
        &self.origin
    }

    #[inline]
    pub(super) fn is_at_end(&self) -> bool {
        self.left == 0 || self.offset >= self.until
    }

    /// The offset of the next record.
    #[inline]
    pub(crate) fn position(&self) -> Offset {
        self.offset
    }

    /// The offsets of the records that were not read yet, and bytes that contain them.
    pub(crate) fn unread(&self) -> (Range<u64>, &[u8]) {
        let start = self.offset.get();
        let end = start.saturating_add(self.left.into()).min(self.until.get());
        (start..end, &self.payload)
    }

    /// The next record.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Result<Record>> {
        loop {
            if self.left == 0 || self.offset >= self.until {
                return None;
            }
            let record = self.take(|reader, view| reader.record(view));
            match record {
                Ok(record) if !record.headers.is_empty() => {
                    if let Some(record) = self.unless_expired(record) {
                        return Some(Ok(record));
                    }
                }
                record => return Some(record),
            }
        }
    }

    /// Appends records until there are `max` or the batch has ended. A record is large, so it is
    /// built in its place.
    pub(super) fn append_to(&mut self, records: &mut Vec<Record>, max: usize) -> Result<()> {
        let wanted = max.saturating_sub(records.len());
        records.reserve(wanted.min(index(self.left)).min(RESERVED_MAX));
        while records.len() < max && self.left > 0 && self.offset < self.until {
            self.take(|reader, view| records.extend(std::iter::once_with(|| reader.record(view))))?;
            if let Some(record) = records.pop_if(|record| !record.headers.is_empty()) {
                records.extend(self.unless_expired(record));
            }
        }
        Ok(())
    }

    pub(super) fn unless_expired(&self, record: Record) -> Option<Record> {
        match &self.expiry {
            Some(expiry) => expiry.apply(record),
            None => Some(record),
        }
    }

    /// Decodes the next record in place, without copying.
    #[inline]
    pub(super) fn take<T>(
        &mut self,
        use_it: impl FnOnce(&Self, &RecordView<'_>) -> T,
    ) -> Result<T> {
        let mut rest = records(&self.payload, self.left, self.base_timestamp_us);
        let view = match rest.next() {
            Some(Ok(view)) => view,
            Some(Err(error)) => return Err(self.corrupt(&error.to_string())),
            None => return Err(self.corrupt("a record is missing")),
        };
        if self.left == 1 && !rest.rest().is_empty() {
            return Err(self.corrupt("bytes follow the last record"));
        }
        let read = self.payload.len() - rest.rest().len();
        let used = use_it(self, &view);
        bytes::Buf::advance(&mut self.payload, read);
        self.left -= 1;
        self.index += 1;
        self.offset = self.offset.next();
        Ok(used)
    }

    #[inline(always)]
    pub(super) fn record(&self, view: &RecordView<'_>) -> Record {
        let slice = |field: &[u8]| self.payload.slice_ref(field);
        let headers = view.headers();
        Record {
            topic: Arc::clone(&self.origin.topic),
            partition: self.origin.partition,
            offset: self.offset,
            term: self.term,
            timestamp: self.timestamp,
            hlc: self.hlc,
            producer_timestamp: time_of(view.timestamp_us),
            id: if self.has_ids {
                self.batch.message_ids().nth(index(self.index))
            } else {
                None
            },
            key: view.key.map(slice),
            value: view.value.map(slice),
            headers: match headers.len() {
                0 => Headers::default(),
                _ => Headers::new(
                    headers
                        .map(|(name, value)| (name.to_owned(), value.map(slice)))
                        .collect(),
                ),
            },
            broker: Arc::clone(&self.origin.broker),
            publisher: self.publisher.clone(),
            late: self.late,
            tombstone_at_expiry: false,
        }
    }

    #[cold]
    fn corrupt(&mut self, why: &str) -> Error {
        self.left = 0;
        let from = self.offset.max(self.from);
        self.offset = self.until.min(self.batch.next_offset());
        let cause = Error::new(ErrorCode::CORRUPT_BATCH, why);
        self.origin.undecodable(from, self.offset, &cause)
    }
}

fn index(index: u32) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, GroupId, MessageId, RecordDraft, Stamp, compress,
    };

    use super::*;

    fn batch(count: u64, codec: Codec) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for n in 0..count {
            let value = format!("value {n} {}", "x".repeat(40));
            builder
                .push(&RecordDraft {
                    key: (n % 2 == 0).then_some(b"even".as_slice()),
                    value: Some(value.as_bytes()),
                    headers: &[("h", Some(b"v")), ("none", None)],
                    timestamp_us: 5_000_000 + n,
                    id: Some(MessageId::new(u128::from(n) + 1)),
                })
                .unwrap();
        }
        let draft = match codec {
            Codec::LZ4 => builder.finish_with(BatchIdentity::default(), codec, compress),
            _ => builder.finish(BatchIdentity::default()),
        };
        draft.stamp(Stamp {
            base_offset: Offset::new(100),
            term: Term::new(3),
            append_time: HybridTime::from_parts(9_000_000, 1),
            group: GroupId::new(1),
        })
    }

    fn reader(batch: RecordBatch, from: u64, until: u64) -> BatchReader {
        let origin = RecordOrigin {
            topic: Arc::from("t"),
            partition: PartitionId::new(2),
            broker: Arc::from("broker-1"),
        };
        BatchReader::new(origin, batch, Offset::new(from), Offset::new(until)).unwrap()
    }

    fn offsets(mut reader: BatchReader) -> Vec<u64> {
        std::iter::from_fn(|| reader.next())
            .map(|record| record.unwrap().offset.get())
            .collect()
    }

    #[test]
    fn decoded_records_equal_the_encoded_ones() {
        for codec in [Codec::NONE, Codec::LZ4] {
            let mut reader = reader(batch(3, codec), 0, u64::MAX);
            let first = reader.next().unwrap().unwrap();
            assert_eq!(first.key.as_deref(), Some(b"even".as_slice()));
            assert!(first.text().unwrap().starts_with("value 0"));
            assert_eq!(first.headers.get("h"), Some(b"v".as_slice()));
            assert_eq!(first.id, Some(MessageId::new(1)));
            assert_eq!(first.producer_timestamp, time_of(5_000_000));
            let second = reader.next().unwrap().unwrap();
            assert_eq!((second.key, second.id), (None, Some(MessageId::new(2))));
            assert_eq!(second.offset, Offset::new(101));
        }
    }

    #[test]
    fn appending_stops_at_the_limit_and_at_the_end() {
        let mut reader = reader(batch(2_000, Codec::NONE), 101, 2_099);
        let mut records = Vec::new();
        reader.append_to(&mut records, 2).unwrap();
        assert_eq!((records.len(), reader.position().get()), (2, 103));
        reader.append_to(&mut records, usize::MAX).unwrap();
        assert!(
            records
                .iter()
                .map(|record| record.offset.get())
                .eq(101..2_099)
        );
    }

    #[test]
    fn appending_keeps_only_the_records_before_damage() {
        let mut reader = reader(batch(3, Codec::NONE), 0, u64::MAX);
        reader.payload = [&reader.payload[..], b"more"].concat().into();
        let mut records = Vec::new();
        let error = reader.append_to(&mut records, 9).unwrap_err();
        assert_eq!((records.len(), error.code()), (2, ErrorCode::CORRUPT_BATCH));
        let end = Offset::new(103);
        assert_eq!(error.undecodable(), Some((Offset::new(102), end)));
        assert_eq!(reader.position(), end);
    }

    #[test]
    fn reader_returns_only_the_requested_offsets() {
        assert_eq!(offsets(reader(batch(5, Codec::NONE), 102, 104)), [102, 103]);
        assert_eq!(offsets(reader(batch(5, Codec::NONE), 0, 100)), [0; 0]);
        assert_eq!(
            offsets(reader(batch(5, Codec::NONE), 105, u64::MAX)),
            [0; 0]
        );
    }
}
