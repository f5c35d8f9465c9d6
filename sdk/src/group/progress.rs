//! One partition that a member owns: which records the program has, which are done, and what the broker
//! has confirmed. No I/O, no clock.

mod key_turns;
mod retry_rules;

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::time::Duration;

use quorate_protocol::Assign;
use quorate_protocol::Bounded;
use quorate_protocol::Claim;
use quorate_protocol::ErrorCode;
use quorate_protocol::FailedRecord;
use quorate_protocol::Generation;
use quorate_protocol::GroupOrder;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;
use quorate_protocol::Settle;
use quorate_protocol::Text;
use quorate_protocol::offset_ranges;
use quorate_protocol::offset_runs;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::error::Result;
use crate::record::Record;

pub(super) use key_turns::KeyTurns;
pub(super) use retry_rules::RetryRules;

/// How far the program may be ahead of the first record that is not done.
const SPAN_MAX: u64 = 16_384;
/// Failed records in one request.
const FAILED_MAX: usize = 128;
/// Pairs of numbers in one request.
const RUNS_MAX: usize = 8_192;
/// Pairs of numbers in one request for records that are given back.
const RETURNED_MAX: usize = 1_024;

/// How the program has dealt with a record.
#[derive(Debug)]
pub(super) enum Answer {
    /// It is done.
    Done,
    /// It failed, and is delivered again after a wait.
    Retry {
        record: Box<Record>,
        /// Instead of the group's back-off.
        delay: Option<Duration>,
        reason: String,
    },
    /// It cannot be handled.
    Reject { reason: String },
    /// The program had it for longer than `group.handle_timeout_ms`.
    Overdue,
    /// It is to be delivered after this time.
    Early { wait: Duration },
}

/// A record that the program has.
#[derive(Debug, Clone, Copy)]
struct Begun {
    /// The number of the attempt, from 1.
    attempt: u32,
    /// When the program got it, or has asked for more time.
    since: Duration,
}

/// A record that is to be delivered again.
#[derive(Debug)]
struct Again {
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

/// What a work queue has lent to this member.
#[derive(Debug, Default)]
struct LentState {
    /// Records without an answer, including those that the program has not begun.
    open: RangeSet,
    /// Records to give back.
    returned: RangeSet,
    /// Whether the broker has to be told what the member has.
    claim_due: bool,
    /// None unless the records of each key stay in order.
    keys: Option<KeyTurns>,
}

/// One partition that a member owns.
#[derive(Debug)]
pub(super) struct PartitionProgress {
    pub(super) generation: Generation,
    /// The number of the assignment on the broker's stream. None while no broker confirms it.
    pub(super) number: Option<u32>,
    /// Records that the program has.
    delivered: BTreeMap<Offset, Begun>,
    again: VecDeque<Again>,
    /// Failed attempts of records that are not done.
    attempts: BTreeMap<Offset, u32>,
    /// Done and confirmed by a broker.
    confirmed: RangeSet,
    /// Done, and not yet sent.
    settled: RangeSet,
    failed: Vec<FailedRecord>,
    sent: Option<Unconfirmed>,
    waiting: Vec<(Offset, oneshot::Sender<Result<()>>)>,
    /// The broker has asked for the partition.
    pub(super) recalled: bool,
    /// None unless the group is a work queue.
    lent: Option<LentState>,
}

impl PartitionProgress {
    pub(super) fn new(assign: &Assign, order: GroupOrder) -> Self {
        let lent = (order != GroupOrder::Partition).then(|| LentState {
            claim_due: true,
            keys: (order == GroupOrder::Key).then(KeyTurns::default),
            ..LentState::default()
        });
        let mut progress = Self {
            generation: assign.generation,
            number: Some(assign.assignment),
            delivered: BTreeMap::new(),
            again: VecDeque::new(),
            attempts: assign.failed.iter().copied().collect(),
            confirmed: RangeSet::default(),
            settled: RangeSet::default(),
            failed: Vec::new(),
            sent: None,
            waiting: Vec::new(),
            recalled: false,
            lent,
        };
        progress.confirm(assign);
        progress
    }

