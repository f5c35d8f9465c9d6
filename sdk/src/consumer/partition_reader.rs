//! Reads one partition of a subscription: the current batch, and the queue after it.

use std::sync::Arc;

use quorate_protocol::{ErrorCode, HybridTime, Offset, TopicId};

use crate::consumer::decode::{BatchReader, RecordOrigin};
use crate::consumer::order::{SilentPartition, Upcoming};
use crate::consumer::queue::{PartitionQueue, QueueItem};
use crate::error::{Error, Result};
use crate::record::Record;
use crate::record::expiry::Expiry;

/// Reads one partition.
#[derive(Debug)]
pub(super) struct PartitionReader {
    pub(super) queue: Arc<PartitionQueue>,
    topic: Arc<str>,
    topic_id: TopicId,
    reader: Option<BatchReader>,
    position: Option<Offset>,
    /// Every further batch is later than this time. It is before that of the last batch, which the
    /// next one may have too.
    passed: HybridTime,
    /// Whether the next batch comes after a later one of another partition.
    late: bool,
    /// How expired records are handled; `None`: they are returned unchanged.
    pub(super) expiry: Option<Expiry>,
    done: bool,
    /// The code of the error with which it has ended.
    failure: Option<ErrorCode>,
    /// Whether the prefetch knows the partition as blocked.
    is_blocked: bool,
    /// Whether the current batch, decompressed, exceeds the partition's part of the prefetch.
    is_oversized: bool,
}

/// The next item of a partition.
#[derive(Debug)]
pub(crate) enum NextRecord {
    /// A record, or an error in place of missing records.
    Ready(Box<Result<Record>>),
    /// Nothing was received yet.
    Empty,
    /// The end is reached.
    Done,
}

impl PartitionReader {
    pub(super) fn new(queue: Arc<PartitionQueue>, topic: Arc<str>, topic_id: TopicId) -> Self {
        Self {
            queue,
            topic,
            topic_id,
            reader: None,
            position: None,
            passed: HybridTime::default(),
            late: false,
            expiry: None,
            done: false,
            failure: None,
            is_blocked: false,
            is_oversized: false,
        }
    }

    /// The name of the topic.
    pub(super) const fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    pub(super) const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The next record of the current batch. Nearly all records are read here.
    #[inline]
    pub(super) fn next_in_batch(&mut self) -> Option<Result<Record>> {
        self.reader.as_mut()?.next()
    }

    /// The batch that is being read.
    pub(super) const fn current_batch(&mut self) -> Option<&mut BatchReader> {
        self.reader.as_mut()
    }

    /// Whether [`Self::take`] may return a record or an error, or reach the end.
    #[inline]
    pub(super) fn has_input(&self) -> bool {
        self.reader.is_some() || self.queue.has_items()
    }

    /// The next record or error, also from the next batch.
    pub(super) fn take(&mut self) -> NextRecord {
        loop {
            if let Some(next) = self.take_one() {
                // The next call may come much later, and other partitions may wait for the space.
                if self.reader.as_ref().is_some_and(BatchReader::is_at_end) {
                    self.finish_batch();
                }
                return next;
            }
        }
    }

    /// The next record or error from the current batch or the next item of the queue. `None`: that
    /// had no record, and the one after it may be later than those of other partitions.
    pub(super) fn take_one(&mut self) -> Option<NextRecord> {
        if let Some(item) = self.next_in_batch() {
            return Some(NextRecord::Ready(Box::new(item)));
        }
        self.finish_batch();
        if self.done {
            return Some(NextRecord::Done);
        }
        match self.queue.pop() {
            None => return Some(NextRecord::Empty),
            Some(QueueItem::Done) => self.done = true,
            Some(QueueItem::Failed(error)) => {
                self.done = true;
                self.failure = Some(error.code());
                return Some(error_item(error));
            }
            Some(QueueItem::Skipped(next)) => self.position = Some(next),
            Some(QueueItem::Missing(gap)) => {
                self.position = Some(gap.to);
                return Some(error_item(Error::missing_records(gap)));
            }
            Some(QueueItem::Batch {
                batch,
                from,
                until,
                broker,
                ..
            }) => {
                let origin = RecordOrigin {
                    topic: Arc::clone(&self.topic),
                    partition: self.queue.id,
                    broker,
                };
                let len = batch.len();
                let next = batch.next_offset();
                self.passed = HybridTime::new(batch.append_time().get().saturating_sub(1));
                match BatchReader::new(origin, batch, from, until) {
                    Ok(mut reader) => {
                        reader.late = self.late;
                        reader.expiry.clone_from(&self.expiry);
                        let decompressed = reader.decompressed_len();
                        self.is_oversized =
                            decompressed > 0 && decompressed > self.queue.share.window();
                        self.reader = Some(reader);
                    }
                    Err(error) => {
                        self.position = Some(next);
                        self.release(len);
                        return Some(error_item(error));
                    }
                }
                let first = self.next_in_batch()?;
                return Some(NextRecord::Ready(Box::new(first)));
            }
        }
        None
    }

    /// Releases the buffer space of a batch that was read to its end.
    pub(super) fn finish_batch(&mut self) {
        if let Some(reader) = self.reader.take() {
            self.position = Some(reader.position());
            self.release(reader.batch_len());
        }
    }

    fn release(&mut self, bytes: usize) {
        self.is_blocked = false;
        self.is_oversized = false;
        self.queue.share.release(bytes);
    }

    /// Notes that the application cannot take this partition's records now, so that other
    /// partitions do not wait for their space.
    pub(super) fn block(&mut self) {
        if !self.is_blocked && (self.reader.is_some() || self.queue.has_batch()) {
            self.is_blocked = true;
            self.queue.share.block();
        }
    }

