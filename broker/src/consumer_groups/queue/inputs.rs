//! Handles the events of a work queue: demand and claims of members, and completed log reads.

use std::time::Duration;

use quorate_protocol::Offset;

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::events::{Lease, LeaseResult, PartitionKey, QueueEvent};

impl WorkQueue {
    pub(super) fn handle_event(&mut self, now: Duration, event: QueueEvent) {
        let wall = self.wall_start + now;
        match event {
            QueueEvent::Demand { stream, demand } => {
                if let Some(load) = self.loads.get_mut(&stream) {
                    load.set_demand(demand, false);
                }
            }
            QueueEvent::State { stream, state } => {
                if let Some(load) = self.loads.get_mut(&stream) {
                    load.state = state;
                }
            }
            QueueEvent::Resumed { stream, resumed } => self.resume(now, stream, &resumed),
            QueueEvent::RetryingLeaders { others } => self.retries.leaders = others + 1,
            QueueEvent::Fetch { stream, fetch } => {
                if let Some(load) = self.loads.get_mut(&stream) {
                    load.set_demand(fetch.demand, true);
                    self.fetches.insert(stream, fetch.request);
                }
            }
            QueueEvent::Claim {
                stream,
                assignment,
                held,
            } => self.claim(now, stream, assignment, &held),
            QueueEvent::Numbers { stream, report } => self.add_numbers(stream, &report),
            QueueEvent::LeaseRead {
                lease,
                term,
                result,
            } => self.handle_lease_read(now, &lease, term, result),
            QueueEvent::Keys {
                partition,
                term,
                from,
                read,
            } => self.update(partition, term, |led| led.keys_read(now, from, &read)),
            QueueEvent::OlderKeys {
                partition,
                term,
                start,
                keys,
            } => self.update(partition, term, |led| {
                led.parents_answered(now, start, keys)
            }),
            QueueEvent::Times {
                partition,
                term,
                from,
                read,
            } => {
                self.update(partition, term, |led| led.times_read(now, wall, from, read));
            }
            QueueEvent::Committed {
                partition,
                term,
                high_watermark,
            } => self.update(partition, term, |led| led.committed(high_watermark)),
        }
    }

    /// Changes a partition, if this broker still leads it in this term.
    fn update(&mut self, key: PartitionKey, term: u64, change: impl FnOnce(&mut QueuePartition)) {
        let partition = self.partitions.get_mut(&key);
        if let Some(partition) = partition.filter(|partition| partition.term == term) {
            change(partition);
            self.changed.insert(key);
        }
    }

    fn handle_lease_read(&mut self, now: Duration, lease: &Lease, term: u64, result: LeaseResult) {
        let Lease {
            stream,
            partition: key,
            ref records,
            ..
        } = *lease;
        let load = self.loads.get_mut(&stream);
        let id = self.members.id_of(stream);
        let partition = self
            .partitions
            .get_mut(&key)
            .filter(|partition| partition.term == term);
        let mut returned = 0;
        // If the member was disconnected, its next claim omits the records that it did not receive.
        if let (Some(id), Some(partition)) = (id, partition) {
            let unsent = match result {
                LeaseResult::Sent { to, .. } => to,
                LeaseResult::Removed { .. } | LeaseResult::Failed => Offset::ZERO,
            };
            for (from, to) in records.iter() {
                returned += partition.take_back(id, from.max(unsent), to);
            }
            match result {
                LeaseResult::Sent { .. } => {}
                LeaseResult::Removed { start } => partition.miss(start),
                LeaseResult::Failed => partition.pause(now),
            }
        }
        if let Some(load) = load {
            let bytes = match result {
                LeaseResult::Sent { bytes, .. } => bytes,
                LeaseResult::Removed { .. } | LeaseResult::Failed => 0,
            };
            load.sent(bytes, returned);
        }
        self.changed.insert(key);
    }
}
