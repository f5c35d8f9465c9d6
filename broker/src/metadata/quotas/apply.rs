//! Applies the commands that change quotas, and holds the commands about topics to their quotas.

use std::sync::Arc;

use quorate_protocol::internal::levels::{REDRIVE_QUOTA_LEVEL, TOPIC_QUOTA_LEVEL};
use quorate_protocol::{
    ChangeTopicQuota, ErrorCode, QUOTAS_MAX, REDRIVE_TOPIC_PREFIX, TopicLimits, TopicName,
};

use crate::metadata::error::MetadataError;
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::{REPLICAS_DEFAULT, to_u32, to_usize};
use crate::metadata::state::topology::{Topic, Topology};
use crate::metadata::topics::change::TopicChange;
use crate::quotas::{TopicQuotaTable, topic_quota_name};

impl State {
    pub(crate) fn change_quota(&mut self, change: &QuotaCommand) -> Result<Effect, MetadataError> {
        let quotas = change.applied_to(self.topology.quotas())?;
        let epoch = self.update_topology(|topology| topology.quotas = Arc::new(quotas));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn change_topic_quota(
        &mut self,
        change: &ChangeTopicQuota,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < TOPIC_QUOTA_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        let pattern = change.pattern.as_str();
        let mut table = TopicQuotaTable::clone(&self.topology.topic_quotas);
        // This differs only for the first quota, before which nothing was counted.
        table.counts_by_owner = self.feature_level >= REDRIVE_QUOTA_LEVEL;
        // Only a quota that comes or goes moves topics from one quota to another.
        let regrouped: Vec<_> = if change.remove || !table.by_pattern.contains_key(pattern) {
            self.topology.partition_counts(pattern).collect()
        } else {
            Vec::new()
        };
        for (name, partitions) in &regrouped {
            table.subtract(name, *partitions);
        }
        change_limits(&mut table, change)?;
        for (name, partitions) in regrouped {
            table.add(name, partitions);
        }
        let epoch = self.update_topology(|topology| topology.topic_quotas = Arc::new(table));
        Ok(Effect::Applied { epoch })
    }

    /// Moves the redrive topics to the quotas of their teams, once the feature level allows it.
    pub(in crate::metadata) fn upgrade_topic_quotas(&mut self) {
        let old = &self.topology.topic_quotas;
        if old.version == 0 || old.counts_by_owner || self.feature_level < REDRIVE_QUOTA_LEVEL {
            return;
        }
        let mut table = TopicQuotaTable::clone(old);
        let topics: Vec<_> = self.topology.partition_counts("*").collect();
        for (name, partitions) in &topics {
            table.subtract(name, *partitions);
        }
        table.counts_by_owner = true;
        for (name, partitions) in topics {
            table.add(name, partitions);
        }
        self.update_topology(|topology| topology.topic_quotas = Arc::new(table));
    }

    /// Checks a new topic against its quota. Returns `replicas`, where 0 stands for the default, or
    /// the quota's minimum if the default is below that.
    pub(in crate::metadata) fn check_quota_of_new(
        &self,
        name: &TopicName,
        partitions: u32,
        replicas: u32,
    ) -> Result<u32, MetadataError> {
        let table = &self.topology.topic_quotas;
        let name = name.as_str();
        table.check_growth(name, 1, partitions).map_err(exceeded)?;
        let brokers = to_u32(self.brokers_for_new_replicas().len());
        let least = table.min_replicas(name);
        let replicas = match replicas {
            0 if least <= REPLICAS_DEFAULT.min(brokers) => return Ok(0),
            0 => least.min(brokers),
            replicas => replicas,
        };
        table.check_replicas(name, replicas).map_err(exceeded)?;
        Ok(replicas)
    }

    /// Checks a change against the quota of its topic. A topic that is beyond a limit already may
    /// come closer to it.
    pub(in crate::metadata) fn check_quota_of_change(
        &self,
        topic: &Topic,
        change: &TopicChange,
    ) -> Result<(), MetadataError> {
        let table = &self.topology.topic_quotas;
        let name = topic.name.as_str();
        // A mirror must be able to follow its source.
        let is_copy = self
            .topology
            .copies
            .get(&topic.id)
            .is_some_and(|copy| !copy.promoted);
        if let Some(partitions) = change.partitions.filter(|_| !is_copy) {
            let added = partitions.saturating_sub(topic.partition_count());
            table.check_growth(name, 0, added).map_err(exceeded)?;
        }
        match change.replicas {
            Some(fewer) if to_usize(fewer) < topic.planned_replica_count() => {
                table.check_replicas(name, fewer).map_err(exceeded)
            }
            _ => Ok(()),
        }
    }
}

impl Topology {
    /// The pattern and the limits of each topic quota.
    pub fn topic_limits(&self) -> impl Iterator<Item = (&str, TopicLimits)> {
        let quotas = self.topic_quotas.by_pattern.iter();
        quotas.map(|(pattern, quota)| (pattern.as_str(), quota.limits))
    }

