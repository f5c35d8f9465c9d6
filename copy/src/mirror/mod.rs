//! Keeps read-only copies of a cluster's topics in another cluster, one round at a time.
//!
//! Invariant: positions of groups are written only after every topic has the records of the same
//! round. So a group on the standby has not settled a record whose result is missing there. Topics
//! that are left out until an operator acts do not count: they would hold back all groups for days.

mod groups;
mod route;
mod standby;
mod topic;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use quorate::copy::CopyMark;
use quorate_protocol::internal::shell_word;
use quorate_protocol::{TopicId, TopicPatterns};

use self::groups::TargetGroups;
use self::route::MirrorRoute;
use self::standby::{ClusterTopics, OwnTopics, Pairing, Standby, has_promoted_all};
use self::topic::{MirroredTopic, Positions};
use crate::completeness::{Census, Completeness};
use crate::destination::TargetCluster;
use crate::error::{Error, Result};
use crate::point::{GroupPoint, Point, TopicPoint};
use crate::source::SourceCluster;

/// How many topics are copied at the same time.
const TOPICS_MAX: usize = 6;

/// Copies one cluster into another. It stores nothing itself: the ends of the copies are its only
/// progress.
#[derive(Debug)]
pub struct Mirror {
    route: MirrorRoute,
    pairing: Pairing,
    copies_rules: bool,
    /// The operator has accepted what an adoption changes in the target.
    is_confirmed: bool,
    /// By the id in the source.
    topics: BTreeMap<TopicId, MirroredTopic>,
    /// The ids of the source's topics in the last round.
    selected: BTreeSet<TopicId>,
}

/// The result of a round.
#[derive(Clone, Debug, Default)]
pub struct MirrorRound {
    /// When the round began, by the clock of the source, in microseconds since 1970.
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
    /// Differences between the clusters that leave the round complete.
    pub notes: Vec<String>,
    /// Whether the source has a topic that the patterns choose.
    pub has_chosen: bool,
    /// The round has written nothing, because an adoption would change groups, or widen rules or
    /// quotas of the target. `lacks` lists these changes.
    pub needs_confirmation: bool,
}

/// What a round knows of the target, and the mark for its complete copies.
struct TargetState<'a> {
    topics: &'a ClusterTopics,
    own_topics: &'a OwnTopics,
    mark: CopyMark,
}

