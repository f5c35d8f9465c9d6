//! Decides the next step that moves a Raft group's membership towards its plan.
//!
//! Depends only on the applied membership and the replicas' progress, so any leader can continue at
//! any point. New voters join before old ones leave.

use std::collections::BTreeSet;

use quorate_protocol::ReplicaId;

use crate::replication::{Change, Membership};

/// How often a damaged new replica returns the leadership to an old one. A broker that lacks the
/// alarm hands it over again each time, and the move would never end.
const RETURNS_MAX: u32 = 3;

/// The planned members of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TargetMembers {
    /// The planned voters, the preferred leader first.
    pub(crate) voters: Vec<ReplicaId>,
    /// The planned learners.
    pub(crate) learners: Vec<ReplicaId>,
}

/// A group as its leader sees it.
#[derive(Debug)]
pub(crate) struct GroupView<'a> {
    /// The leader's replica.
    pub(crate) own: ReplicaId,
    /// The applied members.
    pub(crate) membership: &'a Membership,
    /// The members that keep up with the log.
    pub(crate) caught_up: &'a BTreeSet<ReplicaId>,
    /// The replicas that the plan adds, and that are known to be damaged.
    pub(crate) damaged: &'a BTreeSet<ReplicaId>,
    /// How often the leader's replica has returned the leadership because it is damaged.
    pub(crate) returned: u32,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// The members are the planned ones.
    Done,
    /// A joint change is in progress, or a learner has not caught up.
    Wait,
    /// Make these changes. The leader remains a voter.
    Change(Vec<Change>),
    /// Transfer the leadership to a voter that stays.
    Transfer(ReplicaId),
}

/// Returns the next step towards `target`.
pub(crate) fn next_step(target: &TargetMembers, group: &GroupView<'_>) -> Step {
    let members = group.membership;
    if members.joint() {
        return Step::Wait;
    }
    if let Some(missing) = missing(target, members) {
        return Step::Change(vec![Change::Learner(missing)]);
    }
    // A damaged new replica must not replace an old one, which may be the only intact copy. It
    // returns the leadership and becomes a learner again, so that it can be rebuilt.
    let is_old = |id: &&ReplicaId| !target.voters.contains(id) && group.caught_up.contains(id);
    if group.damaged.contains(&group.own)
        && group.returned < RETURNS_MAX
        && let Some(old) = members.voters.iter().find(is_old)
    {
        return Step::Transfer(*old);
    }
    let is_fit = |id: &ReplicaId| group.caught_up.contains(id) && !group.damaged.contains(id);
    let mut learners = target
        .voters
        .iter()
        .filter(|id| !members.voters.contains(id));
    if !learners.all(is_fit) {
        return Step::Wait;
    }
    let leader_stays = target.voters.contains(&group.own);
    if !leader_stays && let Some(next) = successor(target, group) {
        if group.damaged.contains(&next) {
            return Step::Change(vec![Change::Learner(next)]);
        }
        return Step::Transfer(next);
    }
    let changes = remaining(target, members, group.own);
    if !changes.is_empty() {
        return Step::Change(changes);
    }
    // A leader that must leave waits here until another voter has caught up.
    if leader_stays { Step::Done } else { Step::Wait }
}

/// The first planned replica that is not a member yet.
fn missing(target: &TargetMembers, members: &Membership) -> Option<ReplicaId> {
    let wanted = target.voters.iter().chain(&target.learners);
    wanted
        .copied()
        .find(|id| !members.voters.contains(id) && !members.learners.contains(id))
}

/// A caught-up voter that stays, to replace a leader that must leave.
fn successor(target: &TargetMembers, group: &GroupView<'_>) -> Option<ReplicaId> {
    let voters = &group.membership.voters;
    target
        .voters
        .iter()
        .copied()
        .find(|id| voters.contains(id) && group.caught_up.contains(id))
}

