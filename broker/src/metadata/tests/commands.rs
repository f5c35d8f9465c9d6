//! Property tests: after any sequence of commands replicas agree, and no id is used twice.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_protocol::{
    BrokerId, ByteSize, GroupId, ProducerEpoch, ProducerId, ReplicaId, StorageId, TopicId,
    TopicName, TopicSettings,
};

use crate::auth::PrincipalKey;
use crate::config::PeerSeed;
use crate::metadata::Registration;
use crate::metadata::state::apply::{State, initial_replica};
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::{Command, CommandId, LoggedCommand};
use crate::metadata::state::effect::Effect;
use crate::metadata::topics::change::TopicChange;

fn command() -> impl Strategy<Value = Command> {
    let name = (0u8..4).prop_map(|name| TopicName::try_from(format!("topic-{name}")).unwrap());
    let broker = (1u16..4).prop_map(BrokerId::new);
    let replica = (65_536u64..65_600).prop_map(ReplicaId::new);
    let held = ((1u32..30).prop_map(GroupId::new), replica);
    let held = proptest::collection::vec(held, 0..6);
    let principal = (1u64..4).prop_map(PrincipalKey::new);
    prop_oneof![
        2 => broker.clone().prop_map(|id| Command::InitCluster {
            voters: vec![initial_replica(id)],
            seeds: (1..4).map(seed).collect(),
        }),
        2 => (broker.clone(), 0u8..3, 0u128..2).prop_map(|(id, address, storage)| {
            let registration = Registration {
                name: format!("broker-{id}"),
                client_address: format!("10.0.0.{address}:4747"),
                peer_address: String::new(),
                storage: StorageId::new(storage),
            };
            Command::RegisterBroker { id, registration }
        }),
        1 => Just(Command::RaiseLevel { level: 2 }),
        3 => (0u128..6, 0u32..9, 0u32..4).prop_map(|(id, partitions, replicas)| {
            let named = |count| Some(count).filter(|count| *count > 0);
            let change = TopicChange {
                partitions: named(partitions),
                replicas: named(replicas),
                ..TopicChange::default()
            };
            let id = TopicId::new(id);
            let down = vec![BrokerId::new(2)];
            Command::AlterTopic { id, change, down }
        }),
        4 => (0u128..6, name.clone(), 1u32..6, 0u32..4).prop_map(
            |(id, name, partitions, replicas)| Command::CreateTopic {
                id: TopicId::new(id),
                name,
                partitions,
                replicas,
                settings: TopicSettings::default(),
                segment_bytes: ByteSize::new(1 << 20),
            }
        ),
        2 => name.prop_map(|name| Command::DeleteTopic { name }),
        2 => (broker.clone(), held.clone())
            .prop_map(|(broker, replicas)| Command::ReplicasCreated { broker, replicas }),
        2 => (broker, held).prop_map(|(broker, replicas)| Command::ReplicasRemoved { broker, replicas }),
        2 => principal.clone().prop_map(|principal| Command::AllocateProducerIds { principal }),
        2 => (principal.clone(), 0u8..4, any::<u64>()).prop_map(|(principal, name, candidate)| {
            let candidate = ProducerId::new(candidate);
            Command::ClaimProducerName { principal, name: format!("till-{name}"), candidate }
        }),
        1 => (principal, 1024u64..4096, 0u32..2).prop_map(|(principal, producer, epoch)| {
            let producer = ProducerId::new(producer);
            let epoch = ProducerEpoch::new(epoch);
            Command::ResumeProducer { principal, name: None, producer, epoch }
        }),
    ]
}

fn seed(id: u16) -> PeerSeed {
    PeerSeed {
        id: BrokerId::new(id),
        name: format!("broker-{id}"),
        address: String::new(),
    }
}

/// All replicas, current and planned, with their groups.
fn numbers(state: &State) -> impl Iterator<Item = (ReplicaId, GroupId)> {
    let assignments = state
        .topology
        .topics()
        .flat_map(|topic| topic.partitions.iter());
    assignments.flat_map(|assignment| {
        let held = assignment.replicas.iter().chain(assignment.planned());
        held.map(|held| (held.replica, assignment.group))
    })
}

