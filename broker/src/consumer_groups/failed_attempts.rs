//! The records of a work queue whose handling has failed: how often, and when each may be lent again.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_protocol::Offset;

/// After so many deaths of its members, a record is lent to a member that has no other one.
const DEATHS_MAX: u32 = 2;
/// Failed records in one loan.
const LISTED_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct RetryState {
    attempts: u32,
    /// When the record may be lent again, if it waits.
    due: Option<Duration>,
    /// How many members have died with the record.
    deaths: u32,
}

/// The failed records of one partition.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    records: BTreeMap<Offset, RetryState>,
    waiting: BTreeSet<(Duration, Offset)>,
}

impl FailedAttempts {
    /// Notes that `attempts` attempts have failed. With `due`, the record waits until then.
    pub(super) fn add(&mut self, offset: Offset, attempts: u32, due: Option<Duration>) {
        if let Some(due) = due {
            self.waiting.insert((due, offset));
        }
        let record = self.records.entry(offset).or_default();
        (record.attempts, record.due) = (attempts, due);
    }

    /// Notes that a member has died with a record. Returns how many attempts have failed now.
    pub(super) fn add_death(&mut self, offset: Offset) -> u32 {
        let record = self.records.entry(offset).or_default();
        (record.attempts, record.deaths) = (record.attempts + 1, record.deaths + 1);
        record.attempts
    }

    /// The records in a range are done, or begin anew.
    pub(super) fn forget(&mut self, start: Offset, end: Offset) {
        while let Some((offset, _)) = self.records.range(start..end).next() {
            let offset = *offset;
            if let Some(RetryState { due: Some(due), .. }) = self.records.remove(&offset) {
                self.waiting.remove(&(due, offset));
            }
        }
    }

    /// The next record whose wait is over.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<Offset> {
        let (due, offset) = self.waiting.first().copied()?;
        if due > now {
            return None;
        }
        self.waiting.pop_first();
        if let Some(record) = self.records.get_mut(&offset) {
            record.due = None;
        }
        Some(offset)
    }

    /// Ends the wait of the records in a range, and returns them.
    pub(super) fn take_waiting(&mut self, from: Offset, to: Offset) -> Vec<Offset> {
        let mut taken = Vec::new();
        for (offset, record) in self.records.range_mut(from..to) {
            if let Some(due) = record.due.take() {
                self.waiting.remove(&(due, *offset));
                taken.push(*offset);
            }
        }
        taken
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

    /// How many attempts have failed for a record.
    pub(super) fn attempts(&self, offset: Offset) -> u32 {
        let record = self.records.get(&offset);
        record.map_or(0, |record| record.attempts)
    }

    /// How many records a loan may have. A member counts the attempts of a record from 1 again if its loan does not list them.
    pub(super) fn loan_max(&self) -> u64 {
        match self.records.len() > LISTED_MAX {
            true => LISTED_MAX as u64,
            false => u64::MAX,
        }
    }

    /// The failed attempts of the records in a range.
    pub(super) fn listed(&self, from: Offset, to: Offset) -> impl Iterator<Item = (Offset, u32)> {
        let failed = self.records.range(from..to).take(LISTED_MAX);
        failed.map(|(offset, record)| (*offset, record.attempts))
    }

    /// The first record in a range with which so many members have died that it is lent alone.
    pub(super) fn first_deadly(&self, from: Offset, to: Offset) -> Option<Offset> {
        let mut records = self.records.range(from..to);
        let deadly = records.find(|(_, record)| record.deaths >= DEATHS_MAX);
        deadly.map(|(offset, _)| *offset)
    }
}