/// All remaining changes except those of the leader's own replica.
fn remaining(target: &TargetMembers, members: &Membership, own: ReplicaId) -> Vec<Change> {
    let promoted = target
        .voters
        .iter()
        .filter(|id| !members.voters.contains(id));
    let demoted = target
        .learners
        .iter()
        .filter(|id| **id != own && members.voters.contains(id));
    let removed =
        members.voters.iter().chain(&members.learners).filter(|id| {
            **id != own && !target.voters.contains(id) && !target.learners.contains(id)
        });
    promoted
        .map(|id| Change::Voter(*id))
        .chain(demoted.map(|id| Change::Learner(*id)))
        .chain(removed.map(|id| Change::Remove(*id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ids(raw: &[u64]) -> Vec<ReplicaId> {
        raw.iter().copied().map(ReplicaId::new).collect()
    }

    fn to(voters: &[u64]) -> TargetMembers {
        TargetMembers {
            voters: ids(voters),
            learners: Vec::new(),
        }
    }

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        Membership {
            learners: ids(learners),
            ..Membership::of(&ids(voters))
        }
    }

    fn step(target: &TargetMembers, membership: &Membership, own: u64, caught_up: &[u64]) -> Step {
        next_step(
            target,
            &GroupView {
                own: ReplicaId::new(own),
                membership,
                caught_up: &ids(caught_up).into_iter().collect(),
                damaged: &BTreeSet::new(),
                returned: 0,
            },
        )
    }

    #[test]
    fn damaged_new_replica_does_not_replace_the_old_one() {
        let [old, new] = [1, 2].map(ReplicaId::new);
        let step = |own, membership: Membership| {
            let group = GroupView {
                own,
                membership: &membership,
                caught_up: &[old, new].into(),
                damaged: &[new].into(),
                returned: 0,
            };
            next_step(&to(&[2]), &group)
        };
        assert_eq!(step(new, members(&[1, 2], &[])), Step::Transfer(old));
        let demoted = Step::Change(vec![Change::Learner(new)]);
        assert_eq!(step(old, members(&[1, 2], &[])), demoted);
        assert_eq!(step(old, members(&[1], &[2])), Step::Wait);
        assert_eq!(step(new, members(&[2], &[])), Step::Done);
    }

    #[test]
    fn damaged_new_replica_returns_the_leadership_only_so_often() {
        let [old, new] = [1, 2].map(ReplicaId::new);
        let step = |returned| {
            let group = GroupView {
                own: new,
                membership: &members(&[1, 2], &[]),
                caught_up: &[old, new].into(),
                damaged: &[new].into(),
                returned,
            };
            next_step(&to(&[2]), &group)
        };
        assert_eq!(step(RETURNS_MAX - 1), Step::Transfer(old));
        assert_eq!(step(RETURNS_MAX), Step::Change(vec![Change::Remove(old)]));
    }

    #[test]
    fn new_replica_learns_before_it_replaces_a_voter() {
        let target = to(&[1, 2, 4]);
        let learner = Step::Change(vec![Change::Learner(ReplicaId::new(4))]);
        assert_eq!(
            step(&target, &members(&[1, 2, 3], &[]), 1, &[1, 2, 3]),
            learner
        );
        let learning = members(&[1, 2, 3], &[4]);
        assert_eq!(step(&target, &learning, 1, &[1, 2, 3]), Step::Wait);
        let both = vec![
            Change::Voter(ReplicaId::new(4)),
            Change::Remove(ReplicaId::new(3)),
        ];
        assert_eq!(
            step(&target, &learning, 1, &[1, 2, 3, 4]),
            Step::Change(both)
        );
        assert_eq!(
            step(&target, &members(&[1, 2, 4], &[]), 1, &[1]),
            Step::Done
        );
    }

    #[test]
    fn leaving_leader_transfers_leadership_first() {
        let learning = members(&[1, 2, 3], &[4]);
        let next = step(&to(&[4, 2, 3]), &learning, 1, &[1, 2, 3, 4]);
        assert_eq!(next, Step::Transfer(ReplicaId::new(2)));
    }

    #[test]
    fn single_replica_moves_by_way_of_two_voters() {
        let target = to(&[2]);
        let promote = Step::Change(vec![Change::Voter(ReplicaId::new(2))]);
        assert_eq!(step(&target, &members(&[1], &[2]), 1, &[1, 2]), promote);
        let two = members(&[1, 2], &[]);
        assert_eq!(
            step(&target, &two, 1, &[1, 2]),
            Step::Transfer(ReplicaId::new(2))
        );
        let remove = Step::Change(vec![Change::Remove(ReplicaId::new(1))]);
        assert_eq!(step(&target, &two, 2, &[2]), remove);
    }

    #[test]
    fn no_step_is_taken_during_a_joint_change() {
        let joint = Membership {
            outgoing: ids(&[1, 2, 3]),
            ..members(&[1, 2, 4], &[])
        };
        assert_eq!(step(&to(&[1, 2, 5]), &joint, 1, &[]), Step::Wait);
    }

    /// Applies a step as Raft would, and sets the leader that follows from it.
    fn apply(step: &Step, members: &mut Membership, leader: &mut u64) {
        match step {
            Step::Done | Step::Wait => {}
            Step::Transfer(next) => {
                assert!(members.voters.contains(next), "only a voter leads");
                *leader = next.get();
            }
            Step::Change(changes) => {
                for change in changes {
                    let id = change.replica();
                    members.voters.retain(|voter| *voter != id);
                    members.learners.retain(|learner| *learner != id);
                    match change {
                        Change::Voter(_) => members.voters.push(id),
                        Change::Learner(_) => members.learners.push(id),
                        Change::Remove(_) => {}
                    }
                }
            }
        }
    }

    proptest! {
        /// Leaders and plans change at any point. The steps must still come to an end; the number
        /// of voters must never drop below both the initial and the planned number, and each voter
        /// must have been a learner first.
        #[test]
        fn any_plan_completes_under_changing_leaders(
            start in 1u64..6,
            wanted in proptest::collection::btree_set(1u64..12, 1..6),
            revised in proptest::option::of(proptest::collection::btree_set(1u64..12, 1..6)),
            elections in proptest::collection::vec((0usize..40, 0usize..8), 0..6),
            revise_at in 0usize..10,
        ) {
            let mut membership = members(&(1..=start).collect::<Vec<_>>(), &[]);
            let mut target = to(&wanted.iter().copied().collect::<Vec<_>>());
            let mut leader = 1;
            let mut fewest = membership.voters.len().min(target.voters.len());
            let mut done = false;
            for round in 0..60 {
                if round == revise_at && let Some(revised) = &revised {
                    target = to(&revised.iter().copied().collect::<Vec<_>>());
                    fewest = fewest.min(target.voters.len());
                }
                for (at, pick) in &elections {
                    if *at == round {
                        leader = membership.voters[pick % membership.voters.len()].get();
                    }
                }
                let all: Vec<_> = membership.voters.iter().chain(&membership.learners).map(|id| id.get()).collect();
                let before = membership.clone();
                let next = step(&target, &membership, leader, &all);
                apply(&next, &mut membership, &mut leader);
                prop_assert!(membership.voters.contains(&ReplicaId::new(leader)), "the leader votes");
                prop_assert!(membership.voters.len() >= fewest, "{before:?} -> {membership:?}");
                for voter in &membership.voters {
                    prop_assert!(before.voters.contains(voter) || before.learners.contains(voter));
                }
                done = next == Step::Done;
            }
            prop_assert!(done, "{membership:?} for {target:?}");
            let voters: BTreeSet<_> = membership.voters.iter().copied().collect();
            prop_assert_eq!(voters, target.voters.iter().copied().collect::<BTreeSet<_>>());
            prop_assert!(membership.learners.is_empty());
        }
    }
}
