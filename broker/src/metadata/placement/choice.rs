//! Replica placement: chooses the brokers for new replicas, and their preferred leaders.
//!
//! Deterministic, because every broker runs it when it applies the command. For the same reason,
//! the result for a command that a released version may have logged must never change.
//!
//! From feature level 3 on, the command carries what its proposer knows: which brokers are down,
//! low on disk space or unfit to lead. A command without that is placed by the rule of version 0.2.
//!
//! The last replica of an assignment has the first election window, and so usually succeeds the
//! preferred leader. That is why the last replicas of each preferred leader are spread over the
//! other brokers.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::internal::split_mix;
use quorate_protocol::{BrokerId, GroupId};

use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::placement::replica_counts::ReplicaCounts;
use crate::metadata::state::topology::{AssignedReplica, Assignment, Topology};
use crate::metadata::zones::state::ZoneLayout;

/// The order in which brokers get replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Fit,
    LowDisk,
    Down,
}

/// A count within one topic and within the cluster. The topic's count is compared first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    topic: usize,
    cluster: usize,
}

/// A broker that can take replicas.
#[derive(Debug, Clone, Copy)]
struct BrokerLoad {
    fitness: Fitness,
    may_lead: bool,
    replicas: Share,
    /// The partitions of which it is the preferred leader.
    leads: Share,
}

/// Places the partitions of one command.
#[derive(Debug)]
pub(in crate::metadata) struct Placement {
    /// Whether the rule of feature level 3 applies. The earlier rule takes the brokers with the
    /// fewest replicas, then the lowest ids, and spreads preferred leaders over the partitions of
    /// one command only.
    spreads: bool,
    candidates: BTreeMap<BrokerId, BrokerLoad>,
    /// `None` if no broker has a zone.
    zones: Option<ZoneLayout>,
    /// The number of partitions by their first and their last replica. The last one is elected when
    /// the first one fails.
    successions: BTreeMap<(BrokerId, BrokerId), usize>,
}

impl Placement {
    /// A placement on `brokers`. Without `conditions`, the earlier rule applies.
    pub(in crate::metadata) fn new(
        topology: &Topology,
        counts: &ReplicaCounts,
        brokers: BTreeSet<BrokerId>,
        conditions: Option<&BrokerConditions>,
    ) -> Self {
        let none = BrokerConditions::default();
        let known = conditions.unwrap_or(&none);
        let zones = (!topology.zones.is_empty())
            .then(|| topology.zone_layout_of(|id| brokers.contains(&id)));
        let candidates = brokers.into_iter().map(|id| {
            let broker = topology
                .brokers
                .get(&id)
                .expect("the candidates are chosen from the members");
            let fitness = match (known.down.contains(&id), known.low_disk.contains(&id)) {
                (true, _) => Fitness::Down,
                (false, true) => Fitness::LowDisk,
                (false, false) => Fitness::Fit,
            };
            let share = |counts: &BTreeMap<BrokerId, usize>| Share {
                topic: 0,
                cluster: counts.get(&id).copied().unwrap_or(0),
            };
            let candidate = BrokerLoad {
                fitness,
                may_lead: !broker.draining && !known.unfit_to_lead.contains(&id),
                replicas: share(&counts.replicas),
                leads: share(&counts.leads),
            };
            (id, candidate)
        });
        Self {
            spreads: conditions.is_some(),
            candidates: candidates.collect(),
            zones,
            successions: counts.successions.clone(),
        }
    }

    /// Whether the rule of feature level 3 applies.
    pub(in crate::metadata) const fn spreads(&self) -> bool {
        self.spreads
    }

    /// The number of brokers that can take replicas.
    pub(in crate::metadata) fn brokers(&self) -> usize {
        self.candidates.len()
    }

    /// Continues with the topic that has these partitions.
    pub(in crate::metadata) fn begin_topic(&mut self, partitions: &[Assignment]) {
        for candidate in self.candidates.values_mut() {
            candidate.replicas.topic = 0;
            candidate.leads.topic = 0;
        }
        for assignment in partitions.iter().filter(|_| self.spreads) {
            for (rank, held) in assignment.planned().iter().enumerate() {
                if let Some(candidate) = self.candidates.get_mut(&held.broker) {
                    candidate.replicas.topic += 1;
                    candidate.leads.topic += usize::from(rank == 0);
                }
            }
        }
    }

    /// Returns the brokers of a partition that has the replicas `now`, the preferred leader first.
    ///
    /// Each of `slots` has a broker that stays, or gets one that is not `excluded`. The preferred
    /// leader is chosen among all of them if the first slot is empty. Returns `None` if there are
    /// too few brokers.
    pub(in crate::metadata) fn place(
        &mut self,
        group: GroupId,
        now: &[AssignedReplica],
        slots: &[Option<BrokerId>],
        excluded: &BTreeSet<BrokerId>,
    ) -> Option<Vec<BrokerId>> {
        let now = brokers_in(now);
        self.count(&now, -1);
        let up_wanted = match now.len() {
            0 => slots.len() / 2 + 1,
            more if more > slots.len() => slots.len(),
            _ => 0,
        };
        let mut placed = self.fill(group, slots, excluded, up_wanted);
        if let (Some(brokers), Some(None)) = (&mut placed, slots.first()) {
            self.order(group, brokers, now.is_empty());
        }
        self.count(placed.as_ref().unwrap_or(&now), 1);
        placed
    }

