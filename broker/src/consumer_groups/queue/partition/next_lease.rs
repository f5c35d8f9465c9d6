//! Chooses the records of the next lease in one partition: retries of one line, or untried ones.

use quorate_protocol::{Offset, RangeSet};

use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::failed_attempts::LISTED_MAX;
use crate::consumer_groups::queue::retry_turns::RetryLine;

/// How many suspects of crashes are searched for one that is free.
const SUSPECTS_SEARCHED: usize = 64;

impl QueuePartition {
    /// Chooses from the first line that has its turn, or else from the untried records. Also
    /// returns whether the member must hold nothing else.
    pub(in crate::consumer_groups::queue) fn next_lease(
        &mut self,
        limits: LeaseLimits,
        has_turn: impl Fn(RetryLine) -> bool,
    ) -> Option<(RangeSet, bool)> {
        if limits.is_trial {
            return self.next_trial(limits);
        }

        let mut lines = RetryLine::ALL.into_iter().filter(|line| has_turn(*line));
        let retries = lines.find_map(|line| match line {
            RetryLine::Unrecorded if self.has_unrecorded() => {
                self.next_untried(Offset::ZERO, limits)
            }
            _ => self.next_retries(line, limits),
        });
        retries.or_else(|| self.next_untried(self.unrecorded_below, limits))
    }

    /// The first line that has its turn and a record to lease.
    pub(in crate::consumer_groups::queue) fn first_line(
        &self,
        has_turn: impl Fn(RetryLine) -> bool,
    ) -> Option<RetryLine> {
        let mut lines = RetryLine::ALL.into_iter().filter(|line| has_turn(*line));
        lines.find(|line| match line {
            RetryLine::Ordinary if self.has_uncounted_retry() => true,
            RetryLine::Unrecorded => self.has_unrecorded(),
            _ => self.leasable_retries(*line).next().is_some(),
        })
    }

    fn has_unrecorded(&self) -> bool {
        let first = || {
            self.free
                .first_untried(self.leasable_from(), self.timed_below)
        };
        self.unrecorded_below > Offset::ZERO && first().is_some_and(|at| at < self.unrecorded_below)
    }

    /// Whether a record is free again after a crash that was not counted as its attempt. It comes
    /// before the later untried records of its partition.
    fn has_uncounted_retry(&self) -> bool {
        let from = self.leasable_from().max(self.unrecorded_below);
        let suspects = self.crashes.suspects().within(from, self.timed_below);
        suspects
            .flat_map(|(from, to)| (from.get()..to.get()).map(Offset::new))
            .take(SUSPECTS_SEARCHED)
            .any(|offset| self.free.may_lease(offset) && self.failed.attempts(offset) == 0)
    }

    /// Bad records tend to be adjacent, so a circuit breaker's trials come from both ends of the
    /// backlog.
    fn next_trial(&mut self, limits: LeaseLimits) -> Option<(RangeSet, bool)> {
        let newest = self
            .tries_newest
            .then(|| self.free.newest(self.timed_below, self.failed.tried()));
        let lease = self.next_untried(newest.flatten().unwrap_or(Offset::ZERO), limits)?;

        self.tries_newest = !self.tries_newest;
        Some(lease)
    }

    fn next_untried(&mut self, from: Offset, limits: LeaseLimits) -> Option<(RangeSet, bool)> {
        let range = self.leasable_from().max(from)..self.timed_below;
        self.free
            .next_untried(range, &self.failed, self.crashes.alone(), limits)
    }

    fn next_retries(&self, line: RetryLine, limits: LeaseLimits) -> Option<(RangeSet, bool)> {
        let most = limits.capacity.min(limits.share).min(LISTED_MAX as u64);
        let mut leased = RangeSet::default();

        for offset in self.leasable_retries(line) {
            let is_alone = limits.isolates && self.crashes.alone().contains(offset);
            if is_alone && !(limits.is_idle && leased.is_empty()) {
                continue;
            }

            leased.insert(offset, offset.next());
            if is_alone || leased.len() >= most {
                return Some((leased, is_alone));
            }
        }
        (!leased.is_empty()).then_some((leased, false))
    }

    fn leasable_retries(&self, line: RetryLine) -> impl Iterator<Item = Offset> {
        let range = self.leasable_from()..self.timed_below;
        self.failed
            .due_in(line)
            .filter(move |offset| range.contains(offset) && self.free.may_lease(*offset))
    }

    /// Whether a record may be leased, if only one that waits for its turn.
    pub(super) fn has_next(&self) -> bool {
        let untried = self
            .free
            .first_untried(self.leasable_from(), self.timed_below);
        let mut lines = RetryLine::ALL.into_iter();
        untried.is_some() || lines.any(|line| self.leasable_retries(line).next().is_some())
    }
}
