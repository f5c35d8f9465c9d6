//! Decides what a restore writes: which topics, and from which backup each partition.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_protocol::{TopicId, TopicName, TopicPatterns, matches_pattern};

use crate::backup::Backup;
use crate::error::{Error, Result};
use crate::point::{AccessPoint, GroupPoint, PartitionPoint, TopicPoint};
use crate::restore::choice::{ChosenPoints, Offer, RestoreTime};

/// What is to be restored.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The topics; `None` for the whole cluster, with all groups and its rules.
    pub topics: Option<TopicPatterns>,
    /// The new name of the only topic.
    pub rename: Option<String>,
    /// The state.
    pub time: RestoreTime,
    /// Restore a partition that no backup has as an empty one.
    pub allow_empty: bool,
    /// Replace the rules and quotas of the target in any case.
    pub rules: bool,
}

/// What a restore writes, and after the writing what it has written.
#[derive(Debug)]
#[non_exhaustive]
pub struct RestorePlan {
    /// The topics, ordered by name.
    pub topics: Vec<PlannedTopic>,
    /// One sentence for each thing that the result lacks.
    pub lacks: Vec<String>,
    pub(super) groups: Vec<GroupPoint>,
    pub(super) access: Option<AccessPoint>,
    pub(super) is_whole: bool,
    pub(super) force_rules: bool,
    pub(super) has_other_topics: bool,
}

/// One topic of a restore.
#[derive(Debug)]
#[non_exhaustive]
pub struct PlannedTopic {
    /// The name in the target.
    pub name: String,
    /// The settings, and each partition as its backup has it.
    pub point: TopicPoint,
    /// Whether an interrupted run has finished the topic.
    pub promoted: bool,
    /// The id in the target, once the topic is written.
    pub copy: Option<TopicId>,
    pub(super) offers: Vec<Offer>,
    /// For each partition, its index in `offers`.
    pub(super) origins: Vec<Option<usize>>,
    /// The append time of the oldest written record.
    pub(super) oldest_us: Option<u64>,
}

impl RestorePlan {
    /// Reads the points of these backups of one cluster. Of each partition it takes the highest term and end.
    ///
    /// # Errors
    /// A point is damaged, a chosen topic is in no backup, or a partition is in none and `allow_empty` is not set.
    pub async fn new(backups: Vec<Backup>, options: &RestoreOptions) -> Result<Self> {
        check_same_cluster(&backups)?;
        let damage = |backup: &Backup| {
            Some(format!(
                "{}: {}, so later points may be lost",
                backup.location(),
                backup.damage()?
            ))
        };
        let mut lacks: Vec<_> = backups.iter().filter_map(damage).collect();
        let mut sources = Vec::new();
        for backup in backups {
            sources.push(ChosenPoints::of(backup, options.time).await?);
        }
        sources.sort_by_key(|source| Reverse(source.base.as_ref().map(|point| point.time_us)));
        let chosen = |name: &str| options.topics.iter().all(|topics| topics.match_topic(name));
        let mut offers = BTreeMap::<String, Vec<Offer>>::new();
        for source in &sources {
            for offer in source.offers(chosen).await? {
                offers
                    .entry(offer.base.name.clone())
                    .or_default()
                    .push(offer);
            }
        }
        let mut topics = Vec::new();
        for offers in offers.into_values() {
            topics.extend(PlannedTopic::merge(
                offers,
                options.allow_empty,
                &mut lacks,
            )?);
        }
        if let [newest, _, ..] = sources.as_slice() {
            warn_of_deleted(&topics, newest);
        }
        check_choice(&mut topics, options)?;
        let points = || {
            sources
                .iter()
                .filter_map(|source| source.base.as_ref().or_else(|| source.later.last()))
        };
        let mut groups = BTreeMap::new();
        for group in points().flat_map(|point| &point.groups) {
            groups.entry(&group.name).or_insert(group);
        }
        let is_whole = options.topics.is_none();
        let access = points().find_map(|point| point.access.clone());
        if access.is_none() && (is_whole || options.rules) {
            lacks.push("no backup has the access rules, quotas and revocations".to_owned());
        }
        Ok(Self {
            topics,
            lacks,
            groups: groups.into_values().cloned().collect(),
            access: access.filter(|_| is_whole || options.rules),
            is_whole,
            force_rules: options.rules,
            has_other_topics: false,
        })
    }
}

