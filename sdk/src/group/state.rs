//! The state of a member's partitions and broker sessions. No I/O, no clock.
//!
//! The application and the member's stream to each broker share it under one lock. A partition is
//!
//! | state | until when it may be used | next |
//! |---|---|---|
//! | confirmed | its broker's session, which each heartbeat extends | suspended or lost |
//! | suspended: its stream or its leader is gone | fixed in `suspended_until` | confirmed, if a leader assigns the same generation; or lost |
//! | lost: not in `partitions` | | assigned again, with a new `period` |
//!
//! Invariants; [`AssignedState::check`] verifies the last two at each heartbeat:
//! * No record is delivered after that time, because another member may have the partition then.
//! * An answer counts only in the `period` in which its record was delivered.
//! * The broker of each partition has a session. Sessions are never removed.
//! * A member that has failed has no partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Assign, BrokerId, ErrorCode, GroupOrder, LeasedRecord, Offset, Suspects, Term, TopicPatterns,
};
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::group::circuit_breaker::{CircuitBreaker, FAILURES_MAX};
use crate::group::crash_guard::{CrashGuard, GuardedRecord};
use crate::group::lost_answers::LostAnswers;
use crate::group::order::Order;
use crate::group::owned::{
    Delivered, NextDelivery, OwnedPartition, PartitionKey, PartitionSource, Sessions, Taking,
    Wanted, lost,
};
use crate::group::partitioned::notice_queue::{NoticeQueue, PartitionChange};
use crate::group::priority::TopicPriority;
use crate::group::progress::{Answer, PartitionProgress, RetryRules};
use crate::group::queue::state::QueueState;
use crate::group::warning_limit::WarningLimit;
use crate::runtime::log_relay::LogRelay;

/// The partitions of one member, and its sessions with the brokers.
#[derive(Debug)]
pub(super) struct AssignedState {
    /// The name of the group, for warnings.
    pub(super) group: String,
    pub(super) partitions: BTreeMap<PartitionKey, OwnedPartition>,
    pub(super) brokers: Sessions,
    pub(super) rules: RetryRules,
    /// Follows `rules.order`.
    pub(super) order: Order,
    /// Whether the group has `group.priority`.
    pub(super) has_priority: bool,
    pub(super) priority: TopicPriority,
    /// Whether each record passes [`Group::store_leases`](crate::Group::store_leases).
    pub(super) stores_leases: bool,
    pub(super) guard: CrashGuard,
    /// Whether the application has crashed.
    pub(super) is_aborted: bool,
    pub(super) breaker: CircuitBreaker,
    /// Records that were delivered and not yet answered.
    pub(super) in_flight: usize,
    /// A limit of `in_flight` that the application has set, besides `group.in_flight_max`.
    pub(super) in_flight_limit: usize,
    /// The partition whose turn it is, and how many records it has had.
    pub(super) turn: Option<(PartitionKey, u32)>,
    /// The number of the last request to any broker.
    pub(super) last_request: u64,
    /// Counts new assignments of partitions.
    pub(super) periods: u64,
    pub(super) ending: Ending,
    /// Changes when a partition has lost its leader.
    pub(super) leader_lost: watch::Sender<()>,
    pub(super) lost: LostAnswers,
    /// With `group.commit = on_next`: the records that the next poll of the `Stream` acknowledges.
    pub(super) dropped: Vec<Delivered>,
    pub(super) warnings: MemberWarnings,
    /// The application's thread logs under this state's lock too, and the heartbeats need that.
    pub(super) log_relay: LogRelay,
}

/// Each kind of warning has its own limit, so that a frequent one hides no other.
#[derive(Debug, Default)]
pub(super) struct MemberWarnings {
    pub(super) session: WarningLimit,
    undecodable: WarningLimit,
    pub(super) late_answer: WarningLimit,
    pub(super) handler: WarningLimit,
    pub(super) dropped: WarningLimit,
    /// Whether a loop of the application has asked for a record since it got the last one.
    pub(super) is_loop_waiting: bool,
    /// No held record is reported before this time.
    pub(super) next_held_at: Duration,
}

/// Whether the member has stopped.
#[derive(Debug)]
pub(super) enum Ending {
    No,
    /// The client is closing. The member leaves, and then fails.
    WithClient,
    /// The error was not returned to the application yet.
    Failed(Error),
    /// The application has ended the member, or has got this error.
    Ended(Option<Error>),
}

