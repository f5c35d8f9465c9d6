//! Metrics of consumer groups, by `group` and `topic`. The number of labels is bounded: further
//! groups share one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::metrics::histogram::float;
use crate::metrics::number::Counter;

/// Maximum groups with their own label.
const NAMED_MAX: usize = 1_000;
/// Maximum pairs of a group and a topic with their own labels.
const PAIRS_MAX: usize = 10_000;
/// The shared label of all others.
const OTHER: &str = "other";

/// The gauges of a consumer group, over the partitions of one topic that this broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupFigures {
    /// Committed records that the group has not settled.
    pub lag_records: u64,
    /// The age of the oldest of them that is not delayed.
    pub lag: Duration,
    /// Members that consume the topic.
    pub members: usize,
    /// Records that were parked.
    pub aside: u64,
    /// Whether the group is a work queue. The following numbers are exported only then.
    pub is_queue: bool,
    /// The part of `lag_records` that waits for a member.
    pub waiting: u64,
    /// The part that is leased.
    pub running: u64,
    /// The part that is not due yet.
    pub delayed: u64,
}

impl GroupFigures {
    /// Adds those of another partition, or of another group that shares the label.
    pub fn add(&mut self, other: &Self) {
        self.lag_records = self.lag_records.saturating_add(other.lag_records);
        self.lag = self.lag.max(other.lag);
        self.members = self.members.max(other.members);
        self.aside = self.aside.saturating_add(other.aside);
        if other.is_queue {
            self.is_queue = true;
            self.waiting = self.waiting.saturating_add(other.waiting);
            self.running = self.running.saturating_add(other.running);
            self.delayed = self.delayed.saturating_add(other.delayed);
        }
    }
}

/// Further gauges of a group and topic. [`GroupFigures`] is released, and cannot gain fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupCondition {
    pub(crate) is_paused: bool,
    /// The most failed attempts of any record that is stored and not settled.
    pub(crate) failed_attempts_max: u32,
}

/// The counters of one group and topic, or of all that share their labels.
#[derive(Clone, Debug, Default)]
pub struct GroupMeter {
    /// Records that the group has settled, with those that were parked.
    pub settled: Counter,
    /// Records that the group has parked.
    pub aside: Counter,
    /// Records that were removed from the topic before the group had settled them.
    pub missed: Counter,
}

/// The failures of one group and topic, or of all that share their labels.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureMeter {
    pub(crate) attempts: Counter,
    pub(crate) dead_letters: Counter,
}

/// The series of one pair of labels.
#[derive(Debug, Default)]
struct GroupSeries {
    meter: GroupMeter,
    failures: FailureMeter,
    /// `None` while this broker leads no partition of the topic that the group has consumed.
    gauges: Option<GroupFigures>,
    condition: Option<GroupCondition>,
}

/// All pairs of labels, by group and topic.
#[derive(Debug, Default)]
struct SeriesByGroup {
    groups: BTreeMap<String, BTreeMap<String, GroupSeries>>,
    /// Their number. Each ack of a pair beyond the limit asks for it.
    pairs: usize,
}

/// The metrics of all consumer groups.
#[derive(Debug, Default)]
pub(crate) struct GroupMeters(Mutex<SeriesByGroup>);

/// The series of a group and topic; the shared ones if there are too many labels.
fn series<'a>(all: &'a mut SeriesByGroup, group: &str, topic: &str) -> &'a mut GroupSeries {
    let SeriesByGroup { groups: all, pairs } = all;
    let known = all.get(group).map(|topics| topics.contains_key(topic));
    let named = match known {
        Some(true) => true,
        Some(false) => *pairs < PAIRS_MAX,
        None => all.len() - usize::from(all.contains_key(OTHER)) < NAMED_MAX && *pairs < PAIRS_MAX,
    };
    let (group, topic) = if named {
        (group, topic)
    } else {
        (OTHER, OTHER)
    };
    let topics = all.entry(group.to_owned()).or_default();
    *pairs += usize::from(!topics.contains_key(topic));
    topics.entry(topic.to_owned()).or_default()
}

impl GroupMeters {
    /// The counters of a group in a topic.
    pub(crate) fn open(&self, group: &str, topic: &str) -> GroupMeter {
        series(&mut self.0.lock(), group, topic).meter.clone()
    }

    pub(crate) fn failures(&self, group: &str, topic: &str) -> FailureMeter {
        series(&mut self.0.lock(), group, topic).failures.clone()
    }

    /// The dead letters of a group from the topics for which `is_meant` holds.
    pub(crate) fn dead_letters(&self, group: &str, is_meant: impl Fn(&str) -> bool) -> u64 {
        let all = self.0.lock();
        let topics = all.groups.get(group).into_iter().flatten();
        topics
            .filter(|(topic, _)| is_meant(topic))
            .map(|(_, series)| series.failures.dead_letters.get())
            .sum()
    }

