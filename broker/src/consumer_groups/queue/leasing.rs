//! Chooses which member of a work queue gets the next lease, and from which partition.

use std::cmp::Reverse;
use std::ops::Bound;
use std::time::Duration;

use quorate_protocol::ErrorCode;

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::retry_time::{AttemptEnd, HeldJobs};
use crate::consumer_groups::strategy::events::{Action, Lease, PartitionKey, StreamNumber};

impl WorkQueue {
    /// Leases ready records to the members that have capacity.
    pub(super) fn grant_leases(&mut self, now: Duration) {
        if self.ready.is_empty() || self.is_paused {
            return;
        }
        let mut candidates: Vec<_> = self
            .loads
            .iter()
            .filter(|(_, load)| load.capacity() > 0)
            .map(|(stream, load)| (load.rank(), *stream))
            .collect();
        candidates.sort_unstable();
        let shares = 2 * candidates.len() as u64;
        for (_, stream) in candidates {
            if self.ready.is_empty() {
                break;
            }
            self.grant_lease(now, stream, shares);
        }
    }

    fn grant_lease(&mut self, now: Duration, stream: StreamNumber, shares: u64) {
        let attempts_max = self.retries.budget.attempts_max(now);
        if self.lease_from_any(now, stream, shares, attempts_max) {
            return;
        }

        // Retries yield only to other jobs, which may come from another broker.
        let load = &self.loads[&stream];
        if attempts_max < u32::MAX
            && !load.state.is_occupied
            && !load.demand.untried
            && self.lease_from_any(now, stream, shares, u32::MAX)
        {
            self.retries.budget.forgive(now);
        }
    }

    fn lease_from_any(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        shares: u64,
        attempts_max: u32,
    ) -> bool {
        let keys = self.ready_for(now, stream, attempts_max);
        keys.into_iter()
            .any(|key| self.lease_to(now, stream, key, shares, attempts_max))
    }

    /// Charges the retries that have ended since the last call.
    pub(super) fn charge_retries(&mut self, now: Duration) {
        let answered = std::mem::take(&mut self.answered);
        if self.ended_retries.is_empty() {
            if answered > 0 {
                self.retries.note_activity(now);
            }
        } else {
            let mut ended = std::mem::take(&mut self.ended_retries);
            let held = self.held_jobs(answered, ended.len() as u64);
            // After an outage, good retries would otherwise yield to the bad jobs of other leaders.
            if !self.partitions.values().any(QueuePartition::has_untried) {
                ended.retain(|retry| retry.end != AttemptEnd::Success);
            }
            self.retries.charge(now, &ended, held);
        }

        if self.retries.may_overrun() && self.loads.values().any(|load| load.capacity() > 0) {
            self.retries.end_overrun(now);
        }
    }

    /// The jobs that were held before so many of them were answered, and so many retries ended.
    fn held_jobs(&self, answered: u64, ended: u64) -> HeldJobs {
        let partitions = self.partitions.values();
        let by_members: u64 = self.loads.values().map(|load| load.leased).sum();
        let by_receipts = partitions.clone().map(QueuePartition::receipt_leases).sum();
        let running: u64 = partitions.map(QueuePartition::running_retries).sum();

        HeldJobs {
            // A job of a connected worker counts in both, and one of `take` only in the second.
            all: by_members.max(by_receipts) + answered.max(ended),
            retries: running + ended,
            members: self.loads.values().filter(|load| load.leased > 0).count() as u64,
        }
    }

    /// Answers the requests for batches whose members have got what there is.
    pub(super) fn answer_fetches(&mut self, now: Duration) {
        for (stream, request) in std::mem::take(&mut self.fetches) {
            if self.gets_more(now, stream) {
                self.fetches.insert(stream, request);
            } else {
                self.answer(stream, request, ErrorCode::OK);
            }
        }
    }

