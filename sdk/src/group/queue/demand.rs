//! Flow control of a work queue: how many records a member requests from each broker, and when it
//! returns prefetched records that its application does not take.
//!
//! A demand is a level, not an increment: the records of that broker that the member may hold at a
//! time. It is the sum of those in flight, the broker's share of those to prefetch, and some that
//! wait for their keys. Prefetching hides the round trip from a fast application, but a slow one
//! would keep records from idle members, so the number follows the application's speed.
//!
//! | [`Interest`] | becomes | when |
//! |---|---|---|
//! | any | `Waiting` | the application polls and finds nothing |
//! | any | `None` | it gets a record, or its call for a batch returns |
//! | `Waiting` | `Idle` | records have been ready for `OFFER_TIME`, and it has not polled again |
//! | `None` | `Idle` | it is slow, and polls for batches without waiting (`prefetch_for_polling`) |
//!
//! An application wants a record while it is `Waiting` or `Idle`. The demand of an `Idle` one says
//! `standby`, and brokers prefer other members.
//!
//! The member cannot see that the application has dropped the future of a call. So when records are
//! ready, it sets `offered` and wakes the application; a poll clears `offered`.
//!
//! The circuit breaker (`circuit_breaker.rs`) opens while every record fails, and then wants an
//! *untried* one, which has never failed. The `guard` (`crash_guard.rs`) *announces* a record to
//! its broker before the delivery, so that a crash can be attributed to it.
//!
//! Invariants: a member that has ended demands nothing. An open breaker limits the prefetching to
//! one record for each broker, besides those that wait for their keys.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{BrokerId, Demand, MemberState};

use crate::group::assigned::Assigned;
use crate::group::order::Order;
use crate::group::owned::{BrokerSession, OwnedPartition, PartitionKey, Sessions, Taking};
use crate::group::queue::next_job::longest_rtt;
use crate::group::queue::state::{Interest, QueueState};
use crate::group::state::{AssignedState, Ending};

/// An application with more records in flight than this probably batches them, as for one database
/// insert. Judged by its answers alone it would seem slow, and get one record per round trip.
const COLLECTING_ABOVE: usize = 64;
/// How long a prefetched record is kept for an application that polled for one and then stopped
/// polling.
const OFFER_TIME: Duration = Duration::from_millis(250);
/// A record that is alone in flight for this long is announced to its broker.
const LONG_RUNNING: Duration = Duration::from_secs(1);
/// The rate is measured over this many round trips, so that prefetched records last until more have
/// arrived.
const ROUND_TRIPS: u32 = 3;
/// The member prefetches what its application needs in this many windows of the rate.
const WINDOWS_AHEAD: usize = 2;
/// One of this many parts of the prefetched records is divided evenly among the brokers. By recent
/// deliveries alone, a broker that had no records would get no demand, and could never send any.
const PARTS: usize = 4;

/// A broker's share of the `ahead` records to prefetch. One part is divided evenly among the
/// `leaders` brokers with partitions, the others by their recent deliveries: `sent` from this one,
/// `all` in total.
fn share(ahead: usize, leaders: usize, sent: usize, all: usize) -> usize {
    // Every division rounds up, so that a demand for one record reaches every broker.
    let even = ahead.div_ceil(leaders.max(1));
    if all == 0 {
        return even;
    }
    let by_deliveries = (ahead * sent).div_ceil(all);
    (even + (PARTS - 1) * by_deliveries).div_ceil(PARTS)
}

impl QueueState {
    /// Notes that the application waits for a record, and lets the brokers know that it has
    /// capacity.
    pub(in crate::group) fn note_waiting(
        &mut self,
        brokers: &mut Sessions,
        now: Duration,
        untried: bool,
    ) {
        self.occupation.note_free_slot(now);

        if self.interest != Interest::Waiting || self.wants_untried != untried {
            self.interest = Interest::Waiting;
            self.wants_untried = untried;
            self.await_answers(brokers, now);
            brokers
                .values_mut()
                .for_each(BrokerSession::add_urgent_work);
        }
    }

