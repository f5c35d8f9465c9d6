//! Compares a plan with the target before anything is changed.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate::copy::{CopyMark, CopyOf, TopicDefinition};
use quorate_protocol::ErrorCode;

use crate::destination::TargetCluster;
use crate::error::{Error, Result};
use crate::restore::plan::{PlannedTopic, RestorePlan};
use crate::restore::records::other_state;

/// How many questions the target is asked at the same time.
const QUESTIONS_MAX: usize = 8;

impl RestorePlan {
    /// Refuses names that are taken and topics beyond the limits of the target, and notes the
    /// topics that an earlier run has finished. Changes nothing.
    ///
    /// # Errors
    /// A name is taken, the target has too few brokers or lower limits, or it does not answer.
    pub async fn check(&mut self, target: &TargetCluster) -> Result<()> {
        let inventory = target.client().admin().inventory().await?;
        let hidden = inventory.hidden.iter();
        let hidden = hidden.map(|(_, name, partitions)| (name.as_str(), *partitions));
        let visible = inventory.topics.iter();
        let visible = visible.map(|topic| (topic.name.as_str(), topic.partitions));
        let existing: BTreeMap<_, _> = visible.chain(hidden).collect();
        let is_planned = |name: &&str| self.topics.iter().any(|topic| topic.name == *name);
        let has_unplanned = inventory.unnamed_partitions > 0 || !existing.keys().all(is_planned);
        let has_foreign = self.check_names(target, &existing).await?;
        let topics = self.topics.iter().map(|topic| &topic.point);
        target.check_replicas(topics).await?;
        let open = self.topics.iter().filter(|topic| !topic.promoted);
        let checks = stream::iter(open).map(|topic| check_limits(target, topic));
        checks.buffered(QUESTIONS_MAX).try_collect::<()>().await?;
        let visible = inventory.topics.iter();
        let begun = visible.filter_map(|copy| {
            let mut open = self.topics.iter().filter(|topic| !topic.promoted);
            Some((open.find(|topic| topic.name == copy.name)?, copy))
        });
        for (topic, copy) in begun {
            check_copy(target, topic, copy).await?;
        }
        let (has_other_topics, has_restored) =
            (has_unplanned || has_foreign, !self.skipped.is_empty());
        let names = self
            .topics
            .iter()
            .map(|topic| (topic.point.name.as_str(), topic.name.as_str()));
        let names: Vec<_> = names.collect();
        let lacks = self
            .access
            .check(target, &names, has_other_topics, has_restored);
        self.lacks.extend(lacks.await?);
        Ok(())
    }

    /// `existing` has the number of partitions of each topic. Returns whether a topic is skipped
    /// that no restore of this state has made.
    async fn check_names(
        &mut self,
        target: &TargetCluster,
        existing: &BTreeMap<&str, u32>,
    ) -> Result<bool> {
        let listed = target.client().copies().list_with_marks().await?;
        let (mut taken, mut is_interrupted) = (Vec::new(), false);
        for topic in &mut self.topics {
            let Some(partitions) = existing.get(topic.name.as_str()) else {
                continue;
            };
            let mut copies = listed.copies.iter();
            let copy = copies.find(|copy| copy.name == topic.name && copy.source == topic.point.id);
            if copy.is_some_and(|copy| copy.read_only) {
                is_interrupted = true;
                continue;
            }
            topic.promoted = match copy {
                Some(copy) if *partitions as usize >= topic.point.partitions.len() => {
                    let mark = listed.marks.get(&copy.id);
                    was_restored(target, topic, copy, mark).await?
                }
                _ => false,
            };
            if !topic.promoted {
                taken.push(topic.name.clone());
            }
        }
        self.has_begun = is_interrupted;
        if self.skips_existing {
            let lacks = taken.iter().map(|name| {
                format!("{name} is left as it is, although it does not come from this state of the backup")
            });
            self.lacks.extend(lacks);
            let exists = |topic: &mut PlannedTopic| topic.promoted || taken.contains(&topic.name);
            let skipped = self.topics.extract_if(.., exists);
            self.skipped = skipped.map(|topic| topic.name).collect();
            return Ok(!taken.is_empty());
        }
        // Only a run that was killed between two promotions leaves some topics promoted and others
        // read-only.
        if !is_interrupted {
            let promoted = self.topics.iter().filter(|topic| topic.promoted);
            taken.extend(promoted.map(|topic| topic.name.clone()));
        }
        match taken.split_first() {
            None => Ok(false),
            Some((first, others)) => Err(name_is_taken(first, others.len())),
        }
    }
}

