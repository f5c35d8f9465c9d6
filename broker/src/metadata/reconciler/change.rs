//! Validates the cluster changes that administrators request, proposes them to group 0, and
//! describes their effect.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Body, BrokerId, ClusterChange, ClusterChangeKind, ClusterChanged, ErrorCode, GroupId, Op,
    PeerTransfer, Text, TopicName,
};

use crate::metadata::error::MetadataError;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::safety;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::Command;
use crate::metadata::state::history::HistoryEntry;
use crate::metadata::state::plan_command::PlanCommand;
use crate::metadata::state::topology::{Assignment, PartitionRef, Topology};

/// The longest name of a broker.
const NAME_BYTES_MAX: usize = 128;
/// How long a request waits for a leadership transfer, which continues without it.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a request waits for partitions to elect their leaders.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(2);

impl ReconcilerContext {
    /// Makes a change, and records it in the history. A dry run only describes its effect.
    pub(crate) async fn change_cluster(
        &self,
        change: &ClusterChange,
        entry: Option<&HistoryEntry>,
    ) -> Result<ClusterChanged, MetadataError> {
        let before = self.topology();
        if change.kind == ClusterChangeKind::REMOVE && !before.brokers.contains_key(&change.broker)
        {
            let id = change.broker;
            return Ok(reply(false, &format!("broker {id} is not a member")));
        }
        let command = command_of(change, &before)?;
        let up = self.liveness.up();
        safety::check(&before, &command, &up)?;
        if let (PlanCommand::MovePartition { partition, to }, ClusterChangeKind::MOVE) =
            (&command, change.kind)
        {
            before.check_zones_of_move(*partition, to)?;
        }
        let mut plan = Command::Plan(command.clone());
        match command {
            PlanCommand::ReplaceBroker { id } => self.check_leaders(id).await?,
            PlanCommand::RemoveBroker { .. } => plan = self.placed(plan),
            _ => {}
        }
        // All brokers apply a command in the same way, so the result is known in advance.
        let (before, after) = self.simulate(plan.clone())?;
        let mut effect = describe_effect(&command, &before, &after);
        if let PlanCommand::RemoveBroker { .. } = command {
            let [old, new] = [&before, &after].map(|all| all.assignments().map(|(_, one)| one));
            effect
                .extend(safety::waits_for_brokers(old, new, &up).map(|waits| format!("; {waits}")));
        }
        let changed = before.epoch != after.epoch;
        if change.dry_run {
            return Ok(reply(changed, &effect));
        }
        if changed {
            self.proposer.propose(&plan.noted(entry)).await?;
        }
        if let PlanCommand::PreferLeader { partition, broker } = command {
            self.request_transfer(partition.group, broker).await;
        }
        Ok(reply(changed, &effect))
    }

    /// The topology now, and after a command.
    pub(crate) fn simulate(
        &self,
        command: Command,
    ) -> Result<(Arc<Topology>, Arc<Topology>), MetadataError> {
        let mut state: State = self.applied.state.read().clone();
        let before = Arc::clone(&state.topology);
        state.apply(command)?;
        Ok((before, state.topology))
    }

    /// Checks that the partitions of a broker have leaders without it. Waits for the elections, if it has just failed.
    async fn check_leaders(&self, id: BrokerId) -> Result<(), MetadataError> {
        let is_led = |group| self.liveness.leader_of(group).is_some();
        let check = || safety::check_leaders(&self.topology(), id, is_led);
        let mut leaders = self.liveness.leaders.changed();
        let led = leaders.wait_for(|_| check().is_ok());
        match tokio::time::timeout(ELECTION_TIME_MAX, led).await {
            Ok(Ok(_)) => Ok(()),
            _ => check(),
        }
    }

    /// Asks the leader of a group to transfer its leadership to a broker. If that fails, the
    /// reconciler does it a few seconds later.
    async fn request_transfer(&self, group: GroupId, to: BrokerId) {
        let directory = self.proposer.directory();
        match self.liveness.leader_of(group) {
            Some(leader) if leader == directory.own_id => {
                let partition = self.registry.by_group(group);
                let Some(partition) = partition.filter(|_| to != directory.own_id) else {
                    return;
                };
                let members = partition.members();
                let successor = members.holders().find(|(_, holder)| *holder == to);
                if let Some((replica, _)) = successor {
                    partition.transfer(replica);
                }
            }
            Some(leader) if leader != to => {
                let body = PeerTransfer { group, to }.to_bytes();
                let asked = directory.request(leader, Op::PEER_TRANSFER, body, TRANSFER_TIME_MAX);
                if let Err(error) = asked.await {
                    tracing::debug!(%group, detail = error.detail, "could not request the leadership transfer; the reconciler will do it");
                }
            }
            _ => {}
        }
    }
}

