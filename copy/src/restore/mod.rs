//! Copies backups into a cluster: a plan, the records and positions, then the promotion.

mod choice;
mod plan;
mod records;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::TopicId;

use crate::clock;
use crate::error::{Error, Result};
use crate::progress::CopyProgress;
use crate::target::TargetCluster;
pub use choice::RestoreTime;
pub use plan::{PlannedTopic, RestoreOptions, RestorePlan};

/// How many topics are written at the same time.
const TOPICS_MAX: usize = 2;
/// How many topics are created or promoted at the same time.
const CHANGES_MAX: usize = 8;

impl RestorePlan {
    /// Refuses names that are taken, and notes the topics that an interrupted run has finished. Changes nothing.
    ///
    /// # Errors
    /// A name is taken, the target has too few brokers, or it does not answer.
    pub async fn check(&mut self, target: &TargetCluster) -> Result<()> {
        let copies = target.client().copies();
        let (existing, copied) = (copies.topics().await?, copies.list().await?);
        let mut taken = Vec::new();
        for topic in &mut self.topics {
            let copy = copied
                .iter()
                .find(|copy| copy.name == topic.name && copy.source == topic.point.id);
            topic.promoted = copy.is_some_and(|copy| !copy.read_only);
            if copy.is_none() && existing.iter().any(|other| other.name == topic.name) {
                taken.push(topic.name.clone());
            }
        }
        // Only a run that was killed between two promotions leaves some topics promoted and others read-only.
        let is_interrupted = |topic: &PlannedTopic| {
            !topic.promoted && copied.iter().any(|copy| copy.name == topic.name)
        };
        if !self.topics.iter().any(is_interrupted) {
            let promoted = self.topics.iter().filter(|topic| topic.promoted);
            taken.extend(promoted.map(|topic| topic.name.clone()));
        }
        if let Some(first) = taken.first() {
            let others = match taken.len() - 1 {
                0 => String::new(),
                more => format!(", and {more} more of the backup"),
            };
            return Err(Error::refused(
                format!(
                    "the topic {first} exists in the cluster{others}; a restore never changes an existing topic"
                ),
                "choose other topics with --topics, restore one under another name with --as, or delete it first",
            ));
        }
        let is_planned = |name: &str| self.topics.iter().any(|topic| topic.name == name);
        self.has_other_topics = !existing.iter().all(|topic| is_planned(&topic.name));
        let topics = self.topics.iter().map(|topic| &topic.point);
        target.check_replicas(topics).await
    }

    /// Whether [`Self::write`] replaces the access rules and quotas of the target.
    #[must_use]
    pub const fn replaces_rules(&self) -> bool {
        self.access.is_some() && (self.force_rules || !self.has_other_topics)
    }

    /// Writes rules, groups, records and positions. The topics stay read-only.
    ///
    /// # Errors
    /// A file is damaged, or the target refuses a change. The same plan continues where this one has stopped.
    pub async fn write(&mut self, target: &TargetCluster, progress: &CopyProgress) -> Result<()> {
        if let Some(access) = &self.access
            && !target.apply_access(access, self.replaces_rules()).await?
        {
            self.lacks.push(
                "the access rules and quotas were not restored, because the cluster has other topics; --rules replaces them"
                    .to_owned(),
            );
        }
        let all = self.topics.iter().flat_map(|topic| &topic.point.partitions);
        let positions = all.flat_map(|partition| &partition.positions);
        let needed: BTreeSet<_> = positions.map(|position| &position.group).collect();
        self.groups
            .retain(|group| self.is_whole || needed.contains(&group.name));
        target.create_groups(&self.groups, false).await?;
        let open: Vec<_> = self
            .topics
            .iter_mut()
            .filter(|topic| !topic.promoted)
            .collect();
        progress.begin(open.iter().map(|topic| topic.batch_bytes()).sum());
        // All exist before any is promoted, and their first elections overlap.
        let created = stream::iter(open).map(|topic| async move {
            let copy = target.open_topic(&topic.name, &topic.point).await?;
            Result::<_>::Ok((topic, copy))
        });
        let created: Vec<_> = created.buffered(CHANGES_MAX).try_collect().await?;
        let written =
            stream::iter(created).map(|(topic, copy)| Box::pin(topic.write(copy, progress)));
        let lacks: Vec<_> = written.buffer_unordered(TOPICS_MAX).try_collect().await?;
        self.lacks.extend(lacks.into_iter().flatten());
        Ok(())
    }

    /// One sentence for each topic of which retention would delete records as soon as it is promoted.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn expiring(&self, target: &TargetCluster) -> Result<Vec<String>> {
        let existing = target.client().copies().topics().await?;
        let expiring = self.topics.iter().filter_map(|topic| {
            let settings = existing
                .iter()
                .find(|other| other.name == topic.name)?
                .settings;
            let retention = Duration::from_millis(settings.retention_time_ms);
            let too_old = !retention.is_zero() && clock::age_of(topic.oldest_us?) > retention;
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
        promoted.buffer_unordered(CHANGES_MAX).try_collect().await
    }
}
