//! Collects the records of one page, from several streams if one of them fails.

use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{
    ErrorCode, Kind, Offset, PartitionId, ReadEnd, ReadParams, RecordBatch, Start, StreamAccept,
    TopicId, Until,
};

use crate::connection::{Frame, Link, Rejected};
use crate::consumer::{BatchReader, RecordOrigin};
use crate::error::{Error, Result};
use crate::record::batch_filter::{BatchFilter, SkippedBatches};
use crate::record::{Cursor, Page, Record};

pub(crate) struct PageCollector {
    params: ReadParams,
    origin: RecordOrigin,
    topic: TopicId,
    from: Offset,
    until: Offset,
    until_us: u64,
    /// The high watermark when the stream was accepted.
    tail: Offset,
    /// The bytes of batches as the broker counts them, and after decompression.
    received: u64,
    decoded: u64,
    bytes_max: u64,
    /// How many more records the page may take or skip.
    records_left: u32,
    records: Vec<Record>,
    filter: Option<Arc<dyn BatchFilter>>,
    skipped: SkippedBatches,
}

impl PageCollector {
    pub(crate) fn new(
        name: &str,
        topic: TopicId,
        partition: PartitionId,
        params: ReadParams,
        filter: Option<Arc<dyn BatchFilter>>,
    ) -> Self {
        let (until, until_us) = match Until::try_from(params.until) {
            Ok(Until::Offset(offset)) => (offset, u64::MAX),
            Ok(Until::Time(micros)) => (Offset::new(u64::MAX), micros),
            _ => (Offset::new(u64::MAX), u64::MAX),
        };
        Self {
            origin: RecordOrigin {
                topic: Arc::from(name),
                partition,
                broker: Arc::default(),
            },
            topic,
            from: Offset::ZERO,
            until,
            until_us,
            received: 0,
            decoded: 0,
            bytes_max: params.bytes_max.into(),
            tail: Offset::ZERO,
            records_left: params.records_max,
            records: Vec::new(),
            filter,
            skipped: SkippedBatches::default(),
            params,
        }
    }

    pub(crate) fn has_records_of(&self, topic: TopicId) -> bool {
        self.topic == topic && self.reached().is_some()
    }

    pub(crate) const fn decoded_bytes(&self) -> u64 {
        self.decoded
    }

    /// The offset after the last record that was taken or skipped.
    fn reached(&self) -> Option<Offset> {
        let taken = self.records.last().map(|record| record.offset.next());
        let skipped = self.skipped.offsets.last();
        taken.max(skipped.map(|offsets| Offset::new(offsets.end)))
    }

    /// Begins a stream. Returns the request for what the page lacks.
    pub(crate) fn begin_stream(&mut self) -> ReadParams {
        // The broker counts the bytes of each stream. `decoded` limits the whole page.
        self.received = 0;
        let Some(reached) = self.reached() else {
            self.decoded = 0;
            return self.params;
        };
        // The page ends where the first stream would have ended.
        self.until = self.until.min(self.tail);
        ReadParams {
            from: Start::Offset(reached).into(),
            until: match self.until_us {
                u64::MAX => Until::Offset(self.until).into(),
                _ => self.params.until,
            },
            records_max: self.records_left.max(1),
            bytes_max: self.params.bytes_max,
        }
    }

    /// Ends the page after the records that it has, if any.
    fn end_early(&mut self) -> Option<Page> {
        Some(Page {
            next: Some(self.cursor(self.reached()?)),
            tail: self.tail,
            topic_id: self.topic,
            records: std::mem::take(&mut self.records),
            skipped: std::mem::take(&mut self.skipped),
        })
    }

