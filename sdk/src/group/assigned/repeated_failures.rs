//! In partition order, records that have failed repeatedly take turns with those of the other
//! partitions by time. In a work queue, the leaders do that.

use std::time::Duration;

use crate::group::assigned::Assigned;
use crate::group::assigned::turns::earliest;
use crate::group::owned::{NextDelivery, Taking, Wanted};
use crate::group::state::AssignedState;

/// A record with at most so many failed attempts comes in the turn of its partition.
const FEW_FAILURES: u32 = 1;
/// A busy member searches its partitions for the other records this often.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

impl AssignedState {
    /// An attempt that is still in flight has failed. Retries yield for twice its part of the time.
    pub(super) fn note_wasted(&mut self, attempt: u32, took: Duration, now: Duration) {
        if attempt > FEW_FAILURES && !self.is_work_queue() {
            let slots = u32::try_from(self.in_flight.max(1)).unwrap_or(u32::MAX);
            self.retries_yield_until = self.retries_yield_until.max(now) + 2 * took / slots;
        }
    }

    /// The record with repeated failures that has been due for longest. A new member knows no such
    /// times, and begins with the fewest attempts.
    fn next_repeated(&mut self, now: Duration, taking: Taking) -> NextDelivery {
        let failing = self.partitions.iter().filter_map(|(key, owned)| {
            let (failures, due) = owned.next_failures();
            (failures > FEW_FAILURES).then_some((due, failures, *key))
        });
        let mut failing: Vec<_> = failing.collect();
        failing.sort_unstable();

        let wanted = Wanted {
            one: taking == Taking::Independent,
            failures_max: None,
        };
        let mut wake = None;
        for (_, _, key) in failing {
            match self.next_of(key, now, wanted) {
                NextDelivery::Wait(due) => wake = earliest(wake, due),
                next => {
                    self.retries_yield_until = now;
                    return next;
                }
            }
        }
        NextDelivery::Wait(wake)
    }
}

impl Assigned {
    #[inline]
    pub(super) fn choose_in_partition_order(
        &self,
        state: &mut AssignedState,
        now: Duration,
        taking: Taking,
    ) -> NextDelivery {
        if now >= state.retries_yield_until {
            match state.next_repeated(now, taking) {
                NextDelivery::Wait(_) => state.retries_yield_until = now + SEARCH_INTERVAL,
                next => return next,
            }
        }

        // They yield only to a record that is ready, or is due meanwhile.
        let wake = match self.choose(state, now, Some(FEW_FAILURES), taking) {
            NextDelivery::Wait(due) if due.is_none_or(|due| due > state.retries_yield_until) => due,
            next => return next,
        };
        match state.next_repeated(now, taking) {
            NextDelivery::Wait(due) => NextDelivery::Wait(earliest(wake, due)),
            next => next,
        }
    }
}
