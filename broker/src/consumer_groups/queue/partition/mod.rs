//! One partition of a work queue: which records are free, and which member holds each of the
//! others. No I/O, no clock.
//!
//! | a record below `end` is | in | until |
//! |---|---|---|
//! | free | `free` | it is leased or claimed |
//! | leased | `held` of a member | the member answers for it, returns it, or is forgotten |
//! | in its backoff, or detached with a receipt lease | `failed` | that time is over |
//! | delayed | `delayed` | its delivery time |
//! | parked | `parked` | a redrive: `reopening`, then `Writing::reopened`, then free |
//! | removed from the log | `missed` | a member is told of the gap |
//! | settled | none of these | |
//!
//! This state is ahead of the log. Changes collect in `changes`, and one write at a time stores
//! them. If a write fails, the work queue drops this struct and loads it again from the log.
//!
//! Invariants:
//! * Only free records are leased, and only to a member in `members`.
//! * The log has the receipt leases, and the members that may hold other records. A new leader
//!   leases nothing below `unknown_below` until each of those members has claimed its records or is
//!   forgotten. A member that gives out only receipt leases is not waited for, and its claim takes
//!   no record from another one.
//! * A record that is taken from its holder is leased again only once the log has that change. This
//!   broker may have been deposed, and its successor still accepts the holder's claim or receipt.
//! * A request succeeds only after the write with its changes.
//! * With key order, the next record of a key is leased only once the log has the earlier one as
//!   settled. Otherwise a new leader could deliver the earlier one after it.
//! * With key order, no record is leased while another one of its key is running.

mod delayed_records;
mod delays;
mod failed_attempts;
mod failures;
mod free_records;
mod jobs;
mod key_order;
mod lease_times;
mod member_leases;
mod missed;
mod next_lease;
mod older_keys;
mod receipt_leases;
mod receipts;
mod rewind;
mod sessions;
mod taken_keys;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{
    Generation, LeasedRecord, MemberId, Offset, RangeSet, Settle, offset_ranges,
};

use crate::consumer_groups::queue::partition::delayed_records::DelayedRecords;
use crate::consumer_groups::queue::partition::failed_attempts::FailedAttempts;
use crate::consumer_groups::queue::partition::free_records::FreeRecords;
use crate::consumer_groups::queue::partition::lease_times::LeaseTimes;
use crate::consumer_groups::queue::partition::member_leases::MemberLeases;
use crate::consumer_groups::queue::partition::receipt_leases::ReceiptLease;
use crate::consumer_groups::queue::retry_time::AttemptEnd;
use crate::consumer_groups::strategy::crashes::Crashes;
use crate::consumer_groups::strategy::events::{
    KeysRead, Led, NO_STREAM, OlderKeys, StreamNumber, WorkCounts,
};
use crate::consumer_groups::strategy::members::{MemberAssignment, Members};
use crate::partition::cursors::{CursorChange, GroupCursor};

/// Backoff after a failed read.
const READ_PAUSE: Duration = Duration::from_secs(1);

/// The write in flight.
#[derive(Debug)]
struct Writing {
    requests: Vec<(StreamNumber, u64)>,
    /// The members being added to the log, with their session timeouts in milliseconds.
    members: Vec<(MemberId, u32)>,
    /// Records that become free once the write has reopened them.
    reopened: RangeSet,
    /// Records that are settled once the write commits.
    done: RangeSet,
    /// The write takes records below this offset from their holders.
    reclaimed_below: Offset,
    /// The receipt leases to detach once the write commits, with their ids.
    detaching: Vec<(Offset, MemberId)>,
    /// Whether the partition is loaded again after the write.
    rewinds: bool,
}

/// The unfinished business of a partition that is being closed.
pub(super) struct OpenWork {
    /// Requests without an answer.
    pub(super) requests: Vec<(StreamNumber, u64)>,
    /// The assignments of the partition, with the number of records held under each.
    pub(super) assigned: Vec<(MemberAssignment, u64)>,
}