fn command_of(change: &ClusterChange, topology: &Topology) -> Result<PlanCommand, MetadataError> {
    let id = change.broker;
    Ok(match change.kind {
        ClusterChangeKind::ADD => add_command(change)?,
        ClusterChangeKind::REMOVE => PlanCommand::RemoveBroker { id },
        ClusterChangeKind::REPLACE => PlanCommand::ReplaceBroker { id },
        ClusterChangeKind::DRAIN => PlanCommand::DrainBroker { id, draining: true },
        ClusterChangeKind::UNDRAIN => PlanCommand::DrainBroker {
            id,
            draining: false,
        },
        ClusterChangeKind::TRANSFER => PlanCommand::PreferLeader {
            partition: partition_named(change, topology)?,
            broker: id,
        },
        ClusterChangeKind::MOVE | ClusterChangeKind::FORCED_MOVE => PlanCommand::MovePartition {
            partition: partition_named(change, topology)?,
            to: change.replicas.iter().copied().collect(),
        },
        kind => {
            let detail = format!("this broker does not support cluster changes of kind {kind:?}");
            return Err(MetadataError::invalid(detail));
        }
    })
}

fn add_command(change: &ClusterChange) -> Result<PlanCommand, MetadataError> {
    let id = change.broker;
    let name = change.name.as_str();
    let well_formed = name.len() <= NAME_BYTES_MAX
        && name.bytes().all(
            |byte| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_' | b'-'),
        );
    if id.get() == 0 || name.is_empty() || !well_formed {
        return Err(MetadataError::invalid(format!(
            "broker {id} with the name {name:?}: the number must be 1 to 65535, the name that of \
             the broker's certificate"
        )));
    }
    let address = change.address.as_str();
    let port = address
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse::<u16>()));
    if !matches!(port, Some((host, Ok(1..))) if quorate_certs::is_host(host)) {
        return Err(MetadataError::invalid(format!(
            "{address:?} is not an address for brokers: use HOST:PORT"
        )));
    }
    Ok(PlanCommand::AddBroker {
        id,
        name: name.to_owned(),
        address: address.to_owned(),
    })
}

pub(crate) fn partition_named(
    change: &ClusterChange,
    topology: &Topology,
) -> Result<PartitionRef, MetadataError> {
    let name = change.topic.as_str();
    let unknown = || MetadataError::unknown_topic(name);
    let topic = TopicName::try_from(name)
        .ok()
        .and_then(|name| topology.topic_named(&name));
    let topic = topic.ok_or_else(unknown)?;
    let mut assignments = topic.assignments().map(|(partition, _)| partition);
    assignments
        .find(|partition| partition.id == change.partition)
        .ok_or_else(|| {
            let detail = format!("topic {name} has no partition {}", change.partition);
            MetadataError::new(ErrorCode::UNKNOWN_PARTITION, detail)
        })
}

/// Describes the effect of a change in a sentence.
fn describe_effect(command: &PlanCommand, before: &Topology, after: &Topology) -> String {
    if before.epoch == after.epoch {
        return "nothing to change".to_owned();
    }
    let name = |id: &BrokerId| match after.brokers.get(id) {
        Some(broker) => broker.name.clone(),
        None => format!("broker {id}"),
    };
    let moved = count_new_plans(before, after);
    match command {
        PlanCommand::AddBroker { id, .. } => format!(
            "{} may join: start it with --init and the [[peers]] of this cluster",
            name(id)
        ),
        PlanCommand::RemoveBroker { id } if moved == 0 => {
            format!("{} has no replicas and is removed", name(id))
        }
        PlanCommand::RemoveBroker { id } => match count_fewer_replicas(after) {
            0 => format!(
                "moves {} of {} to other brokers; it is removed when that is done",
                counted(moved, "replica"),
                name(id)
            ),
            fewer => format!(
                "{} is removed with its replicas; too few brokers remain to replace them, so {fewer} of the \
                 partitions have fewer replicas afterwards",
                name(id)
            ),
        },
        PlanCommand::ReplaceBroker { id } => format!(
            "rebuilds {} of {}: run `quorate cluster rejoin` on its host, with an empty data directory",
            counted(moved, "replica"),
            name(id)
        ),
        PlanCommand::DrainBroker { id, draining: true } => {
            format!(
                "{} transfers its leaderships and gets no new ones",
                name(id)
            )
        }
        PlanCommand::DrainBroker { id, .. } => format!("{} may lead again", name(id)),
        PlanCommand::PreferLeader { partition, broker } => {
            format!(
                "{} becomes the preferred leader of {}",
                name(broker),
                after.label(*partition)
            )
        }
        PlanCommand::MovePartition { partition, .. } if moved == 0 => {
            format!("{} has another preferred leader", after.label(*partition))
        }
        PlanCommand::MovePartition { partition, to } => {
            let names: Vec<_> = to.iter().map(name).collect();
            format!("{} moves to {}", after.label(*partition), names.join(", "))
        }
        _ => "done".to_owned(),
    }
}

/// The number of partitions that will have fewer replicas than now.
fn count_fewer_replicas(after: &Topology) -> usize {
    let assignments = after.assignments();
    let fewer = assignments.filter(|(_, one)| one.planned().len() < one.replicas.len());
    fewer.count()
}

/// The number of partitions that got a new plan.
fn count_new_plans(before: &Topology, after: &Topology) -> usize {
    let plan = |topology: &Topology, partition| {
        let assignment: Option<&Assignment> = topology.assignment(partition);
        assignment.and_then(|one| one.moving.clone())
    };
    let assignments = after.assignments().filter(|(_, one)| one.moving.is_some());
    assignments
        .filter(|(partition, one)| plan(before, *partition) != one.moving)
        .count()
}

fn reply(changed: bool, detail: &str) -> ClusterChanged {
    ClusterChanged {
        changed,
        detail: Text::clipped(detail),
    }
}
