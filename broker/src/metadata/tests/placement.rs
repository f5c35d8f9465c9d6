//! Tests of replica placement and of the choice of preferred leaders.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_protocol::{BrokerId, ByteSize, StorageId, TopicId, TopicName, TopicSettings};

use crate::config::PeerSeed;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::reports::alarms::few_replicas;
use crate::metadata::state::apply::{State, initial_replica};
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::Registration;
use crate::metadata::topics::change::TopicChange;

pub(super) struct Placer {
    pub(super) state: State,
    /// `None`: commands are those of feature level 2.
    pub(super) conditions: Option<BrokerConditions>,
}

pub(super) fn ids(brokers: &[u16]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId::new).collect()
}

impl Placer {
    pub(super) fn of(brokers: u16) -> Self {
        let id = BrokerId::new(1);
        let name = "b1".to_owned();
        let address = String::new();
        let mut placer = Self {
            state: State::default(),
            conditions: None,
        };
        placer.apply(Command::InitCluster {
            voters: vec![initial_replica(id)],
            seeds: vec![PeerSeed { id, name, address }],
        });
        placer.apply(Command::RaiseLevel { level: 3 });
        (1..=brokers).for_each(|id| placer.start(id));
        placer.conditions = Some(BrokerConditions::default());
        placer
    }

    pub(super) fn apply(&mut self, command: Command) {
        let command = match self.conditions.clone() {
            Some(conditions) => Command::Placed {
                conditions,
                command: Box::new(command),
            },
            None => command,
        };
        self.state.apply(command).unwrap();
    }

    fn add(&mut self, id: u16) {
        let (id, name, address) = (BrokerId::new(id), format!("b{id}"), String::new());
        self.apply(Command::Plan(PlanCommand::AddBroker { id, name, address }));
    }

    pub(super) fn start(&mut self, id: u16) {
        self.add(id);
        let registration = Registration {
            name: format!("b{id}"),
            client_address: format!("10.0.0.{id}:4747"),
            peer_address: String::new(),
            storage: StorageId::new(id.into()),
        };
        let id = BrokerId::new(id);
        self.apply(Command::RegisterBroker { id, registration });
    }

    pub(super) fn create(&mut self, topics: u32, partitions: u32, replicas: u32) {
        for _ in 0..topics {
            let number = u128::try_from(self.state.topology.topics.len()).unwrap();
            self.apply(Command::CreateTopic {
                id: TopicId::new(number),
                name: TopicName::try_from(format!("t{number}").as_str()).unwrap(),
                partitions,
                replicas,
                settings: TopicSettings::default(),
                segment_bytes: ByteSize::new(1 << 20),
            });
        }
    }

    pub(super) fn alter(&mut self, topic: u128, partitions: Option<u32>, replicas: Option<u32>) {
        self.apply(Command::AlterTopic {
            id: TopicId::new(topic),
            change: TopicChange {
                partitions,
                replicas,
                ..TopicChange::default()
            },
            down: self.conditions.clone().unwrap_or_default().down,
        });
    }

    pub(super) fn complete_moves(&mut self) {
        let topology = self.state.topology.clone();
        for (partition, one) in topology
            .assignments()
            .filter(|(_, assignment)| assignment.moving.is_some())
        {
            let to = one.planned().iter().map(|held| held.replica).collect();
            self.apply(Command::Plan(PlanCommand::CompleteMove { partition, to }));
        }
    }

    /// The planned brokers of each partition.
    pub(super) fn sets(&self) -> Vec<Vec<u16>> {
        let planned = self
            .state
            .topology
            .assignments()
            .map(|(_, assignment)| assignment.planned());
        planned
            .map(|all| all.iter().map(|held| held.broker.get()).collect())
            .collect()
    }

    /// For each broker, how often `select` returns it.
    fn count(&self, select: impl Fn(&[u16]) -> &[u16]) -> Vec<usize> {
        let brokers = self.state.topology.brokers.keys();
        let mut counts: BTreeMap<_, _> = brokers.map(|id| (id.get(), 0)).collect();
        for id in self.sets().iter().flat_map(|set| select(set)) {
            *counts.get_mut(id).unwrap() += 1;
        }
        counts.into_values().collect()
    }

    pub(super) fn leads(&self) -> Vec<usize> {
        self.count(|set| &set[..1])
    }

