//! The state of a cluster without its records.
//!
//! Invariant: all positions are read before any end, so what a group published before it settled a
//! record is before the ends.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use quorate::Client;
use quorate::copy::{Inventory, PartitionState, TopicDefinition};
use quorate_protocol::{Bounded, Growths, TopicId};

use crate::clock;
use crate::completeness::{Census, Completeness, ids_of};
use crate::error::Result;
use crate::point::{
    AccessPoint, Files, GroupPoint, PartitionPoint, Point, PositionPoint, QuotaPoint,
    RevocationPoint, RulePoint, TopicPoint, TopicQuotaPoint,
};
use crate::source::SourceCluster;

/// How many partitions are asked for their state at the same time.
const ASKED_MAX: usize = 64;

type States = BTreeMap<(TopicId, u32), quorate::Result<StateWithCuts>>;
/// The state of a partition, and the groups whose positions in it are not whole.
type StateWithCuts = (PartitionState, Vec<String>);

impl SourceCluster {
    /// The topics, groups and rules, with the positions and ends of all partitions. A partition
    /// that does not answer is incomplete.
    ///
    /// # Errors
    /// The cluster does not answer, or the client is no administrator.
    pub async fn survey(&self) -> Result<Point> {
        Ok(self.survey_all().await?.0)
    }

    /// The survey, and what [`Self::compare`] needs to judge the round.
    pub(crate) async fn survey_all(&self) -> Result<(Point, Census)> {
        let mut inventory = self.inventory().await?;
        let time_us = inventory.now_us;
        let (access, topic_quotas) = AccessPoint::with_topic_quotas(&self.client).await?;
        let mut positions = States::new();
        let earlier_groups = self.client.copies().groups().await?.into_iter();
        let earlier_groups: BTreeSet<_> = earlier_groups
            .map(|group| (group.name, group.created_us))
            .collect();
        if !earlier_groups.is_empty() {
            positions = self
                .states(&self.chosen(&inventory), true, &positions)
                .await;
            // The results of a group may be in a topic that was created while the positions were
            // read.
            inventory = self.inventory().await?;
        }
        let definitions = self.chosen(&inventory);
        let mut ends = self.states(&definitions, false, &positions).await;
        let groups = self.client.copies().groups().await?.into_iter();
        let groups = groups.map(GroupPoint::from);
        let cut_positions = cut_positions(&definitions, &positions);
        let mut grown = self.client.copies().growths().await?;
        let topics = definitions.into_iter().map(|topic| {
            // The topic may have grown again since the inventory.
            let growths = grown.remove(&topic.id).unwrap_or_default();
            let list = Bounded::clipped(growths.up_to(topic.partitions).cloned());
            let keys = (0..topic.partitions).map(|number| (topic.id, number));
            let partitions = keys.map(|key| partition(positions.remove(&key), ends.remove(&key)));
            TopicPoint {
                partitions: partitions.collect(),
                name: topic.name,
                id: topic.id,
                replicas: topic.replicas,
                settings: topic.settings,
                growths: Growths { list },
                files: Files::default(),
            }
        });
        let mut point = Point {
            time_us,
            topics: topics.collect(),
            groups: groups.collect(),
            access: Some(access),
            ..Point::default()
        };
        for partition in point
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            // A group that was created again meanwhile must not get the positions of the old one.
            let exists = |name: &str| {
                let group = point.groups.iter().find(|group| group.name == name);
                group.is_some_and(|group| {
                    earlier_groups.contains(&(group.name.clone(), group.created_us))
                })
            };
            partition
                .positions
                .retain(|position| exists(&position.group));
        }
        let mut census = Census::of(&inventory, &point, self.topics.clone());
        census.topic_quotas = topic_quotas;
        census.cut_positions = cut_positions;
        if !point.lacks().is_empty() {
            let exists = self.existence().await?;
            point.topics.retain(|topic| exists(topic.id));
            census.retain(exists);
        }
        Ok((point, census))
    }

    /// Judges a round after which the copy has `held`, as [`Completeness::of`] does. A topic that
    /// was deleted during the round is no lack, and is removed from `held`.
    pub(crate) async fn compare(
        &self,
        census: &Census,
        held: &mut Point,
        reasons: &BTreeMap<TopicId, String>,
    ) -> Result<Completeness> {
        let result = Completeness::of(census, held, reasons);
        if result.is_complete() {
            return Ok(result);
        }
        let (exists, mut census) = (self.existence().await?, census.clone());
        held.topics.retain(|topic| exists(topic.id));
        census.retain(exists);
        Ok(Completeness::of(&census, held, reasons))
    }

    /// If topics were chosen, removes the groups without a position in them. A group that begins at
    /// its creation stays, because it would miss records if a member had to create it again.
    pub(crate) fn drop_unrelated_groups(&self, point: &mut Point) {
        // Any group may have a position in a partition that has not answered.
        if self.topics.is_some() && point.lacks().is_empty() {
            let used = point.groups_with_positions();
            point
                .groups
                .retain(|group| used.contains(&group.name) || group.starts_at_creation());
        }
    }

    /// Says of an id whether the cluster may still have that topic.
    async fn existence(&self) -> Result<impl Fn(TopicId) -> bool + use<>> {
        let inventory = self.inventory().await?;
        let (ids, has_unnamed) = (ids_of(&inventory), inventory.unnamed_partitions > 0);
        Ok(move |id| has_unnamed || ids.contains(&id))
    }

    /// Asks for all topics, and sets the clock.
    pub(crate) async fn inventory(&self) -> Result<Inventory> {
        let inventory = self.client.admin().inventory().await?;
        *self.time.lock() = (inventory.now_us, clock::now());
        Ok(inventory)
    }

    fn chosen(&self, inventory: &Inventory) -> Vec<TopicDefinition> {
        let is_chosen = |topic: &&TopicDefinition| {
            let mut patterns = self.topics.iter();
            patterns.all(|patterns| patterns.match_topic(&topic.name))
        };
        inventory.topics.iter().filter(is_chosen).cloned().collect()
    }

    /// Asks each partition, except those that have failed in `before`.
    async fn states(&self, topics: &[TopicDefinition], positions: bool, before: &States) -> States {
        let all = topics
            .iter()
            .flat_map(|topic| (0..topic.partitions).map(move |number| (topic, number)));
        let asked =
            all.filter(|(topic, number)| !matches!(before.get(&(topic.id, *number)), Some(Err(_))));
        let answers = asked.map(|(topic, number)| async move {
            let partition = self
                .client
                .copies()
                .partition(&topic.name, topic.id, number);
            let state = if positions {
                partition.state_with_cuts().await
            } else {
                partition.state().await.map(|state| (state, Vec::new()))
            };
            ((topic.id, number), state)
        });
        stream::iter(answers)
            .buffer_unordered(ASKED_MAX)
            .collect()
            .await
    }
}