    pub(crate) fn take(&mut self, frame: Frame, link: &Link) -> Result<Option<Page>, Rejected> {
        match frame.header.kind {
            Kind::STREAM_ACCEPT => {
                let accept: StreamAccept = frame.decode()?;
                (self.from, self.tail) = (accept.start, accept.high_watermark);
                self.origin.broker = Arc::clone(&link.name);
                Ok(None)
            }
            Kind::STREAM_REJECT => {
                let rejected = link.rejection(&frame);
                // Retention has removed the rest of the page since an earlier stream.
                let is_removed = rejected.error.code() == ErrorCode::OFFSET_OUT_OF_RANGE;
                if is_removed && let Some(page) = self.end_early() {
                    return Ok(Some(page));
                }
                Err(rejected)
            }
            Kind::RECORDS => Ok(self.take_records(frame.body)?),
            Kind::READ_END => {
                let end: ReadEnd = frame.decode()?;
                if self.is_overtaken(&end) && self.reached().is_none() {
                    return Err(overtaken(&end).into());
                }
                Ok(Some(self.finish(&end)))
            }
            kind => {
                let message = format!("{kind:?} does not belong on a READ stream");
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message).into())
            }
        }
    }

    /// Returns the page if it is full before the broker, which counts compressed bytes, ends it.
    fn take_records(&mut self, mut body: Bytes) -> Result<Option<Page>> {
        self.received = self.received.saturating_add(body.len() as u64);
        while !body.is_empty() && self.records_left > 0 {
            let batch = RecordBatch::split_first(&mut body).map_err(|error| {
                Error::new(ErrorCode::CORRUPT_BATCH, format!("damaged batch: {error}"))
            })?;
            let late = batch.append_time().micros() >= self.until_us;
            if batch.attributes().control || late {
                continue;
            }
            if self.decoded >= self.bytes_max
                && let Some(page) = self.end_early()
            {
                return Ok(Some(page));
            }
            self.decoded += u64::from(batch.uncompressed_len());
            let mut reader = BatchReader::new(self.origin.clone(), batch, self.from, self.until)?;
            if self.skip_unless_matching(&reader) {
                continue;
            }
            while self.records_left > 0
                && let Some(record) = reader.next()
            {
                self.records.push(record?);
                self.records_left -= 1;
            }
        }
        Ok(None)
    }

    /// Returns whether the filter has ruled out the batch.
    fn skip_unless_matching(&mut self, batch: &BatchReader) -> bool {
        let Some(filter) = &self.filter else {
            return false;
        };
        let (offsets, bytes) = batch.unread();
        if offsets.is_empty() || filter.may_match(bytes) {
            return false;
        }
        let count = u32::try_from(offsets.end - offsets.start).unwrap_or(u32::MAX);
        self.records_left = self.records_left.saturating_sub(count);
        self.skipped.bytes += bytes.len() as u64;
        self.skipped.offsets.push(offsets);
        true
    }

    fn cursor(&self, offset: Offset) -> Cursor {
        Cursor {
            partition: self.origin.partition,
            offset,
            topic: Some(self.topic),
            onward: None,
        }
    }

    /// Whether retention removed the next record to read.
    fn is_overtaken(&self, end: &ReadEnd) -> bool {
        end.next < end.log_start && end.next < self.until && end.next < end.high_watermark
    }

    fn finish(&mut self, end: &ReadEnd) -> Page {
        let full = self.records_left == 0;
        let cut = full || self.received >= self.bytes_max || self.is_overtaken(end);
        let next = match self.reached() {
            Some(after) if full => after,
            _ => end.next,
        };
        let stop = end.high_watermark.min(self.until);
        Page {
            next: (cut && next < stop).then_some(self.cursor(next)),
            tail: end.high_watermark,
            topic_id: self.topic,
            records: std::mem::take(&mut self.records),
            skipped: std::mem::take(&mut self.skipped),
        }
    }
}

/// The error for records that retention removed during the read.
fn overtaken(end: &ReadEnd) -> Error {
    let start = end.log_start;
    let tail = end.high_watermark;
    let message = format!(
        "offset {} is not in the log any more: its offsets are {start}..{tail}",
        end.next
    );
    Error::new(ErrorCode::OFFSET_OUT_OF_RANGE, message).with_range(Some((start, tail)))
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, GroupId, HybridTime, ProducerEpoch, ProducerId, RecordDraft,
        Sequence, Stamp, Term,
    };

    use super::*;

    fn batch(offset: u64) -> Bytes {
        let mut builder = BatchBuilder::new(100);
        let record = RecordDraft {
            key: None,
            value: Some(b"v"),
            headers: &[],
            timestamp_us: 1,
            id: None,
        };
        builder.push(&record).unwrap();
        let draft = builder.finish(BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(offset),
            topic_hash: 0,
        });
        let stamp = Stamp {
            base_offset: Offset::new(offset),
            term: Term::new(1),
            append_time: HybridTime::from_parts(1, 0),
            group: GroupId::new(1),
        };
        draft.stamp(stamp).into_bytes()
    }

    fn params(from: u64, until: u64, records_max: u32) -> ReadParams {
        ReadParams {
            from: Start::Offset(Offset::new(from)).into(),
            until: Until::Offset(Offset::new(until)).into(),
            records_max,
            bytes_max: 1 << 20,
        }
    }

    #[derive(Debug)]
    struct NothingMatches;

    impl BatchFilter for NothingMatches {
        fn may_match(&self, _: &[u8]) -> bool {
            false
        }
    }

    #[test]
    fn skipped_batches_advance_and_fill_a_page() {
        let mut page = PageCollector::new(
            "t",
            TopicId::new(1),
            PartitionId::new(0),
            params(0, 99, 2),
            Some(Arc::new(NothingMatches)),
        );
        page.tail = Offset::new(9);
        assert!(page.take_records(batch(0)).unwrap().is_none());
        assert_eq!(page.begin_stream(), params(1, 9, 1));
        assert!(page.take_records(batch(4)).unwrap().is_none());
        assert!(page.take_records(batch(5)).unwrap().is_none());
        let page = page.finish(&ReadEnd {
            next: Offset::new(6),
            log_start: Offset::ZERO,
            high_watermark: Offset::new(9),
        });
        assert!(page.records.is_empty());
        assert_eq!(page.skipped.offsets, [0..1, 4..5]);
        assert_eq!(page.next.unwrap().offset.get(), 5);
    }

    #[test]
    fn next_stream_asks_only_for_what_the_page_lacks() {
        let (topic, tail) = (TopicId::new(1), Offset::new(9));
        let mut page = PageCollector::new("t", topic, PartitionId::new(0), params(0, 99, 2), None);
        assert_eq!(page.begin_stream(), params(0, 99, 2));
        page.tail = tail;
        assert!(page.take_records(batch(0)).unwrap().is_none());
        assert!(page.has_records_of(topic) && !page.has_records_of(TopicId::new(2)));
        assert_eq!(page.begin_stream(), params(1, 9, 1));
        assert!(page.take_records(batch(1)).unwrap().is_none());
        let page = page.finish(&ReadEnd {
            next: Offset::new(2),
            log_start: Offset::ZERO,
            high_watermark: tail,
        });
        assert!(
            page.records
                .iter()
                .map(|record| record.offset.get())
                .eq(0..2)
        );
        assert_eq!(page.next.unwrap().offset.get(), 2);
    }
}