    /// Replaces the conditions of all groups. A pair of group and topic has one for each partition.
    pub(crate) fn replace_conditions(&self, conditions: &[((&str, &str), GroupCondition)]) {
        let mut all = self.0.lock();
        for series in all.groups.values_mut().flat_map(BTreeMap::values_mut) {
            series.condition = None;
        }

        for ((group, topic), condition) in conditions {
            let sum = series(&mut all, group, topic)
                .condition
                .get_or_insert(*condition);
            // One paused group must not silence the alerts of all that share its label.
            sum.is_paused &= condition.is_paused;
            sum.failed_attempts_max = sum.failed_attempts_max.max(condition.failed_attempts_max);
        }
    }

    /// Replaces the gauges of all groups, and forgets deleted groups and topics.
    pub(crate) fn replace<'a>(
        &self,
        gauges: impl IntoIterator<Item = ((&'a str, &'a str), GroupFigures)>,
        exists: impl Fn(&str, &str) -> bool,
    ) {
        let mut all = self.0.lock();
        all.groups.retain(|group, topics| {
            topics.retain(|topic, _| group == OTHER || topic == OTHER || exists(group, topic));
            !topics.is_empty()
        });
        all.pairs = all.groups.values().map(BTreeMap::len).sum();
        for series in all.groups.values_mut().flat_map(BTreeMap::values_mut) {
            series.gauges = None;
        }
        for ((group, topic), gauges) in gauges {
            let series = series(&mut all, group, topic);
            series.gauges.get_or_insert_default().add(&gauges);
        }
    }
}

/// How one metric is read from the numbers of a pair of labels.
#[derive(Clone, Copy, Debug)]
enum GroupNumber {
    Count(fn(&GroupSeries) -> &Counter),
    Gauge(fn(&GroupFigures) -> f64),
    OfQueue(fn(&GroupFigures) -> u64),
    Condition(fn(GroupCondition) -> u32),
}

/// One exported metric: the same number of every group and topic.
#[derive(Clone, Debug)]
pub(crate) struct GroupColumn {
    groups: Arc<GroupMeters>,
    number: GroupNumber,
}

impl GroupColumn {
    /// Name, description and number of each metric that is exported per group and topic.
    pub(crate) fn all(groups: &Arc<GroupMeters>) -> [(&'static str, &'static str, Self); 14] {
        let column = |number| Self {
            groups: Arc::clone(groups),
            number,
        };
        let count = |counter| column(GroupNumber::Count(counter));
        let gauge = |gauge| column(GroupNumber::Gauge(gauge));
        let of_queue = |records| column(GroupNumber::OfQueue(records));
        [
            (
                "group_lag_records",
                "Committed records that a consumer group has not settled, by `group` and `topic`",
                gauge(|gauges| float(gauges.lag_records)),
            ),
            (
                "group_lag_seconds",
                "Time since the first of these records that is not delayed was appended or reached its delivery time, by `group` and `topic`",
                gauge(|gauges| gauges.lag.as_secs_f64()),
            ),
            (
                "group_waiting_records",
                "Records of a work queue that are due and wait for a member, by `group` and `topic`",
                of_queue(|gauges| gauges.waiting),
            ),
            (
                "group_running_records",
                "Records of a work queue that members have, including those fetched in advance, by `group` and `topic`",
                of_queue(|gauges| gauges.running),
            ),
            (
                "group_delayed_records",
                "Records of a work queue that wait for their time of delivery or for their next attempt, by `group` and `topic`",
                of_queue(|gauges| gauges.delayed),
            ),
            (
                "group_members",
                "Members of a consumer group that consume the topic, the same on each of its leaders, by `group` and `topic`",
                gauge(|gauges| float(gauges.members as u64)),
            ),
            (
                "group_aside",
                "Records that a consumer group has parked and that are still in the topic, by `group` and `topic`",
                gauge(|gauges| float(gauges.aside)),
            ),
            (
                "group_paused",
                "1 while a consumer group is paused, otherwise 0, by `group` and `topic`",
                column(GroupNumber::Condition(|group| group.is_paused.into())),
            ),
            (
                "group_failed_attempts_max",
                "The most failed attempts of any record that a consumer group still retries, by `group` and `topic`",
                column(GroupNumber::Condition(|group| group.failed_attempts_max)),
            ),
            (
                "group_settled_records",
                "Records that a consumer group has settled, by `group` and `topic`",
                count(|series| &series.meter.settled),
            ),
            (
                "group_aside_records",
                "Those of them that were parked, by `group` and `topic`",
                count(|series| &series.meter.aside),
            ),
            (
                "group_missed_records",
                "Unfinished records of a consumer group, also delayed and parked ones, that retention or a request has removed, by `group` and `topic`",
                count(|series| &series.meter.missed),
            ),
            (
                "group_failed_attempts",
                "Attempts after which a consumer group has retried or parked a record, by `group` and `topic`",
                count(|series| &series.failures.attempts),
            ),
            (
                "group_dead_letters",
                "Records that a consumer group has moved to its dead-letter topic, counted by the leaders of that topic, by `group` and the original `topic`",
                count(|series| &series.failures.dead_letters),
            ),
        ]
    }
}