    fn confirm(&mut self, assign: &Assign) {
        if let Some(lent) = &mut self.lent {
            lent.claim_due = true;
            return;
        }
        self.confirmed.insert(Offset::ZERO, assign.next);
        for (start, end) in offset_ranges(assign.next, &assign.settled) {
            self.confirmed.insert(start, end);
        }
    }

    /// Another broker leads the partition, or the connection was replaced. What was not confirmed is sent
    /// again.
    pub(super) fn resume(&mut self, assign: &Assign) {
        self.number = Some(assign.assignment);
        self.recalled = false;
        self.take_back();
        self.confirm(assign);
    }

    /// No broker confirms the assignment at the moment.
    pub(super) fn suspend(&mut self) {
        self.number = None;
        self.take_back();
    }

    /// Counts what was sent and not confirmed as not sent.
    fn take_back(&mut self) {
        if let Some(Unconfirmed {
            settled, failed, ..
        }) = self.sent.take()
        {
            self.settled.extend(settled);
            let later = std::mem::replace(&mut self.failed, failed);
            self.failed.extend(later);
        }
    }

    /// A work queue lends records to this member.
    pub(super) fn add_lent(&mut self, ranges: &[(Offset, Offset)], failed: &[(Offset, u32)]) {
        if let Some(lent) = &mut self.lent {
            for (from, to) in ranges {
                lent.open.insert(*from, *to);
                // Counts from before a redrive do not hold any more.
                let lent = *from..*to;
                self.attempts.retain(|offset, _| !lent.contains(offset));
                // The broker has taken such a failure. Sent again, it would count for the new attempt.
                if let Some(sent) = &mut self.sent {
                    sent.failed.retain(|failed| !lent.contains(&failed.offset));
                }
            }
            self.attempts.extend(failed.iter().copied());
        }
    }

    /// Whether a record was lent, and the program has not got it yet.
    fn is_unbegun(&self, offset: Offset) -> bool {
        let lent = self.lent.as_ref();
        lent.is_some_and(|lent| lent.open.contains(offset)) && !self.delivered.contains_key(&offset)
    }

    /// The number of lent records that the program has not begun.
    pub(super) fn unbegun(&self) -> u64 {
        let open = self.lent.as_ref().map_or(0, |lent| lent.open.len());
        open.saturating_sub(u64::try_from(self.delivered.len()).unwrap_or(u64::MAX))
    }

    /// Gives back the lent records that the program has not begun.
    pub(super) fn return_unbegun(&mut self) {
        let Some(lent) = &mut self.lent else {
            return;
        };
        let mut kept = RangeSet::default();
        for offset in self.delivered.keys() {
            kept.insert(*offset, offset.next());
            lent.open.remove(*offset, offset.next());
        }
        lent.returned
            .extend(std::mem::replace(&mut lent.open, kept));
    }

    /// What the member has, if the broker has to be told. Failures are sent before, and their records are not claimed: an earlier
    /// leader may have lent them to other members.
    pub(super) fn take_claim(&mut self) -> Option<Claim> {
        let assignment = self.number.filter(|_| self.failed.is_empty())?;
        let lent = self.lent.as_mut().filter(|lent| lent.claim_due)?;
        lent.claim_due = false;
        // The broker takes back what the claim does not name, and may lend it to this member again at once.
        lent.returned = RangeSet::default();
        let mut held = lent.open.clone();
        held.extend(self.settled.clone());
        let from = held.first().unwrap_or(Offset::ZERO);
        // What is left out is delivered again.
        let runs = offset_runs(from, held.iter(), RUNS_MAX);
        Some(Claim {
            assignment,
            from,
            held: Bounded::clipped(runs),
        })
    }

    /// Whether a record is done already, so that it must not be delivered.
    pub(super) fn is_settled(&self, offset: Offset) -> bool {
        self.confirmed.contains(offset) || self.is_unconfirmed(offset)
    }

