//! Property tests of membership changes and moves with changing leaders: each Raft group has one
//! plan, enough voters, and unique replica ids.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_protocol::{
    BrokerId, ByteSize, GroupId, ReplicaId, StorageId, TopicId, TopicName, TopicSettings,
};

use crate::config::PeerSeed;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::reconciler::pending_moves::pending_moves;
use crate::metadata::reconciler::step::{GroupView, Step, TargetMembers, next_step};
use crate::metadata::state::apply::{State, initial_replica};
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::{PartitionRef, Registration};
use crate::metadata::topics::change::TopicChange;
use crate::replication::{Change, Membership};

/// A Raft group.
#[derive(Debug, Clone)]
struct Group {
    members: Membership,
    leader: ReplicaId,
}

/// The metadata, and the groups that carry out its plans.
struct Cluster {
    state: State,
    groups: BTreeMap<GroupId, Group>,
    /// The group and broker of each replica id that was ever used.
    used_ids: BTreeMap<ReplicaId, (GroupId, BrokerId)>,
    storage: u128,
    /// The last state that was read back from its checkpoint. Most steps do not change it.
    decoded: Option<State>,
}

#[derive(Debug, Clone)]
enum Action {
    Ask(Ask),
    /// The leader of a group takes its next step, if there is one.
    Step(usize),
    /// Another voter of a group becomes leader.
    Elect(usize, usize),
    /// The leader reports a completed move, perhaps repeatedly.
    Report(usize),
    /// A broker reports all its replicas as created, and all deleted ones as removed.
    Follow(u16),
}

#[derive(Debug, Clone)]
enum Ask {
    Add(u16),
    Remove(u16),
    Replace(u16),
    Drain(u16, bool),
    Move(usize, Vec<u16>),
    Prefer(usize, u16),
    Renew(usize, usize),
    Forget(u16),
    /// Gives the topic of a partition another number of replicas. The second broker is down.
    Resize(usize, u32, u16),
}

fn broker(raw: u16) -> BrokerId {
    BrokerId::new(raw)
}

fn ask() -> impl Strategy<Value = Ask> {
    let id = 1u16..8;
    prop_oneof![
        3 => id.clone().prop_map(Ask::Add),
        1 => id.clone().prop_map(Ask::Remove),
        2 => id.clone().prop_map(Ask::Replace),
        1 => (id.clone(), any::<bool>()).prop_map(|(id, draining)| Ask::Drain(id, draining)),
        4 => (0usize..8, Just((1..8).collect::<Vec<u16>>()).prop_shuffle(), 1usize..4)
            .prop_map(|(at, brokers, count)| Ask::Move(at, brokers[..count].to_vec())),
        1 => (0usize..8, id.clone()).prop_map(|(at, id)| Ask::Prefer(at, id)),
        3 => (0usize..8, 0usize..4).prop_map(|(at, which)| Ask::Renew(at, which)),
        2 => (0usize..8, 1u32..5, id.clone()).prop_map(|(at, replicas, down)| Ask::Resize(at, replicas, down)),
        2 => id.prop_map(Ask::Forget),
    ]
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => ask().prop_map(Action::Ask),
        8 => (0usize..8).prop_map(Action::Step),
        2 => (0usize..8, 0usize..5).prop_map(|(at, voter)| Action::Elect(at, voter)),
        3 => (0usize..8).prop_map(Action::Report),
        2 => (1u16..8).prop_map(Action::Follow),
    ]
}

