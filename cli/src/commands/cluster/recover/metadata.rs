//! The metadata of a surviving broker in the form of a backup.

use quorate::copy::GroupDefinition;
use quorate_broker::metadata::{Topic, Topology, group_definition};
use quorate_broker::salvage::Survivor;
use quorate_copy::{
    AccessPoint, Files, GroupPoint, QuotaPoint, RevocationPoint, RulePoint, TopicPoint,
    TopicQuotaPoint,
};
use quorate_protocol::{GroupId, GroupTag, Growths, TopicId};

/// A Raft group, which names the directory of a log.
pub(super) type LogName = (GroupId, GroupTag);

/// The topics without their partitions, ordered by name, and the logs of those. A log whose topic
/// is lost with the metadata becomes a topic of its own.
pub(super) fn topics(survivor: &Survivor) -> Vec<(TopicPoint, Vec<LogName>)> {
    let named = survivor.topology().topics().map(|topic| named(topic));
    let unnamed = survivor.unnamed_groups().into_iter().map(|log| {
        let topic = TopicPoint {
            name: format!("unnamed.{}", log.0.get()),
            id: TopicId::new((u128::from(log.1.get()) << 64) | u128::from(log.0.get())),
            replicas: 0,
            settings: survivor.settings_of_unnamed(log),
            growths: Growths::default(),
            partitions: Vec::new(),
            files: Files::default(),
        };
        (topic, vec![log])
    });
    let mut topics: Vec<_> = named.chain(unnamed).collect();
    topics.sort_by(|(left, _), (right, _)| left.name.cmp(&right.name));
    topics
}

fn named(topic: &Topic) -> (TopicPoint, Vec<LogName>) {
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |first| first.planned().len());
    let point = TopicPoint {
        name: topic.name.to_string(),
        id: topic.id,
        replicas: u32::try_from(replicas).unwrap_or_default(),
        settings: topic.settings,
        growths: Growths::clone(&topic.growths),
        partitions: Vec::new(),
        files: Files::default(),
    };
    let logs = topic
        .partitions
        .iter()
        .map(|assignment| (assignment.group, assignment.tag));
    (point, logs.collect())
}

pub(super) fn groups(topology: &Topology) -> Vec<GroupPoint> {
    let groups = topology.consumer_groups();
    groups
        .map(|group| GroupDefinition {
            pause: topology.pause_times(group),
            owner: group.owner.clone(),
            ..GroupDefinition::from(&group_definition(group))
        })
        .map(GroupPoint::from)
        .collect()
}

pub(super) fn rule_text(rule: &RulePoint) -> String {
    let effect = if rule.denies { "deny" } else { "allow" };
    format!("{effect} {} {} {}", rule.principals, rule.actions, rule.on)
}

pub(super) fn topic_quotas(topology: &Topology) -> Vec<TopicQuotaPoint> {
    let quotas = topology.topic_limits().map(|(pattern, limits)| {
        let mut quota = TopicQuotaPoint::default();
        pattern.clone_into(&mut quota.pattern);
        quota.bytes = Some(limits.bytes).filter(|limit| *limit > 0);
        [quota.topics, quota.partitions, quota.min_replicas] =
            [limits.topics, limits.partitions, limits.min_replicas]
                .map(|limit| (limit > 0).then_some(limit));
        quota
    });
    quotas.collect()
}

pub(super) fn access(topology: &Topology) -> AccessPoint {
    let rules = topology.access_rules().rules.iter().map(|rule| RulePoint {
        denies: rule.denies,
        principals: rule.principals.clone(),
        actions: rule.actions.to_string(),
        on: rule.on.clone(),
        note: rule.note.clone(),
    });
    let quotas = topology.quotas().list.iter().map(|quota| QuotaPoint {
        principals: quota.principals.clone(),
        publish: Some(quota.publish).filter(|limit| *limit > 0),
        deliver: Some(quota.deliver).filter(|limit| *limit > 0),
        connections: Some(quota.connections).filter(|limit| *limit > 0),
    });
    let revocations = topology
        .revocations()
        .list
        .iter()
        .map(|revocation| RevocationPoint {
            principal: revocation.principal.clone(),
            serial: Some(revocation.serial.clone()).filter(|serial| !serial.is_empty()),
            issued_until_us: revocation.issued_until_us,
            banned: revocation.banned,
        });
    AccessPoint {
        rules: rules.collect(),
        quotas: quotas.collect(),
        revocations: revocations.collect(),
    }
}
