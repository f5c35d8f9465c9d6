//! Safety checks: refuses changes that could not complete, or that would leave a Raft group without
//! a majority.
//!
//! The checks use the current, possibly stale, view of the brokers. They guard against operator
//! mistakes; Raft's safety does not depend on them.
//!
//! The guarantee comes from a second check, against the metadata, when the command is applied.

use std::collections::BTreeSet;

use quorate_protocol::{BrokerId, ErrorCode, GroupId, ReplicaId};

use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::state::topology::{AssignedReplica, Assignment, PartitionRef, Topology};

/// The largest number of voters in group 0.
const METADATA_VOTERS_MAX: usize = 5;
/// Maximum number of topics listed in a refusal. Even with the longest names, the advice still fits
/// into the message.
const TOPICS_NAMED_MAX: usize = 5;

/// Returns why a change must not be made now, if there is a reason.
pub(crate) fn check(
    topology: &Topology,
    command: &PlanCommand,
    up: &BTreeSet<BrokerId>,
) -> Result<(), MetadataError> {
    match command {
        PlanCommand::AddBroker { id, .. } if topology.is_leaving(*id) => Err(refused(format!(
            "broker {id} is being removed: to keep it, run `quorate cluster remove {id} --cancel`"
        ))),
        PlanCommand::RemoveBroker { id } => {
            check_metadata_majority(topology, *id, up)?;
            check_partition_majorities(topology, *id, up, Loss::Leaves)
        }
        PlanCommand::ReplaceBroker { id } => {
            if up.contains(id) {
                return Err(refused(format!(
                    "broker {id} is up: stop it first, and replace it only if its disk is lost; if it has just stopped, try again in a few seconds"
                )));
            }
            check_metadata_majority(topology, *id, up)?;
            check_partition_majorities(topology, *id, up, Loss::Gone)
        }
        PlanCommand::DrainBroker { id, draining: true } => {
            let mut others = topology.brokers.iter();
            let ready = others
                .any(|(other, broker)| other != id && broker.may_lead() && up.contains(other));
            if ready {
                return Ok(());
            }
            Err(refused(format!(
                "broker {id} cannot be drained: no other broker that may lead is up"
            )))
        }
        PlanCommand::MovePartition { partition, to } => check_move(topology, *partition, to, up),
        PlanCommand::RebuildReplica { partition, replica } => {
            check_rebuild(topology, *partition, *replica, up)
        }
        _ => Ok(()),
    }
}

/// Refuses to replace a broker while one of its partitions has no leader. The other replicas may be
/// damaged or incomplete although their brokers are up, so this broker may have the last complete
/// copy.
pub(crate) fn check_leaders(
    topology: &Topology,
    id: BrokerId,
    is_led: impl Fn(GroupId) -> bool,
) -> Result<(), MetadataError> {
    let Some(topics) = topics_with(topology, |assignment| {
        assignment.holds(id) && !is_led(assignment.group)
    }) else {
        return Ok(());
    };
    Err(refused(format!(
        "broker {id} may have the last complete copy of partitions that have no leader without it, in {topics}: keep \
         its data directory, and start it again if you can. `quorate cluster status` shows the other replicas. To give \
         up the records, run `quorate topic delete TOPIC`, then this command again"
    )))
}

/// A sentence about the brokers that are down and get new replicas nevertheless, if there are any.
pub(crate) fn waits_for_brokers<'a>(
    before: impl IntoIterator<Item = &'a Assignment>,
    after: impl IntoIterator<Item = &'a Assignment>,
    up: &BTreeSet<BrokerId>,
) -> Option<String> {
    let absent = |assignment: &'a Assignment| {
        assignment
            .planned()
            .iter()
            .filter(|held| !up.contains(&held.broker))
    };
    let known: BTreeSet<_> = before
        .into_iter()
        .flat_map(absent)
        .map(|held| held.replica)
        .collect();
    let new = after
        .into_iter()
        .flat_map(absent)
        .filter(|held| !known.contains(&held.replica));
    let brokers: BTreeSet<_> = new.map(|held| held.broker).collect();
    (!brokers.is_empty()).then(|| {
        format!(
            "too few brokers are up, so some of the new replicas wait for {}",
            broker_list(brokers)
        )
    })
}

/// How a broker loses its replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// The old replica votes until its replacement has caught up.
    Leaves,
    /// The old replica is already lost.
    Gone,
}

