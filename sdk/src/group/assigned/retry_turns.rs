//! In partition order, due retries share the time with the records of other partitions by the
//! member's `RetryBudget`. In a work queue, the leaders do that.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_protocol::internal::{RepeatedAttempt, retry_urgency};

use crate::group::assigned::Assigned;
use crate::group::assigned::turns::earliest;
use crate::group::order::Order;
use crate::group::owned::{NextDelivery, Taking, Wanted};
use crate::group::partitioned::state::PartitionedState;
use crate::group::state::AssignedState;

/// A busy member searches its partitions for due retries this often.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// What the budget allows retries at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryTurn {
    attempts_max: u32,
    spent_until: Duration,
    is_search_due: bool,
}

impl RetryTurn {
    pub(super) fn of(partitioned: &PartitionedState, now: Duration) -> Self {
        Self {
            attempts_max: partitioned.retry_budget.attempts_max(now),
            spent_until: partitioned.retry_budget.spent_until(),
            is_search_due: now >= partitioned.retry_search_at,
        }
    }
}

impl AssignedState {
    /// Charges an attempt that is still in flight, and has run for this time.
    pub(super) fn charge_retry(&mut self, now: Duration, attempt: RepeatedAttempt, took: Duration) {
        let Order::Partitioned(partitioned) = &mut self.order else {
            return;
        };

        let slots = u32::try_from(self.in_flight.max(1)).unwrap_or(u32::MAX);
        let mut time = took / slots;
        if !attempt.has_succeeded {
            // The other records in flight may only have waited behind it, as those of a batch do.
            time = time.max(took.min(now.saturating_sub(partitioned.answered_at)));
        }
        partitioned.retry_budget.charge(now, attempt, time);
    }

    /// The most urgent retry with at most so many attempts.
    fn next_retry(&mut self, now: Duration, attempts_max: u32, taking: Taking) -> NextDelivery {
        let retries = self.partitions.iter().filter_map(|(key, owned)| {
            let (attempts, due) = owned.next_attempts();
            let urgency = || retry_urgency(attempts, now.saturating_sub(due));
            (attempts > 0 || !due.is_zero()).then(|| (Reverse(urgency()), *key))
        });
        let mut retries: Vec<_> = retries.collect();
        retries.sort_unstable();

        let wanted = Wanted {
            one: taking == Taking::Independent,
            attempts_max,
        };
        let mut wake = None;
        for (_, key) in retries {
            match self.next_of(key, now, wanted) {
                NextDelivery::Wait(due) => wake = earliest(wake, due),
                next => return next,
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
        turn: RetryTurn,
        now: Duration,
        taking: Taking,
    ) -> NextDelivery {
        let RetryTurn {
            attempts_max,
            spent_until,
            is_search_due,
        } = turn;
        if is_search_due {
            match state.next_retry(now, attempts_max, taking) {
                NextDelivery::Wait(_) => {}
                next => return next,
            }
            if let Order::Partitioned(partitioned) = &mut state.order {
                partitioned.retry_search_at = now + SEARCH_INTERVAL;
            }
        }

        // Retries beyond the budget yield only to a record that is ready, or is due meanwhile.
        let wake = match self.choose(state, now, attempts_max, taking) {
            NextDelivery::Wait(due)
                if now < spent_until && due.is_none_or(|due| due > spent_until) =>
            {
                due
            }
            next => return next,
        };
        match state.next_retry(now, u32::MAX, taking) {
            NextDelivery::Wait(due) => NextDelivery::Wait(earliest(wake, due)),
            next => {
                if let Order::Partitioned(partitioned) = &mut state.order {
                    partitioned.retry_budget.forgive(now);
                }
                next
            }
        }
    }
}
