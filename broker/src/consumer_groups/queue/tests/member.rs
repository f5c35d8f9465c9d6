//! The model's simulation of a client's member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::consumer_groups::queue::tests::records::Place;
use crate::consumer_groups::strategy::events::{PartitionKey, StreamNumber};

/// Behaves like a member of the real client.
#[derive(Debug, Clone, Default)]
pub(super) struct FakeMember {
    pub(super) id: u128,
    pub(super) running: bool,
    pub(super) frozen: bool,
    /// The leader that it reaches: 0 is the current one, 1 the one before.
    pub(super) leader: usize,
    pub(super) stream: Option<StreamNumber>,
    pub(super) last_ping: Duration,
    pub(super) valid_until: Duration,
    pub(super) assignments: BTreeMap<u32, PartitionKey>,
    /// Records without an answer.
    pub(super) held: BTreeSet<Place>,
    /// Records that are done, and not confirmed.
    pub(super) done: BTreeSet<Place>,
    pub(super) request: u64,
    /// Records that a program with their receipts works on.
    pub(super) handed_on: BTreeSet<Place>,
    /// How many attempts have failed for records that the member has.
    pub(super) failed: BTreeMap<Place, u32>,
    /// Failures that no leader has confirmed; `true`: the record is parked.
    pub(super) unconfirmed: BTreeMap<Place, bool>,
    /// The records of the request that has no answer.
    pub(super) sent: Option<(u64, BTreeSet<Place>)>,
}

impl FakeMember {
    pub(super) fn disconnect(&mut self) {
        self.leader = 0;
        self.stream = None;
        self.sent = None;
        self.assignments.clear();
    }
}