/// One sentence for each position that no copy can carry whole.
fn cut_positions(topics: &[TopicDefinition], states: &States) -> Vec<String> {
    let mut sentences = Vec::new();
    for TopicDefinition { id, name, .. } in topics {
        for ((_, number), answer) in states.range((*id, 0)..=(*id, u32::MAX)) {
            sentences.extend(answer.iter().flat_map(|(_, cut)| cut).map(|group| {
                format!(
                    "the position of {group} in {name}/{number} has too many parked or unfinished records to be copied whole; redrive or delete them"
                )
            }));
        }
    }
    sentences
}

fn partition(
    positions: Option<quorate::Result<StateWithCuts>>,
    end: Option<quorate::Result<StateWithCuts>>,
) -> PartitionPoint {
    let mut point = PartitionPoint::default();
    match (positions.transpose(), end.transpose()) {
        (Err(error), _) | (_, Err(error)) => point.incomplete = Some(error.to_string()),
        (Ok(earlier), Ok(state)) => {
            if let Some((state, _)) = state {
                point.start = state.log_start;
                point.end = state.end;
                point.term = state.term;
            }
            let positions = earlier.into_iter().flat_map(|(state, _)| state.positions);
            let positions = positions.map(|(group, position)| PositionPoint::of(group, &position));
            point.positions = positions.collect();
        }
    }
    point
}

/// If a partition is incomplete, gives all partitions the positions of `earlier`: the results of
/// any group may be among what it lacks.
pub fn keep_earlier_positions(point: &mut Point, earlier: Option<&Point>) {
    let Some(earlier) = earlier.filter(|_| !point.lacks().is_empty()) else {
        return;
    };
    let created = |groups: &[GroupPoint], name: &str| {
        let group = groups.iter().find(|group| group.name == name);
        group.map(|group| group.created_us)
    };
    for topic in &mut point.topics {
        let before = earlier.topic(topic.id).map(|topic| &topic.partitions);
        let mut before = before.into_iter().flatten();
        for partition in &mut topic.partitions {
            let positions = before
                .next()
                .into_iter()
                .flat_map(|before| &before.positions);
            let of_same_group = positions.filter(|position| {
                created(&point.groups, &position.group) == created(&earlier.groups, &position.group)
            });
            partition.positions = of_same_group.cloned().collect();
        }
    }
}

impl AccessPoint {
    /// The rules, quotas and revocations of a cluster.
    ///
    /// # Errors
    /// The cluster does not answer, or the client is no administrator.
    pub async fn of(client: &Client) -> Result<Self> {
        Ok(Self::with_topic_quotas(client).await?.0)
    }

    async fn with_topic_quotas(client: &Client) -> Result<(Self, Vec<TopicQuotaPoint>)> {
        let admin = client.admin();
        let rules = admin.lasting_access_rules().await?;
        let report = admin.quotas().await?;
        let quotas = report.quotas.into_iter().map(|quota| QuotaPoint {
            principals: quota.principals,
            publish: quota.publish,
            deliver: quota.deliver,
            connections: quota.connections,
        });
        let revocations = admin.revocations().await?.into_iter();
        let revocations = revocations.map(|revocation| RevocationPoint {
            principal: revocation.principal,
            serial: revocation.serial,
            issued_until_us: clock::micros_of(revocation.issued_until),
            banned: revocation.banned,
        });
        let access = Self {
            rules: rules.iter().map(RulePoint::from).collect(),
            quotas: quotas.collect(),
            revocations: revocations.collect(),
        };
        Ok((
            access,
            report.topic_quotas.into_iter().map(Into::into).collect(),
        ))
    }
}

impl From<&quorate::admin::AccessRule> for RulePoint {
    fn from(rule: &quorate::admin::AccessRule) -> Self {
        Self {
            denies: rule.denies,
            principals: rule.principals.clone(),
            actions: rule.actions.clone(),
            on: rule.on.clone(),
            note: rule.note.clone(),
        }
    }
}