impl EncodeMetric for GroupColumn {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (group, topics) in &self.groups.0.lock().groups {
            for (topic, series) in topics {
                let labels = [("group", group.as_str()), ("topic", topic.as_str())];
                match self.number {
                    GroupNumber::Count(counter) => {
                        let count = counter(series).get();
                        let mut encoder = encoder.encode_family(&labels)?;
                        encoder.encode_counter::<NoLabelSet, u64, f64>(&count, None)?;
                    }
                    GroupNumber::OfQueue(records) => {
                        if let Some(gauges) = series.gauges.filter(|gauges| gauges.is_queue) {
                            let mut encoder = encoder.encode_family(&labels)?;
                            encoder.encode_gauge(&float(records(&gauges)))?;
                        }
                    }
                    GroupNumber::Condition(number) => {
                        if let Some(condition) = series.condition {
                            let mut encoder = encoder.encode_family(&labels)?;
                            encoder.encode_gauge(&f64::from(number(condition)))?;
                        }
                    }
                    GroupNumber::Gauge(gauge) => {
                        if let Some(gauges) = &series.gauges {
                            let mut encoder = encoder.encode_family(&labels)?;
                            encoder.encode_gauge(&gauge(gauges))?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        match self.number {
            GroupNumber::Count(_) => MetricType::Counter,
            GroupNumber::Gauge(_) | GroupNumber::OfQueue(_) | GroupNumber::Condition(_) => {
                MetricType::Gauge
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.groups.0.lock().groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lagging(lag_records: u64, seconds: u64) -> GroupFigures {
        GroupFigures {
            lag_records,
            lag: Duration::from_secs(seconds),
            members: 1,
            ..GroupFigures::default()
        }
    }

    fn gauges(groups: &GroupMeters, group: &str, topic: &str) -> Option<GroupFigures> {
        groups.0.lock().groups.get(group)?.get(topic)?.gauges
    }

    #[test]
    fn groups_beyond_the_limit_share_one_label() {
        let groups = GroupMeters::default();
        let names: Vec<_> = (0..NAMED_MAX + 2).map(|n| format!("g{n:04}")).collect();
        let all = |records| {
            let pairs = names.iter().map(|name| (name.as_str(), "orders"));
            pairs.map(move |pair| (pair, lagging(records, records)))
        };
        groups.replace(all(3), |_, _| true);
        assert_eq!(gauges(&groups, "g0999", "orders"), Some(lagging(3, 3)));
        assert_eq!(gauges(&groups, "g1000", "orders"), None);
        assert_eq!(gauges(&groups, OTHER, OTHER), Some(lagging(6, 3)));
        groups.replace([], |group, _| group != "g0000");
        groups.open("late", "orders").settled.increment();
        assert_eq!(groups.open("late", "orders").settled.get(), 1);
        assert_eq!(groups.open("later", "orders").settled.get(), 0);
        assert_eq!(
            groups.0.lock().groups.len(),
            NAMED_MAX + 1,
            "a label was free again"
        );
    }

    #[test]
    fn pairs_beyond_the_limit_share_one_label() {
        let groups = GroupMeters::default();
        for topic in 0..PAIRS_MAX + 5 {
            groups
                .open("billing", &format!("t{topic}"))
                .settled
                .increment();
        }
        assert_eq!(groups.open("billing", "late").settled.get(), 5);
        assert_eq!(groups.open("billing", "t7").settled.get(), 1);
    }

    #[test]
    fn group_without_partitions_here_keeps_only_its_counters() {
        let groups = GroupMeters::default();
        groups.open("billing", "orders").settled.add(5);
        groups.replace([(("billing", "orders"), lagging(1, 1))], |_, _| true);
        groups.replace([], |_, _| true);
        assert_eq!(gauges(&groups, "billing", "orders"), None);
        assert_eq!(groups.open("billing", "orders").settled.get(), 5);
        groups.replace([], |_, _| false);
        assert!(groups.0.lock().groups.is_empty());
    }
}
