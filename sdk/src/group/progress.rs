//! The progress of one partition: which records are in flight, which are done, and what the broker
//! has confirmed. No I/O, no clock.

mod leases;
mod requests;
mod retry_rules;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_protocol::internal::{TIMEOUT_REASON, millis, requested_delay_ms};
use quorate_protocol::{
    Assign, AssignDetails, Backoffs, FailedRecord, Generation, GroupOrder, Offset, RangeSet,
    Suspects, offset_ranges,
};
use tokio::sync::oneshot;

use crate::error::{Error, Result};
use crate::group::dead_letter::stored_reason;
use crate::group::queue::key_order::KeyQueues;
use crate::group::queue::receipt_numbers::ReceiptNumbers;
use crate::record::Record;

pub(super) use retry_rules::RetryRules;

/// How far the application may be ahead of the first record that is not done.
const SPAN_MAX: u64 = 16_384;
/// The limit of unsent failures. Delivery pauses when it is reached.
const UNSENT_MAX: usize = 4_096;

/// Whether a member may have crashed with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    /// The record is announced if no other record is in flight.
    Announce,
    /// No other record may be in flight with it.
    Alone,
}

/// The application's answer for a record.
#[derive(Debug)]
pub(super) enum Answer {
    /// It was handled.
    Done,
    /// It failed, and is redelivered after a wait.
    Retry {
        record: Box<Record>,
        /// Instead of the group's backoff.
        delay: Option<Duration>,
        reason: String,
    },
    /// It cannot be handled.
    Reject { reason: String },
    /// It was in flight for longer than `group.handle_timeout_ms`.
    Overdue,
    /// It is to be delivered after this time.
    Early { wait: Duration },
    /// The application was cancelled. The record is delivered again, as the same attempt.
    Requeue { record: Box<Record> },
}

impl Answer {
    /// Whether the application has asked for a delay. Without any delay, it reports a failure.
    pub(super) fn is_wait(&self) -> bool {
        matches!(self, Self::Retry { delay: Some(delay), .. } if millis(*delay) > 0)
    }
}

/// A record that was delivered and not yet answered.
#[derive(Debug, Clone, Copy)]
struct InFlightRecord {
    /// The number of the attempt, from 1.
    attempt: u32,
    /// When it was delivered, or its timeout was last extended.
    since: Duration,
    /// Differs for each delivery, so that a late answer does not count for the next one.
    serial: u64,
    /// Whether the application has answered, and the dead letter is being published.
    is_dead_lettering: bool,
}

/// A record that waits for its next attempt.
#[derive(Debug)]
struct PendingRetry {
    record: Record,
    due: Duration,
}

/// A request that the broker has not answered.
#[derive(Debug)]
struct Unconfirmed {
    request: u64,
    settled: RangeSet,
    failed: Vec<FailedRecord>,
    release: bool,
}

/// The member's leases in a partition of a work queue.
#[derive(Debug, Default)]
struct LeaseState {
    /// Unanswered records, including prefetched ones.
    open: RangeSet,
    /// Records to return to the broker.
    returned: RangeSet,
    /// Whether a claim must be sent to the broker.
    claim_due: bool,
    /// None unless the records of each key stay in order.
    keys: Option<KeyQueues>,
    /// Items to deliver before the received records.
    front: VecDeque<Result<Record>>,
    receipts: ReceiptNumbers,
}

