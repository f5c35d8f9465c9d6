//! Applies the subscription's filter to received records.
//!
//! A broker filters first, but still sends a few records that do not match.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{Offset, RecordBatch, RecordFilter};

use crate::consumer::queue::{PartitionQueue, QueueItem};

/// Records of one batch: those from `from` on and before `until`.
#[derive(Debug)]
pub(super) struct ReceivedRecords {
    pub(super) batch: RecordBatch,
    pub(super) from: Offset,
    pub(super) until: Offset,
    pub(super) broker: Arc<str>,
    /// The monotonic time of their arrival.
    pub(super) arrived: Duration,
}

impl From<ReceivedRecords> for QueueItem {
    fn from(received: ReceivedRecords) -> Self {
        let ReceivedRecords {
            batch,
            from,
            until,
            broker,
            arrived,
        } = received;
        Self::Batch {
            batch,
            from,
            until,
            broker,
            arrived,
        }
    }
}

/// Queues the records that match, and moves the position past the others.
pub(super) fn push_matching(
    queue: &PartitionQueue,
    filter: &RecordFilter,
    received: ReceivedRecords,
) {
    let ReceivedRecords {
        batch,
        from,
        until,
        broker,
        arrived,
    } = received;
    let end = batch.next_offset().min(until);
    let push = |batch: RecordBatch, from: Offset| {
        queue.push(QueueItem::Batch {
            batch,
            from,
            until,
            broker: Arc::clone(&broker),
            arrived,
        });
    };
    // The reader of a batch reports why its records cannot be read.
    let Ok(plain) = batch.decompressed() else {
        return push(batch, from);
    };
    let found = filter.select(&plain, from, 0);
    if found.ranges == [(from.max(batch.base_offset()), batch.next_offset())] {
        // Kept as it came: it is shorter than its decompressed records.
        return push(batch, from);
    }
    for part in plain.slices(&found.ranges) {
        if part.base_offset() < until {
            push(part, from);
        }
    }
    match found.damaged {
        Some(damaged) if damaged < until => push(batch, damaged),
        _ => queue.skip_to(end),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, Blob, Codec, GroupId, HybridTime, PartitionId, RecordDraft,
        Stamp, Term, TopicId, compress,
    };

    use super::*;
    use crate::consumer::partition_reader::{NextRecord, PartitionReader};
    use crate::consumer::prefetch::Prefetch;
    use crate::consumer::queue::SubscriptionSignals;

    /// A batch from offset 10 on, with a record for each key.
    fn batch(keys: &[&str], codec: Codec) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for key in keys {
            let draft = RecordDraft {
                key: Some(key.as_bytes()),
                value: Some(&[7; 100]),
                headers: &[],
                timestamp_us: 1,
                id: None,
            };
            builder.push(&draft).unwrap();
        }
        let draft = match codec {
            Codec::NONE => builder.finish(BatchIdentity::default()),
            _ => builder.finish_with(BatchIdentity::default(), codec, compress),
        };
        draft.stamp(Stamp {
            base_offset: Offset::new(10),
            term: Term::new(1),
            append_time: HybridTime::from_parts(1, 0),
            group: GroupId::new(1),
        })
    }

    /// A queue with the records that have the key `a`.
    fn queue(batch: RecordBatch, from: u64, until: u64) -> Arc<PartitionQueue> {
        let signals = Arc::new(SubscriptionSignals::default());
        let queue = Arc::new(PartitionQueue::new(
            PartitionId::new(0),
            &signals,
            &Prefetch::new(1000),
        ));
        let filter = RecordFilter {
            key: Some(Blob::new("a").unwrap()),
            ..RecordFilter::default()
        };
        let received = ReceivedRecords {
            batch,
            from: Offset::new(from),
            until: Offset::new(until),
            broker: Arc::from("broker-1"),
            arrived: Duration::ZERO,
        };
        push_matching(&queue, &filter, received);
        queue
    }

    /// The offsets of the records with the key `a`, and the position after them.
    fn wanted(batch: RecordBatch, from: u64, until: u64) -> (Vec<u64>, u64) {
        let queue = queue(batch, from, until);
        let mut reader = PartitionReader::new(Arc::clone(&queue), Arc::from("t"), TopicId::new(1));
        let mut offsets = Vec::new();
        while let NextRecord::Ready(record) = reader.take() {
            offsets.push(record.unwrap().offset.get());
        }
        assert_eq!(queue.share.buffered(), 0);
        (offsets, reader.position().unwrap().get())
    }

    #[test]
    fn only_matching_records_of_the_range_are_queued() {
        let keys = ["a", "b", "a", "a", "b", "b"];
        for codec in [Codec::NONE, Codec::LZ4] {
            let wanted = |from, until| wanted(batch(&keys, codec), from, until);
            assert_eq!(wanted(10, u64::MAX), (vec![10, 12, 13], 16));
            assert_eq!(wanted(11, u64::MAX), (vec![12, 13], 16));
            assert_eq!(wanted(10, 13), (vec![10, 12], 13));
            assert_eq!(wanted(14, u64::MAX), (vec![], 16));
        }
    }

    #[test]
    fn batch_of_matching_records_stays_compressed() {
        let keys = ["b", "a", "a"];
        for from in [10, 11] {
            let packed = batch(&keys, Codec::LZ4);
            assert_eq!(wanted(packed.clone(), from, u64::MAX), (vec![11, 12], 13));
            let queue = queue(packed, from, u64::MAX);
            let Some(QueueItem::Batch { batch, .. }) = queue.pop() else {
                panic!("no batch is queued");
            };
            // With the first record, the others are queued without it.
            let is_whole = batch.attributes().codec == Codec::LZ4;
            assert_eq!(is_whole, from == 11);
        }
    }
}
