//! Periodically measures the lag of all consumer groups for the metrics, including groups without
//! members.
//!
//! A scrape only reads the result. Each measurement visits every partition that this broker leads
//! once, and reads the append time of a bounded number of records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_protocol::{ConsumerGroupId, GroupId, Offset, TopicName};

use crate::consumer_groups::admin::work_counts::{OpenRecords, is_queue};
use crate::consumer_groups::log::lag::{due_since, positions, range};
use crate::consumer_groups::runtime::service::ConsumerGroups;
use crate::consumer_groups::strategy::events::{PartitionKey, WorkCounts};
use crate::metadata::ConsumerGroup;
use crate::metrics::{GroupCondition, GroupFigures};
use crate::partition::Partition;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum records whose append time one measurement reads.
const READS_MAX: usize = 250;
/// Timeout of one such read.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

/// The first record that a group has not settled and that is not delayed, and since when it is due,
/// in microseconds since the Unix epoch.
type OldestRecord = (Offset, u64);

/// Measures the lag of all consumer groups.
struct LagMeter {
    groups: ConsumerGroups,
    /// What the last measurement found, by partition and group.
    oldest: BTreeMap<(GroupId, ConsumerGroupId), OldestRecord>,
    /// The partition with which the next measurement begins.
    first: usize,
    /// The partitions that count members of work queues among their subscribers.
    with_workers: Vec<GroupId>,
}

/// The reads of one measurement.
#[derive(Default)]
struct TimeReads {
    count: usize,
    /// Positions whose record was not read, and how many of those have no cached time either.
    skipped: usize,
    unknown: usize,
}

impl TimeReads {
    /// The record at `first` with the time of `read`. Once the budget is spent, returns `known`,
    /// which is older and so gives an upper bound of the lag.
    async fn oldest(
        &mut self,
        read: impl Future<Output = Option<u64>>,
        first: Offset,
        known: Option<OldestRecord>,
    ) -> Option<OldestRecord> {
        let known = known.filter(|(offset, _)| *offset <= first);
        if known.is_some_and(|(offset, _)| offset == first) {
            return known;
        }
        if self.count < READS_MAX {
            self.count += 1;
            tokio::task::yield_now().await;
            match tokio::time::timeout(READ_TIME_MAX, read).await {
                Ok(due) => return due.map(|due| (first, due)),
                // The disk is slow: leave the remaining reads to the next measurement.
                Err(_) => self.count = READS_MAX,
            }
        }
        self.skipped += 1;
        self.unknown += usize::from(known.is_none());
        known
    }
}

impl LagMeter {
    async fn measure(&mut self) {
        let groups = self.groups.clone();
        let parts = &groups.shared.parts;
        let began = parts.clock.monotonic();
        let topology = parts.metadata.topology();
        let by_id = topology.consumer_groups().map(|group| (group.id, group));
        let by_id: BTreeMap<ConsumerGroupId, &Arc<ConsumerGroup>> = by_id.collect();
        let mut led = parts.partitions.led();
        led.retain(|partition| partition.cursors().read().groups().next().is_some());
        let counts = groups.count_work(&led, &by_id).await;

        let mut gauges = BTreeMap::<(&str, &str), GroupFigures>::new();
        let mut conditions = Vec::new();
        let mut oldest = BTreeMap::new();
        let mut reads = TimeReads::default();
        let mut unread = None;
        let (before, from) = led.split_at(self.first.min(led.len()));
        for (number, partition) in from.iter().chain(before).enumerate() {
            // Yield, so that a broker with many partitions does not stall its other tasks.
            tokio::task::yield_now().await;
            let spec = partition.spec();
            for (id, position) in positions(partition) {
                let Some(group) = by_id.get(&id) else {
                    continue;
                };

                let counts = counts
                    .get(&id)
                    .and_then(|counts| counts.get(&(spec.topic, spec.partition)));
                let (_, end) = range(partition);
                let open = OpenRecords::new(position.next, end, position.lag, counts);
                let key = (spec.group, id);
                let known = self.oldest.get(&key).copied();
                let record = match open.first_due {
                    Some(first) => {
                        let now_us = parts.clock.now_micros();
                        let read = due_since(partition, first, is_queue(group), now_us);
                        reads.oldest(read, first, known).await
                    }
                    None => None,
                };
                let lag = record.map(|(_, due)| {
                    Duration::from_micros(parts.clock.now_micros().saturating_sub(due))
                });
                oldest.extend(record.map(|record| (key, record)));

                let pair = (group.name.as_str(), spec.name.as_str());
                let condition = GroupCondition {
                    is_paused: groups.active_pause(id).is_some(),
                    failed_attempts_max: failed_attempts_max(partition, id),
                };
                conditions.push((pair, condition));
                gauges.entry(pair).or_default().add(&GroupFigures {
                    lag_records: position.lag,
                    lag: lag.unwrap_or_default(),
                    members: 0,
                    aside: position.parked,
                    is_queue: is_queue(group),
                    waiting: open.waiting,
                    running: open.running,
                    delayed: open.delayed,
                });
            }

            // A partition with more groups than the read budget must not starve the others.
            unread = unread.or_else(|| (reads.skipped > 0).then_some(number.max(1)));
        }

        self.oldest = oldest;
        self.first = unread.map_or(0, |number| (self.first + number) % led.len().max(1));
        groups.count_members(&mut gauges).await;
        self.set_workers(&led, &gauges);
        parts.metrics.set_groups(gauges, |group, topic| {
            let topic = TopicName::try_from(topic);
            let has_topic = topic.is_ok_and(|topic| topology.topic_named(&topic).is_some());
            has_topic && topology.consumer_group(group).is_some()
        });
        parts.metrics.group_meters().replace_conditions(&conditions);

        if reads.unknown > 0 {
            tracing::info!(
                positions = reads.unknown,
                "quorate_group_lag_seconds leaves out some positions until a later measurement has read their records"
            );
        }
        let partitions = led.len();
        let took = parts.clock.monotonic().saturating_sub(began);
        let reads = reads.count;
        tracing::trace!(partitions, reads, ?took, "measured the lag of groups");
    }

