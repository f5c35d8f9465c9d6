//! The partitions that a member owns, shared by the member's streams and the program.

mod dead_letter;
mod lent;
mod loan_answers;
mod next;
mod state;
mod turns;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Assign;
use quorate_protocol::BrokerId;
use quorate_protocol::ErrorCode;
use quorate_protocol::GroupOrder;
use quorate_protocol::GroupSettings;
use quorate_protocol::MemberId;
use quorate_protocol::Offset;
use quorate_protocol::PartitionId;
use quorate_protocol::Settle;
use quorate_protocol::Settled;
use quorate_protocol::Term;
use quorate_protocol::TopicPatterns;
use tokio::sync::watch;

use crate::client_handle::ClientHandle;
use crate::config::Commit;
use crate::config::GroupOptions;
use crate::consumer::FollowedPartition;
use crate::consumer::LentRecords;
use crate::consumer::PartitionFeed;
use crate::consumer::SubscriptionSignals;
use crate::core::Core;
use crate::error::Error;
use crate::error::Result;
use crate::group::assigned::dead_letter::DeadLetter;
use crate::group::assigned::state::AssignedState;
use crate::group::assigned::state::Ending;
use crate::group::owned::Delivered;
use crate::group::owned::NextDelivery;
use crate::group::owned::OwnedPartition;
use crate::group::owned::PartitionKey;
use crate::group::owned::PartitionSource;
use crate::group::owned::lost;
use crate::group::progress::Answer;
use crate::group::progress::RetryRules;

/// The least that one partition may buffer.
const SHARE_MIN: usize = 64 << 10;

/// The partitions of one member.
#[derive(Debug)]
pub(super) struct Assigned {
    pub(super) core: Arc<Core>,
    pub(super) name: String,
    member: MemberId,
    pub(super) options: GroupOptions,
    /// Wakes the task that waits for records.
    pub(super) signals: Arc<SubscriptionSignals>,
    dead_letter: Mutex<Option<DeadLetter>>,
    /// Publishes to the dead-letter topic.
    handle: Weak<ClientHandle>,
    state: Mutex<AssignedState>,
}

