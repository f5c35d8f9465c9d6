//! The leases of a work queue's member: receives them, and claims them from a new leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{BrokerId, Claim, LeaseGrant, Missed, Suspects, offset_ranges};

use crate::error::Result;
use crate::group::assigned::Assigned;
use crate::group::order::Order;
use crate::group::owned::PartitionSource;

/// How long the answers of a work queue are batched.
const WAIT_MAX: Duration = Duration::from_millis(5);
/// The leases on their way may take the session timeout divided by this, and two round trips.
const TRANSFERS_PER_SESSION: u32 = 8;

impl Assigned {
    pub(in crate::group) fn is_work_queue(&self) -> bool {
        self.state.lock().is_work_queue()
    }

    /// How long answers may wait before they are sent to a broker.
    pub(in crate::group) fn commit_wait(&self, broker: BrokerId) -> Duration {
        let state = self.state.lock();
        let interval = self.options.commit_interval;
        match &state.order {
            _ if state.is_urgent(broker) => Duration::ZERO,
            Order::Queue(queue) if queue.wants_record() => Duration::ZERO,
            Order::Queue(_) => interval.min(WAIT_MAX),
            Order::Partitioned(_) => interval,
        }
    }

    /// The member's claims on its leases, for the partitions whose broker does not know them yet.
    pub(in crate::group) fn claims(&self, broker: BrokerId) -> Vec<Claim> {
        let mut state = self.state.lock();
        let owned = state.partitions.values_mut();
        let owned = owned.filter(|owned| owned.broker == broker);
        owned
            .filter_map(|owned| owned.progress.take_claim())
            .collect()
    }

    /// Records were removed before any member got them. The application gets a gap.
    pub(in crate::group) fn missed(&self, broker: BrokerId, missed: &Missed) {
        let state = self.state.lock();
        let key = Self::key_of(&state, broker, missed.assignment);
        if let Some(owned) = key.and_then(|key| state.partitions.get(&key))
            && let PartitionSource::Leased(records) = &owned.source
        {
            records.add_gap(missed.from, missed.to);
        }
    }

    /// The records of a lease have been arriving since `began`. `None`: they did not all arrive.
    pub(in crate::group) fn note_transfer(
        &self,
        broker: BrokerId,
        grant: Option<&LeaseGrant>,
        began: Duration,
    ) {
        let took = self.core.clock.monotonic().saturating_sub(began);
        let ranges = grant
            .into_iter()
            .flat_map(|grant| offset_ranges(grant.from, &grant.leased));
        let records = ranges.map(|(from, to)| to.distance_from(from)).sum();
        let mut state = self.state.lock();
        let session = state.brokers.entry(broker).or_default();
        let period = self.options.session_timeout / TRANSFERS_PER_SESSION + 2 * session.rtt;
        session.transfer.add(records, took, period);
    }

    /// A broker has leased records. `body` holds their batches.
    pub(in crate::group) fn receive_leases(
        &self,
        broker: BrokerId,
        grant: &LeaseGrant,
        suspects: &[Suspects],
        body: Bytes,
        name: &Arc<str>,
    ) -> Result<()> {
        let counters = &self.core.counters;
        let bytes = body.len() as u64;
        counters.bytes_received.add(bytes);
        let ranges: Vec<_> = offset_ranges(grant.from, &grant.leased).collect();
        let records = ranges.iter().map(|(from, to)| to.distance_from(*from));
        let (records, now): (u64, _) = (records.sum(), self.core.clock.monotonic());
        counters.records_received.add(records);
        let mut state = self.state.lock();
        let session = state.brokers.entry(broker).or_default();
        session
            .received
            .add_many(now, usize::try_from(records).unwrap_or_default());
        if let Order::Queue(queue) = &mut state.order {
            queue.occupation.has_retries |= !grant.failed.is_empty();
            queue.may_have_retry |= !grant.failed.is_empty() || !suspects.is_empty();
            queue.offered = queue
                .offered
                .or_else(|| queue.wants_record().then_some(now));
        }
        let key = Self::key_of(&state, broker, grant.assignment);
        if let Some(key) = key {
            state.add_suspects(key, suspects, now);
        }
        // The broker knows by now that the member has lost a partition that is missing here.
        if let Some(owned) = key.and_then(|key| state.partitions.get_mut(&key))
            && let PartitionSource::Leased(records) = &owned.source
        {
            owned.progress.add_leases(&ranges, &grant.failed);
            let added = records.add(body, &ranges, name);
            added.map_err(|error| error.at(format_args!("{}/{}", owned.topic, grant.from)))?;
        }
        Ok(())
    }
}
