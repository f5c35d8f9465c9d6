//! Decides whether a round of a backup or of a mirror is complete, by comparing what the cluster
//! has with what the copy holds.

use std::collections::{BTreeMap, BTreeSet};

use quorate::copy::Inventory;
use quorate_protocol::quantity::counted;
use quorate_protocol::{Offset, TopicId, TopicPatterns, is_pattern, matches_pattern};

use crate::point::{Point, TopicPoint, TopicQuotaPoint};

/// What a cluster had when a round began.
#[derive(Clone, Debug, Default)]
pub struct Census {
    /// The feature level of the cluster.
    pub feature_level: u16,
    /// The quotas of topics, for which a [`Point`] has no field.
    pub(crate) topic_quotas: Vec<TopicQuotaPoint>,
    /// One sentence for each position of a group that is too large to be copied whole.
    pub(crate) cut_positions: Vec<String>,
    time_us: u64,
    topics: Vec<CountedTopic>,
    /// The partitions of hidden topics whose names are not known.
    unnamed_partitions: u64,
    patterns: Option<TopicPatterns>,
}

#[derive(Clone, Debug)]
struct CountedTopic {
    id: TopicId,
    name: String,
    is_hidden: bool,
    /// The end of each partition; 0 if it is not known.
    ends: Vec<Offset>,
}

/// What a copy lacks after a round. Its exit status, its lag and what may expire follow from this.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completeness {
    /// When the round began, by the clock of the cluster.
    pub time_us: u64,
    /// One sentence for each thing that the cluster has and the copy lacks.
    pub lacks: Vec<String>,
    /// One sentence for each range of offsets that was deleted before it was copied.
    pub missed: Vec<String>,
    /// The partitions that lack records. A name without a topic counts as one.
    pub incomplete_partitions: u64,
    /// The topics of the cluster that the copy does not hold, whether or not they were chosen.
    pub left_out: Vec<TopicId>,
    /// Whether the cluster has further topics, whose ids are not known.
    pub has_unnamed: bool,
}

impl Census {
    /// The topics of `inventory`, with the ends that `surveyed` has of them.
    pub(crate) fn of(
        inventory: &Inventory,
        surveyed: &Point,
        patterns: Option<TopicPatterns>,
    ) -> Self {
        let surveyed_topics = by_id(surveyed);
        let visible = inventory.topics.iter().map(|topic| {
            let known = surveyed_topics.get(&topic.id).into_iter();
            let partitions = known.flat_map(|topic| &topic.partitions);
            CountedTopic {
                id: topic.id,
                name: topic.name.clone(),
                is_hidden: false,
                ends: partitions.map(|partition| partition.end).collect(),
            }
        });
        let hidden = inventory.hidden.iter();
        let hidden = hidden.map(|(id, name, partitions)| CountedTopic {
            id: *id,
            name: name.clone(),
            is_hidden: true,
            ends: vec![Offset::ZERO; *partitions as usize],
        });
        Self {
            feature_level: inventory.feature_level,
            topic_quotas: Vec::new(),
            cut_positions: Vec::new(),
            time_us: surveyed.time_us,
            topics: visible.chain(hidden).collect(),
            unnamed_partitions: inventory.unnamed_partitions,
            patterns,
        }
    }

    /// Whether the cluster has a topic of this name, even a hidden one or one that was not chosen.
    #[must_use]
    pub fn has_topic(&self, name: &str) -> bool {
        self.topics.iter().any(|topic| topic.name == name)
    }

    /// Forgets the topics that were deleted during the round.
    pub(crate) fn retain(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.topics.retain(|topic| exists(topic.id));
    }

    fn patterns(&self) -> impl Iterator<Item = &String> {
        self.patterns.iter().flat_map(TopicPatterns::as_slice)
    }

    /// Whether a topic of which the name is not known could be a chosen one.
    fn may_choose_unnamed(&self) -> bool {
        let is_open = |pattern: &String| is_pattern(pattern) || !self.has_topic(pattern);
        self.patterns.is_none() || self.patterns().any(is_open)
    }
}

impl Completeness {
    /// Compares `census` with `held`, which has the topics of the copy as the round has left them.
    /// `reasons` has a sentence for topics that are not among them.
    #[must_use]
    pub fn of(census: &Census, held: &Point, reasons: &BTreeMap<TopicId, String>) -> Self {
        let mut result = Self {
            time_us: census.time_us,
            lacks: census.cut_positions.clone(),
            missed: held.missed(),
            has_unnamed: census.unnamed_partitions > 0,
            ..Self::default()
        };
        let copies = by_id(held);
        for topic in &census.topics {
            let CountedTopic { id, name, .. } = topic;
            if let Some(copy) = copies.get(id) {
                result.compare_partitions(topic, copy);
                continue;
            }
            result.left_out.push(*id);
            let mut chosen = census.patterns.iter();
            if chosen.all(|patterns| patterns.match_topic(name)) {
                let lack = match reasons.get(id) {
                    Some(reason) => reason.clone(),
                    None if topic.is_hidden => format!(
                        "{name} is hidden by an access rule; change the rule, or leave the topic out with --topics"
                    ),
                    None => format!("{name} is not in the copy"),
                };
                result.count(lack, topic.ends.len() as u64);
            }
        }
        for pattern in census.patterns() {
            let mut topics = census.topics.iter();
            if !topics.any(|topic| matches_pattern(pattern, &topic.name)) {
                result.count(format!("no topic matches {pattern} of --topics"), 1);
            }
        }
        if result.has_unnamed && census.may_choose_unnamed() {
            let lack = format!(
                "access rules hide topics with {}; `quorate acl list` shows the rules",
                counted(census.unnamed_partitions, "partition")
            );
            result.count(lack, census.unnamed_partitions);
        }
        result
    }