impl Mirror {
    /// A mirror of what `source` reads, which are the topics of `patterns`. The target always gets
    /// the source's revocations, and with `copies_rules` its access rules and quotas.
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
            route: MirrorRoute {
                source,
                target,
                source_name: "the source".to_owned(),
                target_name: "the target".to_owned(),
                source_options: String::new(),
                target_options: String::new(),
            },
            pairing: Pairing::new(patterns),
            copies_rules,
            is_confirmed: false,
            topics: BTreeMap::new(),
            selected: BTreeSet::new(),
        })
    }

    /// Names the clusters by their contexts in messages. In a failback, the target is the one that
    /// operators do not call standby.
    #[must_use]
    pub fn with_contexts(mut self, source: &str, target: &str) -> Self {
        self.route.source_name = format!("`{source}`");
        self.route.target_name = format!("`{target}`");
        self.route.source_options = format!(" --context {}", shell_word(source));
        self.route.target_options = format!(" --context {}", shell_word(target));
        self
    }

    /// Accepts a target that has topics of its own and no copy from the source.
    #[must_use]
    pub const fn with_adoption(mut self, adopts: bool) -> Self {
        self.pairing.adopts = adopts;
        self
    }

    /// Lets later rounds make the changes that an adoption has listed.
    pub const fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    /// Copies what is new. A topic that fails does not stop the records of the others.
    ///
    /// # Errors
    /// A cluster does not answer, or refuses the rules; the next round continues at the ends of the
    /// copies. [`Error::Refused`]: the target is not the standby of the source, and the round has
    /// written nothing; or a failback would remove a denial, and the round has written only
    /// revocations.
    pub async fn round(&mut self) -> Result<MirrorRound> {
        let result = Box::pin(self.try_round()).await;
        if result.is_err() {
            self.route.source.record(None);
        }
        result
    }

    async fn try_round(&mut self) -> Result<MirrorRound> {
        let promoted = MirrorRound {
            is_promoted: true,
            ..MirrorRound::default()
        };
        // Checked before the source is asked too, which is usually gone after a failover.
        if has_promoted_all(
            &self.route.target.client().copies().list().await?,
            &self.selected,
        ) {
            return Ok(promoted);
        }
        let (point, census) = self.route.source.survey_all().await?;
        self.selected = point.topics.iter().map(|topic| topic.id).collect();
        // After the survey, which can take long.
        let source = ClusterTopics::of(self.route.source.client()).await?;
        let target = ClusterTopics::of(self.route.target.client()).await?;
        if has_promoted_all(target.copies.values(), &self.selected) {
            return Ok(promoted);
        }
        let route = &self.route;
        let standby = self.pairing.check(&source, &target);
        let standby = standby.map_err(|why| {
            why.into_error(
                &route.source_name,
                &route.target_name,
                &route.target_options,
            )
        })?;
        let mut round = MirrorRound {
            began_us: point.time_us,
            has_chosen: source.names.values().any(|name| self.pairing.chooses(name)),
            ..MirrorRound::default()
        };
        let own_topics = target.own_topics(&source);
        round.lacks = self
            .changes_to_confirm(&point, &census, &standby, &own_topics)
            .await?;
        if !round.lacks.is_empty() {
            round.needs_confirmation = true;
            return Ok(round);
        }
        let rule_lacks = self
            .copy_access(&point, &census, &standby, &own_topics, &mut round)
            .await?;
        let mark = CopyMark::new(point.time_us, source.id());
        let target = TargetState {
            topics: &target,
            own_topics: &own_topics,
            mark,
        };
        let mut result = Box::pin(self.copy(point, &census, target, &mut round)).await?;
        for lack in rule_lacks {
            result.add(lack);
        }
        self.route.source.record(Some(&result));
        round.lacks = result.lacks;
        round.missed = result.missed;
        Ok(round)
    }

    /// What an adoption would change for the target's own clients, unless that is accepted.
    async fn changes_to_confirm(
        &self,
        point: &Point,
        census: &Census,
        standby: &Standby,
        own_topics: &OwnTopics,
    ) -> Result<Vec<String>> {
        let mut changes = Vec::new();
        if !self.pairing.adopts || self.is_confirmed || own_topics.is_empty() {
            return Ok(changes);
        }
        let present = TargetGroups::read(&self.route, own_topics).await?;
        let used = point.groups_with_positions();
        for group in self.chosen_groups(point) {
            changes.extend(
                present
                    .own_change(&group, used.contains(&group.name))
                    .await?,
            );
        }
        if let Some(access) = &point.access
            && self.copies_rules
            && matches!(standby, Standby::Passive | Standby::Former)
        {
            // A failback has its own check of the rules.
            if *standby == Standby::Passive {
                changes.extend(self.route.widenings(access).await?);
            }
            changes.extend(
                self.route
                    .quota_widenings(access, &census.topic_quotas)
                    .await?,
            );
        }
        Ok(changes)
    }

    /// Copies the revocations, and the rules and quotas if they are wanted. Returns the lacks.
    async fn copy_access(
        &self,
        point: &Point,
        census: &Census,
        standby: &Standby,
        own_topics: &OwnTopics,
        round: &mut MirrorRound,
    ) -> Result<Vec<String>> {
        let (route, mut lacks) = (&self.route, Vec::new());
        let Some(access) = &point.access else {
            return Ok(lacks);
        };
        round.notes = route.copy_revocations(access).await?;
        let widened = route
            .compare_rules(access, standby, own_topics, self.copies_rules)
            .await?;
        if self.copies_rules && *standby == Standby::Former {
            lacks = widened;
        } else {
            round.notes.extend(widened);
        }
        if self.copies_rules {
            lacks.extend(
                route
                    .copy_rules(access, &census.topic_quotas, standby)
                    .await?,
            );
        }
        Ok(lacks)
    }

    /// Copies records and positions, and gives the copies that are complete the mark.
    async fn copy(
        &mut self,
        mut point: Point,
        census: &Census,
        TargetState {
            topics: target,
            own_topics,
            mark,
        }: TargetState<'_>,
        round: &mut MirrorRound,
    ) -> Result<Completeness> {
        let mut reasons = self.choose_topics(&mut point, census, target, round);
        round.topics = point.topics.len();
        // Before the positions of the copies are read, which the deletion of a group removes.
        let mut groups = TargetGroups::read(&self.route, own_topics).await?;
        groups.delete_predecessors(&point.groups).await;
        let failures = copy_records(&self.route, &mut self.topics, &mut point, target).await;
        let may_pass = failures
            .values()
            .any(|error| !matches!(error, Error::Refused { .. }));
        point.topics.retain(|topic| {
            let failure = failures.get(&topic.id);
            reasons.extend(failure.map(|error| (topic.id, lack(&topic.name, error))));
            failure.is_none()
        });
        let mut result = self
            .route
            .source
            .compare(census, &mut point, &reasons)
            .await?;
        // A topic may have failed because it was deleted during the round.
        let positions = if !result.is_complete() && (may_pass || !point.lacks().is_empty()) {
            Positions::Wait
        } else {
            Positions::Follow
        };
        let mut unfinished = BTreeSet::new();
        match positions {
            Positions::Wait => result
                .add("the positions of all groups wait until no topic lacks records".to_owned()),
            Positions::Follow => {
                if groups.may_have_own() {
                    round.notes.extend(self.deleted_groups(&point));
                }
                unfinished = self.copy_groups(&mut point, &groups, &mut result).await;
            }
        }
        let mut complete = self.copy_positions(&point, positions, &mut result).await;
        complete.retain(|source, _| !unfinished.contains(source));
        let copies: Vec<_> = complete.into_values().collect();
        let target = self.route.target.client().copies();
        target.mark(&copies, mark).await?;
        Ok(result)
    }

    /// Keeps the topics that have a read-only copy or can get one. Returns why the others cannot.
    fn choose_topics(
        &mut self,
        point: &mut Point,
        census: &Census,
        target: &ClusterTopics,
        round: &mut MirrorRound,
    ) -> BTreeMap<TopicId, String> {
        let MirrorRoute {
            source_name,
            target_name,
            ..
        } = &self.route;
        for (name, _) in target.copies.iter().filter(|(_, copy)| copy.read_only) {
            if self.pairing.chooses(name) && !census.has_topic(name) {
                round.ended.push(format!(
                    "{name} is not in {source_name}; its copy stays until you delete it"
                ));
            }
        }
        let mut reasons = BTreeMap::new();
        point.topics.retain(|TopicPoint { name, id, .. }| {
            let why = match target.copies.get(name) {
                Some(copy) if copy.source == *id && copy.read_only => return true,
                Some(copy) if copy.source == *id => {
                    round.ended.push(format!("{name} was promoted, and is not written any more"));
                    "was promoted, so it gets no new records".to_owned()
                }
                Some(copy) if copy.read_only => {
                    format!("was deleted and created again in {source_name}, or its copy is that of another cluster")
                }
                _ if target.definitions.contains_key(name) => format!("exists in {target_name}, and is no copy of this topic"),
                _ => return true,
            };
            reasons.insert(*id, format!("{name} {why}; delete it in {target_name}, or leave it out with --topics"));
            false
        });
        self.topics.retain(|id, mirrored| {
            let topic = point.topic(*id);
            let copy = topic.and_then(|topic| target.copies.get(&topic.name));
            copy.is_some_and(|copy| mirrored.is_of(copy.id))
        });
        reasons
    }

    /// All groups, or with patterns those that have a position in a chosen topic.
    fn chosen_groups(&self, point: &Point) -> Vec<GroupPoint> {
        let used = point.groups_with_positions();
        let is_chosen =
            |group: &&GroupPoint| self.pairing.patterns.is_none() || used.contains(&group.name);
        point.groups.iter().filter(is_chosen).cloned().collect()
    }

    /// The groups that have a position in a copy. Only a mirror writes such a position, so for a
    /// group of the target's own it shows that an operator has accepted this.
    fn followed_groups(&self) -> BTreeSet<&String> {
        self.topics
            .values()
            .flat_map(MirroredTopic::groups)
            .collect()
    }

    /// One sentence for each group that loses its positions because the source has deleted it.
    fn deleted_groups(&self, point: &Point) -> Vec<String> {
        let (source, target) = (&self.route.source_name, &self.route.target_name);
        let mut deleted = self.followed_groups();
        for group in &point.groups {
            deleted.remove(&group.name);
        }
        let notes = deleted.into_iter().map(|name| {
            format!("the group {name} is not in {source} any more, so that of {target} loses its positions in the copies")
        });
        notes.collect()
    }

    /// Writes the groups that differ from the `present` ones. A group that cannot be written keeps
    /// the positions that it has in the copies; returns the topics that this concerns.
    async fn copy_groups(
        &self,
        point: &mut Point,
        present: &TargetGroups<'_>,
        result: &mut Completeness,
    ) -> BTreeSet<TopicId> {
        let mut unfinished = BTreeSet::new();
        let (used, followed) = (point.groups_with_positions(), self.followed_groups());
        for group in self.chosen_groups(point) {
            let adds_positions = used.contains(&group.name) && !followed.contains(&group.name);
            if let Err(error) = present
                .write(&group, adds_positions, self.is_confirmed)
                .await
            {
                result.add(lack(&format!("the group {}", group.name), &error));
                for topic in &mut point.topics {
                    let mirrored = self.topics.get(&topic.id);
                    if mirrored.is_some_and(|copy| copy.keep_positions(topic, &group.name)) {
                        unfinished.insert(topic.id);
                    }
                }
            }
        }
        unfinished
    }

    /// Returns the ids of the copies that have all records and positions of `point`, by the ids of
    /// their sources.
    async fn copy_positions(
        &mut self,
        point: &Point,
        positions: Positions,
        result: &mut Completeness,
    ) -> BTreeMap<TopicId, TopicId> {
        let by_id: BTreeMap<_, _> = point.topics.iter().map(|topic| (topic.id, topic)).collect();
        let topics = self
            .topics
            .iter_mut()
            .filter_map(|(id, mirrored)| Some((*by_id.get(id)?, mirrored)));
        let writes = stream::iter(topics).map(|(topic, mirrored)| async move {
            (
                topic,
                Box::pin(mirrored.copy_positions(topic, positions)).await,
            )
        });
        let mut complete = BTreeMap::new();
        for (topic, written) in writes
            .buffer_unordered(TOPICS_MAX)
            .collect::<Vec<_>>()
            .await
        {
            match written {
                Ok(copy) => complete.extend(copy.map(|copy| (topic.id, copy))),
                Err(error) => result.add(lack(&topic.name, &error)),
            }
        }
        complete
    }
}

