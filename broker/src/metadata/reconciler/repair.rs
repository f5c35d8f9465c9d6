//! Rebuilds this broker's lost or damaged replicas from their peers. A rebuilt replica has a new
//! replica id, so that it never votes twice under the old id.
//!
//! A rebuild gives up what is still readable in a replica. So the device must have confirmed the
//! damage, and the leader must have read all of its own replica: "in sync" does not mean "intact".
//!
//! # A damaged replica
//!
//! Two replicas may be damaged in different places, so each may have what the other lacks. A
//! damaged replica therefore keeps voting until a majority of the others is in sync too. Leaders
//! learn of the damage from its alarm, which brokers of all versions send. A broker holds one
//! replica of a group at a time, so the group has one voter fewer until the successor has caught
//! up.
//!
//! # A replica that may have lost records
//!
//! With a flush interval, or in memory, a replica confirms entries before they are on disk. After a
//! power cut, it may have confirmed entry 100 and have only 90. It could then vote for a log
//! without acknowledged records, so it is not opened. It cannot rejoin under its replica id either,
//! because Raft never sends again what a follower has confirmed. So it is reported like a damaged
//! replica, and a new one takes its place.
//!
//! That needs a leader with a complete log. If the group has only one replica, or had no leader for
//! ten seconds while a majority of its brokers was up, no complete copy can be identified. The
//! replica is then *released*: it starts with the records that it has, and asks for votes after all
//! others. Its votes say that it may have lost records. If it leads, or if such a vote elected the
//! leader, the leader appends a `DataLoss` record before anything else.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::{GroupId, ReplicaId};

use crate::alarms::AlarmKind;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::safety;
use crate::metadata::reconciler::transfer::ANY_ELIGIBLE;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::PartitionRef;
use crate::partition::{Damage, Partition};

/// Rounds without a leader after which a replica that may have lost records is opened as it is, if
/// a majority of the group's brokers is reachable.
const ROUNDS_TO_ACCEPT_LOSS: u32 = 10;
/// Rounds without a leader after which a stopped replica is opened again. This loses nothing.
const ROUNDS_TO_REOPEN: u32 = 2;
/// Rounds for which the leader must report a damaged new replica as out of sync before it is
/// rebuilt. By then the leader has its alarm, and does not make it a voter.
const ROUNDS_TO_REBUILD_NEW: u32 = 5;
/// Rounds without another read error after which a reopened replica counts as healthy.
const ROUNDS_UNTIL_HEALTHY: u32 = 60;
/// Rounds before a damaged replica gets the leadership again for the readers of the same file.
const ROUNDS_BETWEEN_TRANSFERS: u32 = 60;
/// The obstacle with which every rebuild begins.
const CHECKS_PENDING: &str = "this replica and that of the leader are being checked";

/// The state between two rounds.
#[derive(Debug, Default)]
pub(crate) struct RepairState {
    /// The last logged obstacle of each group, so that it is logged once.
    logged: BTreeMap<GroupId, String>,
    /// Consecutive rounds without a leader.
    leaderless: BTreeMap<GroupId, u32>,
    /// Consecutive rounds with a leader that does not report the replica as in sync.
    out_of_sync: BTreeMap<GroupId, u32>,
    reopened: ReopenedReplicas,
    transfers: ReaderTransfers,
}

/// Recent transfers to damaged replicas, by file and successor, with the rounds that they still
/// count. An alarm names only one file, so no replica may have the one that a reader needs.
#[derive(Debug, Default)]
struct ReaderTransfers(BTreeMap<(String, ReplicaId), u32>);

impl ReaderTransfers {
    fn tried(&self, file: &str) -> BTreeSet<ReplicaId> {
        let same = self.0.keys().filter(|(name, _)| name == file);
        same.map(|(_, successor)| *successor).collect()
    }

    fn note(&mut self, file: String, successor: ReplicaId) {
        self.0.insert((file, successor), ROUNDS_BETWEEN_TRANSFERS);
    }

    fn end_round(&mut self) {
        self.0.retain(|_, rounds| {
            *rounds -= 1;
            *rounds > 0
        });
    }
}

/// Replicas that were reopened after a read error, each with the rounds until it counts as healthy.
#[derive(Debug, Default)]
struct ReopenedReplicas(BTreeMap<ReplicaId, u32>);

impl ReopenedReplicas {
    /// Returns whether to reopen a replica: only if it was not reopened recently.
    fn allow(&mut self, replica: ReplicaId) -> bool {
        !self.0.contains_key(&replica) && self.0.insert(replica, ROUNDS_UNTIL_HEALTHY).is_none()
    }

    fn end_round(&mut self) {
        self.0.retain(|_, rounds| {
            *rounds -= 1;
            *rounds > 0
        });
    }
}

