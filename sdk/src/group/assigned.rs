//! The partitions that a member owns, shared by the member's streams and the application.

mod answers;
mod dead_letter;
mod handle_timeout;
mod next;
mod retry_turns;
mod turns;
mod unanswered;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{
    Announce, Assign, AssignDetails, Backoffs, BrokerId, Compaction, ErrorCode, GroupOrder,
    GroupSettings, Inherited, MemberId, Offset, PartitionId, RangeSet, Settle, Settled, Suspects,
    Term, Text, TopicPatterns,
};
use tokio::sync::watch;

use crate::client_handle::ClientHandle;
use crate::config::{Commit, GroupOptions};
use crate::consumer::{
    FollowedPartition, LeasedRecords, PartitionFeed, Prefetch, SubscriptionSignals,
};
use crate::core::Core;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::event::inherited::InheritedSetting;
use crate::group::assigned::dead_letter::DeadLetter;
use crate::group::owned::{OwnedPartition, PartitionKey, PartitionSource};
use crate::group::progress::RetryRules;
use crate::group::state::{AssignedState, Ending};

/// The partitions of one member.
pub(super) struct Assigned {
    pub(super) core: Arc<Core>,
    pub(super) name: String,
    pub(super) member: MemberId,
    pub(super) options: GroupOptions,
    /// Wakes the task that waits for records.
    pub(super) signals: Arc<SubscriptionSignals>,
    prefetch: Prefetch,
    /// With `group.priority`, each position in the list of topics has its own part of the prefetch.
    /// Otherwise the records that are read last would fill it.
    prefetch_by_position: Vec<Prefetch>,
    dead_letter: Mutex<Option<DeadLetter>>,
    pub(super) settings: Mutex<GroupSettings>,
    pub(super) inherited: Mutex<Inherited>,
    /// Publishes to the dead-letter topic.
    handle: Weak<ClientHandle>,
    pub(super) state: Mutex<AssignedState>,
}

// Public types print this one, and its state holds prefetched records.
impl fmt::Debug for Assigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assigned")
            .field("group", &self.name)
            .finish_non_exhaustive()
    }
}

impl Assigned {
    pub(super) fn new(
        handle: &Arc<ClientHandle>,
        name: String,
        member: MemberId,
        topics: TopicPatterns,
        options: GroupOptions,
    ) -> Arc<Self> {
        let bytes = handle.core.options.subscribe.prefetch_bytes;
        let positions = topics.as_slice().len();
        let state = AssignedState {
            group: name.clone(),
            log_relay: handle.core.executor.log_relay(),
            ..AssignedState::new(topics, handle.core.clock.monotonic())
        };
        Arc::new(Self {
            prefetch: Prefetch::new(bytes),
            prefetch_by_position: (0..positions)
                .map(|_| Prefetch::new(bytes / positions))
                .collect(),
            core: Arc::clone(&handle.core),
            name,
            member,
            options,
            signals: Arc::default(),
            dead_letter: Mutex::default(),
            settings: Mutex::default(),
            inherited: Mutex::default(),
            handle: Arc::downgrade(handle),
            state: Mutex::new(state),
        })
    }

    /// Applies the settings that all members share.
    pub(super) fn set_settings(&self, settings: &GroupSettings) {
        *self.dead_letter.lock() = DeadLetter::of(settings);
        self.settings.lock().clone_from(settings);
        let mut state = self.state.lock();
        state.breaker.saves_attempts = settings.retry_attempts_max > 0;
        let rules = RetryRules {
            attempts_max: settings.retry_attempts_max,
            backoff: Duration::from_millis(settings.retry_backoff_ms),
            order: settings.order,
            has_dead_letter: !settings.dead_letter.is_empty(),
        };
        state.set_rules(rules, self.core.clock.monotonic());
        if std::mem::replace(&mut state.has_priority, settings.priority) == settings.priority {
            return;
        }
        // The partitions move to another prefetch.
        for (key, owned) in &mut state.partitions {
            if let PartitionSource::Followed(feed) = &mut owned.source {
                let position = settings.priority.then_some(owned.position);
                let next = feed.position();
                *feed = self.follow(*key, &owned.topic, next, feed.compaction, position);
            }
        }
    }