/// Returns why topics have failed.
async fn copy_records(
    route: &MirrorRoute,
    topics: &mut BTreeMap<TopicId, MirroredTopic>,
    point: &mut Point,
    target: &ClusterTopics,
) -> BTreeMap<TopicId, Error> {
    let round_us = point.time_us;
    route.source.progress().begin(0);
    let mut known = std::mem::take(topics);
    let copies = stream::iter(&mut point.topics).map(|topic| {
        let mut mirrored = known.remove(&topic.id).unwrap_or_default();
        Box::pin(async move {
            let present = target.definitions.get(&topic.name);
            let copied = mirrored.copy_records(route, topic, present, round_us).await;
            (topic.id, mirrored, copied)
        })
    });
    let results = tokio::select! {
        results = copies.buffer_unordered(TOPICS_MAX).collect::<Vec<_>>() => results,
        never = route.follow_revocations() => match never {},
    };
    let mut failures = BTreeMap::new();
    for (id, mirrored, copied) in results {
        topics.insert(id, mirrored);
        failures.extend(copied.err().map(|error| (id, error)));
    }
    failures
}

fn lack(subject: &str, error: &Error) -> String {
    match error.help() {
        Some(help) => format!("{subject}: {error}; {help}"),
        None => format!("{subject}: {error}"),
    }
}
