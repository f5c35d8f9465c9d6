//! The first election of each new Raft group: its preferred leader campaigns until the group has a
//! leader.
//!
//! Without this the preferred leader would lose, because it has the last election window. It has to
//! campaign repeatedly, because the other brokers open their replicas at different times: seconds
//! later if a topic has many partitions.
//!
//! A broker opens the replicas that it should lead before its other new ones, so that even a topic
//! of 1,000 partitions starts with its preferred leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::GroupId;
use tokio::sync::Notify;

use crate::partition::{Partition, PartitionSpec};

/// Interval between rounds.
const ROUND: Duration = Duration::from_millis(50);
/// A Raft group campaigns in each of its first rounds.
const FIRST_ROUNDS: u32 = 4;
/// After that it campaigns once per this many rounds, well within the election timeout of a replica
/// that has just been opened.
const ROUNDS_BETWEEN: u32 = 4;
/// After this many rounds, only the election timeouts remain.
const ROUNDS_MAX: u32 = 600;

/// The new groups that this broker should lead, as long as they have no leader.
#[derive(Default)]
pub(super) struct FirstElections {
    /// Each replica, and the rounds that it has waited.
    waiting: Mutex<BTreeMap<GroupId, (Partition, u32)>>,
    added: Notify,
}

impl FirstElections {
    /// Starts an election if this replica is the preferred leader of a new group.
    pub(super) fn add(&self, partition: &Partition) {
        let spec = partition.spec();
        if is_first_of_new_group(spec) {
            partition.campaign();
            let waiting = (partition.clone(), 0);
            self.waiting.lock().insert(spec.group, waiting);
            self.added.notify_one();
        }
    }

    /// Forgets a replica that was closed.
    pub(super) fn remove(&self, group: GroupId) {
        self.waiting.lock().remove(&group);
    }

    /// Repeats the elections; never returns.
    pub(super) async fn run(&self) {
        loop {
            self.added.notified().await;
            while !self.waiting.lock().is_empty() {
                tokio::time::sleep(ROUND).await;
                self.round();
            }
        }
    }

    fn round(&self) {
        self.waiting.lock().retain(|_, (partition, rounds)| {
            *rounds += 1;
            let waits = partition.leader().is_none() && *rounds <= ROUNDS_MAX;
            if waits && (*rounds <= FIRST_ROUNDS || rounds.is_multiple_of(ROUNDS_BETWEEN)) {
                partition.campaign();
            }
            waits
        });
    }
}

/// Whether this replica is the preferred leader of a new group.
pub(super) fn is_first_of_new_group(spec: &PartitionSpec) -> bool {
    let first = spec.members.replicas().next();
    !spec.made && first == Some(spec.replica) && spec.birth.contains(&spec.replica)
}
