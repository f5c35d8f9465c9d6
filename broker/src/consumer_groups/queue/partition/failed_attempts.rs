//! The failed records of a work queue partition: their attempts, and their waits for the end of a
//! backoff or of a receipt lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{JobState, MemberId, Offset, RangeSet};

use crate::consumer_groups::strategy::jobs::KnownJob;

/// Maximum failed records in one lease.
const LISTED_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct RetryState {
    attempts: u32,
    /// When the backoff or the receipt lease ends.
    due: Option<Duration>,
}

/// The failed records of one partition.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    records: BTreeMap<Offset, RetryState>,
    waiting: BTreeSet<(Duration, Offset)>,
    /// The records with at least one failed attempt.
    tried: RangeSet,
    /// The records whose last attempt an operator has ended, each with the member that held it.
    pub(super) revoked: BTreeMap<Offset, MemberId>,
}

impl FailedAttempts {
    /// Records that `attempts` attempts have failed. With `due`, the record backs off until then.
    pub(super) fn add(&mut self, offset: Offset, attempts: u32, due: Option<Duration>) {
        self.forget(offset, offset.next());
        self.waiting.extend(due.map(|due| (due, offset)));
        self.records.insert(offset, RetryState { attempts, due });
        if attempts > 0 {
            self.tried.insert(offset, offset.next());
        }
    }

    /// Makes a record wait until `due`, without counting an attempt.
    pub(super) fn wait(&mut self, offset: Offset, due: Duration) {
        self.end_wait(offset);
        self.records.entry(offset).or_default().due = Some(due);
        self.waiting.insert((due, offset));
    }

    pub(super) fn end_wait(&mut self, offset: Offset) {
        let record = self.records.get_mut(&offset);
        if let Some(due) = record.and_then(|record| record.due.take()) {
            self.waiting.remove(&(due, offset));
        }
    }

    pub(super) fn is_waiting(&self, offset: Offset) -> bool {
        self.records
            .get(&offset)
            .is_some_and(|record| record.due.is_some())
    }

    /// The number of records that are backing off or leased to receipts.
    pub(super) fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// The records with at least one failed attempt.
    pub(super) const fn tried(&self) -> &RangeSet {
        &self.tried
    }

    /// Forgets a range of records that are settled or start over.
    pub(super) fn forget(&mut self, start: Offset, end: Offset) {
        if !self.tried.is_empty() {
            self.tried.remove(start, end);
        }
        while let Some((offset, _)) = self.records.range(start..end).next() {
            let offset = *offset;
            self.revoked.remove(&offset);
            if let Some(RetryState { due: Some(due), .. }) = self.records.remove(&offset) {
                self.waiting.remove(&(due, offset));
            }
        }
    }

    /// Takes the next record whose wait is over.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<Offset> {
        let (due, offset) = self.waiting.first().copied()?;
        if due > now {
            return None;
        }
        self.waiting.pop_first();
        let record = self
            .records
            .get_mut(&offset)
            .expect("a record that is forgotten stops waiting");
        record.due = None;
        Some(offset)
    }

    /// When the next wait is over.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.waiting.first().map(|(due, _)| *due)
    }

    /// The records in a range that wait.
    pub(super) fn waiting_in(&self, from: Offset, to: Offset) -> impl Iterator<Item = Offset> {
        let records = self.records.range(from..to);
        let waiting = records.filter(|(_, record)| record.due.is_some());
        waiting.map(|(offset, _)| *offset)
    }

    /// Whether a record has failed or was retried. Its delivery time no longer applies then.
    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.records.contains_key(&offset)
    }

    /// The records from `from` on. Those without a due time may be leased to members again.
    /// `wall_start` is the Unix time at monotonic time 0.
    pub(super) fn jobs(
        &self,
        from: Offset,
        wall_start: Duration,
    ) -> impl Iterator<Item = KnownJob> {
        self.records
            .range(from..)
            .map(move |(offset, record)| KnownJob {
                attempts: record.attempts,
                due: record.due.map(|due| wall_start.saturating_add(due)),
                ..KnownJob::new(*offset, JobState::RETRYING)
            })
    }

    /// The number of the attempt that runs, or begins next.
    pub(super) fn next_attempt(&self, offset: Offset) -> u32 {
        self.attempts(offset).saturating_add(1)
    }

    /// How many attempts have failed for a record.
    pub(super) fn attempts(&self, offset: Offset) -> u32 {
        let record = self.records.get(&offset);
        record.map_or(0, |record| record.attempts)
    }

    /// Maximum records in the next lease. A member restarts the attempt count of any record that
    /// its lease does not list, so all failed records must fit the list.
    pub(super) fn lease_records_max(&self) -> u64 {
        if self.records.len() > LISTED_MAX {
            LISTED_MAX as u64
        } else {
            u64::MAX
        }
    }

    /// The failed attempts of the records in a range.
    pub(super) fn listed(&self, from: Offset, to: Offset) -> impl Iterator<Item = (Offset, u32)> {
        let failed = self.records.range(from..to).take(LISTED_MAX);
        failed.map(|(offset, record)| (*offset, record.attempts))
    }
}
