//! Decides which topics a client follows, and builds the updates about them.
//!
//! A connection follows the changes of at most 4,096 topic names, including deleted ones, and then
//! those of all topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::{Bounded, MetadataRequest, TopicId, TopologyUpdate};

use crate::metadata::describe::topic_info;
use crate::metadata::{Leaders, Topic, Topology, Watch};

/// Maximum topics in one update. Updates stay below the frame limit even if each topic is as large
/// as possible.
const TOPICS_PER_UPDATE: usize = 14;
/// Maximum deleted topics in one update.
const DELETED_PER_UPDATE: usize = 1024;
/// A client that has asked for more topics than this gets updates of all topics.
const NAMES_MAX: usize = 4096;
/// The pattern that matches every topic.
const ALL: &str = "*";

/// Adds the names and patterns of a metadata request to those whose updates a client gets.
pub(super) fn add_interest(interest: &mut Watch, request: &MetadataRequest) {
    if interest.texts().contains(ALL) {
        return;
    }
    for name in request.topics.iter() {
        interest.add(name.as_str());
    }
    if request.topics.is_empty() || interest.texts().len() > NAMES_MAX {
        interest.set(&BTreeSet::from([ALL]));
    }
}

/// The updates about these topics, as far as the client may see them. Those that `now` lacks were
/// deleted.
pub(super) fn updates(
    leaders: &Leaders,
    now: &Topology,
    topics: &BTreeSet<TopicId>,
    may_see: impl Fn(&Topic) -> bool,
) -> Vec<TopologyUpdate> {
    let (mut changed, mut gone) = (Vec::new(), Vec::new());
    for id in topics {
        match now.topic(*id) {
            Some(topic) if may_see(topic) => changed.push(Arc::clone(topic)),
            Some(_) => {}
            None => gone.push(*id),
        }
    }
    changed.sort_by(|left, right| left.name.cmp(&right.name));
    let update = |topics, deleted| update(leaders, now, topics, deleted);
    let changes = changed
        .chunks(TOPICS_PER_UPDATE)
        .map(|topics| update(topics, &[]));
    let deletions = gone
        .chunks(DELETED_PER_UPDATE)
        .map(|topics| update(&[], topics));
    changes.chain(deletions).collect()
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
    use quorate_protocol::{
        BrokerId, Kind, Limits, Message, PartitionId, PartitionInfo, Term, Text, TopicInfo,
        TopicSettings,
    };

    use super::*;
    use crate::metadata::Watchers;

    fn asking(names: &[String]) -> MetadataRequest {
        let topics = Bounded::clipped(names.iter().map(|name| Text::clipped(name)));
        MetadataRequest {
            topics,
            create: false,
        }
    }

    #[test]
    fn interest_grows_with_each_request_up_to_all_topics() {
        let mut interest = Watchers::default().watch(None);
        add_interest(&mut interest, &asking(&["a".to_owned()]));
        add_interest(&mut interest, &asking(&["b".to_owned()]));
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(interest.texts(), &both);
        add_interest(&mut interest, &asking(&[]));
        assert!(interest.texts().iter().eq([ALL]));
        add_interest(&mut interest, &asking(&["c".to_owned()]));
        assert!(interest.texts().iter().eq([ALL]));
    }

    #[test]
    fn interest_in_many_names_becomes_all_topics() {
        let mut interest = Watchers::default().watch(None);
        for page in 0..5 {
            let names: Vec<_> = (0..1024).map(|at| format!("{page}-{at}")).collect();
            add_interest(&mut interest, &asking(&names));
        }
        assert!(interest.texts().iter().eq([ALL]));
    }

    #[test]
    fn update_of_the_largest_topics_fits_its_frame() {
        let partition = PartitionInfo {
            partition: PartitionId::new(1_023),
            leader: Some(BrokerId::new(u16::MAX)),
            term: Term::new(u64::MAX),
            replicas: Bounded::clipped(std::iter::repeat_n(BrokerId::new(u16::MAX), 16)),
        };
        let topic = TopicInfo {
            name: Text::clipped(&"x".repeat(128)),
            id: TopicId::new(u128::MAX),
            epoch: u64::MAX,
            settings: TopicSettings::default(),
            partitions: Bounded::clipped(std::iter::repeat_n(partition, 1_024)),
        };
        let update = TopologyUpdate {
            epoch: u64::MAX,
            topics: Bounded::clipped(std::iter::repeat_n(topic, TOPICS_PER_UPDATE)),
            deleted: Bounded::empty(),
        };
        let limits = Limits {
            batch_bytes_max: 0,
            established: true,
        };
        let max = Kind::TOPOLOGY_UPDATE.body_len_max(&limits);
        assert!(update.to_frame().len() <= max as usize);
    }
}
