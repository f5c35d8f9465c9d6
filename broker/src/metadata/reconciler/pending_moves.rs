//! Selects the partition moves that may run now, within the limits per receiving broker.

use std::collections::BTreeMap;

use quorate_protocol::{BrokerId, GroupId, ReplicaId};

use crate::metadata::state::topology::{Assignment, PartitionRef, Topology};

/// Maximum number of concurrent moves to one broker.
const MOVES_PER_BROKER_MAX: usize = 32;
/// This many of those moves may have any size.
const LARGE_MOVES_PER_BROKER_MAX: usize = 4;
/// Further moves start only while the total size stays within this limit.
const BYTES_PER_BROKER_MAX: u64 = 1 << 30;

/// The moves that one broker is receiving.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Inflow {
    moves: usize,
    bytes: u64,
}

impl Inflow {
    pub(crate) const fn add(&mut self, bytes: u64) {
        self.moves += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }

    pub(crate) const fn has_room_for(self, bytes: u64) -> bool {
        self.moves < LARGE_MOVES_PER_BROKER_MAX
            || (self.moves < MOVES_PER_BROKER_MAX
                && self.bytes.saturating_add(bytes) <= BYTES_PER_BROKER_MAX)
    }
}

/// A Raft group whose membership should change now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingMove {
    pub(crate) partition: PartitionRef,
    /// The members after the move.
    pub(crate) to: Vec<ReplicaId>,
}

/// The moves to carry out now. They depend only on the topology and on the reports that every
/// broker gets, so that all leaders respect the limits without coordinating.
///
/// `size` returns the bytes of a partition, or `None` if it has no leader: then it cannot move, and
/// must not block the others.
pub(crate) fn pending_moves(
    topology: &Topology,
    size: impl Fn(GroupId) -> Option<u64>,
) -> BTreeMap<GroupId, PendingMove> {
    let mut inflows: BTreeMap<BrokerId, Inflow> = BTreeMap::new();
    let mut pending_moves = BTreeMap::new();
    for (partition, assignment) in topology.assignments() {
        let fits = |bytes| {
            let mut known = receiving_brokers(assignment).filter_map(|broker| inflows.get(&broker));
            known.all(|inflow| inflow.has_room_for(bytes))
        };
        if assignment.moving.is_none() || !fits(0) {
            continue;
        }
        let Some(bytes) = size(partition.group).filter(|bytes| fits(*bytes)) else {
            continue;
        };
        for broker in receiving_brokers(assignment) {
            inflows.entry(broker).or_default().add(bytes);
        }
        let to = assignment
            .planned()
            .iter()
            .map(|held| held.replica)
            .collect();
        pending_moves.insert(partition.group, PendingMove { partition, to });
    }
    pending_moves
}

/// The brokers that get a new replica.
fn receiving_brokers(assignment: &Assignment) -> impl Iterator<Item = BrokerId> {
    assignment.arriving().map(|held| held.broker)
}
