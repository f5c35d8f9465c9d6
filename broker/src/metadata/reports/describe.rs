//! Describes topics and brokers for clients, from the metadata and the reports of the leaders.

use std::sync::Arc;

use quorate_protocol::{
    Bounded, BrokerId, BrokerInfo, PartitionDescription, PartitionId, PartitionInfo, Term, Text,
    TopicDescription, TopicInfo, TopicList, TopicSummary,
};

use crate::metadata::reports::leaders::{Leaders, PartitionReport};
use crate::metadata::state::limits::{to_u32, to_usize};
use crate::metadata::state::topology::{Assignment, Topic, Topology};

/// The brokers that a client can connect to.
#[must_use]
pub fn brokers(topology: &Topology) -> Bounded<BrokerInfo, 64> {
    // A broker without a client address has not registered yet.
    let brokers = topology.brokers().iter();
    let known = brokers.filter(|(_, broker)| !broker.client_address.is_empty());
    Bounded::clipped(known.map(|(id, broker)| BrokerInfo {
        id: *id,
        name: Text::clipped(&broker.name),
        client_address: Text::clipped(&broker.client_address),
    }))
}

/// The partitions of a topic with their leaders. Before the first leader is known, names the
/// preferred one: clients wait at that broker for the election.
#[must_use]
pub fn topic_info(topic: &Topic, leaders: &Leaders) -> TopicInfo {
    let partitions = partition_reports(topic, leaders).map(|(partition, assignment, report)| {
        let preferred = || holders(assignment).next();
        let never_led = report.term == Term::new(0);
        PartitionInfo {
            partition,
            leader: report.leader.or_else(|| preferred().filter(|_| never_led)),
            term: report.term,
            replicas: Bounded::clipped(holders(assignment)),
        }
    });
    TopicInfo {
        name: topic.name.to_text(),
        id: topic.id,
        epoch: topic.epoch,
        settings: topic.settings,
        partitions: shown(topic, partitions),
    }
}

/// Leaves out the partitions that a growing topic does not use yet.
fn shown<T>(topic: &Topic, partitions: impl Iterator<Item = T>) -> Bounded<T, 1024> {
    Bounded::clipped(partitions.take(to_usize(topic.shown_partitions())))
}

/// Summaries of topics.
#[must_use]
pub fn topic_list<'a>(
    topics: impl Iterator<Item = &'a Arc<Topic>>,
    leaders: &Leaders,
) -> TopicList {
    let topics = topics.map(|topic| topic_summary(topic, leaders));
    TopicList {
        topics: Bounded::clipped(topics),
    }
}

/// The summary of a topic.
#[must_use]
pub fn topic_summary(topic: &Topic, leaders: &Leaders) -> TopicSummary {
    let mut records = 0u64;
    let mut bytes = 0u64;
    let mut subscribers = 0u64;
    for (_, _, report) in partition_reports(topic, leaders) {
        records = records.saturating_add(report.high_watermark.get());
        bytes = bytes.saturating_add(report.bytes);
        // A subscriber of a topic reads all its partitions, so the counts must not be added up.
        subscribers = subscribers.max(report.subscribers);
    }
    TopicSummary {
        name: topic.name.to_text(),
        id: topic.id,
        partitions: topic.shown_partitions(),
        replicas: to_u32(topic.replica_count()),
        settings: topic.settings,
        records,
        bytes,
        subscribers,
    }
}

/// The details of a topic.
#[must_use]
pub fn topic_description(topic: &Topic, leaders: &Leaders) -> TopicDescription {
    let partitions = partition_reports(topic, leaders).map(|(partition, assignment, report)| {
        PartitionDescription {
            partition,
            leader: report.leader,
            preferred: holders(assignment).next(),
            term: report.term,
            replicas: Bounded::clipped(holders(assignment)),
            in_sync: Bounded::clipped(report.in_sync()),
            log_start: report.log_start,
            high_watermark: report.high_watermark,
            bytes: report.bytes,
        }
    });
    let partitions = shown(topic, partitions);
    TopicDescription {
        summary: topic_summary(topic, leaders),
        partitions,
    }
}

pub(in crate::metadata) fn partition_reports<'a>(
    topic: &'a Topic,
    leaders: &'a Leaders,
) -> impl Iterator<Item = (PartitionId, &'a Assignment, PartitionReport)> {
    (0u32..).zip(&topic.partitions).map(|(number, assignment)| {
        let partition = PartitionId::new(number);
        (partition, assignment, leaders.report(assignment.group))
    })
}

pub(in crate::metadata) fn holders(assignment: &Assignment) -> impl Iterator<Item = BrokerId> {
    assignment.replicas.iter().map(|replica| replica.broker)
}
