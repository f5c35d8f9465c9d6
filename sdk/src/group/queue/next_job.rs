//! Lets the retries of all brokers go before their new jobs.
//!
//! A broker leases its due retries first, but knows none of the other brokers. A slow application
//! asks all brokers when a handler is free, and returns what it does not need. It would always get
//! the record of the fastest broker, so the member waits a moment for the others, and prefers a
//! retry. A fast application soon handles all that it has prefetched, so the order does not matter.

use std::time::Duration;

use crate::group::owned::{NextDelivery, OwnedPartition, PartitionKey, Sessions, Taking, Wanted};
use crate::group::queue::state::QueueState;
use crate::group::state::AssignedState;

/// Up to this speed, an application counts as slow when it has a retry. A faster one has prefetched
/// new jobs before that retry, and preferring them all could starve the other partitions.
const SLOW_SPEED_MAX: usize = 3;
/// How long a broker may take to lease a single record, besides its round trip.
const JOB_ANSWER_TIME: Duration = Duration::from_millis(5);
/// A broker without records sends no answer, so most of these waits last to their end. They take at
/// most one of this many parts of the member's time.
const TIME_PARTS: u32 = 20;

pub(super) fn longest_rtt(brokers: &Sessions) -> Duration {
    let sessions = brokers.values();
    sessions.fold(Duration::ZERO, |rtt, session| rtt.max(session.rtt))
}

impl QueueState {
    /// Until when an application that has asked all brokers waits for those that have not answered,
    /// if it is slow. Each gets its round trip and `answer_time`.
    pub(super) fn answers_awaited(
        &mut self,
        brokers: &Sessions,
        now: Duration,
        asked_at: Duration,
        answer_time: Duration,
    ) -> Option<Duration> {
        let end = asked_at + longest_rtt(brokers) + answer_time;
        (now < end && brokers.len() > 1 && self.speed(now) <= 1).then_some(end)
    }

    /// The member begins to ask all brokers for a record.
    pub(super) fn await_answers(&mut self, brokers: &Sessions, now: Duration) {
        if let Some(end) = self.answers_awaited(brokers, now, now, JOB_ANSWER_TIME)
            && now >= self.answers_awaited_until + (end - now) * (TIME_PARTS - 1)
        {
            self.answers_awaited_until = end;
        }
    }
}

impl AssignedState {
    /// The next record of a work queue without priorities.
    pub(in crate::group) fn next_job(
        &mut self,
        now: Duration,
        wanted: Wanted,
        taking: Taking,
    ) -> NextDelivery {
        if let Some(key) = self.partition_with_retry(now)
            && let NextDelivery::Item(item) = self.next_of(key, now, wanted)
        {
            return NextDelivery::Item(item);
        }

        // A batch has waited before its first record.
        if let Some(queue) = self.order.queue()
            && now < queue.answers_awaited_until
            && !matches!(taking, Taking::InBatch { .. })
            && self.has_only_some_answers()
        {
            return NextDelivery::Wait(Some(queue.answers_awaited_until));
        }
        self.next_in_turn(now, wanted)
    }

    fn partition_with_retry(&mut self, now: Duration) -> Option<PartitionKey> {
        let queue = self.order.queue_mut()?;
        if !queue.may_have_retry || queue.speed(now) > SLOW_SPEED_MAX {
            return None;
        }

        let mut partitions = self.partitions.iter();
        let found = partitions.find(|(_, owned)| owned.progress.has_prefetched_retry());
        queue.may_have_retry = found.is_some();
        found.map(|(key, _)| *key)
    }

    /// Whether one broker has leased a record, and another one that has partitions has not.
    fn has_only_some_answers(&self) -> bool {
        let has_records = |owned: &&OwnedPartition| owned.progress.prefetched() > 0;
        let answered = self.partitions.values().filter(has_records);
        let answered: Vec<_> = answered.map(|owned| owned.broker).collect();

        let mut all = self.partitions.values();
        !answered.is_empty() && all.any(|owned| !answered.contains(&owned.broker))
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::BrokerId;

    use super::*;

    #[test]
    fn waits_take_a_twentieth_of_the_time_at_most() {
        let (mut queue, mut brokers) = (QueueState::default(), Sessions::new());
        for broker in [1, 2].map(BrokerId::new) {
            brokers.entry(broker).or_default().rtt = Duration::from_millis(45);
        }

        let waiting = (1_000..11_000).map(Duration::from_millis).filter(|now| {
            queue.await_answers(&brokers, *now);
            *now < queue.answers_awaited_until
        });

        assert_eq!(waiting.count(), 500);
    }
}
