//! Flow control of a work queue: how many records each connected member holds, and how many more it
//! can take.
//!
//! A demand includes the records that the member holds. When some become receipt leases, it is too
//! high until the member has learnt that from a *notice*: a `LeaseNotice` frame with failed
//! records. So their capacity is *withheld* until the member confirms the notice, by repeating its
//! demand, or until a time limit has passed.

use std::collections::VecDeque;

use quorate_protocol::{Demand, MemberState};

use crate::consumer_groups::strategy::events::PartitionKey;

/// Maximum bytes of records that one member may hold.
const LEASED_BYTES_MAX: u64 = 4 << 20;

/// The limits on a member's next lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseLimits {
    /// How many more records the member can take.
    pub(super) capacity: u64,
    /// Its fair share of the free records, given the other members with capacity.
    pub(super) share: u64,
    /// Whether its circuit breaker asks for a record that has not failed.
    pub(super) is_trial: bool,
    /// Whether it collects a batch, in which the later records of a key would only take up
    /// capacity.
    pub(super) one_per_key: bool,
}

/// What one connected member holds, over all partitions.
#[derive(Debug, Default)]
pub(super) struct MemberLoad {
    /// How many records it is ready to hold, and which kind.
    pub(super) demand: Demand,
    pub(super) state: MemberState,
    pub(super) leased: u64,
    /// Approximate size of the records that it holds.
    bytes: u64,
    /// Whether records are being read for it.
    reading: bool,
    /// The partition of its last lease.
    pub(super) last: PartitionKey,
    /// Sequence number of its last lease.
    last_lease: u64,
    /// How many leases it has received.
    pub(super) lease_count: u64,
    /// How many notices it was sent, and how many of them it has confirmed.
    notices: u64,
    confirmed: u64,
    /// Numbers of notices in ascending order, each with the capacity that is withheld for it.
    withheld: VecDeque<(u64, u64)>,
}

impl MemberLoad {
    /// How many records it may get now.
    pub(super) fn capacity(&self) -> u64 {
        if self.reading || self.bytes >= LEASED_BYTES_MAX {
            0
        } else {
            let withheld: u64 = self.withheld.iter().map(|(_, records)| records).sum();
            u64::from(self.demand.records).saturating_sub(self.leased + withheld)
        }
    }

    /// `is_fetch`: the demand has come with a request for a batch.
    pub(super) fn set_demand(&mut self, demand: Demand, is_fetch: bool) {
        if !is_fetch && demand == self.demand {
            self.confirmed = self.notices.min(self.confirmed + 1);
            self.stop_withholding(self.confirmed);
        }
        self.demand = demand;
    }

    /// Counts notices, and withholds the capacity for `records` until the last one is confirmed.
    /// Returns its number if anything is withheld.
    pub(super) fn add_notices(&mut self, notices: u64, records: u64) -> Option<u64> {
        self.notices += notices;
        if records == 0 {
            return None;
        }
        self.withheld.push_back((self.notices, records));
        Some(self.notices)
    }

    /// Frees the capacity of the notices up to this one.
    pub(super) fn stop_withholding(&mut self, last_notice: u64) {
        self.withheld.retain(|(notice, _)| *notice > last_notice);
    }

    pub(super) const fn is_reading(&self) -> bool {
        self.reading
    }

    /// Sort key for the next lease: the member with the fewest records comes first, then the one
    /// that has waited longest. Members whose application has stopped polling come last.
    pub(super) const fn rank(&self) -> (bool, u64, u64) {
        (self.demand.standby, self.leased, self.last_lease)
    }

    /// How many bytes it may get now.
    pub(super) const fn bytes_left(&self) -> u64 {
        LEASED_BYTES_MAX.saturating_sub(self.bytes)
    }

    /// Counts a lease whose records are about to be read.
    pub(super) fn add_lease(&mut self, lease: u64, key: PartitionKey, records: u64) {
        self.leased += records;
        self.lease_count += 1;
        self.reading = true;
        self.last = key;
        self.last_lease = lease;
    }

    /// Completes the read of a lease: `bytes` were sent, and `unsent` records were not.
    pub(super) fn sent(&mut self, bytes: u64, unsent: u64) {
        self.reading = false;
        self.release(unsent);
        self.bytes += bytes;
    }

    /// Deducts records that the member no longer holds.
    pub(super) fn release(&mut self, records: u64) {
        let bytes = self.bytes / self.leased.max(1) * records;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.leased = self.leased.saturating_sub(records);
        if self.leased == 0 {
            self.bytes = 0;
        }
    }
}