/// One partition that this broker leads.
#[derive(Debug)]
pub(super) struct QueuePartition {
    pub(super) topic: String,
    pub(super) term: u64,
    /// Sequence number of the last lease from this partition.
    pub(super) last_lease: u64,
    /// None until the group has a position.
    pub(super) generation: Option<Generation>,
    /// Records that are neither leased nor waiting.
    free: FreeRecords,
    /// Records that were parked.
    parked: RangeSet,
    /// Records that the next write reopens.
    reopening: RangeSet,
    /// Records that the next write settles. Tracked only with key order.
    settling: RangeSet,
    /// The high watermark as last seen.
    end: Offset,
    /// Records below this offset may be held by members that have not claimed yet.
    unknown_below: Offset,
    /// The next write takes records below this offset from their holders.
    reclaiming_below: Offset,
    failed: FailedAttempts,
    /// Records below this offset may have failed, although `failed` does not have them.
    unrecorded_below: Offset,
    leases: BTreeMap<Offset, ReceiptLease>,
    /// The receipt leases to detach after the next write, with their ids.
    detaching: Vec<(Offset, MemberId)>,
    pub(super) crashes: Crashes,
    delayed: DelayedRecords,
    /// Free records from this offset on may be delayed: their delivery times are not read yet.
    timed_below: Offset,
    /// Counts wait for the delivery times of the records below this offset.
    counted_below: Offset,
    /// The value of [`Self::end`] when a member last consumed the topic, or when this broker became
    /// the leader. No later record was leased.
    consumed_below: Offset,
    reading_times: bool,
    /// The earliest time for the next write of the blocks' due times.
    defer_at: Duration,
    /// The earliest time at which further delayed records become free.
    release_at: Duration,
    /// Whether the next trial of a circuit breaker comes from the end of the backlog.
    tries_newest: bool,
    /// The records that were removed before they were settled, until a member is notified.
    missed: RangeSet,
    /// Whether a record may have become free ahead of a running one of its key.
    has_reordered: bool,
    /// Where each replay in key order starts, with its request, until its write begins.
    pub(super) rewinds: Vec<(Offset, u64)>,
    /// The records that were running at such a replay, and were not leased since.
    repeats: RangeSet,
    lease_times: LeaseTimes,
    pub(super) members: BTreeMap<MemberId, MemberLeases>,
    /// The changes for the next write, and the requests that are answered after it.
    pub(super) changes: Vec<CursorChange>,
    pub(super) requests: Vec<(StreamNumber, u64)>,
    writing: Option<Writing>,
    /// After a failed read, no other one starts before this time.
    paused_until: Duration,
    /// Whether a watch for a rise of the high watermark is running.
    awaiting: bool,
}

