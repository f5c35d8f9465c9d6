//! The strategy for work queues: leases single records of the partitions that this broker leads to
//! the members. No I/O, no clock.
//!
//! A record is leased to at most one member at a time. Leases live in the leader's memory; the log
//! only lists the members that may hold any. A new leader asks each of them to claim what it holds,
//! and leases no record that one of them may hold until it has claimed or its session has expired.
//! Only the leases of receipts, such as those of workers behind a gateway, are in the log. No
//! leader waits for a member that gives out nothing else.

#![expect(
    clippy::indexing_slicing,
    reason = "a queue decodes no input, and indexes only with its own values"
)]

mod answers;
mod inputs;
mod jobs;
mod leasing;
mod member_load;
mod notices;
mod partition;
mod resumed_workers;
mod retry_time;
mod sessions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate_protocol::{
    DeliveryNumbers, ErrorCode, GroupOrder, GroupSettings, JobState, MemberId, Offset, Settle,
    offset_ranges,
};

use crate::consumer_groups::queue::member_load::MemberLoad;
use crate::consumer_groups::queue::partition::{OpenWork, QueuePartition};
use crate::consumer_groups::queue::resumed_workers::ResumedWorker;
use crate::consumer_groups::queue::retry_time::{EndedRetry, RetryTime};
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::{
    Action, GroupPartitions, JoinRefusal, Joining, NO_STREAM, OlderKeys, Ownership, PartitionKey,
    QueueEvent, ReceiptAnswers, StreamNumber, UnusedAnswers, WorkCounts,
};
use crate::consumer_groups::strategy::jobs::{
    FirstJobs, JobAction, JobChange, JobFilter, JobRefusal, StoredPosition,
};
use crate::consumer_groups::strategy::members::Members;
use crate::partition::cursors::CursorChange;

/// Smaller changes of the offset between wall clock and monotonic clock are ignored as jitter.
const CLOCK_STEP_MIN: Duration = Duration::from_millis(1);

/// The work queue of one group on one broker.
#[derive(Debug)]
pub(super) struct WorkQueue {
    settings: GroupSettings,
    is_paused: bool,
    members: Members,
    loads: BTreeMap<StreamNumber, MemberLoad>,
    /// The number of each stream's unanswered request for a batch.
    fetches: BTreeMap<StreamNumber, u64>,
    /// What the workers of connected members hold from their earlier connections.
    resumed: BTreeMap<StreamNumber, ResumedWorker>,
    /// When the capacity that is withheld for a stream's notice is freed at the latest, in order.
    withheld_until: VecDeque<(Duration, StreamNumber, u64)>,
    /// Sequence number of the last lease.
    last_lease: u64,
    retries: RetryTime,
    /// The retries that have ended since the last poll, and the number of all answers.
    ended_retries: Vec<EndedRetry>,
    answered: u64,
    partitions: BTreeMap<PartitionKey, QueuePartition>,
    /// Partitions with records that may be leased now.
    ready: BTreeSet<PartitionKey>,
    /// Partitions to visit in the next poll.
    changed: BTreeSet<PartitionKey>,
    /// When to visit each partition again.
    timers: BTreeSet<(Duration, PartitionKey)>,
    /// When to check the sessions of disconnected members.
    sessions_at: Duration,
    /// The Unix time at monotonic time 0.
    wall_start: Duration,
    actions: Vec<Action>,
}

impl WorkQueue {
    pub(super) fn new(settings: &GroupSettings, now: Duration) -> Self {
        Self {
            settings: settings.clone(),
            is_paused: false,
            members: Members::default(),
            loads: BTreeMap::new(),
            fetches: BTreeMap::new(),
            resumed: BTreeMap::new(),
            withheld_until: VecDeque::new(),
            last_lease: 0,
            retries: RetryTime::new(now),
            ended_retries: Vec::new(),
            answered: 0,
            partitions: BTreeMap::new(),
            ready: BTreeSet::new(),
            changed: BTreeSet::new(),
            timers: BTreeSet::new(),
            sessions_at: Duration::ZERO,
            wall_start: Duration::ZERO,
            actions: Vec::new(),
        }
    }

