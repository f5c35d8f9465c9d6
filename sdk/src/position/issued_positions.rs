//! Remembers which topic the offsets of [`Subscription::position`](crate::Subscription::position)
//! belong to: an application passes them back without the topic's id, possibly after the topic was
//! deleted and recreated.

use std::collections::BTreeMap;

use quorate_protocol::{Offset, PartitionId, TopicId};

/// Beyond this many topics, the position of the first by name is forgotten.
const TOPICS_MAX: usize = 1000;

/// The next offset of each partition.
type Offsets = BTreeMap<PartitionId, Offset>;

/// A position that a subscription has returned.
#[derive(Debug)]
pub(crate) struct IssuedPosition {
    pub(crate) topic: TopicId,
    pub(crate) next: Offsets,
    /// Whether the program has named the partitions of the subscription.
    pub(crate) has_chosen_partitions: bool,
}

/// The last position that a client returned for each topic name.
#[derive(Debug, Default)]
pub(crate) struct IssuedPositions {
    last: BTreeMap<String, IssuedPosition>,
}

impl IssuedPositions {
    pub(crate) fn note(&mut self, name: &str, position: IssuedPosition) {
        if let Some(last) = self.last.get_mut(name) {
            *last = position;
            return;
        }
        if self.last.len() >= TOPICS_MAX {
            self.last.pop_first();
        }
        self.last.insert(name.to_owned(), position);
    }

    /// The topic that these offsets were returned for. None if they are unknown, or if all are 0: a
    /// subscription from the first offset skips nothing, whatever the topic.
    pub(crate) fn topic_of(&self, name: &str, next: &Offsets) -> Option<TopicId> {
        let skips = next.values().any(|next| *next > Offset::ZERO);
        let last = self.find(name, next).filter(|_| skips);
        last.map(|position| position.topic)
    }

    /// Whether these offsets were returned by a subscription to partitions that the program named.
    pub(crate) fn is_of_chosen_partitions(&self, name: &str, next: &Offsets) -> bool {
        self.find(name, next)
            .is_some_and(|position| position.has_chosen_partitions)
    }

    fn find(&self, name: &str, next: &Offsets) -> Option<&IssuedPosition> {
        self.last
            .get(name)
            .filter(|position| position.next == *next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issued_offsets_are_recognized_with_their_topic() {
        let topic = TopicId::new(1);
        let at = |offset| BTreeMap::from([(PartitionId::new(0), Offset::new(offset))]);
        let position = |offset| IssuedPosition {
            topic,
            next: at(offset),
            has_chosen_partitions: false,
        };
        let mut issued = IssuedPositions::default();
        issued.note("orders", position(5));
        assert_eq!(issued.topic_of("orders", &at(5)), Some(topic));
        assert_eq!(issued.topic_of("other", &at(5)), None);
        assert_eq!(issued.topic_of("orders", &at(6)), None);
        issued.note("orders", position(0));
        assert_eq!(issued.topic_of("orders", &at(0)), None);
    }
}