    /// Whether a record is done, and no broker has confirmed that yet.
    pub(super) fn is_unconfirmed(&self, offset: Offset) -> bool {
        let sent = self.sent.as_ref();
        self.settled.contains(offset) || sent.is_some_and(|sent| sent.settled.contains(offset))
    }

    /// Whether the next record may be delivered now. `one`: only if the program has none of this partition.
    pub(super) fn may_deliver(&self, next: Offset, one: bool) -> bool {
        let first = self.delivered.first_key_value().map(|(offset, _)| *offset);
        let span = first.map_or(0, |first| next.distance_from(first));
        // A record that is to be delivered again holds back the records after it.
        !self.recalled && self.again.is_empty() && !(one && first.is_some()) && span < SPAN_MAX
    }

    /// The next record to deliver again: at once, or the time when it is due.
    pub(super) fn take_again(&mut self, now: Duration) -> Option<Result<(Record, u32), Duration>> {
        if self.recalled {
            return None;
        }
        let first = self.again.front()?;
        if first.due > now {
            return Some(Err(first.due));
        }
        let record = self.again.pop_front()?.record;
        let attempt = self.deliver(record.offset, now);
        Some(Ok((record, attempt)))
    }

    /// Notes that the program gets a record. Returns the number of the attempt, from 1.
    pub(super) fn deliver(&mut self, offset: Offset, now: Duration) -> u32 {
        let attempt = self.attempts.get(&offset).copied().unwrap_or_default() + 1;
        let since = now;
        self.delivered.insert(offset, Begun { attempt, since });
        attempt
    }

    /// The program still works on a record. Returns false if it has the record no longer.
    pub(super) fn extend(&mut self, offset: Offset, now: Duration) -> bool {
        let begun = self.delivered.get_mut(&offset);
        begun.map(|begun| begun.since = now).is_some()
    }

    /// The records that the program has since `since` or longer.
    pub(super) fn begun_before(&self, since: Duration) -> Vec<Offset> {
        let begun = self.delivered.iter();
        let early = begun.filter(|(_, begun)| begun.since <= since);
        early.map(|(offset, _)| *offset).collect()
    }

    pub(super) fn delivered(&self) -> usize {
        self.delivered.len()
    }

    /// Records that will never arrive count as done.
    pub(super) fn skip(&mut self, start: Offset, end: Offset) {
        self.settled.insert(start, end);
    }

    /// All records that the program has are done.
    pub(super) fn finish_delivered(&mut self) {
        for offset in std::mem::take(&mut self.delivered).into_keys() {
            self.finish(offset);
        }
    }

    fn finish(&mut self, offset: Offset) {
        self.settled.insert(offset, offset.next());
        self.forget(offset, true);
    }

    /// A record has an answer. `passed`: the group goes on without it, so that later ones of its key follow.
    fn forget(&mut self, offset: Offset, passed: bool) {
        self.attempts.remove(&offset);
        let Some(lent) = &mut self.lent else {
            return;
        };
        lent.open.remove(offset, offset.next());
        let Some(keys) = &mut lent.keys else {
            return;
        };
        if passed {
            keys.finish(offset);
            return;
        }
        for later in keys.fail(offset) {
            for (from, to) in lent.open.remove(later, later.next()) {
                lent.returned.insert(from, to);
            }
        }
    }

    /// What keeps the records of each key in order, if the group does.
    pub(super) fn keys(&mut self) -> Option<&mut KeyTurns> {
        self.lent.as_mut()?.keys.as_mut()
    }

    /// Whether a record that has waited for an earlier one of its key may be delivered now.
    pub(super) fn has_turn(&self) -> bool {
        let lent = self.lent.as_ref();
        let keys = lent.and_then(|lent| lent.keys.as_ref());
        keys.is_some_and(KeyTurns::has_next)
    }

