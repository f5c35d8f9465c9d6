//! The records of a work queue partition that are free to be leased, and the choice among the
//! untried ones.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_protocol::{Offset, RangeSet};

use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::failed_attempts::FailedAttempts;
use crate::consumer_groups::queue::partition::key_order::KeyOrder;
use crate::consumer_groups::strategy::events::KeyHash;

/// While this many records are free, the queue does not watch for new ones.
pub(super) const ENOUGH: u64 = 65_536;
/// Maximum ranges in one lease.
const RANGES_MAX: usize = 1_024;

/// Records that are neither leased nor waiting.
#[derive(Debug, Default)]
pub(super) struct FreeRecords {
    records: RangeSet,
    /// The same, except for the retries that a search for untried records has met. So a pile of
    /// retries is not searched again for each lease.
    untried: RangeSet,
    /// `None` unless the group keeps key order.
    keys: Option<KeyOrder>,
}

impl FreeRecords {
    /// Enables key order. `start` is the first unsettled record.
    pub(super) fn order_keys(&mut self, start: Offset) {
        self.keys = Some(KeyOrder::new(start));
    }

    pub(super) const fn orders_keys(&self) -> bool {
        self.keys.is_some()
    }

    pub(super) const fn keys(&self) -> Option<&KeyOrder> {
        self.keys.as_ref()
    }

    pub(super) const fn keys_mut(&mut self) -> Option<&mut KeyOrder> {
        self.keys.as_mut()
    }

    /// See [`KeyOrder::set_running`].
    pub(super) fn set_running(&mut self, running: BTreeSet<Offset>) {
        if let Some(keys) = &mut self.keys {
            keys.set_running(running);
        }
    }

    /// The free records, including those held back by an earlier record of the same key.
    pub(super) const fn all(&self) -> &RangeSet {
        &self.records
    }

    pub(super) fn insert(&mut self, start: Offset, end: Offset) {
        if start >= end {
            return;
        }
        self.records.insert(start, end);
        self.untried.insert(start, end);
        if let Some(keys) = &mut self.keys {
            keys.freed(start, end);
        }
    }

    /// Removes records. Returns those that were free.
    pub(super) fn remove(&mut self, start: Offset, end: Offset) -> Vec<(Offset, Offset)> {
        self.untried.remove(start, end);
        self.records.remove(start, end)
    }

    /// Frees settled records again, as a redrive does.
    pub(super) fn reopen(&mut self, reopened: RangeSet) {
        if let (Some(keys), Some(first)) = (&mut self.keys, reopened.first()) {
            keys.restart(first);
        }
        self.untried.extend(reopened.clone());
        self.records.extend(reopened);
    }

    /// Call once the log has committed that these records are settled.
    pub(super) fn finish(&mut self, start: Offset, end: Offset) {
        if let Some(keys) = &mut self.keys {
            keys.done(start, end);
        }
    }

    /// Forgets the records before `start`, which retention has removed. `held`: those still leased.
    pub(super) fn expire(&mut self, start: Offset, held: &RangeSet) {
        if let Some(keys) = &mut self.keys {
            keys.removed(start, held);
        }
    }

    /// The offset from which keys are to be read now, if there are records up to `end`. `delayed`:
    /// how many of them are delayed.
    pub(super) fn take_key_read(&mut self, end: Offset, delayed: u64) -> Option<Offset> {
        self.keys.as_mut()?.take_read(end, delayed)
    }

    /// Whether records before `end` are blocked only because too many earlier ones wait for their
    /// keys.
    pub(super) fn is_held_by_keys(&self, end: Offset, delayed: u64) -> bool {
        let keys = self.keys.as_ref();
        keys.is_some_and(|keys| !keys.has_read(end) && keys.is_full(delayed))
    }

    /// Adds the keys of the records from `from` on. `open`: the unsettled ones among them.
    pub(super) fn add_keys(&mut self, from: Offset, hashes: &[KeyHash], open: &RangeSet) {
        if let Some(keys) = &mut self.keys {
            keys.add(from, hashes, open, &self.records);
        }
    }

    /// Whether a read that [`Self::take_key_read`] started is running.
    pub(super) fn is_reading(&self) -> bool {
        self.keys.as_ref().is_some_and(KeyOrder::is_reading)
    }

    /// Ends the read that [`Self::take_key_read`] started.
    pub(super) fn stop_reading(&mut self) {
        if let Some(keys) = &mut self.keys {
            keys.stop_reading();
        }
    }

    /// Whether enough records are free that those after `end` are not needed yet.
    pub(super) fn is_enough(&self, end: Offset) -> bool {
        match &self.keys {
            Some(keys) => !keys.has_read(end),
            None => self.untried() >= ENOUGH,
        }
    }

