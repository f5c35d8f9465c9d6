//! Broker liveness: which brokers are reachable and eligible to lead, and which voter should lead
//! next.

use std::collections::BTreeSet;

use quorate_protocol::{Alarm, BrokerId, GroupId, ReplicaId};

use crate::alarms::AlarmKind;
use crate::metadata::quorum::directory::BrokerDirectory;
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::state::topology::Topology;
use crate::partition::Members;
use crate::peers::Reach;
use crate::replication::Inspection;

/// The other brokers as seen through connections and reports. This may be out of date: safety never
/// depends on it.
#[derive(Debug, Clone)]
pub(crate) struct Liveness {
    pub(crate) directory: BrokerDirectory,
    pub(crate) leaders: Leaders,
}

/// Which of the other brokers refuse this one as a non-member. One that has just started may not
/// know of it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MembershipDenial {
    /// None, or at least one broker accepts it.
    None,
    /// Some, and none is connected.
    Some,
    /// More than half, and none is connected.
    Most,
}

/// The alarms that a broker can report at once.
const ALARMS_MAX: usize = 64;
/// What the alarm about a damaged replica of group 0 has in place of a partition.
pub(crate) const METADATA_LABEL: &str = "the metadata";

/// The damaged replicas of other brokers. They are known from the alarms, which brokers of all
/// versions send: the text of each begins with the label of its partition.
#[derive(Debug)]
pub(crate) struct DamagedReplicas {
    known: BTreeSet<(String, BrokerId)>,
    /// The brokers with more damaged replicas than their alarms may name.
    incomplete: BTreeSet<BrokerId>,
}

impl DamagedReplicas {
    fn new(alarms: &[Alarm]) -> Self {
        let damages = alarms
            .iter()
            .filter(|alarm| AlarmKind::ReplicaDamaged.matches(alarm));
        let known: BTreeSet<_> = damages
            .filter_map(|alarm| {
                let broker = alarm.broker?;
                let text = alarm.text.as_str();
                let text = text
                    .strip_prefix(&format!("broker {broker}: "))
                    .unwrap_or(text);
                Some((text.split_once(": ")?.0.to_owned(), broker))
            })
            .collect();
        let mut incomplete: BTreeSet<_> = known.iter().map(|(_, broker)| *broker).collect();
        incomplete.retain(|broker| {
            let own = alarms.iter().filter(|alarm| alarm.broker == Some(*broker));
            own.count() >= ALARMS_MAX
        });
        Self { known, incomplete }
    }

    pub(crate) fn contains(&self, label: &str, broker: BrokerId) -> bool {
        self.known.contains(&(label.to_owned(), broker))
    }

    /// As [`Self::contains`], but also if the broker may have left the replica out.
    pub(crate) fn may_contain(&self, label: &str, broker: BrokerId) -> bool {
        self.incomplete.contains(&broker) || self.contains(label, broker)
    }

    /// The damaged ones among the replicas of a group.
    pub(crate) fn among(&self, label: &str, members: &Members) -> BTreeSet<ReplicaId> {
        let holders = members.holders();
        let damaged = holders.filter(|(_, broker)| self.contains(label, *broker));
        damaged.map(|(replica, _)| replica).collect()
    }
}

impl Liveness {
    /// The connected brokers, this one included.
    pub(crate) fn up(&self) -> BTreeSet<BrokerId> {
        let mut up = BTreeSet::from([self.directory.own_id]);
        if let Some(peers) = &self.directory.peers {
            let states = peers.states();
            let states = states.borrow();
            let reached = states.iter().filter(|(_, peer)| peer.state == Reach::Up);
            up.extend(reached.map(|(id, _)| *id));
        }
        up
    }

    /// The other brokers whose disk does not respond.
    pub(crate) fn stalled(&self) -> BTreeSet<BrokerId> {
        self.with_alarm(AlarmKind::DiskStalled)
    }

