//! Takes work from a program that exceeds `group.handle_timeout_ms`.
//!
//! The attempt fails in every order. A work queue leases records only to members that ask for them,
//! but partitions are assigned to all members. So in partition order, a member whose program has
//! stopped asking *steps out*: it leaves the group until the program asks again.

use std::time::Duration;

use quorate_protocol::BrokerId;
use quorate_protocol::internal::RepeatedAttempt;

use crate::group::assigned::Assigned;
use crate::group::order::Order;
use crate::group::owned::{self, BrokerSession};
use crate::group::progress::Answer;
use crate::group::state::AssignedState;

/// Bounds of the interval at which handle timeouts are checked.
const CHECK_MIN: Duration = Duration::from_millis(50);
const CHECK_MAX: Duration = Duration::from_secs(5);
/// The time in which a program with a free slot asks for a record after it was woken.
const ASKING_TIME: Duration = Duration::from_millis(250);

impl AssignedState {
    /// The application asks for a record, and has room for it.
    pub(super) fn note_asking(&mut self) {
        if let Order::Partitioned(partitioned) = &mut self.order
            && partitioned.overdue_since.take().is_some()
        {
            self.brokers
                .values_mut()
                .for_each(BrokerSession::add_urgent_work);
        }
    }

    fn overdue_since(&self) -> Option<Duration> {
        match &self.order {
            Order::Partitioned(partitioned) => partitioned.overdue_since,
            Order::Queue(_) => None,
        }
    }
}

impl Assigned {
    /// Fails the records whose handle timeout has expired. Returns when to check again.
    pub(in crate::group) fn expire_handlers(&self) -> Option<Duration> {
        let timeout = self.options.handle_timeout?;
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;

        let mut late = Vec::new();
        let since = now.checked_sub(timeout);
        for (key, owned) in &mut state.partitions {
            for (offset, attempt) in since
                .map(|since| owned.progress.delivered_before(since))
                .unwrap_or_default()
            {
                let topic = &owned.topic;
                let rules = state.rules;
                tracing::warn!(%topic, %offset, ?timeout, "no answer for a record within group.handle_timeout_ms");
                state
                    .lost
                    .withdraw(owned::late(&format!("{topic}/{}", key.1)));
                owned.answer(offset, Answer::Overdue, rules, now);
                late.push((owned.broker, *key, offset, attempt - 1));
            }
        }

        for (broker, key, offset, earlier) in &late {
            if *earlier > 0 {
                let attempt = RepeatedAttempt {
                    earlier: *earlier,
                    has_succeeded: false,
                };
                state.charge_retry(now, attempt, timeout);
            }
            if let Order::Partitioned(partitioned) = &mut state.order {
                partitioned.answered_at = now;
                partitioned.overdue_since = Some(now);
            }
            state.in_flight = state.in_flight.saturating_sub(1);
            state.finished(now, *key, Some(*offset), true);
            state.add_urgent_work(*broker);
        }
        if !late.is_empty() {
            self.signals.wake();
        }

        Some(now + (timeout / 8).clamp(CHECK_MIN, CHECK_MAX))
    }

    /// Begins to step out at a broker, if the application hangs. Returns whether it does.
    pub(in crate::group) fn step_out(&self, broker: BrokerId) -> bool {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        if state.in_flight > 0
            || state
                .overdue_since()
                .is_none_or(|since| now < since + ASKING_TIME)
        {
            return false;
        }

        state.brokers.entry(broker).or_default().has_stepped_out = true;
        for owned in state
            .partitions
            .values_mut()
            .filter(|owned| owned.broker == broker)
        {
            owned.progress.give_up();
        }
        true
    }

    pub(in crate::group) fn has_stepped_out(&self, broker: BrokerId) -> bool {
        self.state
            .lock()
            .brokers
            .get(&broker)
            .is_some_and(|session| session.has_stepped_out)
    }

    /// After the member has stepped out at a broker: waits until the application asks for a record.
    pub(in crate::group) async fn wait_for_application(&self, broker: BrokerId) {
        let mut work = self.work_for(broker);
        {
            let mut state = self.state.lock();
            let unreleased = state
                .partitions
                .iter()
                .filter(|(_, owned)| owned.broker == broker)
                .map(|(key, _)| *key);
            for key in unreleased.collect::<Vec<_>>() {
                state.remove(key);
            }
        }

        let hangs = || self.state.lock().overdue_since().is_some();
        while hangs() && work.changed().await.is_ok() {}
    }
}
