//! Decides whether a cluster is the standby of a source. A mirror writes nothing into another one.

use std::collections::{BTreeMap, BTreeSet};

use quorate::Client;
use quorate::copy::{CopyMark, CopyOf, TopicDefinition};
use quorate_protocol::{ClusterId, TopicId, TopicPatterns};

use crate::error::{Error, Result};

/// The topics of a cluster, and where they came from.
#[derive(Debug, Default)]
pub(super) struct ClusterTopics {
    id: Option<ClusterId>,
    /// The names of all topics, also of those that rules hide.
    pub(super) names: BTreeMap<TopicId, String>,
    /// Rules hide further topics, which the cluster does not name.
    has_unnamed: bool,
    pub(super) definitions: BTreeMap<String, TopicDefinition>,
    pub(super) copies: BTreeMap<String, CopyOf>,
    marks: BTreeMap<TopicId, CopyMark>,
    fenced: bool,
}

/// The topics of a target that are no read-only copies from the source.
#[derive(Debug)]
pub(super) struct OwnTopics {
    pub(super) visible: Vec<TopicDefinition>,
    /// Rules hide topics, which may be such ones.
    pub(super) has_hidden: bool,
}

impl OwnTopics {
    pub(super) const fn is_empty(&self) -> bool {
        self.visible.is_empty() && !self.has_hidden
    }
}

/// What a mirror knows beside the topics of both clusters.
#[derive(Debug, Default)]
pub(super) struct Pairing {
    pub(super) patterns: Option<TopicPatterns>,
    /// The operator has said that the target is the standby.
    pub(super) adopts: bool,
    /// The ids of the target's copies from the source, if the target was its standby in the last
    /// round. Nothing else relates a copy without a mark to a source whose topic was deleted.
    known: Option<BTreeSet<TopicId>>,
}

/// How far a standby may get the rules of its source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Standby {
    Passive,
    /// The source has taken over from it, and has not copied a topic back yet. Its rules may have
    /// changes that the source never got.
    Former,
    /// Neither cluster has a topic, so nothing shows which one is the source.
    Unproven,
    /// This copy was promoted, so the cluster may have clients.
    PartlyPromoted(String),
}

/// Why a cluster is not the standby, with a topic that shows it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoStandby {
    /// The source has a read-only copy of one of its topics.
    Reversed(String),
    TookOver(String),
    OtherTopics(Option<String>),
    /// As `OtherTopics`, and the source has nothing to copy.
    EmptySource,
}

impl ClusterTopics {
    pub(super) async fn of(client: &Client) -> Result<Self> {
        // In this order, so that a copy that another mirror creates meanwhile does not look like an
        // ordinary topic.
        let all = client.admin().inventory().await?;
        let listed = client.copies().list_with_marks().await?;
        let visible = all
            .topics
            .iter()
            .map(|topic| (topic.id, topic.name.clone()));
        let hidden = all.hidden.into_iter().map(|(id, name, _)| (id, name));
        let names = visible.chain(hidden).collect();
        let (topics, copies) = (all.topics.into_iter(), listed.copies.into_iter());
        Ok(Self {
            id: client.admin().cluster().await?.id,
            names,
            has_unnamed: all.unnamed_partitions > 0,
            definitions: topics.map(|topic| (topic.name.clone(), topic)).collect(),
            copies: copies.map(|copy| (copy.name.clone(), copy)).collect(),
            marks: listed.marks,
            fenced: listed.fenced,
        })
    }

    pub(super) const fn id(&self) -> Option<ClusterId> {
        self.id
    }

    pub(super) fn own_topics(&self, source: &Self) -> OwnTopics {
        let is_own = |name: &String| {
            let copy = self.copies.get(name);
            !copy.is_some_and(|copy| copy.read_only && self.is_from(copy, source))
        };
        let visible = self
            .definitions
            .values()
            .filter(|topic| is_own(&topic.name));
        let is_hidden = |name: &String| is_own(name) && !self.definitions.contains_key(name);
        OwnTopics {
            visible: visible.cloned().collect(),
            has_hidden: self.has_unnamed || self.names.values().any(is_hidden),
        }
    }

    fn is_empty(&self) -> bool {
        self.names.is_empty() && !self.has_unnamed
    }

    /// Whether one of this cluster's copies came from `origin`.
    fn is_from(&self, copy: &CopyOf, origin: &Self) -> bool {
        let mark = self.marks.get(&copy.id);
        let cluster = mark.and_then(|mark| mark.mirrored_from);
        origin.names.contains_key(&copy.source) || (cluster.is_some() && cluster == origin.id)
    }
}