    /// The number of records that members can share now.
    pub(super) fn shared(&self) -> u64 {
        let ready = self.keys.as_ref().map(KeyOrder::ready);
        ready.unwrap_or_else(|| self.records.len())
    }

    /// An upper bound of the number of untried records.
    pub(super) fn untried(&self) -> u64 {
        self.untried.len()
    }

    pub(super) fn may_lease(&self, offset: Offset) -> bool {
        self.records.contains(offset) && self.keys.as_ref().is_none_or(|keys| keys.has_turn(offset))
    }

    /// No untried record of a range may be leased before this one, and none at all without it.
    pub(super) fn first_untried(&self, from: Offset, below: Offset) -> Option<Offset> {
        match &self.keys {
            Some(keys) => keys.first_ready(from),
            None => Some(self.untried.within(from, below).next()?.0),
        }
    }

    /// Chooses untried records of a range.
    pub(super) fn next_untried(
        &mut self,
        range: Range<Offset>,
        failed: &FailedAttempts,
        limits: LeaseLimits,
    ) -> Option<RangeSet> {
        let from = range.start;
        let below = range.end;
        let limits = LeaseLimits {
            capacity: limits.capacity.min(failed.lease_records_max()),
            ..limits
        };
        let skipped = failed.tried();

        let leased = match &mut self.keys {
            Some(keys) => keys.next_lease(from, &self.records, skipped, limits),
            None => self.oldest(from, below, skipped, limits),
        };
        (!leased.is_empty()).then_some(leased)
    }

    /// The last record before `below` that may be leased and is not `skipped`.
    pub(super) fn newest(&self, mut below: Offset, skipped: &RangeSet) -> Option<Offset> {
        if let Some(keys) = &self.keys {
            return keys
                .newest(|offset| self.records.contains(offset) && !skipped.contains(offset));
        }
        loop {
            let (_, end) = self.untried.range_before(below)?;
            match skipped.range_before(end) {
                Some((from, to)) if to == end => below = from,
                _ => return Some(Offset::new(end.get() - 1)),
            }
        }
    }

    /// Chooses the oldest records, ignoring keys.
    fn oldest(
        &mut self,
        mut at: Offset,
        below: Offset,
        skipped: &RangeSet,
        limits: LeaseLimits,
    ) -> RangeSet {
        let most = limits.capacity.min(limits.share);
        let mut leased = RangeSet::default();
        let mut ranges = 0;
        while leased.len() < most && ranges < RANGES_MAX {
            let Some((from, to)) = self.untried.within(at, below).next() else {
                break;
            };
            let to = to.min(from.checked_add(most - leased.len()).unwrap_or(to));
            at = skipped.within(from, to).next().map_or(to, |(stop, _)| stop);
            if at > from {
                leased.insert(from, at);
                ranges += 1;
            } else {
                at = skipped.end_of(from);
                self.untried.remove(from, at);
            }
        }
        leased
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consumer_groups::queue::partition::failed_attempts::FailureHistory;

    const LIMITS: LeaseLimits = LeaseLimits {
        capacity: 5_000,
        share: 5_000,
        is_trial: false,
        one_per_key: false,
    };
    const ALL: Range<Offset> = Offset::ZERO..Offset::new(u64::MAX);

    fn free(offsets: impl Iterator<Item = u64>) -> FreeRecords {
        let mut free = FreeRecords::default();
        for offset in offsets.map(Offset::new) {
            free.insert(offset, offset.next());
        }
        free
    }

    #[test]
    fn scattered_records_share_a_lease() {
        let mut free = free((0..200).step_by(2));
        let lease = free.next_untried(ALL, &FailedAttempts::default(), LIMITS);
        assert_eq!(lease, Some(free.all().clone()));
    }

    #[test]
    fn lease_lists_the_attempts_of_all_its_records() {
        let mut failed = FailedAttempts::default();
        for offset in (0..3_000).map(Offset::new) {
            failed.add(offset, FailureHistory::default(), Duration::ZERO);
        }
        let leased = free(0..3_000).next_untried(ALL, &failed, LIMITS).unwrap();
        let listed = leased.iter().flat_map(|(from, to)| failed.listed(from, to));
        assert_eq!(u64::try_from(listed.count()), Ok(leased.len()));
    }

    #[test]
    fn trial_gets_no_record_that_has_failed() {
        let mut failed = FailedAttempts::default();
        for offset in [0, 1, 3, 8, 9] {
            let history = FailureHistory::default().after(1, true);
            failed.add(Offset::new(offset), history, Duration::ZERO);
        }
        let mut free = free(0..10);

        let newest = free.newest(ALL.end, failed.tried());
        let oldest = free.next_untried(ALL, &failed, LIMITS).unwrap();

        assert_eq!(newest, Some(Offset::new(7)));
        assert_eq!(oldest.first(), Some(Offset::new(2)));
        assert_eq!((oldest.len(), free.untried()), (5, 5));
    }
}