    fn answer(&mut self, stream: StreamNumber, request: u64, code: ErrorCode) {
        self.actions.push(Action::Answer {
            stream,
            request,
            code,
        });
    }

    /// Frees the leases of a member that has left the group.
    fn forget(&mut self, id: MemberId, now: Duration) {
        for (key, partition) in &mut self.partitions {
            if partition.forget(id, now) {
                self.changed.insert(*key);
            }
        }
    }

    fn try_settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    ) -> Result<(), ErrorCode> {
        let member = self.members.of(stream).ok_or(ErrorCode::STALE_GENERATION)?;
        let id = member.joining.member;
        let key = *member
            .assignments
            .get(&settle.assignment)
            .ok_or(ErrorCode::STALE_GENERATION)?;
        let partition = self.partitions.get_mut(&key).ok_or(ErrorCode::NOT_LEADER)?;
        if !partition.has_assignment(id, stream, settle.assignment) {
            return Err(ErrorCode::STALE_GENERATION);
        }
        let last = offset_ranges(settle.from, &settle.settled).last();
        let failed = settle.failed.iter().map(|failed| failed.offset.next());
        let last = last.map(|(_, end)| end).max(failed.max());
        if last.is_some_and(|last| last > high_watermark(key)) {
            return Err(ErrorCode::INVALID_ARGUMENT);
        }
        self.members.note_answers(stream, settle);
        // An ack that was sent before a retry still counts, so the next attempt is not needed.
        for offset in partition.lost_by(id, offset_ranges(settle.from, &settle.settled)) {
            self.withdraw(
                now,
                key,
                JobChange {
                    offset,
                    action: JobAction::Finish,
                },
            );
        }
        let freed = self.take_answers(now, id, key, settle, false);
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("an answer removes no partition");
        let load = self.loads.get_mut(&stream).expect("each stream has a load");
        load.release(freed);
        if settle.release {
            partition.forget(id, now);
            let member = self
                .members
                .of_mut(stream)
                .expect("an answer ends no stream");
            member.assignments.remove(&settle.assignment);
        }
        partition.requests.push((stream, settle.request));
        self.changed.insert(key);
        Ok(())
    }

    /// Applies a member's claim of the records that it holds, possibly from an earlier leader.
    fn claim(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        assignment: u32,
        held: &[(Offset, Offset)],
    ) {
        // The stream, the assignment or the leadership may have ended since the claim was sent.
        let Some(member) = self.members.of(stream) else {
            return;
        };
        let id = member.joining.member;
        if let Some(&key) = member.assignments.get(&assignment)
            && let Some(partition) = self.partitions.get_mut(&key)
            && partition.has_assignment(id, stream, assignment)
        {
            let lost = partition.lost_by(id, held.iter().copied());
            let mut records = partition.claim(id, held, now);
            for offset in &lost {
                records -= partition.take_back(id, *offset, offset.next());
            }
            let load = self.loads.get_mut(&stream).expect("each stream has a load");
            load.leased += records;

            for offset in lost {
                self.notify_holder(
                    now,
                    id,
                    key,
                    JobChange {
                        offset,
                        action: JobAction::Retry,
                    },
                );
            }
            self.repeat_notices(now, id, key, held);
            self.changed.insert(key);
        }
    }

    /// Notes the receipts that a member has given out, unless its assignment has ended since.
    fn add_numbers(&mut self, stream: StreamNumber, report: &DeliveryNumbers) {
        if let Some(member) = self.members.of(stream)
            && let Some(key) = member.assignments.get(&report.assignment)
            && let Some(partition) = self.partitions.get_mut(key)
            && partition.has_assignment(member.joining.member, stream, report.assignment)
        {
            partition.add_numbers(member.joining.member, report);
        }
    }

    /// Queues the pending writes and reads of a partition, and updates whether it has records to
    /// lease.
    fn visit(&mut self, now: Duration, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            self.ready.remove(&key);
            return;
        };

        partition.end_waits(&self.settings, now, self.wall_start);
        self.ended_retries.extend(partition.take_ended_retries());
        partition.end_delays(now, self.wall_start + now);
        partition.update_taken_keys();
        let is_consumed = partition.note_consumers(&self.members);
        self.actions.extend(partition.take_missed(&self.members));

        if is_consumed {
            partition.create_position();
        }
        if let Some(changes) = partition.take_changes() {
            let partition = key;
            self.actions.push(Action::Write { partition, changes });
        }

        if let Some(from) = partition.take_times_read(now) {
            let partition = key;
            self.actions.push(Action::ReadTimes { partition, from });
        }
        if partition.is_held_by_keys() {
            let what = "too many records wait for earlier ones of their keys; records of other keys wait behind them";
            self.actions.push(Action::Warn {
                partition: key,
                what,
            });
        }
        if let Some(from) = partition.take_key_read(now) {
            let partition = key;
            self.actions.push(Action::ReadKeys { partition, from });
        }
        while let Some(start) = partition.take_question(now) {
            let partition = key;
            self.actions.push(Action::AskParents { partition, start });
        }
        if is_consumed && let Some(above) = partition.take_await() {
            let partition = key;
            self.actions.push(Action::Await { partition, above });
        }

        if partition.has_work(now) {
            self.ready.insert(key);
        } else {
            self.ready.remove(&key);
        };
        if let Some(due) = partition.next_change(now, self.wall_start) {
            self.timers.insert((due, key));
        }
    }
}