impl ReconcilerContext {
    /// Rebuilds damaged replicas, if the group keeps its majority without them in the meantime.
    pub(crate) async fn repair(&self, repairs: &mut RepairState) {
        // The alarms of partitions are not kept there, so this one is about group 0.
        if self.own_state.has_alarm(AlarmKind::ReplicaDamaged) {
            self.transfer_metadata_leadership(&ANY_ELIGIBLE).await;
        }
        let damaged = self.registry.damaged();
        let RepairState {
            logged,
            leaderless,
            out_of_sync,
            reopened,
            transfers,
        } = repairs;
        logged.retain(|group, _| damaged.iter().any(|damage| damage.group == *group));
        leaderless.retain(|group, _| damaged.iter().any(|damage| damage.group == *group));
        let counted = std::mem::take(out_of_sync);
        reopened.end_round();
        transfers.end_round();
        for damage in damaged {
            self.registry.check_suspicion(damage.group);
            if damage.unread && self.reopen_after_read_error(&damage, reopened) {
                continue;
            }
            if damage.forgetful || damage.ended {
                self.reopen_without_leader(&damage, leaderless);
            }
            let group = damage.group;
            let led = self
                .registry
                .by_group(group)
                .filter(Partition::is_ready_leader);
            let mut rounds = 0;
            if self.is_led_without_own_replica(group) {
                rounds = counted
                    .get(&group)
                    .map_or(1, |before| before.saturating_add(1));
                out_of_sync.insert(group, rounds);
            }
            let obstacle = match led {
                Some(partition) => self.transfer_damaged(&partition, transfers).await,
                // The metadata does not say whether a new replica votes already, and a group of two
                // would never have a majority again without it.
                None if self.is_arriving(&damage) && rounds < ROUNDS_TO_REBUILD_NEW => {
                    (rounds == 0).then(|| "a move adds it, and may need its vote".to_owned())
                }
                None => self.request_rebuild(&damage).await,
            };
            let Some(obstacle) = obstacle else {
                continue;
            };
            if logged.get(&group) != Some(&obstacle) {
                let Damage { label, why, .. } = damage;
                if obstacle == CHECKS_PENDING {
                    tracing::info!(
                        partition = label,
                        why,
                        "checking the replicas before a rebuild"
                    );
                } else {
                    tracing::error!(
                        partition = label,
                        why,
                        obstacle,
                        "cannot rebuild the damaged replica yet; will retry"
                    );
                }
                logged.insert(group, obstacle);
            }
        }
    }

    /// Reopens a replica after its first read error. Such errors are often temporary, and the
    /// replica may be complete.
    fn reopen_after_read_error(&self, damage: &Damage, reopened: &mut ReopenedReplicas) -> bool {
        let replica = damage.replica;
        let partition = &damage.label;
        let why = &damage.why;
        if reopened.allow(replica) {
            tracing::warn!(partition, why, "read error: reopening the replica");
            self.registry.request_reopen(replica);
        }
        self.registry.reopen_requested(replica)
    }

    /// Reopens a replica if its group has no leader for too long. When too many replicas have lost
    /// records or stopped, the remaining records are all there is.
    fn reopen_without_leader(&self, damage: &Damage, leaderless: &mut BTreeMap<GroupId, u32>) {
        let group = damage.group;
        let rounds = leaderless.entry(group).or_default();
        if self.liveness.leader_of(group).is_some() || !self.has_majority(damage) {
            *rounds = 0;
            return;
        }
        *rounds = rounds.saturating_add(1);
        let partition = &damage.label;
        let why = &damage.why;
        if damage.ended && *rounds == ROUNDS_TO_REOPEN {
            tracing::warn!(partition, why, "no leader: reopening the stopped replica");
            self.registry.request_reopen(damage.replica);
        }
        if damage.forgetful && *rounds == ROUNDS_TO_ACCEPT_LOSS {
            tracing::warn!(
                partition,
                why,
                "no leader for 10 s: opening the replica as it is, recent records may be lost"
            );
            self.registry.accept_loss(damage.replica);
        }
    }

    /// Whether a majority of the group's brokers is reachable, this one included.
    fn has_majority(&self, damage: &Damage) -> bool {
        let topology = self.topology();
        let up = self.liveness.up();
        let partition = partition_of_damage(damage);
        topology.assignment(partition).is_some_and(|assignment| {
            let replicas = &assignment.replicas;
            let reachable = replicas.iter().filter(|held| up.contains(&held.broker));
            reachable.count() > replicas.len() / 2
        })
    }

    fn is_arriving(&self, damage: &Damage) -> bool {
        let topology = self.topology();
        let assignment = topology.assignment(partition_of_damage(damage));
        assignment.is_some_and(|one| one.arriving().any(|held| held.replica == damage.replica))
    }

    /// Whether a reachable leader has reported the group, and not this broker as in sync. A learner
    /// is never in sync.
    fn is_led_without_own_replica(&self, group: GroupId) -> bool {
        let report = self.liveness.leaders.report(group);
        let up = self.liveness.up();
        report.is_reported
            && report.leader.is_some_and(|leader| up.contains(&leader))
            && report.in_sync().all(|broker| broker != self.own_id())
    }