impl PlannedTopic {
    /// The location of the backup from which a partition is restored, and the time up to which that has its records.
    #[must_use]
    pub fn origin(&self, partition: usize) -> Option<(&str, u64)> {
        let offer = self.offers.get((*self.origins.get(partition)?)?)?;
        let until = offer.extension.as_ref().map(|extension| extension.until_us);
        Some((offer.backup.location(), until.unwrap_or(offer.time_us)))
    }

    pub(super) fn batch_bytes(&self) -> u64 {
        let used = self
            .offers
            .iter()
            .enumerate()
            .filter(|(index, _)| self.origins.contains(&Some(*index)));
        let sizes = used.map(|(_, offer)| {
            let later = offer
                .extension
                .as_ref()
                .map(|extension| extension.later.files.batch_bytes);
            offer.base.files.batch_bytes.max(later.unwrap_or(0))
        });
        sizes.sum()
    }

    /// `offers` are ordered from the newest, whose id and settings count.
    fn merge(
        mut offers: Vec<Offer>,
        allow_empty: bool,
        lacks: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        let Some(mut point) = offers.first().map(|offer| offer.base.clone()) else {
            return Ok(None);
        };
        offers.retain(|offer| offer.base.id == point.id);
        let count = offers.iter().map(|offer| offer.base.partitions.len()).max();
        point.partitions.clear();
        let mut origins = Vec::new();
        for number in 0..count.unwrap_or(0) {
            let held = offers.iter().enumerate().filter_map(|(index, offer)| {
                let partition = offer.base.partitions.get(number)?;
                (!partition.absent).then_some((index, partition))
            });
            let best = held.min_by_key(|(_, partition)| Reverse((partition.term, partition.end)));
            let place = format!("{}/{number}", point.name);
            match best {
                Some((index, partition)) => {
                    let lack = partition
                        .lack()
                        .or_else(|| lack_of_newer(&offers, index, number));
                    lacks.extend(lack.map(|lack| format!("{place} is {lack}")));
                }
                None if allow_empty => {
                    lacks.push(format!("{place} is in no backup, and is restored empty"))
                }
                None => {
                    return Err(Error::refused(
                        format!("{place} is in no backup"),
                        "name a backup that has it too, leave its topic out with --topics, or restore it empty with --allow-empty",
                    ));
                }
            }
            origins.push(best.map(|(index, _)| index));
            point
                .partitions
                .push(best.map_or_else(PartitionPoint::default, |(_, best)| best.clone()));
        }
        let used = offers
            .iter()
            .enumerate()
            .filter(|(index, _)| origins.contains(&Some(*index)));
        lacks.extend(used.flat_map(|(_, offer)| offer.lacks.clone()));
        Ok(Some(Self {
            name: point.name.clone(),
            point,
            promoted: false,
            copy: None,
            offers,
            origins,
            oldest_us: None,
        }))
    }
}

/// What a source that is newer than the `chosen` one lacks of a partition. Its later records may then be in no source.
fn lack_of_newer(offers: &[Offer], chosen: usize, number: usize) -> Option<String> {
    let time_us = offers.get(chosen)?.time_us;
    let mut newer = offers.iter().filter(|offer| offer.time_us > time_us);
    newer.find_map(|offer| {
        let partition = offer.base.partitions.get(number)?;
        let why = partition
            .incomplete
            .as_ref()
            .filter(|_| !partition.absent)?;
        let location = offer.backup.location();
        Some(format!(
            "from an older source, and incomplete in {location}: {why}"
        ))
    })
}