fn name_is_taken(first: &str, more: usize) -> Error {
    let others = match more {
        0 => String::new(),
        more => format!(", and {more} more of the backup"),
    };
    Error::refused(
        format!(
            "the topic {first} exists in the cluster{others}; a restore never changes an existing topic"
        ),
        "restore the other topics with --skip-existing or --topics, restore one under another name with --as, or delete it first",
    )
}

/// Whether a promoted copy began with the records of the plan. A mirror or another point may have
/// made it.
async fn was_restored(
    target: &TargetCluster,
    topic: &PlannedTopic,
    copy: &CopyOf,
    mark: Option<&CopyMark>,
) -> Result<bool> {
    if topic.offers.iter().any(|offer| offer.extension.is_some()) {
        // The ends of the plan are known only when its files have been read.
        return Ok(mark.is_some_and(|mark| Some(mark.complete_until_us) == topic.reach_us()));
    }
    let copies = &target.client().copies();
    let partitions = (0..).zip(&topic.point.partitions);
    let same = partitions.map(|(number, point)| async move {
        let stored = copies.partition(&copy.name, copy.id, number);
        Result::<_>::Ok(stored.promoted().await? == point.end)
    });
    let same = stream::iter(same).buffered(QUESTIONS_MAX);
    same.try_all(std::future::ready).await
}

/// Refuses a read-only copy that is ahead of the plan. The writing finds that too, but only after
/// it has replaced the rules.
async fn check_copy(
    target: &TargetCluster,
    topic: &PlannedTopic,
    copy: &TopicDefinition,
) -> Result<()> {
    // The ends of such a plan are known only when its files have been read.
    let has_ends = topic.offers.iter().all(|offer| offer.extension.is_none());
    let copies = &target.client().copies();
    let partitions = (0..copy.partitions).zip(&topic.point.partitions);
    let checks = partitions.map(|(number, point)| async move {
        match copies.partition(&copy.name, copy.id, number).state().await {
            Ok(held) if held.log_start > point.start || (has_ends && held.end > point.end) => {
                Err(other_state(&topic.name))
            }
            // The restore may lift the rule that denies this.
            Err(error) if error.code() != ErrorCode::AUTHORIZATION_FAILED => Err(error.into()),
            _ => Ok(()),
        }
    });
    stream::iter(checks)
        .buffered(QUESTIONS_MAX)
        .try_collect()
        .await
}

async fn check_limits(target: &TargetCluster, topic: &PlannedTopic) -> Result<()> {
    let definition = TopicDefinition {
        name: topic.point.name.clone(),
        id: topic.point.id,
        partitions: u32::try_from(topic.point.partitions.len()).unwrap_or(u32::MAX),
        replicas: target.replicas_of(&topic.point),
        settings: topic.point.settings,
    };
    let copies = target.client().copies();
    let beyond_limit = [ErrorCode::INVALID_ARGUMENT, ErrorCode::QUOTA_EXCEEDED];
    match copies.check_create(&topic.name, &definition).await {
        Err(error) if beyond_limit.contains(&error.code()) => Err(Error::refused(
            format!(
                "the cluster does not accept the topic {}: {error}",
                topic.name
            ),
            "give its brokers the limits that the source had, or leave the topic out with --topics",
        )),
        checked => Ok(checked?),
    }
}