impl Cluster {
    fn new(brokers: u16, topics: &[(u32, u32)]) -> Self {
        let mut cluster = Self {
            state: State::default(),
            groups: BTreeMap::new(),
            used_ids: BTreeMap::new(),
            decoded: None,
            storage: 0,
        };
        let seeds = (1..=brokers).map(|id| PeerSeed {
            id: broker(id),
            name: format!("broker-{id}"),
            address: format!("10.0.0.{id}:4748"),
        });
        cluster.apply(Command::InitCluster {
            voters: vec![initial_replica(broker(1))],
            seeds: seeds.collect(),
        });
        for id in 1..=brokers {
            cluster.register(broker(id));
        }
        for (number, (partitions, replicas)) in (1u128..).zip(topics) {
            cluster.create(number, *partitions, *replicas);
        }
        let topology = cluster.state.topology.clone();
        for (partition, assignment) in topology.assignments() {
            let members = Membership::of(&assignment.initial_voters);
            let leader = assignment.initial_voters[0];
            cluster
                .groups
                .insert(partition.group, Group { members, leader });
        }
        cluster.check();
        cluster
    }

    fn create(&mut self, number: u128, partitions: u32, replicas: u32) -> bool {
        self.apply(Command::CreateTopic {
            id: TopicId::new(number),
            name: TopicName::try_from(format!("t{number}").as_str()).unwrap(),
            partitions,
            replicas,
            settings: TopicSettings::default(),
            segment_bytes: ByteSize::new(1 << 20),
        })
    }

    fn apply(&mut self, command: Command) -> bool {
        let before = self.state.clone();
        let command = match self.state.feature_level {
            ..3 => command,
            _ => Command::Placed {
                conditions: BrokerConditions {
                    down: vec![broker(2)],
                    low_disk: vec![broker(3)],
                    unfit_to_lead: vec![broker(4)],
                },
                command: Box::new(command),
            },
        };
        let applied = self.state.apply(command).is_ok();
        if !applied {
            assert_eq!(self.state, before, "a refused command changes nothing");
        }
        applied
    }

    fn register(&mut self, id: BrokerId) {
        self.storage += 1;
        let registration = Registration {
            name: format!("broker-{id}"),
            client_address: format!("10.0.0.{id}:4747"),
            peer_address: format!("10.0.0.{id}:4748"),
            storage: StorageId::new(self.storage),
        };
        self.apply(Command::RegisterBroker { id, registration });
    }

    fn partition(&self, at: usize) -> PartitionRef {
        let assignments: Vec<_> = self
            .state
            .topology
            .assignments()
            .map(|(partition, _)| partition)
            .collect();
        assignments[at % assignments.len()]
    }

    fn ask(&mut self, ask: Ask) {
        if let Ask::Resize(at, replicas, down) = ask {
            self.apply(Command::AlterTopic {
                id: self.partition(at).topic,
                change: TopicChange {
                    replicas: Some(replicas),
                    ..TopicChange::default()
                },
                down: vec![broker(down)],
            });
            return;
        }
        let command = match ask {
            Ask::Add(id) => PlanCommand::AddBroker {
                id: broker(id),
                name: format!("broker-{id}"),
                address: format!("10.0.0.{id}:4748"),
            },
            Ask::Remove(id) => PlanCommand::RemoveBroker { id: broker(id) },
            Ask::Replace(id) => PlanCommand::ReplaceBroker { id: broker(id) },
            Ask::Drain(id, draining) => PlanCommand::DrainBroker {
                id: broker(id),
                draining,
            },
            Ask::Move(at, to) => PlanCommand::MovePartition {
                partition: self.partition(at),
                to: to.into_iter().map(broker).collect(),
            },
            Ask::Prefer(at, id) => PlanCommand::PreferLeader {
                partition: self.partition(at),
                broker: broker(id),
            },
            Ask::Renew(at, which) => {
                let partition = self.partition(at);
                let replicas = self.state.topology.assignment(partition).unwrap().planned();
                let replica = replicas[which % replicas.len()].replica;
                PlanCommand::RebuildReplica { partition, replica }
            }
            Ask::Forget(id) | Ask::Resize(_, _, id) => PlanCommand::ForgetBroker { id: broker(id) },
        };
        let comes = match &command {
            PlanCommand::AddBroker { id, .. } | PlanCommand::ReplaceBroker { id } => Some(*id),
            _ => None,
        };
        if self.apply(Command::Plan(command))
            && let Some(id) = comes
        {
            self.register(id);
        }
    }