impl Assigned {
    pub(super) fn new(
        handle: &Arc<ClientHandle>,
        (name, member): (String, MemberId),
        topics: TopicPatterns,
        options: GroupOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(&handle.core),
            name,
            member,
            options,
            signals: Arc::default(),
            dead_letter: Mutex::default(),
            handle: Arc::downgrade(handle),
            state: Mutex::new(AssignedState::new(topics)),
        })
    }

    /// What the group's members agree on.
    pub(super) fn set_settings(&self, settings: &GroupSettings) {
        *self.dead_letter.lock() = DeadLetter::of(settings);
        let mut state = self.state.lock();
        state.rules = RetryRules {
            attempts_max: settings.retry_attempts_max,
            backoff: Duration::from_millis(settings.retry_backoff_ms),
            order: settings.order,
            has_dead_letter: !settings.dead_letter.is_empty(),
        };
        state.has_priority = settings.priority;
    }

    /// The member cannot go on.
    pub(super) fn fail(&self, error: Error) {
        let mut state = self.state.lock();
        if matches!(state.ending, Ending::No) {
            state.ending = Ending::Failed(error);
            let keys: Vec<_> = state.partitions.keys().copied().collect();
            for key in keys {
                state.remove(key);
            }
        }
        drop(state);
        self.signals.wake();
    }

    pub(super) fn failure(&self) -> Option<Error> {
        match &self.state.lock().ending {
            Ending::No | Ending::Ended(None) => None,
            Ending::Failed(error) | Ending::Ended(Some(error)) => Some(error.clone()),
        }
    }

    /// The next record, of the partition whose turn it is.
    fn next_delivery(&self, one_per_partition: bool) -> NextDelivery {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        if let Ending::Failed(error) = &state.ending {
            let error = error.clone();
            state.ending = Ending::Ended(Some(error.clone()));
            return NextDelivery::Item(Err(error));
        }
        if matches!(state.ending, Ending::Ended(_)) {
            return NextDelivery::Ended;
        }
        if state.in_flight >= self.options.in_flight_max() {
            return NextDelivery::Wait(None);
        }
        match state.outage.next_trial() {
            Some(_) if state.in_flight > 0 => return NextDelivery::Wait(None),
            Some(at) if at > now => return NextDelivery::Wait(Some(at)),
            _ => {}
        }
        let next = match state.has_priority {
            true => state.next_by_priority(now, one_per_partition, self.options.lent_max()),
            false => state.next_in_turn(now, one_per_partition),
        };
        if matches!(next, NextDelivery::Wait(_)) {
            state.starve();
        }
        next
    }

    pub(super) fn owns(&self, delivered: &Delivered) -> bool {
        let now = self.core.clock.monotonic();
        self.state.lock().owned(delivered, now).is_some()
    }

    /// The program still works on a record. Returns false if another member gets it.
    pub(super) fn extend(&self, delivered: &Delivered) -> bool {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let owned = state.owned(delivered, now);
        owned.is_some_and(|owned| owned.progress.extend(delivered.record.offset, now))
    }

    /// Takes the answer for a record. An answer for a partition that the member has lost has no effect.
    fn answer(&self, delivered: &Delivered, answer: Answer) {
        let now = self.core.clock.monotonic();
        let failed = !matches!(answer, Answer::Done);
        let mut state = self.state.lock();
        let was_out = state.outage.next_trial().is_some();
        state.note_outcome(&answer, now, &self.name);
        let rules = state.rules;
        let Some(owned) = state.kept(delivered) else {
            return;
        };
        let had = owned.answer(delivered.record.offset, answer, rules, now);
        let (broker, recalled) = (owned.broker, owned.progress.recalled);
        let next_of_key = owned.progress.has_turn();
        state.pace.add(now);
        let full = state.in_flight >= self.options.in_flight_max();
        state.in_flight = state.in_flight.saturating_sub(usize::from(had));
        if self.options.commit != Commit::Manual || recalled {
            state.add_work(broker);
        }
        drop(state);
        if full || failed || next_of_key || was_out {
            self.signals.wake();
        }
    }

    /// Counts all records that the program has as done.
    pub(super) fn finish_delivered(&self) {
        let mut state = self.state.lock();
        if state.in_flight == 0 {
            return;
        }
        let mut brokers = Vec::new();
        for owned in state.partitions.values_mut() {
            if owned.progress.delivered() > 0 {
                owned.progress.finish_delivered();
                brokers.push(owned.broker);
            }
        }
        state.in_flight = 0;
        for broker in brokers {
            state.add_work(broker);
        }
    }

    /// The record is done; waits until that is stored.
    pub(super) async fn settle_and_wait(&self, delivered: Delivered) -> Result<()> {
        let confirmed = {
            let now = self.core.clock.monotonic();
            let mut state = self.state.lock();
            state.outage.succeeded();
            let rules = state.rules;
            let offset = delivered.record.offset;
            let place = format!("{}/{}", delivered.record.topic, delivered.record.partition);
            let owned = state.kept(&delivered).ok_or_else(|| lost(&place))?;
            let had = owned.answer(offset, Answer::Done, rules, now);
            if !had && !owned.progress.is_unconfirmed(offset) {
                // It was acknowledged and confirmed before, or it was overdue.
                return match self.options.handle_timeout {
                    Some(_) => Err(lost(&place)),
                    None => Ok(()),
                };
            }
            let confirmed = owned.progress.wait_for(offset);
            let broker = owned.broker;
            state.pace.add(now);
            state.in_flight = state.in_flight.saturating_sub(usize::from(had));
            state.hurry(broker);
            confirmed
        };
        self.signals.wake();
        confirmed.await.map_err(|_| Error::closed("group"))?
    }

    /// Stores everything that is done, and waits for it.
    pub(super) async fn commit(&self) -> Result<()> {
        let waiting = {
            let mut state = self.state.lock();
            let mut waiting = Vec::new();
            let mut brokers = Vec::new();
            for owned in state.partitions.values_mut() {
                for last in owned.progress.last_unconfirmed() {
                    waiting.push(owned.progress.wait_for(last));
                    brokers.push(owned.broker);
                }
            }
            for broker in brokers {
                state.hurry(broker);
            }
            waiting
        };
        for confirmed in waiting {
            confirmed.await.map_err(|_| Error::closed("group"))??;
        }
        Ok(())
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

    pub(super) fn lag(&self) -> u64 {
        let state = self.state.lock();
        state.partitions.values().map(OwnedPartition::lag).sum()
    }

    /// A broker has answered a sign of life that was sent at `sent`.
    pub(super) fn confirm_session(&self, broker: BrokerId, sent: Duration) {
        let mut state = self.state.lock();
        let session = state.brokers.entry(broker).or_default();
        session.confirm(sent, self.options.session_timeout);
    }

    /// Counts up when there is something to send to a broker.
    pub(super) fn work_for(&self, broker: BrokerId) -> watch::Receiver<u64> {
        let mut state = self.state.lock();
        state.brokers.entry(broker).or_default().work.subscribe()
    }

    /// A broker assigns a partition that it leads in this term. After an error the member has to join this broker again.
    pub(super) fn assign(&self, broker: BrokerId, term: Term, assign: &Assign) -> Result<()> {
        let key = (assign.topic, assign.partition);
        let mut state = self.state.lock();
        if !matches!(state.ending, Ending::No) {
            return Ok(());
        }
        state.check_term(key, term)?;
        state.remove_if_lapsed(key, self.core.clock.monotonic());
        let same = |owned: &&mut OwnedPartition| owned.progress.generation == assign.generation;
        if let Some(owned) = state.partitions.get_mut(&key).filter(same) {
            owned.progress.resume(assign);
            owned.term = term;
            owned.broker = broker;
            owned.suspended_until = None;
        } else {
            state.remove(key);
            let topic: Arc<str> = Arc::from(assign.name.as_str());
            let source = match state.rules.order {
                GroupOrder::Partition => {
                    PartitionSource::Followed(self.follow(assign, &topic, state.partitions.len()))
                }
                _ => {
                    PartitionSource::Lent(LentRecords::new(&topic, assign.partition, &self.signals))
                }
            };
            state.add((broker, term), assign, topic, source);
        }
        state.add_work(broker);
        drop(state);
        self.signals.wake();
        Ok(())
    }

    /// Starts to read a partition. The member owns `others` already, which need buffers too.
    fn follow(&self, assign: &Assign, topic: &Arc<str>, others: usize) -> PartitionFeed {
        let prefetch = self.core.options.subscribe.prefetch_bytes;
        let share = (prefetch / (others + 1)).max(SHARE_MIN);
        let followed = FollowedPartition {
            topic: Arc::clone(topic),
            topic_id: assign.topic,
            partition: assign.partition,
        };
        PartitionFeed::start(&self.core, followed, assign.next, &self.signals, share)
    }

    fn key_of(state: &AssignedState, broker: BrokerId, assignment: u32) -> Option<PartitionKey> {
        let mut partitions = state.partitions.iter();
        let is_it = |owned: &OwnedPartition| {
            owned.broker == broker && owned.progress.number == Some(assignment)
        };
        partitions
            .find(|(_, owned)| is_it(owned))
            .map(|(key, _)| *key)
    }

    /// A broker asks for a partition.
    pub(super) fn recall(&self, broker: BrokerId, assignment: u32) {
        let mut state = self.state.lock();
        let key = Self::key_of(&state, broker, assignment);
        if let Some(owned) = key.and_then(|key| state.partitions.get_mut(&key)) {
            owned.progress.recalled = true;
            state.hurry(broker);
        }
    }

    /// A broker ends an assignment.
    pub(super) fn unassign(&self, broker: BrokerId, assignment: u32, code: ErrorCode) {
        let mut state = self.state.lock();
        let Some(key) = Self::key_of(&state, broker, assignment) else {
            return;
        };
        if code == ErrorCode::STALE_GENERATION {
            state.remove(key);
        } else {
            state.suspend(key);
        }
    }

    /// The stream with a broker has ended. Its partitions stay until the session ends.
    pub(super) fn suspend(&self, broker: BrokerId) {
        let mut state = self.state.lock();
        let assigned = state.partitions.iter();
        let assigned = assigned.filter(|(_, owned)| owned.broker == broker);
        let assigned: Vec<PartitionKey> = assigned.map(|(key, _)| *key).collect();
        for key in assigned {
            state.suspend(key);
        }
    }

    /// Waits until a partition of the member has lost its leader, unless one has since the last call. Cancel-safe.
    pub(super) async fn leader_lost(&self) {
        let lost = Arc::clone(&self.state.lock().leader_lost);
        lost.notified().await;
    }

    /// Gives up the partitions whose session has ended.
    pub(super) fn expire(&self) {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let ended =
            |owned: &OwnedPartition| owned.valid_until(state.brokers.get(&owned.broker)) <= now;
        let expired = state.partitions.iter().filter(|(_, owned)| ended(owned));
        let expired = expired.map(|(key, owned)| {
            let confirmed = owned.suspended_until.is_none();
            (*key, confirmed.then_some(owned.broker))
        });
        for (key, broker) in expired.collect::<Vec<_>>() {
            state.remove(key);
            if let Some(broker) = broker {
                state.brokers.entry(broker).or_default().expired = true;
            }
        }
    }

    /// Whether the member has to join again to get partitions back that it has given up.
    pub(super) fn take_expired(&self, broker: BrokerId) -> bool {
        let mut state = self.state.lock();
        let session = state.brokers.get_mut(&broker);
        session.is_some_and(|session| std::mem::take(&mut session.expired))
    }

    /// The requests to send to a broker. `release`: give back all partitions.
    pub(super) fn requests(&self, broker: BrokerId, release: bool) -> Vec<Settle> {
        let mut state = self.state.lock();
        let state = &mut *state;
        if let Some(session) = state.brokers.get_mut(&broker) {
            session.has_work = false;
        }
        let mut requests = Vec::new();
        for owned in state.partitions.values_mut() {
            if owned.broker == broker {
                let request = owned.progress.next_request(state.last_request + 1, release);
                state.last_request += u64::from(request.is_some());
                requests.extend(request);
            }
        }
        requests
    }

    /// A broker has answered a request.
    pub(super) fn answered(&self, broker: BrokerId, settled: &Settled) {
        let Settled { request, code } = *settled;
        let mut state = self.state.lock();
        let mut released = None;
        let mut more = false;
        for (key, owned) in &mut state.partitions {
            if owned.broker == broker && owned.progress.answered(request, code) {
                released = Some(*key);
            }
            // A partition that the broker has asked for is given back with a request of its own.
            let open = owned.progress.recalled || !owned.progress.is_confirmed();
            more |= owned.broker == broker && open;
        }
        if let Some(key) = released {
            state.remove(key);
        }
        if more {
            state.add_work(broker);
        }
    }

    /// Whether a broker has confirmed everything, and has its partitions back if `released`.
    pub(super) fn is_finished(&self, broker: BrokerId, released: bool) -> bool {
        let state = self.state.lock();
        let mut owned = state
            .partitions
            .values()
            .filter(|owned| owned.broker == broker);
        owned.all(|owned| {
            owned.progress.number.is_none() || (!released && owned.progress.is_confirmed())
        })
    }

    /// The program wants no more records.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        if matches!(state.ending, Ending::No) {
            state.ending = Ending::Ended(None);
        }
        for owned in state.partitions.values_mut() {
            owned.progress.abandon_delivered();
        }
        drop(state);
        self.signals.wake();
    }
}

#[cfg(test)]
mod tests;
