//! What became of records that members have: they say so themselves, or a program that has the receipts does.

use std::time::Duration;

use quorate_protocol::Bounded;
use quorate_protocol::ErrorCode;
use quorate_protocol::FailedLoan;
use quorate_protocol::FailedRecord;
use quorate_protocol::LentRecord;
use quorate_protocol::LoansAnswered;
use quorate_protocol::MemberId;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;
use quorate_protocol::Settle;
use quorate_protocol::SettleLoans;
use quorate_protocol::offset_runs;
use quorate_protocol::retry_wait;

use crate::consumer_groups::balance::PartitionKey;
use crate::consumer_groups::events::Action;
use crate::consumer_groups::queue::WorkQueue;
use crate::partition::cursors::RetryDelay;

impl WorkQueue {
    /// Takes the answers, whose request has stream number 0. Returns the records that the member does not have; `None` if this
    /// broker cannot say that yet.
    pub(super) fn settle_received(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &SettleLoans,
    ) -> Option<Vec<Offset>> {
        let (id, key) = (wanted.member, (wanted.topic, wanted.partition));
        let partition = self.partitions.get(&key);
        let partition = partition.filter(|partition| partition.is_loaded())?;
        let only_done = wanted.failed.is_empty() && wanted.extended.is_empty();
        if !only_done && !partition.knows_loans_of(id) {
            return None;
        }
        let told = partition.holders.get(&id).and_then(|holder| holder.told);
        let mut lost = Vec::new();
        let mut has = |lent: &LentRecord| {
            let has = partition.has_lent(id, lent);
            if !has {
                lost.push(lent.offset);
            }
            has
        };
        let done = wanted.done.iter().filter(|lent| has(lent));
        let done: Vec<Offset> = done.map(|lent| lent.offset).collect();
        let failed = wanted.failed.iter().filter(|failed| has(&failed.record));
        let failed: Vec<&FailedLoan> = failed.collect();
        let answered = done.iter().copied();
        let answered = answered.chain(failed.iter().map(|failed| failed.record.offset));
        if !answered
            .into_iter()
            .all(|offset| partition.has_turn(offset))
        {
            // If the member died now, an earlier record of the key would be handled after this one.
            return None;
        }
        let failed = failed.into_iter();
        let failed: Vec<FailedRecord> = failed.map(|failed| self.failure(failed)).collect();
        let extended = wanted.extended.iter().filter(|lent| has(lent));
        let extended: Vec<Offset> = extended.map(|lent| lent.offset).collect();
        if told.is_none() {
            // The member counts the time, and it cannot be told.
            lost.extend(&extended);
        }
        let aside = failed.iter().filter(|failed| failed.aside);
        let passed = done
            .iter()
            .copied()
            .chain(aside.map(|failed| failed.offset));
        let passed: Vec<Offset> = passed.collect();
        let retried = failed.iter().filter(|failed| !failed.aside);
        let retried: Vec<Offset> = retried.map(|failed| failed.offset).collect();
        match done.is_empty() && failed.is_empty() {
            true => self.answer(0, request, ErrorCode::OK),
            false => self.settle_for(now, request, wanted, (&done, &failed)),
        }
        if let Some(told) = told {
            self.actions.push(Action::LoansAnswered {
                stream: told.stream,
                answered: LoansAnswered {
                    assignment: told.number,
                    passed: Bounded::clipped(passed),
                    failed: Bounded::clipped(retried),
                    extended: Bounded::clipped(extended),
                },
            });
        }
        Some(lost)
    }

    /// Takes what became of records that a member has. Returns how many it has no longer.
    pub(super) fn take_answers(
        &mut self,
        now: Duration,
        (id, key): (MemberId, PartitionKey),
        settle: &Settle,
    ) -> u64 {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return 0;
        };
        let mut freed = partition.settle(id, settle);
        for failed in &settle.failed {
            let due = now + Duration::from_millis(failed.delay_ms);
            let since_us = (self.wall_start + now).as_micros();
            let delay = RetryDelay {
                since_us: u64::try_from(since_us).unwrap_or(u64::MAX),
                delay_ms: failed.delay_ms,
            };
            freed += partition.fail(id, failed, due, delay);
        }
        // The records of a member count for its stream from its claim on.
        let holder = partition.holders.get(&id);
        match holder.is_some_and(|holder| holder.answered) {
            true => freed,
            false => 0,
        }
    }

    /// What becomes of a failed record, by the settings of the group.
    fn failure(&self, failed: &FailedLoan) -> FailedRecord {
        let FailedLoan {
            record,
            reject,
            delay_ms,
            ref reason,
        } = *failed;
        let most = self.settings.retry_attempts_max;
        let is_last = reject || (most > 0 && record.attempt >= most);
        // The next member publishes a record to the dead-letter topic that has had its last attempt.
        let has_dead_letter = most > 0 && !self.settings.dead_letter.is_empty();
        let backoff = Duration::from_millis(self.settings.retry_backoff_ms);
        let wait = || retry_wait(backoff, record.attempt).as_millis();
        FailedRecord {
            offset: record.offset,
            attempts: match is_last && has_dead_letter {
                true => record.attempt.max(most),
                false => record.attempt,
            },
            aside: is_last && !has_dead_letter,
            delay_ms: match is_last {
                true => 0,
                false => delay_ms.unwrap_or_else(|| u64::try_from(wait()).unwrap_or(u64::MAX)),
            },
            reason: reason.clone(),
        }
    }

    fn settle_for(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &SettleLoans,
        (done, failed): (&[Offset], &[FailedRecord]),
    ) {
        let mut settled = RangeSet::default();
        for offset in done {
            settled.insert(*offset, offset.next());
        }
        let from = settled.first().unwrap_or(Offset::ZERO);
        let settle = Settle {
            request,
            assignment: 0,
            from,
            settled: Bounded::clipped(offset_runs(from, settled.iter(), done.len())),
            failed: Bounded::clipped(failed.iter().cloned()),
            returned: Bounded::empty(),
            release: false,
        };
        let key = (wanted.topic, wanted.partition);
        let freed = self.take_answers(now, (wanted.member, key), &settle);
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        partition.requests.push((0, request));
        let holder = partition.holders.get(&wanted.member);
        let stream = holder
            .and_then(|holder| holder.told)
            .map(|told| told.stream);
        if let Some(worker) = stream.and_then(|stream| self.workers.get_mut(&stream)) {
            worker.give_back(freed);
        }
        self.changed.insert(key);
    }
}
