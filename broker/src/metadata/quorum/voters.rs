//! Keeps the right number of voters in group 0. Every broker has a replica of it, at least as a
//! learner.
//!
//! [`next_step`] decides; [`maintain_voters`] carries the steps out on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::ReplicaId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::quorum::voter_choice::{Absences, VoterChoice};
use crate::replication::{Change, Inspection, Membership, RaftRole};

/// Interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The shorter interval after a membership change, and the number of checks that use it.
const QUICK_INTERVAL: Duration = Duration::from_millis(50);
const QUICK_CHECKS: u32 = 20;
/// How long the first start of a broker waits for the voters.
const VOTERS_TIME_MAX: Duration = Duration::from_secs(5);
/// The lag in entries up to which a replica counts as current.
const LAG_MAX: u64 = 64;

/// The replication state of a replica of group 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncState {
    /// The replica is active, and its lag is small.
    Current,
    /// The replica lags, or has not responded for a while.
    Behind,
}

/// The next membership change of group 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VoterStep {
    /// Changes members.
    Change(Vec<Change>),
    /// Transfers the leadership, because the leader's own replica must leave.
    Transfer(ReplicaId),
}

/// The next step, if one is needed. `wanted`: the replicas that belong in group 0.
fn next_step(
    membership: &Membership,
    leader: ReplicaId,
    wanted: &BTreeMap<ReplicaId, SyncState>,
    choice: &VoterChoice,
) -> Option<VoterStep> {
    if membership.joint() || wanted.is_empty() {
        return None;
    }
    let stays = |replica: &&ReplicaId| wanted.contains_key(*replica);
    if let Some(missing) = wanted
        .keys()
        .find(|replica| !membership.contains(**replica))
    {
        return Some(change(vec![Change::Learner(*missing)]));
    }
    if let Some(gone) = membership.learners.iter().find(|replica| !stays(replica)) {
        return Some(change(vec![Change::Remove(*gone)]));
    }
    let remaining = membership.voters.iter().filter(stays).count();
    let target = choice.count(wanted.len());
    let gone = membership.voters.iter().find(|replica| !stays(replica));
    let current = |replica: &&ReplicaId| wanted.get(*replica) == Some(&SyncState::Current);
    let beside = |replica: &&ReplicaId| choice.voters_beside(**replica, membership);
    let next = membership
        .learners
        .iter()
        .filter(current)
        .min_by_key(beside)
        .copied();
    if gone == Some(&leader) {
        let successor = membership.voters.iter().find(current).copied();
        let voter = || next.map(|next| change(vec![Change::Voter(next)]));
        return successor.map(VoterStep::Transfer).or_else(voter);
    }
    if remaining < target {
        // The new voter joins in the same step, so that the number of voters never drops.
        let go = gone.copied().map(Change::Remove);
        let steps = [Some(Change::Voter(next?)), go];
        return Some(change(steps.into_iter().flatten().collect()));
    }
    if let Some(gone) = gone {
        return Some(change(vec![Change::Remove(*gone)]));
    }
    if remaining > target {
        let spare = membership.voters.iter().filter(|voter| **voter != leader);
        let spare = spare.max_by_key(|voter| (choice.lost.contains(voter), beside(voter)))?;
        return Some(change(vec![Change::Learner(*spare)]));
    }
    choice
        .exchange(membership, leader, |replica| current(&&replica))
        .map(change)
}

fn change(changes: Vec<Change>) -> VoterStep {
    VoterStep::Change(changes)
}

/// Checks the members of group 0 until the broker stops: often after the brokers have changed,
/// because a new member takes several steps to become a voter.
pub(crate) async fn maintain_voters(
    proposer: Arc<Proposer>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
) {
    let mut topology = proposer.directory().applied.topology.subscribe();
    let checks = async {
        let mut known = Arc::clone(&topology.borrow());
        let mut quick_checks = 0u32;
        let mut absences = Absences::default();
        loop {
            let pause = if quick_checks > 0 {
                QUICK_INTERVAL
            } else {
                INTERVAL
            };
            quick_checks = quick_checks.saturating_sub(1);
            let changed = topology.wait_for(|topology| {
                topology.brokers != known.brokers || topology.zones != known.zones
            });
            if let Ok(Ok(topology)) = timeout(pause, changed).await {
                known = Arc::clone(&topology);
                quick_checks = QUICK_CHECKS;
            }
            check_membership(&proposer, &mut absences, clock.monotonic()).await;
        }
    };
    stop.run_until_cancelled(checks).await;
}

