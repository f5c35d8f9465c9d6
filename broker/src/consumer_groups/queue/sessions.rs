//! Assigns partitions to work queue members when they connect, and reclaims the leases of members
//! that crash or whose session expires.

use std::time::Duration;

use quorate_protocol::MemberId;

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::events::{Action, PartitionKey};

impl WorkQueue {
    /// Assigns to a connected member the partitions in which it may hold leases.
    pub(super) fn send_assignments(&mut self, id: MemberId, only: Option<PartitionKey>) {
        let may_have = |partition: &QueuePartition| partition.members.contains_key(&id);
        let held = self.partitions.iter().filter(|(key, partition)| {
            may_have(partition) && only.is_none_or(|only| only == **key)
        });
        let held: Vec<PartitionKey> = held.map(|(key, _)| *key).collect();
        let member = self
            .members
            .get(id)
            .filter(|member| member.stream.is_some());
        let Some(session) = member.map(|member| member.joining.session) else {
            return;
        };
        for key in held {
            let partition = self
                .partitions
                .get_mut(&key)
                .expect("an assignment removes no partition");
            if partition.restore_session(id, session) {
                _ = self.changed.insert(key);
            } else {
                self.assign(id, key);
            }
        }
    }

    pub(super) fn assign(&mut self, id: MemberId, key: PartitionKey) {
        // A write may end after its partition was closed, or after the member has left.
        let leases = self
            .partitions
            .get_mut(&key)
            .and_then(|partition| partition.members.get_mut(&id));
        if let Some(leases) = leases
            && let Some(assigned) = self.members.assign(id, key)
        {
            // The member's claim counts its records again.
            if leases.has_claimed
                && let Some(load) = leases
                    .assigned
                    .and_then(|before| self.loads.get_mut(&before.stream))
            {
                load.release(leases.held.len());
            }
            leases.assigned = Some(assigned);
            leases.has_claimed = false;
            self.actions.push(Action::Assign {
                stream: assigned.stream,
                assignment: assigned.number,
                partition: key,
            });
        }
    }

    /// Counts a failed attempt for the record that each crashed member was handling. If that is
    /// unknown, marks all of its records as suspects.
    pub(super) fn count_crashes(&mut self, now: Duration) {
        for crash in self.members.take_crashes() {
            let id = crash.member;
            for (key, partition) in &mut self.partitions {
                if crash.ends_leases {
                    for offset in partition.attached_to(id) {
                        partition.return_lease(offset);
                    }
                }

                match crash.running {
                    Some((of, record)) if of == *key => {
                        partition.count_crash(id, record, &self.settings, now, self.wall_start);
                        self.changed.insert(*key);
                    }
                    Some(_) => {}
                    None => partition.suspect(id),
                }
            }
        }
    }

    /// Checks the sessions of disconnected members, and reclaims the leases of those that have
    /// expired.
    pub(super) fn check_sessions(&mut self, now: Duration) {
        self.sessions_at = now + Duration::from_secs(60);
        for (key, partition) in &mut self.partitions {
            let sessions = partition.check_sessions(now, &self.members);
            for id in sessions.over {
                partition.forget(id, now);
            }
            self.sessions_at = self
                .sessions_at
                .min(sessions.next.unwrap_or(self.sessions_at));
            if !partition.changes.is_empty() {
                self.changed.insert(*key);
            }
        }
    }
}
