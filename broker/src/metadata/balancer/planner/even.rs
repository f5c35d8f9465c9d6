//! Evens out the load of the brokers, by moving replicas and by choosing preferred leaders.
//!
//! A step takes a weight `w` from one broker to another whose load is lower by `gap`. It is taken
//! only if the length of `gap` in the direction of `w` exceeds that of `w` by a margin. Each step
//! then lowers the sum of the squared loads, so at constant load the steps end, and a step is
//! undone only after the gap has changed by more than the margin.
//!
//! A replica has three weights: 1, its bytes, and the bytes written to it per second. Each is
//! divided by the mean per broker. The first step needs twice the margin of those that follow it,
//! so that the cluster does not come to rest at the threshold.

use quorate_protocol::MoveReason;
use quorate_protocol::internal::split_mix;

use crate::metadata::balancer::planner::model::{PartitionInput, PlannedStep};
use crate::metadata::balancer::planner::round::{
    PlanningRound, RATE_FLOOR, Weight, combine, dot, weigh,
};

/// The margin of the first step, as a fraction of the mean load of a broker.
const START_MARGIN: f64 = 0.05;
/// The margin of the following steps. If they ended at the first one, the smallest change of the
/// load would start them again.
const END_MARGIN: f64 = 0.025;
/// Preferred leaders that change in one round. Each transfer makes the partition's producers wait
/// for a moment.
const LEADERS_PER_ROUND_MAX: usize = 256;

impl PlanningRound<'_> {
    pub(super) fn even_replicas(&mut self) {
        let is_source = |at| self.broker(at).member && self.broker(at).up;
        let pairs = self.pairs(|from, to| is_source(from) && self.accepts(to));
        self.even_out(MoveReason::REPLICAS, pairs, usize::MAX);
    }

    pub(super) fn even_leaders(&mut self) {
        let raw = |partition: &PartitionInput| [1.0, 0.0, partition.written + partition.delivered];
        (self.weights, self.loads) =
            weigh(self.cluster, raw, [f64::MIN_POSITIVE, 1.0, RATE_FLOOR], 1);
        self.return_to_leader_zones();
        // A drained broker keeps its partitions, so that it gets the same ones back.
        let leads = |at| self.broker(at).up && self.broker(at).may_lead;
        let is_outside = |at| self.broker(at).outside_leader_zones;
        let pairs =
            self.pairs(|from, to| leads(from) && leads(to) && is_outside(from) == is_outside(to));
        self.even_out(MoveReason::LEADERS, pairs, 1);
    }

    fn return_to_leader_zones(&mut self) {
        for number in 0..self.cluster.partitions.len() {
            let partition = self
                .unchanged(number)
                .filter(|partition| partition.is_free());
            let Some([from, others @ ..]) =
                partition.map(|partition| partition.replicas.as_slice())
            else {
                continue;
            };
            let is_outside = self.broker(*from).outside_leader_zones;
            let inside = others.iter().copied().filter(|at| {
                let broker = self.broker(*at);
                broker.up && broker.may_lead && !broker.outside_leader_zones
            });
            if is_outside
                && !self.has_enough_transfers()
                && let Some(to) = self.lightest(number, inside)
            {
                self.take(PlannedStep {
                    partition: number,
                    reason: MoveReason::LEADERS,
                    from: *from,
                    to,
                });
            }
        }
    }

    fn has_enough_transfers(&self) -> bool {
        self.limited && self.plan.steps.len() >= LEADERS_PER_ROUND_MAX
    }

    fn pairs(&self, is_possible: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
        let count = self.cluster.brokers.len();
        let all = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to && is_possible(*from, *to))
            .collect()
    }

    /// Takes steps between the pair with the largest gap, as long as there is one. The first
    /// `holders` replicas carry the weight.
    fn even_out(&mut self, reason: MoveReason, mut pairs: Vec<(usize, usize)>, holders: usize) {
        pairs.retain(|pair| self.excess(*pair) > END_MARGIN);
        if pairs.is_empty() {
            return;
        }
        let held = self.free_partitions(holders);
        let starts = |pair: &(usize, usize)| {
            self.excess(*pair) > START_MARGIN
                && (self.best(&held[pair.0], *pair, reason, START_MARGIN)).is_some()
        };
        // A move by hand pins its partition.
        let continues =
            reason == MoveReason::REPLICAS && self.running().any(|partition| !partition.pinned);
        if !continues && !pairs.iter().any(starts) {
            return;
        }
        let mut smallest = END_MARGIN;
        while reason != MoveReason::LEADERS || !self.has_enough_transfers() {
            let excesses = pairs.iter().map(|pair| self.excess(*pair)).enumerate();
            let widest = excesses.max_by(|left, right| left.1.total_cmp(&right.1));
            let Some((position, excess)) = widest.filter(|(_, excess)| *excess > smallest) else {
                return;
            };
            let (from, to) = pairs.swap_remove(position);
            let Some((number, bytes)) = self.best(&held[from], (from, to), reason, END_MARGIN)
            else {
                continue;
            };
            if reason != MoveReason::LEADERS && !self.can_receive(to, bytes) {
                // The moves to this broker will close much smaller gaps too.
                smallest = smallest.max(excess / 2.0);
                pairs.retain(|(_, other)| *other != to);
                continue;
            }
            self.take(PlannedStep {
                partition: number,
                reason,
                from,
                to,
            });
            pairs.push((from, to));
        }
    }

    /// For each broker, the partitions that it could give up.
    fn free_partitions(&self, holders: usize) -> Vec<Vec<usize>> {
        let mut held = vec![Vec::new(); self.cluster.brokers.len()];
        let partitions = self.cluster.partitions.iter().enumerate();
        for (number, partition) in partitions.filter(|(_, partition)| partition.is_free()) {
            for at in partition.replicas.iter().take(holders) {
                held[*at].push(number);
            }
        }
        held
    }

    fn gap(&self, (from, to): (usize, usize)) -> Weight {
        combine(&self.loads[from], &self.loads[to], |from, to| from - to)
    }

    /// The length of the gap, without the components in which the target has more.
    fn excess(&self, pair: (usize, usize)) -> f64 {
        let positive = self.gap(pair).map(|part| part.max(0.0));
        dot(&positive, &positive).sqrt()
    }

    /// The partition whose step lowers the squared loads most, and its bytes.
    fn best(
        &self,
        candidates: &[usize],
        (from, to): (usize, usize),
        reason: MoveReason,
        margin: f64,
    ) -> Option<(usize, u64)> {
        let gap = self.gap((from, to));
        let mut best = None;
        for number in candidates {
            let Some(partition) = self.unchanged(*number) else {
                continue;
            };
            let weight = &self.weights[*number];
            let squared = dot(weight, weight);
            let gain = dot(&gap, weight) - squared;
            // Among equal partitions a hash chooses, so that a topic does not move as a whole.
            let rank = (gain, split_mix((*number as u64) << 16 | to as u64));
            if gain <= margin * squared.sqrt() || best.is_some_and(|(other, _)| rank <= other) {
                continue;
            }
            let is_possible = match reason {
                MoveReason::LEADERS => {
                    partition.replicas.contains(&to) && !partition.recent_leaders.contains(&to)
                }
                _ => {
                    !partition.recent_holders.contains(&to)
                        && self.may_move(partition, from, to, reason)
                }
            };
            if is_possible {
                best = Some((rank, (*number, partition.bytes)));
            }
        }
        best.map(|(_, found)| found)
    }
}
