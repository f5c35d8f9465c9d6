//! Bounds what all cursors of a partition store together, so that their checkpoint can be written.
//!
//! The limits of one cursor, times 1,000 cursors, would be more than a gigabyte. Whatever only
//! improves delivery is evicted when entries are applied, from the cursor that has the most of it.
//! Which records are open or parked is never evicted: the leader refuses to store more of them.
//!
//! Evicting those would lose an ack. The leader forgets deleted parked records with an ordinary
//! change that settles them again, which every version applies alike.

use crate::partition::cursors::CURSORS_MAX;

/// Bytes of the open and parked offsets of all cursors. Beyond them, only cursors below
/// [`OFFSET_BYTES_SHARE`] may get more, so the sum stays near twice this.
pub(super) const OFFSET_BYTES_MAX: usize = 32 << 20;
pub(super) const OFFSET_BYTES_SHARE: usize = OFFSET_BYTES_MAX / CURSORS_MAX;

/// A kind of entry that can be evicted from a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evictable {
    /// A parked record without one is listed without attempts and reason.
    Reasons,
    /// The next leader delivers a failed or leased record without one as a first attempt.
    Failures,
    /// The next leader reads a block of delayed records that has none.
    DueTimes,
    /// The next leader does not wait for the claim of a member that has none.
    Holders,
    /// The next leader knows no worker of such a record, and only a timed lease outlives its
    /// member.
    Deliveries,
}

impl Evictable {
    pub(super) const ALL: [Self; 5] = [
        Self::Reasons,
        Self::Failures,
        Self::DueTimes,
        Self::Holders,
        Self::Deliveries,
    ];

    /// The entries of all cursors of a partition.
    pub(super) const fn total_max(self) -> usize {
        match self {
            Self::Reasons => 65_536,
            Self::Deliveries => 32_768,
            Self::Failures | Self::DueTimes | Self::Holders => 262_144,
        }
    }
}

/// What one cursor stores, or all together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) reasons: usize,
    pub(super) failures: usize,
    pub(super) due_times: usize,
    pub(super) holders: usize,
    pub(super) deliveries: usize,
    pub(super) offset_bytes: usize,
}

impl Usage {
    pub(super) const fn of(self, kind: Evictable) -> usize {
        match kind {
            Evictable::Reasons => self.reasons,
            Evictable::Failures => self.failures,
            Evictable::DueTimes => self.due_times,
            Evictable::Holders => self.holders,
            Evictable::Deliveries => self.deliveries,
        }
    }

    /// Updates a sum after one of its parts has changed.
    pub(super) const fn replace(&mut self, old: Self, new: Self) {
        self.reasons = self.reasons - old.reasons + new.reasons;
        self.failures = self.failures - old.failures + new.failures;
        self.due_times = self.due_times - old.due_times + new.due_times;
        self.holders = self.holders - old.holders + new.holders;
        self.deliveries = self.deliveries - old.deliveries + new.deliveries;
        self.offset_bytes = self.offset_bytes - old.offset_bytes + new.offset_bytes;
    }
}
