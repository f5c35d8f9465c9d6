//! Runs the balancer's planner on a large generated cluster, and prints time per round, memory and
//! moves.
//!
//! Usage: `cargo run --release --example planner [BROKERS PARTITIONS]`, by default 100 and 100,000.
#![expect(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "this program measures time and prints it"
)]

use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use quorate_broker::metadata::planner::{
    Allowed, BrokerInput, ClusterInput, DiskRoom, PartitionInput, plan, plan_to_end,
};
use quorate_broker::metrics::float;
use quorate_protocol::MoveReason;

const ZONES: usize = 3;
const ALL: Allowed = Allowed {
    replicas: true,
    leaders: true,
    settled: true,
    limited: true,
};

fn main() -> Result<(), Box<dyn Error>> {
    let argument = |at, default| {
        std::env::args()
            .nth(at)
            .map_or(Ok(default), |text| text.parse())
    };
    let (brokers, partitions): (usize, usize) = (argument(1, 100)?, argument(2, 100_000)?);
    let before = brokers * 9 / 10 / ZONES * ZONES;
    if before == 0 {
        return Err("name at least 4 brokers".into());
    }
    let mut cluster = ClusterInput {
        brokers: (0..before).map(broker).collect(),
        partitions: (0..partitions)
            .map(|number| partition(number, before))
            .collect(),
        zones_incomplete: false,
    };
    println!(
        "{partitions} partitions with 3 replicas in {ZONES} zones; sizes and rates differ by up to 64 times"
    );
    settle(
        &format!("{before} brokers, placed at random"),
        &mut cluster,
        None,
    );
    cluster.brokers.extend((before..brokers).map(broker));
    let began = Instant::now();
    let steps = plan_to_end(
        cluster.clone(),
        Allowed {
            limited: false,
            ..ALL
        },
    );
    println!(
        "dry run of the growth: {} steps in {:.0?}",
        steps.len(),
        began.elapsed()
    );
    let fewest = (0..ZONES).map(|zone| {
        let count = |end| (0..end).filter(|at| at % ZONES == zone).count();
        partitions * (count(brokers) - count(before)) / count(brokers)
    });
    settle(
        &format!("growth to {brokers} brokers"),
        &mut cluster,
        Some(fewest.sum()),
    );
    let held = cluster
        .partitions
        .iter()
        .filter(|one| one.replicas.contains(&0))
        .count();
    if let Some(lost) = cluster.brokers.first_mut() {
        lost.up = false;
        lost.lost = true;
    }
    for partition in &mut cluster.partitions {
        partition.in_sync.retain(|at| *at != 0);
    }
    settle("a lost broker", &mut cluster, Some(held));
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!(
        "peak memory of this process: {}",
        peak.unwrap_or("unknown").trim()
    );
    Ok(())
}

fn settle(title: &str, cluster: &mut ClusterInput, fewest: Option<usize>) {
    let (mut times, mut moves, mut transfers) = (Vec::new(), 0, 0);
    loop {
        let began = Instant::now();
        let steps = plan(cluster, ALL).steps;
        times.push(began.elapsed());
        if steps.is_empty() {
            break;
        }
        let leaders = steps
            .iter()
            .filter(|step| step.reason == MoveReason::LEADERS)
            .count();
        moves = moves + steps.len() - leaders;
        transfers += leaders;
        cluster.start(&steps);
        cluster.complete_moves();
    }
    let at_rest = times.last().copied().unwrap_or_default();
    times.sort_unstable();
    let time = |at: usize| times.get(at).copied().unwrap_or(Duration::ZERO);
    let fewest = fewest
        .map(|count| format!(" (an even share is {count})"))
        .unwrap_or_default();
    println!(
        "{title}: {moves} moves{fewest} and {transfers} changes of leaders in {} rounds; a round takes {:.0?} (median), \
         {:.0?} (longest), {at_rest:.0?} (at rest)",
        times.len(),
        time(times.len() / 2),
        time(times.len() - 1),
    );
}

fn broker(at: usize) -> BrokerInput {
    BrokerInput {
        zone: at % ZONES,
        member: true,
        up: true,
        may_lead: true,
        disk: Some(DiskRoom {
            spare: 1 << 50,
            reserve: 0,
        }),
        ..BrokerInput::default()
    }
}

fn partition(number: usize, brokers: usize) -> PartitionInput {
    let random = |purpose: usize, end: usize| {
        let mut hasher = DefaultHasher::new();
        (number, purpose).hash(&mut hasher);
        usize::try_from(hasher.finish() % end as u64).unwrap_or(0)
    };
    let in_zone = |rank| random(rank, brokers / ZONES) * ZONES + (number + rank) % ZONES;
    let replicas: Vec<_> = (0..ZONES).map(in_zone).collect();
    PartitionInput {
        in_sync: replicas.clone(),
        replicas,
        per_zone: 1,
        bytes: 4_000_000 << random(ZONES, 7),
        written: float(2_000 << random(ZONES + 1, 7)),
        ..PartitionInput::default()
    }
}
