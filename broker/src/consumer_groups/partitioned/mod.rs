//! The strategy for `group.order = partition`: gives each partition that this broker leads to one
//! member. No I/O, no clock.
//!
//! The partition's log records its owner. Ownership moves only after the owner has released the
//! partition or its session has expired. While the owner is disconnected, the log also records how
//! much of its session remains, so that the next leader does not wait for all of it again.

mod answers;
mod balance;
mod jobs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Generation, GroupSettings, JobState, MemberId, Offset, Settle};

use crate::consumer_groups::partitioned::balance::{Candidate, choose_owners};
use crate::consumer_groups::strategy::events::{
    Action, GroupPartitions, JoinRefusal, Joining, Led, NO_STREAM, Ownership, PartitionKey,
    QueueEvent, ReceiptAnswers, StreamNumber, UnusedAnswers, WorkCounts,
};
use crate::consumer_groups::strategy::jobs::{
    FirstJobs, JobChange, JobFilter, JobRefusal, StoredPosition,
};
use crate::consumer_groups::strategy::members::{MemberAssignment, Members};
use crate::consumer_groups::strategy::session_remainder::{
    next_persist_time, remainder_to_persist, stored_ms,
};
use crate::consumer_groups::strategy::{RETRY_DELAY, Strategy};
use crate::partition::cursors::CursorChange;

/// How long membership must be stable before partitions move between live members.
const MOVE_DELAY: Duration = Duration::from_secs(1);
/// Choosing owners compares each partition with each member. For each such pair, the next choice
/// waits this long, so that a wave of members takes a small share of the thread.
const PAUSE_PER_PAIR: Duration = Duration::from_nanos(200);
/// A shorter pause is left out.
const PAUSE_MIN: Duration = Duration::from_millis(2);

#[derive(Debug)]
struct LedPartition {
    led: Led,
    /// The assignment that was sent to the owner.
    assigned: Option<OwnerAssignment>,
    /// Whether the owner has released the partition.
    released: bool,
    /// The owner that the write in flight records.
    next_owner: Option<MemberId>,
    /// Whether that member has left.
    abandoned: bool,
    queue: Vec<CursorChange>,
    queued: Vec<(StreamNumber, u64)>,
    /// The requests covered by the write in flight. A partition has one write at a time.
    writing: Option<Vec<(StreamNumber, u64)>>,
    retry_at: Duration,
    /// When the owner last got the partition or answered for a record, as far as this leader knows.
    advanced_at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OwnerAssignment {
    assignment: MemberAssignment,
    recalled: bool,
}

/// The owners of the partitions of one consumer group on one broker.
#[derive(Debug, Default)]
pub(super) struct PartitionedGroup {
    members: Members,
    settings: GroupSettings,
    /// A paused group has no targets.
    is_paused: bool,
    /// All partitions of the cluster, with the names of their topics.
    cluster: Vec<(PartitionKey, String)>,
    partitions: BTreeMap<PartitionKey, LedPartition>,
    targets: BTreeMap<PartitionKey, MemberId>,
    /// Whether members or partitions have changed since `targets` was chosen. No partition gets
    /// another owner meanwhile.
    is_outdated: bool,
    /// The earliest time at which targets may be chosen again.
    choose_at: Duration,
    /// The earliest time at which partitions may move between members.
    moves_at: Duration,
    /// The Unix time at which the monotonic clock was 0.
    wall_start: Duration,
    /// Partitions to check in the next poll.
    changed: BTreeSet<PartitionKey>,
    /// When to check all partitions. Nothing is due earlier in those that are not in `changed`.
    check_at: Duration,
    /// Whether the next poll checks all partitions.
    checks_all: bool,
    actions: Vec<Action>,
}

impl Strategy for PartitionedGroup {
    fn members(&self) -> &Members {
        &self.members
    }

    fn members_mut(&mut self) -> &mut Members {
        &mut self.members
    }

    fn set_settings(&mut self, settings: &GroupSettings) {
        self.settings.clone_from(settings);
    }