/// Waits a short time until the brokers that have started have been promoted to voters where
/// intended. So the metadata is on several disks when a broker that has joined is ready. Cancel
/// safe.
pub(crate) async fn wait_for_voters(proposer: &Proposer) {
    let complete = async {
        while let Some(inspection) = proposer.group().inspect().await {
            let topology = Arc::clone(&proposer.directory().applied.topology.borrow());
            let started = topology
                .brokers()
                .values()
                .filter(|broker| broker.has_registered());
            let choice = VoterChoice {
                zones: topology.zone_layout(),
                ..VoterChoice::default()
            };
            if !inspection.membership.joint()
                && inspection.membership.voters.len() >= choice.count(started.count())
            {
                return;
            }
            tokio::time::sleep(QUICK_INTERVAL).await;
        }
    };
    drop(timeout(VOTERS_TIME_MAX, complete).await);
}

async fn check_membership(proposer: &Proposer, absences: &mut Absences, time: Duration) {
    let group = proposer.group();
    if group.status().role != RaftRole::Leader {
        *absences = Absences::default();
        return;
    }
    let Some(inspection) = group.inspect().await.filter(|inspection| inspection.ready) else {
        return;
    };
    let wanted = wanted(proposer, &inspection);
    let leader = group.status().leader;
    let behind = wanted
        .iter()
        .filter(|(id, state)| **state == SyncState::Behind && Some(**id) != leader);
    let lost = absences.update(behind.map(|(id, _)| *id), time);
    let choice = choice(proposer, &wanted, lost);
    let Some(step) =
        leader.and_then(|leader| next_step(&inspection.membership, leader, &wanted, &choice))
    else {
        return;
    };
    tracing::info!(?step, "changing the members of the metadata group");
    match step {
        VoterStep::Transfer(to) => group.transfer(to),
        VoterStep::Change(changes) => {
            if let Err(failure) = group.change(changes).await {
                tracing::warn!(%failure, "could not change the members of the metadata group; will retry");
            }
        }
    }
}

/// The replicas that belong in group 0: those of all brokers except the ones that are being removed
/// and have no partitions left. These leave group 0 before they leave the cluster, so that each of
/// them can be replaced as a voter first.
fn wanted(proposer: &Proposer, inspection: &Inspection) -> BTreeMap<ReplicaId, SyncState> {
    let directory = proposer.directory();
    let topology = directory.applied.topology.borrow().clone();
    let holders = directory.holders().into_iter();
    holders
        .filter(|(_, broker)| !topology.has_left_all_partitions(*broker))
        .map(|(replica, _)| (replica, sync_state(replica, inspection)))
        .collect()
}

fn choice(
    proposer: &Proposer,
    wanted: &BTreeMap<ReplicaId, SyncState>,
    lost: BTreeSet<ReplicaId>,
) -> VoterChoice {
    let directory = proposer.directory();
    let holders = directory.holders().into_iter();
    VoterChoice {
        zones: directory.applied.topology.borrow().zone_layout(),
        brokers: holders.filter(|(id, _)| wanted.contains_key(id)).collect(),
        lost,
    }
}