    /// A damaged replica must not lead. The next round rebuilds it. Returns what prevents the
    /// transfer, if anything.
    async fn transfer_damaged(
        &self,
        partition: &Partition,
        transfers: &mut ReaderTransfers,
    ) -> Option<String> {
        let spec = partition.spec();
        let members = partition.members();
        let inspection = partition.inspect().await?;
        // Publishers would wait while such a replica catches up, which the damage may prevent.
        let behind = inspection
            .progress
            .iter()
            .filter(|one| one.matched < inspection.commit);
        let behind: BTreeSet<_> = behind.map(|one| one.replica).collect();
        let successors = self.successors(&ANY_ELIGIBLE);
        let next = successors.choose(&spec.label(), &members, spec.replica, &inspection, &behind);
        // Without an intact replica, one that is damaged elsewhere can serve a reader that waits.
        let next = next.or_else(|| {
            let file = partition.health().take_wanted_file()?;
            let others = successors.with_damaged(self.liveness.replicas_damaged_in(&file));
            let unfit = &behind | &transfers.tried(&file);
            let next = others.choose(&spec.label(), &members, spec.replica, &inspection, &unfit)?;
            transfers.note(file, next);
            Some(next)
        });
        partition.health().set_has_successor(next.is_some());
        let Some(next) = next else {
            return Some("this replica leads, and no other replica can take over".to_owned());
        };
        partition.transfer(next);
        None
    }

    /// Why the partition may still need what is intact in a damaged replica, if it may: another one
    /// may be damaged in another place, and the third lack the records of both places.
    fn why_needed(&self, damage: &Damage) -> Option<&'static str> {
        let topology = self.topology();
        let replicas = &topology.assignment(partition_of_damage(damage))?.replicas;
        // A replica that is only being added has no record that the others lack.
        replicas
            .iter()
            .find(|held| held.replica == damage.replica)?;
        let report = self.liveness.leaders.report(damage.group);
        let others = report.in_sync().filter(|broker| *broker != self.own_id());
        if !report.is_reported || others.count() <= replicas.len() / 2 {
            return Some("too few of the other replicas are in sync");
        }
        let damaged = self.liveness.damaged_replicas();
        let is_damaged = damaged.contains(&damage.label, report.leader?);
        is_damaged.then_some("the replica that leads is damaged too")
    }

    /// Whether the damage is confirmed, and the leader's replica is proved to be better.
    async fn has_better_copy(&self, damage: &Damage) -> bool {
        let running = self
            .registry
            .by_group(damage.group)
            .filter(|_| !damage.ended);
        if running.is_some_and(|running| !running.health().is_damage_confirmed()) {
            return false;
        }
        // Neither of these may vote or serve while another replica leads.
        if damage.forgetful || self.is_arriving(damage) {
            return true;
        }
        let topology = self.topology();
        let leader = self.liveness.leader_of(damage.group);
        let assignment = topology.assignment(partition_of_damage(damage));
        let Some(source) = assignment.and_then(|one| one.replica_on(leader?)) else {
            return false;
        };
        self.is_proved(source.broker, damage.group, source.replica)
            .await
    }

    /// Returns what prevents the rebuild, if anything.
    async fn request_rebuild(&self, damage: &Damage) -> Option<String> {
        let group = damage.group;
        let replica = damage.replica;
        let up = self.liveness.up();
        let leader = self.liveness.leader_of(group);
        if !leader.is_some_and(|leader| leader != self.own_id() && up.contains(&leader)) {
            return Some("the other replicas have no reachable leader".to_owned());
        }
        let partition = partition_of_damage(damage);
        let command = PlanCommand::RebuildReplica { partition, replica };
        if let Err(refused) = safety::check(&self.topology(), &command, &up) {
            return Some(refused.detail);
        }
        if let Some(why) = self.why_needed(damage) {
            return Some(why.to_owned());
        }
        if !self.has_better_copy(damage).await {
            return Some(CHECKS_PENDING.to_owned());
        }
        let partition = &damage.label;
        let why = &damage.why;
        match self.proposer.propose(&Command::Plan(command)).await {
            Ok(_) => {
                tracing::warn!(
                    partition,
                    why,
                    "rebuilding the damaged replica from its peers"
                );
                None
            }
            Err(error) => Some(error.detail),
        }
    }
}

const fn partition_of_damage(damage: &Damage) -> PartitionRef {
    PartitionRef {
        topic: damage.topic,
        id: damage.partition,
        group: damage.group,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_is_tried_once_a_minute_for_each_file() {
        let mut transfers = ReaderTransfers::default();
        let successor = ReplicaId::new(1);
        transfers.note("2.seg".to_owned(), successor);
        assert!(transfers.tried("9.seg").is_empty());
        for _ in 0..ROUNDS_BETWEEN_TRANSFERS {
            assert!(transfers.tried("2.seg").contains(&successor));
            transfers.end_round();
        }
        assert!(transfers.tried("2.seg").is_empty());
    }

    #[test]
    fn replica_is_reopened_once_per_healthy_minute() {
        let mut reopened = ReopenedReplicas::default();
        let replica = ReplicaId::new(1);
        assert!(reopened.allow(replica));
        for _ in 1..ROUNDS_UNTIL_HEALTHY {
            reopened.end_round();
            assert!(!reopened.allow(replica), "it must be rebuilt");
        }
        reopened.end_round();
        assert!(reopened.allow(replica));
    }
}
