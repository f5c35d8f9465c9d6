//! In partition order, due retries go before the records of other partitions, and those that keep
//! failing take turns with them by time. In a work queue, the leaders do that.

use std::time::Duration;

use quorate_protocol::internal::FAILURES_BEFORE_TURNS;

use crate::group::assigned::Assigned;
use crate::group::assigned::turns::earliest;
use crate::group::owned::{NextDelivery, Taking, Wanted};
use crate::group::state::AssignedState;

/// A record with at most so many failures never yields.
const FEW_FAILURES: u32 = FAILURES_BEFORE_TURNS - 1;
/// A busy member searches its partitions for due retries this often.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

impl AssignedState {
    /// An attempt that is still in flight has failed, after so many earlier `failures`. Records
    /// that keep failing yield for twice its part of the time.
    pub(super) fn note_wasted(&mut self, failures: u32, took: Duration, now: Duration) {
        if failures > FEW_FAILURES && !self.is_work_queue() {
            let slots = u32::try_from(self.in_flight.max(1)).unwrap_or(u32::MAX);
            self.retries_yield_until = self.retries_yield_until.max(now) + 2 * took / slots;
        }
    }

    /// The retry that has been due for longest, first among those with few failures. A new member
    /// knows no such times, and begins with the fewest failures.
    fn next_retry(
        &mut self,
        now: Duration,
        failures_max: Option<u32>,
        taking: Taking,
    ) -> NextDelivery {
        let retries = self.partitions.iter().filter_map(|(key, owned)| {
            let (failures, due) = owned.next_failures();
            let is_retry = failures > 0 || !due.is_zero();
            is_retry.then_some((failures > FEW_FAILURES, due, failures, *key))
        });
        let mut retries: Vec<_> = retries.collect();
        retries.sort_unstable();

        let one = taking == Taking::Independent;
        let mut wake = None;
        for (takes_turns, _, _, key) in retries {
            match self.next_of(key, now, Wanted { one, failures_max }) {
                NextDelivery::Wait(due) => wake = earliest(wake, due),
                next => {
                    if takes_turns {
                        self.retries_yield_until = now;
                    }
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
        if now >= state.retry_search_at {
            let failures_max = (now < state.retries_yield_until).then_some(FEW_FAILURES);
            match state.next_retry(now, failures_max, taking) {
                NextDelivery::Wait(_) => state.retry_search_at = now + SEARCH_INTERVAL,
                next => return next,
            }
        }

        // Records that keep failing yield only to one that is ready, or is due meanwhile.
        let wake = match self.choose(state, now, Some(FEW_FAILURES), taking) {
            NextDelivery::Wait(due) if due.is_none_or(|due| due > state.retries_yield_until) => due,
            next => return next,
        };
        match state.next_retry(now, None, taking) {
            NextDelivery::Wait(due) => NextDelivery::Wait(earliest(wake, due)),
            next => next,
        }
    }
}
