//! Applies acks, failures and lease extensions, whether they come from a member's stream or by
//! receipt.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::internal::{micros, millis};
use quorate_protocol::{
    Bounded, FailedLease, FailedRecord, HoldMode, LeasedRecord, MemberId, Offset, RangeSet, Settle,
    delivery_number, offset_runs,
};

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::notices::HolderNotice;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::events::{
    NO_STREAM, PartitionKey, ReceiptAnswers, UnusedAnswers,
};
use crate::consumer_groups::strategy::retry_policy::{DelayKind, after_failure};
use crate::partition::cursors::{LeaseTerms, StoredDelivery};

/// Answers whose receipts are valid.
#[derive(Default)]
struct ValidAnswers {
    done: Vec<Offset>,
    failed: Vec<FailedRecord>,
    /// Receipt leases to grant or to renew.
    leases: Vec<(Offset, StoredDelivery)>,
    /// Extended records whose handler timeout is kept by the member.
    extended: Vec<Offset>,
}

impl WorkQueue {
    /// Applies answers given by receipt; the reply uses `NO_STREAM`. Returns `None` if this
    /// broker cannot validate the receipts yet.
    pub(super) fn apply_receipts(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &ReceiptAnswers,
    ) -> Option<UnusedAnswers> {
        let key = (wanted.answers.topic, wanted.answers.partition);
        let partition = self
            .partitions
            .get(&key)
            .filter(|partition| partition.is_loaded())?;
        let id = partition.issuer(wanted.answers.member);
        let (valid, unused) = self.check_receipts(partition, id, wanted)?;

        self.settle_for(now, id, key, &valid);
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("an answer removes no partition");
        partition.store_leases(&valid.leases, now, micros(self.wall_start + now));
        if wanted.mode != HoldMode::KEEP {
            for (offset, _) in &valid.leases {
                if partition.holds(id, *offset) {
                    partition.detach_when_stored(*offset);
                }
            }
        }

        // Even a lost receipt waits for the write in flight, which may be what has ended it.
        partition.requests.push((NO_STREAM, request));
        self.changed.insert(key);

        let is_failure = |answer: &&FailedLease| {
            !answer.reject
                && answer.delay_ms.is_none()
                && valid
                    .failed
                    .iter()
                    .any(|failed| failed.offset == answer.record.offset)
        };
        let failures = wanted
            .answers
            .failed
            .iter()
            .filter(is_failure)
            .map(|answer| answer.record);

        let mut notice = HolderNotice {
            failures: failures.collect(),
            passed: valid.done,
            extended: valid.extended,
            ..HolderNotice::default()
        };
        for failed in valid.failed {
            if failed.aside {
                notice.passed.push(failed.offset);
            } else {
                notice.gone.push(failed.offset);
            }
        }
        self.notify(now, id, key, &notice);
        Some(unused)
    }

    /// Splits answers by whether their receipts, which member `id` has given out, are valid. `None`
    /// if that is not known yet.
    fn check_receipts(
        &self,
        partition: &QueuePartition,
        id: MemberId,
        wanted: &ReceiptAnswers,
    ) -> Option<(ValidAnswers, UnusedAnswers)> {
        let answers = &wanted.answers;
        let numbered = answers
            .done
            .iter()
            .filter(|record| wanted.id_of(record) != id);
        let failed = answers.failed.iter().map(|failed| &failed.record);
        let mut checked = numbered
            .chain(failed)
            .chain(&answers.extended)
            .chain(&wanted.answers.held);
        if checked.any(|record| partition.awaits_claim(id, record.offset)) {
            return None;
        }

        let is_unclaimed = |record: &LeasedRecord| partition.may_be_claimed(id, record.offset);
        if wanted.mode != HoldMode::RESUME && wanted.answers.held.iter().any(is_unclaimed) {
            return None;
        }

        let mut valid = ValidAnswers::default();
        let mut unused = UnusedAnswers::default();
        let mut holds = |record: &LeasedRecord| {
            let holds = partition.is_current(id, wanted.id_of(record), record);
            unused.lost.extend((!holds).then_some(record.offset));
            holds
        };

        let done = answers.done.iter().filter(|record| holds(record));
        valid.done.extend(done.map(|record| record.offset));
        for failed in answers.failed.iter().filter(|failed| holds(&failed.record)) {
            match after_failure(&self.settings, failed, wanted.dead_letters) {
                Some(failed) => valid.failed.push(failed),
                None => unused.to_copy.push(failed.record.offset),
            }
        }

        let held = wanted.answers.held.iter().filter(|record| holds(record));
        valid.leases = new_leases(partition, id, wanted, held);

        let is_assigned = partition
            .members
            .get(&id)
            .is_some_and(|member| member.assigned.is_some());
        let extended: Vec<_> = answers
            .extended
            .iter()
            .filter(|record| holds(record))
            .collect();
        for &LeasedRecord { offset, .. } in extended {
            match partition.leased_delivery(offset) {
                Some(delivery) if !partition.holds(id, offset) => {
                    valid.leases.push((offset, delivery.clone()))
                }
                // The member keeps the timeout, and cannot be notified.
                None if !is_assigned => unused.lost.push(offset),
                Some(_) | None => valid.extended.push(offset),
            }
        }

        // A record that the same request settles or fails gets no receipt lease.
        let failed = valid.failed.iter().map(|failed| failed.offset);
        let answered: RangeSet = valid
            .done
            .iter()
            .copied()
            .chain(failed)
            .map(|at| (at, at.next()))
            .collect();
        valid
            .leases
            .retain(|(offset, _)| !answered.contains(*offset));
        valid
            .failed
            .retain(|failed| !valid.done.contains(&failed.offset));

        // Defer an answer that is out of key order: if the member crashed now, an earlier record of
        // the key would be handled after this one.
        let mut offsets = answered.iter().flat_map(|(from, to)| from.get()..to.get());
        let in_key_order = offsets.all(|offset| partition.may_answer(Offset::new(offset)));
        in_key_order.then_some((valid, unused))
    }

