//! Tests of placement in zones, and of what is reported about it.

use std::sync::Arc;

use proptest::prelude::*;
use quorate_protocol::BrokerId;

use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::state::apply::State;
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::Command;
use crate::metadata::tests::placement::{Placer, gap, ids};
use crate::metadata::zones::state::ZoneLayout;
use crate::metadata::zones::status::{ZoneSurvey, missing_zones};

/// Brokers 1, 2, ... with one letter each as its zone; `-` is none.
pub(in crate::metadata) fn layout(zones: &str) -> ZoneLayout {
    let names = zones.split("").filter(|name| !name.is_empty());
    let brokers = (1..).map(BrokerId::new).zip(names);
    ZoneLayout::new(brokers.map(|(id, name)| (id, name.trim_matches('-'), true)))
}

fn set_zone(id: u16, zone: &str) -> Command {
    let (id, zone) = (BrokerId::new(id), zone.to_owned());
    Command::Plan(PlanCommand::SetZone { id, zone })
}

/// Gives brokers 1, 2, ... one letter each as its zone; `-` is none.
fn set_zones(placer: &mut Placer, zones: &str) {
    for (id, zone) in (1..).zip(zones.chars()) {
        placer.apply(set_zone(id, zone.to_string().trim_matches('-')));
    }
}

fn cluster(zones: &str) -> Placer {
    let mut placer = Placer::of(u16::try_from(zones.len()).unwrap());
    set_zones(&mut placer, zones);
    placer
}

/// The zones of each partition's planned replicas, sorted.
fn spread(placer: &Placer) -> Vec<String> {
    let zones = |set: &Vec<u16>| {
        let mut zones: Vec<_> = ids(set)
            .into_iter()
            .map(|id| placer.state.topology.zone_of(id))
            .collect();
        zones.sort_unstable();
        zones.concat()
    };
    placer.sets().iter().map(zones).collect()
}

fn set_down(placer: &mut Placer, down: &[u16]) {
    placer.conditions.as_mut().unwrap().down = ids(down);
}

#[test]
fn nine_brokers_in_three_zones_share_200_topics_evenly() {
    for zones in ["abcabcabc", "aaabbbccc"] {
        let mut placer = cluster(zones);
        placer.create(200, 1, 0);
        assert!(spread(&placer).iter().all(|zones| zones == "abc"));
        let leads = placer.leads();
        assert!(leads.iter().all(|led| (20..=25).contains(led)), "{leads:?}");
        assert!(gap(&placer.holds()) <= 1, "{:?}", placer.holds());
    }
}

#[test]
fn zone_that_is_down_gets_its_replica_but_no_leader() {
    let mut placer = cluster("abcabc");
    set_down(&mut placer, &[1, 4, 2]);
    placer.create(1, 12, 0);
    assert!(spread(&placer).iter().all(|zones| zones == "abc"));
    let (leads, holds) = (placer.leads(), placer.holds());
    assert_eq!((leads[0], leads[3], holds[1]), (0, 0, 0));
}

#[test]
fn new_partition_has_a_majority_that_is_up() {
    let mut placer = cluster("aab");
    set_down(&mut placer, &[3]);
    placer.create(1, 3, 2);
    assert_eq!(spread(&placer), ["aa"; 3]);
}

#[test]
fn shrinking_partition_keeps_the_replicas_that_are_up() {
    let mut placer = cluster("aab");
    placer.create(2, 6, 3);
    placer.alter(0, None, Some(2));
    set_down(&mut placer, &[3]);
    placer.alter(1, None, Some(2));
    assert_eq!(spread(&placer), [["ab"; 6], ["aa"; 6]].concat());
}

#[test]
fn survey_counts_majorities_and_violations() {
    let mut placer = Placer::of(3);
    placer.create(1, 4, 3);
    placer.start(4);
    set_zones(&mut placer, "aab-");
    let survey = ZoneSurvey::of(&placer.state.topology);
    assert_eq!(Vec::from_iter(survey.majorities), [("a".to_owned(), 4)]);
    assert_eq!(survey.violations, 4);
    let alarms = missing_zones(&placer.state.topology);
    assert_eq!(
        Vec::from_iter(alarms.iter().filter_map(|alarm| alarm.broker)),
        ids(&[4])
    );
    set_zones(&mut placer, "abcc");
    let survey = ZoneSurvey::of(&placer.state.topology);
    assert_eq!((survey.majorities.len(), survey.violations), (0, 0));
    assert!(missing_zones(&placer.state.topology).is_empty());
}

#[test]
fn zones_need_level_3_and_leave_with_their_broker() {
    let refused = State::default().apply(set_zone(1, "a")).unwrap_err();
    assert!(refused.detail.contains("finalize"), "{refused}");
    let mut placer = cluster("ab");
    placer.state.apply(set_zone(3, "a")).unwrap_err();
    let id = BrokerId::new(2);
    placer.apply(Command::Plan(PlanCommand::RemoveBroker { id }));
    placer.apply(Command::Plan(PlanCommand::ForgetBroker { id }));
    assert_eq!(placer.state.topology.zone_of(id), "");
}

/// `QUORATE_PLACED_TOPICS=10000` makes it 100,000 partitions.
#[test]
fn hundred_brokers_in_four_zones_are_filled_evenly() {
    let topics = std::env::var("QUORATE_PLACED_TOPICS").map_or(100, |text| text.parse().unwrap());
    let mut placer = Placer::of(1);
    // More brokers than a cluster admits.
    let topology = Arc::make_mut(&mut placer.state.topology);
    let first = topology.brokers[&BrokerId::new(1)].clone();
    topology
        .brokers
        .extend((2..=100).map(|id| (BrokerId::new(id), first.clone())));
    set_zones(&mut placer, &"abcd".repeat(25));
    placer.create(topics, 10, 3);
    assert_eq!(ZoneSurvey::of(&placer.state.topology).violations, 0);
    let (leads, holds) = (placer.leads(), placer.holds());
    assert!(gap(&holds) <= 3 && gap(&leads) <= 4, "{holds:?} {leads:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_placement_keeps_the_zone_rule(zones in "[abcd]{6,10}", replicas in 1u32..5, down in 1u16..7) {
        let mut placer = cluster(&zones);
        let violations = |placer: &Placer| ZoneSurvey::of(&placer.state.topology).violations;
        // Of two replicas, both must be up.
        set_down(&mut placer, &Vec::from_iter((replicas != 2).then_some(down)));
        placer.create(2, 5, replicas);
        placer.alter(0, Some(9), None);
        placer.alter(1, None, Some(replicas + 1));
        placer.complete_moves();
        prop_assert_eq!(violations(&placer), 0);
        placer.apply(Command::Plan(PlanCommand::RemoveBroker { id: BrokerId::new(2) }));
        placer.complete_moves();
        prop_assert_eq!(violations(&placer), 0);
        // A broker that has restarted counts the replicas anew, and must decide in the same way.
        placer.apply(Command::DeleteTopic { name: "t1".try_into().unwrap() });
        let state = checkpoint::decode(&checkpoint::encode(&placer.state)).unwrap();
        let mut restarted = Placer { state, conditions: placer.conditions.clone() };
        placer.create(3, 2, 3);
        restarted.create(3, 2, 3);
        prop_assert_eq!(placer.state, restarted.state);
    }
}
