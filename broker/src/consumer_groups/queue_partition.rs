//! One partition of a work queue: which records are free, and which member has the others.

mod missed;
mod sessions;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::FailedRecord;
use quorate_protocol::Generation;
use quorate_protocol::LentRecord;
use quorate_protocol::MemberId;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;
use quorate_protocol::Settle;
use quorate_protocol::offset_ranges;

use crate::consumer_groups::events::KeysRead;
use crate::consumer_groups::events::Led;
use crate::consumer_groups::events::StreamNumber;
use crate::consumer_groups::failed_attempts::FailedAttempts;
use crate::consumer_groups::free_records::FreeRecords;
use crate::consumer_groups::holder::Holder;
use crate::consumer_groups::members::MemberAssignment;
use crate::consumer_groups::workers::LoanLimits;
use crate::partition::cursors::CursorChange;
use crate::partition::cursors::GroupCursor;
use crate::partition::cursors::RetryDelay;

/// The wait before records are read again that could not be read.
const READ_PAUSE: Duration = Duration::from_secs(1);
/// How many records of a member that has died count as begun.
const BEGUN_MAX: u64 = 64;

/// What is being written to the log.
#[derive(Debug)]
struct Writing {
    requests: Vec<(StreamNumber, u64)>,
    /// The members that may have records, with their session times in milliseconds.
    holders: Vec<(MemberId, u32)>,
    /// Records that are free once the log says that they are open again.
    reopened: RangeSet,
    /// Records that are done once the log says so.
    done: RangeSet,
}

/// What a partition leaves behind.
pub(super) struct OpenWork {
    /// Requests without an answer.
    pub(super) requests: Vec<(StreamNumber, u64)>,
    /// The members that know the partition, with the number of records that each has.
    pub(super) told: Vec<(MemberAssignment, u64)>,
}

/// One partition that this broker leads.
#[derive(Debug)]
pub(super) struct QueuePartition {
    pub(super) topic: String,
    pub(super) term: u64,
    /// The number of the last loan of its records.
    pub(super) last_loan: u64,
    /// None until the group has a position.
    pub(super) generation: Option<Generation>,
    /// Records that no member has and that do not wait.
    free: FreeRecords,
    /// Records that were set aside.
    aside: RangeSet,
    /// Records that are to be opened again.
    reopening: RangeSet,
    /// Records that the log will say are done. Only counted if keys are in order.
    settling: RangeSet,
    /// The first record that is not known yet.
    end: Offset,
    /// Records below may be at members that have not said yet what they have.
    unknown_below: Offset,
    failed: FailedAttempts,
    /// The range of the records that were removed before they were done, until a member is told.
    missed: Option<(Offset, Offset)>,
    pub(super) holders: BTreeMap<MemberId, Holder>,
    pub(super) changes: Vec<CursorChange>,
    pub(super) requests: Vec<(StreamNumber, u64)>,
    writing: Option<Writing>,
    paused_until: Duration,
    awaiting: bool,
}

impl QueuePartition {
    /// A partition that this broker begins to lead. `wall_start` is the time since 1970 at the monotonic time 0.
    pub(super) fn new(
        led: &Led,
        cursor: Option<&GroupCursor>,
        now: Duration,
        wall_start: Duration,
    ) -> Self {
        let mut partition = Self {
            topic: String::new(),
            term: led.term,
            last_loan: 0,
            generation: cursor.map(GroupCursor::generation),
            free: FreeRecords::default(),
            aside: RangeSet::default(),
            reopening: RangeSet::default(),
            settling: RangeSet::default(),
            end: led.high_watermark,
            unknown_below: Offset::ZERO,
            failed: FailedAttempts::default(),
            missed: None,
            holders: BTreeMap::new(),
            changes: Vec::new(),
            requests: Vec::new(),
            writing: None,
            paused_until: Duration::ZERO,
            awaiting: false,
        };
        let Some(cursor) = cursor else {
            return partition;
        };
        for (start, end) in cursor.open() {
            partition.free.insert(start, end);
        }
        for (start, end) in cursor.aside_ranges() {
            partition.aside.insert(start, end);
        }
        partition.end = partition.end.max(cursor.reach());
        partition.free.insert(cursor.reach(), partition.end);
        for (offset, failure) in cursor.failed() {
            let due = now + failure.delay.left(wall_start + now);
            partition.note_failure(offset, failure.attempts, due, now);
        }
        let holders = cursor.holders().map(|(member, session_ms)| {
            let session = Duration::from_millis(u64::from(session_ms));
            (member, Holder::of_log(session, led.since))
        });
        partition.holders = holders.collect();
        partition.find_unknown();
        partition
    }

