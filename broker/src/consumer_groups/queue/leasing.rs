//! Chooses which member of a work queue gets the next lease, and from which partition.

use std::ops::Bound;
use std::time::Duration;

use quorate_protocol::ErrorCode;

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::events::{Action, Lease, PartitionKey, StreamNumber};

/// A record that a member has held for this long is not only prefetched. The leader knows the start
/// of a first attempt only to a second.
const PREFETCH_TIME_MAX: Duration = Duration::from_secs(2);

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
        let keys = self.ready_for(now, stream);
        if keys
            .iter()
            .any(|key| self.lease_to(now, stream, *key, shares, now))
        {
            return;
        }

        // Failing jobs yield only to other jobs, which may come from another broker.
        let load = &self.loads[&stream];
        let turn = self.turns.yields_until;
        if turn > now
            && !load.state.is_occupied
            && !load.demand.untried
            && keys
                .iter()
                .any(|key| self.lease_to(now, stream, *key, shares, turn))
        {
            self.turns.yields_until = now;
        }
    }

    /// Charges the failed retries, once a member can take a record again.
    pub(super) fn count_failed_retries(&mut self, now: Duration) {
        if self.failed_retries.is_empty() || self.loads.values().all(|load| load.capacity() == 0) {
            return;
        }
        let failed = std::mem::take(&mut self.failed_retries);

        // Each busy member has a slot, and so has each record that is held too long to be only
        // prefetched.
        let mut slots = self.loads.values().filter(|load| load.leased > 0).count() as u64;
        if failed
            .iter()
            .any(|retry| retry.time.end >= retry.time.start + PREFETCH_TIME_MAX)
        {
            let since = now.saturating_sub(PREFETCH_TIME_MAX);
            let partitions = self.partitions.values();
            slots = slots.max(
                partitions
                    .map(|partition| partition.held_since(since, &self.members))
                    .sum(),
            );
        }

        for retry in failed {
            self.turns
                .charge(now, &retry, u32::try_from(slots).unwrap_or(u32::MAX));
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
    fn ready_for(&self, now: Duration, stream: StreamNumber) -> Vec<PartitionKey> {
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
        let urgency = |partition: &QueuePartition| {
            let line = partition.first_line(|line| self.turns.has_turn(now, line));
            (line.is_none(), line)
        };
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
    /// they have their turn at `turn`.
    fn lease_to(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        key: PartitionKey,
        shares: u64,
        turn: Duration,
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
            is_idle: load.leased == 0,
            isolates: !member.joining.announces,
            is_trial: load.demand.untried,
            one_per_key: self.fetches.contains_key(&stream),
        };
        let has_turn = |line| self.turns.has_turn(turn, line);
        let Some((records, alone)) = partition.next_lease(limits, has_turn) else {
            if !partition.has_work(now) {
                self.ready.remove(&key);
                self.changed.insert(key);
            }
            return false;
        };

        let failed = partition.lease_to_member(id, &records);
        partition.note_start(now, &records);
        if !partition.changes.is_empty() {
            self.changed.insert(key);
        }
        self.last_lease += 1;
        partition.last_lease = self.last_lease;
        load.add_lease(self.last_lease, key, records.len(), alone);

        self.actions.push(Action::Lease(Lease {
            stream,
            assignment: assigned.number,
            partition: key,
            suspects: if limits.isolates {
                Vec::new()
            } else {
                partition.crashes.notices(&records)
            },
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