    /// Tells each partition how many members of work queues consume it. They open no subscription.
    fn set_workers(&mut self, led: &[Partition], gauges: &BTreeMap<(&str, &str), GroupFigures>) {
        let mut by_topic = BTreeMap::<&str, u64>::new();
        for ((_, topic), queue) in gauges.iter().filter(|(_, group)| group.is_queue) {
            *by_topic.entry(topic).or_default() += queue.members as u64;
        }
        let partitions = &self.groups.shared.parts.partitions;
        let earlier = self.with_workers.drain(..);
        for partition in earlier.filter_map(|group| partitions.by_group(group)) {
            partition.set_workers(0);
        }
        for partition in led {
            if let Some(workers) = by_topic.get(partition.spec().name.as_str()) {
                partition.set_workers(*workers);
                self.with_workers.push(partition.spec().group);
            }
        }
    }
}

/// The most failed attempts of any stored record that a group has not settled.
fn failed_attempts_max(partition: &Partition, group: ConsumerGroupId) -> u32 {
    let (log_start, _) = range(partition);
    let cursors = partition.cursors().read();
    let Some(cursor) = cursors.get(group) else {
        return 0;
    };

    let stored = cursor.failed().filter(|(offset, _)| *offset >= log_start);
    let attempts = stored.map(|(offset, failure)| {
        // The count of a leased record includes the attempt that runs.
        let running = u32::from(cursor.lessee(offset).is_some());
        failure.attempts.saturating_sub(running)
    });
    attempts.max().unwrap_or(0)
}

impl ConsumerGroups {
    /// Measures the lag and counts the dead letters of all groups periodically. Never returns.
    pub(in crate::consumer_groups) async fn measure_lag(self) {
        let interval = self.shared.parts.clock.interval(INTERVAL);
        let dead_letters = self.clone().count_dead_letters(interval);
        let mut meter = LagMeter {
            groups: self,
            oldest: BTreeMap::new(),
            first: 0,
            with_workers: Vec::new(),
        };
        let lag = async {
            loop {
                tokio::time::sleep(interval).await;
                meter.measure().await;
            }
        };
        join(lag, dead_letters).await;
    }

    /// The counts of the work queues that have a lag in these partitions. Each may take a second,
    /// so all are asked at once.
    async fn count_work(
        &self,
        led: &[Partition],
        groups: &BTreeMap<ConsumerGroupId, &Arc<ConsumerGroup>>,
    ) -> BTreeMap<ConsumerGroupId, BTreeMap<PartitionKey, WorkCounts>> {
        let mut queues = BTreeMap::new();
        for partition in led {
            tokio::task::yield_now().await;
            for (id, position) in positions(partition) {
                if let Some(group) = groups.get(&id)
                    && is_queue(group)
                    && position.lag > 0
                {
                    queues.insert(id, self.work_counts(group));
                }
            }
        }
        let ids: Vec<_> = queues.keys().copied().collect();
        let counts = join_all(queues.into_values()).await;
        ids.into_iter().zip(counts).collect()
    }

    /// Sets the number of members that consume each topic.
    async fn count_members(&self, gauges: &mut BTreeMap<(&str, &str), GroupFigures>) {
        let topology = self.shared.parts.metadata.topology();
        let mut last = None;
        for ((name, topic), gauges) in gauges {
            if last.as_ref().is_none_or(|(known, _)| known != name) {
                let members = match topology.consumer_group(name) {
                    Some(group) => self.members(group).await,
                    None => Vec::new(),
                };
                last = Some((*name, members));
            }
            let members = last.iter().flat_map(|(_, members)| members);
            let consuming = members.filter(|(member, _)| member.topics.match_topic(topic));
            gauges.members = consuming.count();
        }
    }
}