fn check_partition_majorities(
    topology: &Topology,
    id: BrokerId,
    up: &BTreeSet<BrokerId>,
    loss: Loss,
) -> Result<(), MetadataError> {
    let is_stuck = |assignment: &Assignment| {
        let helps = |held: &&AssignedReplica| {
            (loss == Loss::Leaves || held.broker != id)
                && !assignment.is_being_replaced(held)
                && up.contains(&held.broker)
        };
        let replicas = &assignment.replicas;
        assignment.holds(id) && replicas.iter().filter(helps).count() < majority(replicas.len())
    };
    if let Some(topics) = topics_with(topology, |assignment| {
        is_stuck(assignment) && assignment.replicas.len() == 1
    }) {
        return Err(refused(format!(
            "broker {id} has the only replica of partitions in {topics}. To keep their records, start it on its data \
             directory, and run `quorate topic set TOPIC --replicas 3`. If that directory is lost, so are the records: run \
             `quorate topic delete TOPIC` for each, then this command again"
        )));
    }
    let Some(topics) = topics_with(topology, is_stuck) else {
        return Ok(());
    };
    let stuck = topology
        .assignments()
        .filter(|(_, assignment)| is_stuck(assignment));
    let missing = stuck.flat_map(|(_, assignment)| {
        let lacks = |held: &&AssignedReplica| {
            !up.contains(&held.broker) || assignment.is_being_replaced(held)
        };
        assignment
            .replicas
            .iter()
            .filter(lacks)
            .map(|held| held.broker)
    });
    Err(refused(format!(
        "partitions in {topics} would have no majority without broker {id}. Down, or not refilled yet: {}. Start these \
         on their data directories, and wait until they are in sync; the remaining copies are kept meanwhile. To give up \
         the records, run `quorate topic delete TOPIC`, then this command again",
        broker_list(missing.collect::<BTreeSet<_>>())
    )))
}

/// Names the topics that have such a partition, if there are any.
fn topics_with(topology: &Topology, matches: impl Fn(&Assignment) -> bool) -> Option<String> {
    let mut topics = topology
        .topics()
        .filter(|topic| topic.partitions.iter().any(&matches));
    let names = topics.by_ref().take(TOPICS_NAMED_MAX);
    let names: Vec<_> = names.map(|topic| topic.name.as_str()).collect();
    match (names.as_slice(), topics.count()) {
        ([], _) => None,
        ([name], _) => Some(format!("topic {name}")),
        (names, 0) => Some(format!("the topics {}", names.join(", "))),
        (names, more) => Some(format!("the topics {} and {more} more", names.join(", "))),
    }
}

/// Checks that the other brokers have a majority in group 0.
fn check_metadata_majority(
    topology: &Topology,
    id: BrokerId,
    up: &BTreeSet<BrokerId>,
) -> Result<(), MetadataError> {
    let others = topology
        .brokers
        .iter()
        .filter(|(other, broker)| **other != id && !broker.leaving && broker.storage.is_some());
    let others: Vec<_> = others.map(|(other, _)| *other).collect();
    let ready = others.iter().filter(|other| up.contains(other)).count();
    let needed = majority(others.len().min(METADATA_VOTERS_MAX));
    if ready >= needed {
        return Ok(());
    }
    Err(refused(format!(
        "the metadata group would have no majority without broker {id}: {ready} of the {} other \
         brokers are up, {needed} are needed. Start more of them on their data directories; if a majority of these is lost, \
         keep the remaining ones: `quorate cluster recover` writes their data to a backup, for a new cluster",
        others.len()
    )))
}

fn check_move(
    topology: &Topology,
    partition: PartitionRef,
    to: &[BrokerId],
    up: &BTreeSet<BrokerId>,
) -> Result<(), MetadataError> {
    if let Some(absent) = to.iter().find(|broker| !up.contains(broker)) {
        let state = if topology.brokers.contains_key(absent) {
            "down"
        } else {
            "not a member of the cluster"
        };
        return Err(refused(format!(
            "broker {absent} is {state}, so it cannot take a replica"
        )));
    }
    let Some(assignment) = topology.assignment(partition) else {
        return Ok(());
    };
    let ready = assignment
        .replicas
        .iter()
        .filter(|held| up.contains(&held.broker));
    if ready.count() >= majority(assignment.replicas.len()) {
        return Ok(());
    }
    Err(refused(format!(
        "{} has no majority, so its replicas cannot change. Down: {}",
        topology.label(partition),
        names_of_down(&assignment.replicas, up)
    )))
}

fn check_rebuild(
    topology: &Topology,
    partition: PartitionRef,
    replica: ReplicaId,
    up: &BTreeSet<BrokerId>,
) -> Result<(), MetadataError> {
    let Some(assignment) = topology.assignment(partition) else {
        return Ok(());
    };
    let replicas = &assignment.replicas;
    let settled = replicas.iter().any(|held| held.replica == replica);
    let others = replicas.iter().filter(|held| held.replica != replica);
    let ready = others.filter(|held| up.contains(&held.broker)).count();
    if !settled || ready >= majority(replicas.len()) {
        return Ok(());
    }
    Err(refused(format!(
        "{} has no majority without the damaged replica {replica}: it can be rebuilt once more of \
         the other replicas are up. Down: {}",
        topology.label(partition),
        names_of_down(replicas, up)
    )))
}