    /// Returns a lent record if the program may get it now: it was not given back, and the program has no
    /// other one of its key. Otherwise the record waits, or is dropped.
    pub(super) fn begin_lent(&mut self, record: Record) -> Option<Record> {
        let is_lent = self.is_unbegun(record.offset);
        let keys = self.lent.as_mut().and_then(|lent| lent.keys.as_mut());
        match keys {
            Some(keys) if is_lent => keys.begin(record),
            // It was given back, and others of its key may have been lent again since.
            Some(keys) => {
                if !self.delivered.contains_key(&record.offset) {
                    keys.finish(record.offset);
                }
                None
            }
            None => is_lent.then_some(record),
        }
    }

    /// Takes the program's answer for a record. Returns false if it had no longer the record.
    pub(super) fn answer(
        &mut self,
        offset: Offset,
        answer: Answer,
        rules: RetryRules,
        now: Duration,
    ) -> bool {
        let Some(Begun { attempt, .. }) = self.delivered.remove(&offset) else {
            return false;
        };
        let is_last = rules.attempts_max > 0 && attempt >= rules.attempts_max;
        let (reason, aside) = match &answer {
            Answer::Done => {
                self.finish(offset);
                return true;
            }
            Answer::Reject { reason } => (reason.as_str(), true),
            Answer::Retry { reason, .. } => (reason.as_str(), is_last),
            Answer::Overdue => (
                "the program took longer than group.handle_timeout_ms",
                is_last && !rules.has_dead_letter,
            ),
            Answer::Early { .. } => ("it is to be delivered later", false),
        };
        let delay = match &answer {
            Answer::Retry { delay, .. } => delay.unwrap_or_else(|| rules.wait(attempt)),
            Answer::Overdue => rules.wait(attempt),
            Answer::Early { wait } => *wait,
            Answer::Done | Answer::Reject { .. } => Duration::ZERO,
        };
        self.failed.push(FailedRecord {
            offset,
            attempts: attempt - u32::from(matches!(answer, Answer::Early { .. })),
            aside,
            delay_ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
            reason: Text::clipped(reason),
        });
        if self.lent.is_some() {
            // The broker sets the record aside, or lends it again later.
            self.forget(offset, aside);
        } else if aside {
            self.finish(offset);
        } else if let Answer::Retry { record, .. } = answer {
            self.attempts.insert(offset, attempt);
            let due = now.saturating_add(delay);
            let at = self
                .again
                .partition_point(|again| again.record.offset < offset);
            let record = *record;
            self.again.insert(at, Again { record, due });
        }
        true
    }

    /// Another program has answered for a record. Returns false if this one had it no longer.
    pub(super) fn answered_elsewhere(&mut self, offset: Offset, passed: bool) -> bool {
        let had = self.delivered.remove(&offset).is_some();
        if had {
            self.forget(offset, passed);
        }
        had
    }

    /// Resolves the returned channel once a broker has confirmed that a record is done.
    pub(super) fn wait_for(&mut self, offset: Offset) -> oneshot::Receiver<Result<()>> {
        let (confirmed, waiting) = oneshot::channel();
        self.waiting.push((offset, confirmed));
        waiting
    }

