//! Which member of a work queue gets the next loan, and from which partition.

use std::ops::Bound;
use std::time::Duration;

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::member_load::LoanLimits;
use crate::consumer_groups::queue::member_load::Pick;
use crate::consumer_groups::strategy::events::Action;
use crate::consumer_groups::strategy::events::Loan;
use crate::consumer_groups::strategy::events::PartitionKey;
use crate::consumer_groups::strategy::events::StreamNumber;

impl WorkQueue {
    /// Lends what is ready to the members that have room.
    pub(super) fn lend(&mut self, now: Duration) {
        if self.ready.is_empty() {
            return;
        }
        let hungry = self.workers.iter().filter(|(_, worker)| worker.room() > 0);
        let hungry = hungry.map(|(stream, worker)| (worker.turn(), *stream));
        let mut hungry: Vec<_> = hungry.collect();
        hungry.sort_unstable();
        let shares = u64::try_from(hungry.len() * 2).unwrap_or(u64::MAX);
        for (_, stream) in hungry {
            if self.ready.is_empty() {
                break;
            }
            for key in self.ready_for(stream) {
                if self.lend_to(now, stream, key, shares) {
                    break;
                }
            }
        }
    }

    /// The partitions with records to lend, in the order in which they are tried for a member.
    fn ready_for(&self, stream: StreamNumber) -> Vec<PartitionKey> {
        let member = self.members.id_of(stream);
        let member = member.and_then(|id| self.members.get(id));
        let Some((member, worker)) = member.zip(self.workers.get(&stream)) else {
            return Vec::new();
        };
        let last = worker.last;
        let later = self.ready.range((Bound::Excluded(last), Bound::Unbounded));
        let keys = later.chain(self.ready.range(..=last));
        let mut keys: Vec<PartitionKey> = keys.copied().collect();
        if self.settings.priority {
            let topics = &member.joining.topics;
            keys.sort_by_cached_key(|key| {
                let partition = self.partitions.get(key)?;
                let position = topics.position(&partition.topic)?;
                Some((topics.rank(position, worker.loans), partition.last_loan))
            });
        }
        keys
    }

    /// Lends records of one partition to a member. Returns whether that was possible.
    fn lend_to(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        key: PartitionKey,
        shares: u64,
    ) -> bool {
        let id = self.members.id_of(stream);
        let member = id.and_then(|id| Some((id, self.members.get(id)?)));
        let (Some((id, member)), Some(partition), Some(worker)) = (
            member,
            self.partitions.get_mut(&key),
            self.workers.get_mut(&stream),
        ) else {
            return false;
        };
        if !member.joining.topics.match_topic(&partition.topic) {
            return false;
        }
        let Some(holder) = partition.holders.get(&id).filter(|holder| holder.stored) else {
            if partition.add_holder(id, member.joining.session) {
                self.changed.insert(key);
            } else if partition.has_all_holders() && !partition.holders.contains_key(&id) {
                let what = "too many members have records of the partition; further ones get none";
                self.actions.push(Action::Warn {
                    partition: key,
                    what,
                });
            }
            return false;
        };
        let Some(told) = holder.told.filter(|_| holder.answered) else {
            return false;
        };
        let limits = LoanLimits {
            room: worker.room(),
            share: (partition.shared() / shares).max(1),
            has_none: worker.lent == 0,
            isolates: !member.joining.announces,
            pick: if worker.demand.untried {
                Pick::Untried
            } else {
                Pick::Oldest
            },
        };
        let Some((records, alone)) = partition.next_loan(limits) else {
            if !partition.has_work(now) {
                self.ready.remove(&key);
                self.changed.insert(key);
            }
            return false;
        };
        let failed = partition.lend(id, &records);
        self.last_loan += 1;
        partition.last_loan = self.last_loan;
        worker.lend(self.last_loan, key, records.len(), alone);
        self.actions.push(Action::Lend(Loan {
            stream,
            assignment: told.number,
            partition: key,
            suspects: match limits.isolates {
                true => Vec::new(),
                false => partition.crashes.notices(&records),
            },
            records,
            failed,
            bytes_max: worker.bytes_left(),
        }));
        if !partition.has_work(now) {
            self.ready.remove(&key);
            self.changed.insert(key);
        }
        true
    }
}
