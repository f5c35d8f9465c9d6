//! The position of one consumer group in one partition.

mod jobs;
mod replay;
mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{
    FailedPosition, Generation, GroupPosition, MemberId, Offset, ParkedReason, offset_ranges,
    offset_runs,
};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::cursors::change::{CursorChange, RetryDelay};
use crate::partition::cursors::cursor::waits::Waits;
use crate::partition::cursors::deliveries::{
    DELIVERIES_MAX, LeaseTerms, StoredDeliveries, StoredDelivery,
};
use crate::partition::cursors::details::{BLOCK, CursorDetails, ParkReason};
use crate::partition::cursors::holders::StoredHolder;
use crate::partition::cursors::offset_set::OffsetSet;
use crate::partition::cursors::usage::{Evictable, Usage};

/// How many failed records a cursor remembers.
pub(crate) const FAILED_MAX: usize = 10_000;
/// Maximum number of consumers that may hold records of one partition of a work queue.
pub(crate) const HOLDERS_MAX: usize = 4_096;
/// Runs in one change that forgets parked records: at most 80 KiB.
const FORGOTTEN_RUNS_MAX: usize = 8_192;

/// Which records a group has settled.
///
/// Records at or above `reach` are not settled. Those below are, except the ones in `open`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupCursor {
    generation: Generation,
    owner: MemberId,
    session_ms: u32,
    /// Whether records that the owner has already passed were reopened.
    passed: bool,
    reach: Offset,
    open: OffsetSet,
    /// Records that are not settled and whose handling has failed.
    failed: BTreeMap<Offset, FailedAttempts>,
    /// Records that were parked. They count as settled.
    parked: OffsetSet,
    /// The consumers that may hold records of a work queue.
    holders: BTreeMap<MemberId, StoredHolder>,
    pub(super) details: CursorDetails,
    pub(crate) deliveries: StoredDeliveries,
    /// Records that were running at a [`CursorChange::Rewind`], and were not delivered since.
    pub(super) repeats: OffsetSet,
}

/// The failed attempts to handle a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FailedAttempts {
    pub(crate) attempts: u32,
    pub(crate) delay: RetryDelay,
    pub(crate) waits: Waits,
}

impl FailedAttempts {
    pub(crate) fn new(attempts: u32, delay: RetryDelay) -> Self {
        let waits = Waits::default();
        Self {
            attempts,
            delay,
            waits,
        }
    }
}

impl GroupCursor {
    pub(crate) fn new(next: Offset) -> Self {
        Self {
            reach: next,
            ..Self::default()
        }
    }

    /// The cursor of a position. It has no owner.
    pub(super) fn at(position: &GroupPosition) -> Self {
        let mut cursor = Self::new(position.reach());
        for (from, to) in position.parked() {
            cursor.parked.insert(*from, *to);
        }
        for (from, to) in position.open() {
            cursor.open.insert(*from, *to);
        }
        for (
            offset,
            &FailedPosition {
                attempts,
                since_us,
                delay_ms,
            },
        ) in position.failed()
        {
            let delay = RetryDelay { since_us, delay_ms };
            cursor.fail(*offset, FailedAttempts::new(attempts, delay), None);
        }
        for (offset, ParkedReason { attempts, reason }) in position.reasons() {
            let (attempts, reason) = (*attempts, reason.clone());
            cursor
                .details
                .park(*offset, ParkReason { attempts, reason });
        }
        cursor
    }

    /// What a copy needs of the cursor. A leased record counts as failed until its lease would have
    /// expired, and so do the attempts that have asked for a delay.
    pub(crate) fn position(&self) -> GroupPosition {
        let failed = self.failed().map(
            |(
                offset,
                FailedAttempts {
                    attempts, delay, ..
                },
            )| {
                let RetryDelay { since_us, delay_ms } = delay;
                (
                    offset,
                    FailedPosition {
                        attempts,
                        since_us,
                        delay_ms,
                    },
                )
            },
        );
        let reasons = self.details.reasons.iter().map(|(offset, why)| {
            let ParkReason { attempts, reason } = why.clone();
            (*offset, ParkedReason { attempts, reason })
        });
        GroupPosition::new(
            self.reach,
            self.open(),
            self.parked_ranges(),
            failed,
            reasons,
        )
    }

    /// The consumer that owns the partition, and its session timeout in milliseconds.
    pub(crate) fn owner(&self) -> Option<(MemberId, u32)> {
        (self.owner != MemberId::default()).then_some((self.owner, self.session_ms))
    }

    pub(crate) const fn generation(&self) -> Generation {
        self.generation
    }