impl Pairing {
    pub(super) fn new(patterns: Option<TopicPatterns>) -> Self {
        Self {
            patterns,
            ..Self::default()
        }
    }

    pub(super) fn chooses(&self, topic: &str) -> bool {
        self.patterns
            .iter()
            .all(|patterns| patterns.match_topic(topic))
    }

    /// Decides before each round, and remembers the copies of a standby for the next one.
    pub(super) fn check(
        &mut self,
        source: &ClusterTopics,
        target: &ClusterTopics,
    ) -> Result<Standby, NoStandby> {
        let known = self.known.take();
        let from_target = || {
            source
                .copies
                .values()
                .filter(|copy| source.is_from(copy, target))
        };
        if let Some(copy) = from_target().find(|copy| copy.read_only && self.chooses(&copy.name)) {
            return Err(NoStandby::Reversed(copy.name.clone()));
        }
        let is_own = |copy: &&CopyOf| {
            target.is_from(copy, source) || known.iter().any(|ids| ids.contains(&copy.id))
        };
        let own = || target.copies.values().filter(is_own);
        let is_failback = target.fenced && from_target().any(|copy| !copy.read_only);
        if !(own().any(|copy| copy.read_only) || target.is_empty() || is_failback) {
            // An adoption makes a promoted copy that is not chosen one of the target's own topics.
            if let Some(promoted) = own().find(|copy| !self.adopts || self.chooses(&copy.name)) {
                return Err(NoStandby::TookOver(promoted.name.clone()));
            }
            if known.is_none() && !source.names.values().any(|name| self.chooses(name)) {
                return Err(NoStandby::EmptySource);
            }
            if known.is_none() && !self.adopts {
                return Err(NoStandby::OtherTopics(target.names.values().min().cloned()));
            }
        }
        let promoted = target
            .copies
            .values()
            .find(|copy| !copy.read_only && is_own(copy) && self.chooses(&copy.name));
        let standby = match promoted {
            Some(copy) if !target.fenced => Standby::PartlyPromoted(copy.name.clone()),
            _ if source.is_empty() && target.is_empty() => {
                return Ok(Standby::Unproven);
            }
            _ if from_target().any(|copy| !copy.read_only) && !own().any(|copy| copy.read_only) => {
                Standby::Former
            }
            _ => Standby::Passive,
        };
        self.known = Some(own().map(|copy| copy.id).collect());
        Ok(standby)
    }
}

impl NoStandby {
    pub(super) fn into_error(self, source: &str, target: &str, target_options: &str) -> Error {
        let failback = format!(
            "for a failback, first fence {target} with `quorate cluster fence{target_options}`"
        );
        let (why, help) = match self {
            Self::Reversed(topic) => (
                format!("{topic} in {source} is a read-only copy from {target}"),
                format!(
                    "swap --from and --to, or stop this mirror; if {source} is to take over, promote its topics first"
                ),
            ),
            Self::TookOver(topic) => (
                format!("it has taken over, as its promoted copy {topic} shows"),
                format!(
                    "stop this mirror; to make {target} the standby again, delete its promoted topics"
                ),
            ),
            Self::EmptySource => (
                format!("it has topics of its own, and {source} has none to copy"),
                "check --from, --to and --topics".to_owned(),
            ),
            Self::OtherTopics(topic) => (
                format!(
                    "it has other topics{}, and no read-only copy from {source}",
                    topic
                        .map(|name| format!(" such as {name}"))
                        .unwrap_or_default()
                ),
                format!(
                    "check --from and --to; {failback}; if it is to be a standby beside its own topics, run one round with --once --adopt"
                ),
            ),
        };
        Error::refused(
            format!("{target} is not the standby of {source}: {why}"),
            help,
        )
    }
}