/// One partition that a member owns.
#[derive(Debug)]
pub(super) struct PartitionProgress {
    pub(super) generation: Generation,
    /// The number of the assignment on the broker's stream. None while no broker confirms it.
    pub(super) number: Option<u32>,
    /// Records that were delivered and not yet answered.
    delivered: BTreeMap<Offset, InFlightRecord>,
    /// How many of them may wait behind the first, at a worker that keeps their order itself.
    pub(super) ahead: usize,
    retries: VecDeque<PendingRetry>,
    /// Failed attempts of records that are not done.
    attempts: BTreeMap<Offset, u32>,
    /// In partition order: how many of these attempts have asked this member for a delay.
    waits: BTreeMap<Offset, u32>,
    /// When records that failed under an earlier assignment are due.
    backoffs: BTreeMap<Offset, Duration>,
    /// Done and confirmed by a broker.
    confirmed: RangeSet,
    /// Done, and not yet sent.
    settled: RangeSet,
    /// With `group.commit = manual`: done, and not to be sent before the application commits.
    pub(super) staged: Option<RangeSet>,
    /// Parked, and not confirmed. Only the failure is sent: a broker would store a settled record
    /// as done.
    parked: RangeSet,
    /// Records suspected of causing a crash, and those of them that must be delivered alone.
    suspects: [RangeSet; 2],
    last_serial: u64,
    failed: Vec<FailedRecord>,
    sent: Option<Unconfirmed>,
    waiting: Vec<(Offset, oneshot::Sender<Result<()>>)>,
    /// The broker has revoked the partition.
    pub(super) recalled: bool,
    /// The member releases the partition, whichever broker leads it.
    is_given_up: bool,
    /// None unless the group is a work queue.
    leases: Option<LeaseState>,
}

impl PartitionProgress {
    pub(super) fn new(assign: &Assign, order: GroupOrder) -> Self {
        let leases = (order != GroupOrder::Partition).then(|| LeaseState {
            claim_due: true,
            keys: (order == GroupOrder::Key).then(KeyQueues::default),
            ..LeaseState::default()
        });
        let mut progress = Self {
            generation: assign.generation,
            number: Some(assign.assignment),
            delivered: BTreeMap::new(),
            ahead: 0,
            retries: VecDeque::new(),
            attempts: assign.failed.iter().copied().collect(),
            waits: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            confirmed: RangeSet::default(),
            settled: RangeSet::default(),
            staged: None,
            parked: RangeSet::default(),
            suspects: Default::default(),
            last_serial: 0,
            failed: Vec::new(),
            sent: None,
            waiting: Vec::new(),
            recalled: false,
            is_given_up: false,
            leases,
        };
        progress.confirm(assign);
        progress
    }

    fn confirm(&mut self, assign: &Assign) {
        if let Some(leases) = &mut self.leases {
            leases.claim_due = true;
            return;
        }
        self.confirmed.insert(Offset::ZERO, assign.next);
        for (start, end) in offset_ranges(assign.next, &assign.settled) {
            self.confirmed.insert(start, end);
        }
    }

    /// Takes the settled and failed records that did not fit the assignment.
    pub(super) fn add_details(&mut self, details: &AssignDetails) {
        for (start, end) in offset_ranges(details.from, &details.settled) {
            self.confirmed.insert(start, end);
        }
        for (offset, attempts) in &details.failed {
            let known = self.attempts.entry(*offset).or_default();
            *known = (*known).max(*attempts);
        }
    }

    pub(super) fn add_backoffs(&mut self, frames: &[Backoffs], now: Duration) {
        let records = frames.iter().flat_map(|frame| frame.records.iter());
        self.backoffs = records
            .map(|(offset, ms)| (*offset, now.saturating_add(Duration::from_millis(*ms))))
            .collect();
    }

    /// When a record is due, if it still waits after a failure under an earlier assignment.
    pub(super) fn take_backoff(&mut self, offset: Offset, now: Duration) -> Option<Duration> {
        self.backoffs.remove(&offset).filter(|due| *due > now)
    }

    /// Whether the log has lost what a broker has confirmed, as that of a topic without a flush
    /// may. Its offsets are used again.
    pub(super) fn is_ahead_of(&self, assign: &Assign, details: &[AssignDetails]) -> bool {
        let details = details
            .iter()
            .map(|details| (details.from, &*details.settled));
        let lists = details.chain([(assign.next, &*assign.settled)]);
        let ends = lists.filter_map(|(from, runs)| offset_ranges(from, runs).last());
        let reach = ends.fold(assign.next, |reach, (_, end)| reach.max(end));
        self.confirmed.next_range(reach).is_some()
    }

    pub(super) fn add_suspects(&mut self, suspects: &Suspects) {
        let [announced, alone] = &mut self.suspects;
        let known = if suspects.alone { alone } else { announced };
        known.extend(offset_ranges(suspects.from, &suspects.records).collect());
    }