    /// Applies one step of a leader as Raft would.
    fn step(&mut self, at: usize) -> bool {
        let partition = self.partition(at);
        let Some(pending_move) =
            pending_moves(&self.state.topology, |_| Some(0)).remove(&partition.group)
        else {
            return false;
        };
        let group = self.groups.get_mut(&partition.group).unwrap();
        let members = &mut group.members;
        let all = members.voters.iter().chain(&members.learners);
        let view = GroupView {
            damaged: &BTreeSet::new(),
            returned: 0,
            own: group.leader,
            membership: &members.clone(),
            caught_up: &all.copied().collect(),
        };
        let target = TargetMembers {
            voters: pending_move.to,
            learners: Vec::new(),
        };
        match next_step(&target, &view) {
            Step::Done => return self.report(at),
            Step::Wait => {}
            Step::Transfer(next) => group.leader = next,
            Step::Change(changes) => {
                for change in changes {
                    let id = change.replica();
                    members.voters.retain(|voter| *voter != id);
                    members.learners.retain(|learner| *learner != id);
                    match change {
                        Change::Voter(_) => members.voters.push(id),
                        Change::Learner(_) => members.learners.push(id),
                        Change::Remove(_) => {}
                    }
                }
            }
        }
        true
    }

    /// Reports the members of a group if they match its plan.
    fn report(&mut self, at: usize) -> bool {
        let partition = self.partition(at);
        let members = &self.groups[&partition.group].members;
        if !members.learners.is_empty() {
            return false;
        }
        let to = members.voters.clone();
        self.apply(Command::Plan(PlanCommand::CompleteMove { partition, to }))
    }

    fn follow(&mut self, id: BrokerId) {
        let specs = self
            .state
            .topology
            .topics()
            .flat_map(|topic| topic.specs_of(id));
        let made: Vec<_> = specs.map(|spec| (spec.group, spec.replica)).collect();
        self.apply(Command::ReplicasCreated {
            broker: id,
            replicas: made,
        });
        let deleted = self.state.deleted.iter();
        let removed = deleted
            .filter_map(|(group, deleted)| Some((*group, *deleted.holders.get(&id)?)))
            .collect();
        self.apply(Command::ReplicasRemoved {
            broker: id,
            replicas: removed,
        });
    }

    fn check(&mut self) {
        for (partition, assignment) in self.state.topology.assignments() {
            let group = &self.groups[&partition.group];
            let planned = assignment.planned();
            let brokers: BTreeSet<_> = planned.iter().map(|held| held.broker).collect();
            assert_eq!(brokers.len(), planned.len(), "two replicas on one broker");
            if self.state.feature_level == 1 {
                assert_eq!(
                    planned.len(),
                    assignment.initial_voters.len(),
                    "the number of replicas changed"
                );
            }
            let voters = &group.members.voters;
            let fewest = planned.len().min(assignment.replicas.len());
            assert!(voters.len() >= fewest, "too few voters: {group:?}");
            assert!(voters.contains(&group.leader));
            for held in planned.iter().chain(&assignment.replicas) {
                let owner = (partition.group, held.broker);
                let known = self.used_ids.entry(held.replica).or_insert(owner);
                assert_eq!(*known, owner, "a replica number was reused");
                assert!(self.state.topology.brokers.contains_key(&held.broker));
            }
            for voter in voters {
                assert!(self.used_ids.contains_key(voter), "an unplanned voter");
            }
        }

        if self.decoded.as_ref() != Some(&self.state) {
            let decoded = checkpoint::decode(&checkpoint::encode(&self.state)).unwrap();
            assert_eq!(decoded, self.state);
            self.decoded = Some(decoded);
        }
    }

