//! Ends the leases that a worker did not get before it lost its connection.
//!
//! A gateway stores a lease before it sends the job. If it dies in between, only the worker knows
//! that it has no such job. It lists what it holds when it resumes, and reads no more from its
//! earlier connections. So the list stays true, and a later leader of a partition can apply it too.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_protocol::{MemberId, Text, WorkerResumed, is_delivery_of};

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::strategy::events::{PartitionKey, StreamNumber};
use crate::consumer_groups::strategy::jobs::{JobAction, JobChange};
use crate::partition::cursors::StoredDelivery;

#[derive(Debug)]
pub(super) struct ResumedWorker {
    principal: Text<256>,
    members: Vec<MemberId>,
    held: BTreeSet<(u8, u64)>,
}

impl ResumedWorker {
    fn has_missed(&self, delivery: &StoredDelivery) -> bool {
        let terms = &delivery.terms;
        let member = (0..)
            .zip(&self.members)
            .find(|(_, id)| is_delivery_of(**id, terms.member));
        let principal = terms.worker.as_ref().map(|(principal, _)| principal);

        // The callers of `take` share a member, and the ids of members are no secret.
        !terms.is_timed
            && principal == Some(&self.principal)
            && member.is_some_and(|(index, _)| !self.held.contains(&(index, delivery.number)))
    }
}

impl WorkQueue {
    pub(super) fn resume(&mut self, now: Duration, stream: StreamNumber, resumed: &WorkerResumed) {
        // The stream may have ended since the frame was sent.
        let Some(member) = self.members.of(stream) else {
            return;
        };
        let worker = ResumedWorker {
            principal: Text::clipped(&member.joining.client),
            members: resumed.members.to_vec(),
            held: resumed.held.iter().copied().collect(),
        };
        self.resumed.insert(stream, worker);

        for key in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.end_missed_leases(now, key, &[stream]);
        }
    }

    /// Ends the leases in a partition that the workers of these streams have missed.
    pub(super) fn end_missed_leases(
        &mut self,
        now: Duration,
        key: PartitionKey,
        streams: &[StreamNumber],
    ) {
        let workers = streams.iter().map(|stream| &self.resumed[stream]);
        let leases = self.partitions[&key].leased_deliveries();
        let missed = leases.filter(|(_, lease)| workers.clone().any(|one| one.has_missed(lease)));

        for offset in missed.map(|(offset, _)| offset).collect::<Vec<_>>() {
            let action = JobAction::Retry;
            self.withdraw(now, key, JobChange { offset, action });
            self.partitions
                .get_mut(&key)
                .expect("the end of a lease removes no partition")
                .free_leased(offset);
            self.changed.insert(key);
        }
    }
}