    pub(super) fn suspicion(&self, offset: Offset) -> Suspicion {
        match self.suspects.each_ref().map(|set| set.contains(offset)) {
            [_, true] => Suspicion::Alone,
            [true, _] => Suspicion::Announce,
            _ => Suspicion::None,
        }
    }

    /// Another broker leads the partition, or the connection was replaced. What was not confirmed
    /// is sent again.
    pub(super) fn resume(&mut self, assign: &Assign) {
        self.number = Some(assign.assignment);
        self.recalled = self.is_given_up;
        self.take_back();
        self.confirm(assign);
    }

    /// Delivers no further record, and releases the partition as if the broker had recalled it.
    pub(super) const fn give_up(&mut self) {
        self.is_given_up = true;
        self.recalled = true;
    }

    /// No broker confirms the assignment at the moment.
    pub(super) fn suspend(&mut self) {
        self.number = None;
        self.take_back();
    }

    /// Whether a record is done already, so that it must not be delivered.
    pub(super) fn is_settled(&self, offset: Offset) -> bool {
        self.confirmed.contains(offset)
            || self.is_unconfirmed(offset)
            || self.parked.contains(offset)
    }

    /// Whether a record is done, and no broker has confirmed that yet.
    pub(super) fn is_unconfirmed(&self, offset: Offset) -> bool {
        let sent = self.sent.as_ref();
        let sets = [
            Some(&self.settled),
            self.staged.as_ref(),
            sent.map(|sent| &sent.settled),
        ];
        sets.into_iter().flatten().any(|set| set.contains(offset))
    }

    /// Whether concurrent handlers may have another record of this partition.
    pub(super) fn has_room(&self) -> bool {
        self.delivered.len() <= self.ahead
    }

    /// Whether the next record may be delivered now.
    pub(super) fn may_deliver(&self, next: Offset) -> bool {
        let first = self.delivered.first_key_value().map(|(offset, _)| *offset);
        let span = first.map_or(0, |first| next.distance_from(first));
        // A record that is to be redelivered holds back the records after it.
        self.retries.is_empty() && !self.recalled && span < SPAN_MAX && !self.is_congested()
    }

    /// Whether so many failures wait to be sent that delivery pauses.
    pub(super) fn is_congested(&self) -> bool {
        self.failed.len() >= UNSENT_MAX
    }

    /// The earlier attempts of the next record of a partition in order, whose feed is at `unread`,
    /// and the end of its backoff. That is zero if it is not known.
    pub(super) fn next_attempts(&self, unread: Offset) -> (u32, Duration) {
        let retry = self.retries.front();
        let (next, due) = retry.map_or((unread, Duration::ZERO), |retry| {
            (retry.record.offset, retry.due)
        });
        (self.attempts.get(&next).copied().unwrap_or(0), due)
    }

