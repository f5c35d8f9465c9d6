//! Keeps read-only copies of a cluster's topics in another cluster, one round at a time.
//!
//! Invariant: positions of groups are written only after every topic has the records of the same round. So a group on the
//! standby has not settled a record whose result is missing there.

mod topic;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use quorate::copy::{CopyOf, TopicDefinition};
use quorate_protocol::{TopicId, TopicPatterns};

use self::topic::MirroredTopic;
use crate::error::{Error, Result};
use crate::point::{GroupPoint, Point, TopicPoint};
use crate::source::SourceCluster;
use crate::target::TargetCluster;

/// How many topics are copied at the same time.
const TOPICS_MAX: usize = 6;

/// Copies one cluster into another. It stores nothing itself: the ends of the copies are its only progress.
#[derive(Debug)]
pub struct Mirror {
    source: SourceCluster,
    target: TargetCluster,
    patterns: Option<TopicPatterns>,
    copies_rules: bool,
    /// By the id in the source.
    topics: BTreeMap<TopicId, MirroredTopic>,
    /// The groups that the target has with these settings.
    groups: BTreeMap<String, GroupPoint>,
    /// The ids of the source's topics in the last round.
    selected: BTreeSet<TopicId>,
}

/// The result of a round.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MirrorRound {
    /// When the round began, in microseconds since 1970.
    pub began_us: u64,
    /// The topics that the mirror writes.
    pub topics: usize,
    /// What keeps the standby from having everything that was acknowledged before the round.
    pub lacks: Vec<String>,
    /// The offsets that the source deleted before they were copied.
    pub missed: Vec<String>,
    /// The copies that are not written any more: they were promoted, or their source was deleted.
    pub ended: Vec<String>,
    /// Every copy was promoted, so the round has written nothing.
    pub is_promoted: bool,
}

/// The topics of the target, by name.
struct Standby {
    topics: BTreeMap<String, TopicDefinition>,
    copies: BTreeMap<String, CopyOf>,
}

impl Mirror {
    /// A mirror of what `source` reads, which are the topics of `patterns`. With `copies_rules`, the target also gets its
    /// access rules, quotas and revocations.
    ///
    /// # Errors
    /// Both clients have the same cluster, or one of them is no administrator.
    pub async fn open(
        source: SourceCluster,
        target: TargetCluster,
        patterns: Option<TopicPatterns>,
        copies_rules: bool,
    ) -> Result<Self> {
        let mut ids = Vec::new();
        for client in [source.client(), target.client()] {
            client.copies().groups().await?;
            ids.extend(client.admin().cluster().await?.id);
        }
        if matches!(ids.as_slice(), [one, other] if one == other) {
            return Err(Error::refused(
                "the source and the standby are the same cluster",
                "check both contexts with `quorate ctx show`; --servers and QUORATE_CLIENT__SERVERS apply to both",
            ));
        }
        Ok(Self {
            source,
            target,
            patterns,
            copies_rules,
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
            selected: BTreeSet::new(),
        })
    }

    /// Copies what is new. A topic that fails does not stop the records of the others.
    ///
    /// # Errors
    /// A cluster does not answer, or refuses the rules. The next round continues at the ends of the copies.
    pub async fn round(&mut self) -> Result<MirrorRound> {
        let result = Box::pin(self.try_round()).await;
        self.source.progress().update(|counters| match &result {
            Err(_) => counters.failed_rounds += 1,
            Ok(round) => {
                counters.rounds += 1;
                if round.lacks.is_empty() && !round.is_promoted {
                    counters.complete_until_us = Some(round.began_us);
                }
            }
        });
        result
    }

    async fn try_round(&mut self) -> Result<MirrorRound> {
        let standby = Standby::of(&self.target).await?;
        let mut round = MirrorRound::default();
        // Checked before the source is asked too, which is usually gone after a failover.
        if !standby.has_promoted_all(&self.selected) {
            let point = self.source.survey().await?;
            self.selected = point.topics.iter().map(|topic| topic.id).collect();
            if !standby.has_promoted_all(&self.selected) {
                Box::pin(self.copy(point, &standby, &mut round)).await?;
                return Ok(round);
            }
        }
        round.is_promoted = true;
        Ok(round)
    }

    async fn copy(
        &mut self,
        mut point: Point,
        standby: &Standby,
        round: &mut MirrorRound,
    ) -> Result<()> {
        round.began_us = point.time_us;
        if let Some(access) = point.access.as_ref().filter(|_| self.copies_rules) {
            self.target.apply_access(access, true).await?;
        }
        let refused = self.choose_topics(&mut point, standby, round);
        round.topics = point.topics.len();
        let failures = self.copy_records(&mut point, standby).await;
        self.source.drop_deleted(&mut point).await?;
        round.missed = point.missed();
        let failed = point
            .topics
            .iter()
            .filter(|topic| failures.contains_key(&topic.id));
        let failed: usize = failed.map(|topic| topic.partitions.len()).sum();
        point
            .topics
            .retain(|topic| !failures.contains_key(&topic.id));
        let incomplete = (refused + failed + point.lacks().len()) as u64;
        self.source
            .progress()
            .update(|counters| counters.incomplete_partitions = incomplete);
        round
            .lacks
            .extend(failures.into_values().chain(point.lacks()));
        match round.lacks.is_empty() {
            true => round.lacks = self.copy_positions(point).await,
            false => round
                .lacks
                .push("the positions of all groups wait until no topic lacks records".to_owned()),
        }
        Ok(())
    }

