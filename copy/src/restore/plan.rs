//! Decides what a restore writes: which topics, and from which backup each partition.

#![expect(
    clippy::indexing_slicing,
    reason = "the chosen offer is one of those that were searched"
)]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::quantity::counted;
use quorate_protocol::{TopicId, TopicName, TopicPatterns, is_pattern, matches_pattern};

use crate::backup::Backup;
use crate::error::{Error, Result};
use crate::point::{GroupPoint, PartitionPoint, TopicPoint};
use crate::restore::access::PlannedAccess;
use crate::restore::choice::{ChosenPoints, Offer, RestoreTime};

/// What is to be restored.
#[derive(Clone, Debug, Default)]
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
    /// Leave out the topics that the target has.
    pub skip_existing: bool,
    /// Leave out all groups and their positions.
    pub skip_groups: bool,
}

/// What a restore writes, and after the writing what it has written.
#[derive(Debug)]
pub struct RestorePlan {
    /// The topics, ordered by name.
    pub topics: Vec<PlannedTopic>,
    /// One sentence for each thing that the result lacks.
    pub lacks: Vec<String>,
    /// The topics that are left out, because the target has them.
    pub skipped: Vec<String>,
    pub(super) groups: Vec<GroupPoint>,
    pub(super) access: PlannedAccess,
    pub(super) is_whole: bool,
    pub(super) skips_existing: bool,
    /// Whether the target may have a read-only topic of this plan, from this run or an earlier one.
    pub(super) has_begun: bool,
}

/// One topic of a restore.
#[derive(Debug)]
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
    /// Whether nothing is known that the topic lacks.
    pub(super) is_complete: bool,
}

impl RestorePlan {
    /// Reads the points of these backups of one cluster. Of each partition it takes the highest
    /// term and end.
    ///
    /// # Errors
    /// A point is damaged, a chosen topic is in no backup, or a partition is in none and
    /// `allow_empty` is not set.
    pub async fn new(backups: Vec<Backup>, options: &RestoreOptions) -> Result<Self> {
        check_same_cluster(&backups)?;
        let mut sources = Vec::new();
        for backup in backups {
            sources.push(ChosenPoints::of(backup, options.time).await?);
        }
        sources.sort_by_key(|source| Reverse((source.has_intact_metadata(), source.time_us())));
        let mut lacks: Vec<_> = sources.iter().flat_map(damage_of).collect();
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
        for source in &sources {
            lacks.extend(lacks_of_rounds(source, &topics, options));
        }
        if let RestoreTime::Until(until_us) = options.time {
            lacks.extend(ends_before(&topics, until_us));
        }
        let mut groups = BTreeMap::new();
        let points = sources.iter().filter_map(ChosenPoints::state);
        for group in points.flat_map(|point| &point.groups) {
            groups.entry(&group.name).or_insert(group);
        }
        if options.skip_groups {
            groups.clear();
            for partition in topics
                .iter_mut()
                .flat_map(|topic| &mut topic.point.partitions)
            {
                partition.positions.clear();
            }
        }
        let is_whole = options.topics.is_none();
        let mut access = PlannedAccess::of(&sources, is_whole || options.rules, options.rules);
        if access.is_lost() {
            lacks.push("no backup has the access rules, quotas and revocations intact".to_owned());
        }
        if topics.iter().any(PlannedTopic::is_unnamed) {
            access.deny_unnamed();
        }
        Ok(Self {
            topics,
            lacks,
            skipped: Vec::new(),
            groups: groups.into_values().cloned().collect(),
            access,
            is_whole,
            skips_existing: options.skip_existing,
            has_begun: false,
        })
    }
}

impl PlannedTopic {
    /// The location of the backup from which a partition is restored, and the time up to which that
    /// has its records.
    #[must_use]
    pub fn origin(&self, partition: usize) -> Option<(&str, u64)> {
        let offer = self.offers.get((*self.origins.get(partition)?)?)?;
        Some((offer.backup.location(), offer.reach_us()))
    }

    /// The time up to which all partitions have their records.
    pub(super) fn reach_us(&self) -> Option<u64> {
        self.used_offers().map(Offer::reach_us).min()
    }

    fn used_offers(&self) -> impl Iterator<Item = &Offer> {
        let offers = self.offers.iter().enumerate();
        offers.filter_map(|(index, offer)| self.origins.contains(&Some(index)).then_some(offer))
    }