    /// Keeps the records of each key in order.
    pub(super) fn in_key_order(mut self) -> Self {
        let open = self.open_in(Offset::ZERO, self.end);
        self.free.order_keys(open.first().unwrap_or(self.end));
        self
    }

    /// Takes over what is open of the same partition before the group had a position there. No member had a
    /// record then.
    pub(super) fn continue_from(mut self, before: Option<Self>) -> Self {
        if let Some(before) = before {
            self.changes = before.changes;
            self.requests = before.requests;
            for holder in self.holders.values_mut() {
                holder.known = true;
            }
            self.find_unknown();
        }
        self
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.generation.is_some()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.writing.is_none() && self.requests.is_empty() && self.holders.is_empty()
    }

    fn find_unknown(&mut self) {
        if self.holders.values().all(|holder| holder.known) {
            self.unknown_below = Offset::ZERO;
        } else if self.unknown_below == Offset::ZERO {
            self.unknown_below = self.end;
        }
    }

    /// Notes a failure. The record waits until `due`.
    fn note_failure(&mut self, offset: Offset, attempts: u32, due: Duration, now: Duration) {
        let due = Some(due).filter(|due| *due > now);
        if due.is_some() {
            self.free.remove(offset, offset.next());
        }
        self.failed.add(offset, attempts, due);
    }

    /// The records in a range that are not done according to the log.
    fn open_in(&self, from: Offset, to: Offset) -> RangeSet {
        let mut open = RangeSet::default();
        let writing = self.writing.as_ref().map(|writing| &writing.done);
        let held = self.holders.values().map(|holder| &holder.held);
        let sets = [self.free.all(), &self.settling].into_iter();
        for set in sets.chain(writing).chain(held) {
            let mut at = from;
            while let Some((start, end)) = set.next_range(at).filter(|(start, _)| *start < to) {
                open.insert(start, end.min(to));
                at = end;
            }
        }
        for offset in self.failed.waiting_in(from, to) {
            open.insert(offset, offset.next());
        }
        open
    }

    /// Records are settled: they are neither free nor waiting any more.
    fn drop_records(&mut self, start: Offset, end: Offset) {
        self.free.remove(start, end);
        self.aside.remove(start, end);
        self.reopening.remove(start, end);
        if let Some(writing) = &mut self.writing {
            writing.reopened.remove(start, end);
        }
        self.failed.forget(start, end);
    }

    /// The log will say that records are done.
    fn settle_range(&mut self, start: Offset, end: Offset) {
        self.drop_records(start, end);
        if self.free.orders_keys() {
            self.settling.insert(start, end);
        }
    }

    /// Whether this broker knows which records a member has. An earlier leader may have lent it some.
    pub(super) fn knows_loans_of(&self, id: MemberId) -> bool {
        self.holders.get(&id).is_none_or(|holder| holder.known)
    }

    /// Whether a member has a record in this attempt. A member that has not said what it has may have ended: then its receipt
    /// counts, as long as no other member says that it has the record.
    pub(super) fn has_lent(&self, id: MemberId, lent: &LentRecord) -> bool {
        let offset = lent.offset;
        let has = self.holders.get(&id).is_some_and(|holder| {
            let unsaid = !holder.known && offset < self.unknown_below;
            holder.held.contains(offset) || (unsaid && self.free.all().contains(offset))
        });
        has && self.failed.attempts(offset) + 1 == lent.attempt
    }

    /// Whether no earlier record has to be done before this one, by the order of the group.
    pub(super) fn has_turn(&self, offset: Offset) -> bool {
        self.free.has_turn(offset)
    }

    /// Whether the member knows the partition by this number.
    pub(super) fn is_told(&self, id: MemberId, stream: StreamNumber, number: u32) -> bool {
        let told = self.holders.get(&id).and_then(|holder| holder.told);
        told == Some(MemberAssignment { stream, number })
    }