    fn join(&mut self, now: Duration, joining: Joining) -> Result<StreamNumber, JoinRefusal> {
        let joined = self.members.join(now, joining)?;
        self.count_crashes(now);
        self.actions.extend(joined.replaced);
        if joined.as_before {
            self.check_all();
        } else {
            self.rebalance(now);
        }
        Ok(joined.stream)
    }

    fn closed(&mut self, now: Duration, stream: StreamNumber, finished: bool) {
        if let Some(id) = self.members.closed(stream, finished) {
            self.count_crashes(now);
            for partition in self.partitions.values_mut() {
                partition.released |= partition.is_owned_by(id);
                partition.abandoned |= partition.next_owner == Some(id);
            }
            self.rebalance(now);
        }
        self.check_all();
    }

    fn settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    ) {
        if let Err(code) = self.try_settle(now, stream, settle, high_watermark) {
            let request = settle.request;
            self.actions.push(Action::Answer {
                stream,
                request,
                code,
            });
        }
    }

    fn settle_receipts(
        &mut self,
        _: Duration,
        _: u64,
        _: &ReceiptAnswers,
    ) -> Option<UnusedAnswers> {
        // Only work queues issue receipts.
        None
    }

    fn set_paused(&mut self, now: Duration, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            self.choose_targets(now);
        }
    }

    fn set_clock(&mut self, now: Duration, wall: Duration) {
        self.wall_start = wall.saturating_sub(now);
    }

    fn counts(&self) -> BTreeMap<PartitionKey, WorkCounts> {
        // The broker does not know which records an owner is handling.
        BTreeMap::new()
    }

    fn is_counting(&self) -> bool {
        false
    }

    fn jobs(&self, now: Duration, stored: &StoredPosition<'_>, filter: &JobFilter) -> FirstJobs {
        self.first_jobs(now, stored, filter)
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

    fn take_event(&mut self, _now: Duration, _event: QueueEvent) {
        // Owners read through subscriptions, so demand and claims have no effect.
    }

    fn change(&mut self, request: u64, key: PartitionKey, change: CursorChange) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            let code = ErrorCode::NOT_LEADER;
            self.actions.push(Action::Answer {
                stream: NO_STREAM,
                request,
                code,
            });
            return;
        };
        partition.queue.push(change);
        partition.queued.push((NO_STREAM, request));
        self.changed.insert(key);
    }

    fn set_partitions(&mut self, now: Duration, partitions: GroupPartitions<'_>) {
        let GroupPartitions { cluster, led, .. } = partitions;
        let existing: BTreeSet<_> = cluster.iter().map(|(key, _)| *key).collect();
        let ended = self.partitions.extract_if(.., |key, partition| {
            led.get(key)
                .is_none_or(|now| now.term != partition.led.term)
        });
        for (key, partition) in ended.collect::<Vec<_>>() {
            self.stop_leading(partition, existing.contains(&key));
        }
        for (key, led) in led {
            self.partitions.entry(key).or_insert_with(|| LedPartition {
                led,
                assigned: None,
                released: false,
                next_owner: None,
                abandoned: false,
                queue: Vec::new(),
                queued: Vec::new(),
                writing: None,
                retry_at: Duration::ZERO,
                advanced_at: now,
            });
        }
        if self.cluster != cluster {
            self.cluster = cluster;
            self.rebalance(now);
        }
        self.check_all();
    }

    fn written(
        &mut self,
        now: Duration,
        key: PartitionKey,
        term: u64,
        result: Result<(), ErrorCode>,
        ownership: Ownership,
    ) -> bool {
        let current = self.partitions.get_mut(&key);
        let Some(partition) = current.filter(|partition| partition.led.term == term) else {
            return false;
        };
        let code = result.err().unwrap_or(ErrorCode::OK);
        for (stream, request) in partition.writing.take().into_iter().flatten() {
            self.actions.push(Action::Answer {
                stream,
                request,
                code,
            });
        }
        if result.is_err() {
            partition.retry_at = now + RETRY_DELAY;
        }
        let before = std::mem::replace(&mut partition.led.ownership, ownership);
        let next_owner = partition.next_owner.take();
        let abandoned = std::mem::take(&mut partition.abandoned);
        if before.generation != ownership.generation {
            partition.advanced_at = now;
            partition.released =
                abandoned && next_owner.is_some_and(|id| partition.is_owned_by(id));
            if let Some(assigned) = partition.assigned.take() {
                self.unassign(assigned, ErrorCode::STALE_GENERATION);
            }
        }
        self.changed.insert(key);
        false
    }

    fn term(&self, key: PartitionKey) -> Option<u64> {
        Some(self.partitions.get(&key)?.led.term)
    }

    fn poll(&mut self, now: Duration) -> (Vec<Action>, Duration) {
        for (stream, end) in self.members.expired_streams(now) {
            self.closed(now, stream, false);
            self.actions.push(end);
        }
        if !self.members.take_expired(now).is_empty() {
            self.count_crashes(now);
            self.rebalance(now);
        }
        if self.is_outdated && now >= self.choose_at {
            self.choose_targets(now);
        }
        if now >= self.check_at {
            self.check_all();
        }
        if std::mem::take(&mut self.checks_all) {
            self.changed.extend(self.partitions.keys());
            self.check_at = Duration::MAX;
        }
        let deadlines = [
            Some(self.check_at).filter(|at| *at > now),
            self.members.next_deadline(),
            self.is_outdated.then_some(self.choose_at),
        ];
        let latest = now + Duration::from_secs(60);
        let mut wake = deadlines.into_iter().flatten().fold(latest, Duration::min);
        for key in std::mem::take(&mut self.changed) {
            self.decide(now, key);
            wake = wake.min(self.next_due(now, key).unwrap_or(wake));
        }
        self.check_at = wake;
        (std::mem::take(&mut self.actions), wake)
    }

    fn end(&mut self, code: ErrorCode, detail: &'static str) {
        let ends = self.members.end(code, detail);
        self.actions.extend(ends);
        self.targets.clear();
    }

    fn is_idle(&self) -> bool {
        let free = |partition: &LedPartition| {
            partition.writing.is_none()
                && partition.queued.is_empty()
                && partition.led.ownership.owner.is_none()
        };
        self.members.is_empty() && self.partitions.values().all(free)
    }
}

