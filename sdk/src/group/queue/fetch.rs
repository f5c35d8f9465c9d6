//! Collects the leases for a batch. The records stay prefetched until the batch is complete, so a
//! caller may stop waiting at any time.

use std::time::Duration;

use quorate_protocol::{BrokerId, Fetch};

use crate::group::assigned::Assigned;
use crate::group::order::Order;
use crate::group::owned::{BatchWait, BrokerSession, Sessions};
use crate::group::queue::fetch_round::{BatchStep, ROUND_TIME_MAX, Round};
use crate::group::queue::state::{Interest, QueueState};
use crate::group::state::{AssignedState, Ending};

/// For this long after a round, records whose keys have become free are delivered without another
/// one. Otherwise each record of a busy key would take a round trip.
const BUSY_KEY_TIME: Duration = Duration::from_millis(100);
/// How long a broker may take to lease the retries for a full batch, besides its round trip. A
/// broker that has died delays the batch by no more than this.
const BATCH_ANSWER_TIME: Duration = Duration::from_millis(100);

impl AssignedState {
    /// How many prefetched records can be delivered, and how many wait for their keys.
    fn count_prefetched(&mut self) -> (usize, usize) {
        let (mut ready, mut blocked) = (0, 0);
        for owned in self.partitions.values_mut() {
            owned.find_keys();
            let all = usize::try_from(owned.progress.prefetched()).unwrap_or(usize::MAX);
            let waiting = owned.progress.keys().map_or(0, |keys| keys.waiting());
            ready += all.saturating_sub(waiting);
            blocked += waiting;
        }
        (ready, blocked)
    }

    /// A slow application that polls without waiting finds only prefetched records, so the member
    /// asks for those that no other member wants.
    pub(super) fn prefetch_for_polling(&mut self, now: Duration) {
        if let Order::Queue(queue) = &mut self.order
            && queue.batch.polled > 0
            && !queue.wants_record()
            && queue.speed(now) == 0
        {
            queue.interest = Interest::Idle;
            queue.batch.wanted = queue.batch.polled;
            self.brokers
                .values_mut()
                .for_each(BrokerSession::add_urgent_work);
        }
    }

    /// Until when a batch of `max` records waits for the brokers. `None`: it has what there is.
    fn collect(&mut self, now: Duration, max: usize, wait: BatchWait) -> Option<Duration> {
        let (ready, blocked) = self.count_prefetched();
        let (queue, brokers) = (self.order.queue_mut()?, &mut self.brokers);
        let round = queue.batch.round;
        let awaited = round.and_then(|round| awaited(brokers, now, round.until));
        // The broker of a retry or of a preferred topic need not be the first to answer.
        if ready >= max && !(self.has_priority && awaited.is_some()) {
            let asked_at = round?.until - ROUND_TIME_MAX;
            return awaited.min(queue.answers_awaited(brokers, now, asked_at, BATCH_ANSWER_TIME));
        }
        let completed = queue.batch.completed;
        let is_recent = completed.is_some_and(|time| now < time + BUSY_KEY_TIME);
        if round.is_none() && ready > 0 && blocked > 0 && is_recent {
            return None;
        }
        queue.want(brokers, now, max);
        match round {
            _ if wait == BatchWait::Never => None,
            Some(_) if awaited.is_some() => awaited,
            Some(round) if !round.was_empty && blocked > round.blocked && now < round.until => {
                // Later records of some keys have taken the place of other keys.
                queue.begin_round(brokers, now, round.until, blocked)
            }
            Some(round) if !round.was_empty || ready == 0 => {
                let was_empty = ready == 0;
                queue.batch.round = Some(Round { was_empty, ..round });
                queue.batch.completed = Some(now);
                None
            }
            // Records that arrive after an empty round may be the first of many.
            Some(_) | None => queue.begin_round(brokers, now, now + ROUND_TIME_MAX, blocked),
        }
    }
}