    /// A broker's share of the records to prefetch.
    fn share_of(
        &mut self,
        brokers: &mut Sessions,
        partitions: &BTreeMap<PartitionKey, OwnedPartition>,
        broker: BrokerId,
        ahead: usize,
        now: Duration,
    ) -> usize {
        let mut leaders = 0;
        let mut sent = None;
        let mut all = 0;
        let mut rtt = Duration::ZERO;
        for (id, session) in brokers {
            if partitions.values().any(|owned| owned.broker == *id) {
                session.received.window = self.rate.window;
                let recent = session.received.recent(now);
                leaders += 1;
                all += recent;
                rtt = rtt.max(session.rtt);
                sent = sent.or_else(|| (*id == broker).then_some(recent));
            }
        }
        // The rates extend a window that is shorter than a tenth of a second.
        self.rate.window = rtt * ROUND_TRIPS;
        self.collecting.window = rtt * ROUND_TRIPS;
        // A broker assigns a partition only to a member that has a demand, so one that has assigned
        // none is asked for one record.
        sent.map_or_else(|| ahead.min(1), |sent| share(ahead, leaders, sent, all))
    }
}

impl AssignedState {
    /// Notes that a record was delivered. If the application is slow, other members may get the
    /// next ones.
    pub(in crate::group) fn note_delivery(&mut self, now: Duration, taking: Taking) {
        let Order::Queue(queue) = &mut self.order else {
            return;
        };

        queue.stop_waiting();
        queue.batch.last_size = 0;
        queue.rate.delivered_at = now;
        // The caller of a batch has said how many records it needs.
        if self.in_flight > COLLECTING_ABOVE && taking != (Taking::InBatch { several: true }) {
            queue.collecting.add(now);
        }
        if queue.speed(now) == 0 || self.breaker.is_open() {
            self.brokers.values_mut().for_each(BrokerSession::add_work);
        }
    }

    /// Returns prefetched records to the brokers if the application has stopped polling. Returns
    /// whether it must be woken to find that out.
    fn withdraw_offer(&mut self, now: Duration) -> bool {
        let has_prefetched = || {
            self.partitions
                .values()
                .any(|owned| owned.progress.prefetched() > 0)
        };
        let queue = self.order.queue_mut();
        let Some(queue) = queue.filter(|queue| queue.wants_record() && has_prefetched()) else {
            return false;
        };
        let Some(since) = queue.offered else {
            queue.offered = Some(now);
            return true;
        };
        if now >= since + OFFER_TIME {
            queue.offered = None;
            queue.interest = Interest::Idle;
            // The batch has to ask for these records again.
            queue.batch.round = None;
            self.partitions
                .values_mut()
                .for_each(|owned| owned.return_prefetched());
            self.brokers
                .values_mut()
                .for_each(BrokerSession::add_urgent_work);
        }
        false
    }
}

impl Assigned {
    /// What the brokers of a work queue have to know besides the demand, and when that changes by
    /// itself.
    pub(in crate::group) fn member_state(&self) -> Option<(MemberState, Option<Duration>)> {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let (rtt, stores_leases) = (longest_rtt(&state.brokers), state.stores_leases);
        let queue = state.order.queue_mut()?;
        let is_asking = queue.wants_record();

        let is_occupied = queue.occupation.check(now, is_asking, rtt);
        let changes_at = queue
            .occupation
            .ends_at(rtt)
            .filter(|_| is_occupied && is_asking);
        let member = MemberState {
            stores_leases,
            is_occupied,
        };
        Some((member, changes_at))
    }

