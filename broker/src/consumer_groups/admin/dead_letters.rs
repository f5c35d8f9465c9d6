//! Counts and logs dead letters.
//!
//! A member publishes a dead letter and then settles the record like a success, so only the
//! dead-letter topic shows the failure. Its leaders read the headers of its new records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{DEAD_LETTER_HEADERS, Offset, RecordBatch, Start, Text, TopicName, records};

use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::service::ConsumerGroups;
use crate::partition::{Partition, PartitionReadError};

/// How many bytes of records are read at once, between which other tasks run.
const READ_BYTES: usize = 256 << 10;

/// By group: the number of new dead letters, and the address of the first one. Its reason is not
/// logged, because it may quote the record.
type NewLetters = BTreeMap<String, (u64, Text<200>)>;

impl ConsumerGroups {
    /// Logs at most one line per group and interval. Never returns.
    pub(super) async fn count_dead_letters(self, interval: Duration) {
        let clock = &self.shared.parts.clock;
        let mut positions = BTreeMap::new();
        let mut last_round = clock.now_micros();
        loop {
            tokio::time::sleep(interval).await;
            // Earlier letters of a new partition were counted by its previous leader.
            let since = Start::Time(std::mem::replace(&mut last_round, clock.now_micros()));
            let known = std::mem::take(&mut positions);
            let mut new = NewLetters::new();
            for partition in self.dead_letter_partitions() {
                let key = (partition.spec().topic, partition.spec().partition);
                let mut position = known.get(&key).copied().unwrap_or(since);
                if let Err(error) = self.read_letters(&partition, &mut position, &mut new).await {
                    let partition = partition.spec().label();
                    tracing::debug!(partition, %error, "could not count dead letters; will retry");
                }
                positions.insert(key, position);
            }
            for (group, (records, first)) in new {
                let first = first.as_str();
                tracing::warn!(group, records, first, "records became dead letters");
            }
        }
    }

    /// The partitions of dead-letter topics that this broker leads, without those of a standby.
    fn dead_letter_partitions(&self) -> Vec<Partition> {
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let names: BTreeSet<_> = topology
            .consumer_groups()
            .map(|group| group.settings.dead_letter.as_str())
            .filter(|name| !name.is_empty())
            .collect();
        let topics = topology.topics_matching(names).into_iter();
        topics
            .flat_map(|topic| &topic.partitions)
            .filter_map(|assignment| parts.partitions.by_group(assignment.group))
            .filter(|partition| partition.is_ready_leader() && !partition.is_read_only())
            .collect()
    }

    /// Counts the letters from `position` to the present end, and advances `position`.
    async fn read_letters(
        &self,
        partition: &Partition,
        position: &mut Start,
        new: &mut NewLetters,
    ) -> Result<(), PartitionReadError> {
        let (log_start, end) = range(partition);
        let mut next = match *position {
            Start::Offset(next) => next.max(log_start),
            since => partition.resolve_start(since).await?,
        };
        loop {
            *position = Start::Offset(next);
            if next >= end {
                return Ok(());
            }
            let batches = partition.read(next, READ_BYTES).await?;
            for batch in batches.iter().filter(|batch| !batch.attributes().control) {
                self.count_letters(partition, batch, next, new);
                tokio::task::yield_now().await;
            }
            next = batches.last().map_or(end, RecordBatch::next_offset);
        }
    }

    /// Any publisher can write these headers, so only existing groups and topics become labels.
    fn count_letters(
        &self,
        partition: &Partition,
        batch: &RecordBatch,
        from: Offset,
        new: &mut NewLetters,
    ) {
        // The readers of the topic report a damaged batch.
        let Ok(plain) = batch.decompressed() else {
            return;
        };

        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let payload = plain.payload();
        let records = records(&payload, plain.record_count(), plain.base_timestamp_us());
        let numbered = (batch.base_offset().get()..).zip(records.map_while(Result::ok));
        for (_, record) in numbered.filter(|(offset, _)| *offset >= from.get()) {
            let texts = DEAD_LETTER_HEADERS.map(|wanted| {
                let (_, value) = record.headers().find(|(name, _)| *name == wanted)?;
                std::str::from_utf8(value?).ok()
            });
            if let [Some(address), Some(group), _, Some(_)] = texts
                && let Some(group) = topology.consumer_group(group)
                && group.settings.dead_letter.as_str() == partition.spec().name.as_str()
                && let Some((topic, _)) = address.rsplit_once('/')
                && TopicName::try_from(topic)
                    .is_ok_and(|name| topology.topic_named(&name).is_some())
            {
                let failures = parts.metrics.group_failures(&group.name, topic);
                failures.dead_letters.increment();
                let first = || (0, Text::clipped(address));
                let (count, _) = new.entry(group.name.clone()).or_insert_with(first);
                *count += 1;
            }
        }
    }
}
