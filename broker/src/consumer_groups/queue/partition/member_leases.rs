//! One member's leases in one partition of a work queue.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{Offset, RangeSet};

use crate::consumer_groups::strategy::members::MemberAssignment;
use crate::partition::cursors::StoredHolder;

/// What one member holds of the partition, and the session that keeps its leases valid.
#[derive(Debug)]
pub(crate) struct MemberLeases {
    /// The member's session timeout, as persisted in the log.
    pub(crate) session: Duration,
    /// When the timeout began to run, unless the member has sent a later heartbeat.
    pub(crate) since: Duration,
    /// Whether the log lists the member. It gets no lease before that.
    pub(crate) stored: bool,
    pub(crate) assigned: Option<MemberAssignment>,
    /// Whether the member has sent a claim for its current assignment.
    pub(crate) has_claimed: bool,
    /// Whether this leader knows which records the member may be handling.
    pub(crate) known: bool,
    /// Whether no record reaches its worker before the log has a receipt lease for it.
    pub(crate) stores_leases: bool,
    pub(crate) held: RangeSet,
    /// The held record with which it has crashed, and the end of that record's backoff.
    pub(crate) crashed_with: Option<(Offset, Duration)>,
    /// The held records for which it has reported receipts, with the numbers of their deliveries.
    pub(crate) numbers: BTreeMap<Offset, u64>,
    /// It has reported all its current deliveries up to this number.
    pub(crate) last_number: u64,
}

impl MemberLeases {
    /// A member that is about to get its first lease in the partition.
    pub(crate) fn new(session: Duration) -> Self {
        Self {
            session,
            since: Duration::ZERO,
            stored: false,
            assigned: None,
            has_claimed: false,
            known: true,
            stores_leases: false,
            crashed_with: None,
            held: RangeSet::default(),
            numbers: BTreeMap::new(),
            last_number: 0,
        }
    }

    /// Takes records from the member. Returns those that it held.
    pub(crate) fn remove(&mut self, start: Offset, end: Offset) -> Vec<(Offset, Offset)> {
        let removed = self.held.remove(start, end);
        for (from, to) in &removed {
            self.numbers
                .extract_if(from..to, |_, _| true)
                .for_each(drop);
        }
        removed
    }

    /// A member listed in the log, which may hold leases of an earlier leader.
    pub(crate) fn from_log(holder: StoredHolder, since: Duration) -> Self {
        Self {
            since,
            stored: true,
            known: holder.stores_leases,
            stores_leases: holder.stores_leases,
            ..Self::new(Duration::from_millis(holder.session_ms.into()))
        }
    }
}