    /// The earlier attempts of a record, without those that are known to have asked for a delay.
    pub(super) fn failures(&self, offset: Offset) -> u32 {
        let count = |of: &BTreeMap<Offset, u32>| of.get(&offset).copied().unwrap_or(0);
        count(&self.attempts).saturating_sub(count(&self.waits))
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Undoes the delivery of a record that the application has not received. It becomes the next
    /// record again.
    pub(super) fn put_back(&mut self, record: Record) {
        self.delivered.remove(&record.offset);
        let due = Duration::ZERO;
        match &mut self.leases {
            Some(leases) => leases.front.push_front(Ok(record)),
            None => self.retries.push_front(PendingRetry { record, due }),
        }
    }

    /// The number of records of a partition in order that were put back.
    pub(super) fn put_back_count(&self) -> u64 {
        self.retries
            .iter()
            .filter(|retry| retry.due.is_zero())
            .count() as u64
    }

    /// The next record to deliver again: at once, or the time when it is due.
    pub(super) fn take_retry(&mut self, now: Duration) -> Option<Result<(Record, u32), Duration>> {
        if self.recalled {
            return None;
        }
        let first = self.retries.front()?;
        if first.due > now {
            return Some(Err(first.due));
        }
        let record = self.retries.pop_front()?.record;
        let attempt = self.deliver(record.offset, now);
        Some(Ok((record, attempt)))
    }

    /// Marks a record as in flight. Returns the number of the attempt, from 1.
    pub(super) fn deliver(&mut self, offset: Offset, now: Duration) -> u32 {
        let attempt = self.attempts.get(&offset).copied().unwrap_or_default() + 1;
        self.last_serial += 1;
        let held = InFlightRecord {
            attempt,
            since: now,
            serial: self.last_serial,
            is_dead_lettering: false,
        };
        self.delivered.insert(offset, held);
        attempt
    }

    /// The number of the last delivery.
    pub(super) const fn last_serial(&self) -> u64 {
        self.last_serial
    }

    /// Whether this delivery of a record is still in flight.
    pub(super) fn has(&self, offset: Offset, serial: u64) -> bool {
        self.delivered
            .get(&offset)
            .is_some_and(|held| held.serial == serial)
    }

    /// The dead letter of a record is being published. The record counts as delivered until that is
    /// over, even if the member closes.
    pub(super) fn begin_dead_letter(&mut self, offset: Offset) {
        self.delivered
            .entry(offset)
            .and_modify(|held| held.is_dead_lettering = true);
    }

    /// Restarts a record's handle timeout. Returns false if the record is no longer in flight.
    pub(super) fn extend(&mut self, offset: Offset, now: Duration) -> bool {
        let held = self.delivered.get_mut(&offset);
        held.map(|held| held.since = now).is_some()
    }

    /// The records in flight since `since` or earlier, each with its attempt number.
    pub(super) fn delivered_before(&self, since: Duration) -> Vec<(Offset, u32)> {
        let held = self.delivered.iter();
        let early = held.filter(|(_, held)| held.since <= since && !held.is_dead_lettering);
        early
            .map(|(offset, held)| (*offset, held.attempt))
            .collect()
    }

    /// If a record in flight has had attempts before: how many, and when it was delivered or its
    /// timeout was last extended.
    pub(super) fn running_retry(&self, offset: Offset) -> Option<(u32, Duration)> {
        let held = self.delivered.get(&offset)?;
        (held.attempt > 1).then(|| (held.attempt - 1, held.since))
    }

    /// The same for all such records.
    pub(super) fn running_retries(&self) -> impl Iterator<Item = (u32, Duration)> {
        let tried = self.attempts.keys();
        tried.filter_map(|offset| self.running_retry(*offset))
    }

    pub(super) fn delivered(&self) -> usize {
        self.delivered.len()
    }

    /// Records that will never arrive count as done.
    pub(super) fn skip(&mut self, start: Offset, end: Offset) {
        self.settled.insert(start, end);
    }

    /// Acknowledges all records in flight. Returns their number.
    pub(super) fn finish_delivered(&mut self) -> usize {
        let done = self
            .delivered
            .extract_if(.., |_, held| !held.is_dead_lettering);
        let done: Vec<Offset> = done.map(|(offset, _)| offset).collect();
        done.iter().for_each(|offset| self.finish(*offset, false));
        done.len()
    }

    /// `at_once`: it is sent without a commit of the application.
    fn finish(&mut self, offset: Offset, at_once: bool) {
        let staged = self.staged.as_mut().filter(|_| !at_once);
        staged
            .unwrap_or(&mut self.settled)
            .insert(offset, offset.next());
        self.forget(offset, true);
    }

    /// A record has an answer. `passed`: the group continues without it, so that later ones of its
    /// key follow.
    fn forget(&mut self, offset: Offset, passed: bool) {
        self.attempts.remove(&offset);
        self.waits.remove(&offset);
        for suspects in self.suspects.iter_mut().filter(|set| !set.is_empty()) {
            suspects.remove(offset, offset.next());
        }
        let Some(leases) = &mut self.leases else {
            return;
        };
        leases.open.remove(offset, offset.next());
        leases.receipts.remove(offset);
        let Some(keys) = &mut leases.keys else {
            return;
        };
        if passed {
            keys.finish(offset);
            return;
        }
        for later in keys.fail(offset) {
            for (from, to) in leases.open.remove(later, later.next()) {
                leases.returned.insert(from, to);
            }
        }
    }

    /// Applies the application's answer for a record. Returns false if the record was no longer in
    /// flight.
    pub(super) fn answer(
        &mut self,
        offset: Offset,
        answer: Answer,
        rules: RetryRules,
        now: Duration,
    ) -> bool {
        let Some(InFlightRecord {
            attempt,
            is_dead_lettering,
            ..
        }) = self.delivered.remove(&offset)
        else {
            return false;
        };

        let is_last = rules.attempts_max > 0 && attempt >= rules.attempts_max;
        let (reason, park) = match &answer {
            Answer::Done => {
                self.finish(offset, is_dead_lettering);
                return true;
            }
            Answer::Requeue { record } => {
                self.requeue(Record::clone(record));
                return true;
            }
            Answer::Reject { reason } => (reason.as_str(), true),
            Answer::Retry { reason, .. } => (reason.as_str(), is_last),
            Answer::Overdue => (TIMEOUT_REASON, is_last && !rules.has_dead_letter),
            Answer::Early { .. } => ("it is to be delivered later", false),
        };

        let backoff = rules.wait(self.failures(offset) + 1);
        let requested = |delay| requested_delay_ms(rules.backoff, millis(delay));
        let delay_ms = match &answer {
            Answer::Retry { delay, .. } => delay.map_or(millis(backoff), requested),
            Answer::Overdue if is_last => 0,
            Answer::Overdue => millis(backoff),
            Answer::Early { wait } => requested(*wait),
            Answer::Done | Answer::Reject { .. } | Answer::Requeue { .. } => 0,
        };
        let is_wait = answer.is_wait();

        self.failed.push(FailedRecord {
            offset,
            attempts: attempt - u32::from(matches!(answer, Answer::Early { .. })),
            aside: park,
            delay_ms,
            reason: stored_reason(reason),
        });

        if self.leases.is_some() {
            // The broker parks the record, or leases it again later.
            self.forget(offset, park);
        } else if park {
            self.parked.insert(offset, offset.next());
            self.forget(offset, true);
        } else if let Answer::Retry { record, .. } = answer {
            self.attempts.insert(offset, attempt);
            if is_wait {
                *self.waits.entry(offset).or_default() += 1;
            }
            self.add_retry(*record, now.saturating_add(Duration::from_millis(delay_ms)));
        } else {
            // The hung handler has the record, so the next owner reads it again.
            self.give_up();
        }
        true
    }

    pub(super) fn add_retry(&mut self, record: Record, due: Duration) {
        let at = self
            .retries
            .partition_point(|retry| retry.record.offset < record.offset);
        self.retries.insert(at, PendingRetry { record, due });
    }

    /// In a work queue, any member may get the record next, and the later ones of its key.
    fn requeue(&mut self, record: Record) {
        let Some(leases) = &mut self.leases else {
            return self.add_retry(record, Duration::ZERO);
        };
        leases.returned.insert(record.offset, record.offset.next());
        self.forget(record.offset, false);
    }

    /// Applies another process's answer for a record. Returns false if the record was no longer in
    /// flight.
    pub(super) fn answered_elsewhere(&mut self, offset: Offset, passed: bool) -> bool {
        let had = self.delivered.remove(&offset).is_some();
        if had {
            self.forget(offset, passed);
        }
        had
    }

    /// The first record that is not done.
    pub(super) fn next_open(&self) -> Offset {
        let sent = self.sent.as_ref().map(|sent| &sent.settled);
        let mut next = Offset::ZERO;
        loop {
            let sets = [
                Some(&self.confirmed),
                Some(&self.settled),
                Some(&self.parked),
                self.staged.as_ref(),
                sent,
            ];
            let after = sets.into_iter().flatten().map(|set| set.end_of(next)).max();
            match after {
                Some(after) if after > next => next = after,
                _ => return next,
            }
        }
    }

    /// The application has stopped: unanswered records count as not delivered.
    pub(super) fn abandon_delivered(&mut self) {
        self.delivered.retain(|_, held| held.is_dead_lettering);
        self.retries.clear();
    }

    /// The member has lost the partition.
    pub(super) fn lose(self, error: &Error) {
        for (_, confirmed) in self.waiting {
            // The caller may have stopped waiting.
            let _ = confirmed.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