    /// Whether `quorate cluster recover` has found the log, but not its topic.
    fn is_unnamed(&self) -> bool {
        let is_lost = self.offers.iter().all(|offer| !offer.has_intact_metadata);
        is_lost && self.name.starts_with("unnamed.")
    }

    pub(super) fn batch_bytes(&self) -> u64 {
        let sizes = self.used_offers().map(|offer| {
            let later = offer
                .extension
                .as_ref()
                .map(|extension| extension.later.files.batch_bytes);
            offer.base.files.batch_bytes.max(later.unwrap_or(0))
        });
        sizes.sum()
    }

    /// `offers` are ordered from the newest with intact metadata, whose id and settings count.
    fn merge(
        mut offers: Vec<Offer>,
        allow_empty: bool,
        lacks: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        let Some(mut point) = offers.first().map(|offer| offer.base.clone()) else {
            return Ok(None);
        };
        let earlier_lacks = lacks.len();
        lacks.extend(other_of_same_name(&offers));
        offers.retain(|offer| offer.base.id == point.id);
        let count = offers.iter().map(|offer| offer.base.partitions.len()).max();
        point.partitions.clear();
        let mut origins = Vec::new();
        for number in 0..count.unwrap_or(0) {
            let held = offers.iter().enumerate().filter_map(|(index, offer)| {
                let partition = offer.base.partitions.get(number)?;
                (!partition.absent).then_some((index, partition))
            });
            let best = held
                .min_by_key(|(_, held)| Reverse((held.term, held.end, held.incomplete.is_none())));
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
            let best = best.map(|(index, best)| with_lost_positions(best, &offers, index, number));
            point.partitions.push(best.unwrap_or_default());
        }
        let mut topic = Self {
            name: point.name.clone(),
            point,
            promoted: false,
            copy: None,
            offers,
            origins,
            oldest_us: None,
            is_complete: false,
        };
        lacks.extend(topic.used_offers().flat_map(|offer| offer.lacks.clone()));
        topic.is_complete = lacks.len() == earlier_lacks;
        Ok(Some(topic))
    }
}

/// A source with damaged metadata may not know a group, whose position then comes from another
/// source.
fn with_lost_positions(
    best: &PartitionPoint,
    offers: &[Offer],
    chosen: usize,
    number: usize,
) -> PartitionPoint {
    let mut partition = best.clone();
    if offers[chosen].has_intact_metadata {
        return partition;
    }
    let others = offers
        .iter()
        .filter_map(|offer| offer.base.partitions.get(number));
    let earlier = others.filter(|other| other.end <= best.end);
    for position in earlier.flat_map(|other| &other.positions) {
        if partition
            .positions
            .iter()
            .all(|known| known.group != position.group)
        {
            partition.positions.push(position.clone());
        }
    }
    partition
}

/// Names a topic that loses against an older one of its name only because the metadata of its
/// source is damaged.
fn other_of_same_name(offers: &[Offer]) -> Option<String> {
    let (first, others) = offers.split_first()?;
    let other = others.iter().find(|other| {
        other.base.id != first.base.id
            && !other.has_intact_metadata
            && other.time_us > first.time_us
    })?;
    let (name, location) = (&other.base.name, other.backup.location());
    Some(format!(
        "{location} has another topic named {name}, which may be newer; restore it from there with --topics and --as"
    ))
}

/// What is wrong with a source as a whole.
fn damage_of(source: &ChosenPoints) -> Vec<String> {
    let location = source.backup.location();
    let all = [
        (source.backup.damage(), "later points may be lost"),
        (
            source.newest_damage.as_deref(),
            "the newest revocations may be missing",
        ),
        (
            source.metadata_damage(),
            "its access rules are not used, and the newest revocations may be missing",
        ),
    ];
    all.into_iter()
        .filter_map(|(why, cost)| Some(format!("{location}: {}, so {cost}", why?)))
        .collect()
}