impl PartitionedGroup {
    /// `exists`: the topic was not deleted, so that the next leader assigns the partition again.
    fn stop_leading(&mut self, partition: LedPartition, exists: bool) {
        let code = ErrorCode::NOT_LEADER;
        // The write in flight may still commit; settling its records again is harmless.
        let writing = partition.writing.into_iter().flatten();
        for (stream, request) in writing.chain(partition.queued) {
            self.actions.push(Action::Answer {
                stream,
                request,
                code,
            });
        }
        if let Some(assigned) = partition.assigned {
            let code = if exists {
                code
            } else {
                ErrorCode::STALE_GENERATION
            };
            self.unassign(assigned, code);
        }
    }

    fn unassign(&mut self, assigned: OwnerAssignment, code: ErrorCode) {
        self.actions
            .extend(self.members.unassign(assigned.assignment, code));
    }

    /// When a partition has to be checked again, unless its write ends first.
    fn next_due(&self, now: Duration, key: PartitionKey) -> Option<Duration> {
        let partition = self.partitions.get(&key);
        let partition = partition.filter(|partition| partition.writing.is_none())?;
        let due = [
            Some(partition.retry_at),
            Some(now.saturating_add(self.delay_left(now, partition))),
            self.session_end(partition),
            self.next_persist_time(partition),
            self.is_to_move(key, partition).then_some(self.moves_at),
        ];
        due.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// How long the partition's next record waits for its next attempt.
    fn delay_left(&self, now: Duration, partition: &LedPartition) -> Duration {
        partition.led.ownership.delay.left(self.wall_start + now)
    }

    fn is_to_move(&self, key: PartitionKey, partition: &LedPartition) -> bool {
        let target = self.targets.get(&key).copied();
        // An owner that has disconnected since may have missed the recall.
        let is_asked = |assigned: OwnerAssignment| {
            assigned.recalled && self.members.id_of(assigned.assignment.stream).is_some()
        };
        let recalled = partition.assigned.is_some_and(is_asked);
        // An owner with reopened records behind its position has to release the partition and get
        // it again.
        let Ownership { owner, passed, .. } = partition.led.ownership;
        !recalled && owner.is_some_and(|(owner, _)| passed || target != Some(owner))
    }

    /// When the owner's session expires unless a heartbeat arrives.
    fn session_end(&self, partition: &LedPartition) -> Option<Duration> {
        let (owner, session) = partition.led.ownership.owner?;
        let last_heartbeat = self.members.get(owner).map(|member| member.last_heartbeat);
        Some(last_heartbeat.unwrap_or_default().max(partition.led.since) + session)
    }

    /// When to persist the remainder of the owner's session, if the owner stays disconnected.
    fn next_persist_time(&self, partition: &LedPartition) -> Option<Duration> {
        let (owner, session) = partition.led.ownership.owner?;
        let member = self.members.get(owner);
        let is_away = member.is_none_or(|member| member.stream.is_none());
        next_persist_time(self.session_end(partition)?, session).filter(|_| is_away)
    }

    /// The session timeout to persist for the owner, if it differs from the stored one: the full
    /// timeout before a reconnected owner gets its assignment, and the remainder while it is
    /// disconnected.
    fn session_to_store(&self, now: Duration, partition: &LedPartition) -> Option<Duration> {
        let (owner, session) = partition.led.ownership.owner?;
        let member = self.members.get(owner);
        match member.filter(|member| member.stream.is_some()) {
            Some(member) => Some(member.joining.session).filter(|all| *all != session),
            None => remainder_to_persist(now, self.session_end(partition)?, session),
        }
    }

    fn led_mut(&mut self, key: PartitionKey) -> &mut LedPartition {
        self.partitions
            .get_mut(&key)
            .expect("a decision removes no partition")
    }

    fn decide(&mut self, now: Duration, key: PartitionKey) {
        // The leadership may have ended since the partition changed.
        let Some(partition) = self.partitions.get(&key) else {
            return;
        };
        if partition.writing.is_some() || now < partition.retry_at {
            return;
        }

        let Ownership {
            owner,
            generation,
            passed,
            ..
        } = partition.led.ownership;
        // A new owner would deliver a failed record at once. The delay of a queued failure is known
        // once it is written.
        let is_delay = |change: &CursorChange| matches!(change, CursorChange::Fail { delay, .. } if delay.delay_ms > 0);
        let is_due =
            self.delay_left(now, partition).is_zero() && !partition.queue.iter().any(is_delay);
        let target = self.targets.get(&key).copied().filter(|_| is_due);
        let over = partition.released || self.session_end(partition).is_none_or(|end| end <= now);
        let to_move =
            self.is_to_move(key, partition) && (passed || self.is_paused || now >= self.moves_at);

        let mut next_generation = generation.get();
        let session_to_store = self.session_to_store(now, partition);
        let mut changes = self.led_mut(key).take_queue(&mut next_generation);
        match owner {
            Some((owner, _)) if !over => match session_to_store {
                Some(session) => {
                    changes.push(CursorChange::Own {
                        generation: Generation::new(next_generation),
                        member: owner,
                        session_ms: stored_ms(session),
                    });
                    // The session timeout that is being persisted starts now.
                    let led = &mut self.led_mut(key).led;
                    led.since = led.since.max(now);
                }
                None => self.keep(key, owner, to_move),
            },
            None if target.is_none() => {}
            _ if self.is_outdated => {}
            _ => {
                // Without a target, the default id and no session leave the partition unowned.
                let session = target.map_or(Duration::ZERO, |target| {
                    let member = self
                        .members
                        .get(target)
                        .expect("the targets are outdated once a member has left");
                    member.joining.session
                });
                changes.push(CursorChange::Own {
                    generation: Generation::new(next_generation.saturating_add(1)),
                    member: target.unwrap_or_default(),
                    session_ms: stored_ms(session),
                });
            }
        }

        let partition = self.led_mut(key);
        if !changes.is_empty() || !partition.queued.is_empty() {
            partition.writing = Some(std::mem::take(&mut partition.queued));
            partition.next_owner = changes.iter().rev().find_map(|change| match change {
                CursorChange::Own { member, .. } => Some(*member),
                _ => None,
            });
            let partition = key;
            self.actions.push(Action::Write { partition, changes });
        }
    }

    /// Sends the owner its assignment if it lacks one, and recalls the partition if it has to move.
    fn keep(&mut self, key: PartitionKey, owner: MemberId, to_move: bool) {
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("a decision removes no partition");
        // The owner in the log may be disconnected, or unknown to this broker.
        let Some(stream) = self.members.get(owner).and_then(|member| member.stream) else {
            return;
        };
        if partition
            .assigned
            .is_none_or(|assigned| assigned.assignment.stream != stream)
        {
            let assignment = self
                .members
                .assign(owner, key)
                .expect("the owner is connected");
            partition.assigned = Some(OwnerAssignment {
                assignment,
                recalled: false,
            });
            self.actions.push(Action::Assign {
                stream,
                assignment: assignment.number,
                partition: key,
            });
        }
        if let Some(assigned) = &mut partition.assigned
            && to_move
            && !assigned.recalled
        {
            assigned.recalled = true;
            let assignment = assigned.assignment.number;
            self.actions.push(Action::Recall { stream, assignment });
        }
    }

    /// Notes that members or partitions have changed.
    fn rebalance(&mut self, now: Duration) {
        self.moves_at = now + MOVE_DELAY;
        self.is_outdated = true;
        self.check_all();
    }

    /// Chooses the members that should own the partitions.
    fn choose_targets(&mut self, now: Duration) {
        let members: Vec<MemberId> = self.members.ids().collect();
        let pairs = u32::try_from(members.len() * self.cluster.len()).unwrap_or(u32::MAX);
        // At most the delay of moves, so that none is made with outdated targets.
        let pause = (PAUSE_PER_PAIR * pairs).min(MOVE_DELAY);
        self.choose_at = if pause < PAUSE_MIN { now } else { now + pause };
        self.is_outdated = false;

        let mut last: Option<(&str, Arc<[usize]>)> = None;
        let mut candidates = Vec::with_capacity(self.cluster.len());
        for (partition, topic) in &self.cluster {
            let known = last.take().filter(|(name, _)| *name == topic.as_str());
            let (_, eligible) = known.unwrap_or_else(|| {
                let all = self.members.all().enumerate();
                let eligible = all.filter(|(_, member)| member.joining.topics.match_topic(topic));
                (topic.as_str(), eligible.map(|(at, _)| at).collect())
            });
            candidates.push(Candidate {
                partition: *partition,
                eligible: Arc::clone(&eligible),
            });
            last = Some((topic, eligible));
        }

        self.targets = if self.is_paused {
            BTreeMap::new()
        } else {
            choose_owners(&members, candidates)
        };
        self.check_all();
    }

    const fn check_all(&mut self) {
        self.checks_all = true;
    }
}

impl LedPartition {
    /// The queued changes, with increasing generations for resets.
    fn take_queue(&mut self, last: &mut u32) -> Vec<CursorChange> {
        let mut changes = std::mem::take(&mut self.queue);
        for change in &mut changes {
            if let CursorChange::Reset { generation, .. }
            | CursorChange::Replay { generation, .. } = change
            {
                *last = last.saturating_add(1);
                *generation = Generation::new(*last);
            }
        }
        changes
    }

    fn is_owned_by(&self, member: MemberId) -> bool {
        self.led
            .ownership
            .owner
            .is_some_and(|(owner, _)| owner == member)
    }
}

#[cfg(test)]
mod tests;
