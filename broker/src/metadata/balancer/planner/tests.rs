//! The planner on generated clusters. The number in a failure is the seed.

use quorate_protocol::MoveReason;
use quorate_protocol::internal::split_mix;

use crate::metadata::balancer::planner::{
    Allowed, BrokerInput, ClusterInput, DiskRoom, Obstruction, PartitionInput, PlannedStep, plan,
    plan_to_end,
};
use crate::metrics::float;

const ALL: Allowed = Allowed {
    replicas: true,
    leaders: true,
    settled: true,
    limited: true,
};
const GIB: i64 = 1 << 30;

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1 << 32;
        usize::try_from(split_mix(self.0) % end as u64).unwrap()
    }
}

fn add_brokers(cluster: &mut ClusterInput, count: usize, zones: usize) {
    for _ in 0..count {
        cluster.brokers.push(BrokerInput {
            zone: cluster.brokers.len() % zones,
            member: true,
            up: true,
            may_lead: true,
            disk: Some(DiskRoom {
                spare: 100_000 * GIB,
                reserve: 10 * GIB,
            }),
            ..BrokerInput::default()
        });
    }
}

/// Partitions with three replicas on neighbouring brokers, which are in different zones if there
/// are three.
fn cluster(brokers: usize, zones: usize, partitions: usize) -> ClusterInput {
    let mut cluster = ClusterInput::default();
    add_brokers(&mut cluster, brokers, zones);
    for number in 0..partitions {
        let replicas: Vec<_> = (0..3).map(|rank| (number + rank) % brokers).collect();
        cluster.partitions.push(PartitionInput {
            in_sync: replicas.clone(),
            replicas,
            per_zone: 3_usize.div_ceil(zones),
            ..PartitionInput::default()
        });
    }
    cluster
}

/// Sizes and rates that differ by a factor of up to 64.
fn add_load(cluster: &mut ClusterInput, dice: &mut Dice) {
    for partition in &mut cluster.partitions {
        partition.bytes = 50_000_000 << dice.below(7);
        partition.written = float(100_000 << dice.below(7));
        partition.delivered = partition.written * float(dice.below(3) as u64);
    }
}

fn zone_maximum(cluster: &ClusterInput, partition: &PartitionInput) -> usize {
    let zones: Vec<_> = partition
        .replicas
        .iter()
        .map(|at| cluster.brokers[*at].zone)
        .collect();
    let share = |zone| zones.iter().filter(|other| *other == zone).count();
    zones.iter().map(share).max().unwrap()
}

/// Runs rounds until there is no step, and checks each step.
fn settle(cluster: &mut ClusterInput) -> Vec<PlannedStep> {
    let mut all = Vec::new();
    for _ in 0..500 {
        let steps = plan(cluster, ALL).steps;
        if steps.is_empty() {
            return all;
        }
        let before = cluster.clone();
        cluster.start(&steps);
        cluster.complete_moves();
        for step in &steps {
            let [old, new] = [&before, &*cluster].map(|state| &state.partitions[step.partition]);
            let target = &cluster.brokers[step.to];
            assert!(target.up && old.replicas.contains(&step.from), "{step:?}");
            assert!(step.reason == MoveReason::LEADERS || !target.cordoned);
            assert!(step.reason == MoveReason::REPAIR || !old.pinned);
            assert!(new.replicas.iter().filter(|at| **at == step.to).count() == 1);
            assert!(new.replicas.len() == 3 && new.in_sync.len() >= old.in_sync.len());
            assert!(
                zone_maximum(cluster, new) <= zone_maximum(&before, old),
                "{step:?}"
            );
            assert_eq!(
                steps
                    .iter()
                    .filter(|other| other.partition == step.partition)
                    .count(),
                1
            );
        }
        all.extend(steps);
    }
    panic!("the steps do not end");
}

fn moves(steps: &[PlannedStep]) -> usize {
    steps
        .iter()
        .filter(|step| step.reason != MoveReason::LEADERS)
        .count()
}

/// The largest distance of a broker from the mean, as a fraction of it.
fn skew(cluster: &ClusterInput, holders: usize, weight: fn(&PartitionInput) -> f64) -> f64 {
    let mut sums = vec![0.0; cluster.brokers.len()];
    for partition in &cluster.partitions {
        partition
            .replicas
            .iter()
            .take(holders)
            .for_each(|at| sums[*at] += weight(partition));
    }
    let mean = sums.iter().sum::<f64>() / float(sums.len() as u64);
    sums.iter()
        .map(|sum| (sum / mean - 1.0).abs())
        .fold(0.0, f64::max)
}