fn sync_state(replica: ReplicaId, inspection: &Inspection) -> SyncState {
    let mut progress = inspection.progress.iter();
    let known = progress.find(|progress| progress.replica == replica);
    let current = known.is_some_and(|progress| {
        let lag = inspection.last.get().saturating_sub(progress.matched.get());
        progress.active && !progress.snapshot && lag <= LAG_MAX
    });
    if current {
        SyncState::Current
    } else {
        SyncState::Behind
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_protocol::BrokerId;

    use super::*;
    use crate::metadata::state::origin::voters_wanted;
    use crate::metadata::tests::zones::layout;

    fn ids(raw: &[u64]) -> Vec<ReplicaId> {
        raw.iter().copied().map(ReplicaId::new).collect()
    }

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        Membership {
            voters: ids(voters),
            learners: ids(learners),
            ..Membership::default()
        }
    }

    fn wanted(current: &[u64], behind: &[u64]) -> BTreeMap<ReplicaId, SyncState> {
        let current = ids(current).into_iter().map(|id| (id, SyncState::Current));
        let behind = ids(behind).into_iter().map(|id| (id, SyncState::Behind));
        current.chain(behind).collect()
    }

    fn step(now: &Membership, wanted: &BTreeMap<ReplicaId, SyncState>) -> Option<VoterStep> {
        next_step(now, ReplicaId::new(1), wanted, &VoterChoice::default())
    }

    fn changes(changes: &[Change]) -> Option<VoterStep> {
        Some(VoterStep::Change(changes.to_vec()))
    }

    fn apply(now: &mut Membership, changes: &[Change]) {
        for change in changes {
            let (Change::Voter(id) | Change::Learner(id) | Change::Remove(id)) = *change;
            now.voters.retain(|held| *held != id);
            now.learners.retain(|held| *held != id);
            match change {
                Change::Voter(_) => now.voters.push(id),
                Change::Learner(_) => now.learners.push(id),
                Change::Remove(_) => {}
            }
        }
    }

    #[test]
    fn new_broker_votes_only_after_it_has_caught_up() {
        let one = members(&[1], &[]);
        let learn = changes(&[Change::Learner(ReplicaId::new(70_000))]);
        assert_eq!(step(&one, &wanted(&[1], &[70_000])), learn);
        let two = members(&[1], &[70_000]);
        assert_eq!(step(&two, &wanted(&[1], &[70_000])), None);
        let vote = changes(&[Change::Voter(ReplicaId::new(70_000))]);
        assert_eq!(step(&two, &wanted(&[1, 70_000], &[])), vote);
    }

    #[test]
    fn voter_is_replaced_in_a_single_step() {
        let now = members(&[1, 2, 3], &[70_000]);
        assert_eq!(step(&now, &wanted(&[1, 2], &[70_000])), None);
        let swap = changes(&[
            Change::Voter(ReplicaId::new(70_000)),
            Change::Remove(ReplicaId::new(3)),
        ]);
        assert_eq!(step(&now, &wanted(&[1, 2, 70_000], &[])), swap);
    }

    #[test]
    fn leaving_leader_transfers_leadership_first() {
        let now = members(&[1, 2, 3], &[4]);
        let wanted = wanted(&[3, 4], &[2]);
        assert_eq!(
            step(&now, &wanted),
            Some(VoterStep::Transfer(ReplicaId::new(3)))
        );
    }

    #[test]
    fn no_step_is_taken_during_a_joint_change() {
        let mut now = members(&[1, 2], &[]);
        now.outgoing = ids(&[1]);
        assert_eq!(step(&now, &wanted(&[1, 2, 3], &[])), None);
    }

    proptest! {
        #[test]
        fn voters_end_spread_over_the_zones(zones in "[abcd]{3,10}", first in 1usize..6) {
            let brokers = (1u16..).take(zones.len()).map(|id| (ReplicaId::new(id.into()), BrokerId::new(id)));
            let choice = VoterChoice { zones: layout(&zones), brokers: brokers.collect(), lost: BTreeSet::new() };
            let all: Vec<_> = (1u64..).take(zones.len()).collect();
            let (voters, learners) = all.split_at(first.min(all.len()));
            let (mut now, wanted) = (members(voters, learners), wanted(&all, &[]));
            let mut steps = 0;
            while let Some(step) = next_step(&now, ReplicaId::new(1), &wanted, &choice) {
                let VoterStep::Change(changes) = step else { panic!("{step:?}") };
                apply(&mut now, &changes);
                steps += 1;
                prop_assert!(steps < 12, "no end: {now:?}");
            }
            let brokers: Vec<_> = now.voters.iter().map(|id| choice.brokers[id]).collect();
            prop_assert!(!choice.zones.violates(&brokers), "{now:?}");
            if zones.chars().collect::<BTreeSet<_>>().len() > 2 {
                prop_assert!(2 * choice.zones.largest_share(&brokers) < brokers.len(), "{now:?}");
            }
        }

        #[test]
        fn metadata_group_always_ends_with_the_wanted_voters(
            voters in proptest::collection::btree_set(1u64..9, 1..6),
            learners in proptest::collection::btree_set(9u64..14, 0..4),
            brokers in proptest::collection::btree_set(1u64..14, 1..9),
        ) {
            let voters: Vec<_> = voters.into_iter().collect();
            let learners: Vec<_> = learners.into_iter().collect();
            let mut now = members(&voters, &learners);
            let brokers: Vec<_> = brokers.into_iter().collect();
            let wanted = wanted(&brokers, &[]);
            let mut leader = now.voters[0];
            let mut steps = 0;
            while let Some(step) = next_step(&now, leader, &wanted, &VoterChoice::default()) {
                match step {
                    VoterStep::Change(changes) => {
                        apply(&mut now, &changes);
                        prop_assert!(now.voters.contains(&leader));
                    }
                    VoterStep::Transfer(to) => leader = to,
                }
                steps += 1;
                prop_assert!(steps < 60, "no end: {now:?}");
            }
            prop_assert_eq!(now.voters.len(), voters_wanted(wanted.len()), "{:?}", now);
            prop_assert_eq!(now.voters.len() + now.learners.len(), wanted.len());
            prop_assert!(now.voters.iter().all(|voter| wanted.contains_key(voter)));
        }
    }
}