    pub(super) fn holds(&self) -> Vec<usize> {
        self.count(|set| set)
    }

    fn alarms(&self) -> Vec<String> {
        let alarms = few_replicas(&self.state.topology).into_iter();
        alarms.map(|alarm| alarm.text.into_string()).collect()
    }
}

pub(super) fn gap(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn each_of_nine_brokers_leads_20_to_25_of_200_topics() {
    let mut placer = Placer::of(9);
    placer.create(200, 1, 0);
    let leads = placer.leads();
    assert!(leads.iter().all(|led| (20..=25).contains(led)), "{leads:?}");
    assert!(gap(&placer.holds()) <= 1, "{:?}", placer.holds());
}

#[test]
fn leaderships_of_a_failed_broker_go_to_many_others() {
    for (brokers, topics, most) in [(3, 42, 7), (9, 200, 6)] {
        let mut placer = Placer::of(brokers);
        placer.create(topics, 1, 0);
        for failed in 1..=brokers {
            let elected = placer.count(|set| if set[0] == failed { &set[2..] } else { &[] });
            assert!(elected.iter().all(|led| *led <= most), "{elected:?}");
        }
    }
}

#[test]
fn new_brokers_lead_new_topics() {
    let mut placer = Placer::of(3);
    placer.create(30, 1, 0);
    (4..=5).for_each(|id| placer.start(id));
    placer.create(10, 1, 0);
    assert_eq!(placer.leads(), [10, 10, 10, 5, 5]);
}

#[test]
fn no_change_uses_a_broker_that_is_down_full_or_unstarted() {
    let mut placer = Placer::of(6);
    placer.add(7);
    placer.conditions = Some(BrokerConditions {
        down: ids(&[1]),
        low_disk: ids(&[2]),
        unfit_to_lead: Vec::new(),
    });
    placer.create(4, 3, 2);
    placer.alter(0, Some(9), None);
    placer.alter(1, None, Some(3));
    placer.complete_moves();
    let id = BrokerId::new(6);
    placer.apply(Command::Plan(PlanCommand::RemoveBroker { id }));
    let holds = placer.holds();
    assert_eq!([holds[0], holds[1], holds[5], holds[6]], [0; 4]);
    assert!(gap(&placer.leads()[2..5]) <= 2, "{:?}", placer.leads());
}

#[test]
fn broker_that_is_down_is_the_last_choice_and_never_leads() {
    let mut placer = Placer::of(3);
    placer.conditions = Some(BrokerConditions {
        down: ids(&[1]),
        low_disk: ids(&[2]),
        unfit_to_lead: Vec::new(),
    });
    placer.create(4, 1, 0);
    assert_eq!(
        (placer.holds(), placer.leads()),
        (vec![4, 4, 4], vec![0, 2, 2])
    );
    placer.create(2, 1, 2);
    assert_eq!(placer.holds(), [4, 6, 6]);
}

#[test]
fn drained_or_unfit_broker_gets_replicas_but_does_not_lead() {
    let mut placer = Placer::of(4);
    let id = BrokerId::new(1);
    let draining = true;
    placer.apply(Command::Plan(PlanCommand::DrainBroker { id, draining }));
    placer.conditions.as_mut().unwrap().unfit_to_lead = ids(&[2]);
    placer.create(4, 1, 1);
    placer.create(8, 1, 2);
    assert_eq!(placer.leads(), [0, 0, 6, 6]);
    assert_eq!(placer.holds(), [4, 4, 6, 6]);
}

#[test]
fn fewer_replicas_keep_their_leaders_and_stay_even() {
    let mut placer = Placer::of(5);
    placer.create(1, 50, 3);
    let leads = placer.leads();
    placer.alter(0, None, Some(2));
    assert_eq!(placer.leads(), leads);
    assert!(gap(&placer.holds()) <= 3, "{:?}", placer.holds());
}

#[test]
fn early_topic_is_reported_until_it_has_its_replicas() {
    let mut placer = Placer::of(1);
    placer.create(1, 6, 0);
    placer.add(2);
    assert!(placer.alarms().is_empty());
    for brokers in 2..=3 {
        placer.start(brokers);
        let repair = format!("`quorate topic set t0 --replicas {brokers}`");
        assert!(
            placer.alarms()[0].ends_with(&repair),
            "{:?}",
            placer.alarms()
        );
        placer.alter(0, None, Some(brokers.into()));
        assert!(placer.alarms()[0].ends_with("being copied"));
        placer.complete_moves();
        assert!(placer.alarms().is_empty());
    }
    assert_eq!(placer.leads(), [2, 2, 2]);
}

#[test]
fn number_of_replicas_that_was_asked_for_is_not_reported() {
    let mut placer = Placer::of(1);
    placer.create(1, 1, 1);
    placer.create(17, 1, 0);
    (2..=3).for_each(|id| placer.start(id));
    assert_eq!(placer.alarms().len(), 17);
    assert!(placer.alarms()[16].contains("1 more topic:"));
    placer.alter(1, None, Some(1));
    let alarms = placer.alarms();
    assert_eq!(alarms.len(), 16);
    assert!(
        alarms
            .iter()
            .all(|text| text.contains("--replicas 3") && !text.contains(" t0 "))
    );
}

/// The partitions that version 0.2 adds to brokers with this many replicas.
fn placed_by_version_two(mut loads: Vec<usize>, partitions: u32, replicas: u32) -> Vec<Vec<u16>> {
    let mut leads = vec![0; loads.len()];
    let place = |_| {
        let mut chosen: Vec<_> = (0..loads.len()).collect();
        chosen.sort_by_key(|at| (loads[*at], *at));
        chosen.truncate(replicas.try_into().unwrap());
        chosen.sort_by_key(|at| (leads[*at], *at));
        chosen.iter().for_each(|at| loads[*at] += 1);
        leads[chosen[0]] += 1;
        chosen
            .iter()
            .map(|at| u16::try_from(at + 1).unwrap())
            .collect()
    };
    (0..partitions).map(place).collect()
}

/// The broker that version 0.2 adds to a partition.
fn added_by_version_two(loads: &mut [usize], taken: &[u16]) -> u16 {
    let free = (1u16..)
        .zip(loads.iter_mut())
        .filter(|(id, _)| !taken.contains(id));
    let (id, load) = free.min_by_key(|(id, load)| (**load, *id)).unwrap();
    *load += 1;
    id
}

proptest! {
    #[test]
    fn commands_of_level_2_place_as_version_two_does(
        brokers in 5u16..9,
        topics in proptest::collection::vec((1u32..12, 1u32..4), 1..6),
        removed in 1u16..6,
    ) {
        let mut placer = Placer::of(brokers);
        placer.conditions = None;
        let mut expected = Vec::new();
        for (topic, (partitions, replicas)) in (0..).zip(&topics) {
            expected.extend(placed_by_version_two(placer.holds(), *partitions, *replicas));
            placer.create(1, *partitions, *replicas);
            expected.extend(placed_by_version_two(placer.holds(), 3, *replicas));
            placer.alter(topic, Some(partitions + 3), None);
        }
        prop_assert_eq!(&placer.sets(), &expected);
        let (mut loads, (partitions, replicas)) = (placer.holds(), topics[0]);
        for set in &mut expected[..usize::try_from(partitions + 3).unwrap()] {
            set.push(added_by_version_two(&mut loads, set));
        }
        placer.alter(0, None, Some(replicas + 1));
        placer.complete_moves();
        prop_assert_eq!(&placer.sets(), &expected);
        for set in &mut expected {
            if let Some(at) = set.iter().position(|id| *id == removed) {
                set[at] = added_by_version_two(&mut loads, set);
            }
        }
        placer.apply(Command::Plan(PlanCommand::RemoveBroker { id: BrokerId::new(removed) }));
        prop_assert_eq!(&placer.sets(), &expected);
    }

    #[test]
    fn replicas_and_leaders_of_a_topic_are_spread_evenly(
        brokers in 1u16..8,
        partitions in 1u32..40,
        replicas in 1u32..5,
    ) {
        let mut placer = Placer::of(brokers);
        let replicas = replicas.min(brokers.into());
        placer.create(1, partitions, replicas);
        for mut set in placer.sets() {
            set.sort_unstable();
            set.dedup();
            prop_assert_eq!(set.len(), usize::try_from(replicas).unwrap());
        }
        prop_assert_eq!(placer.sets().len(), usize::try_from(partitions).unwrap());
        prop_assert!(gap(&placer.holds()) <= 1, "{:?}", placer.holds());
        prop_assert!(gap(&placer.leads()) <= 2, "{:?}", placer.leads());
    }
}