impl AssignedState {
    pub(super) fn new(topics: TopicPatterns, now: Duration) -> Self {
        Self {
            group: String::new(),
            log_relay: LogRelay::default(),
            partitions: BTreeMap::new(),
            brokers: BTreeMap::new(),
            rules: RetryRules {
                attempts_max: 0,
                backoff: Duration::from_secs(1),
                order: GroupOrder::Partition,
                has_dead_letter: false,
            },
            order: Order::new(GroupOrder::Partition, now),
            has_priority: false,
            priority: TopicPriority::new(topics),
            stores_leases: false,
            guard: CrashGuard::default(),
            is_aborted: false,
            breaker: CircuitBreaker::default(),
            in_flight: 0,
            in_flight_limit: usize::MAX,
            turn: None,
            last_request: 0,
            periods: 0,
            ending: Ending::No,
            leader_lost: watch::Sender::new(()),
            lost: LostAnswers::default(),
            dropped: Vec::new(),
            warnings: MemberWarnings::default(),
        }
    }

    pub(super) fn is_work_queue(&self) -> bool {
        self.order.queue().is_some()
    }

    /// Takes the rules from the settings of the group.
    pub(super) fn set_rules(&mut self, rules: RetryRules, now: Duration) {
        if self.is_work_queue() != (rules.order != GroupOrder::Partition) {
            self.wake_notices();
            self.order = Order::new(rules.order, now);
        }
        self.rules = rules;
    }

    /// Lets a task that waits for notices look at the state again.
    pub(super) fn wake_notices(&mut self) {
        self.order.notices().into_iter().for_each(NoticeQueue::wake);
    }

    pub(super) fn check(&self) -> Result<()> {
        let has_session = |owned: &OwnedPartition| self.brokers.contains_key(&owned.broker);
        if !self.partitions.values().all(has_session) {
            return Err(Error::defect("the broker of a partition has a session"));
        }
        if matches!(self.ending, Ending::Failed(_)) && !self.partitions.is_empty() {
            return Err(Error::defect("a member that has failed has no partitions"));
        }
        self.order.queue().map_or(Ok(()), QueueState::check)
    }

    /// Rejects an assignment from a stale leader. The member would get records that the newer
    /// leader gives to others, and that leader would not assign the partition a second time.
    pub(super) fn check_term(&self, key: PartitionKey, term: Term) -> Result<()> {
        match self.partitions.get(&key).filter(|owned| owned.term > term) {
            Some(owned) => {
                let message = format!("{}/{} has a newer leader", owned.topic, key.1);
                Err(Error::new(ErrorCode::NOT_LEADER, message))
            }
            None => Ok(()),
        }
    }

    /// Gives up a partition of a work queue whose session has ended, before it is assigned again.
    /// Other members may have its records by now, which the generation does not show.
    pub(super) fn remove_if_lapsed(&mut self, key: PartitionKey, now: Duration) {
        let owned = self.partitions.get(&key).filter(|_| self.is_work_queue());
        if owned.is_some_and(|owned| owned.valid_until(self.brokers.get(&owned.broker)) <= now) {
            self.lose(key, now);
        }
    }

    /// The member gets a partition that it does not have.
    pub(super) fn add(
        &mut self,
        broker: BrokerId,
        term: Term,
        assign: &Assign,
        topic: Arc<str>,
        source: PartitionSource,
    ) {
        self.periods += 1;
        let owned = OwnedPartition {
            position: self.priority.position(&topic),
            last_turn: 0,
            topic,
            period: self.periods,
            progress: PartitionProgress::new(assign, self.rules.order),
            source,
            broker,
            term,
            suspended_until: None,
            skipped: false,
            undecodable: None,
            is_noticed: false,
            notice: None,
            commit_by: Duration::ZERO,
        };
        self.partitions
            .insert((assign.topic, assign.partition), owned);
    }

    /// Passes the outcome of a record to the circuit breaker.
    pub(super) fn note_outcome(&mut self, delivered: &Delivered, answer: &Answer, now: Duration) {
        match answer {
            Answer::Done | Answer::Reject { .. } => self.breaker.succeeded(),
            Answer::Retry { delay: None, .. } => {
                let record = LeasedRecord {
                    offset: delivered.record.offset,
                    attempt: delivered.attempt,
                };
                self.note_failure(delivered.partition, record, now);
            }
            // The application or the message asked for a delay, or one of several processes with
            // receipts has stopped.
            Answer::Retry { .. }
            | Answer::Early { .. }
            | Answer::Overdue
            | Answer::Requeue { .. } => {}
        }
    }