const fn majority(of: usize) -> usize {
    of / 2 + 1
}

fn names_of_down(replicas: &[AssignedReplica], up: &BTreeSet<BrokerId>) -> String {
    let down = replicas.iter().filter(|held| !up.contains(&held.broker));
    broker_list(down.map(|held| held.broker))
}

/// Brokers as a list for a message.
pub(crate) fn broker_list(brokers: impl IntoIterator<Item = BrokerId>) -> String {
    let names: Vec<_> = brokers
        .into_iter()
        .map(|id| format!("broker {id}"))
        .collect();
    if names.is_empty() {
        return "none".to_owned();
    }
    names.join(", ")
}

pub(super) fn refused(detail: String) -> MetadataError {
    MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{
        ByteSize, GroupTag, PartitionId, StorageId, TopicId, TopicName, TopicSettings,
    };

    use super::*;
    use crate::config::PeerSeed;
    use crate::metadata::state::apply::{State, initial_replica};
    use crate::metadata::state::command::Command;
    use crate::metadata::state::topology::{BrokerRecord, Registration, Topic};

    const PARTITION: PartitionRef = PartitionRef {
        topic: TopicId::new(1),
        id: PartitionId::new(0),
        group: GroupId::new(7),
    };

    fn broker(id: u16) -> (BrokerId, BrokerRecord) {
        let broker = BrokerRecord {
            name: format!("broker-{id}"),
            client_address: String::new(),
            peer_address: String::new(),
            replica: ReplicaId::new(u64::from(id)),
            storage: Some(StorageId::new(u128::from(id))),
            draining: false,
            leaving: false,
        };
        (BrokerId::new(id), broker)
    }

    /// Brokers 1 to `count`, with one partition on the `held` ones.
    fn partition_on(count: u16, held: &[u16]) -> Topology {
        let replicas: Vec<_> = held
            .iter()
            .map(|id| AssignedReplica {
                broker: BrokerId::new(*id),
                replica: ReplicaId::new(100 + u64::from(*id)),
                created: true,
            })
            .collect();
        let name = TopicName::try_from("orders").unwrap();
        let topic = Topic {
            id: PARTITION.topic,
            name,
            epoch: 1,
            settings: TopicSettings::default(),
            segment_bytes: ByteSize::new(1 << 20),
            growths: std::sync::Arc::default(),
            growing_from: None,
            partitions: vec![Assignment {
                group: PARTITION.group,
                tag: GroupTag::new(1),
                initial_voters: replicas.iter().map(|held| held.replica).collect(),
                replicas,
                moving: None,
            }],
        };
        let mut topology = Topology {
            epoch: 1,
            brokers: (1..=count).map(broker).collect(),
            ..Topology::default()
        };
        topology.put_topic(topic);
        topology
    }

    fn allowed(topology: &Topology, command: &PlanCommand, up: &[u16]) -> bool {
        let up = up.iter().copied().map(BrokerId::new).collect();
        check(topology, command, &up).is_ok()
    }

    #[test]
    fn broker_is_removed_only_if_majorities_remain() {
        let topology = partition_on(4, &[1, 2, 3]);
        let remove = PlanCommand::RemoveBroker {
            id: BrokerId::new(3),
        };
        assert!(allowed(&topology, &remove, &[1, 2, 3, 4]));
        assert!(
            allowed(&topology, &remove, &[1, 2, 4]),
            "the removed broker is down"
        );
        assert!(
            allowed(&topology, &remove, &[1, 3, 4]),
            "the removed broker still votes"
        );
        assert!(!allowed(&topology, &remove, &[1, 4]));
        let single = partition_on(3, &[3]);
        assert!(allowed(&single, &remove, &[1, 2, 3]));
        assert!(
            !allowed(&single, &remove, &[1, 2]),
            "the only replica is down"
        );
    }

    #[test]
    fn broker_is_replaced_only_when_down_and_others_have_all() {
        let topology = partition_on(3, &[1, 2, 3]);
        let replace = PlanCommand::ReplaceBroker {
            id: BrokerId::new(3),
        };
        assert!(allowed(&topology, &replace, &[1, 2]));
        assert!(!allowed(&topology, &replace, &[1, 2, 3]));
        assert!(!allowed(&topology, &replace, &[1]));
    }

    #[test]
    fn replica_is_rebuilt_only_if_others_have_a_majority() {
        let topology = partition_on(3, &[1, 2, 3]);
        let renew = PlanCommand::RebuildReplica {
            partition: PARTITION,
            replica: ReplicaId::new(103),
        };
        assert!(allowed(&topology, &renew, &[1, 2, 3]));
        assert!(!allowed(&topology, &renew, &[1, 3]));
    }

    #[test]
    fn move_is_refused_without_target_or_majority() {
        let topology = partition_on(4, &[1, 2, 3]);
        let to = [1, 2, 4].map(BrokerId::new).to_vec();
        let to = PlanCommand::MovePartition {
            partition: PARTITION,
            to,
        };
        assert!(allowed(&topology, &to, &[1, 2, 4]));
        assert!(!allowed(&topology, &to, &[1, 2, 3]));
        assert!(!allowed(&topology, &to, &[3, 4]));
        let drain = PlanCommand::DrainBroker {
            id: BrokerId::new(1),
            draining: true,
        };
        assert!(allowed(&topology, &drain, &[1, 2]));
        assert!(!allowed(&topology, &drain, &[1]));
    }

    fn seed(id: u16) -> PeerSeed {
        PeerSeed {
            id: BrokerId::new(id),
            name: format!("broker-{id}"),
            address: format!("10.0.0.{id}:4748"),
        }
    }

    fn register(state: &mut State, id: u16, storage: u128) {
        let registration = Registration {
            name: seed(id).name,
            client_address: String::new(),
            peer_address: seed(id).address,
            storage: StorageId::new(storage),
        };
        let id = BrokerId::new(id);
        state
            .apply(Command::RegisterBroker { id, registration })
            .unwrap();
    }

    /// Five brokers, and a topic with three replicas.
    fn cluster() -> State {
        let mut state = State::default();
        let voters = [1, 2, 3]
            .map(|id| initial_replica(BrokerId::new(id)))
            .to_vec();
        let seeds = [1, 2, 3, 4, 5].map(seed).to_vec();
        state.apply(Command::InitCluster { voters, seeds }).unwrap();
        (1..=5).for_each(|id| register(&mut state, id, u128::from(id)));
        let create = Command::CreateTopic {
            id: TopicId::new(1),
            name: TopicName::try_from("t").unwrap(),
            partitions: 1,
            replicas: 3,
            settings: TopicSettings::default(),
            segment_bytes: ByteSize::new(1 << 20),
        };
        state.apply(create).unwrap();
        state
    }

    #[test]
    fn refusal_names_the_topics_with_their_only_replica() {
        let mut state = cluster();
        let id = BrokerId::new(5);
        let up = (1..5).map(BrokerId::new).collect();
        let refusals = (2..=7).map(|number| {
            let create = Command::CreateTopic {
                id: TopicId::new(number),
                name: TopicName::try_from(format!("single-{number}").as_str()).unwrap(),
                partitions: 10,
                replicas: 1,
                settings: TopicSettings::default(),
                segment_bytes: ByteSize::new(1 << 20),
            };
            state.apply(create).unwrap();
            let refused = check(&state.topology, &PlanCommand::ReplaceBroker { id }, &up);
            refused.unwrap_err().detail
        });
        let refusals: Vec<_> = refusals.collect();
        assert!(refusals[0].contains("only replica of partitions in topic single-2."));
        assert!(refusals[4].contains("single-5, single-6."), "{refusals:?}");
        assert!(refusals[5].contains("single-6 and 1 more."), "{refusals:?}");
        assert!(refusals[5].contains("quorate topic delete"));
    }

    #[test]
    fn broker_is_not_replaced_while_its_partition_has_no_leader() {
        let topology = partition_on(4, &[1, 2, 3]);
        let refused = check_leaders(&topology, BrokerId::new(3), |_| false).unwrap_err();
        assert!(refused.detail.contains("topic orders"), "{refused}");
        check_leaders(&topology, BrokerId::new(3), |_| true).unwrap();
        check_leaders(&topology, BrokerId::new(4), |_| false).unwrap();
    }

    #[test]
    fn second_disk_is_not_replaced_before_first_is_rebuilt() {
        let mut state = cluster();
        let (_, assignment) = state.topology.assignments().next().unwrap();
        let held: Vec<_> = assignment.replicas.iter().map(|held| held.broker).collect();
        let replace = |id| PlanCommand::ReplaceBroker { id };
        let all: BTreeSet<_> = (1..=5).map(BrokerId::new).collect();
        let without = |down: BrokerId| {
            let mut up = all.clone();
            up.remove(&down);
            up
        };
        let first = held[0];
        let second = held[1];
        check(&state.topology, &replace(first), &without(first)).unwrap();
        state.apply(Command::Plan(replace(first))).unwrap();
        register(&mut state, first.get(), 99);
        let refused = check(&state.topology, &replace(second), &without(second));
        assert_eq!(refused.unwrap_err().code, ErrorCode::PRECONDITION_FAILED);
        let leave = PlanCommand::RemoveBroker { id: second };
        check(&state.topology, &leave, &all).unwrap();
    }
}