    /// The zone rule goes before all else, once `up_wanted` replicas are on brokers that are up. A
    /// new partition needs a majority of such replicas to work at all, and one that shrinks gives
    /// up the others first.
    fn fill(
        &self,
        group: GroupId,
        slots: &[Option<BrokerId>],
        excluded: &BTreeSet<BrokerId>,
        up_wanted: usize,
    ) -> Option<Vec<BrokerId>> {
        let zones = self.zones.as_ref();
        let zones = zones.map(|zones| (zones, zones.allowed(slots.len())));
        let mut taken: Vec<_> = slots.iter().flatten().copied().collect();
        let can_lead = |id: &BrokerId| {
            let candidate = self.candidates.get(id);
            candidate.is_some_and(|load| load.may_lead && load.fitness != Fitness::Down)
        };
        let is_up = |id: &BrokerId| {
            let candidate = self.candidates.get(id);
            candidate.is_some_and(|load| load.fitness != Fitness::Down)
        };
        let mut fill = |slot: &Option<BrokerId>| {
            if slot.is_some() {
                return *slot;
            }
            let needs_leader = !taken.iter().any(can_lead);
            let needs_up = taken.iter().filter(|id| is_up(id)).count() < up_wanted;
            let free = self
                .candidates
                .iter()
                .filter(|(id, _)| !taken.contains(id) && !excluded.contains(id));
            let (id, _) = if self.spreads {
                free.min_by_key(|(id, load)| {
                    let down = load.fitness == Fitness::Down;
                    let cannot_lead = needs_leader && !load.may_lead;
                    let leads = needs_leader.then_some(load.leads);
                    let tie_breaker = tie_breaker(group, **id, 0);
                    let above_limit = zones.map_or(0, |(zones, allowed)| {
                        (zones.share(**id, &taken) + 1).saturating_sub(allowed)
                    });
                    (
                        down && needs_up,
                        above_limit,
                        down,
                        cannot_lead,
                        load.fitness,
                        load.replicas,
                        leads,
                        tie_breaker,
                    )
                })
            } else {
                free.min_by_key(|(id, load)| (load.replicas.cluster, **id))
            }?;
            taken.push(*id);
            Some(*id)
        };
        slots.iter().map(&mut fill).collect()
    }

    /// Puts the preferred leader first. In a new partition, the replica that follows it least often
    /// comes last. The replicas of an existing one keep their positions as far as possible, because
    /// these decide their election windows.
    fn order(&self, group: GroupId, brokers: &mut [BrokerId], is_new: bool) {
        let candidate = |id: &BrokerId| self.candidates.get(id);
        if !self.spreads {
            if is_new {
                brokers.sort_by_key(|id| (candidate(id).map(|load| load.leads.topic), *id));
            }
            return;
        }
        let leader = brokers.iter().enumerate().filter_map(|(at, id)| {
            let one = candidate(id)?;
            let down = one.fitness == Fitness::Down;
            Some((
                (down, !one.may_lead, one.leads, tie_breaker(group, *id, 1)),
                at,
            ))
        });
        if let Some((_, at)) = leader.min() {
            brokers.swap(0, at);
        }
        if let (true, [leader, followers @ ..]) = (is_new, brokers) {
            followers.sort_by_key(|id| {
                let followed = self.successions.get(&(*leader, *id)).copied();
                std::cmp::Reverse((followed.unwrap_or(0), tie_breaker(group, *id, 2)))
            });
        }
    }

    /// Adds a partition to the counts, or subtracts it.
    fn count(&mut self, brokers: &[BrokerId], change: isize) {
        let add = |number: &mut usize| *number = number.saturating_add_signed(change);
        for (rank, id) in brokers.iter().enumerate() {
            // A broker that is being removed has replicas, but is no candidate.
            let Some(candidate) = self.candidates.get_mut(id) else {
                continue;
            };
            let leads = (rank == 0).then_some(&mut candidate.leads);
            for share in leads.into_iter().chain([&mut candidate.replicas]) {
                add(&mut share.topic);
                add(&mut share.cluster);
            }
        }
        if let [first, .., last] = brokers {
            add(self.successions.entry((*first, *last)).or_default());
        }
    }
}

fn brokers_in(replicas: &[AssignedReplica]) -> Vec<BrokerId> {
    replicas.iter().map(|held| held.broker).collect()
}

/// A deterministic tie-breaker between equal brokers, different for each Raft group and each
/// `purpose`.
fn tie_breaker(group: GroupId, broker: BrokerId, purpose: u8) -> u64 {
    split_mix(u64::from(group.get()) << 24 | u64::from(broker.get()) << 8 | u64::from(purpose))
}