    /// Reports the inherited settings to the application, once, although every broker sends them.
    pub(super) fn inherit(&self, inherited: Inherited) {
        let before = std::mem::replace(&mut *self.inherited.lock(), inherited.clone());
        if before == inherited || inherited.settings.is_empty() {
            return;
        }
        let settings: Arc<[_]> = inherited
            .settings
            .iter()
            .map(InheritedSetting::from)
            .collect();
        for setting in settings.iter() {
            match setting.ignored_because {
                Some(_) => {
                    tracing::warn!(group = self.name, %setting, "a setting of the group is ignored")
                }
                None => {
                    tracing::info!(group = self.name, %setting, "the member has a setting from its group")
                }
            }
        }
        let group = Arc::from(self.name.as_str());
        self.core
            .events
            .publish(Event::SettingsInherited { group, settings });
    }

    /// The member cannot continue.
    pub(super) fn fail(&self, error: Error) {
        let mut state = self.state.lock();
        if matches!(state.ending, Ending::No | Ending::WithClient) {
            state.ending = Ending::Failed(error);
            let keys: Vec<_> = state.partitions.keys().copied().collect();
            for key in keys {
                state.remove(key);
            }
            state.wake_notices();
        }
        drop(state);
        self.signals.wake();
    }

    /// Like [`Self::end`], but the application gets the error of a later [`Self::fail`].
    pub(super) fn end_with_client(&self) {
        let mut state = self.state.lock();
        if matches!(state.ending, Ending::No) {
            state.ending = Ending::WithClient;
        }
        drop(state);
        self.end();
    }

    pub(super) fn failure(&self) -> Option<Error> {
        match &self.state.lock().ending {
            Ending::No | Ending::WithClient | Ending::Ended(None) => None,
            Ending::Failed(error) | Ending::Ended(Some(error)) => Some(error.clone()),
        }
    }

    pub(super) fn assignment(&self) -> BTreeMap<(Arc<str>, PartitionId), Offset> {
        let state = self.state.lock();
        let owned = state.partitions.iter();
        owned
            .map(|((_, partition), owned)| {
                let key = (Arc::clone(&owned.topic), *partition);
                (key, owned.progress.next_open())
            })
            .collect()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.state.lock().in_flight
    }

    pub(super) fn lag(&self) -> u64 {
        let state = self.state.lock();
        state.partitions.values().map(OwnedPartition::lag).sum()
    }

    /// The member connects to a broker. Its first batch waits for that broker too.
    pub(super) fn add_broker(&self, broker: BrokerId) {
        self.state.lock().brokers.entry(broker).or_default();
    }

    /// Records that a stream to a broker is open, with this round-trip time.
    pub(super) fn connect(&self, broker: BrokerId, rtt: Duration) {
        let mut state = self.state.lock();
        let session = state.brokers.entry(broker).or_default();
        session.rtt = rtt;
        session.fetch.connect();
        // The broker assigns again on this stream whatever the member has given up.
        session.expired = false;
        session.has_stepped_out = false;
    }

    /// A broker has answered a heartbeat that was sent at `sent`.
    pub(super) fn confirm_session(&self, broker: BrokerId, sent: Duration) {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let session = state.brokers.entry(broker).or_default();
        session.rtt = session.rtt.min(now.saturating_sub(sent));
        session.confirm(sent, self.options.session_timeout);
    }

    /// Incremented when there is something to send to a broker.
    pub(super) fn work_for(&self, broker: BrokerId) -> watch::Receiver<u64> {
        let mut state = self.state.lock();
        state.brokers.entry(broker).or_default().work.subscribe()
    }

