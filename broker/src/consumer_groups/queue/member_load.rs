//! How many records each connected member of a work queue has, and for how many more it has room.

use quorate_protocol::Demand;

use crate::consumer_groups::strategy::events::PartitionKey;

/// How many bytes of records a member may have.
const LEASED_BYTES_MAX: u64 = 4 << 20;

/// How much a member may get.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseLimits {
    /// The number of records for which it has room.
    pub(super) capacity: u64,
    /// Its share of what is free, if others have room too.
    pub(super) share: u64,
    /// Whether it has no record.
    pub(super) is_idle: bool,
    /// Whether the broker has to keep suspects apart from other records, because the member does not.
    pub(super) isolates: bool,
    pub(super) pick: Pick,
}

/// Which of the free records a member gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pick {
    Oldest,
    /// The oldest that have not failed.
    Untried,
    /// The newest that has not failed.
    NewestUntried,
}

/// A connected member, and how much it has.
#[derive(Debug, Default)]
pub(super) struct MemberLoad {
    /// How many records it may have, and which.
    pub(super) demand: Demand,
    pub(super) leased: u64,
    /// About how many bytes these have.
    bytes: u64,
    /// Whether records are being read for it.
    reading: bool,
    /// Whether it has a record that it must not have together with others.
    alone: bool,
    /// The partition of its last loan.
    pub(super) last: PartitionKey,
    /// The number of its last loan.
    last_lease: u64,
    /// How many loans it has got.
    pub(super) lease_count: u64,
}

impl MemberLoad {
    /// How many records it may get now.
    pub(super) fn capacity(&self) -> u64 {
        match self.reading || self.alone || self.bytes >= LEASED_BYTES_MAX {
            true => 0,
            false => u64::from(self.demand.records).saturating_sub(self.leased),
        }
    }

    /// Which member gets the next record: the one that has the fewest, and of these the one that has waited longest. One
    /// whose program has stopped waiting comes last.
    pub(super) const fn rank(&self) -> (bool, u64, u64) {
        (self.demand.standby, self.leased, self.last_lease)
    }

    /// How many bytes it may get now.
    pub(super) const fn bytes_left(&self) -> u64 {
        LEASED_BYTES_MAX.saturating_sub(self.bytes)
    }

    /// It gets records, which are now read, as the loan with this number. `alone`: it must have no others.
    pub(super) fn add_lease(&mut self, lease: u64, key: PartitionKey, records: u64, alone: bool) {
        self.leased += records;
        self.lease_count += 1;
        (self.reading, self.alone) = (true, alone);
        (self.last, self.last_lease) = (key, lease);
    }

    /// It was sent so many bytes of what was read, and did not get `unsent` records.
    pub(super) fn sent(&mut self, bytes: u64, unsent: u64) {
        self.reading = false;
        self.release(unsent);
        self.bytes += bytes;
    }

    /// It has these records no longer.
    pub(super) fn release(&mut self, records: u64) {
        let bytes = self.bytes / self.leased.max(1) * records;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.leased = self.leased.saturating_sub(records);
        if self.leased == 0 {
            (self.bytes, self.alone) = (0, false);
        }
    }
}