fn lose(cluster: &mut ClusterInput, at: usize) {
    cluster.brokers[at].up = false;
    cluster.brokers[at].lost = true;
    for partition in &mut cluster.partitions {
        partition.in_sync.retain(|other| *other != at);
    }
}

#[test]
fn growth_is_even_with_nearly_the_fewest_moves() {
    for seed in 0..24 {
        let mut dice = Dice(seed);
        let zones = [1, 3][dice.below(2)];
        let (before, added) = (3 + 3 * dice.below(2), zones * (1 + dice.below(2)));
        let mut cluster = cluster(before, zones, 300 + dice.below(100));
        if seed % 2 == 1 {
            add_load(&mut cluster, &mut dice);
        }
        settle(&mut cluster);
        add_brokers(&mut cluster, added, zones);
        let moved = moves(&settle(&mut cluster));
        let fewest = 3 * cluster.partitions.len() * added / (before + added);
        assert!(10 * moved <= 11 * fewest, "{seed}: {moved} for {fewest}");
        assert!(
            skew(&cluster, 3, |_| 1.0) <= 0.1 && skew(&cluster, 1, |_| 1.0) <= 0.1,
            "{seed}"
        );
        assert!(
            skew(&cluster, 3, |partition| float(partition.bytes + 1)) <= 0.1,
            "{seed}"
        );
    }
}

#[test]
fn steps_begin_above_one_margin_and_end_at_a_lower_one() {
    // Brokers 0 to 2 get this many more replicas than the other three, which have 102.
    let moves_with = |more: usize, moving: bool, pinned: bool| {
        let mut uneven = cluster(6, 1, 204);
        uneven.partitions.extend(cluster(3, 1, more).partitions);
        uneven.partitions[0].moving = moving;
        uneven.partitions[0].pinned = pinned;
        moves(&plan(&uneven, ALL).steps)
    };
    assert_eq!(moves_with(6, false, false), 0);
    assert_eq!(moves_with(7, false, false), 6);
    assert_eq!(moves_with(6, true, false), 6);
    assert_eq!(moves_with(6, true, true), 0);
}

#[test]
fn steps_end_and_keep_safety_in_any_cluster() {
    for seed in 0..200 {
        let mut dice = Dice(seed);
        let (brokers, zones) = (3 + dice.below(7), 1 + dice.below(3));
        let mut cluster = cluster(brokers, zones, dice.below(40));
        add_brokers(&mut cluster, dice.below(3), zones);
        if dice.below(2) == 0 {
            add_load(&mut cluster, &mut dice);
        }
        cluster
            .partitions
            .iter_mut()
            .for_each(|partition| partition.pinned = dice.below(8) == 0);
        cluster.brokers[dice.below(brokers)].cordoned = true;
        cluster.brokers[dice.below(brokers)].may_lead = false;
        cluster.brokers[dice.below(brokers)].outside_leader_zones = true;
        cluster.brokers[dice.below(brokers)].disk = Some(DiskRoom {
            spare: -GIB,
            reserve: GIB,
        });
        for _ in 0..dice.below(3) {
            lose(&mut cluster, dice.below(brokers));
        }
        settle(&mut cluster);
    }
}

#[test]
fn small_changes_of_the_rates_cause_no_steps_back_and_forth() {
    let (mut cluster, mut dice) = (cluster(9, 3, 300), Dice(1));
    add_load(&mut cluster, &mut dice);
    settle(&mut cluster);
    let rates: Vec<_> = cluster
        .partitions
        .iter()
        .map(|partition| partition.written)
        .collect();
    let steps = (0..60).map(|_| {
        for (partition, rate) in cluster.partitions.iter_mut().zip(&rates) {
            partition.written = rate * float(97 + dice.below(7) as u64) / 100.0;
        }
        settle(&mut cluster).len()
    });
    assert_eq!(steps.collect::<Vec<_>>()[30..], [0; 30]);
}

#[test]
fn lost_broker_is_replaced_within_its_zone_only() {
    let mut cluster = cluster(6, 3, 30);
    cluster.partitions[0].pinned = true;
    lose(&mut cluster, 0);
    let repairs = plan(
        &cluster,
        Allowed {
            settled: false,
            ..ALL
        },
    )
    .steps;
    assert!(repairs.iter().all(|step| (step.from, step.to) == (0, 3)));
    assert_eq!(repairs.len(), 15);
    lose(&mut cluster, 3);
    let waiting = plan(&cluster, ALL);
    assert_eq!(moves(&waiting.steps), 0);
    assert_eq!(waiting.obstructions[&Obstruction::NoReplacement(3)], 15);
    cluster.brokers[1].up = false;
    assert!(
        plan(&cluster, ALL)
            .obstructions
            .keys()
            .eq([&Obstruction::ManyDown])
    );
}

