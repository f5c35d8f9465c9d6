//! Measures for the metrics how far consumer groups are behind, also those without members.
//!
//! A scrape only reads the result. Each measurement takes one look at every partition that this broker leads,
//! and reads a bounded number of records for their time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::ConsumerGroupId;
use quorate_protocol::GroupId;
use quorate_protocol::Offset;
use quorate_protocol::TopicName;

use crate::consumer_groups::describe::appended;
use crate::consumer_groups::lag::positions;
use crate::consumer_groups::service::ConsumerGroups;
use crate::metadata::ConsumerGroup;
use crate::metrics::GroupFigures;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(5);
/// Records that one measurement reads for their time.
const READS_MAX: usize = 250;
/// How long reading one of them may take.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

/// The first record that a group has not settled, and when it was appended, in microseconds since 1970.
type OldestRecord = (Offset, u64);

/// Measures the lag of all consumer groups.
struct LagMeter {
    groups: ConsumerGroups,
    /// What the last measurement found, by partition and group.
    oldest: BTreeMap<(GroupId, ConsumerGroupId), OldestRecord>,
    /// The partition with which the next measurement begins.
    first: usize,
}

impl LagMeter {
    async fn measure(&mut self) {
        let groups = self.groups.clone();
        let parts = &groups.shared.parts;
        let began = parts.clock.monotonic();
        let topology = parts.metadata.topology();
        let by_id = topology.consumer_groups().map(|group| (group.id, group));
        let by_id: BTreeMap<ConsumerGroupId, &Arc<ConsumerGroup>> = by_id.collect();
        let led = parts.partitions.led();
        let mut figures = BTreeMap::<(&str, &str), GroupFigures>::new();
        let mut oldest = BTreeMap::new();
        let (mut reads, mut unread) = (0, None);
        let (before, from) = led.split_at(self.first.min(led.len()));
        for (number, partition) in from.iter().chain(before).enumerate() {
            // Other tasks of the broker must not wait for all partitions.
            tokio::task::yield_now().await;
            for (id, position) in positions(partition) {
                let Some(group) = by_id.get(&id) else {
                    continue;
                };
                let key = (partition.spec().group, id);
                let known = self.oldest.get(&key).copied();
                let known = known.filter(|(offset, _)| *offset <= position.next);
                let record = match known {
                    _ if position.lag == 0 => None,
                    Some((offset, _)) if offset == position.next => known,
                    _ if reads >= READS_MAX => {
                        unread.get_or_insert(number);
                        // An earlier record is older, so its time is an upper bound.
                        known
                    }
                    _ => {
                        reads += 1;
                        tokio::task::yield_now().await;
                        let read = appended(partition, position.next);
                        match tokio::time::timeout(READ_TIME_MAX, read).await {
                            Ok(appended) => appended.map(|appended| (position.next, appended)),
                            Err(_) => {
                                // The disk is slow: the next measurement goes on.
                                reads = READS_MAX;
                                known
                            }
                        }
                    }
                };
                let lag = record.map(|(_, appended)| {
                    Duration::from_micros(parts.clock.now_micros().saturating_sub(appended))
                });
                oldest.extend(record.map(|record| (key, record)));
                let pair = (group.name.as_str(), partition.spec().name.as_str());
                figures.entry(pair).or_default().add(&GroupFigures {
                    lag_records: position.lag,
                    lag: lag.unwrap_or_default(),
                    members: 0,
                    aside: position.aside,
                });
            }
        }
        self.oldest = oldest;
        self.first = unread.map_or(0, |number| (self.first + number) % led.len().max(1));
        groups.count_members(&mut figures).await;
        parts.metrics.set_groups(figures, |group, topic| {
            let topic = TopicName::try_from(topic);
            let has_topic = topic.is_ok_and(|topic| topology.topic_named(&topic).is_some());
            has_topic && topology.consumer_group(group).is_some()
        });
        let (partitions, took) = (led.len(), parts.clock.monotonic().saturating_sub(began));
        tracing::trace!(
            partitions,
            reads,
            ?took,
            "measured the lag of consumer groups"
        );
    }
}

impl ConsumerGroups {
    /// Measures the lag of all groups again and again. Never returns.
    pub(super) async fn measure_lag(self) {
        let mut meter = LagMeter {
            groups: self,
            oldest: BTreeMap::new(),
            first: 0,
        };
        loop {
            tokio::time::sleep(INTERVAL).await;
            meter.measure().await;
        }
    }

    /// Sets the number of members that consume each topic.
    async fn count_members(&self, figures: &mut BTreeMap<(&str, &str), GroupFigures>) {
        let topology = self.shared.parts.metadata.topology();
        let mut last = None;
        for ((name, topic), figures) in figures {
            if last.as_ref().is_none_or(|(known, _)| known != name) {
                let members = match topology.consumer_group(name) {
                    Some(group) => self.members(group).await,
                    None => Vec::new(),
                };
                last = Some((*name, members));
            }
            let members = last.iter().flat_map(|(_, members)| members);
            let consuming = members.filter(|(member, _)| member.topics.match_topic(topic));
            figures.members = consuming.count();
        }
    }
}