    /// Keeps the topics that have a read-only copy or can get one. Returns the number of partitions that cannot.
    fn choose_topics(
        &mut self,
        point: &mut Point,
        standby: &Standby,
        round: &mut MirrorRound,
    ) -> usize {
        let mut refused = 0;
        for (name, _) in standby.copies.iter().filter(|(_, copy)| copy.read_only) {
            let is_chosen = self
                .patterns
                .iter()
                .all(|patterns| patterns.match_topic(name));
            if is_chosen && point.topics.iter().all(|topic| topic.name != *name) {
                round.ended.push(format!(
                    "{name} is not in the source; its copy stays until you delete it"
                ));
            }
        }
        point.topics.retain(|TopicPoint { name, id, partitions, .. }| {
            let why = match standby.copies.get(name) {
                Some(copy) if copy.source == *id && copy.read_only => return true,
                Some(copy) if copy.source == *id => {
                    round.ended.push(format!("{name} was promoted, and is not written any more"));
                    return false;
                }
                Some(copy) if copy.read_only => "was deleted and created again in the source, or its copy is that of another cluster",
                _ if standby.topics.contains_key(name) => "exists in the standby, and is no copy of this topic",
                _ => return true,
            };
            round.lacks.push(format!("{name} {why}; delete it in the standby, or leave it out with --topics"));
            refused += partitions.len();
            false
        });
        self.topics.retain(|id, mirrored| {
            let topic = point.topic(*id);
            let copy = topic.and_then(|topic| standby.copies.get(&topic.name));
            copy.is_some_and(|copy| mirrored.is_of(copy.id))
        });
        refused
    }

    /// Returns why topics have failed.
    async fn copy_records(
        &mut self,
        point: &mut Point,
        standby: &Standby,
    ) -> BTreeMap<TopicId, String> {
        let (source, target, round_us) = (&self.source, &self.target, point.time_us);
        source.progress().begin(0);
        let mut known = std::mem::take(&mut self.topics);
        let copies = stream::iter(&mut point.topics).map(|topic| {
            let mut mirrored = known.remove(&topic.id).unwrap_or_default();
            Box::pin(async move {
                let present = standby.topics.get(&topic.name);
                let copied = mirrored
                    .copy_records((source, target), topic, present, round_us)
                    .await;
                (
                    topic.id,
                    mirrored,
                    copied.map_err(|error| lack(&topic.name, &error)),
                )
            })
        });
        let mut failures = BTreeMap::new();
        for (id, mirrored, copied) in copies
            .buffer_unordered(TOPICS_MAX)
            .collect::<Vec<_>>()
            .await
        {
            self.topics.insert(id, mirrored);
            failures.extend(copied.err().map(|why| (id, why)));
        }
        failures
    }

    /// Returns what has failed.
    async fn copy_positions(&mut self, mut point: Point) -> Vec<String> {
        let mut lacks = Vec::new();
        let partitions = point.topics.iter().flat_map(|topic| &topic.partitions);
        let positions = partitions.flat_map(|partition| &partition.positions);
        let used: BTreeSet<_> = positions.map(|position| position.group.clone()).collect();
        point
            .groups
            .retain(|group| self.patterns.is_none() || used.contains(&group.name));
        let mut known = std::mem::take(&mut self.groups);
        for group in point.groups {
            if known.remove(&group.name).as_ref() != Some(&group)
                && let Err(error) = self
                    .target
                    .create_groups(std::slice::from_ref(&group), true)
                    .await
            {
                lacks.push(lack(&format!("the group {}", group.name), &error));
                for partition in point
                    .topics
                    .iter_mut()
                    .flat_map(|topic| &mut topic.partitions)
                {
                    partition
                        .positions
                        .retain(|position| position.group != group.name);
                }
                continue;
            }
            self.groups.insert(group.name.clone(), group);
        }
        let by_id: BTreeMap<_, _> = point.topics.iter().map(|topic| (topic.id, topic)).collect();
        let topics = self
            .topics
            .iter_mut()
            .filter_map(|(id, mirrored)| Some((*by_id.get(id)?, mirrored)));
        let writes = stream::iter(topics).map(|(topic, mirrored)| async move {
            let written = Box::pin(mirrored.copy_positions(topic)).await;
            written.err().map(|error| lack(&topic.name, &error))
        });
        let failed: Vec<_> = writes.buffer_unordered(TOPICS_MAX).collect().await;
        if failed.iter().any(Option::is_some) {
            // A group may have been deleted in the standby.
            self.groups.clear();
        }
        lacks.extend(failed.into_iter().flatten());
        lacks
    }
}

fn lack(subject: &str, error: &Error) -> String {
    match error.help() {
        Some(help) => format!("{subject}: {error}; {help}"),
        None => format!("{subject}: {error}"),
    }
}

impl Standby {
    async fn of(target: &TargetCluster) -> Result<Self> {
        let copies = target.client().copies();
        // In this order, so that a copy that another mirror creates meanwhile does not look like an ordinary topic.
        let topics = copies.topics().await?.into_iter();
        let copies = copies.list().await?.into_iter();
        Ok(Self {
            topics: topics.map(|topic| (topic.name.clone(), topic)).collect(),
            copies: copies.map(|copy| (copy.name.clone(), copy)).collect(),
        })
    }

    /// Whether some of these topics have a copy, and none of those is read-only.
    fn has_promoted_all(&self, sources: &BTreeSet<TopicId>) -> bool {
        let mut own = self
            .copies
            .values()
            .filter(|copy| sources.contains(&copy.source))
            .peekable();
        own.peek().is_some() && own.all(|copy| !copy.read_only)
    }
}