    /// A broker assigns a partition that it leads in this term. After an error, the member must
    /// rejoin this broker.
    #[expect(
        clippy::too_many_arguments,
        reason = "one for each frame of an assignment"
    )]
    pub(super) fn assign(
        &self,
        broker: BrokerId,
        term: Term,
        assign: &Assign,
        details: &[AssignDetails],
        suspects: &[Suspects],
        backoffs: &[Backoffs],
        compaction: Compaction,
    ) -> Result<()> {
        let now = self.core.clock.monotonic();
        let key = (assign.topic, assign.partition);
        let mut state = self.state.lock();
        let has_stepped_out = state
            .brokers
            .get(&broker)
            .is_some_and(|session| session.has_stepped_out);
        if has_stepped_out || !matches!(state.ending, Ending::No) {
            return Ok(());
        }
        state.check_term(key, term)?;
        state.remove_if_lapsed(key, now);
        let former = state.partitions.get(&key).map(|owned| owned.broker);
        if let Some(former) = former.filter(|former| *former != broker) {
            state.guard.replace_leader(key, former);
        }

        let same = |owned: &&mut OwnedPartition| {
            owned.progress.generation == assign.generation
                && !owned.progress.is_ahead_of(assign, details)
        };
        let stores_leases = state.stores_leases;
        if let Some(owned) = state.partitions.get_mut(&key).filter(same) {
            if stores_leases {
                // No leader has kept these for the member.
                owned.return_prefetched();
            }
            owned.progress.resume(assign);
            owned.term = term;
            owned.broker = broker;
            owned.suspended_until = None;
        } else {
            state.lose(key, now);
            let topic: Arc<str> = Arc::from(assign.name.as_str());
            let source = match state.rules.order {
                GroupOrder::Partition => {
                    let position = state.has_priority.then(|| state.priority.position(&topic));
                    PartitionSource::Followed(self.follow(
                        key,
                        &topic,
                        assign.next,
                        compaction,
                        position,
                    ))
                }
                _ => PartitionSource::Leased(LeasedRecords::new(
                    &topic,
                    assign.partition,
                    &self.signals,
                    &self.prefetch,
                )),
            };
            state.add(broker, term, assign, topic, source);
        }

        state.add_suspects(key, suspects, now);
        let AssignedState {
            partitions, order, ..
        } = &mut *state;
        let last_receipt = order.queue().and_then(|queue| queue.last_receipt);
        if let Some(owned) = partitions.get_mut(&key) {
            details
                .iter()
                .for_each(|details| owned.progress.add_details(details));
            owned.progress.add_backoffs(backoffs, now);
            if let Some((receipts, last)) = owned.progress.receipts().zip(last_receipt) {
                receipts.repeat(last);
            }
            if self.options.commit == Commit::Manual {
                owned.progress.staged.get_or_insert_with(RangeSet::default);
            }
            if let Some(notices) = order.notices() {
                notices.update(key, owned, now);
            }
        }

        state.add_work(broker);
        drop(state);
        self.signals.wake();
        Ok(())
    }

    /// Starts to read a partition. `position` is that of its topic, if the group has priorities.
    fn follow(
        &self,
        (topic_id, partition): PartitionKey,
        topic: &Arc<str>,
        next: Offset,
        compaction: Compaction,
        position: Option<usize>,
    ) -> PartitionFeed {
        let own = position.and_then(|position| self.prefetch_by_position.get(position));
        let prefetch = own.unwrap_or(&self.prefetch);
        let followed = FollowedPartition {
            topic: Arc::clone(topic),
            topic_id,
            partition,
            group: Text::clipped(&self.name),
        };
        PartitionFeed::start(
            &self.core,
            followed,
            next,
            compaction,
            &self.signals,
            prefetch,
        )
    }

    pub(super) fn key_of(
        state: &AssignedState,
        broker: BrokerId,
        assignment: u32,
    ) -> Option<PartitionKey> {
        let mut partitions = state.partitions.iter();
        let is_it = |owned: &OwnedPartition| {
            owned.broker == broker && owned.progress.number == Some(assignment)
        };
        partitions
            .find(|(_, owned)| is_it(owned))
            .map(|(key, _)| *key)
    }

    /// A broker revokes a partition.
    pub(super) fn recall(&self, broker: BrokerId, assignment: u32) {
        let mut state = self.state.lock();
        let key = Self::key_of(&state, broker, assignment);
        if let Some(owned) = key.and_then(|key| state.partitions.get_mut(&key)) {
            owned.progress.recalled = true;
            owned.commit_by = self.core.clock.monotonic() + self.options.session_timeout;
            state.add_urgent_work(broker);
        }

        // A gateway tells the worker to which it has sent records ahead.
        drop(state);
        self.signals.wake();
    }

    /// A broker ends an assignment.
    pub(super) fn unassign(&self, broker: BrokerId, assignment: u32, code: ErrorCode) {
        let mut state = self.state.lock();
        let Some(key) = Self::key_of(&state, broker, assignment) else {
            return;
        };
        if code == ErrorCode::STALE_GENERATION {
            state.lose(key, self.core.clock.monotonic());
        } else {
            state.suspend(key);
        }
    }

    /// The stream to a broker has ended. Its partitions stay until the session ends.
    pub(super) fn suspend(&self, broker: BrokerId) {
        let mut state = self.state.lock();
        let assigned: Vec<PartitionKey> = state
            .partitions
            .iter()
            .filter(|(_, owned)| owned.broker == broker)
            .map(|(key, _)| *key)
            .collect();
        for key in assigned {
            state.suspend(key);
        }
        state.guard.disconnect(broker);
        state.brokers.entry(broker).or_default().fetch.disconnect();
        drop(state);
        self.signals.wake();
    }

    /// The member opens no further stream to a broker, so the answers for it cannot be stored.
    pub(super) fn give_up(&self, broker: BrokerId) {
        let mut state = self.state.lock();
        let mut keys = Vec::new();
        for (key, owned) in &mut state.partitions {
            if owned.broker == broker {
                // Closing the group causes no notices.
                owned.is_noticed = false;
                keys.push(*key);
            }
        }
        for key in keys {
            state.remove(key);
        }
    }

    /// Changes whenever a partition of the member loses its leader.
    pub(super) fn lost_leaders(&self) -> watch::Receiver<()> {
        self.state.lock().leader_lost.subscribe()
    }

    /// Gives up the partitions whose session has ended.
    pub(super) fn expire(&self) {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let ended =
            |owned: &OwnedPartition| owned.valid_until(state.brokers.get(&owned.broker)) <= now;
        let expired = state
            .partitions
            .iter()
            .filter(|(_, owned)| ended(owned))
            .map(|(key, owned)| {
                let confirmed = owned.suspended_until.is_none();
                (*key, confirmed.then_some(owned.broker))
            });
        for (key, broker) in expired.collect::<Vec<_>>() {
            state.lose(key, now);
            if let Some(broker) = broker {
                state.brokers.entry(broker).or_default().expired = true;
            }
        }
    }

    /// Ends the member with an internal error if an invariant of its state does not hold.
    pub(super) fn check(&self) {
        let checked = self.state.lock().check();
        if let Err(defect) = checked {
            self.fail(defect);
        }
    }

    /// Whether the member must rejoin to get back the partitions that it has given up.
    pub(super) fn take_expired(&self, broker: BrokerId) -> bool {
        let mut state = self.state.lock();
        let session = state.brokers.get_mut(&broker);
        session.is_some_and(|session| std::mem::take(&mut session.expired))
    }

    /// The pending announcement of the record in flight, if there is one for this broker.
    pub(super) fn announcement(&self, broker: BrokerId) -> Option<Announce> {
        let mut state = self.state.lock();
        let request = state.last_request + 1;
        let frame = state.guard.take_frame(broker, request)?;
        state.last_request = request;
        Some(frame)
    }

    /// Whether a broker has revoked a partition that is not released yet.
    pub(super) fn is_recalled(&self, broker: BrokerId) -> bool {
        let state = self.state.lock();
        let mut owned = state.partitions.values();
        owned.any(|owned| owned.broker == broker && owned.progress.recalled)
    }

    /// The requests to send to a broker. `release`: also release all partitions.
    pub(super) fn requests(&self, broker: BrokerId, release: bool) -> Vec<Settle> {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        if let Some(session) = state.brokers.get_mut(&broker) {
            session.has_work = false;
        }
        let mut requests = Vec::new();
        for (key, owned) in state
            .partitions
            .iter_mut()
            .filter(|(_, owned)| owned.broker == broker)
        {
            if let Some(notices) = state.order.notices().filter(|_| !release) {
                notices.update(*key, owned, now);
            }
            let release = release || owned.is_to_release(now);
            let request = owned.progress.next_request(state.last_request + 1, release);
            state.last_request += u64::from(request.is_some());
            requests.extend(request);
        }
        requests
    }

    /// A broker has answered a request. After an error, the member must rejoin this broker.
    pub(super) fn answered(&self, broker: BrokerId, settled: &Settled) -> Result<()> {
        let Settled { request, code } = *settled;
        let mut state = self.state.lock();
        let mut frees = state.guard.confirm(broker, request);
        frees |= state
            .brokers
            .entry(broker)
            .or_default()
            .fetch
            .confirm(request);
        let mut released = None;
        let mut refused = None;
        let mut more = false;
        for (key, owned) in state
            .partitions
            .iter_mut()
            .filter(|(_, owned)| owned.broker == broker)
        {
            if owned.progress.has_sent(request) {
                frees |= owned.progress.has_unsent_failures();
                refused = (code == ErrorCode::INVALID_ARGUMENT).then_some(*key);
                released = owned.progress.answered(request, code).then_some(*key);
            }
            // A revoked partition is released in a separate request.
            more |= owned.progress.recalled
                || !owned.progress.is_confirmed()
                || owned.progress.has_returned();
        }
        if let Some(key) = released.or(refused) {
            state.remove(key);
        }
        if more {
            state.add_work(broker);
        }
        drop(state);
        if frees {
            self.signals.wake();
        }
        refused.map_or(Ok(()), |(_, partition)| {
            tracing::warn!(group = self.name, %partition, "the broker refused answers; their records are delivered again");
            Err(Error::new(ErrorCode::SESSION_EXPIRED, "the broker refused answers"))
        })
    }

    /// Whether a broker has confirmed everything, and has its partitions back if `released`.
    pub(super) fn is_finished(&self, broker: BrokerId, released: bool) -> bool {
        let state = self.state.lock();
        let mut owned = state
            .partitions
            .values()
            .filter(|owned| owned.broker == broker);
        owned.all(|owned| {
            let progress = &owned.progress;
            progress.number.is_none()
                || (!released && progress.is_confirmed() && progress.delivered() == 0)
        })
    }

    /// Marks the application as crashed, so that the brokers count the crash.
    pub(super) fn abort(&self) {
        let mut state = self.state.lock();
        state.is_aborted = true;
        state.guard.abort(self.core.clock.monotonic());
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.state.lock().is_aborted
    }

    /// Stops delivery to the application.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        if matches!(state.ending, Ending::No) {
            state.ending = Ending::Ended(None);
        }
        for owned in state.partitions.values_mut() {
            owned.progress.abandon_delivered();
        }
        state.wake_notices();
        drop(state);
        self.signals.wake();
    }
}

#[cfg(test)]
mod tests;
