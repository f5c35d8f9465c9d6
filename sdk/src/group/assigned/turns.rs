//! Which partition the next record for the application comes from.

use std::ops::Bound;
use std::time::Duration;

use crate::group::order::Order;
use crate::group::owned::{NextDelivery, PartitionKey, Taking, Wanted};
use crate::group::priority::Reserve;
use crate::group::state::AssignedState;

/// Records of one partition that are delivered before those of the next one.
const TURN: u32 = 256;
/// A broker leases no retry while its prefetched records wait, so in a work queue a turn also ends
/// after this time.
const TURN_TIME: Duration = Duration::from_millis(100);
/// With fewer prefetched records, those of one broker can run out before it has sent more.
const RESERVE_ENOUGH: usize = 64;

pub(super) fn earliest(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.into_iter().chain(other).min()
}

impl AssignedState {
    /// The next record, taking the partitions round-robin.
    pub(in crate::group) fn next_in_turn(&mut self, now: Duration, wanted: Wanted) -> NextDelivery {
        let last = self.turn;
        if let Some((key, taken)) = last
            && (taken < TURN && self.order.queue().is_none_or(|queue| now < queue.turn_ends)
                || self
                    .partitions
                    .get(&key)
                    .is_some_and(|owned| owned.source.keeps_turn()))
            && let NextDelivery::Item(item) = self.next_of(key, now, wanted)
        {
            self.turn = Some((key, taken + 1));
            return NextDelivery::Item(item);
        }
        let last = last.map(|(key, _)| key).unwrap_or_default();
        let later = (Bound::Excluded(last), Bound::Unbounded);
        let keys: Vec<PartitionKey> = self
            .partitions
            .range(later)
            .chain(self.partitions.range(..=last))
            .map(|(key, _)| *key)
            .collect();
        let mut wake = None;
        for key in keys {
            match self.next_of(key, now, wanted) {
                NextDelivery::Item(item) => {
                    self.turn = Some((key, 1));
                    if let Order::Queue(queue) = &mut self.order {
                        queue.turn_ends = now + TURN_TIME;
                    }
                    return NextDelivery::Item(item);
                }
                NextDelivery::Wait(due) => wake = earliest(wake, due),
                NextDelivery::Ended => {}
            }
        }
        NextDelivery::Wait(wake)
    }

    /// The next record of the highest-priority topic that has one. A work queue leases at most
    /// `leases_max` records to the member.
    pub(super) fn next_by_priority(
        &mut self,
        now: Duration,
        wanted: Wanted,
        taking: Taking,
        leases_max: usize,
    ) -> NextDelivery {
        let reserve = match self.order.queue_mut().map(|queue| queue.speed(now)) {
            _ if self.brokers.len() == 1 => Reserve::Many,
            // A batch has waited for all brokers.
            _ if matches!(taking, Taking::InBatch { .. }) => Reserve::Many,
            // The speed includes the record that the application has just answered.
            Some(0 | 1) => Reserve::None,
            Some(speed) if (speed * 2).min(leases_max) < RESERVE_ENOUGH => Reserve::Few,
            Some(_) | None => Reserve::Many,
        };
        let mut ranked: Vec<_> = self
            .partitions
            .iter()
            .map(|(key, owned)| (self.priority.rank(owned.position), owned.last_turn, *key))
            .collect();
        ranked.sort_unstable();
        let mut wake = None;
        for (rank, _, key) in ranked {
            if let Some(until) = self.priority.wait(rank, reserve, now) {
                return NextDelivery::Wait(earliest(wake, Some(until)));
            }
            match self.next_of(key, now, wanted) {
                NextDelivery::Item(item) => {
                    let Some(owned) = self.partitions.get_mut(&key) else {
                        unreachable!("a delivery comes from an owned partition");
                    };
                    let turn = self.priority.delivered(owned.position);
                    if !owned.source.keeps_turn() {
                        owned.last_turn = turn;
                    }
                    return NextDelivery::Item(item);
                }
                NextDelivery::Wait(due) => wake = earliest(wake, due),
                NextDelivery::Ended => {}
            }
        }
        NextDelivery::Wait(wake)
    }
}