impl QueuePartition {
    /// Loads a partition that this broker has begun to lead. `wall_start` is the Unix time at
    /// monotonic time 0.
    pub(super) fn new(
        led: &Led,
        cursor: Option<&GroupCursor>,
        now: Duration,
        wall_start: Duration,
    ) -> Self {
        let mut partition = Self {
            topic: String::new(),
            term: led.term,
            last_lease: 0,
            generation: cursor.map(GroupCursor::generation),
            free: FreeRecords::default(),
            parked: RangeSet::default(),
            reopening: RangeSet::default(),
            settling: RangeSet::default(),
            end: led.high_watermark,
            unknown_below: Offset::ZERO,
            reclaiming_below: Offset::ZERO,
            failed: FailedAttempts::default(),
            unrecorded_below: Offset::ZERO,
            leases: BTreeMap::new(),
            detaching: Vec::new(),
            crashes: Crashes::default(),
            delayed: DelayedRecords::default(),
            timed_below: Offset::ZERO,
            counted_below: led.high_watermark,
            consumed_below: Offset::ZERO,
            reading_times: false,
            defer_at: Duration::ZERO,
            release_at: Duration::ZERO,
            tries_newest: false,
            missed: RangeSet::default(),
            has_reordered: true,
            rewinds: Vec::new(),
            repeats: cursor.into_iter().flat_map(GroupCursor::repeats).collect(),
            lease_times: LeaseTimes::new(now),
            members: BTreeMap::new(),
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
        for (start, end) in cursor.parked_ranges() {
            partition.parked.insert(start, end);
        }
        // The cursor can be ahead of the high watermark that came with the leadership.
        partition.end = partition.end.max(cursor.reach());
        partition.consumed_below = partition.end;
        partition.free.insert(cursor.reach(), partition.end);

        let members = cursor
            .holders()
            .map(|(member, holder)| (member, MemberLeases::from_log(holder, led.since)));
        partition.members = members.collect();
        partition.find_unknown();

        partition.load_failures(cursor, now, wall_start);
        partition.load_leases(cursor, now);
        partition.load_delays(cursor);
        partition
    }

    /// Keeps the records of each key in order.
    pub(super) fn in_key_order(mut self) -> Self {
        let failed = self.failed.waiting_in(Offset::ZERO, self.end).next();
        let delayed = self
            .delayed
            .within(Offset::ZERO, self.end)
            .map(|(from, _)| from);
        let open = delayed.chain(failed).chain(self.free.all().first());
        self.free.order_keys(open.min().unwrap_or(self.end));
        self
    }

    /// Carries over the pending changes and requests from before the group had a position in this
    /// partition. No member held a record then.
    pub(super) fn continue_from(mut self, before: Option<Self>) -> Self {
        if let Some(before) = before {
            self.changes = before.changes;
            // A member that waits for its first write is added again when it needs a lease. If only
            // the log had it, nothing would remove it there.
            self.changes.retain(|change| match change {
                CursorChange::Hold { member, .. } | CursorChange::StoresLeases { member } => {
                    self.members.contains_key(member)
                }
                _ => true,
            });

            self.requests = before.requests;
            self.rewinds = before.rewinds;
            for leases in self.members.values_mut() {
                leases.known = true;
            }
            self.find_unknown();
        }
        self
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.generation.is_some()
    }

    /// Lets the group count for `release` and have a lag before a member asks for a record.
    pub(super) fn create_position(&mut self) {
        if !self.is_loaded() && !self.is_writing() && self.changes.is_empty() {
            // Any write first creates the position, at the group's start. This change then has no
            // effect.
            self.changes
                .push(CursorChange::Begin { next: Offset::ZERO });
        }
    }

    pub(super) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether the partition has no members, pending work or unsettled records, so that its state
    /// can be dropped.
    pub(super) fn is_idle(&self) -> bool {
        let open = self.free.all().len() + self.delayed.len() + self.failed.waiting();
        open == 0 && self.writing.is_none() && self.requests.is_empty() && self.members.is_empty()
    }

    pub(super) fn counts(&self) -> WorkCounts {
        let held = self.members.values().map(|leases| &leases.held);
        let leased = self.detached().count() as u64;
        let firsts = held
            .clone()
            .chain([self.free.all()])
            .filter_map(RangeSet::first);
        WorkCounts {
            running: held.map(RangeSet::len).sum::<u64>() + leased,
            delayed: self.delayed.len() + self.failed.waiting() - leased,
            first_due: firsts.chain(self.detached().next()).min(),
        }
    }

    /// Updates `unknown_below` after the known members have changed.
    fn find_unknown(&mut self) {
        if self.members.values().all(|leases| leases.known) {
            self.unknown_below = Offset::ZERO;
        } else if self.unknown_below == Offset::ZERO {
            // Set only once: no earlier leader can have leased a record that was committed later.
            self.unknown_below = self.end;
        }
    }

    /// The records in a range that the log does not have as settled.
    fn open_in(&self, from: Offset, to: Offset) -> RangeSet {
        let writing = self.writing.as_ref().map(|writing| &writing.done);
        let held = self.members.values().map(|leases| &leases.held);
        let sets = [self.free.all(), &self.settling]
            .into_iter()
            .chain(writing)
            .chain(held);
        let failed = self
            .failed
            .waiting_in(from, to)
            .map(|offset| (offset, offset.next()));
        let open = sets.flat_map(|set| set.within(from, to)).chain(failed);
        open.chain(self.delayed.within(from, to)).collect()
    }

    /// Removes a range from the free, parked, failed and delayed records.
    fn drop_records(&mut self, start: Offset, end: Offset) {
        self.free.remove(start, end);
        self.parked.remove(start, end);
        self.reopening.remove(start, end);
        if let Some(writing) = &mut self.writing {
            writing.reopened.remove(start, end);
        }
        self.failed.forget(start, end);
        self.leases
            .extract_if(start..end, |_, _| true)
            .for_each(drop);
        self.delayed.remove(start, end);
    }

    /// Marks records as settled, ahead of the write that persists it.
    fn settle_range(&mut self, start: Offset, end: Offset) {
        self.drop_records(start, end);
        self.crashes.forget(start, end);
        self.repeats.remove(start, end);
        if self.free.orders_keys() {
            self.settling.insert(start, end);
        }
    }

    /// Whether this broker knows which records a member holds. An earlier leader may have leased it
    /// some.
    pub(super) fn knows_leases_of(&self, id: MemberId) -> bool {
        self.members.get(&id).is_none_or(|leases| leases.known)
    }

    /// Whether this attempt of a record is leased to a member. A member that has not claimed yet
    /// may be gone; its receipt is then valid as long as no other member claims the record.
    pub(super) fn is_leased_to(&self, id: MemberId, record: &LeasedRecord) -> bool {
        let offset = record.offset;
        let has = self.members.get(&id).is_some_and(|leases| {
            let unclaimed = !leases.known && offset < self.unknown_below;
            leases.held.contains(offset) || (unclaimed && self.free.all().contains(offset))
        });
        has && self.failed.attempts(offset) + 1 == record.attempt
    }

    /// The records that are leased to a member or to a receipt.
    fn running(&self) -> RangeSet {
        let held = self.members.values().flat_map(|leases| leases.held.iter());
        held.chain(self.leases.keys().map(|offset| (*offset, offset.next())))
            .collect()
    }

    /// Whether this is the member's current assignment of the partition.
    pub(super) fn has_assignment(&self, id: MemberId, stream: StreamNumber, number: u32) -> bool {
        let assigned = self.members.get(&id).and_then(|leases| leases.assigned);
        assigned == Some(MemberAssignment { stream, number })
    }

    /// Removes a member and frees its records, except those with receipt leases. Returns whether
    /// the partition knew it.
    pub(super) fn forget(&mut self, id: MemberId, now: Duration) -> bool {
        self.detach_from(id, now);
        if let Some(offset) = self.back_off_after_crash(id) {
            self.await_write(offset.next());
        }

        let Some(leases) = self.members.remove(&id) else {
            return false;
        };
        for (start, end) in leases.held.iter() {
            self.reclaim(start, end);
        }
        if !leases.known {
            self.reclaiming_below = self.reclaiming_below.max(self.unknown_below);
        }

        // A session of 0 removes the member from the log.
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: 0,
        });
        self.find_unknown();
        true
    }

    /// Frees records without an answer from their holder. The caller queues the change that ends
    /// their leases, and they are leased again once it is committed.
    fn reclaim(&mut self, start: Offset, end: Offset) {
        self.failed.end_retries(start, end, AttemptEnd::Failure);
        self.free.insert(start, end);
        self.await_write(end);
    }

    /// No record below `end` is leased before the next write is committed. The caller queues it.
    fn await_write(&mut self, end: Offset) {
        self.reclaiming_below = self.reclaiming_below.max(end);
        self.has_reordered = true;
    }

    /// The first offset that may be leased. According to the log, a free record below it may have a
    /// holder.
    fn leasable_from(&self) -> Offset {
        let pending = self.unknown_below.max(self.reclaiming_below);
        match &self.writing {
            Some(writing) if writing.rewinds => self.end,
            Some(writing) => pending.max(writing.reclaimed_below),
            None => pending,
        }
    }

    /// Changes the position of the group.
    pub(super) fn change(&mut self, change: CursorChange) {
        if matches!(change, CursorChange::Reopen) {
            self.reopening.extend(std::mem::take(&mut self.parked));
        }
        if let CursorChange::Settle { from, runs } = &change {
            for (start, end) in offset_ranges(*from, runs) {
                self.settle_range(start, end);
            }
        }
        self.changes.push(change);
    }

    fn take_held(&mut self, id: MemberId, start: Offset, end: Offset) -> u64 {
        // An answer by receipt may name a member that has left.
        let Some(leases) = self.members.get_mut(&id) else {
            return 0;
        };
        let before = leases.held.len();
        leases.remove(start, end);
        before - leases.held.len()
    }

    /// Frees records that a member has returned or never received. Returns their number.
    pub(super) fn take_back(&mut self, id: MemberId, start: Offset, end: Offset) -> u64 {
        let Some(leases) = self.members.get_mut(&id) else {
            return 0;
        };

        let mut records = 0;
        for (from, to) in leases.remove(start, end) {
            for offset in self.leased_in(from, to) {
                self.return_lease(offset);
            }
            self.failed.cancel_retries(from, to);
            self.free.insert(from, to);
            records += to.distance_from(from);
        }
        records
    }

    /// Applies the records that a member has settled or returned. Returns how many it no longer
    /// holds.
    pub(super) fn settle(&mut self, id: MemberId, settle: &Settle) -> u64 {
        let mut runs = settle.settled.to_vec();
        let mut freed = self.take_repeats(id, settle.from, &mut runs);
        for (start, end) in offset_ranges(settle.from, &runs) {
            freed += self.take_held(id, start, end);
            self.failed.end_retries(start, end, AttemptEnd::Success);
            self.settle_range(start, end);
        }
        if !runs.is_empty() {
            self.changes.push(CursorChange::Settle {
                from: settle.from,
                runs,
            });
        }

        for (start, end) in offset_ranges(settle.from, &settle.returned) {
            freed += self.take_back(id, start, end);
        }
        freed
    }

    /// Applies a member's claim. Returns the number of records that it keeps.
    pub(super) fn claim(
        &mut self,
        id: MemberId,
        claimed: &[(Offset, Offset)],
        now: Duration,
    ) -> u64 {
        self.detach_from(id, now);
        self.back_off_after_crash(id);

        // By the previous leader's clock, the backoff of a claimed record was over.
        let waiting = claimed
            .iter()
            .flat_map(|(start, end)| self.failed.waiting_in(*start, *end));
        for offset in waiting.collect::<Vec<_>>() {
            if self.claim_waiting(id, offset) {
                self.free.insert(offset, offset.next());
            }
        }

        let leases = self
            .members
            .get_mut(&id)
            .expect("only a member with an assignment claims");
        // A claim replaces what the member held: leases can be lost with its earlier stream.
        for (start, end) in std::mem::take(&mut leases.held).iter() {
            self.failed.cancel_retries(start, end);
            self.free.insert(start, end);
        }

        let mut held = RangeSet::default();
        for (start, end) in claimed {
            for (from, to) in self.delayed.remove(*start, *end).iter() {
                self.free.insert(from, to);
            }
            // A claimed record that is not free is settled, or leased to another member.
            for (from, to) in self.free.remove(*start, *end) {
                held.insert(from, to);
            }
        }

        let records = held.len();
        leases.has_claimed = true;
        leases.known = true;
        leases.held = held;
        self.has_reordered = true;
        self.find_unknown();
        records
    }

    /// Backs off after a failed read.
    pub(super) fn pause(&mut self, now: Duration) {
        self.paused_until = now + READ_PAUSE;
    }

    /// Handles a rise of the high watermark.
    pub(super) fn committed(&mut self, high_watermark: Offset) {
        self.awaiting = false;
        self.grow(high_watermark);
    }

    /// Follows both ends of the log, also while no member consumes the topic.
    pub(super) fn catch_up(&mut self, led: &Led) {
        self.grow(led.high_watermark);
        self.counted_below = self.end;

        // A removed record that is running must still be free for its claim.
        if self.unknown_below == Offset::ZERO && led.log_start > Offset::ZERO {
            self.miss(led.log_start);
        }
    }

    /// Whether a member consumes the topic. Otherwise new records are neither awaited nor read for
    /// their keys, so that they cost nothing.
    pub(super) fn note_consumers(&mut self, members: &Members) -> bool {
        let is_consumed = members.consume(&self.topic);
        if is_consumed {
            self.consumed_below = self.end;
        }
        is_consumed
    }

    fn grow(&mut self, high_watermark: Offset) {
        // Without a position it is not known yet from where the group consumes.
        if self.is_loaded() {
            self.free.insert(self.end, high_watermark);
        }
        self.end = self.end.max(high_watermark);
    }

    /// The offset above which to watch for new records, if a watch has to be started.
    pub(super) fn take_await(&mut self) -> Option<Offset> {
        if !self.is_loaded() || self.awaiting || self.free.is_enough(self.end) {
            return None;
        }
        self.awaiting = true;
        Some(self.end)
    }

    /// The offset from which keys are to be read now.
    pub(super) fn take_key_read(&mut self, now: Duration) -> Option<Offset> {
        let ready = self.is_loaded() && now >= self.paused_until;
        let end = self.timed_below.min(self.consumed_below);
        ready.then(|| self.free.take_key_read(end, self.delayed.len()))?
    }

    /// Whether records are blocked only because too many earlier ones wait for their keys.
    pub(super) fn is_held_by_keys(&self) -> bool {
        self.free.is_held_by_keys(self.end, self.delayed.len())
    }

    /// Applies the keys that were read from `from` on.
    pub(super) fn keys_read(&mut self, now: Duration, from: Offset, read: &KeysRead) {
        if let KeysRead::BehindBoundary { start, .. } = read
            && let Some(keys) = self.free.keys_mut()
        {
            keys.held.begin_stretch(*start);
        }
        match read {
            KeysRead::Keys(hashes) | KeysRead::BehindBoundary { keys: hashes, .. } => {
                // The read may have returned records that this partition has not seen yet.
                let known =
                    usize::try_from(self.timed_below.distance_from(from)).unwrap_or(usize::MAX);
                let hashes = hashes.get(..known).unwrap_or(hashes);
                let end = from.checked_add(hashes.len() as u64).unwrap_or(self.end);
                let open = self.open_in(from, end);
                self.free.add_keys(from, hashes, &open);
            }
            KeysRead::Removed { start } => self.miss(*start),
            KeysRead::Failed => self.pause(now),
        }
        self.free.stop_reading();
    }

    /// The start of a stretch whose parents are to be asked now.
    pub(super) fn take_question(&mut self, now: Duration) -> Option<Offset> {
        self.free.keys_mut()?.held.take_question(now)
    }

    pub(super) fn parents_answered(&mut self, now: Duration, start: Offset, older: OlderKeys) {
        if let Some(keys) = self.free.keys_mut() {
            keys.parents_answered(now, start, older);
        }
    }

    /// The keys of the records below an offset that the log does not have as settled.
    pub(super) fn keys_below(&self, below: Offset) -> OlderKeys {
        self.free.keys().filter(|_| self.is_loaded())?.below(below)
    }

    /// When the partition needs its next visit.
    pub(super) fn next_change(&self, now: Duration, wall_start: Duration) -> Option<Duration> {
        let waiting = self.failed.next_due();
        let paused = Some(self.paused_until).filter(|until| *until > now);
        let asking = self.free.keys().and_then(|keys| keys.held.next_question());
        [waiting, paused, asking, self.next_delay_change(wall_start)]
            .into_iter()
            .flatten()
            .min()
    }

    /// The number of records that members can share now.
    pub(super) fn shared(&self) -> u64 {
        self.free.shared().max(self.failed.due())
    }

    /// Whether a member could get records or a gap, or the group has no position yet.
    pub(super) fn has_work(&self, now: Duration) -> bool {
        now >= self.paused_until
            && (!self.is_loaded() || self.has_next() || !self.missed.is_empty())
    }

    /// Whether records wait that a member can get after a read or a write of the log, or after its
    /// claim.
    pub(super) fn is_preparing_for(&self, id: MemberId, now: Duration) -> bool {
        let is_joining = match self.members.get(&id) {
            Some(leases) => !leases.has_claimed,
            None => !self.is_full(),
        };
        let is_reclaiming = self.leasable_from() > self.unknown_below;
        self.reading_times
            || self.free.is_reading()
            || is_reclaiming
            || (is_joining && self.has_work(now))
    }

    /// Leases records to a member. Returns those that failed before, with their numbers of
    /// attempts.
    pub(super) fn lease_to_member(
        &mut self,
        id: MemberId,
        records: &RangeSet,
    ) -> Vec<(Offset, u32)> {
        let leases = self
            .members
            .get_mut(&id)
            .expect("a member is added before its first lease");
        let mut failed = Vec::new();
        for (from, to) in records.iter() {
            let were_free: u64 = self
                .free
                .remove(from, to)
                .into_iter()
                .map(|(start, end)| end.distance_from(start))
                .sum();
            assert_eq!(
                were_free,
                to.distance_from(from),
                "leased records were free"
            );
            failed.extend(self.failed.listed(from, to));
            leases.held.insert(from, to);
        }
        self.end_revocations(id, records);
        self.end_repeats(records);
        failed
    }

    /// The changes to write now.
    pub(super) fn take_changes(&mut self) -> Option<Vec<CursorChange>> {
        if self.writing.is_some() {
            return None;
        }
        let rewinds = self.queue_rewinds();
        if self.changes.is_empty() && self.requests.is_empty() {
            return None;
        }

        // Resets get their generations only now, when the write before them has ended.
        let mut generation = self.generation.unwrap_or_default();
        let mut members = Vec::new();
        for change in &mut self.changes {
            match change {
                CursorChange::Reset {
                    generation: next, ..
                }
                | CursorChange::Replay {
                    generation: next, ..
                } => {
                    generation = Generation::new(generation.get().saturating_add(1));
                    *next = generation;
                }
                CursorChange::Hold { member, session_ms } if *session_ms > 0 => {
                    members.push((*member, *session_ms));
                }
                _ => {}
            }
        }
        if rewinds || generation != self.generation.unwrap_or_default() {
            // The stored due time of a block would also withhold its reopened records.
            self.changes
                .retain(|change| !matches!(change, CursorChange::Defer { .. }));
        }

        self.writing = Some(Writing {
            requests: std::mem::take(&mut self.requests),
            members,
            reopened: std::mem::take(&mut self.reopening),
            done: std::mem::take(&mut self.settling),
            reclaimed_below: std::mem::take(&mut self.reclaiming_below),
            detaching: std::mem::take(&mut self.detaching),
            rewinds,
        });
        Some(std::mem::take(&mut self.changes))
    }

    /// Completes the write in flight. Returns the requests to answer, and the members that may now
    /// get leases.
    pub(super) fn written(&mut self) -> (Vec<(StreamNumber, u64)>, Vec<MemberId>) {
        let Some(writing) = self.writing.take() else {
            return Default::default();
        };
        let Writing {
            requests,
            members,
            reopened,
            done,
            ..
        } = writing;
        done.iter()
            .for_each(|(start, end)| self.free.finish(start, end));
        self.has_reordered |= !reopened.is_empty();
        self.free.reopen(reopened);
        (requests, self.members_stored(&members))
    }

    /// Closes the partition, and returns its unanswered requests and its assignments.
    pub(super) fn into_open(self) -> OpenWork {
        let writing = self
            .writing
            .into_iter()
            .flat_map(|writing| writing.requests);
        let rewinds = self
            .rewinds
            .into_iter()
            .map(|(_, request)| (NO_STREAM, request));
        let requests = writing.chain(self.requests).chain(rewinds).collect();
        let members = self.members.into_values();
        let assigned = members.filter_map(|leases| Some((leases.assigned?, leases.held.len())));
        OpenWork {
            requests,
            assigned: assigned.collect(),
        }
    }
}

#[cfg(test)]
mod tests;
