//! Writes copies into a cluster: rules, groups, topics and their records.

mod topic;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use quorate::Client;
use quorate::copy::{CopyMark, GroupDefinition, TopicDefinition};
use quorate_protocol::{Offset, TopicId};

use crate::error::{Error, Result};
use crate::point::{
    AccessPoint, GroupPoint, RevocationPoint, RulePoint, TopicPoint, TopicQuotaPoint,
};
use crate::{clock, revocations};
pub use topic::TargetTopic;

/// The cluster that receives copies. Every change may be repeated.
#[derive(Clone, Debug)]
pub struct TargetCluster {
    client: Client,
    replicas: Option<NonZeroU32>,
}

impl TargetCluster {
    /// Writes through this client, which must be an administrator.
    #[must_use]
    pub fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            replicas: None,
        }
    }

    /// Gives new topics this number of replicas, not that of their source.
    #[must_use]
    pub const fn with_replicas(mut self, replicas: Option<NonZeroU32>) -> Self {
        self.replicas = replicas;
        self
    }

    /// The number of replicas that a new copy of `topic` gets.
    #[must_use]
    pub fn replicas_of(&self, topic: &TopicPoint) -> u32 {
        self.replicas.map_or(topic.replicas, NonZeroU32::get)
    }

    /// Refuses topics whose copies would have more replicas than the cluster has brokers.
    pub(crate) async fn check_replicas(
        &self,
        topics: impl IntoIterator<Item = &TopicPoint>,
    ) -> Result<()> {
        let brokers = self.client.admin().cluster().await?.brokers.len();
        let too_wide = |topic: &&TopicPoint| self.replicas_of(topic) as usize > brokers;
        match topics.into_iter().find(too_wide) {
            None => Ok(()),
            Some(topic) => Err(Error::refused(
                format!(
                    "the topic {} is to have {} replicas, more than the cluster has brokers",
                    topic.name,
                    self.replicas_of(topic)
                ),
                format!("add brokers, or use --replicas {brokers}"),
            )),
        }
    }

    /// The client that writes.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Adds the revocations, and with `replace` makes the rules and quotas those of `access`.
    /// Returns whether the cluster has these rules and quotas afterwards.
    ///
    /// # Errors
    /// The cluster refuses a change.
    pub async fn apply_access(&self, access: &AccessPoint, replace: bool) -> Result<bool> {
        self.add_revocations(&access.revocations).await?;
        let admin = self.client.admin();
        let present = AccessPoint::of(&self.client).await?;
        let same_rules = has_same(&present.rules, &access.rules);
        if !replace {
            return Ok(same_rules && has_same(&present.quotas, &access.quotas));
        }
        if !same_rules {
            self.replace_rules(&access.rules).await?;
        }
        for old in &present.quotas {
            if !access
                .quotas
                .iter()
                .any(|new| new.principals == old.principals)
            {
                admin.remove_quota(&old.principals).await?;
            }
        }
        for new in access
            .quotas
            .iter()
            .filter(|quota| !present.quotas.contains(quota))
        {
            let quota = admin.set_quota(&new.principals).publish(new.publish);
            quota
                .deliver(new.deliver)
                .connections(new.connections)
                .await?;
        }
        Ok(true)
    }

    /// As [`Self::apply_access`], for the quotas of topics.
    pub(crate) async fn apply_topic_quotas(
        &self,
        wanted: &[TopicQuotaPoint],
        replace: bool,
    ) -> Result<bool> {
        let admin = self.client.admin();
        let present = admin.quotas().await?.topic_quotas.into_iter();
        let present: Vec<_> = present.map(TopicQuotaPoint::from).collect();
        if !replace {
            return Ok(has_same(&present, wanted));
        }
        for old in &present {
            if !wanted.iter().any(|new| new.pattern == old.pattern) {
                admin.remove_topic_quota(&old.pattern).await?;
            }
        }
        for new in wanted.iter().filter(|quota| !present.contains(quota)) {
            let quota = admin
                .set_topic_quota(&new.pattern)
                .bytes(new.bytes)
                .topics(new.topics);
            quota
                .partitions(new.partitions)
                .min_replicas(new.min_replicas)
                .await?;
        }
        Ok(true)
    }

    /// Unites `wanted` with the revocations of the cluster. Writes nothing if it has them all.
    pub(crate) async fn add_revocations(&self, wanted: &[RevocationPoint]) -> Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }
        let present = self.client.admin().revocations().await?.into_iter();
        let present: Vec<_> = present.map(revocations::point_of).collect();
        let copies = self.client.copies();
        for new in revocations::missing(&present, wanted) {
            let (serial, until) = (new.serial.as_deref(), clock::time_of(new.issued_until_us));
            copies
                .restore_revocation(&new.principal, serial, until, new.banned)
                .await?;
        }
        Ok(())
    }

    async fn replace_rules(&self, wanted: &[RulePoint]) -> Result<()> {
        let admin = self.client.admin();
        let present = admin.access_rules().await?;
        let mut change = admin.change_access().if_version(present.version);
        let mut kept = Vec::new();
        for rule in &present.rules {
            match RulePoint::from(rule) {
                same if wanted.contains(&same) => kept.push(same),
                _ => change = change.remove(rule.id),
            }
        }
        for rule in wanted.iter().filter(|rule| !kept.contains(rule)) {
            let added = if rule.denies {
                change.deny(&rule.principals, &rule.actions, &rule.on)
            } else {
                change.allow(&rule.principals, &rule.actions, &rule.on)
            };
            change = added.note(&rule.note);
        }
        change.await?;
        Ok(())
    }

    /// The groups of the cluster, by their names.
    pub(crate) async fn groups(&self) -> Result<BTreeMap<String, GroupPoint>> {
        let groups = self.client.copies().groups().await?.into_iter();
        Ok(groups
            .map(|group| (group.name.clone(), group.into()))
            .collect())
    }

    /// Creates the groups that do not exist. With `overwrite`, the others get these settings.
    ///
    /// # Errors
    /// A group exists with another order, or the cluster does not answer.
    pub async fn create_groups(&self, groups: &[GroupPoint], overwrite: bool) -> Result<()> {
        for group in groups {
            let definition = GroupDefinition {
                name: group.name.clone(),
                created_us: group.created_us,
                settings: group.settings.clone(),
                authors: group.authors.clone(),
                ..GroupDefinition::default()
            };
            self.client
                .copies()
                .restore_group(&definition, overwrite)
                .await?;
        }
        Ok(())
    }

    /// Gives the group of this name the owner of `group`.
    pub(crate) async fn copy_owner(&self, group: &GroupPoint) -> Result<()> {
        let copies = self.client.copies();
        Ok(copies
            .restore_group_owner(&group.name, &group.owner)
            .await?)
    }

    /// Pauses the group of this name for as long as `group` is paused, or resumes it.
    pub(crate) async fn copy_pause(&self, group: &GroupPoint) -> Result<()> {
        let admin = self.client.admin();
        let Some(pause) = group.pause else {
            return Ok(admin.resume_group(&group.name).await?);
        };
        let Some(until_us) = pause.until_us else {
            return Ok(admin.pause_group(&group.name, None).await?);
        };

        let left_us = until_us.saturating_sub(admin.inventory().await?.now_us);
        if left_us > 0 {
            let left = Duration::from_millis(left_us.div_ceil(1_000));
            admin.pause_group(&group.name, Some(left)).await?;
        }
        Ok(())
    }

    /// Creates `name` as a read-only copy of `topic`, or continues it, with at least as many
    /// partitions.
    ///
    /// # Errors
    /// Another topic has the name, or the cluster refuses the topic.
    pub async fn open_topic(&self, name: &str, topic: &TopicPoint) -> Result<TargetTopic> {
        let definition = TopicDefinition {
            name: topic.name.clone(),
            id: topic.id,
            partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            replicas: self.replicas_of(topic),
            settings: topic.settings,
        };
        let copies = self.client.copies();
        let copy = copies.create(name, &definition).await?;
        if copy.partitions < definition.partitions {
            let admin = self.client.admin();
            admin
                .alter_topic(name)
                .partitions(definition.partitions)
                .force()
                .await?;
        }
        if !topic.growths.is_empty() {
            copies
                .restore_growths(name, copy.id, topic.growths.clone())
                .await?;
        }
        let partitions =
            (0..definition.partitions).map(|number| copies.partition(name, copy.id, number));
        Ok(TargetTopic::new(
            copy.id,
            partitions.collect(),
            topic.settings.is_compacted(),
        ))
    }

    /// Stores that restored copies have the records and positions of their source at this time of
    /// the source's cluster.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn mark_complete(&self, copies: &[TopicId], until_us: u64) -> Result<()> {
        let mark = CopyMark::new(until_us, None);
        Ok(self.client.copies().mark(copies, mark).await?)
    }

    /// Lets clients publish to a copy. Returns the ends of its partitions.
    ///
    /// # Errors
    /// The topic is no copy, or a partition has no leader.
    pub async fn promote(&self, name: &str, id: TopicId) -> Result<Vec<Offset>> {
        Ok(self.client.copies().promote(name, id).await?)
    }
}

fn has_same<T: PartialEq>(one: &[T], other: &[T]) -> bool {
    one.iter().all(|item| other.contains(item)) && other.iter().all(|item| one.contains(item))
}