/// The wanted topics that the cluster had, and that the rounds of a source could not copy.
fn lacks_of_rounds(
    source: &ChosenPoints,
    topics: &[PlannedTopic],
    options: &RestoreOptions,
) -> BTreeSet<String> {
    let mut lacks = BTreeSet::new();
    for notes in &source.notes {
        for lack in &notes.lacks {
            // A sentence about one topic begins with its name. The advice after the semicolon is
            // for the backup.
            let lack = lack.split("; ").next().unwrap_or_default();
            let name = lack.split(' ').next().unwrap_or_default();
            let is_wanted = options.topics.as_ref().is_none_or(|wanted| {
                let has_pattern = wanted.as_slice().iter().any(|topic| is_pattern(topic));
                wanted.match_topic(name) || (notes.has_unnamed && has_pattern)
            });
            let is_in_newer = topics.iter().any(|topic| {
                topic.point.name == name && topic.is_complete && topic.reach_us() > source.time_us()
            });
            if is_wanted && !is_in_newer {
                let location = source.backup.location();
                lacks.insert(format!("when {location} was written, {lack}"));
            }
        }
    }
    lacks
}

/// The sources that end before the wanted time.
fn ends_before(topics: &[PlannedTopic], until_us: u64) -> Vec<String> {
    let used = topics.iter().flat_map(PlannedTopic::used_offers);
    let mut reaches = BTreeMap::new();
    for offer in used.filter(|offer| offer.lacks.is_empty() && offer.reach_us() < until_us) {
        let reach_us = reaches.entry(offer.backup.location()).or_insert(until_us);
        *reach_us = offer.reach_us().min(*reach_us);
    }
    let lacks = reaches.into_iter().map(|(location, reach_us)| {
        let seconds = counted((until_us - reach_us).div_ceil(1_000_000), "second");
        format!("{location} ends {seconds} before that time, so the records of that period may be missing")
    });
    lacks.collect()
}

/// What a source that is newer than the `chosen` one lacks of a partition. Its later records may
/// then be in no source.
fn lack_of_newer(offers: &[Offer], chosen: usize, number: usize) -> Option<String> {
    let time_us = offers[chosen].time_us;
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

/// A source may hold only some topics, so one that the newest source lacks is restored
/// nevertheless.
fn warn_of_deleted(topics: &[PlannedTopic], newest: &ChosenPoints) {
    let location = newest.backup.location();
    let is_there = |offer: &Offer| {
        offer.backup.location() == location || Some(offer.time_us) > newest.time_us()
    };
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
    use crate::point::{Files, PositionPoint};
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
                growths: quorate_protocol::Growths::default(),
                id: TopicId::new(1),
                replicas: 1,
                settings: TopicSettings::default(),
                partitions: vec![partition],
                files: Files::default(),
            },
            time_us,
            copy_us: None,
            has_intact_metadata: true,
            extension: None,
            lacks: Vec::new(),
        }
    }

    #[test]
    fn intact_source_wins_over_a_damaged_one_of_the_same_end() {
        for damaged in [0, 1] {
            let mut offers = vec![offer("intact", 2, 5, None)];
            offers.insert(damaged, offer("damaged", 2, 5, Some("a block is lost")));
            let mut lacks = Vec::new();
            let topic = PlannedTopic::merge(offers, false, &mut lacks);
            let topic = topic.unwrap().unwrap();
            assert_eq!(topic.origin(0), Some(("intact", 2)));
            assert!(lacks.is_empty() && topic.is_complete, "{lacks:?}");
        }
    }

    #[test]
    fn damaged_metadata_decides_neither_positions_nor_the_topic() {
        let (mut backup, mut rescue) = (offer("backup", 1, 5, None), offer("rescue", 2, 9, None));
        let positions = vec![PositionPoint {
            group: "billing".to_owned(),
            committed: Offset::new(3),
            cursor: Vec::new(),
        }];
        backup.base.partitions[0].positions.clone_from(&positions);
        rescue.has_intact_metadata = false;
        let mut lacks = Vec::new();
        let both = PlannedTopic::merge(vec![backup.clone(), rescue.clone()], false, &mut lacks);
        let both = both.unwrap().unwrap();
        assert_eq!(both.origin(0), Some(("rescue", 2)));
        assert_eq!(both.point.partitions[0].positions, positions);
        rescue.base.id = TopicId::new(2);
        let older = PlannedTopic::merge(vec![backup, rescue], false, &mut lacks);
        assert_eq!(older.unwrap().unwrap().origin(0), Some(("backup", 1)));
        assert!(matches!(&lacks[..], [lack] if lack.contains("another topic named orders")));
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