    /// Passes the failure of a handler to the circuit breaker.
    pub(super) fn note_failure(&mut self, key: PartitionKey, record: LeasedRecord, now: Duration) {
        let is_cheap = record.attempt == 1 && self.rules.attempts_max != 1;
        if self.breaker.failed(now, (key, record.offset), is_cheap) {
            let _relay = self.log_relay.enter();
            tracing::warn!(
                group = self.group,
                "{FAILURES_MAX} different records failed in a row; will try one at a time until one succeeds"
            );
        }
    }

    /// The partition that a record was delivered from, if the member has not lost it since. Its
    /// session may have lapsed: then the broker accepts an answer only if it hears from the member
    /// in time.
    pub(super) fn kept(&mut self, delivered: &Delivered) -> Option<&mut OwnedPartition> {
        let owned = self.partitions.get_mut(&delivered.partition)?;
        (owned.period == delivered.period).then_some(owned)
    }

    /// Like [`Self::kept`], if this delivery of the record is still in flight.
    pub(super) fn holding(&mut self, delivered: &Delivered) -> Option<&mut OwnedPartition> {
        let owned = self.kept(delivered)?;
        owned
            .progress
            .has(delivered.record.offset, delivered.serial)
            .then_some(owned)
    }

    /// Like [`Self::kept`], if no other member can have the partition.
    pub(super) fn owned(
        &mut self,
        delivered: &Delivered,
        now: Duration,
    ) -> Option<&mut OwnedPartition> {
        let broker = self.kept(delivered)?.broker;
        let session = self.brokers.get(&broker);
        let owned = self.partitions.get_mut(&delivered.partition)?;
        (owned.valid_until(session) > now).then_some(owned)
    }

    /// The next record of one partition.
    pub(super) fn next_of(
        &mut self,
        key: PartitionKey,
        now: Duration,
        wanted: Wanted,
    ) -> NextDelivery {
        let Some(owned) = self.partitions.get_mut(&key) else {
            return NextDelivery::Wait(None);
        };
        let session = self.brokers.get(&owned.broker);
        // The partition is only removed at the next heartbeat, and another member may have it
        // already.
        if owned.valid_until(session) <= now {
            owned.source.block();
            return NextDelivery::Wait(None);
        }
        let step = loop {
            if owned.undecodable.is_some() && !owned.park_undecodable(self.rules, now) {
                break NextDelivery::Wait(None);
            }
            match owned.next(key, now, wanted) {
                NextDelivery::Item(Err(error)) if error.undecodable().is_some() => {
                    if let Some(suppressed) = self.warnings.undecodable.admit(now) {
                        let _relay = self.log_relay.enter();
                        tracing::warn!(group = self.group, %error, suppressed, "parking records that cannot be decoded");
                    }
                    owned.undecodable = error.undecodable().map(|offsets| (offsets, error));
                }
                step => break step,
            }
        };
        if matches!(step, NextDelivery::Wait(_)) {
            owned.source.block();
        }
        let broker = owned.broker;
        let skipped = std::mem::take(&mut owned.skipped);
        if skipped {
            self.add_work(broker);
        }
        // A gap counts as done, which the broker has to know.
        if matches!(step, NextDelivery::Item(Err(_))) {
            self.add_work(broker);
        }
        step
    }

    /// A broker names records that a member may have had when it crashed.
    pub(super) fn add_suspects(&mut self, key: PartitionKey, suspects: &[Suspects], now: Duration) {
        for suspects in suspects {
            self.guard
                .allow(now, Duration::from_millis(u64::from(suspects.wait_ms)));
            if let Some(owned) = self.partitions.get_mut(&key) {
                owned.progress.add_suspects(suspects);
            }
        }
    }

    /// A record as the crash guard sees it.
    pub(super) fn candidate(
        &self,
        partition: PartitionKey,
        offset: Offset,
        attempt: u32,
    ) -> Option<GuardedRecord> {
        let owned = self.partitions.get(&partition)?;
        Some(GuardedRecord {
            partition,
            record: LeasedRecord { offset, attempt },
            assignment: owned.progress.number.map(|number| (owned.broker, number)),
            suspicion: owned.progress.suspicion(offset),
        })
    }

