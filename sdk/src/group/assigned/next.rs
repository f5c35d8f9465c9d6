//! Selects the next record to deliver. Skips records that have expired, are not due yet, have used
//! up their attempts, or were redriven for another group.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::DELIVER_AT_HEADER;

use crate::group::assigned::Assigned;
use crate::group::assigned::retry_turns::RetryTurn;
use crate::group::assigned::turns::earliest;
use crate::group::circuit_breaker::Trial;
use crate::group::order::Order;
use crate::group::owned::{Delivered, NextDelivery, Taking, Wanted};
use crate::group::progress::Answer;
use crate::group::state::{AssignedState, Ending};

/// How far this clock may lag behind that of a broker that schedules delayed records.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// The time until a delayed record is due.
fn early(delivered: &Delivered, now_us: u64) -> Option<Duration> {
    let headers = &delivered.record.headers;
    let time = std::str::from_utf8(headers.get(DELIVER_AT_HEADER)?).ok()?;
    let due = time.parse::<u64>().ok()?.checked_sub(now_us)?;
    Some(Duration::from_micros(due)).filter(|wait| !wait.is_zero())
}

impl Assigned {
    /// The next record for the application.
    pub(in crate::group) fn next(self: &Arc<Self>, taking: Taking) -> NextDelivery {
        loop {
            let mut delivered = match self.next_delivery(taking) {
                NextDelivery::Item(Ok(delivered)) => delivered,
                next => return next,
            };
            if !delivered.record.headers.is_empty() {
                if delivered.record.is_redriven_for_other_than(&self.name) {
                    self.answer(&delivered, Answer::Done, false);
                    continue;
                }

                let now = self.core.cluster_clock.micros();
                if let Some(expires_us) = delivered.record.expires_micros() {
                    let deletes = self.core.expiry(&delivered.record.topic).deletes;
                    delivered.record.tombstone_at_expiry = deletes;

                    if expires_us <= now && !deletes {
                        self.answer(&delivered, Answer::Done, false);
                        continue;
                    }
                    delivered.record.value.take_if(|_| expires_us <= now);
                }
                if let Some(wait) = early(&delivered, now)
                    && self.is_too_early(&delivered, wait)
                {
                    self.answer(&delivered, Answer::Early { wait }, false);
                    continue;
                }
            }
            if let Some(delivered) = self.keep_from_program(delivered) {
                return NextDelivery::Item(Ok(delivered));
            }
        }
    }

    /// Whether the next record waits for a broker to confirm its announcement.
    pub(in crate::group) fn is_confirming(&self) -> bool {
        self.state.lock().guard.is_confirming()
    }

    /// Whether a record that is due in `wait` must be returned to its work queue.
    fn is_too_early(&self, delivered: &Delivered, wait: Duration) -> bool {
        let mut state = self.state.lock();
        // An operator can retry a record before its time.
        let is_retried = state
            .kept(delivered)
            .is_some_and(|owned| owned.progress.is_retried(delivered.record.offset));
        state.is_work_queue() && wait > CLOCK_MARGIN && !is_retried
    }

    /// The next record, of the partition whose turn it is.
    fn next_delivery(&self, taking: Taking) -> NextDelivery {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        if let Ending::Failed(error) = &state.ending {
            let error = error.clone();
            state.ending = Ending::Ended(Some(error.clone()));
            return NextDelivery::Item(Err(error));
        }
        if matches!(state.ending, Ending::WithClient) {
            return NextDelivery::Wait(None);
        }
        if matches!(state.ending, Ending::Ended(_)) {
            return NextDelivery::Ended;
        }

        if let Order::Queue(queue) = &mut state.order {
            queue.offered = None;
        }
        if state.in_flight >= self.options.in_flight_max().min(state.in_flight_limit) {
            return NextDelivery::Wait(None);
        }
        state.note_asking();

        let mut retry_at = None;
        if state.breaker.is_open() {
            match state.breaker.trial(now, state.rules.attempts_max != 1) {
                Trial::Pause(until) => return NextDelivery::Wait(Some(until)),
                Trial::Untried(until) => retry_at = Some(until),
                Trial::Any => {}
            }
        }

        let untried = retry_at.is_some();
        let next = match &state.order {
            _ if untried => self.choose(state, now, 0, taking),
            Order::Queue(_) => self.choose(state, now, u32::MAX, taking),
            Order::Partitioned(partitioned) => {
                let turn = RetryTurn::of(partitioned, now);
                self.choose_in_partition_order(state, turn, now, taking)
            }
        };

        match next {
            NextDelivery::Item(Ok(delivered)) => state.hand_out(delivered, now, taking),
            NextDelivery::Wait(wake) => {
                if let Order::Queue(queue) = &mut state.order {
                    queue.note_waiting(&mut state.brokers, now, untried);
                }
                NextDelivery::Wait(earliest(wake, retry_at))
            }
            next => next,
        }
    }

    #[inline]
    pub(super) fn choose(
        &self,
        state: &mut AssignedState,
        now: Duration,
        attempts_max: u32,
        taking: Taking,
    ) -> NextDelivery {
        let one = taking == Taking::Independent;
        let wanted = Wanted { one, attempts_max };

        let waiting = state.guard.waiting.take();
        match waiting.map(|key| state.next_of(key, now, wanted)) {
            Some(NextDelivery::Item(item)) => NextDelivery::Item(item),
            _ if state.has_priority => {
                state.next_by_priority(now, wanted, taking, self.options.leases_max())
            }
            _ if state.is_work_queue() => state.next_job(now, wanted, taking),
            _ => state.next_in_turn(now, wanted),
        }
    }
}
