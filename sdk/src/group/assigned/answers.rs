//! Applies the application's answers for its records, and waits until they are stored.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use quorate_protocol::internal::RepeatedAttempt;
use quorate_protocol::{ErrorCode, RangeSet};
use tokio::sync::oneshot;

use crate::caller::{CallerId, UnreportedResult};
use crate::config::Commit;
use crate::error::{Error, Result};
use crate::group::assigned::Assigned;
use crate::group::owned::{Delivered, late, lost};
use crate::group::progress::Answer;
use crate::group::state::{AssignedState, Ending};
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::exit::{ExitLosses, UnconfirmedWork};

impl Assigned {
    /// Whether an answer for a record would count.
    pub(in crate::group) fn owns(&self, delivered: &Delivered, acked_by_next: bool) -> bool {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();

        // With `Commit::OnNext`, the program may still have a record that is acknowledged.
        let may_be_acked = acked_by_next && self.options.handle_timeout.is_none();
        (may_be_acked || state.holding(delivered).is_some())
            && state.owned(delivered, now).is_some()
    }

    /// Restarts a record's handle timeout. Returns false if the record goes to another member.
    pub(in crate::group) fn extend(&self, delivered: &Delivered) -> bool {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        state.owned(delivered, now).is_some()
            && state
                .holding(delivered)
                .is_some_and(|owned| owned.progress.extend(delivered.record.offset, now))
    }

    /// Applies the answer for a record. `by_application`: it comes from the application, and counts
    /// for the circuit breaker. Returns false, without effect, if the answer is too late or the
    /// member has lost the partition.
    pub(super) fn answer(
        &self,
        delivered: &Delivered,
        answer: Answer,
        by_application: bool,
    ) -> bool {
        let (had, frees) =
            self.answer_in(&mut self.state.lock(), delivered, answer, by_application);
        if frees {
            self.signals.wake();
        }
        had
    }

    /// Returns whether the answer counts, and whether it allows another record to be delivered.
    fn answer_in(
        &self,
        state: &mut AssignedState,
        delivered: &Delivered,
        answer: Answer,
        by_application: bool,
    ) -> (bool, bool) {
        let now = self.core.clock.monotonic();
        let failed = !matches!(answer, Answer::Done);
        let offset = delivered.record.offset;
        let rules = state.rules;
        let was_open = state.breaker.is_open();
        state.breaker.answered();
        if by_application {
            state.lost.note_caller(CallerId::current());
            state.note_outcome(delivered, &answer, now);
        }

        let counts = matches!(answer, Answer::Retry { .. } | Answer::Reject { .. });
        let Some(owned) = state.holding(delivered) else {
            return (false, was_open);
        };
        let retry = (delivered.attempt > 1 && (counts || !failed))
            .then(|| owned.progress.running_retry(offset))
            .flatten();
        owned.answer(offset, answer, rules, now);
        let broker = owned.broker;
        let recalled = owned.progress.recalled;
        let has_next = owned.progress.has_turn() || state.guard.waiting.is_some();

        if let Some((earlier, since)) = retry {
            let attempt = RepeatedAttempt {
                earlier,
                has_succeeded: !failed,
            };
            state.charge_retry(now, attempt, now.saturating_sub(since));
        }
        state.order.note_answers(now, 1, !failed);
        state.lost.is_recent &= failed;
        let full = state.in_flight >= self.options.in_flight_max();
        state.in_flight = state.in_flight.saturating_sub(1);
        state.finished(now, delivered.partition, Some(offset), counts);

        if recalled || !by_application || (failed && !state.is_work_queue()) {
            state.add_urgent_work(broker);
        } else if self.options.commit != Commit::Manual {
            state.add_work(broker);
        }
        (
            true,
            full || failed || has_next || was_open || !by_application,
        )
    }

    /// Acknowledges all records in flight.
    pub(in crate::group) fn finish_delivered(&self) {
        let mut state = self.state.lock();
        state.lost.note_caller(CallerId::current());
        state.lost.ack_withdrawn();
        if state.in_flight == 0 {
            return;
        }
        let now = self.core.clock.monotonic();
        let partitions = state.partitions.values();
        let retries = partitions.flat_map(|owned| owned.progress.running_retries());
        for (earlier, since) in retries.collect::<Vec<_>>() {
            let attempt = RepeatedAttempt {
                earlier,
                has_succeeded: true,
            };
            state.charge_retry(now, attempt, now.saturating_sub(since));
        }

        let done = state
            .partitions
            .iter_mut()
            .map(|(key, owned)| (*key, owned.broker, owned.progress.finish_delivered()));
        for (key, broker, records) in done
            .filter(|(_, _, records)| *records > 0)
            .collect::<Vec<_>>()
        {
            state.in_flight = state.in_flight.saturating_sub(records);
            state.order.note_answers(now, records, true);
            state.lost.is_recent = false;
            state.breaker.succeeded();
            state.finished(now, key, None, false);
            state.add_work(broker);
        }
    }

    /// Leaves a record for [`Self::finish_dropped`]. It is not acknowledged at once, because a
    /// program that leaves its loop with an error drops its record too.
    pub(in crate::group) fn add_dropped(&self, delivered: Delivered) {
        self.state.lock().dropped.push(delivered);
        self.signals.wake();
    }

