//! A member that may have records of one partition of a work queue.

use std::time::Duration;

use quorate_protocol::RangeSet;

use crate::consumer_groups::strategy::members::MemberAssignment;

/// A member that may have records of the partition.
#[derive(Debug)]
pub(crate) struct MemberLeases {
    /// How long the member may be silent, according to the log.
    pub(crate) session: Duration,
    /// From when on that time counts if the member has not been heard later.
    pub(crate) since: Duration,
    /// Whether the log says that the member may have records. Before that it gets none.
    pub(crate) stored: bool,
    pub(crate) assigned: Option<MemberAssignment>,
    /// Whether the member has answered since it was told.
    pub(crate) has_claimed: bool,
    /// Whether this leader knows what the member has.
    pub(crate) known: bool,
    pub(crate) held: RangeSet,
}

impl MemberLeases {
    /// A member that gets its first records of the partition.
    pub(crate) fn new(session: Duration) -> Self {
        Self {
            session,
            since: Duration::ZERO,
            stored: false,
            assigned: None,
            has_claimed: false,
            known: true,
            held: RangeSet::default(),
        }
    }

    /// A member to which an earlier leader may have lent records.
    pub(crate) fn from_log(session: Duration, since: Duration) -> Self {
        Self {
            since,
            stored: true,
            known: false,
            ..Self::new(session)
        }
    }
}