    /// The topics that can count towards the quotas with these patterns.
    pub(super) fn topics_of_quotas(&self, patterns: &[&str]) -> Vec<&Arc<Topic>> {
        let redrives = |pattern| format!("{REDRIVE_TOPIC_PREFIX}{pattern}");
        let redrives: Vec<_> = patterns.iter().map(redrives).collect();
        let redrives = redrives.iter().map(String::as_str);
        self.topics_matching(redrives.chain(patterns.iter().copied()))
    }

    /// The name and the number of partitions of each topic that can count towards a quota.
    pub(in crate::metadata) fn partition_counts(
        &self,
        pattern: &str,
    ) -> impl Iterator<Item = (&str, u32)> {
        let matching = self.topics_of_quotas(&[pattern]).into_iter();
        matching.map(|topic| (topic.name.as_str(), topic.partition_count()))
    }

    /// Updates the counts of the quota of a topic that was created, changed or deleted. `before` is
    /// the topic as it was counted.
    pub(in crate::metadata) fn recount_quota(&mut self, name: &TopicName, before: Option<&Topic>) {
        if self.topic_quotas.of(name.as_str()).is_none() {
            return;
        }
        let after = self.topic_named(name).map(|topic| topic.partition_count());
        let table = Arc::make_mut(&mut self.topic_quotas);
        if let Some(before) = before {
            table.subtract(name.as_str(), before.partition_count());
        }
        if let Some(partitions) = after {
            table.add(name.as_str(), partitions);
        }
    }
}

fn change_limits(
    table: &mut TopicQuotaTable,
    change: &ChangeTopicQuota,
) -> Result<(), MetadataError> {
    let pattern = change.pattern.as_str();
    table.version += 1;
    if change.remove {
        return table.by_pattern.remove(pattern).map(drop).ok_or_else(|| {
            MetadataError::invalid(format!(
                "there is no quota `{}`: `quorate quota list` shows their names",
                topic_quota_name(pattern)
            ))
        });
    }
    if table.by_pattern.len() >= QUOTAS_MAX && !table.by_pattern.contains_key(pattern) {
        return Err(exceeded(format!(
            "a cluster has at most {QUOTAS_MAX} topic quotas: remove some, or let topics share one"
        )));
    }
    let limits = &mut table
        .by_pattern
        .entry(pattern.to_owned())
        .or_default()
        .limits;
    limits.bytes = change.bytes.unwrap_or(limits.bytes);
    limits.topics = change.topics.unwrap_or(limits.topics);
    limits.partitions = change.partitions.unwrap_or(limits.partitions);
    limits.min_replicas = change.min_replicas.unwrap_or(limits.min_replicas);
    Ok(())
}

fn exceeded(detail: String) -> MetadataError {
    MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail)
}
