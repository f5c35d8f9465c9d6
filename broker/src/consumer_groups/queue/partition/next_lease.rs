//! Chooses the records of the next lease in one partition: retries of one class, or untried ones.

use quorate_protocol::{Offset, RangeSet};

use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::failed_attempts::LISTED_MAX;
use crate::consumer_groups::queue::retry_turns::RetryClass;

impl QueuePartition {
    /// Chooses from the first class that has its turn, or else from the untried records. Also
    /// returns whether the member must hold nothing else.
    pub(in crate::consumer_groups::queue) fn next_lease(
        &mut self,
        limits: LeaseLimits,
        has_turn: impl Fn(RetryClass) -> bool,
    ) -> Option<(RangeSet, bool)> {
        if limits.is_trial {
            return self.next_trial(limits);
        }

        let retries = self
            .failed
            .due_classes()
            .filter(|class| has_turn(*class))
            .find_map(|class| self.next_retries(class, limits));
        let from = if has_turn(RetryClass::Unrecorded) {
            Offset::ZERO
        } else {
            self.unrecorded_below
        };
        retries.or_else(|| self.next_untried(from, limits))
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

    fn next_retries(&self, class: RetryClass, limits: LeaseLimits) -> Option<(RangeSet, bool)> {
        let most = limits.capacity.min(limits.share).min(LISTED_MAX as u64);
        let mut leased = RangeSet::default();

        for offset in self.leasable_retries(class) {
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

    fn leasable_retries(&self, class: RetryClass) -> impl Iterator<Item = Offset> {
        let range = self.leasable_from()..self.timed_below;
        self.failed
            .due_in(class)
            .filter(move |offset| range.contains(offset) && self.free.may_lease(*offset))
    }

    /// Whether a record may be leased, if only from a class that yields.
    pub(super) fn has_next(&self) -> bool {
        self.free
            .has_untried(self.leasable_from(), self.timed_below)
            || self
                .failed
                .due_classes()
                .any(|class| self.leasable_retries(class).next().is_some())
    }
}
