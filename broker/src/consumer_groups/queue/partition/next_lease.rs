//! Chooses the records of the next lease in one partition: retries of one rank, or untried ones.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_protocol::internal::retry_urgency;
use quorate_protocol::{Offset, RangeSet};

use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::failed_attempts::LISTED_MAX;

/// How many suspects of crashes are searched for one that is free.
const SUSPECTS_SEARCHED: usize = 64;
/// The rank of the records that may have failed under an earlier leader, whose log had no room for
/// that.
const UNRECORDED: u32 = u32::MAX;

impl QueuePartition {
    /// Chooses the most urgent retries with at most `attempts_max`, or else untried records.
    pub(in crate::consumer_groups::queue) fn next_lease(
        &mut self,
        now: Duration,
        limits: LeaseLimits,
        attempts_max: u32,
    ) -> Option<RangeSet> {
        if limits.is_trial {
            return self.next_trial(limits);
        }

        let mut ranks: Vec<_> = self.urgencies(now, attempts_max).collect();
        ranks.sort_by_key(|(urgency, _)| Reverse(*urgency));
        let retries = ranks.into_iter().find_map(|(_, rank)| match rank {
            UNRECORDED => self.next_untried(Offset::ZERO, limits),
            _ => self.next_retries(rank, limits),
        });
        retries.or_else(|| self.next_untried(self.unrecorded_below, limits))
    }

    /// That of the most urgent retry with at most `attempts_max`.
    pub(in crate::consumer_groups::queue) fn urgency(
        &self,
        now: Duration,
        attempts_max: u32,
    ) -> Option<Duration> {
        if self.has_uncounted_retry() {
            return Some(Duration::MAX);
        }
        let urgencies = self.urgencies(now, attempts_max);
        urgencies.map(|(urgency, _)| urgency).max()
    }

    /// The ranks with a record to lease, each with the urgency of its first one.
    fn urgencies(&self, now: Duration, attempts_max: u32) -> impl Iterator<Item = (Duration, u32)> {
        let firsts = self.failed.due_ranks(attempts_max).filter_map(|rank| {
            let (since, _) = self.leasable_retries(rank).next()?;
            Some((since, rank))
        });
        let has_unrecorded = attempts_max == UNRECORDED && self.has_unrecorded();
        let unrecorded = has_unrecorded.then_some((self.lease_times.loaded, UNRECORDED));

        firsts
            .chain(unrecorded)
            .map(move |(since, rank)| (retry_urgency(rank, now.saturating_sub(since)), rank))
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
    fn next_trial(&mut self, limits: LeaseLimits) -> Option<RangeSet> {
        let newest = self
            .tries_newest
            .then(|| self.free.newest(self.timed_below, self.failed.tried()));
        let lease = self.next_untried(newest.flatten().unwrap_or(Offset::ZERO), limits)?;

        self.tries_newest = !self.tries_newest;
        Some(lease)
    }

    fn next_untried(&mut self, from: Offset, limits: LeaseLimits) -> Option<RangeSet> {
        let range = self.leasable_from().max(from)..self.timed_below;
        self.free.next_untried(range, &self.failed, limits)
    }

    fn next_retries(&self, rank: u32, limits: LeaseLimits) -> Option<RangeSet> {
        let most = limits.capacity.min(limits.share).min(LISTED_MAX as u64);
        let retries = self.leasable_retries(rank).zip(0..most);
        let leased: RangeSet = retries
            .map(|((_, offset), _)| (offset, offset.next()))
            .collect();
        (!leased.is_empty()).then_some(leased)
    }

    fn leasable_retries(&self, rank: u32) -> impl Iterator<Item = (Duration, Offset)> {
        let range = self.leasable_from()..self.timed_below;
        self.failed
            .due_in(rank)
            .filter(move |(_, offset)| range.contains(offset) && self.free.may_lease(*offset))
    }

    /// Whether a record without any attempt may wait for a member.
    pub(in crate::consumer_groups::queue) fn has_untried(&self) -> bool {
        self.free
            .first_untried(self.leasable_from(), self.timed_below)
            .is_some()
    }

    /// Whether a record may be leased, if only one that waits for its turn.
    pub(super) fn has_next(&self) -> bool {
        let mut ranks = self.failed.due_ranks(u32::MAX);
        self.has_untried() || ranks.any(|rank| self.leasable_retries(rank).next().is_some())
    }
}