    pub(super) fn is_waited_for(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether everything that the program has done is confirmed.
    pub(super) fn is_confirmed(&self) -> bool {
        self.settled.is_empty() && self.failed.is_empty() && self.sent.is_none()
    }

    /// The next request to the broker, if there is something to say and no other one is unanswered.
    /// `release`: the member gives the partition back as soon as the program has no record of it.
    pub(super) fn next_request(&mut self, request: u64, release: bool) -> Option<Settle> {
        let number = self.number?;
        let release = (release || self.recalled) && self.delivered.is_empty();
        if self.failed.is_empty() && self.lent.as_ref().is_some_and(|lent| lent.claim_due) {
            return None;
        }
        let returned = self.lent.as_ref().map(|lent| &lent.returned);
        let first = returned.and_then(RangeSet::first);
        let idle = self.settled.is_empty() && self.failed.is_empty() && first.is_none();
        if self.sent.is_some() || (idle && !release) {
            return None;
        }
        let from = [self.settled.first(), first].into_iter().flatten().min();
        let from = from.unwrap_or(Offset::ZERO);
        let returned = self.take_returned(from);
        let settled = std::mem::take(&mut self.settled);
        let runs = offset_runs(from, settled.iter(), RUNS_MAX);
        let rest = self.failed.split_off(self.failed.len().min(FAILED_MAX));
        let failed = std::mem::replace(&mut self.failed, rest);
        let sent = offset_ranges(from, &runs).last().map(|(_, end)| end);
        let mut left = RangeSet::default();
        for (start, end) in settled.iter() {
            let sent = sent.unwrap_or(start);
            left.insert(start.max(sent), end);
        }
        let release = release && left.is_empty() && self.failed.is_empty();
        let mut done = RangeSet::default();
        for (start, end) in offset_ranges(from, &runs) {
            done.insert(start, end);
        }
        self.settled = left;
        self.sent = Some(Unconfirmed {
            request,
            settled: done,
            failed: failed.clone(),
            release,
        });
        Some(Settle {
            request,
            assignment: number,
            from,
            settled: Bounded::clipped(runs),
            failed: Bounded::clipped(failed),
            returned: Bounded::clipped(returned),
            release,
        })
    }

    /// The records to give back, as pairs counted from `from`. Those that do not fit are given back later.
    fn take_returned(&mut self, from: Offset) -> Vec<(u32, u32)> {
        let Some(lent) = &mut self.lent else {
            return Vec::new();
        };
        let runs = offset_runs(from, lent.returned.iter(), RETURNED_MAX);
        for (start, end) in offset_ranges(from, &runs) {
            lent.returned.remove(start, end);
        }
        runs
    }

    /// Takes the broker's answer to a request. Returns whether the partition is given back.
    pub(super) fn answered(&mut self, request: u64, code: ErrorCode) -> bool {
        let current = |sent: &Unconfirmed| sent.request == request;
        if !self.sent.as_ref().is_some_and(current) {
            return false;
        }
        if !code.is_ok() {
            self.take_back();
            return false;
        }
        let Some(sent) = self.sent.take() else {
            return false;
        };
        if self.lent.is_none() {
            self.confirmed.extend(sent.settled);
        }
        let waiting = std::mem::take(&mut self.waiting);
        let (done, waiting) = waiting
            .into_iter()
            .partition(|(offset, _)| !self.settled.contains(*offset));
        self.waiting = waiting;
        for (_, confirmed) in done {
            // The caller may have stopped waiting.
            let _left = confirmed.send(Ok(())).is_err();
        }
        sent.release
    }

    /// The last record that waits to be sent, and the last one that was sent. With them, all that is done now is confirmed.
    pub(super) fn last_unconfirmed(&self) -> Vec<Offset> {
        let sent = self.sent.as_ref().map(|sent| &sent.settled);
        let sets = [Some(&self.settled), sent].into_iter().flatten();
        let ranges = sets.filter_map(|set| set.iter().last());
        let last = ranges.map(|(_, end)| Offset::new(end.get().saturating_sub(1)));
        last.collect()
    }

    /// The first record that is not done.
    pub(super) fn next_open(&self) -> Offset {
        let sent = self.sent.as_ref().map(|sent| &sent.settled);
        let mut next = Offset::ZERO;
        loop {
            let sets = [Some(&self.confirmed), Some(&self.settled), sent];
            let after = sets.into_iter().flatten().map(|set| set.end_of(next)).max();
            match after {
                Some(after) if after > next => next = after,
                _ => return next,
            }
        }
    }

    /// The program has ended: records without an answer count as not delivered.
    pub(super) fn abandon_delivered(&mut self) {
        self.delivered.clear();
        self.again.clear();
    }

    /// The member has lost the partition.
    pub(super) fn lose(self, error: &Error) {
        for (_, confirmed) in self.waiting {
            // The caller may have stopped waiting.
            let _left = confirmed.send(Err(error.clone())).is_err();
        }
    }
}

#[cfg(test)]
mod tests;
