//! The balancer's commands, applied to the replicated state.

use quorate_protocol::{
    BrokerId, ByteSize, ChangeBalancing, MoveReason, StorageId, TopicId, TopicName, TopicSettings,
};

use crate::config::PeerSeed;
use crate::metadata::Registration;
use crate::metadata::balancer::command::{AutomaticStep, BalanceCommand, STEPS_PER_COMMAND_MAX};
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::state::apply::{State, initial_replica};
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::{Command, CommandId, LoggedCommand};
use crate::metadata::state::topology::{AssignedReplica, PartitionRef};

/// Five brokers, and one partition on the first three.
pub(super) struct Balanced(pub(super) State);

pub(super) const fn id(raw: u16) -> BrokerId {
    BrokerId::new(raw)
}

impl Balanced {
    pub(super) fn new(upgraded: bool) -> Self {
        let mut state = State::default();
        let mut apply = |command| {
            state.apply(command).unwrap();
        };
        let seed = |raw| PeerSeed {
            id: id(raw),
            name: format!("broker-{raw}"),
            address: "host:4748".into(),
        };
        apply(Command::InitCluster {
            voters: vec![initial_replica(id(1))],
            seeds: (1..=5).map(seed).collect(),
        });
        for PeerSeed { id, name, address } in (1..=5).map(seed) {
            let registration = Registration {
                name,
                client_address: "host:4747".into(),
                peer_address: address,
                storage: StorageId::new(id.get().into()),
            };
            apply(Command::RegisterBroker { id, registration });
        }
        apply(Command::RaiseLevel {
            level: if upgraded { 2 } else { 3 },
        });
        apply(Command::CreateTopic {
            id: TopicId::new(1),
            name: TopicName::try_from("orders").unwrap(),
            partitions: 1,
            replicas: 3,
            settings: TopicSettings {
                dedup_ids_max: 1_000,
                ..TopicSettings::default()
            },
            segment_bytes: ByteSize::new(1 << 20),
        });
        apply(Command::RaiseLevel { level: 3 });
        Self(state)
    }

    pub(super) fn partition(&self) -> PartitionRef {
        self.0.topology.assignments().next().unwrap().0
    }

    /// Returns whether the command was accepted. The state must survive a checkpoint either way.
    pub(super) fn apply(&mut self, command: Command) -> bool {
        let before = self.0.clone();
        let accepted = self.0.apply(command).is_ok();
        assert!(accepted || self.0 == before);
        assert_eq!(
            checkpoint::decode(&checkpoint::encode(&self.0)).as_ref(),
            Ok(&self.0)
        );
        accepted
    }

    fn steer(&mut self, command: BalanceCommand) -> bool {
        self.apply(Command::Balance(command))
    }

    pub(super) fn step(&self, reason: MoveReason, from: u16, to: u16) -> AutomaticStep {
        let planned = self
            .0
            .topology
            .assignment(self.partition())
            .unwrap()
            .planned();
        AutomaticStep {
            partition: self.partition(),
            expected: planned.iter().map(|held| held.replica).collect(),
            reason,
            from: id(from),
            to: id(to),
        }
    }

    pub(super) fn take(&mut self, reason: MoveReason, from: u16, to: u16) -> bool {
        self.steer(BalanceCommand::Steps(vec![self.step(reason, from, to)]))
    }

    pub(super) fn complete(&mut self) {
        let AutomaticStep {
            partition,
            expected: to,
            ..
        } = self.step(MoveReason::REQUESTED, 0, 0);
        assert!(self.apply(Command::Plan(PlanCommand::CompleteMove { partition, to })));
    }

    /// The brokers of the current and of the planned replicas.
    pub(super) fn brokers(&self) -> [Vec<u16>; 2] {
        let assignment = self.0.topology.assignment(self.partition()).unwrap();
        let ids = |all: &[AssignedReplica]| all.iter().map(|held| held.broker.get()).collect();
        [ids(&assignment.replicas), ids(assignment.planned())]
    }
}

#[test]
fn upgraded_cluster_moves_no_replica_until_it_is_told_to() {
    let mut cluster = Balanced::new(true);
    assert!(!cluster.take(MoveReason::REPLICAS, 1, 4) && !cluster.take(MoveReason::REPAIR, 1, 4));
    assert!(cluster.steer(BalanceCommand::Set(ChangeBalancing {
        replicas: Some(true),
        ..ChangeBalancing::default()
    })));
    assert!(cluster.take(MoveReason::REPLICAS, 1, 4));
    assert!(!Balanced(State::default()).steer(BalanceCommand::Set(ChangeBalancing::default())));
}

