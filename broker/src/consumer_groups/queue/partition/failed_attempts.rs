//! The failed records of a work queue partition: their attempts, their waits for the end of a
//! backoff or of a receipt lease, and their order afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{JobState, MemberId, Offset, RangeSet};

use crate::consumer_groups::queue::retry_turns::{FailureHistory, RetryLine};
use crate::consumer_groups::strategy::jobs::KnownJob;

/// Maximum failed records in one lease.
pub(super) const LISTED_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct RetryState {
    history: FailureHistory,
    /// When the backoff or the receipt lease ends.
    due: Option<Duration>,
    /// Its place among the due retries of its line.
    place: u64,
    /// When this leader has last leased it.
    started: Option<Duration>,
}

/// The failed records of one partition.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    records: BTreeMap<Offset, RetryState>,
    waiting: BTreeSet<(Duration, Offset)>,
    /// The records with at least one failed attempt.
    tried: RangeSet,
    /// Those of them that do not wait, by their places. A record keeps its place while a member
    /// holds it, because that may return it.
    due: BTreeMap<RetryLine, BTreeMap<u64, Offset>>,
    last_place: u64,
    /// The records whose last attempt an operator has ended, each with the member that held it.
    pub(super) revoked: BTreeMap<Offset, MemberId>,
}

impl FailedAttempts {
    /// Sets the failed attempts of a record, which is then due.
    pub(super) fn add(&mut self, offset: Offset, history: FailureHistory) {
        self.forget(offset, offset.next());
        self.records.entry(offset).or_default().history = history;
        if history.attempts > 0 {
            self.tried.insert(offset, offset.next());
        }
        self.enqueue(offset);
    }

    fn enqueue(&mut self, offset: Offset) {
        if let Some(record) = self.records.get_mut(&offset)
            && let Some(line) = record.history.line()
        {
            self.last_place += 1;
            record.place = self.last_place;
            self.due
                .entry(line)
                .or_default()
                .insert(record.place, offset);
        }
    }

    /// Takes a record from the waiting or the due ones.
    fn dequeue(&mut self, offset: Offset) {
        let Some(record) = self.records.get_mut(&offset) else {
            return;
        };
        if let Some(due) = record.due.take() {
            self.waiting.remove(&(due, offset));
        } else if let Some(line) = record
            .history
            .line()
            .and_then(|line| self.due.get_mut(&line))
        {
            line.remove(&record.place);
        }
    }

    /// Makes a record wait until `due`, without counting an attempt.
    pub(super) fn wait(&mut self, offset: Offset, due: Duration) {
        self.dequeue(offset);
        self.records.entry(offset).or_default().due = Some(due);
        self.waiting.insert((due, offset));
    }

    /// Returns when the wait would have ended, if there is one.
    pub(super) fn end_wait(&mut self, offset: Offset) -> Option<Duration> {
        let due = self.records.get(&offset)?.due?;
        self.dequeue(offset);
        self.enqueue(offset);
        Some(due)
    }

    /// The number of retries that are due, or held by members.
    pub(super) fn due(&self) -> u64 {
        self.due.values().map(|line| line.len() as u64).sum()
    }

    /// Those of one line, in the order in which they became due.
    pub(super) fn due_in(&self, line: RetryLine) -> impl Iterator<Item = Offset> {
        self.due
            .get(&line)
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
    }

    pub(super) fn history(&self, offset: Offset) -> FailureHistory {
        let record = self.records.get(&offset);
        record.map(|record| record.history).unwrap_or_default()
    }

    pub(super) fn note_start(&mut self, now: Duration, leased: &RangeSet) {
        for (from, to) in leased.iter() {
            for (_, record) in self.records.range_mut(from..to) {
                record.started = Some(now);
            }
        }
    }

    pub(super) fn started(&self, offset: Offset) -> Option<Duration> {
        self.records.get(&offset)?.started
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
            self.dequeue(offset);
            self.records.remove(&offset);
        }
    }

    /// Takes the next record whose wait is over.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<Offset> {
        let (due, offset) = self.waiting.first().copied()?;
        if due > now {
            return None;
        }
        self.end_wait(offset)
            .expect("a record that is forgotten stops waiting");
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
                attempts: record.history.attempts,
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
        self.history(offset).attempts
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
        failed.map(|(offset, record)| (*offset, record.history.attempts))
    }
}
