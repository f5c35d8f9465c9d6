//! Computes the updates that take a client from one topology to a later one.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::{
    Bounded, MetadataRequest, TopicId, TopologyUpdate, is_pattern, matches_pattern,
};

use crate::metadata::describe::topic_info;
use crate::metadata::{Leaders, Topic, Topology};

/// Maximum topics in one update. Updates stay below the frame limit even if each topic is as large
/// as possible.
const TOPICS_PER_UPDATE: usize = 16;
/// Maximum deleted topics in one update.
const DELETED_PER_UPDATE: usize = 1024;
/// A client that has asked for more topics than this gets updates of all topics.
const NAMES_MAX: usize = 4096;

/// The topics whose updates a client gets: those it has asked for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Interest {
    /// The topics with these names, whether they exist or not. `*` stands for any characters.
    Named(BTreeSet<String>),
    /// Every topic.
    All,
}

impl Interest {
    /// No topic.
    pub(super) const fn none() -> Self {
        Self::Named(BTreeSet::new())
    }

    /// Adds the topics of a metadata request.
    pub(super) fn add(&mut self, request: &MetadataRequest) {
        let Self::Named(names) = self else {
            return;
        };
        names.extend(request.topics.iter().map(|name| name.as_str().to_owned()));
        if request.topics.is_empty() || names.len() > NAMES_MAX {
            *self = Self::All;
        }
    }

    fn covers(&self, topic: &Topic) -> bool {
        match self {
            Self::Named(names) => {
                let name = topic.name.as_str();
                let mut patterns = names.iter().filter(|name| is_pattern(name));
                names.contains(name) || patterns.any(|pattern| matches_pattern(pattern, name))
            }
            Self::All => true,
        }
    }
}

/// The updates that take a client from `seen` to `now`, including topics that have become visible
/// to it.
pub(super) fn updates(
    interest: &Interest,
    leaders: &Leaders,
    (seen, now): (&Topology, &Topology),
    may_see: impl Fn(&Topology, &Topic) -> bool,
) -> Vec<TopologyUpdate> {
    let (mut changed, mut gone) = now.changes_since(seen);
    if !Arc::ptr_eq(seen.access_rules(), now.access_rules()) {
        let before: BTreeSet<_> = changed.iter().map(|topic| topic.id).collect();
        let others = now.topics().filter(|topic| !before.contains(&topic.id));
        changed.extend(others.filter(|topic| !may_see(seen, topic)).cloned());
    }
    changed.retain(|topic| interest.covers(topic) && may_see(now, topic));
    gone.retain(|id| seen.topic(*id).is_some_and(|topic| interest.covers(topic)));
    let update = |topics, deleted| update(leaders, now, topics, deleted);
    let changes = changed
        .chunks(TOPICS_PER_UPDATE)
        .map(|topics| update(topics, &[]));
    let deletions = gone
        .chunks(DELETED_PER_UPDATE)
        .map(|topics| update(&[], topics));
    changes.chain(deletions).collect()
}

/// The updates for topics whose leaders changed, for a client that was last sent `seen`.
pub(super) fn leader_updates(
    interest: &Interest,
    leaders: &Leaders,
    seen: &Topology,
    changed: impl Iterator<Item = TopicId>,
    may_see: impl Fn(&Topic) -> bool,
) -> Vec<TopologyUpdate> {
    let changed = changed.filter_map(|id| seen.topic(id));
    let changed: Vec<_> = changed
        .filter(|topic| interest.covers(topic) && may_see(topic))
        .cloned()
        .collect();
    changed
        .chunks(TOPICS_PER_UPDATE)
        .map(|topics| update(leaders, seen, topics, &[]))
        .collect()
}

fn update(
    leaders: &Leaders,
    now: &Topology,
    topics: &[Arc<Topic>],
    deleted: &[TopicId],
) -> TopologyUpdate {
    TopologyUpdate {
        epoch: now.epoch(),
        topics: Bounded::clipped(topics.iter().map(|topic| topic_info(topic, leaders))),
        deleted: Bounded::clipped(deleted.iter().copied()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Text;

    use super::*;

    fn asking(names: &[String]) -> MetadataRequest {
        let topics = Bounded::clipped(names.iter().map(|name| Text::clipped(name)));
        MetadataRequest {
            topics,
            create: false,
        }
    }

    #[test]
    fn interest_grows_with_each_request_up_to_all_topics() {
        let mut interest = Interest::none();
        interest.add(&asking(&["a".to_owned()]));
        interest.add(&asking(&["b".to_owned()]));
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(interest, Interest::Named(both));
        interest.add(&asking(&[]));
        assert_eq!(interest, Interest::All);
        interest.add(&asking(&["c".to_owned()]));
        assert_eq!(interest, Interest::All);
    }

    #[test]
    fn interest_in_many_names_becomes_all_topics() {
        let mut interest = Interest::none();
        for page in 0..5 {
            let names: Vec<_> = (0..1024).map(|at| format!("{page}-{at}")).collect();
            interest.add(&asking(&names));
        }
        assert_eq!(interest, Interest::All);
    }
}