    /// Whether the owner has to be reassigned to receive reopened records.
    pub(crate) const fn has_passed_records(&self) -> bool {
        self.passed
    }

    /// The first record that is not settled.
    pub(crate) fn next(&self) -> Offset {
        self.open.first().unwrap_or(self.reach)
    }

    /// The first record after all that are settled.
    pub(crate) const fn reach(&self) -> Offset {
        self.reach
    }

    /// The number of records below `high_watermark` that are not settled.
    pub(crate) fn lag(&self, high_watermark: Offset) -> u64 {
        high_watermark
            .distance_from(self.reach)
            .saturating_add(self.open.len())
    }

    /// The settled ranges after [`Self::next`], in order.
    pub(crate) fn settled(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let mut at = self.next();
        let ends = self
            .open
            .ranges()
            .chain(std::iter::once((self.reach, self.reach)));
        ends.filter_map(move |(start, end)| {
            let gap = (at, start);
            at = end;
            (gap.0 < gap.1).then_some(gap)
        })
    }

    /// The ranges below [`Self::reach`] that are not settled.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        self.open.ranges()
    }

    /// The records that are not settled and whose handling has failed.
    pub(crate) fn failed(&self) -> impl Iterator<Item = (Offset, FailedAttempts)> + '_ {
        self.failed
            .iter()
            .map(|(offset, failure)| (*offset, *failure))
    }

    /// Whether a retry has left its record open. The attempts include one that runs with a lease.
    pub(crate) fn has_failed_retry(&self) -> bool {
        let running = |offset| u32::from(self.lessee(offset).is_some());
        self.failed()
            .any(|(offset, failure)| failure.attempts > 1 + running(offset))
    }

    /// The number of records that were parked.
    pub(crate) fn parked(&self) -> u64 {
        self.parked.len()
    }

    /// The records that were parked.
    pub(crate) fn parked_ranges(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        self.parked.ranges()
    }

    /// Why a record was parked or has last failed, if that is stored.
    pub(crate) fn park_reason(&self, offset: Offset) -> Option<&ParkReason> {
        self.details.reasons.get(&offset)
    }

    /// The consumer named in the receipt, if a record of [`Self::failed`] is leased. The lease
    /// lasts until the record's delay is over.
    pub(crate) fn lessee(&self, offset: Offset) -> Option<MemberId> {
        let member = self.details.leases.get(&offset).copied();
        member.filter(|_| self.revoked_from(offset).is_none())
    }

    /// The blocks whose open records are all delayed, with the earliest time of each.
    pub(crate) fn deferred(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let deferred = self.details.deferred.iter();
        deferred.map(|(block, due_us)| (*block, *due_us))
    }

    /// The consumers that may hold records of a work queue.
    pub(crate) fn holders(&self) -> impl Iterator<Item = (MemberId, StoredHolder)> + '_ {
        self.holders
            .iter()
            .map(|(member, holder)| (*member, *holder))
    }

    /// The changes that forget the parked records below the start of the log. They settle only what
    /// is settled already, so the group still learns which open records it has missed.
    pub(crate) fn forget_parked(&self, log_start: Offset) -> Vec<CursorChange> {
        let Some(first) = self.parked.first().filter(|first| *first < log_start) else {
            return Vec::new();
        };
        let settled = std::iter::once((Offset::ZERO, self.next())).chain(self.settled());
        let removed: Vec<_> = settled
            .take_while(|(from, _)| *from < log_start)
            .map(|(from, to)| (from.max(first), to.min(log_start)))
            .filter(|(from, to)| from < to)
            .collect();
        let changes = removed.chunks(FORGOTTEN_RUNS_MAX).map(|ranges| {
            let (from, _) = *ranges.first().expect("a chunk is not empty");
            let runs = offset_runs(from, ranges.iter().copied(), usize::MAX);
            CursorChange::Settle { from, runs }
        });
        changes.collect()
    }

    /// Whether changes park a record, or leave records open that are beyond the reach now.
    pub(super) fn grows_by(&self, changes: &[CursorChange]) -> bool {
        let mut reach = self.reach;
        changes.iter().any(|change| match change {
            CursorChange::Park { .. } | CursorChange::Fail { parked: true, .. } => true,
            CursorChange::Finish { offset } => *offset > reach,
            CursorChange::Settle { from, runs } => {
                offset_ranges(*from, runs).any(|(start, end)| {
                    let leaves_gap = start > reach;
                    reach = reach.max(end);
                    leaves_gap
                })
            }
            _ => false,
        })
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            reasons: self.details.reasons.len(),
            failures: self.failed.len(),
            due_times: self.details.deferred.len(),
            holders: self.holders.len(),
            deliveries: self.deliveries.len(),
            offset_bytes: self.open.bytes() + self.parked.bytes() + self.repeats.bytes(),
        }
    }

    /// Removes the entry that the cursor's own limit would have left out first.
    pub(super) fn evict(&mut self, kind: Evictable) {
        match kind {
            Evictable::Reasons => {
                self.details.reasons.pop_first();
            }
            Evictable::Failures => {
                if let Some((offset, _)) = self.failed.pop_last() {
                    self.details.leases.remove(&offset);
                }
            }
            Evictable::DueTimes => {
                self.details.deferred.pop_last();
            }
            Evictable::Deliveries => {
                if let Some((_, delivery)) = self.deliveries.pop_last() {
                    self.set_stores_leases(delivery.terms.member, false);
                }
            }
            Evictable::Holders => {
                self.holders.pop_last();
            }
        }
    }

    pub(crate) fn apply(&mut self, change: CursorChange) {
        match change {
            CursorChange::Own {
                generation,
                member,
                session_ms,
            } => {
                if generation > self.generation {
                    self.generation = generation;
                    self.owner = member;
                    self.session_ms = session_ms;
                    self.passed = false;
                } else if generation == self.generation && member == self.owner {
                    self.session_ms = session_ms;
                }
            }
            CursorChange::Settle { from, runs } => {
                for (start, end) in offset_ranges(from, &runs) {
                    self.settle(start, end);
                }
                if !self.details.deferred.is_empty() {
                    let passed = Offset::new(self.next().get() / BLOCK * BLOCK);
                    self.details.undefer(Offset::ZERO, passed);
                }
            }
            CursorChange::Fail {
                offset,
                attempts,
                parked: false,
                delay,
                ..
            } => self.fail(offset, FailedAttempts::new(attempts, delay), None),
            CursorChange::Fail { offset, .. } => self.park(offset),
            CursorChange::Park {
                offset,
                attempts,
                reason,
            } => {
                self.park(offset);
                self.details.park(offset, ParkReason { attempts, reason });
            }
            CursorChange::Lease {
                member,
                offset,
                attempt: attempts,
                time: delay,
            } => self.fail(offset, FailedAttempts::new(attempts, delay), Some(member)),
            CursorChange::Deliver { terms, records } => self.deliver(&terms, records),
            CursorChange::Return { offset } => self.end_delivery(offset),
            CursorChange::Rewind { from, runs } => self.rewind(from, &runs),
            CursorChange::Defer { block, due_us } => self.details.defer(block, due_us),
            CursorChange::Hold { member, session_ms } => self.hold(member, session_ms),
            CursorChange::StoresLeases { member } => self.set_stores_leases(member, true),
            CursorChange::Wait { offset, attempt } => self.count_wait(offset, attempt),
            CursorChange::Reopen => self.reopen(),
            CursorChange::Replay { from, generation } => self.replay(from, generation),
            CursorChange::Retry {
                offset,
                attempts,
                revoked_from,
            } => self.retry(offset, attempts, revoked_from),
            CursorChange::Finish { offset } => self.finish(offset),
            CursorChange::BackOff {
                offset,
                attempts,
                delay,
                reason,
            } => self.back_off(offset, FailedAttempts::new(attempts, delay), reason),
            CursorChange::Reset { next, generation } => {
                if generation > self.generation {
                    *self = Self {
                        generation,
                        owner: self.owner,
                        session_ms: self.session_ms,
                        holders: std::mem::take(&mut self.holders),
                        ..Self::new(next)
                    };
                }
            }
            CursorChange::Begin { .. } | CursorChange::Set(_) | CursorChange::End => {}
        }
    }

    fn deliver(&mut self, terms: &Arc<LeaseTerms>, records: Vec<(Offset, u64)>) {
        for (offset, number) in records {
            let has_room =
                self.deliveries.len() < DELIVERIES_MAX || self.deliveries.contains_key(&offset);
            if !has_room {
                self.set_stores_leases(terms.member, false);
            } else if self.is_unsettled(offset) {
                let terms = Arc::clone(terms);
                self.deliveries
                    .insert(offset, StoredDelivery { number, terms });
            }
        }
    }

    fn set_stores_leases(&mut self, member: MemberId, stores_leases: bool) {
        if let Some(holder) = self.holders.get_mut(&member) {
            holder.stores_leases = stores_leases;
        }
    }

    fn end_delivery(&mut self, offset: Offset) {
        self.deliveries.remove(&offset);
        self.repeats.remove(offset, offset.next());
    }

    fn hold(&mut self, member: MemberId, session_ms: u32) {
        if session_ms == 0 {
            self.holders.remove(&member);
            return;
        }
        if self.holders.len() < HOLDERS_MAX || self.holders.contains_key(&member) {
            self.holders.entry(member).or_default().session_ms = session_ms;
        }
    }

    fn park(&mut self, offset: Offset) {
        self.settle(offset, offset.next());
        self.parked.insert(offset, offset.next());
    }

    fn reopen(&mut self) {
        for (start, end) in std::mem::take(&mut self.parked).ranges() {
            self.open.insert(start, end);
            self.details.undefer(start, end);
            self.passed = self.owner().is_some();
        }
        self.details
            .reasons
            .retain(|offset, _| self.failed.contains_key(offset));
    }

    fn settle(&mut self, start: Offset, end: Offset) {
        self.details.settle(start, end);
        self.deliveries
            .extract_if(start..end, |_, _| true)
            .for_each(drop);

        if start > self.reach {
            self.open.insert(self.reach, start);
        }
        self.open.remove(start, end);
        self.parked.remove(start, end);
        self.repeats.remove(start, end);
        self.reach = self.reach.max(end);
        while let Some((offset, _)) = self.failed.range(start..end).next() {
            let offset = *offset;
            self.failed.remove(&offset);
        }
    }

    fn fail(&mut self, offset: Offset, failure: FailedAttempts, lessee: Option<MemberId>) {
        self.deliveries.remove(&offset);

        // A late answer must not reopen a record.
        if offset < self.reach && !self.open.contains(offset) {
            return;
        }

        if self.failed.len() < FAILED_MAX || self.failed.contains_key(&offset) {
            let known = self.failed.entry(offset).or_default();
            known.attempts = failure.attempts.max(known.attempts);
            known.delay = failure.delay;
            match lessee {
                Some(member) => self.details.leases.insert(offset, member),
                None => self.details.leases.remove(&offset),
            };
        }
    }

    /// The records at and above an offset were lost.
    pub(super) fn truncate(&mut self, from: Offset) {
        self.open.remove(from, self.reach);
        self.reach = self.reach.min(from);
        drop(self.failed.split_off(&from));
        drop(self.deliveries.split_off(&from));
        self.parked.remove(from, Offset::new(u64::MAX));
        self.repeats.remove(from, Offset::new(u64::MAX));
        self.details.settle(from, Offset::new(u64::MAX));
        self.details.undefer(from, Offset::new(u64::MAX));
    }

    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.varint(u64::from(self.generation.get()));
        writer.u128(self.owner.get());
        writer.varint(u64::from(self.session_ms));
        writer.u8(u8::from(self.passed));
        writer.varint(self.reach.get());
        self.open.encode(writer);
        writer.count(self.failed.len());
        for (
            offset,
            FailedAttempts {
                attempts, delay, ..
            },
        ) in &self.failed
        {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            delay.encode(writer);
        }
        self.parked.encode(writer);
        writer.count(self.holders.len());
        for (member, holder) in &self.holders {
            writer.u128(member.get());
            holder.encode(writer);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            generation: Generation::new(reader.varint_u32()?),
            owner: MemberId::new(reader.u128()?),
            session_ms: reader.varint_u32()?,
            passed: reader.flag()?,
            reach: Offset::new(reader.varint()?),
            open: OffsetSet::decode(reader)?,
            failed: decode_failed(reader)?,
            parked: OffsetSet::decode(reader)?,
            holders: decode_holders(reader)?,
            details: CursorDetails::default(),
            deliveries: StoredDeliveries::new(),
            repeats: OffsetSet::default(),
        })
    }
}