    /// Acknowledges the records of the `Stream` that were dropped without an answer.
    pub(in crate::group) fn finish_dropped(&self) {
        let mut state = self.state.lock();
        while let Some(delivered) = state.dropped.pop() {
            let (had, _) = self.answer_in(&mut state, &delivered, Answer::Done, true);
            if !had {
                state.lost.ack_withdrawn();
            }
        }
    }

    /// An acknowledgement or a rejection came when its record was no longer in flight.
    /// `acked_by_next`: asking for the next record may be the reason, which is no loss.
    pub(in crate::group) fn note_late_answer(&self, record: &Record, acked_by_next: bool) {
        let mut state = self.state.lock();
        state.lost.note_caller(CallerId::current());
        if acked_by_next {
            state.lost.ack_withdrawn();
            return;
        }
        let error = not_held(record);
        let admitted = state
            .warnings
            .late_answer
            .admit(self.core.clock.monotonic());
        state.lost.add(error.clone());
        drop(state);

        if let Some(suppressed) = admitted {
            tracing::warn!(group = self.name, %error, suppressed, "an answer was not stored");
        }
    }

    /// Acknowledges the record. Returns the channel of the confirmation, unless it has come.
    pub(in crate::group) fn settle(
        &self,
        delivered: &Delivered,
        acked_by_next: bool,
    ) -> Result<Option<oneshot::Receiver<Result<()>>>> {
        let mut state = self.state.lock();
        let (had, _) = self.answer_in(&mut state, delivered, Answer::Done, true);
        let has_ended = !matches!(state.ending, Ending::No);
        let offset = delivered.record.offset;
        let place = || format!("{}/{}", delivered.record.topic, delivered.record.partition);
        let owned = state.kept(delivered).ok_or_else(|| lost(&place()))?;
        let is_pending = had || (acked_by_next && owned.progress.is_unconfirmed(offset));
        if !is_pending {
            return if has_ended {
                Err(not_held(&delivered.record))
            } else if self.options.handle_timeout.is_some() {
                Err(late(&place()))
            } else if acked_by_next {
                Ok(None)
            } else {
                Err(not_held(&delivered.record))
            };
        }
        let confirmed = owned.progress.wait_for(offset);
        let broker = owned.broker;
        state.add_urgent_work(broker);
        drop(state);
        self.signals.wake();
        Ok(Some(confirmed))
    }

    /// Begins to store all answers; the future waits for it. Without `staged`, leaves out the
    /// acknowledgements that wait for a manual commit, and losses that other acknowledgements
    /// have followed.
    pub(in crate::group) fn commit(
        self: &Arc<Self>,
        staged: bool,
    ) -> impl Future<Output = UnreportedResult> + Send + use<> {
        let mut state = self.state.lock();
        for owned in state.partitions.values_mut() {
            if let Some(dropped) = owned.progress.staged.as_mut().filter(|_| !staged) {
                *dropped = RangeSet::default();
            }
            owned.progress.commit();
        }
        let waiting = send_answers_now(&mut state);
        let (caller, number) = (CallerId::current(), state.lost.last());
        let earlier = if staged || state.lost.is_recent {
            state.lost.check(caller)
        } else {
            Ok(())
        };
        drop(state);
        let assigned = Arc::clone(self);
        async move {
            let mut stored = Ok(());
            // The other partitions are awaited after a failure too, because `close` follows.
            for confirmed in waiting {
                let outcome = on_any_executor(confirmed)
                    .await
                    .unwrap_or_else(|_| Err(Error::closed("group")));
                stored = stored.and(outcome);
            }
            let number = if stored.is_ok() {
                number
            } else {
                assigned.state.lock().lost.last()
            };

            UnreportedResult::new(move || {
                if staged {
                    assigned.state.lock().lost.mark_reported(caller, number);
                }
                earlier.and(stored)
            })
        }
    }
}

/// Makes the member send its answers, except those that wait for a manual commit. Returns the
/// channels of their confirmations.
fn send_answers_now(state: &mut AssignedState) -> Vec<oneshot::Receiver<Result<()>>> {
    let mut waiting = Vec::new();
    let mut brokers = Vec::new();
    for owned in state.partitions.values_mut() {
        for last in owned.progress.last_answers() {
            waiting.push(owned.progress.wait_for(last));
            brokers.push(owned.broker);
        }
    }

    for broker in brokers {
        state.add_urgent_work(broker);
    }
    waiting
}

impl UnconfirmedWork for Assigned {
    fn confirmation(self: Arc<Self>) -> BoxFuture<'static, ()> {
        let waiting = send_answers_now(&mut self.state.lock());
        // The member logs the answers that it loses.
        Box::pin(join_all(waiting).map(drop))
    }

    fn add_to(&self, losses: &mut ExitLosses) {
        let state = self.state.lock();
        let mut partitions = state.partitions.values();
        if partitions.any(|owned| owned.progress.has_unstored_answers()) {
            losses.groups.push(self.name.clone());
        }
    }
}

fn not_held(record: &Record) -> Error {
    let place = format!("{}/{}@{}", record.topic, record.partition, record.offset);
    let message =
        format!("{place} was answered when the member no longer held it; it is delivered again");
    Error::new(ErrorCode::STALE_GENERATION, message)
}
