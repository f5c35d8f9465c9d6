//! Lets the retries of all brokers go before their new jobs.
//!
//! A broker leases its due retries first, but knows none of the other brokers. A slow application
//! asks all brokers when a handler is free, and returns what it does not need. It would always get
//! the record of the fastest broker, so the member waits a moment for the others, and prefers a
//! retry. A fast application soon handles all that it has prefetched, so the order does not matter.

use std::time::Duration;

use crate::group::owned::{NextDelivery, OwnedPartition, PartitionKey, Taking, Wanted};
use crate::group::state::AssignedState;

/// Up to this speed, an application counts as slow when it has a retry. A faster one has prefetched
/// new jobs before that retry, and preferring them all could starve the other partitions.
const SLOW_SPEED_MAX: usize = 3;

impl AssignedState {
    /// The member begins to ask all brokers for records.
    pub(super) fn await_answers(&mut self, now: Duration) {
        if self.brokers.len() > 1 && self.speed(now) <= 1 {
            let rtt = self.longest_rtt();
            self.answer_wait.begin(now, rtt);
        }
    }

    pub(super) fn longest_rtt(&self) -> Duration {
        let sessions = self.brokers.values();
        sessions.fold(Duration::ZERO, |rtt, session| rtt.max(session.rtt))
    }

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
        if let Some(until) = self.answer_wait.end(now)
            && !matches!(taking, Taking::InBatch { .. })
            && self.has_only_some_answers()
        {
            return NextDelivery::Wait(Some(until));
        }
        self.next_in_turn(now, wanted)
    }

    fn partition_with_retry(&mut self, now: Duration) -> Option<PartitionKey> {
        if !self.may_have_retry || self.speed(now) > SLOW_SPEED_MAX {
            return None;
        }

        let mut partitions = self.partitions.iter();
        let found = partitions.find(|(_, owned)| owned.progress.has_prefetched_retry());
        self.may_have_retry = found.is_some();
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