fn decode_failed(reader: &mut Reader<'_>) -> Result<BTreeMap<Offset, FailedAttempts>, CodecError> {
    let mut failed = BTreeMap::new();
    for _ in 0..reader.count("failed records", FAILED_MAX)? {
        let offset = Offset::new(reader.varint()?);
        if failed
            .last_key_value()
            .is_some_and(|(last, _)| *last >= offset)
        {
            return Err(CodecError::Invalid("the failed records are not in order"));
        }
        let failure = FailedAttempts::new(reader.varint_u32()?, RetryDelay::decode(reader)?);
        failed.insert(offset, failure);
    }
    Ok(failed)
}

fn decode_holders(reader: &mut Reader<'_>) -> Result<BTreeMap<MemberId, StoredHolder>, CodecError> {
    let mut holders = BTreeMap::new();
    for _ in 0..reader.count("members", HOLDERS_MAX)? {
        let member = MemberId::new(reader.u128()?);
        if holders
            .last_key_value()
            .is_some_and(|(last, _)| *last >= member)
        {
            return Err(CodecError::Invalid("the members are not in order"));
        }
        holders.insert(member, StoredHolder::decode(reader)?);
    }
    Ok(holders)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn offset(raw: u64) -> Offset {
        Offset::new(raw)
    }

    fn settle(cursor: &mut GroupCursor, from: u64, runs: &[(u32, u32)]) {
        let from = offset(from);
        let runs = runs.to_vec();
        cursor.apply(CursorChange::Settle { from, runs });
    }

    proptest! {
        #[test]
        fn cursor_agrees_with_a_set_of_settled_records(
            runs in proptest::collection::vec((0_u64..400, 1_u32..60), 1..40),
            lost in 0_u64..500,
        ) {
            let mut cursor = GroupCursor::new(offset(10));
            let mut settled: BTreeSet<u64> = (0..10).collect();
            for (from, length) in runs {
                settle(&mut cursor, from, &[(0, length)]);
                settled.extend(from..from + u64::from(length));
                let next = (0..).find(|at| !settled.contains(at)).unwrap();
                prop_assert_eq!(cursor.next(), offset(next));
                let open = (0..1_000).filter(|at| !settled.contains(at)).count() as u64;
                prop_assert_eq!(cursor.lag(offset(1_000)), open);
                let after = cursor.settled().flat_map(|(from, to)| from.get()..to.get());
                let expected = settled.range(next..).copied();
                prop_assert_eq!(after.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
            }
            cursor.truncate(offset(lost));
            settled.retain(|at| *at < lost);
            let open = (0..lost).filter(|at| !settled.contains(at)).count() as u64;
            prop_assert_eq!(cursor.lag(offset(lost)), open);
        }
    }

    #[test]
    fn parked_record_does_not_hold_back_the_cursor() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let fail = |attempts, parked| CursorChange::Fail {
            offset: Offset::ZERO,
            attempts,
            parked,
            delay: RetryDelay::default(),
            reason: String::new(),
        };
        cursor.apply(fail(1, false));
        assert_eq!(cursor.next(), Offset::ZERO);
        let failed: Vec<_> = cursor
            .failed()
            .map(|(at, failure)| (at, failure.attempts))
            .collect();
        assert_eq!(failed, [(Offset::ZERO, 1)]);
        cursor.apply(fail(2, true));
        assert_eq!((cursor.next(), cursor.parked()), (offset(1), 1));
        assert_eq!(cursor.failed().count(), 0);
        cursor.apply(fail(3, false));
        assert_eq!((cursor.next(), cursor.failed().count()), (offset(1), 0));
        cursor.apply(CursorChange::Reopen);
        assert_eq!((cursor.next(), cursor.parked()), (Offset::ZERO, 0));
        assert!(!cursor.has_passed_records(), "it has no owner");
    }

    #[test]
    fn owner_has_passed_reopened_records_until_it_changes() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let own = |generation| CursorChange::Own {
            generation: Generation::new(generation),
            member: MemberId::new(7),
            session_ms: 5_000,
        };
        cursor.apply(own(1));
        cursor.apply(CursorChange::Reopen);
        assert!(!cursor.has_passed_records(), "nothing was parked");
        cursor.apply(CursorChange::Fail {
            offset: Offset::ZERO,
            attempts: 1,
            parked: true,
            delay: RetryDelay::default(),
            reason: String::new(),
        });
        cursor.apply(CursorChange::Reopen);
        assert!(cursor.has_passed_records());
        cursor.apply(own(2));
        assert!(!cursor.has_passed_records());
    }

    #[test]
    fn owner_changes_only_with_a_higher_generation() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let own = |generation, member| CursorChange::Own {
            generation: Generation::new(generation),
            member: MemberId::new(member),
            session_ms: 5_000,
        };
        cursor.apply(own(2, 7));
        cursor.apply(own(2, 8));
        assert_eq!(cursor.owner(), Some((MemberId::new(7), 5_000)));
        cursor.apply(own(3, 0));
        assert_eq!(cursor.owner(), None);
    }

    #[test]
    fn reset_forgets_everything_but_the_owner() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let generation = Generation::new(1);
        let member = MemberId::new(7);
        let session_ms = 5_000;
        cursor.apply(CursorChange::Own {
            generation,
            member,
            session_ms,
        });
        settle(&mut cursor, 5, &[(0, 10)]);
        let generation = Generation::new(2);
        cursor.apply(CursorChange::Reset {
            next: offset(2),
            generation,
        });
        assert_eq!((cursor.next(), cursor.reach()), (offset(2), offset(2)));
        assert_eq!(cursor.owner(), Some((member, session_ms)));
    }
}
