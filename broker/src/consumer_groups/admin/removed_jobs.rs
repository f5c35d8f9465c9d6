//! Counts the delayed and parked records that a deletion or lower retention limits would remove.

use std::time::Duration;

use quorate_protocol::{
    CountRemovedJobs, Offset, RangeSet, RecordBatch, RemovedJobs, TopicSettings, records,
};

use crate::consumer_groups::admin::work_counts::is_queue;
use crate::consumer_groups::log::delivery_times::delivery_time;
use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::service::ConsumerGroups;
use crate::partition::{Partition, PartitionReadError};

/// How long one request reads delivery times.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
/// How many bytes of records are read at once.
const READ_BYTES: usize = 256 << 10;

/// The count of one partition.
struct RemovalCount<'a> {
    partition: &'a Partition,
    /// The first record that the change does not remove soon.
    first_kept: Offset,
    /// The new retention time, which removes later records too.
    retention_us: Option<u64>,
    now_us: u64,
    /// The records that may be delayed.
    unread: RangeSet,
    has_queue: bool,
    delayed: u64,
    parked: u64,
}

impl ConsumerGroups {
    /// # Errors
    /// The records that the limits remove cannot be determined.
    pub(crate) async fn count_removed_jobs(
        &self,
        wanted: &CountRemovedJobs,
    ) -> Result<RemovedJobs, PartitionReadError> {
        let led = self.led_in(wanted.topic.as_str());
        let mut counts = Vec::new();
        for partition in &led {
            let id = partition.spec().partition;
            if let Some((_, first_kept)) = wanted.partitions.iter().find(|(named, _)| *named == id)
            {
                counts.push(self.begin_count(partition, *first_kept, wanted).await?);
            }
        }

        let reading = async {
            for count in &mut counts {
                count.read().await;
            }
        };
        // The counts say whether records are left.
        let _ = tokio::time::timeout(READ_TIME_MAX, reading).await;

        Ok(RemovedJobs {
            delayed: counts.iter().map(|count| count.delayed).sum(),
            parked: counts.iter().map(|count| count.parked).sum(),
            // Without a work queue, a long log is no reason for a warning.
            incomplete: counts.len() < wanted.partitions.len()
                || counts
                    .iter()
                    .any(|count| count.has_queue && !count.unread.is_empty()),
        })
    }

    /// Counts what the cursors know.
    async fn begin_count<'a>(
        &self,
        partition: &'a Partition,
        first_kept: Offset,
        wanted: &CountRemovedJobs,
    ) -> Result<RemovalCount<'a>, PartitionReadError> {
        let now_us = self.shared.parts.clock.now_micros();
        let limits = TopicSettings {
            retention_bytes: wanted.retention_bytes,
            retention_time_ms: wanted.retention_time_ms,
            ..TopicSettings::default()
        };
        let expiring = partition.expiring_records(&limits, now_us).await?;
        let (start, end) = range(partition);
        let first_retained = Offset::new(start.get() + expiring.records + expiring.later_records);
        let first_kept = first_kept.max(first_retained).min(end);
        let retention_us = Some(wanted.retention_time_ms.saturating_mul(1_000))
            .filter(|time| *time > 0 && !partition.is_read_only());

        let topology = self.shared.parts.metadata.topology();
        let mut parked = Vec::new();
        let mut unsettled = Vec::new();
        for (id, cursor) in partition.cursors().read().iter() {
            let Some(group) = topology.consumer_group_by_id(id) else {
                continue;
            };
            parked.extend(cursor.parked_ranges());
            if is_queue(group) {
                unsettled.extend(cursor.open().chain([(cursor.reach(), end)]));
            }
        }

        let has_queue = !unsettled.is_empty();
        if !has_queue {
            // The first member of a work queue may be yet to come.
            unsettled.push((start, end));
        }
        let read_end = if retention_us.is_some() {
            end
        } else {
            first_kept
        };
        Ok(RemovalCount {
            partition,
            first_kept,
            retention_us,
            now_us,
            unread: union_within(unsettled, start, read_end),
            has_queue,
            delayed: 0,
            parked: union_within(parked, start, first_kept).len(),
        })
    }
}

impl RemovalCount<'_> {
    /// A failed read leaves records unread, because damaged records must be deletable. Cancel safe.
    async fn read(&mut self) {
        while let Some(from) = self.unread.first()
            && let Ok(batches) = self.partition.read(from, READ_BYTES).await
            && batches.last().is_some_and(|last| last.next_offset() > from)
        {
            for batch in &batches {
                self.delayed += self.removed_before_due(batch);
                self.unread.remove(Offset::ZERO, batch.next_offset());
            }
            // A read from the page cache does not yield.
            tokio::task::yield_now().await;
        }
    }

    fn removed_before_due(&self, batch: &RecordBatch) -> u64 {
        // A work queue delays no record that it cannot decode.
        let (false, Ok(plain)) = (batch.attributes().control, batch.decompressed()) else {
            return 0;
        };
        let appended_us = batch.append_time().micros();
        let expires_us = self
            .retention_us
            .map_or(u64::MAX, |kept| appended_us.saturating_add(kept));

        let payload = plain.payload();
        let records = records(&payload, plain.record_count(), plain.base_timestamp_us());
        let offsets = (batch.base_offset().get()..).map(Offset::new);
        let removed = offsets
            .zip(records.map_while(Result::ok))
            .filter_map(|(offset, record)| Some((offset, delivery_time(&record)?)))
            .filter(|(offset, due_us)| *due_us > self.now_us && self.unread.contains(*offset))
            .filter(|(offset, due_us)| *offset < self.first_kept || *due_us >= expires_us);
        removed.count() as u64
    }
}

fn union_within(ranges: Vec<(Offset, Offset)>, start: Offset, end: Offset) -> RangeSet {
    let within = ranges
        .into_iter()
        .map(|(from, to)| (from.max(start), to.min(end)));
    within.filter(|(from, to)| from < to).collect()
}
