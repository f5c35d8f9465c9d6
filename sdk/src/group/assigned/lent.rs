//! What a member of a work queue tells its brokers: how many records it wants, and which it has.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::BrokerId;
use quorate_protocol::Capacity;
use quorate_protocol::Claim;
use quorate_protocol::GroupOrder;
use quorate_protocol::Lend;
use quorate_protocol::Missed;
use quorate_protocol::offset_ranges;

use crate::error::Result;
use crate::group::assigned::Assigned;
use crate::group::assigned::state::AssignedState;
use crate::group::owned::BrokerSession;
use crate::group::owned::PartitionSource;
use crate::group::progress::Answer;

/// How long answers to records of a work queue wait for others.
const WAIT_MAX: Duration = Duration::from_millis(5);
/// A program that has more records than this probably collects them before it answers, as for one insert into a database. By its
/// answers alone it would count as slow, and get one record per round trip.
const COLLECTING_ABOVE: usize = 64;
/// Limits for the time between two searches for records that the program has had for too long.
const CHECK_MIN: Duration = Duration::from_millis(50);
const CHECK_MAX: Duration = Duration::from_secs(5);

impl AssignedState {
    pub(super) fn is_work_queue(&self) -> bool {
        self.rules.order != GroupOrder::Partition
    }

    /// The program waits for a record. The brokers have to know that there is room for one.
    pub(super) fn starve(&mut self) {
        if self.is_work_queue() && !std::mem::replace(&mut self.starving, true) {
            self.brokers.values_mut().for_each(BrokerSession::hurry);
        }
    }

    /// The program has begun a record. If it is slow, other members may get the next ones.
    pub(super) fn begin_lent(&mut self, now: Duration) {
        if self.is_work_queue() {
            self.starving = false;
            if self.in_flight > COLLECTING_ABOVE {
                self.collecting.add(now);
            }
            if self.speed(now) == 0 {
                self.brokers.values_mut().for_each(BrokerSession::add_work);
            }
        }
    }

    /// About how many records the program needs in a tenth of a second.
    pub(super) fn speed(&mut self, now: Duration) -> usize {
        self.pace.recent(now).max(self.collecting.recent(now))
    }
}

impl Assigned {
    pub(in crate::group) fn is_work_queue(&self) -> bool {
        self.state.lock().is_work_queue()
    }

    /// How long answers may wait before they are sent to a broker.
    pub(in crate::group) fn commit_wait(&self, broker: BrokerId) -> Duration {
        let state = self.state.lock();
        let interval = self.options.commit_interval;
        match state.is_work_queue() {
            _ if state.is_urgent(broker) || state.starving => Duration::ZERO,
            true => interval.min(WAIT_MAX),
            false => interval,
        }
    }

    /// How many records a broker may lend: those that the program has, and about as many as it handles in
    /// the next tenths of a second. Gives back what a slow program has not begun.
    pub(in crate::group) fn capacity(&self, broker: BrokerId) -> Capacity {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        // What happens from now on is a reason to send again.
        if let Some(session) = state.brokers.get_mut(&broker) {
            session.has_work = false;
        }
        let ahead = match state.outage.next_trial() {
            Some(_) => 0,
            None => state.speed(now) * 2,
        };
        let ahead = ahead.max(usize::from(state.starving));
        let room = self.options.lent_max().saturating_sub(state.in_flight);
        let share = ahead.min(room).div_ceil(state.brokers.len().max(1));
        let mut records = share;
        for owned in state.partitions.values_mut() {
            if owned.broker == broker {
                records += owned.progress.delivered();
                if ahead == 0 && owned.progress.unbegun() > 0 {
                    owned.progress.return_unbegun();
                }
            }
        }
        Capacity {
            records: u32::try_from(records).unwrap_or(u32::MAX),
        }
    }

    /// Records that the program has had for too long count as failed. Returns when to look again.
    pub(in crate::group) fn expire_handlers(&self) -> Option<Duration> {
        let timeout = self.options.handle_timeout?;
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        let mut late = Vec::new();
        for owned in state.partitions.values_mut() {
            for offset in owned.progress.begun_before(now.saturating_sub(timeout)) {
                let (topic, rules) = (&owned.topic, state.rules);
                tracing::warn!(%topic, %offset, ?timeout, "no answer for a record within group.handle_timeout_ms");
                owned.answer(offset, Answer::Overdue, rules, now);
                state.in_flight = state.in_flight.saturating_sub(1);
                late.push(owned.broker);
            }
        }
        for broker in &late {
            state.add_work(*broker);
        }
        if !late.is_empty() {
            self.signals.wake();
        }
        Some(now + (timeout / 8).clamp(CHECK_MIN, CHECK_MAX))
    }

    /// What this member has, for the partitions whose broker does not know it yet.
    pub(in crate::group) fn claims(&self, broker: BrokerId) -> Vec<Claim> {
        let mut state = self.state.lock();
        let owned = state.partitions.values_mut();
        let owned = owned.filter(|owned| owned.broker == broker);
        owned
            .filter_map(|owned| owned.progress.take_claim())
            .collect()
    }

    /// Records were removed before any member got them. The program gets a gap.
    pub(in crate::group) fn missed(&self, broker: BrokerId, missed: &Missed) {
        let state = self.state.lock();
        let key = Self::key_of(&state, broker, missed.assignment);
        if let Some(owned) = key.and_then(|key| state.partitions.get(&key))
            && let PartitionSource::Lent(records) = &owned.source
        {
            records.add_gap(missed.from, missed.to);
        }
    }

    /// A broker has lent records. `body` holds their batches.
    pub(in crate::group) fn lent(
        &self,
        broker: BrokerId,
        lend: &Lend,
        body: Bytes,
        name: &Arc<str>,
    ) -> Result<()> {
        let counters = &self.core.counters;
        let bytes = u64::try_from(body.len()).unwrap_or(u64::MAX);
        counters.bytes_received.add(bytes);
        let ranges: Vec<_> = offset_ranges(lend.from, &lend.lent).collect();
        let records = ranges.iter().map(|(from, to)| to.distance_from(*from));
        counters.records_received.add(records.sum());
        let mut state = self.state.lock();
        let key = Self::key_of(&state, broker, lend.assignment);
        // The broker knows by now that the member has lost a partition that is missing here.
        if let Some(owned) = key.and_then(|key| state.partitions.get_mut(&key))
            && let PartitionSource::Lent(records) = &owned.source
        {
            owned.progress.add_lent(&ranges, &lend.failed);
            let added = records.add(body, &ranges, name);
            added.map_err(|error| error.at(format_args!("{}/{}", owned.topic, lend.from)))?;
        }
        Ok(())
    }
}
