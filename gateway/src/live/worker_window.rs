//! How many jobs a WebSocket's worker may have. No I/O, no clock.
//!
//! A fast worker would spend most of its time on round trips and commits, so the gateway takes
//! jobs for it beyond its slots: as many as it has answered in half of the last interval. A slow
//! worker gets none, and so keeps no job from the others.
//!
//! These jobs wait in the gateway, unless the worker has joined with `ahead`. Then they wait at the
//! worker, which has to give them back when it slows down: only the worker knows which jobs it has
//! started.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{PartitionId, TopicId};

use crate::live::request::UNSETTLED_MAX;

/// The most jobs that are taken before the worker has slots for them.
pub(super) const PREFETCH_MAX: usize = 1_000;
/// A shorter `handle_timeout_ms` could expire for a prefetched job before that is given back.
const PREFETCH_TIMEOUT_MIN: Duration = Duration::from_secs(1);

type Answers = BTreeMap<(TopicId, PartitionId), usize>;

/// Where the jobs wait for which the worker has no slot yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefetching {
    Off,
    InGateway,
    AtWorker,
}

impl Prefetching {
    pub(super) fn of(takes_ahead: bool, has_leases: bool, time_limit: Option<Duration>) -> Self {
        // A job's time starts when it is sent, so a handler that blocks its process would fail all
        // jobs that wait there.
        if takes_ahead && time_limit.is_none() {
            Self::AtWorker
        } else if has_leases && time_limit.is_none_or(|limit| limit >= PREFETCH_TIMEOUT_MIN) {
            Self::InGateway
        } else {
            Self::Off
        }
    }
}

#[derive(Debug)]
pub(super) struct WorkerWindow {
    slots: usize,
    prefetching: Prefetching,
    /// The answers of each partition in this interval, and in the last one.
    answers: Answers,
    last_answers: Answers,
    prefetch: usize,
}

impl WorkerWindow {
    pub(super) const fn new(slots: usize, prefetching: Prefetching) -> Self {
        Self {
            slots,
            prefetching,
            answers: Answers::new(),
            last_answers: Answers::new(),
            prefetch: 0,
        }
    }

    /// Counts a job that the worker has handled, which one that it gives back is not.
    pub(super) fn note_answer(&mut self, partition: (TopicId, PartitionId)) {
        *self.answers.entry(partition).or_default() += 1;
    }

    pub(super) fn end_interval(&mut self) {
        self.last_answers = std::mem::take(&mut self.answers);

        self.prefetch = match self.prefetching {
            Prefetching::Off => 0,
            _ => (self.last_answers.values().sum::<usize>() / 2).min(PREFETCH_MAX),
        };
    }

    /// Prefetches nothing until an interval has shown the worker's rate again.
    pub(super) fn forget_rate(&mut self) {
        self.answers.clear();
        self.end_interval();
    }

    /// The worker takes no further job.
    pub(super) fn close(&mut self) {
        *self = Self::new(0, Prefetching::Off);
    }

    /// Whether the end of an interval would change nothing.
    pub(super) fn is_idle(&self) -> bool {
        self.answers.is_empty() && self.last_answers.is_empty()
    }

    pub(super) const fn prefetch(&self) -> usize {
        self.prefetch
    }

    pub(super) fn sends_ahead(&self) -> bool {
        self.prefetching == Prefetching::AtWorker
    }

    /// The most jobs in the gateway and at the worker together.
    pub(super) const fn taken_max(&self) -> usize {
        self.slots + self.prefetch
    }

    /// The most jobs at the worker.
    pub(super) fn sent_max(&self) -> usize {
        match self.prefetching {
            Prefetching::AtWorker => self.taken_max().min(UNSETTLED_MAX),
            Prefetching::Off | Prefetching::InGateway => self.slots,
        }
    }

    /// In partition order: how many records may wait behind the one that runs. Each partition has
    /// its own number, or the records of a slow one would fill the slots of the others.
    pub(super) fn ahead_in(&self, partition: (TopicId, PartitionId)) -> usize {
        let answers = self.last_answers.get(&partition);
        answers.map_or(0, |answers| (answers / 2).min(self.prefetch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOTS: usize = 4;
    const FAST: (TopicId, PartitionId) = (TopicId::new(1), PartitionId::new(0));
    const SLOW: (TopicId, PartitionId) = (TopicId::new(1), PartitionId::new(1));

    fn window_after(answers: usize, prefetching: Prefetching) -> WorkerWindow {
        let mut window = WorkerWindow::new(SLOTS, prefetching);
        (0..answers).for_each(|_| window.note_answer(FAST));
        window.end_interval();
        window
    }

    #[test]
    fn short_time_limit_allows_no_prefetch() {
        let prefetching = |ms| Prefetching::of(false, true, Some(Duration::from_millis(ms)));
        assert_eq!(
            [999, 1_000].map(prefetching),
            [Prefetching::Off, Prefetching::InGateway]
        );
    }

    #[test]
    fn job_with_a_time_limit_does_not_wait_at_its_worker() {
        let limit = Some(Duration::from_secs(3_600));
        assert_eq!(
            [false, true].map(|has_leases| Prefetching::of(true, has_leases, limit)),
            [Prefetching::Off, Prefetching::InGateway]
        );
    }

    #[test]
    fn prefetch_follows_the_rate_up_to_its_limit() {
        let prefetch = |answers| window_after(answers, Prefetching::InGateway).prefetch();
        assert_eq!(
            [0, 1, 20, 2 * PREFETCH_MAX + 2].map(prefetch),
            [0, 0, 10, PREFETCH_MAX]
        );
    }

    #[test]
    fn only_a_worker_that_takes_jobs_ahead_gets_more_than_its_slots() {
        let sent_max = |answers, prefetching| window_after(answers, prefetching).sent_max();
        assert_eq!(sent_max(20, Prefetching::InGateway), SLOTS);
        assert_eq!(sent_max(20, Prefetching::AtWorker), SLOTS + 10);
        assert_eq!(sent_max(100_000, Prefetching::AtWorker), UNSETTLED_MAX);
    }

    #[test]
    fn slow_partition_gets_no_record_ahead_beside_a_fast_one() {
        let mut window = WorkerWindow::new(SLOTS, Prefetching::AtWorker);
        (0..200).for_each(|_| window.note_answer(FAST));
        window.note_answer(SLOW);

        window.end_interval();

        assert_eq!([FAST, SLOW].map(|one| window.ahead_in(one)), [100, 0]);
    }

    #[test]
    fn window_shrinks_to_the_slots_after_an_interval_without_answers() {
        let mut window = window_after(200, Prefetching::AtWorker);

        window.end_interval();

        assert_eq!((window.sent_max(), window.ahead_in(FAST)), (SLOTS, 0));
        assert!(window.is_idle());
    }
}