/// Commands of a few brokers, some of them repeated or late.
fn sent() -> impl Strategy<Value = LoggedCommand> {
    (1u16..4, 1u64..3, 0u64..20, command()).prop_map(|(broker, incarnation, sequence, command)| {
        let command_id = CommandId {
            broker: BrokerId::new(broker),
            incarnation,
            sequence,
        };
        LoggedCommand {
            command_id,
            command,
        }
    })
}

proptest! {
    #[test]
    fn replicas_with_the_same_commands_have_equal_states(
        commands in proptest::collection::vec(sent(), 0..80),
        cut in 0usize..80,
    ) {
        let mut first = State::default();
        let mut second = State::default();
        for (position, command) in commands.iter().enumerate() {
            if position == cut {
                let bytes = checkpoint::encode(&second);
                second = checkpoint::decode(&bytes).unwrap();
                prop_assert_eq!(&checkpoint::encode(&second), &bytes);
            }
            let sent = LoggedCommand::decode(&LoggedCommand::encode(command.command_id, &command.command)).unwrap();
            prop_assert_eq!(first.apply_once(command.clone()), second.apply_once(sent));
            prop_assert_eq!(&first, &second);
        }
    }

    #[test]
    fn repeated_command_is_applied_once(
        commands in proptest::collection::vec(sent(), 1..80),
    ) {
        let mut state = State::default();
        for command in commands {
            let outcome = state.apply_once(command.clone());
            let after = state.clone();
            prop_assert_eq!(state.apply_once(command), outcome);
            prop_assert_eq!(&state, &after);
        }
    }

    #[test]
    fn recorded_data_directory_never_changes(commands in proptest::collection::vec(command(), 0..80)) {
        let mut state = State::default();
        let mut recorded = BTreeMap::new();
        for command in commands {
            drop(state.apply(command));
            for (id, broker) in state.topology.brokers() {
                if let Some(storage) = broker.storage {
                    prop_assert_eq!(*recorded.entry(*id).or_insert(storage), storage);
                }
            }
        }
    }

    #[test]
    fn groups_replicas_and_producer_ids_are_never_reused(
        commands in proptest::collection::vec(command(), 0..80),
    ) {
        let mut state = State::default();
        let mut groups = BTreeSet::new();
        let mut replicas = BTreeSet::new();
        let mut blocks = BTreeSet::new();
        let mut epoch = 0;
        for command in commands {
            let before = state.clone();
            match state.apply(command) {
                Ok(Effect::ProducerIds(mut block)) => {
                    prop_assert!(blocks.insert(block.take().unwrap()));
                }
                Ok(_) => {}
                Err(_) => prop_assert_eq!(&state, &before, "a refused command changes nothing"),
            }
            prop_assert!(state.topology.epoch() >= epoch);
            epoch = state.topology.epoch();
            let old: BTreeMap<_, _> = numbers(&before).collect();
            let new: BTreeMap<_, _> = numbers(&state).collect();
            for (replica, group) in new.iter().filter(|(replica, _)| !old.contains_key(replica)) {
                prop_assert!(replicas.insert(*replica), "{replica} was used before");
                prop_assert!(!state.deleted.contains_key(group));
            }
            let old: BTreeSet<_> = old.into_values().collect();
            for group in new.into_values().collect::<BTreeSet<_>>().difference(&old) {
                prop_assert!(groups.insert(*group), "{group} was used before");
            }
        }
    }

    #[test]
    fn truncated_state_is_refused(commands in proptest::collection::vec(command(), 1..20)) {
        let mut state = State::default();
        for command in commands {
            drop(state.apply(command));
        }
        let bytes = checkpoint::encode(&state);
        for length in 1..bytes.len() {
            prop_assert!(checkpoint::decode(&bytes[..length]).is_err());
        }
    }
}