    /// The other brokers that have raised an alarm about themselves.
    pub(super) fn with_alarm(&self, kind: AlarmKind) -> BTreeSet<BrokerId> {
        let alarms = self.leaders.alarms_of(|_| true).into_iter();
        let raised = alarms.filter(|alarm| kind.matches(alarm));
        raised.filter_map(|alarm| alarm.broker).collect()
    }

    /// The replicas that the other brokers have reported as damaged.
    pub(crate) fn damaged_replicas(&self) -> DamagedReplicas {
        DamagedReplicas::new(&self.leaders.alarms_of(|_| true))
    }

    /// The damaged replicas whose alarms name this file. Replicas give a segment the same name.
    pub(crate) fn replicas_damaged_in(&self, file: &str) -> DamagedReplicas {
        let mut alarms = self.leaders.alarms_of(|_| true);
        alarms.retain(|alarm| alarm.text.as_str().contains(file));
        DamagedReplicas::new(&alarms)
    }

    /// Which brokers refuse this one as a non-member, if none is connected.
    pub(crate) fn denial(&self) -> MembershipDenial {
        let Some(peers) = &self.directory.peers else {
            return MembershipDenial::None;
        };
        let states = peers.states();
        let states = states.borrow();
        let refusing = states
            .values()
            .filter(|peer| peer.denies_membership)
            .count();
        if refusing == 0 || states.values().any(|peer| peer.state == Reach::Up) {
            MembershipDenial::None
        } else if refusing * 2 > states.len() {
            MembershipDenial::Most
        } else {
            MembershipDenial::Some
        }
    }

    /// The leader of a group, if known.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<BrokerId> {
        let known = self.leaders.leader_of(group);
        known.map(|(leader, _)| leader)
    }
}

/// The brokers that could lead if their metadata were current: they are up, are not about to stop,
/// and their disk responds.
pub(crate) fn working_brokers(topology: &Topology, liveness: &Liveness) -> BTreeSet<BrokerId> {
    let reports = liveness.leaders.broker_reports();
    let mut working = &liveness.up() - &liveness.stalled();
    working.retain(|id| {
        let is_draining = reports.get(id).is_some_and(|report| report.draining);
        topology
            .brokers
            .get(id)
            .is_some_and(|broker| broker.may_lead() && !is_draining)
    });
    working
}

/// The brokers that can be made leaders now.
pub(crate) fn eligible_leaders(topology: &Topology, liveness: &Liveness) -> BTreeSet<BrokerId> {
    let reports = liveness.leaders.broker_reports();
    let mut eligible = working_brokers(topology, liveness);
    eligible.retain(|id| reports.get(id).is_none_or(|report| !report.catching_up));
    eligible
}

/// Those of them that are not in a crash loop. Each crash of a leader costs its clients an
/// election.
pub(crate) fn steady_leaders(topology: &Topology, liveness: &Liveness) -> BTreeSet<BrokerId> {
    &eligible_leaders(topology, liveness) - &liveness.with_alarm(AlarmKind::CrashLoop)
}

/// Those of them whose disk is not slow either.
pub(crate) fn fast_leaders(topology: &Topology, liveness: &Liveness) -> BTreeSet<BrokerId> {
    &steady_leaders(topology, liveness) - &liveness.with_alarm(AlarmKind::DiskSlow)
}

/// The eligible voter with the most entries; ties go to the most preferred.
pub(crate) fn successor(
    inspection: &Inspection,
    own: ReplicaId,
    members: &Members,
    eligible: &BTreeSet<BrokerId>,
    tried: &BTreeSet<ReplicaId>,
) -> Option<ReplicaId> {
    let candidates = members.holders().filter(|(replica, broker)| {
        *replica != own
            && inspection.membership.voters.contains(replica)
            && eligible.contains(broker)
            && !tried.contains(replica)
    });
    let reached = candidates.filter_map(|(replica, _)| {
        let mut progress = inspection.progress.iter();
        let known = progress.find(|member| member.replica == replica)?;
        (known.active && !known.snapshot).then_some((known.matched, replica))
    });
    // `max_by_key` returns the last of equal elements, so the order of preference is reversed.
    let reached: Vec<_> = reached.collect();
    let best = reached.iter().rev().max_by_key(|(matched, _)| *matched);
    best.map(|(_, replica)| *replica)
}

