//! Tracks which topics have a partition with a new leader. No I/O, no clock.
//!
//! A partition that has lost its leader counts as unchanged: clients detect that themselves.

use std::collections::BTreeMap;

use quorate_protocol::{BrokerId, GroupId, Term, TopicId};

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

/// Compares the leaders of partitions with those known before.
#[derive(Debug, Default)]
pub(crate) struct LeaderComparison {
    /// The topic of each Raft group, and its last known leader.
    groups: BTreeMap<GroupId, (TopicId, Option<PartitionLeader>)>,
    changes: LeaderChanges,
}

impl LeaderComparison {
    /// Takes the Raft groups of a topic, and returns the new ones.
    pub(crate) fn add_groups(
        &mut self,
        topic: TopicId,
        groups: impl Iterator<Item = GroupId>,
    ) -> Vec<GroupId> {
        let new: Vec<_> = groups
            .filter(|group| !self.groups.contains_key(group))
            .collect();
        self.groups
            .extend(new.iter().map(|group| (*group, (topic, None))));
        new
    }

    pub(crate) fn remove_topics(&mut self, topics: &[TopicId]) {
        if !topics.is_empty() {
            self.groups.retain(|_, (topic, _)| !topics.contains(topic));
            self.changes
                .changed
                .retain(|topic, _| !topics.contains(topic));
        }
    }

    /// Takes the current leaders of some groups. Returns all changes so far if this update added one.
    pub(crate) fn update(
        &mut self,
        leaders: impl Iterator<Item = (GroupId, PartitionLeader)>,
    ) -> Option<LeaderChanges> {
        let number = self.changes.number + 1;
        for (group, leader) in leaders {
            if let Some((topic, known)) = self.groups.get_mut(&group)
                && known.replace(leader) != Some(leader)
            {
                self.changes.changed.insert(*topic, number);
                self.changes.number = number;
            }
        }
        (self.changes.number == number).then(|| self.changes.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topics 1 and 2, each with the group of the same number.
    fn comparison() -> LeaderComparison {
        let mut comparison = LeaderComparison::default();
        for id in [1, 2] {
            let groups = [GroupId::new(id)];
            let mut add = || comparison.add_groups(TopicId::new(id.into()), groups.into_iter());
            assert_eq!(add(), groups);
            assert_eq!(add(), []);
        }
        comparison
    }

    fn leaders(groups: &[(u32, u16, u64)]) -> impl Iterator<Item = (GroupId, PartitionLeader)> {
        groups.iter().map(|(id, broker, term)| {
            (
                GroupId::new(*id),
                (BrokerId::new(*broker), Term::new(*term)),
            )
        })
    }

    fn since(changes: &LeaderChanges, number: u64) -> Vec<u128> {
        changes.since(number).map(TopicId::get).collect()
    }

    #[test]
    fn since_returns_only_topics_with_later_changes() {
        let mut comparison = comparison();
        let first = comparison.update(leaders(&[(1, 1, 1), (2, 1, 1)])).unwrap();
        assert_eq!(since(&first, 0), [1, 2]);
        let second = comparison.update(leaders(&[(1, 1, 1), (2, 2, 2)])).unwrap();
        let third = comparison.update(leaders(&[(1, 3, 2)])).unwrap();
        assert_eq!(since(&third, second.number()), [1]);
        assert_eq!(since(&third, first.number()), [1, 2]);
    }

    #[test]
    fn losing_and_regaining_a_leader_in_one_term_is_no_change() {
        let mut comparison = comparison();
        comparison.update(leaders(&[(1, 1, 1)])).unwrap();
        assert_eq!(comparison.update(leaders(&[])), None);
        assert_eq!(comparison.update(leaders(&[(1, 1, 1)])), None);
        assert!(comparison.update(leaders(&[(1, 1, 2)])).is_some());
    }

    #[test]
    fn deleted_topic_is_no_change_and_is_forgotten() {
        let mut comparison = comparison();
        comparison.update(leaders(&[(1, 1, 1), (2, 1, 1)])).unwrap();
        comparison.remove_topics(&[TopicId::new(1)]);
        assert_eq!(comparison.update(leaders(&[(1, 2, 2), (2, 1, 1)])), None);
        let changes = comparison.update(leaders(&[(2, 1, 2)])).unwrap();
        assert_eq!(since(&changes, 0), [2]);
    }
}