/// Whether some of these topics have a copy, and none of those is read-only.
pub(super) fn has_promoted_all<'a>(
    copies: impl IntoIterator<Item = &'a CopyOf>,
    sources: &BTreeSet<TopicId>,
) -> bool {
    let mut own = copies
        .into_iter()
        .filter(|copy| sources.contains(&copy.source))
        .peekable();
    own.peek().is_some() && own.all(|copy| !copy.read_only)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROD: u128 = 100;
    const OTHER: u128 = 200;
    const THIRD: u128 = 300;

    /// The id of a topic is the id of its cluster plus its letter. `a` is an ordinary topic. `A` is
    /// a read-only copy of the topic `a` of `origin`, and `A!` a promoted one.
    fn cluster(id: u128, origin: u128, topics: &str) -> ClusterTopics {
        let mut cluster = ClusterTopics {
            id: Some(ClusterId::new(id)),
            ..ClusterTopics::default()
        };
        for topic in topics.split_whitespace() {
            let name = topic[..1].to_lowercase();
            let id_in = |cluster| TopicId::new(cluster + u128::from(name.as_bytes()[0] - b'a'));
            cluster.names.insert(id_in(id), name.clone());
            if topic != name {
                cluster
                    .marks
                    .insert(id_in(id), CopyMark::new(1, Some(ClusterId::new(origin))));
                let copy = CopyOf {
                    name: name.clone(),
                    id: id_in(id),
                    source: id_in(origin),
                    read_only: !topic.ends_with('!'),
                };
                cluster.copies.insert(name.clone(), copy);
            }
        }
        cluster
    }

    fn pair(source: &str, target: &str) -> (ClusterTopics, ClusterTopics) {
        (cluster(PROD, OTHER, source), cluster(OTHER, PROD, target))
    }

    #[test]
    fn only_the_standby_of_the_source_is_accepted() {
        let a = || "a".to_owned();
        for (source, target, expected) in [
            ("a", "", Ok(Standby::Passive)),
            ("a", "A b", Ok(Standby::Passive)),
            ("", "A", Ok(Standby::Passive)),
            ("", "", Ok(Standby::Unproven)),
            ("a b", "A! B", Ok(Standby::PartlyPromoted(a()))),
            ("b", "A! B", Ok(Standby::PartlyPromoted(a()))),
            // Swapped arguments, before and after the first round.
            ("", "a", Err(NoStandby::EmptySource)),
            ("A", "a", Err(NoStandby::Reversed(a()))),
            ("A", "", Err(NoStandby::Reversed(a()))),
            // The old service during a failback.
            ("", "A!", Err(NoStandby::TookOver(a()))),
            ("A", "A!", Err(NoStandby::Reversed(a()))),
            ("A!", "a", Err(NoStandby::OtherTopics(Some(a())))),
        ] {
            let (from, to) = pair(source, target);
            assert_eq!(
                Pairing::default().check(&from, &to),
                expected,
                "{source} to {target}"
            );
        }
    }

    #[test]
    fn standby_of_another_cluster_needs_an_adoption() {
        let (source, target) = (cluster(PROD, 0, "a"), cluster(OTHER, THIRD, "A"));
        let mut pairing = Pairing::default();
        pairing.check(&source, &target).unwrap_err();
        pairing.adopts = true;
        assert_eq!(pairing.check(&source, &target), Ok(Standby::Passive));
        let (source, target) = pair("A", "a");
        pairing.check(&source, &target).unwrap_err();
    }

    #[test]
    fn adoption_lifts_no_other_guard() {
        for (source, target, expected) in [
            ("", "a", Err(NoStandby::EmptySource)),
            ("a", "A!", Err(NoStandby::TookOver("a".to_owned()))),
            ("", "", Ok(Standby::Unproven)),
        ] {
            let (source, target) = pair(source, target);
            let mut pairing = Pairing {
                adopts: true,
                ..Pairing::default()
            };
            assert_eq!(pairing.check(&source, &target), expected);
        }
    }

    #[test]
    fn fenced_cluster_is_the_standby_of_its_successor_only() {
        for (source, is_accepted) in [("A!", true), ("A", false), ("a", false), ("", false)] {
            let (source, mut target) = pair(source, "a");
            target.fenced = true;
            assert_eq!(
                Pairing::default().check(&source, &target).is_ok(),
                is_accepted
            );
        }
    }

    #[test]
    fn cluster_with_hidden_topics_is_not_empty() {
        let (source, mut target) = pair("a", "");
        target.has_unnamed = true;
        assert_eq!(
            Pairing::default().check(&source, &target),
            Err(NoStandby::OtherTopics(None))
        );
    }

    #[test]
    fn two_clusters_mirror_different_topics_to_each_other() {
        let (source, target) = pair("a B", "A b");
        let mut pairing = Pairing::new(TopicPatterns::new(["a"].into_iter()).ok());
        assert_eq!(pairing.check(&source, &target), Ok(Standby::Passive));
    }

    #[test]
    fn standby_without_marks_is_known_by_the_ids_of_topics() {
        let check = |pairing: &mut Pairing, source, target| {
            let (source, mut target) = pair(source, target);
            target.marks.clear();
            pairing.check(&source, &target)
        };
        let mut running = Pairing::default();
        assert_eq!(check(&mut running, "a", "A"), Ok(Standby::Passive));
        assert_eq!(check(&mut running, "", "A"), Ok(Standby::Passive));
        check(&mut running, "", "A!").unwrap_err();
        check(&mut Pairing::default(), "", "A").unwrap_err();
    }
}
