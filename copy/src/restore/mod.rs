//! Copies backups into a cluster: a plan, the records and positions, then the promotion.

mod access;
mod check;
mod choice;
mod held;
mod plan;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::{GroupOwner, TopicId};

use crate::destination::TargetCluster;
use crate::error::Result;
use crate::point::RevocationPoint;
use crate::progress::CopyProgress;
pub use choice::RestoreTime;
pub use plan::{PlannedTopic, RestoreOptions, RestorePlan};

/// How many topics are written at the same time.
const TOPICS_MAX: usize = 2;
/// How many topics are created or promoted at the same time.
const CHANGES_MAX: usize = 8;

impl RestorePlan {
    /// Whether [`Self::write`] replaces the access rules and quotas of the target.
    #[must_use]
    pub const fn replaces_rules(&self) -> bool {
        self.access.replaces_rules()
    }

    /// The revocations that [`Self::write`] adds to those of the target.
    #[must_use]
    pub fn revocations(&self) -> &[RevocationPoint] {
        &self.access.revocations
    }

    /// Whether the target may have read-only topics of this plan.
    #[must_use]
    pub const fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Writes rules, revocations, groups, records and positions. The topics stay read-only.
    ///
    /// # Errors
    /// A file is damaged, or the target refuses a change. The same plan continues where this one
    /// has stopped.
    pub async fn write(&mut self, target: &TargetCluster, progress: &CopyProgress) -> Result<()> {
        self.access.begin(target).await?;
        let all = self.topics.iter().flat_map(|topic| &topic.point.partitions);
        let positions = all.flat_map(|partition| &partition.positions);
        let needed: BTreeSet<_> = positions.map(|position| &position.group).collect();
        self.groups
            .retain(|group| self.is_whole || needed.contains(&group.name));
        self.write_groups(target).await?;

        let open: Vec<_> = self
            .topics
            .iter_mut()
            .filter(|topic| !topic.promoted)
            .collect();
        self.has_begun |= !open.is_empty();
        progress.begin(open.iter().map(|topic| topic.batch_bytes()).sum());
        // All exist before any is promoted, and their first elections overlap.
        let created = stream::iter(open).map(|topic| async move {
            let copy = target.open_topic(&topic.name, &topic.point).await?;
            Result::<_>::Ok((topic, copy))
        });
        let created: Vec<_> = created.buffered(CHANGES_MAX).try_collect().await?;
        let written = stream::iter(created)
            .map(|(topic, copy)| Box::pin(topic.write(target, copy, progress)));
        let lacks: Vec<_> = written.buffer_unordered(TOPICS_MAX).try_collect().await?;
        self.lacks.extend(lacks.into_iter().flatten());
        self.mark_complete(target).await?;
        self.access.lift_denials(target, false).await
    }

    /// Each step can be repeated, and none changes a group that the target uses already.
    async fn write_groups(&mut self, target: &TargetCluster) -> Result<()> {
        target.create_groups(&self.groups, false).await?;
        let present = target.groups().await?;
        for group in &self.groups {
            let Some(own) = present.get(&group.name) else {
                continue;
            };
            if !own.starts_like(group) {
                self.lacks.push(format!(
                    "the cluster has another group {}, which may begin later in a partition where it has no position",
                    group.name
                ));
            }
            if own.owner == GroupOwner::Shared && own.lacks_owner_of(group) {
                target.copy_owner(group).await?;
            }
        }

        let paused = self.groups.iter().filter(|group| group.pause.is_some());
        let paused: BTreeMap<_, _> = paused.map(|group| (&group.name, group)).collect();
        if paused.is_empty() {
            return Ok(());
        }
        // A group that consumes a topic of the target may have been resumed since the point.
        for own in target.client().admin().partial_groups().await?.found {
            if let Some(group) = paused.get(&own.name)
                && own.topics.is_empty()
                && own.paused.is_none()
            {
                target.copy_pause(group).await?;
            }
        }
        Ok(())
    }

    /// Stores up to when the written topics are complete. `quorate topic promote` asks before it
    /// takes one of the others.
    async fn mark_complete(&self, target: &TargetCluster) -> Result<()> {
        let mut by_time = BTreeMap::<_, Vec<_>>::new();
        for topic in self.topics.iter().filter(|topic| topic.is_complete) {
            if let Some((until_us, copy)) = topic.reach_us().zip(topic.copy) {
                by_time.entry(until_us).or_default().push(copy);
            }
        }
        for (until_us, copies) in by_time {
            target.mark_complete(&copies, until_us).await?;
        }
        Ok(())
    }

    /// One sentence for each topic of which retention would delete records as soon as it is
    /// promoted.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn expiring(&self, target: &TargetCluster) -> Result<Vec<String>> {
        let existing = target.client().admin().inventory().await?;
        let expiring = self.topics.iter().filter_map(|topic| {
            // The restored rules may hide the topic.
            let mut visible = existing.topics.iter();
            let present = visible.find(|other| other.name == topic.name);
            let settings = present.map_or(topic.point.settings, |present| present.settings);
            let retention = Duration::from_millis(settings.retention_time_ms);
            let age = Duration::from_micros(existing.now_us.saturating_sub(topic.oldest_us?));
            let too_old = !retention.is_zero() && age > retention;
            (too_old && !settings.is_compacted()).then(|| {
                format!(
                    "{} has records that are older than its retention time of {retention:?}",
                    topic.name
                )
            })
        });
        Ok(expiring.collect())
    }

    /// Lets clients publish to the written topics.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn promote(&self, target: &TargetCluster) -> Result<()> {
        let written: Vec<(&str, TopicId)> = self
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_str(), topic.copy?)))
            .collect();
        let promoted = stream::iter(written)
            .map(|(name, id)| async move { target.promote(name, id).await.map(drop) });
        self.access.lift_denials(target, true).await?;
        let promoted: Result<()> = promoted.buffer_unordered(CHANGES_MAX).try_collect().await;
        promoted.and(self.access.lift_denials(target, false).await)
    }
}