    /// Whether a member is about to get further records that are already waiting.
    fn gets_more(&self, now: Duration, stream: StreamNumber) -> bool {
        // The stream may have ended since its request.
        let Some(member) = self.members.of(stream) else {
            return false;
        };
        let id = member.joining.member;
        let load = &self.loads[&stream];
        let mut preparing = self
            .partitions
            .values()
            .filter(|partition| partition.is_preparing_for(id, now));
        let topics = &member.joining.topics;
        load.is_reading()
            || (!self.is_paused
                && load.capacity() > 0
                && preparing.any(|partition| topics.match_topic(&partition.topic)))
    }

    /// The partitions with records to lease, in the order in which they are tried for a member.
    fn ready_for(
        &self,
        now: Duration,
        stream: StreamNumber,
        attempts_max: u32,
    ) -> Vec<PartitionKey> {
        let member = self
            .members
            .of(stream)
            .expect("a load ends with its stream");
        let load = &self.loads[&stream];
        let last = load.last;
        let later = self.ready.range((Bound::Excluded(last), Bound::Unbounded));
        let keys = later.chain(self.ready.range(..=last));
        let mut keys: Vec<PartitionKey> = keys.copied().collect();

        // Partitions with due retries come first, and of the others the next in turn.
        let urgency = |partition: &QueuePartition| Reverse(partition.urgency(now, attempts_max));
        if self.settings.priority {
            let topics = &member.joining.topics;
            keys.sort_by_cached_key(|key| {
                let partition = &self.partitions[key];
                let position = topics.position(&partition.topic)?;
                let rank = topics.rank(position, load.lease_count);
                Some((rank, urgency(partition), partition.last_lease))
            });
        } else {
            keys.sort_by_cached_key(|key| urgency(&self.partitions[key]));
        }
        keys
    }

    /// Leases records of one partition to a member. Returns whether it got any. Retries count if
    /// they have at most `attempts_max`.
    fn lease_to(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        key: PartitionKey,
        shares: u64,
        attempts_max: u32,
    ) -> bool {
        let member = self
            .members
            .of(stream)
            .expect("a load ends with its stream");
        let id = member.joining.member;
        let load = self.loads.get_mut(&stream).expect("each stream has a load");
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the visits have removed closed partitions from `ready`");
        if !member.joining.topics.match_topic(&partition.topic) {
            return false;
        }

        let Some(leases) = partition.members.get(&id).filter(|leases| leases.stored) else {
            if partition.add_member(id, member.joining.session) {
                if load.state.stores_leases {
                    partition.note_stored_leases(id);
                }
                self.changed.insert(key);
            } else if partition.is_full() && !partition.members.contains_key(&id) {
                let what = "too many members have records of the partition; further ones get none";
                self.actions.push(Action::Warn {
                    partition: key,
                    what,
                });
            }
            return false;
        };
        let Some(assigned) = leases.assigned.filter(|_| leases.has_claimed) else {
            return false;
        };

        let limits = LeaseLimits {
            capacity: load.capacity(),
            share: (partition.shared() / shares).max(1),
            is_trial: load.demand.untried,
            one_per_key: self.fetches.contains_key(&stream),
        };
        let Some(records) = partition.next_lease(now, limits, attempts_max) else {
            if !partition.has_work(now) {
                self.ready.remove(&key);
                self.changed.insert(key);
            }
            return false;
        };

        let failed = partition.lease_to_member(id, &records);
        partition.note_start(now, &records);
        self.retries.note_activity(now);
        if partition.running_retries() > 0 && self.retries.take_count(now) {
            self.actions.push(Action::CountRetryingLeaders);
        }
        if !partition.changes.is_empty() {
            self.changed.insert(key);
        }
        self.last_lease += 1;
        partition.last_lease = self.last_lease;
        load.add_lease(self.last_lease, key, records.len());

        self.actions.push(Action::Lease(Lease {
            stream,
            assignment: assigned.number,
            partition: key,
            suspects: partition.crashes.notices(&records),
            records,
            failed,
            bytes_max: load.bytes_left(),
        }));

        if !partition.has_work(now) {
            self.ready.remove(&key);
            self.changed.insert(key);
        }
        true
    }
}