    /// Whether the current batch should be read to its end before another one is decompressed.
    pub(super) const fn is_oversized(&self) -> bool {
        self.is_oversized
    }

    /// Marks the records of the next batch as late, or not.
    pub(super) const fn set_late(&mut self, late: bool) {
        self.late = late;
    }

    /// What comes next, for the order of several partitions. The current batch must have been read
    /// to its end.
    pub(super) fn upcoming(&mut self) -> Upcoming {
        // Its buffer space may be what the next batch needs, and the other partitions may wait for
        // that one.
        self.finish_batch();
        if self.done {
            return Upcoming::Ended;
        }

        // Read first: a later mark could be above a batch that arrives after the look at the queue.
        let mark = self.queue.mark();
        match self.queue.peek() {
            Some(Some((time, arrived))) => {
                Upcoming::Batch((time, self.topic_id, self.queue.id), arrived)
            }
            Some(None) => Upcoming::Other,
            // Its records come after those of its parents.
            None if self.queue.is_held() => Upcoming::Ended,
            None => Upcoming::Nothing(SilentPartition {
                mark: mark.max(self.passed),
                is_behind: self.lag() != Some(0) && self.queue.last_failure.lock().is_none(),
            }),
        }
    }

    /// Whether the end is reached.
    pub(super) fn is_done(&self) -> bool {
        self.done
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether it has ended because the client may not consume the topic.
    pub(super) fn is_refused(&self) -> bool {
        self.failure == Some(ErrorCode::AUTHORIZATION_FAILED)
    }

    /// The offset of the next record. None until a broker has accepted the subscription.
    pub(super) fn position(&self) -> Option<Offset> {
        match &self.reader {
            Some(reader) => Some(reader.position()),
            None => self.position.or_else(|| self.queue.start()),
        }
    }

    /// Committed records that were not read yet. None until the broker has reported its high
    /// watermark.
    pub(super) fn lag(&self) -> Option<u64> {
        let tail = self.queue.high_watermark()?;
        Some(tail.distance_from(self.position().unwrap_or(Offset::ZERO)))
    }
}

fn error_item(error: Error) -> NextRecord {
    NextRecord::Ready(Box::new(Err(error)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_protocol::{
        BatchBuilder, BatchIdentity, Codec, GroupId, PartitionId, RecordDraft, Stamp, Term,
        compress,
    };

    use super::*;
    use crate::consumer::prefetch::Prefetch;
    use crate::consumer::queue::SubscriptionSignals;

    const SHARE: usize = 1 << 20;

    #[test]
    fn batch_is_oversized_while_it_is_decompressed() {
        for (len, is_oversized) in [(SHARE / 4, false), (SHARE / 2, true)] {
            let value = vec![0; len];
            let record = RecordDraft {
                key: None,
                value: Some(&value),
                headers: &[],
                timestamp_us: 0,
                id: None,
            };
            let mut builder = BatchBuilder::new(0);
            builder.push(&record).unwrap();
            builder.push(&record).unwrap();
            let draft = builder.finish_with(BatchIdentity::default(), Codec::LZ4, compress);
            let queue =
                PartitionQueue::new(PartitionId::new(0), &Arc::default(), &Prefetch::new(SHARE));
            queue.push(QueueItem::Batch {
                batch: draft.stamp(Stamp {
                    base_offset: Offset::ZERO,
                    term: Term::new(1),
                    append_time: HybridTime::default(),
                    group: GroupId::new(1),
                }),
                from: Offset::ZERO,
                until: Offset::new(2),
                broker: Arc::from("broker-1"),
                arrived: Duration::ZERO,
            });
            let mut reader = PartitionReader::new(Arc::new(queue), Arc::from("t"), TopicId::new(1));
            reader.take();
            assert_eq!(reader.is_oversized(), is_oversized);
            reader.take();
            assert!(!reader.is_oversized() && reader.queue.share.buffered() == 0);
        }
    }

    #[test]
    fn batch_behind_an_item_without_records_is_taken_by_itself() {
        let signals = Arc::new(SubscriptionSignals::default());
        let queue = Arc::new(PartitionQueue::new(
            PartitionId::new(0),
            &signals,
            &Prefetch::new(SHARE),
        ));
        let batch = |offset: u64| {
            let mut builder = BatchBuilder::new(0);
            let record = RecordDraft {
                key: None,
                value: None,
                headers: &[],
                timestamp_us: 0,
                id: None,
            };
            builder.push(&record).unwrap();
            let stamp = Stamp {
                base_offset: Offset::new(offset),
                term: Term::new(1),
                append_time: HybridTime::from_parts(offset, 0),
                group: GroupId::new(1),
            };
            QueueItem::Batch {
                batch: builder.finish(BatchIdentity::default()).stamp(stamp),
                from: Offset::new(offset + u64::from(offset == 5)),
                until: Offset::new(u64::MAX),
                broker: Arc::from("broker-1"),
                arrived: Duration::ZERO,
            }
        };
        queue.push(QueueItem::Skipped(Offset::new(5)));
        queue.push(batch(5));
        queue.push(batch(6));
        let mut reader = PartitionReader::new(queue, Arc::from("t"), TopicId::new(1));
        assert!(reader.take_one().is_none(), "skipped");
        assert!(
            reader.take_one().is_none(),
            "no record of the batch is wanted"
        );
        let taken = reader.take_one();
        assert!(matches!(taken, Some(NextRecord::Ready(item)) if item.is_ok()));
        assert!(reader.queue.share.buffered() > 0);
        let last = HybridTime::from_parts(6, 0);
        assert!(
            matches!(reader.upcoming(), Upcoming::Nothing(silent) if silent.mark < last),
            "the next batch may have the time of the last one"
        );
        assert_eq!(reader.queue.share.buffered(), 0);
    }
}