fn awaited(brokers: &mut Sessions, now: Duration, until: Duration) -> Option<Duration> {
    let sessions = brokers.values_mut();
    sessions
        .filter_map(|session| session.fetch.awaited(now, until))
        .min()
}

impl QueueState {
    /// Asks all brokers. Returns when to look again at the latest, if any is to be waited for.
    fn begin_round(
        &mut self,
        brokers: &mut Sessions,
        now: Duration,
        until: Duration,
        blocked: usize,
    ) -> Option<Duration> {
        self.batch.round = Some(Round {
            until,
            blocked,
            was_empty: false,
        });
        for session in brokers.values_mut() {
            session.fetch.begin();
            session.add_urgent_work();
        }
        awaited(brokers, now, until)
    }

    /// Tells the brokers that the application waits for `records`.
    fn want(&mut self, brokers: &mut Sessions, now: Duration, records: usize) {
        if std::mem::replace(&mut self.batch.wanted, records) != records {
            brokers
                .values_mut()
                .for_each(BrokerSession::add_urgent_work);
        }
        self.note_waiting(brokers, now, self.wants_untried);
    }
}

impl Assigned {
    /// Until when a batch of `max` records waits for the brokers. `None`: take what there is,
    /// and then call [`Self::end_taking`].
    pub(in crate::group) fn collect(&self, max: usize, wait: BatchWait) -> Option<Duration> {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        if !matches!(state.ending, Ending::No) {
            return None;
        }
        state.order.queue_mut()?.offered = None;
        let free = self.options.in_flight_max().saturating_sub(state.in_flight);
        let max = max.min(if state.breaker.is_open() {
            free.min(1)
        } else {
            free
        });
        // The first record that arrives completes a batch of one.
        let needs_round = max > 1 || (max == 1 && wait == BatchWait::ForBrokers);
        let until = needs_round.then(|| state.collect(now, max, wait)).flatten();
        if until.is_none() {
            state.order.queue_mut()?.batch.step = BatchStep::Taking;
        }
        until
    }

    /// The call takes no further records, so the member may return the others to the brokers.
    pub(in crate::group) fn end_taking(&self) {
        let mut state = self.state.lock();
        if let Order::Queue(queue) = &mut state.order
            && std::mem::take(&mut queue.batch.step) == BatchStep::ReturnDeferred
        {
            state.brokers.values_mut().for_each(BrokerSession::add_work);
        }
    }

    /// A call has returned a batch of this size. The member asks for no further records.
    pub(in crate::group) fn end_batch(&self, size: usize) {
        let mut state = self.state.lock();
        if let Order::Queue(queue) = &mut state.order {
            let was_asking = queue.wants_record() || queue.batch.wanted > 0;
            queue.stop_waiting();
            queue.batch.last_size = size;
            if size > 0 {
                state.guard.end_batch();
            }
            if was_asking {
                state.brokers.values_mut().for_each(BrokerSession::add_work);
            }
        }
    }

    /// The application polls for batches of this size without waiting, or with 0 does not.
    pub(in crate::group) fn set_polled(&self, records: usize) {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        if let Order::Queue(queue) = &mut state.order {
            queue.batch.polled = records;
        }
        state.prefetch_for_polling(now);
    }

    /// The request of the current round, if it is due for this broker.
    pub(in crate::group) fn take_fetch(&self, broker: BrokerId) -> Option<Fetch> {
        let mut state = self.state.lock();
        // Until the broker has the answers, their records count against the demand.
        let mut owned = state.partitions.values();
        if !state.brokers.get(&broker)?.fetch.is_due()
            || owned.any(|owned| owned.broker == broker && owned.progress.has_unsent())
        {
            return None;
        }
        state.last_request += 1;
        let request = state.last_request;
        state.brokers.get_mut(&broker)?.fetch.sent(request);
        drop(state);

        let demand = self.demand(broker);
        Some(Fetch { request, demand })
    }
}