    /// Lets all leaders and brokers act until nothing is left to do.
    fn settle(&mut self) {
        let assignments = self.state.topology.assignments().count();
        for _ in 0..200 {
            for at in 0..assignments {
                self.step(at);
                self.check();
            }
        }
        for (partition, assignment) in self.state.topology.assignments() {
            assert_eq!(assignment.moving, None, "the move is not complete");
            let wanted: BTreeSet<_> = assignment
                .replicas
                .iter()
                .map(|held| held.replica)
                .collect();
            let voters = &self.groups[&partition.group].members.voters;
            assert_eq!(voters.iter().copied().collect::<BTreeSet<_>>(), wanted);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn interrupted_plans_complete_without_losing_a_voter(
        level in 1u16..4,
        brokers in 1u16..6,
        topics in proptest::collection::vec((1u32..4, 1u32..4), 1..4),
        actions in proptest::collection::vec(action(), 0..120),
    ) {
        let topics: Vec<_> = topics
            .into_iter()
            .map(|(partitions, replicas)| (partitions, replicas.min(u32::from(brokers))))
            .collect();
        let mut cluster = Cluster::new(brokers, &topics);
        cluster.apply(Command::RaiseLevel { level });
        for action in actions {
            match action {
                Action::Ask(ask) => cluster.ask(ask),
                Action::Step(at) => drop(cluster.step(at)),
                Action::Elect(at, voter) => {
                    let group = cluster.partition(at).group;
                    let group = cluster.groups.get_mut(&group).unwrap();
                    let voters = &group.members.voters;
                    group.leader = voters[voter % voters.len()];
                }
                Action::Report(at) => drop(cluster.report(at)),
                Action::Follow(id) => cluster.follow(broker(id)),
            }
            cluster.check();
        }
        cluster.settle();
        let leaving: Vec<_> = cluster.state.topology.brokers.iter()
            .filter(|(_, record)| record.leaving)
            .map(|(id, _)| *id)
            .collect();
        for id in leaving {
            let forget = Command::Plan(PlanCommand::ForgetBroker { id });
            prop_assert!(cluster.apply(forget));
        }
    }
}

#[test]
fn broker_stays_when_no_other_can_take_its_replicas() {
    let mut cluster = Cluster::new(3, &[(2, 3)]);
    let refused = cluster
        .state
        .apply(Command::Plan(PlanCommand::RemoveBroker { id: broker(2) }));
    let detail = refused.unwrap_err().detail;
    assert!(detail.contains("no other"), "{detail}");
    cluster.ask(Ask::Add(4));
    cluster.ask(Ask::Remove(2));
    cluster.settle();
    let mut assignments = cluster.state.topology.assignments();
    assert!(
        assignments
            .all(|(_, assignment)| !assignment.holds(broker(2)) && assignment.holds(broker(4)))
    );
}

#[test]
fn cluster_shrinks_to_one_broker_from_level_2_on() {
    let mut cluster = Cluster::new(3, &[(2, 3)]);
    cluster.apply(Command::RaiseLevel { level: 2 });
    for id in [2, 3] {
        cluster.ask(Ask::Remove(id));
        cluster.settle();
        cluster.follow(broker(id));
        cluster.ask(Ask::Forget(id));
    }
    assert_eq!(cluster.state.topology.brokers.len(), 1);
    let mut assignments = cluster.state.topology.assignments();
    assert!(
        assignments
            .all(|(_, assignment)| assignment.replicas.len() == 1 && assignment.holds(broker(1)))
    );
}

#[test]
fn removal_waits_for_an_added_broker_that_has_not_joined() {
    let mut cluster = Cluster::new(3, &[(1, 3)]);
    cluster.apply(Command::RaiseLevel { level: 2 });
    let add = PlanCommand::AddBroker {
        id: broker(4),
        name: "broker-4".to_owned(),
        address: "10.0.0.4:4748".to_owned(),
    };
    assert!(cluster.apply(Command::Plan(add)));
    let remove = Command::Plan(PlanCommand::RemoveBroker { id: broker(2) });
    assert!(!cluster.apply(remove.clone()));
    cluster.register(broker(4));
    assert!(cluster.apply(remove));
    let (_, assignment) = cluster.state.topology.assignments().next().unwrap();
    assert_eq!(assignment.planned().len(), 3);
}

#[test]
fn replica_on_a_broker_that_is_down_goes_first() {
    let mut cluster = Cluster::new(3, &[(1, 3)]);
    cluster.apply(Command::RaiseLevel { level: 2 });
    let held = |cluster: &Cluster| {
        let (_, assignment) = cluster.state.topology.assignments().next().unwrap();
        let held = assignment.replicas.iter().map(|held| held.broker.get());
        held.collect::<Vec<_>>()
    };
    let first = held(&cluster)[0];
    cluster.ask(Ask::Resize(0, 2, first));
    cluster.settle();
    assert!(!held(&cluster).contains(&first));
    (1..=3).for_each(|id| cluster.follow(broker(id)));
    cluster.ask(Ask::Resize(0, 3, 7));
    cluster.settle();
    assert_eq!(held(&cluster).len(), 3);
}

#[test]
fn second_move_and_rebuild_of_only_replica_are_refused() {
    let mut cluster = Cluster::new(3, &[(1, 1)]);
    let partition = cluster.partition(0);
    let replica = cluster
        .state
        .topology
        .assignment(partition)
        .unwrap()
        .replicas[0];
    let renew = PlanCommand::RebuildReplica {
        partition,
        replica: replica.replica,
    };
    assert!(!cluster.apply(Command::Plan(renew)));
    let elsewhere = broker(replica.broker.get() % 3 + 1);
    let to = vec![elsewhere];
    let again = Command::Plan(PlanCommand::MovePartition { partition, to });
    assert!(cluster.apply(again.clone()));
    assert!(!cluster.apply(again));
    cluster.settle();
    let deleted = &cluster.state.deleted[&partition.group];
    assert_eq!(
        deleted.holders,
        BTreeMap::from([(replica.broker, replica.replica)])
    );
}

#[test]
fn last_broker_that_may_lead_is_not_drained() {
    let mut cluster = Cluster::new(2, &[(1, 2)]);
    let drain = |id| {
        Command::Plan(PlanCommand::DrainBroker {
            id: broker(id),
            draining: true,
        })
    };
    assert!(cluster.apply(drain(1)));
    assert!(!cluster.apply(drain(2)));
}

#[test]
fn new_topic_uses_replaced_but_not_unregistered_brokers() {
    let mut cluster = Cluster::new(3, &[]);
    let replace = PlanCommand::ReplaceBroker { id: broker(2) };
    assert!(cluster.apply(Command::Plan(replace)));
    let add = PlanCommand::AddBroker {
        id: broker(4),
        name: "broker-4".to_owned(),
        address: "10.0.0.4:4748".to_owned(),
    };
    assert!(cluster.apply(Command::Plan(add)));
    assert!(!cluster.create(1, 1, 4));
    assert!(cluster.create(2, 1, 0));
    let (_, assignment) = cluster.state.topology.assignments().next().unwrap();
    let held: Vec<_> = assignment.replicas.iter().map(|held| held.broker).collect();
    assert_eq!(held, [1, 2, 3].map(broker));
}

#[test]
fn moves_to_one_broker_are_limited_by_number_and_size() {
    let mut cluster = Cluster::new(3, &[(40, 3)]);
    cluster.ask(Ask::Replace(2));
    let topology = &cluster.state.topology;
    let at_once = |bytes: u64| pending_moves(topology, |_| Some(bytes)).len();
    assert_eq!(at_once(0), 32);
    assert_eq!(at_once(128 << 20), 8);
    assert_eq!(at_once((128 << 20) + 1), 7);
    assert_eq!(at_once(u64::MAX), 4);
    let led = pending_moves(topology, |group| (group.get() > 35).then_some(0));
    assert_eq!(
        led.len(),
        5,
        "partitions without a leader hold up no others"
    );
}
