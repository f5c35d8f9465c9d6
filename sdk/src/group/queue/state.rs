//! What only the member of a work queue keeps: what its application asks for, and how fast it is.
//! No I/O, no clock. `demand.rs` turns that into demands, and has the changes of [`Interest`].
//!
//! Invariant: a batch asks for records only while the application has an interest in them.

use std::time::Duration;

use crate::error::{Error, Result};
use crate::group::queue::fetch_round::BatchFetch;
use crate::group::queue::occupation::Occupation;
use crate::group::queue::rate::RateMeter;

/// Fewer records that are taken together do not count as a batch.
const BATCH_MIN: usize = 2;

/// Whether the application waits for a record.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    /// It has not asked, or has got what it asked for.
    #[default]
    None,
    /// It has asked, and got nothing yet.
    Waiting,
    /// It has asked, but does not poll now. It gets only records that no other member wants.
    Idle,
}

#[derive(Debug, Default)]
pub(crate) struct QueueState {
    pub(super) interest: Interest,
    /// Whether the application last waited for a record that has not failed.
    pub(super) wants_untried: bool,
    /// Since when records have been ready for an application that has not polled again.
    pub(crate) offered: Option<Duration>,
    pub(super) batch: BatchFetch,
    /// How fast the application handles records.
    pub(crate) rate: RateMeter,
    /// How fast it takes records while many are in flight.
    pub(super) collecting: RateMeter,
    pub(super) occupation: Occupation,
    /// Whether a retry was leased since the partitions were last searched for one.
    pub(super) may_have_retry: bool,
    /// Until when the answers of all brokers were last awaited for one record.
    pub(super) answers_awaited_until: Duration,
    /// When the turn of the current partition ends at the latest.
    pub(crate) turn_ends: Duration,
    /// The number in the last receipt. `None` until a broker has allowed numbers.
    pub(crate) last_receipt: Option<u64>,
}

impl QueueState {
    pub(crate) fn check(&self) -> Result<()> {
        if self.batch.wanted > 0 && !self.wants_record() {
            return Err(Error::defect(
                "an application without interest wants no batch",
            ));
        }
        Ok(())
    }

    /// Whether the application has asked for a record, and has not got one.
    pub(super) fn wants_record(&self) -> bool {
        self.interest != Interest::None
    }

    /// Notes that the application has what it has waited for.
    pub(super) fn stop_waiting(&mut self) {
        self.interest = Interest::None;
        self.batch.wanted = 0;
        self.batch.round = None;
    }

    /// Notes that a record is no longer in flight.
    pub(crate) fn note_finished(&mut self) {
        if !self.wants_record() {
            self.occupation.note_full();
        }
    }

    /// About how many records the application needs in a tenth of a second, or in a few round trips
    /// if that is longer.
    pub(crate) fn speed(&mut self, now: Duration) -> usize {
        let answered = self.rate.recent(now);
        // The answers for one batch come together, however long it has taken.
        let is_one_batch = self.batch.last_size >= answered.max(BATCH_MIN);
        // One answer for a long job shows no rate. A job that is prefetched for it would only be
        // kept from other members, and take the place of a retry.
        let is_slow = is_one_batch || self.rate.is_isolated;
        let answered = if is_slow { 0 } else { answered };
        answered.max(self.collecting.recent(now))
    }
}