    /// Delivers a record, or holds it back until the broker has confirmed the crash guard's
    /// announcement.
    pub(super) fn hand_out(
        &mut self,
        delivered: Delivered,
        now: Duration,
        taking: Taking,
    ) -> NextDelivery {
        if taking == (Taking::InBatch { several: true })
            && !self.guard.is_passive()
            && self.partitions.values().any(|owned| owned.lag() > 0)
        {
            self.guard.skip_first_records();
        }

        if !self.guard.is_passive()
            && let Some(candidate) = self.candidate(
                delivered.partition,
                delivered.record.offset,
                delivered.attempt,
            )
            && let Err(until) = self.guard.admit(now, candidate, self.in_flight)
            && let Some(owned) = self.partitions.get_mut(&delivered.partition)
        {
            owned.progress.put_back(delivered.record);
            self.send_announcements();
            return NextDelivery::Wait(Some(until));
        }

        self.in_flight += 1;
        self.breaker.started(now);
        self.warnings.is_loop_waiting = false;
        self.note_delivery(now, taking);
        NextDelivery::Item(Ok(delivered))
    }

    /// A record is no longer in flight; see [`CrashGuard::finished`].
    pub(super) fn finished(
        &mut self,
        now: Duration,
        partition: PartitionKey,
        offset: Option<Offset>,
        has_failed: bool,
    ) {
        if let Order::Queue(queue) = &mut self.order {
            queue.note_finished();
        }
        if !self.guard.is_passive() {
            self.guard.finished(now, partition, offset, has_failed);
            self.send_announcements();
        }
    }

    pub(super) fn send_announcements(&mut self) {
        for broker in self.guard.unsent() {
            self.brokers.entry(broker).or_default().add_urgent_work();
        }
    }

    /// Whether a caller waits for this broker's confirmation, or the broker waits for a partition
    /// or an announcement. An application may exit after a failure, so failures are urgent too
    /// where answers are batched for long.
    pub(super) fn is_urgent(&self, broker: BrokerId) -> bool {
        let mut owned = self
            .partitions
            .values()
            .filter(|owned| owned.broker == broker);
        let waits_long = !self.is_work_queue();
        let is_urgent = |progress: &PartitionProgress| {
            progress.is_waited_for()
                || progress.recalled
                || (waits_long && progress.has_unsent_failures())
        };
        owned.any(|owned| is_urgent(&owned.progress))
            || self.guard.unsent().any(|other| other == broker)
    }

    pub(super) fn add_work(&mut self, broker: BrokerId) {
        self.brokers.entry(broker).or_default().add_work();
    }

    /// Like [`Self::add_work`], for something that a caller or the broker waits for.
    pub(super) fn add_urgent_work(&mut self, broker: BrokerId) {
        self.brokers.entry(broker).or_default().add_urgent_work();
    }

    /// A broker does not confirm a partition any more. The member keeps it until its session would
    /// have ended.
    pub(super) fn suspend(&mut self, key: PartitionKey) {
        if let Some(owned) = self.partitions.get_mut(&key) {
            if owned.suspended_until.is_none() {
                self.leader_lost.send_replace(());
            }
            // The time is fixed now: later heartbeats with this broker say nothing about the
            // partition.
            let until = owned.valid_until(self.brokers.get(&owned.broker));
            owned.suspended_until = Some(until);
            owned.progress.suspend();
        }
    }

    /// Removes a partition that the member has not released, and warns if its session has ended.
    pub(super) fn lose(&mut self, key: PartitionKey, now: Duration) {
        if let Some(owned) = self.partitions.get(&key)
            && owned.valid_until(self.brokers.get(&owned.broker)) <= now
            && let Some(suppressed) = self.warnings.session.admit(now)
        {
            let (topic, partition) = (&owned.topic, key.1);
            let _relay = self.log_relay.enter();
            tracing::warn!(
                group = self.group, %topic, %partition, suppressed,
                "session lost: no leader confirmed the partition within group.session_timeout_ms; unfinished records are delivered again"
            );
        }
        self.remove(key);
    }

    pub(super) fn remove(&mut self, key: PartitionKey) {
        let Some(owned) = self.partitions.remove(&key) else {
            return;
        };
        // Answers for these records will be ignored, so they must not take the place of others.
        self.in_flight = self.in_flight.saturating_sub(owned.progress.delivered());
        self.guard.forget(key);
        // An application that was never told of the partition is not told of its loss.
        if let Some(notices) = self.order.notices().filter(|_| owned.is_noticed) {
            notices.push(key, &owned.topic, PartitionChange::Lost);
        }
        let place = format!("{}/{}", owned.topic, key.1);
        let error = lost(&place);
        if owned.progress.has_unstored_answers() {
            let _relay = self.log_relay.enter();
            tracing::warn!(
                group = self.group,
                partition = place,
                "answers were not confirmed; their records may be delivered again"
            );
            self.lost.add(error.clone());
        }
        if owned.progress.delivered() > 0 {
            self.lost.withdraw(error.clone());
        }
        owned.progress.lose(&error);
    }
}