impl Strategy for WorkQueue {
    fn members(&self) -> &Members {
        &self.members
    }

    fn members_mut(&mut self) -> &mut Members {
        &mut self.members
    }

    fn join(&mut self, now: Duration, joining: Joining) -> Result<StreamNumber, JoinRefusal> {
        let id = joining.member;
        let joined = self.members.join(now, joining)?;
        self.count_crashes(now);
        if let Some(Action::End { stream, .. }) = joined.replaced {
            self.loads.remove(&stream);
            self.resumed.remove(&stream);
        }
        self.actions.extend(joined.replaced);
        self.loads.insert(joined.stream, MemberLoad::default());
        self.send_assignments(id, None);
        Ok(joined.stream)
    }

    fn closed(&mut self, now: Duration, stream: StreamNumber, finished: bool) {
        self.loads.remove(&stream);
        self.resumed.remove(&stream);
        self.sessions_at = now;

        let member = self.members.id_of(stream);
        if let Some(id) = self.members.closed(stream, finished) {
            self.count_crashes(now);
            self.forget(id, now);
        } else if let Some(id) = member {
            for (key, partition) in &mut self.partitions {
                if partition.free_unsent(id) {
                    self.changed.insert(*key);
                }
            }
        }
    }

    fn settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    ) {
        if let Err(code) = self.try_settle(now, stream, settle, high_watermark) {
            self.answer(stream, settle.request, code);
        }
    }

    fn settle_receipts(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &ReceiptAnswers,
    ) -> Option<UnusedAnswers> {
        self.apply_receipts(now, request, wanted)
    }

    fn set_settings(&mut self, settings: &GroupSettings) {
        self.settings.clone_from(settings);
    }

    fn set_paused(&mut self, _now: Duration, is_paused: bool) {
        self.is_paused = is_paused;
    }

    fn set_clock(&mut self, now: Duration, wall: Duration) {
        let wall_start = wall.saturating_sub(now);
        if wall_start.abs_diff(self.wall_start) >= CLOCK_STEP_MIN {
            self.wall_start = wall_start;
            self.changed.extend(self.partitions.keys());
        }
    }

    fn counts(&self) -> BTreeMap<PartitionKey, WorkCounts> {
        let loaded = self
            .partitions
            .iter()
            .filter(|(_, partition)| partition.is_loaded());
        loaded
            .map(|(key, partition)| (*key, partition.counts()))
            .collect()
    }

    fn is_counting(&self) -> bool {
        self.partitions.values().any(QueuePartition::is_counting)
    }

    fn jobs(&self, _now: Duration, stored: &StoredPosition<'_>, filter: &JobFilter) -> FirstJobs {
        match self.partitions.get(&stored.partition) {
            Some(partition) if partition.is_loaded() => partition.jobs(filter, self.wall_start),
            _ => FirstJobs::LOADING,
        }
    }

    fn older_keys(&self, key: PartitionKey, below: Offset) -> OlderKeys {
        self.partitions.get(&key)?.keys_below(below)
    }

    fn retry_attempts_max(&self, now: Duration) -> u32 {
        self.retries.budget.attempts_max(now)
    }

    fn change_job(
        &mut self,
        now: Duration,
        request: u64,
        stored: &StoredPosition<'_>,
        change: JobChange,
    ) -> Result<JobState, JobRefusal> {
        self.apply_job_change(now, request, stored, change)
    }

    fn take_event(&mut self, now: Duration, event: QueueEvent) {
        self.handle_event(now, event);
    }

    fn change(&mut self, request: u64, key: PartitionKey, change: CursorChange) {
        match self.partitions.get_mut(&key) {
            Some(partition) => {
                if let CursorChange::Rewind { from, .. } = change {
                    partition.rewinds.push((from, request));
                } else {
                    partition.change(change);
                    partition.requests.push((NO_STREAM, request));
                }
                self.changed.insert(key);
            }
            None => self.answer(NO_STREAM, request, ErrorCode::NOT_LEADER),
        }
    }

    fn forget_parked(&mut self, key: PartitionKey, log_start: Offset) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.forget_parked(log_start);
        }
    }

    fn set_partitions(&mut self, now: Duration, partitions: GroupPartitions<'_>) {
        self.set_clock(now, partitions.wall);
        let GroupPartitions {
            cluster,
            led,
            cursor,
            ..
        } = partitions;
        let names: BTreeMap<_, _> = cluster.into_iter().collect();

        let ended = self.partitions.extract_if(.., |key, partition| {
            led.get(key).is_none_or(|led| led.term != partition.term)
        });
        for (key, partition) in ended.collect::<Vec<_>>() {
            let code = if names.contains_key(&key) {
                ErrorCode::NOT_LEADER
            } else {
                ErrorCode::STALE_GENERATION
            };
            self.end_partition(partition, code);
            self.changed.insert(key);
        }

        let resumed: Vec<_> = self.resumed.keys().copied().collect();
        for (key, led) in led {
            // The name is known only while a member consumes the topic.
            let name = names.get(&key).cloned();
            let known = self.partitions.get_mut(&key);
            // The first position is loaded only after the result of its write. Otherwise that
            // result would count for the next write, and confirm acks that are not stored yet.
            if let Some(known) = known.filter(|known| known.is_loaded() || known.is_writing()) {
                known.topic = name.unwrap_or_else(|| std::mem::take(&mut known.topic));
                known.catch_up(&led);
                self.changed.insert(key);
                continue;
            }

            let mut partition = match (cursor(key), self.partitions.remove(&key)) {
                (None, Some(known)) => known,
                (cursor, known) => {
                    let wall_start = self.wall_start;
                    let loaded = QueuePartition::new(&led, cursor.as_ref(), now, wall_start);
                    let loaded = loaded.continue_from(known);
                    match self.settings.order {
                        GroupOrder::Key => loaded.in_key_order(),
                        _ => loaded,
                    }
                }
            };

            partition.topic = name.unwrap_or_default();
            partition.catch_up(&led);
            self.sessions_at = now;
            let members: Vec<MemberId> = partition.members.keys().copied().collect();
            self.partitions.insert(key, partition);
            self.end_missed_leases(now, key, &resumed);
            for id in members {
                self.send_assignments(id, Some(key));
            }
            self.changed.insert(key);
        }
    }

    fn written(
        &mut self,
        now: Duration,
        key: PartitionKey,
        term: u64,
        result: Result<(), ErrorCode>,
        ownership: Ownership,
    ) -> bool {
        if self.term(key) != Some(term) {
            return false;
        }
        if result.is_ok() {
            self.detach_stored(now, key);
        }

        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the partition has a term");
        let code = result.err().unwrap_or(ErrorCode::OK);
        let must_reload = result.is_err() || partition.is_rewinding();
        let (answered, may_have) = partition.written();
        let moved = partition
            .generation
            .is_some_and(|known| known != ownership.generation);
        let begun = partition.is_loaded();
        for (stream, request) in answered {
            self.answer(stream, request, code);
        }

        // After a failed write the state of the log is unknown. Then, and after a rewind, it is
        // loaded again, and the members claim their records.
        if (moved || must_reload)
            && let Some(partition) = self.partitions.remove(&key)
        {
            let code = if moved && result.is_ok() {
                ErrorCode::STALE_GENERATION
            } else {
                ErrorCode::NOT_LEADER
            };
            self.end_partition(partition, code);
        }

        for id in may_have {
            self.assign(id, key);
        }
        self.changed.insert(key);
        moved || must_reload || !begun
    }

    fn term(&self, key: PartitionKey) -> Option<u64> {
        Some(self.partitions.get(&key)?.term)
    }

    fn poll(&mut self, now: Duration) -> (Vec<Action>, Duration) {
        for (stream, end) in self.members.expired_streams(now) {
            self.closed(now, stream, false);
            self.actions.push(end);
        }
        // Each partition decides when it takes the leases back, because an earlier leader may have
        // had a later heartbeat from the member.
        if !self.members.take_expired(now).is_empty() {
            self.count_crashes(now);
            self.sessions_at = now;
        }
        while let Some((_, key)) = self.timers.first().filter(|(due, _)| *due <= now).copied() {
            self.timers.pop_first();
            self.changed.insert(key);
        }
        if now >= self.sessions_at {
            self.check_sessions(now);
        }
        let withheld_until = self.free_withheld(now);
        // A lease may first need a write to the log. The second round issues it without waiting for
        // another poll.
        for _ in 0..2 {
            for key in std::mem::take(&mut self.changed) {
                self.visit(now, key);
            }
            self.charge_retries(now);
            self.grant_leases(now);
        }
        self.answer_fetches(now);
        let mut wake = now + Duration::from_secs(60);
        wake = wake.min(self.members.next_deadline().unwrap_or(wake));
        wake = wake.min(self.timers.first().map_or(wake, |(due, _)| *due));
        wake = wake.min(self.sessions_at);
        wake = wake.min(self.retries.budget.next_turn(now).unwrap_or(wake));
        wake = wake.min(withheld_until.unwrap_or(wake));
        if !self.changed.is_empty() {
            wake = now;
        }
        (std::mem::take(&mut self.actions), wake)
    }

    fn end(&mut self, code: ErrorCode, detail: &'static str) {
        let ends = self.members.end(code, detail);
        self.actions.extend(ends);
        self.loads.clear();
    }

    fn is_idle(&self) -> bool {
        self.members.is_empty() && self.partitions.values().all(QueuePartition::is_idle)
    }
}

impl WorkQueue {
    /// Closes a partition that this broker no longer leads, or whose position was reset.
    fn end_partition(&mut self, partition: QueuePartition, code: ErrorCode) {
        let OpenWork { requests, assigned } = partition.into_open();
        for (stream, request) in requests {
            self.answer(stream, request, ErrorCode::NOT_LEADER);
        }
        for (assigned, held) in assigned {
            if let Some(load) = self.loads.get_mut(&assigned.stream) {
                load.release(held);
            }
            self.actions.extend(self.members.unassign(assigned, code));
        }
    }
}

#[cfg(test)]
mod tests;