    /// The member has no records any more. If it did not leave in order, those that it may have begun count
    /// as failed: after `attempts_max` attempts they are set aside. Returns whether it may have had any.
    pub(super) fn forget(&mut self, id: MemberId, in_order: bool, attempts_max: u32) -> bool {
        let Some(holder) = self.holders.remove(&id) else {
            return false;
        };
        let mut begun = if in_order { 0 } else { BEGUN_MAX };
        for (start, end) in holder.held.iter() {
            self.free.insert(start, end);
            let mut offset = start;
            while offset < end && begun > 0 {
                self.blame(offset, attempts_max);
                (offset, begun) = (offset.next(), begun - 1);
            }
        }
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: 0,
        });
        self.find_unknown();
        true
    }

    /// A member has died, perhaps of this record.
    fn blame(&mut self, offset: Offset, attempts_max: u32) {
        let attempts = self.failed.add_death(offset);
        let aside = attempts_max > 0 && attempts >= attempts_max;
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            aside,
            delay: RetryDelay::default(),
            reason: "the member ended".to_owned(),
        });
        if aside {
            self.set_aside(offset);
        }
    }

    fn set_aside(&mut self, offset: Offset) {
        self.settle_range(offset, offset.next());
        self.aside.insert(offset, offset.next());
    }

    /// Changes the position of the group.
    pub(super) fn change(&mut self, change: CursorChange) {
        if matches!(change, CursorChange::Reopen) {
            self.reopening.extend(std::mem::take(&mut self.aside));
        }
        self.changes.push(change);
    }

    fn take_held(&mut self, id: MemberId, start: Offset, end: Offset) -> u64 {
        let holder = self.holders.get_mut(&id);
        let before = holder.as_ref().map_or(0, |holder| holder.held.len());
        holder.map_or(0, |holder| {
            holder.held.remove(start, end);
            before - holder.held.len()
        })
    }

    /// Records that a member did not get, or returns, are free again. Returns their number.
    pub(super) fn take_back(&mut self, id: MemberId, start: Offset, end: Offset) -> u64 {
        let Some(holder) = self.holders.get_mut(&id) else {
            return 0;
        };
        let returned = holder.held.remove(start, end);
        let mut records = 0;
        for (from, to) in returned {
            self.free.insert(from, to);
            records += to.distance_from(from);
        }
        records
    }

    /// Takes which records a member has settled or returns. Returns how many it has no longer.
    pub(super) fn settle(&mut self, id: MemberId, settle: &Settle) -> u64 {
        let mut freed = 0;
        for (start, end) in offset_ranges(settle.from, &settle.settled) {
            freed += self.take_held(id, start, end);
            self.settle_range(start, end);
        }
        if !settle.settled.is_empty() {
            self.changes.push(CursorChange::Settle {
                from: settle.from,
                runs: settle.settled.to_vec(),
            });
        }
        for (start, end) in offset_ranges(settle.from, &settle.returned) {
            freed += self.take_back(id, start, end);
        }
        freed
    }

    /// Takes that the handling of a record has failed. Returns 1 if the member had it.
    pub(super) fn fail(
        &mut self,
        id: MemberId,
        failed: &FailedRecord,
        due: Duration,
        delay: RetryDelay,
    ) -> u64 {
        let (offset, attempts) = (failed.offset, failed.attempts);
        let freed = self.take_held(id, offset, offset.next());
        if freed == 0 && !self.may_have_had(id, failed) {
            return 0;
        }
        match failed.aside {
            true => self.set_aside(offset),
            false => {
                self.drop_records(offset, offset.next());
                self.note_failure(offset, attempts, due, Duration::ZERO);
            }
        }
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            aside: failed.aside,
            delay,
            reason: failed.reason.as_str().to_owned(),
        });
        freed
    }

    /// Whether a record may have failed at a member that has got it from an earlier leader. That leader may have lent it again:
    /// then another member has claimed it, or takes it out of its wait with a later claim.
    fn may_have_had(&self, id: MemberId, failed: &FailedRecord) -> bool {
        let offset = failed.offset;
        let waits = self.failed.waiting_in(offset, offset.next()).count() > 0;
        !self.knows_loans_of(id)
            && offset < self.unknown_below
            && (waits || self.free.all().contains(offset))
            && failed.attempts >= self.failed.attempts(offset)
    }

    /// Takes what a member says that it has. Returns the number of records that it keeps.
    pub(super) fn claim(&mut self, id: MemberId, claimed: &[(Offset, Offset)]) -> u64 {
        let Some(holder) = self.holders.get_mut(&id) else {
            return 0;
        };
        for (start, end) in std::mem::take(&mut holder.held).iter() {
            self.free.insert(start, end);
        }
        let mut held = RangeSet::default();
        for (start, end) in claimed {
            // By the clock of the last leader, the wait of such a record was over.
            for offset in self.failed.take_waiting(*start, *end) {
                self.free.insert(offset, offset.next());
            }
            // What is not free is settled, or at another member.
            for (from, to) in self.free.remove(*start, *end) {
                held.insert(from, to);
            }
        }
        let records = held.len();
        if let Some(holder) = self.holders.get_mut(&id) {
            (holder.answered, holder.known, holder.held) = (true, true, held);
        }
        self.find_unknown();
        records
    }

    /// Records cannot be read at the moment.
    pub(super) fn pause(&mut self, now: Duration) {
        self.paused_until = now + READ_PAUSE;
    }

    /// There are records up to here.
    pub(super) fn committed(&mut self, high_watermark: Offset) {
        self.awaiting = false;
        if self.is_loaded() {
            self.free.insert(self.end, high_watermark);
        }
        self.end = self.end.max(high_watermark);
    }

    /// The offset from which new records are to be reported.
    pub(super) fn take_await(&mut self) -> Option<Offset> {
        if !self.is_loaded() || self.awaiting || self.free.is_enough(self.end) {
            return None;
        }
        self.awaiting = true;
        Some(self.end)
    }

    /// Records whose wait is over are free.
    pub(super) fn end_waits(&mut self, now: Duration) {
        while let Some(offset) = self.failed.take_due(now) {
            self.free.insert(offset, offset.next());
        }
    }

    /// The offset from which keys are to be read now.
    pub(super) fn take_key_read(&mut self, now: Duration) -> Option<Offset> {
        let ready = self.is_loaded() && now >= self.paused_until;
        ready.then(|| self.free.take_key_read(self.end))?
    }

    /// Takes the keys of the records from `from` on.
    pub(super) fn keys_read(&mut self, now: Duration, from: Offset, read: &KeysRead) {
        match read {
            KeysRead::Keys(hashes) => {
                // The log may have more records by now than were reported here.
                let known = usize::try_from(self.end.distance_from(from)).unwrap_or(usize::MAX);
                let hashes = hashes.get(..known).unwrap_or(hashes);
                let open = self.open_in(from, self.end);
                self.free.add_keys(from, hashes, &open);
            }
            KeysRead::Removed { start } => self.miss(*start),
            KeysRead::Failed => self.pause(now),
        }
        self.free.stop_reading();
    }

    /// When to look at the partition again.
    pub(super) fn next_change(&self, now: Duration) -> Option<Duration> {
        let waiting = self.failed.next_due();
        let paused = Some(self.paused_until).filter(|until| *until > now);
        [waiting, paused].into_iter().flatten().min()
    }

    /// The number of records that members can share now.
    pub(super) fn shared(&self) -> u64 {
        self.free.shared()
    }

    /// Whether a member could get records, or the group has no position yet.
    pub(super) fn has_work(&self, now: Duration) -> bool {
        let ready = self.free.has_next(self.unknown_below);
        now >= self.paused_until && (!self.is_loaded() || ready)
    }

    /// The next records to lend, and whether the member must have no others.
    pub(super) fn next_loan(&mut self, limits: LoanLimits) -> Option<(RangeSet, bool)> {
        let from = self.unknown_below;
        self.free.next_loan(from, &self.failed, limits)
    }

    /// A member gets records. Returns those that have failed before, with the number of attempts.
    pub(super) fn lend(&mut self, id: MemberId, records: &RangeSet) -> Vec<(Offset, u32)> {
        let mut failed = Vec::new();
        for (from, to) in records.iter() {
            self.free.remove(from, to);
            failed.extend(self.failed.listed(from, to));
            if let Some(holder) = self.holders.get_mut(&id) {
                holder.held.insert(from, to);
            }
        }
        failed
    }

    /// The changes to write now.
    pub(super) fn take_changes(&mut self) -> Option<Vec<CursorChange>> {
        if self.writing.is_some() || (self.changes.is_empty() && self.requests.is_empty()) {
            return None;
        }
        let mut generation = self.generation.unwrap_or_default();
        let mut holders = Vec::new();
        for change in &mut self.changes {
            match change {
                CursorChange::Reset {
                    generation: next, ..
                } => {
                    generation = Generation::new(generation.get().saturating_add(1));
                    *next = generation;
                }
                CursorChange::Hold { member, session_ms } if *session_ms > 0 => {
                    holders.push((*member, *session_ms));
                }
                _ => {}
            }
        }
        self.writing = Some(Writing {
            requests: std::mem::take(&mut self.requests),
            holders,
            reopened: std::mem::take(&mut self.reopening),
            done: std::mem::take(&mut self.settling),
        });
        Some(std::mem::take(&mut self.changes))
    }

    /// The changes are written. Returns the requests to answer, and the members that may have records now.
    pub(super) fn written(&mut self) -> (Vec<(StreamNumber, u64)>, Vec<MemberId>) {
        let Some(writing) = self.writing.take() else {
            return Default::default();
        };
        let Writing {
            requests,
            holders,
            reopened,
            done,
        } = writing;
        done.iter()
            .for_each(|(start, end)| self.free.finish(start, end));
        self.free.reopen(reopened);
        (requests, self.holders_stored(&holders))
    }

    /// What is open when the partition ends here.
    pub(super) fn into_open(self) -> OpenWork {
        let writing = self
            .writing
            .into_iter()
            .flat_map(|writing| writing.requests);
        let requests = writing.chain(self.requests).collect();
        let holders = self.holders.into_values();
        let told = holders.filter_map(|holder| Some((holder.told?, holder.held.len())));
        OpenWork {
            requests,
            told: told.collect(),
        }
    }
}

#[cfg(test)]
mod tests;
