//! The failed records of a work queue partition: their attempts, their waits for the end of a
//! backoff or of a receipt lease, and their order afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::internal::retry_rank;
use quorate_protocol::{JobState, MemberId, Offset, RangeSet};

use crate::consumer_groups::queue::retry_time::{AttemptEnd, EndedRetry};
use crate::consumer_groups::strategy::jobs::KnownJob;

/// Maximum failed records in one lease.
pub(super) const LISTED_MAX: usize = 1_024;

/// The attempts that a record has had.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FailureHistory {
    pub(super) attempts: u32,
    /// Those of them that have asked for a delay.
    pub(super) waits: u32,
    /// Whether an operator has asked for the next one.
    pub(super) is_requested: bool,
}

impl FailureHistory {
    pub(super) const fn failures(self) -> u32 {
        self.attempts.saturating_sub(self.waits)
    }

    pub(super) fn after(self, attempts: u32, is_wait: bool) -> Self {
        // A member that got a delayed job too early gives it back without an attempt.
        let waits = self.waits + u32::from(is_wait && attempts > self.attempts);
        Self {
            attempts,
            waits: waits.min(attempts),
            is_requested: false,
        }
    }

    /// Its rank among the due retries; `None` for an untried record. No budget holds back rank 0.
    fn rank(self) -> Option<u32> {
        let ranked = if self.is_requested { 0 } else { self.attempts };
        (self.attempts > 0 || self.is_requested).then(|| retry_rank(ranked))
    }
}

/// Since when a retry is due, and a number that is unique.
type DuePlace = (Duration, u64);

#[derive(Debug, Default)]
struct RetryState {
    history: FailureHistory,
    /// Whether it has more than a receipt lease.
    has_history: bool,
    /// When the backoff or the receipt lease ends.
    due: Option<Duration>,
    place: DuePlace,
}

/// The failed records of one partition.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    records: BTreeMap<Offset, RetryState>,
    waiting: BTreeSet<(Duration, Offset)>,
    /// The records with at least one failed attempt.
    tried: RangeSet,
    /// Those of them, and the requested ones, that do not wait, by their ranks and places. A record keeps its place while a
    /// member holds it, because that may return it.
    due: BTreeMap<u32, BTreeMap<DuePlace, Offset>>,
    last_place: u64,
    /// The retries that this leader has leased: when, and after how many attempts.
    running: BTreeMap<Offset, (Duration, u32)>,
    /// Those that have ended since the last visit.
    pub(super) ended: Vec<EndedRetry>,
    /// The records whose last attempt an operator has ended, each with the member that held it.
    pub(super) revoked: BTreeMap<Offset, MemberId>,
}

impl FailedAttempts {
    /// Sets the failed attempts of a record, which is then due since this time.
    pub(super) fn add(&mut self, offset: Offset, history: FailureHistory, since: Duration) {
        self.forget(offset, offset.next());
        let record = self.records.entry(offset).or_default();
        record.history = history;
        record.has_history = true;
        if history.attempts > 0 {
            self.tried.insert(offset, offset.next());
        }
        self.enqueue(offset, since);
    }

    fn enqueue(&mut self, offset: Offset, since: Duration) {
        if let Some(record) = self.records.get_mut(&offset)
            && let Some(rank) = record.history.rank()
        {
            self.last_place += 1;
            record.place = (since, self.last_place);
            self.due
                .entry(rank)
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
        } else if let Some(rank) = record.history.rank()
            && let Some(line) = self.due.get_mut(&rank)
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
        if self.records[&offset].has_history {
            self.enqueue(offset, due);
        } else {
            self.records.remove(&offset);
        }
        Some(due)
    }

    /// The number of retries that are due, or held by members.
    pub(super) fn due(&self) -> u64 {
        self.due.values().map(|line| line.len() as u64).sum()
    }

    /// Their ranks up to `most`.
    pub(super) fn due_ranks(&self, most: u32) -> impl Iterator<Item = u32> {
        self.due.range(..=most).map(|(rank, _)| *rank)
    }

    /// Those of one rank, in the order in which they became due, and with that time.
    pub(super) fn due_in(&self, rank: u32) -> impl Iterator<Item = (Duration, Offset)> {
        let line = self.due.get(&rank).into_iter().flatten();
        line.map(|((since, _), offset)| (*since, *offset))
    }

    pub(super) fn history(&self, offset: Offset) -> FailureHistory {
        let record = self.records.get(&offset);
        record.map(|record| record.history).unwrap_or_default()
    }

    /// Begins the time of the retries among leased records. Those below `unrecorded_below` count as
    /// such.
    pub(super) fn start_retries(
        &mut self,
        now: Duration,
        leased: &RangeSet,
        unrecorded_below: Offset,
    ) {
        for (from, to) in leased.iter() {
            for offset in (from.get()..to.min(unrecorded_below).get()).map(Offset::new) {
                self.running.insert(offset, (now, u32::MAX));
            }
            let records = self.records.range(from..to);
            for (offset, record) in records.filter(|(_, record)| record.history.attempts > 0) {
                self.running.insert(*offset, (now, record.history.attempts));
            }
        }
    }

    /// Ends the time of the retries in a range, which is then charged.
    pub(super) fn end_retries(&mut self, from: Offset, to: Offset, end: AttemptEnd) {
        for (_, (leased_at, earlier)) in self.running.extract_if(from..to, |_, _| true) {
            self.ended.push(EndedRetry {
                earlier,
                leased_at,
                end,
            });
        }
    }

    /// Forgets the time of the retries in a range, which have not run.
    pub(super) fn cancel_retries(&mut self, start: Offset, end: Offset) {
        self.running
            .extract_if(start..end, |_, _| true)
            .for_each(drop);
    }

    pub(super) fn running_retries(&self) -> u64 {
        self.running.len() as u64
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
        if !self.running.is_empty() {
            self.cancel_retries(start, end);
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