    /// Whether the copy has everything that the cluster had at [`Self::time_us`] and could still
    /// deliver.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.lacks.is_empty()
    }

    /// Whether the copy is complete, and the cluster has deleted nothing before it was copied.
    #[must_use]
    pub const fn is_lossless(&self) -> bool {
        self.is_complete() && self.missed.is_empty()
    }

    /// Notes something other than records that the copy lacks.
    pub fn add(&mut self, lack: String) {
        self.count(lack, 0);
    }

    fn count(&mut self, lack: String, partitions: u64) {
        self.lacks.push(lack);
        self.incomplete_partitions += partitions;
    }

    fn compare_partitions(&mut self, topic: &CountedTopic, copy: &TopicPoint) {
        for (number, end) in topic.ends.iter().enumerate() {
            let lack = match copy.partitions.get(number) {
                None => Some("missing".to_owned()),
                Some(held) => held.lack().or_else(|| {
                    (held.end < *end).then(|| {
                        format!("incomplete: it ends at {end}, and its copy at {}", held.end)
                    })
                }),
            };
            if let Some(lack) = lack {
                self.count(format!("{}/{number} is {lack}", topic.name), 1);
            }
        }
    }
}

/// The ids of all topics that `inventory` names.
pub(crate) fn ids_of(inventory: &Inventory) -> BTreeSet<TopicId> {
    let hidden = inventory.hidden.iter().map(|(id, ..)| *id);
    let visible = inventory.topics.iter().map(|topic| topic.id);
    visible.chain(hidden).collect()
}

fn by_id(point: &Point) -> BTreeMap<TopicId, &TopicPoint> {
    point.topics.iter().map(|topic| (topic.id, topic)).collect()
}

#[cfg(test)]
mod tests {
    use quorate_protocol::TopicSettings;

    use super::*;
    use crate::point::{Files, PartitionPoint};

    const ORDERS: TopicId = TopicId::new(1);
    const PAYROLL: TopicId = TopicId::new(2);

    /// `orders` ends at 5, and `payroll` is hidden.
    fn census(patterns: &[&str]) -> Census {
        let topic = |id, name: &str| CountedTopic {
            id,
            name: name.to_owned(),
            is_hidden: id == PAYROLL,
            ends: vec![Offset::new(5)],
        };
        Census {
            topics: vec![topic(ORDERS, "orders"), topic(PAYROLL, "payroll")],
            patterns: TopicPatterns::new(patterns.iter().copied()).ok(),
            ..Census::default()
        }
    }

    fn compare(census: &Census, id: TopicId, ends: &[u64]) -> Completeness {
        let partitions = ends.iter().map(|end| PartitionPoint {
            end: Offset::new(*end),
            ..PartitionPoint::default()
        });
        let held = Point {
            topics: vec![TopicPoint {
                name: "orders".to_owned(),
                growths: quorate_protocol::Growths::default(),
                id,
                replicas: 1,
                settings: TopicSettings::default(),
                partitions: partitions.collect(),
                files: Files::default(),
            }],
            ..Point::default()
        };
        Completeness::of(census, &held, &BTreeMap::new())
    }

    #[test]
    fn each_difference_to_the_cluster_is_named() {
        let earlier_orders = TopicId::new(3);
        let cases: [(&[&str], _, &[u64], _); 6] = [
            (&[], ORDERS, &[5], "payroll is hidden"),
            (&["*"], ORDERS, &[5], "payroll is hidden"),
            (&["orders", "payrol"], ORDERS, &[5], "matches payrol "),
            (&["orders"], ORDERS, &[4], "orders/0 is incomplete"),
            (&["orders"], ORDERS, &[], "orders/0 is missing"),
            (&["orders"], earlier_orders, &[5], "orders is not in"),
        ];
        for (patterns, id, ends, lack) in cases {
            let result = compare(&census(patterns), id, ends);
            assert_eq!((result.lacks.len(), result.incomplete_partitions), (1, 1));
            assert!(result.lacks[0].contains(lack), "{result:?}");
        }
    }

    #[test]
    fn topic_that_is_not_chosen_is_left_out_but_no_lack() {
        let result = compare(&census(&["orders"]), ORDERS, &[5]);
        assert!(result.is_lossless());
        assert_eq!(result.left_out, [PAYROLL]);
    }

    #[test]
    fn unnamed_topics_are_a_lack_if_they_could_be_chosen() {
        for (pattern, partitions) in [("orders", 0), ("ord*", 3)] {
            let mut census = census(&[pattern]);
            census.unnamed_partitions = 3;
            let result = compare(&census, ORDERS, &[5]);
            assert_eq!(result.incomplete_partitions, partitions);
            assert!(result.has_unnamed);
        }
    }
}
