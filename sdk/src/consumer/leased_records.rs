//! The records of one partition that a work queue has leased to this client.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{ErrorCode, Offset, PartitionId, RecordBatch, TopicId};

use crate::consumer::partition_reader::{NextRecord, PartitionReader};
use crate::consumer::prefetch::Prefetch;
use crate::consumer::queue::{PartitionQueue, QueueItem, SubscriptionSignals};
use crate::error::{Error, Result};
use crate::record::{Gap, GapReason};

/// Holds records in the order of their arrival. The broker limits their number.
#[derive(Debug)]
pub(crate) struct LeasedRecords {
    queue: Arc<PartitionQueue>,
    reader: PartitionReader,
}

impl LeasedRecords {
    pub(crate) fn new(
        topic: &Arc<str>,
        partition: PartitionId,
        signals: &Arc<SubscriptionSignals>,
        prefetch: &Prefetch,
    ) -> Self {
        let queue = Arc::new(PartitionQueue::new(partition, signals, prefetch));
        let reader = PartitionReader::new(Arc::clone(&queue), Arc::clone(topic), TopicId::new(0));
        Self { queue, reader }
    }

    /// Adds the records of the batches in `body`, which `broker` has sent, that are in `ranges`.
    pub(crate) fn add(
        &self,
        mut body: Bytes,
        ranges: &[(Offset, Offset)],
        broker: &Arc<str>,
    ) -> Result<()> {
        while !body.is_empty() {
            let batch = RecordBatch::split_first(&mut body).map_err(|error| {
                let message = format!("damaged batch: {error}");
                Error::new(ErrorCode::DATA_UNAVAILABLE, message)
            })?;
            let (base, end) = (batch.base_offset(), batch.next_offset());
            let before = ranges.partition_point(|(_, to)| *to <= base);
            let of_batch = ranges.get(before..).unwrap_or_default().iter();
            for (from, to) in of_batch.take_while(|(from, _)| *from < end) {
                self.queue.push(QueueItem::Batch {
                    batch: batch.clone(),
                    from: base.max(*from),
                    until: *to,
                    broker: Arc::clone(broker),
                    // Leased records are never ordered by time.
                    arrived: Duration::ZERO,
                });
            }
        }
        Ok(())
    }

    /// Adds an error in the place of records that were removed from the topic.
    pub(crate) fn add_gap(&self, from: Offset, to: Offset) {
        self.queue.push(QueueItem::Missing(Gap {
            topic: Arc::clone(self.reader.topic()),
            partition: self.queue.id,
            from,
            to,
            reason: GapReason::Retention,
        }));
    }

    /// See [`PartitionReader::is_oversized`].
    pub(crate) const fn is_oversized(&self) -> bool {
        self.reader.is_oversized()
    }

    /// The next record or error, if there is one.
    pub(crate) fn take(&mut self) -> NextRecord {
        self.reader.take()
    }
}