    /// How many records a broker may lease: those in flight, and about as many as the application
    /// handles in the next few hundred milliseconds, or the batch that it waits for. Returns the
    /// prefetched records of a slow application to the broker.
    pub(in crate::group) fn demand(&self, broker: BrokerId) -> Demand {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        // Any later change triggers another send.
        if let Some(session) = state.brokers.get_mut(&broker) {
            session.has_work = false;
        }
        let (Order::Queue(queue), Ending::No) = (&mut state.order, &state.ending) else {
            return Demand::default();
        };
        let is_open = state.breaker.is_open();
        let wants_record = queue.wants_record();
        let ahead = if is_open {
            0
        } else {
            queue.speed(now) * WINDOWS_AHEAD
        };
        // The application has already asked for a record whose announcement is not confirmed yet,
        // so that record must not be returned as unused.
        let ahead = ahead.max(usize::from(wants_record || state.guard.waiting.is_some()));
        let free = self
            .options
            .leases_max()
            .min(state.in_flight_limit)
            .saturating_sub(state.in_flight);
        // Any one broker may have all records of a batch.
        let batch = if is_open { 0 } else { queue.batch.wanted };
        let share = queue.share_of(
            &mut state.brokers,
            &state.partitions,
            broker,
            ahead.min(free),
            now,
        );
        let session = state.brokers.get(&broker);
        let carried = session.map_or(usize::MAX, |session| session.transfer.records_max());
        let share = share.max(batch.min(free)).min(carried);
        let mut records = share;
        for owned in state
            .partitions
            .values_mut()
            .filter(|owned| owned.broker == broker)
        {
            records += owned.progress.delivered();
            // Records that wait for their keys must not take the place of one that could be
            // delivered.
            let keys = owned.progress.keys().filter(|_| wants_record);
            let waiting = keys
                .map_or(0, |keys| keys.waiting())
                .min(usize::try_from(owned.progress.prefetched()).unwrap_or(usize::MAX));
            // Prefetched records go back if the application needs none, or if records that wait for
            // their keys fill all the room. A batch that is being taken may still need them.
            let is_unused = ahead == 0 && owned.progress.prefetched() > 0;
            if (is_unused || (waiting > 0 && waiting >= free)) && queue.batch.may_return() {
                owned.return_prefetched();
            } else {
                records += waiting.min(free.saturating_sub(share));
            }
        }
        Demand {
            records: u32::try_from(records).unwrap_or(u32::MAX),
            untried: is_open && queue.wants_untried,
            standby: queue.interest == Interest::Idle,
        }
    }

    /// Checks for long-running records and unused prefetched ones. Returns when to check again,
    /// unless the member has no records from this broker.
    pub(in crate::group) fn check_in_flight(&self, broker: BrokerId) -> Option<Duration> {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let was_waiting = state.guard.waiting.is_some();
        state.guard.expire(now);
        // All brokers get their records back together. Otherwise the next batch could consist of
        // the new jobs of one, while the suspects of another have just gone back.
        if was_waiting && state.guard.waiting.is_none() {
            state.brokers.values_mut().for_each(BrokerSession::add_work);
        }

        // If the program crashes now, this record is the only suspect, and the broker can count the
        // attempt against it.
        if state.in_flight == 1 {
            let since = now.checked_sub(LONG_RUNNING);
            let mut all = state.partitions.iter();
            let only = all.find_map(|(key, owned)| {
                Some((*key, owned.progress.delivered_before(since?).pop()?))
            });
            if let Some((key, (offset, attempt))) = only
                && let Some(candidate) = state.candidate(key, offset, attempt)
            {
                state.guard.announce(now, candidate, true);
            }
        }
        state.send_announcements();
        state.prefetch_for_polling(now);
        let is_probed = state.withdraw_offer(now);
        let mut owned = state
            .partitions
            .values()
            .filter(|owned| owned.broker == broker);
        let has_records =
            owned.any(|owned| owned.progress.prefetched() > 0 || owned.progress.delivered() > 0);
        let next_check = (has_records && state.is_work_queue()).then_some(now + OFFER_TIME);
        drop(state);
        if is_probed {
            self.signals.wake();
        }
        next_check
    }

    /// When to call [`Self::check_in_flight`] after records have arrived.
    pub(in crate::group) fn offer_end(&self) -> Duration {
        self.core.clock.monotonic() + OFFER_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_with_the_backlog_gets_most_of_the_demand() {
        assert_eq!(share(900, 9, 0, 0), 100);
        assert_eq!(share(900, 9, 500, 500), 700);
        assert_eq!(share(900, 9, 0, 500), 25);
        assert_eq!(share(900, 1, 500, 500), 900);
        assert_eq!([0, 1].map(|ahead| share(ahead, 9, 0, 500)), [0, 1]);
    }
}