#[test]
fn cancelled_target_stays_open_until_the_group_has_dropped_it() {
    let mut cluster = Balanced::new(false);
    assert!(cluster.take(MoveReason::REPLICAS, 1, 4));
    let AutomaticStep {
        partition,
        expected: to,
        ..
    } = cluster.step(MoveReason::REQUESTED, 0, 0);
    assert!(cluster.steer(BalanceCommand::Cancel(partition)));
    assert_eq!(cluster.brokers(), [vec![1, 2, 3, 4], vec![1, 2, 3]]);
    assert_eq!(
        cluster
            .0
            .topology
            .topics()
            .flat_map(|topic| topic.specs_of(id(4)))
            .count(),
        1
    );
    assert!(!cluster.apply(Command::Plan(PlanCommand::CompleteMove { partition, to })));
    cluster.complete();
    assert_eq!(cluster.brokers(), [[1, 2, 3], [1, 2, 3]]);
    assert!(
        cluster.0.deleted[&partition.group]
            .holders
            .keys()
            .eq([&id(4)])
    );
    assert_eq!(cluster.0.topology.move_reason(partition.group), None);
}

#[test]
fn lost_target_or_member_of_a_running_move_is_replaced() {
    let mut cluster = Balanced::new(false);
    assert!(cluster.take(MoveReason::REPLICAS, 1, 4));
    assert!(!cluster.take(MoveReason::REPLICAS, 2, 5));
    assert!(cluster.take(MoveReason::REPAIR, 4, 5));
    assert_eq!(cluster.brokers(), [vec![1, 2, 3, 4], vec![5, 2, 3]]);
    assert!(cluster.take(MoveReason::CANCELLED, 5, 1));
    assert_eq!(cluster.brokers(), [vec![1, 2, 3, 4, 5], vec![1, 2, 3]]);
}

#[test]
fn steps_respect_pins_cordons_pauses_and_newer_plans() {
    let mut cluster = Balanced::new(false);
    let (partition, stale) = (
        cluster.partition(),
        cluster.step(MoveReason::REPLICAS, 1, 4),
    );
    assert!(cluster.apply(Command::Plan(PlanCommand::PreferLeader {
        partition,
        broker: id(2)
    })));
    assert!(!cluster.take(MoveReason::LEADERS, 2, 1) && !cluster.take(MoveReason::REPLICAS, 1, 4));
    assert!(cluster.steer(BalanceCommand::Unpin(partition)));
    assert!(!cluster.steer(BalanceCommand::Steps(vec![stale])));
    assert!(cluster.steer(BalanceCommand::Cordon {
        id: id(4),
        cordoned: true
    }));
    assert!(!cluster.take(MoveReason::REPAIR, 1, 4) && !cluster.take(MoveReason::REPAIR, 1, 3));
    let to = vec![id(4), id(2), id(3)];
    assert!(!cluster.apply(Command::Plan(PlanCommand::MovePartition { partition, to })));
    for paused in [true, false] {
        cluster.steer(BalanceCommand::Set(ChangeBalancing {
            paused: Some(paused),
            ..ChangeBalancing::default()
        }));
        assert_eq!(cluster.take(MoveReason::REPLICAS, 1, 5), !paused);
    }
}

#[test]
fn removal_and_rebuild_cannot_be_cancelled() {
    for command in [
        PlanCommand::RemoveBroker { id: id(1) },
        PlanCommand::ReplaceBroker { id: id(1) },
    ] {
        let mut cluster = Balanced::new(false);
        assert!(cluster.apply(Command::Plan(command)));
        assert!(!cluster.steer(BalanceCommand::Cancel(cluster.partition())));
    }
}

#[test]
fn command_has_at_most_256_steps() {
    let step = Balanced::new(false).step(MoveReason::REPAIR, 1, 4);
    let command_id = CommandId {
        broker: id(1),
        incarnation: 1,
        sequence: 1,
    };
    for (count, valid) in [
        (STEPS_PER_COMMAND_MAX, true),
        (STEPS_PER_COMMAND_MAX + 1, false),
    ] {
        let command = Command::Balance(BalanceCommand::Steps(vec![step.clone(); count]));
        let bytes = LoggedCommand::encode(command_id, &command);
        assert_eq!(LoggedCommand::decode(&bytes).is_ok(), valid);
    }
}