    /// Applies a member's acks and failures. `checked`: they came with valid receipts. Returns how
    /// many records the member no longer holds.
    pub(super) fn take_answers(
        &mut self,
        now: Duration,
        id: MemberId,
        key: PartitionKey,
        settle: &Settle,
        checked: bool,
    ) -> u64 {
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the answers were checked against this partition");
        if !settle.settled.is_empty() {
            self.retries.budget.note_success();
        }
        let done = settle.settled.iter().map(|(_, length)| u64::from(*length));
        self.answered += done.sum::<u64>() + settle.failed.len() as u64;

        let mut freed = partition.settle(id, settle);
        for failed in &settle.failed {
            if checked || partition.may_have_had(id, failed) {
                let kind = DelayKind::of(&self.settings, failed);
                freed += partition.fail(id, failed, kind, now, self.wall_start);
            }
        }
        // Records count towards the member's load only after its claim.
        let leases = partition.members.get(&id);
        if leases.is_some_and(|leases| leases.has_claimed) {
            freed
        } else {
            0
        }
    }

    /// Applies the acks and failures as if the member had sent them.
    fn settle_for(&mut self, now: Duration, id: MemberId, key: PartitionKey, valid: &ValidAnswers) {
        let settled: RangeSet = valid.done.iter().map(|at| (*at, at.next())).collect();
        let from = settled.first().unwrap_or(Offset::ZERO);
        let settle = Settle {
            request: 0,
            assignment: 0,
            from,
            settled: Bounded::clipped(offset_runs(from, settled.iter(), usize::MAX)),
            failed: Bounded::clipped(valid.failed.iter().cloned()),
            returned: Bounded::empty(),
            release: false,
        };

        let freed = self.take_answers(now, id, key, &settle, true);
        self.release_load(id, key, freed);
    }
}

/// The leases that a request asks for, for those of its records whose receipts are valid.
fn new_leases<'a>(
    partition: &QueuePartition,
    member: MemberId,
    wanted: &ReceiptAnswers,
    records: impl Iterator<Item = &'a LeasedRecord>,
) -> Vec<(Offset, StoredDelivery)> {
    let asked = Arc::new(LeaseTerms {
        member,
        length_ms: millis(wanted.hold()),
        is_timed: matches!(wanted.mode, HoldMode::TAKE | HoldMode::TAKE_SEVERAL),
        has_neighbours: wanted.mode == HoldMode::TAKE_SEVERAL,
        worker: wanted.worker.clone(),
    });

    let leases = records.map(|record| {
        let terms = match partition.leased_delivery(record.offset) {
            Some(StoredDelivery { terms: before, .. }) => Arc::new(LeaseTerms {
                member: before.member,
                length_ms: asked.length_ms,
                // The log has counted the attempt of a timed lease.
                is_timed: asked.is_timed || before.is_timed,
                has_neighbours: before.has_neighbours,
                worker: asked.worker.clone().or_else(|| before.worker.clone()),
            }),
            None => Arc::clone(&asked),
        };
        let number = delivery_number(wanted.id_of(record));
        (record.offset, StoredDelivery { number, terms })
    });
    leases.collect()
}