/// Whether the other voters can elect a leader without this replica's vote.
pub(crate) fn others_can_elect(
    inspection: &Inspection,
    own: ReplicaId,
    members: &Members,
    working: &BTreeSet<BrokerId>,
) -> bool {
    let voters = &inspection.membership.voters;
    let others = inspection.progress.iter().filter(|member| {
        let broker = members.broker_of(member.replica);
        member.replica != own
            && member.active
            && voters.contains(&member.replica)
            && broker.is_some_and(|broker| working.contains(&broker))
    });
    others.count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{LogIndex, Term};

    use super::*;
    use crate::replication::{MemberProgress, Membership, RaftRole};

    fn choose(matched: &[(u64, bool)], eligible: &[u16], tried: &[u64]) -> Option<u64> {
        let ids: Vec<_> = (1..).take(matched.len()).collect();
        let replicas: Vec<_> = ids.iter().copied().map(ReplicaId::new).collect();
        let progress = replicas
            .iter()
            .zip(matched)
            .map(|(replica, (matched, active))| MemberProgress {
                replica: *replica,
                matched: LogIndex::new(*matched),
                active: *active,
                snapshot: false,
            });
        let inspection = Inspection {
            role: RaftRole::Leader,
            term: Term::new(2),
            ready: true,
            last: LogIndex::new(100),
            commit: LogIndex::new(90),
            applied: LogIndex::new(90),
            membership: Membership::of(&replicas),
            progress: progress.collect(),
        };
        let holders = (1u16..).map(BrokerId::new).zip(replicas.iter().copied());
        let chosen = successor(
            &inspection,
            ReplicaId::new(1),
            &Members::new(holders.collect()),
            &eligible.iter().copied().map(BrokerId::new).collect(),
            &tried.iter().copied().map(ReplicaId::new).collect(),
        );
        chosen.map(ReplicaId::get)
    }

    #[test]
    fn damaged_replicas_are_known_from_alarms() {
        let broker = BrokerId::new(2);
        let damaged = |count: usize| {
            let text = |number| format!("orders/{number}: cannot read g/1: error");
            let alarm = |number| AlarmKind::ReplicaDamaged.of_broker(broker, &text(number));
            DamagedReplicas::new(&Vec::from_iter((0..count).map(alarm)))
        };
        let few = damaged(ALARMS_MAX - 1);
        assert!(few.contains("orders/1", broker));
        assert!(!few.contains("orders/1", BrokerId::new(3)));
        assert!(!few.may_contain("orders/100", broker));
        let many = damaged(ALARMS_MAX);
        assert!(many.may_contain("orders/100", broker) && !many.contains("orders/100", broker));
    }

    #[test]
    fn most_advanced_eligible_voter_is_the_successor() {
        let three = [(100, true), (80, true), (90, true)];
        assert_eq!(choose(&three, &[1, 2, 3], &[]), Some(3));
        assert_eq!(choose(&three, &[1, 2], &[]), Some(2));
        assert_eq!(choose(&three, &[1, 2, 3], &[3]), Some(2));
        assert_eq!(
            choose(&[(100, true), (80, true), (90, false)], &[1, 2, 3], &[]),
            Some(2)
        );
        let equal = [(100, true), (90, true), (90, true)];
        assert_eq!(
            choose(&equal, &[1, 2, 3], &[]),
            Some(2),
            "the more preferred"
        );
        assert_eq!(choose(&[(100, true)], &[1], &[]), None);
    }
}
