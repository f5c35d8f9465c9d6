//! Tracks which topics have a partition with a new leader. No I/O, no clock.
//!
//! A partition that has lost its leader counts as unchanged: clients detect that themselves.

use std::collections::BTreeMap;

use quorate_protocol::{BrokerId, Term, TopicId};

/// For each topic, the number of the last change that gave one of its partitions a new leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaderChanges {
    /// The number of the last change; changes are counted from 1.
    number: u64,
    changed: BTreeMap<TopicId, u64>,
}

impl LeaderChanges {
    /// The number of the last change.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The topics that changed after the change with this number.
    pub(crate) fn since(&self, number: u64) -> impl Iterator<Item = TopicId> {
        let newer = self.changed.iter().filter(move |(_, at)| **at > number);
        newer.map(|(topic, _)| *topic)
    }
}

/// The leader of a partition, and the term in which it leads.
pub(crate) type PartitionLeader = (BrokerId, Term);

/// For each topic, the leaders of its partitions by partition number; `None` where none is known.
type LeadersByTopic = BTreeMap<TopicId, Vec<Option<PartitionLeader>>>;

/// Compares the leaders of all partitions with those known before.
#[derive(Debug, Default)]
pub(crate) struct LeaderComparison {
    leaders: LeadersByTopic,
    changes: LeaderChanges,
}

impl LeaderComparison {
    /// Takes the current leaders. Returns all changes so far if this update added one.
    pub(crate) fn update(&mut self, mut now: LeadersByTopic) -> Option<LeaderChanges> {
        // A partition without a leader keeps its last one: the same leader in the same term is no
        // change.
        for (id, leaders) in &mut now {
            let before = self.leaders.get(id).into_iter().flatten();
            for (leader, before) in leaders.iter_mut().zip(before) {
                *leader = leader.or(*before);
            }
        }
        let before = std::mem::replace(&mut self.leaders, now);
        let number = self.changes.number + 1;
        let differs = |(id, leaders): &(&TopicId, &Vec<Option<PartitionLeader>>)| {
            before.get(*id) != Some(*leaders)
        };
        let changed = self.leaders.iter().filter(differs);
        let changed: Vec<TopicId> = changed.map(|(id, _)| *id).collect();
        self.changes
            .changed
            .retain(|id, _| self.leaders.contains_key(id));
        if changed.is_empty() {
            return None;
        }
        let changed = changed.into_iter().map(|id| (id, number));
        self.changes.changed.extend(changed);
        self.changes.number = number;
        Some(self.changes.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaders(topics: &[(u128, u16, u64)]) -> LeadersByTopic {
        let topics = topics.iter().map(|(id, broker, term)| {
            let leader = (BrokerId::new(*broker), Term::new(*term));
            (TopicId::new(*id), vec![Some(leader)])
        });
        topics.collect()
    }

    fn since(changes: &LeaderChanges, number: u64) -> Vec<u128> {
        changes.since(number).map(TopicId::get).collect()
    }

    #[test]
    fn since_returns_only_topics_with_later_changes() {
        let mut comparison = LeaderComparison::default();
        let first = comparison.update(leaders(&[(1, 1, 1), (2, 1, 1)])).unwrap();
        assert_eq!(since(&first, 0), [1, 2]);
        assert_eq!(comparison.update(leaders(&[(1, 1, 1), (2, 1, 1)])), None);
        let second = comparison.update(leaders(&[(1, 1, 1), (2, 2, 2)])).unwrap();
        let third = comparison.update(leaders(&[(1, 3, 2), (2, 2, 2)])).unwrap();
        assert_eq!(since(&third, second.number()), [1]);
        assert_eq!(since(&third, first.number()), [1, 2]);
    }

    #[test]
    fn losing_and_regaining_a_leader_in_one_term_is_no_change() {
        let mut comparison = LeaderComparison::default();
        comparison.update(leaders(&[(1, 1, 1)])).unwrap();
        let leaderless = BTreeMap::from([(TopicId::new(1), vec![None])]);
        assert_eq!(comparison.update(leaderless.clone()), None);
        assert_eq!(comparison.update(leaders(&[(1, 1, 1)])), None);
        assert_eq!(comparison.update(leaderless), None);
        assert!(comparison.update(leaders(&[(1, 2, 2)])).is_some());
    }

    #[test]
    fn deleted_topic_is_no_change_and_is_forgotten() {
        let mut comparison = LeaderComparison::default();
        comparison.update(leaders(&[(1, 1, 1), (2, 1, 1)])).unwrap();
        assert_eq!(comparison.update(leaders(&[(2, 1, 1)])), None);
        let changes = comparison.update(leaders(&[(2, 1, 2)])).unwrap();
        assert_eq!(since(&changes, 0), [2]);
    }
}