#[test]
fn replica_that_its_leader_reaches_is_not_lost() {
    let mut cluster = cluster(4, 1, 8);
    cluster.brokers[0].up = false;
    cluster.brokers[0].lost = true;
    assert_eq!(plan(&cluster, ALL).steps, []);
}

#[test]
fn zones_are_corrected_once_every_broker_has_one() {
    let mut cluster = cluster(6, 3, 12);
    cluster
        .brokers
        .iter_mut()
        .enumerate()
        .for_each(|(at, broker)| broker.zone = at / 2);
    cluster.zones_incomplete = true;
    assert_eq!(moves(&plan(&cluster, ALL).steps), 0);
    cluster.zones_incomplete = false;
    cluster.partitions[0].pinned = true;
    let obstructions = plan(&cluster, ALL).obstructions;
    assert_eq!(obstructions, [(Obstruction::PinnedInZone, 1)].into());
    cluster.partitions[0].pinned = false;
    settle(&mut cluster);
    assert!(
        cluster
            .partitions
            .iter()
            .all(|partition| zone_maximum(&cluster, partition) == 1)
    );
}

#[test]
fn full_disk_is_relieved_or_reported() {
    let mut cluster = cluster(4, 1, 8);
    cluster
        .partitions
        .iter_mut()
        .for_each(|partition| partition.bytes = 1 << 30);
    let mut with_spare = |full, others| {
        for (at, broker) in cluster.brokers.iter_mut().enumerate() {
            let spare = if at == 0 { full } else { others };
            broker.disk = Some(DiskRoom {
                spare,
                reserve: GIB,
            });
        }
        let planned = plan(
            &cluster,
            Allowed {
                settled: false,
                ..ALL
            },
        );
        (
            planned.steps.len(),
            planned.obstructions.contains_key(&Obstruction::DiskFull(0)),
        )
    };
    assert_eq!(with_spare(0, 2 * GIB), (0, false));
    assert_eq!(with_spare(-GIB - 1, 2 * GIB), (2, false));
    assert_eq!(with_spare(-1, 2 * GIB - 1), (0, true));
}

#[test]
fn broker_receives_32_small_moves_or_4_large_ones() {
    for (bytes, most) in [(0, 32), (1 << 27, 8), (1 << 30, 4)] {
        let mut cluster = cluster(3, 1, 400);
        cluster
            .partitions
            .iter_mut()
            .for_each(|partition| partition.bytes = bytes);
        add_brokers(&mut cluster, 1, 1);
        let steps = plan(&cluster, ALL).steps;
        assert_eq!(steps.len(), most);
        cluster.start(&steps);
        assert_eq!(plan(&cluster, ALL).steps, []);
        let rest = plan_to_end(
            cluster,
            Allowed {
                limited: false,
                ..ALL
            },
        );
        assert!((285..=300).contains(&(most + moves(&rest))));
    }
}

#[test]
fn leaders_go_to_their_zones_256_at_a_time() {
    let mut cluster = cluster(6, 3, 600);
    cluster
        .brokers
        .iter_mut()
        .for_each(|broker| broker.outside_leader_zones = broker.zone != 1);
    assert_eq!(plan(&cluster, ALL).steps.len(), 256);
    assert_eq!(moves(&settle(&mut cluster)), 0);
    assert!(
        cluster
            .partitions
            .iter()
            .all(|partition| partition.replicas[0] % 3 == 1)
    );
}

#[test]
fn replica_does_not_return_to_the_broker_that_it_has_left() {
    let mut cluster = cluster(3, 1, 8);
    add_brokers(&mut cluster, 1, 1);
    cluster
        .partitions
        .iter_mut()
        .for_each(|partition| partition.recent_holders = vec![3]);
    assert_eq!(moves(&settle(&mut cluster)), 0);
}

#[test]
fn drained_broker_gets_replicas_but_no_only_one() {
    for (replicas, is_disk_full) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut cluster = cluster(3, 1, 12);
        for partition in &mut cluster.partitions {
            partition.replicas.truncate(replicas);
            partition.in_sync.truncate(replicas);
            partition.bytes = 1 << 20;
        }
        if is_disk_full {
            cluster.brokers[0].disk.as_mut().unwrap().spare = -GIB;
        }
        add_brokers(&mut cluster, 1, 1);
        cluster.brokers[3].may_lead = false;
        let steps = plan_to_end(cluster, ALL);
        assert_eq!(
            steps.iter().any(|step| step.to == 3),
            replicas > 1,
            "{steps:?}"
        );
    }
}