fn check_same_cluster(backups: &[Backup]) -> Result<()> {
    let mut known = backups
        .iter()
        .filter_map(|backup| Some((backup.location(), backup.cluster()?.1)))
        // A data directory without its metadata, or of an earlier version, has no id.
        .filter(|(_, id)| id.get() != 0);
    let first = known.next();
    match first
        .and_then(|(location, id)| Some((location, known.find(|(_, other)| *other != id)?.0)))
    {
        Some((location, other)) => Err(Error::refused(
            format!("{location} and {other} are backups of different clusters"),
            "restore one after the other",
        )),
        None => Ok(()),
    }
}

/// A source may hold only some topics, so one that the newest source lacks is restored nevertheless.
fn warn_of_deleted(topics: &[PlannedTopic], newest: &ChosenPoints) {
    let location = newest.backup.location();
    let is_there = |offer: &Offer| offer.backup.location() == location;
    for topic in topics
        .iter()
        .filter(|topic| !topic.offers.iter().any(is_there))
    {
        tracing::warn!(
            "the newest source, {location}, has no topic {}: it may have been deleted, and comes from an older source",
            topic.name
        );
    }
}

/// Refuses a pattern without a topic, and applies the new name.
fn check_choice(topics: &mut [PlannedTopic], options: &RestoreOptions) -> Result<()> {
    let help = "`quorate backup list --topics NAME` shows the points that have a topic; choose one with --point or --until";
    for pattern in options.topics.iter().flat_map(TopicPatterns::as_slice) {
        if !topics
            .iter()
            .any(|topic| matches_pattern(pattern, &topic.name))
        {
            let message = match options.time {
                RestoreTime::Until(_) => {
                    format!("the backup has no topic {pattern} from before that time")
                }
                _ => format!("the chosen point has no topic {pattern}"),
            };
            return Err(Error::refused(message, help));
        }
    }
    if topics.is_empty() && matches!(options.time, RestoreTime::Until(_)) {
        return Err(Error::refused(
            "the backup has no topic from before that time",
            help,
        ));
    }
    match (&options.rename, topics) {
        (None, _) => Ok(()),
        (Some(name), [topic]) => {
            let valid = TopicName::try_from(name.clone());
            valid.map_err(|error| {
                Error::refused(error.to_string(), "give --as the name of a topic")
            })?;
            topic.name.clone_from(name);
            Ok(())
        }
        (Some(_), all) => Err(Error::refused(
            format!("--as renames one topic, and {} are chosen", all.len()),
            "name one topic with --topics",
        )),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Offset, TopicSettings};

    use super::*;
    use crate::point::Files;
    use crate::store::Store;

    fn offer(location: &str, time_us: u64, end: u64, incomplete: Option<&str>) -> Offer {
        let partition = PartitionPoint {
            end: Offset::new(end),
            incomplete: incomplete.map(str::to_owned),
            ..PartitionPoint::default()
        };
        Offer {
            backup: Backup::without_head(Store::directory(location), 1..=1, String::new()),
            base: TopicPoint {
                name: "orders".to_owned(),
                id: TopicId::new(1),
                replicas: 1,
                settings: TopicSettings::default(),
                partitions: vec![partition],
                files: Files::default(),
            },
            time_us,
            extension: None,
            lacks: Vec::new(),
        }
    }

    #[test]
    fn damage_of_a_newer_source_is_named_if_an_older_is_taken() {
        for (damaged_us, named) in [(3, 1), (1, 0)] {
            let damaged = offer("rescue", damaged_us, 42, Some("damaged"));
            let offers = vec![damaged, offer("backup", 2, 47, None)];
            let mut lacks = Vec::new();
            let topic = PlannedTopic::merge(offers, false, &mut lacks).unwrap();
            assert_eq!(topic.unwrap().origin(0), Some(("backup", 2)));
            assert_eq!(lacks.len(), named, "{lacks:?}");
        }
    }
}
