//! The table of what can be slow: one of its kind, many, or all.
//!
//! In each cell, a client with a healthy path to a healthy majority keeps half of its rate,
//! although it has the identity of the slow ones. Slow work still ends. No leadership moves unless
//! that helps, and then only once. Within 30 s of the end, rates and health are as before.
//!
//! Two further rows have rules of their own: `ordinary` and `causes`.
//!
//! The row of HTTP clients is in `gateway/tests/gateway/slow_clients.rs`.
//!
//! `--slow all` runs every cell, and `--slow readers-many` runs one. The rows are disks, the disk
//! of the metadata leader, links between brokers, partitions, readers and uploads.

mod causes;
mod cells;
mod clients;
mod ordinary;
mod scene;

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use quorate::Client;
use quorate::admin::ClusterHealth;

use crate::large_topic::run as run_task;
use crate::lasting::wait_until_healthy;
use crate::run::PROBING;
use crate::slowness::cells::{BROKERS, Slow, SlowCell};
use crate::slowness::clients::{Rounds, create_topics};
use crate::slowness::scene::{LITTLE_MEMORY, SEED};
use crate::world::{World, world_directory};
use crate::{clock, interpose, trace};

const MEASURED: Duration = Duration::from_secs(5);
/// The time to detect a slow disk and to move its leaderships.
const DETECTION: Duration = Duration::from_secs(20);
/// The rate is measured so many times while the fault lasts.
const MEASUREMENTS: u64 = 6;
const RECOVERY: Duration = Duration::from_secs(30);

/// Simulates a cell, and returns its figures or why it has failed.
type CellRun = Box<dyn FnOnce() -> Result<String, String> + Send>;

fn all_cells() -> impl Iterator<Item = (String, CellRun)> {
    let slow =
        SlowCell::all().map(|cell| (cell.name(), Box::new(move || simulate(cell)) as CellRun));
    let others = ordinary::CELLS.into_iter().chain(causes::CELLS);
    slow.chain(others.map(|(name, run)| (name.to_owned(), Box::new(run) as CellRun)))
}

/// Runs the cell with this name, or each cell in a process of its own. Returns whether all pass.
pub(crate) fn run(name: &str, aloud: bool) -> bool {
    let names: Vec<_> = all_cells().map(|(name, _)| name).collect();
    if name == "all" {
        let fails = |name: &&String| {
            let mut child = Command::new(std::env::current_exe().unwrap());
            !child.args(["--slow", name]).status().unwrap().success()
        };
        return names.iter().filter(fails).count() == 0;
    }
    let Some((_, cell)) = all_cells().find(|(own, _)| own == name) else {
        eprintln!("unknown cell `{name}`; there are all, {}", names.join(", "));
        return false;
    };

    interpose::enable(SEED);
    let thread = std::thread::Builder::new().stack_size(crate::batch::STACK_BYTES);
    let result = thread
        .spawn(move || {
            begin_logs(aloud);
            cell()
        })
        .unwrap()
        .join()
        .unwrap();
    match &result {
        Ok(figures) => println!("{name:18} ok: {figures}"),
        Err(why) => println!("{name:18} FAILED: {why}"),
    }
    result.is_ok()
}

fn begin_logs(aloud: bool) {
    if aloud {
        tracing_subscriber::fmt()
            .with_writer(|| crate::host::Log)
            .with_ansi(false)
            .without_time()
            .init();
    }
    trace::begin(None, aloud);
}

fn simulate(cell: SlowCell) -> Result<String, String> {
    let dir = world_directory();
    let world = &mut World::new(SEED, dir.path(), BROKERS, 0, 0, cell.hosts());
    for broker in &mut world.brokers {
        broker.set_segment_bytes(256 << 20);
        if matches!(cell.slow, Slow::Readers | Slow::Uploads) {
            broker.memory = LITTLE_MEMORY;
        }
    }

    let connecting = world.clients[PROBING].start(&world.network);
    let first = connecting.clone();
    let (operator, order) = run_task(world, "no topics", async move {
        let operator = first.connect().await;
        wait_until_healthy(&operator).await?;
        let metadata_leader = operator.admin().cluster_status().await?.metadata.leader;
        let order = cell.order_of_brokers(metadata_leader.unwrap());
        create_topics(&operator, cell, order).await?;
        Ok((operator, order))
    })?;

    let identity = world.new_principal(PROBING, "shared");
    let service = connecting.with_identity(identity.clone());
    let healthy = Rounds::start(world, service.clone(), cell);
    world.run_for(MEASURED);
    let usual = healthy.count_during(world, MEASURED);
    assert!(usual > 10, "{usual} rounds without a fault");
    let terms_before = terms(world, &operator)?;

    let slow_work = cell.begin(world, order, &identity);
    world.run_for(if cell.may_move() { DETECTION } else { MEASURED });
    let newcomer = Rounds::start(world, service, cell);
    let during: u64 = (0..MEASUREMENTS)
        .map(|_| healthy.count_during(world, MEASURED))
        .sum();
    let percent = 100 * during / (usual * MEASUREMENTS);
    let newcomer_percent = 100 * newcomer.count() / (usual * MEASUREMENTS);
    let slow_done = slow_work.as_ref().map(Rounds::count);
    let terms_after = terms(world, &operator)?;
    let moves = terms_after
        .iter()
        .map(|(group, term)| term - terms_before[group])
        .max()
        .unwrap();

    SlowCell::end(world);
    let ended = clock::now();
    let mut has_recovered = false;
    while !has_recovered && clock::now() < ended + RECOVERY {
        let rounds = healthy.count_during(world, MEASURED);
        let admin = operator.admin();
        let status = run_task(
            world,
            "no status",
            async move { admin.cluster_status().await },
        )?;
        has_recovered = rounds * 10 >= usual * 8
            && status.health == ClusterHealth::Ok
            && slow_work
                .as_ref()
                .is_none_or(|work| work.count() == cell.slow_steps());
    }

    let figures = format!(
        "{percent} % of the rate, a new client {newcomer_percent} %, {moves} moves, back in {} s",
        (clock::now() - ended).as_secs()
    );
    let least = percent.min(newcomer_percent);
    let violations = [
        (
            cell.has_healthy_majority() && least < 50,
            "a healthy client is slowed",
        ),
        (
            during == 0 || slow_done == Some(0),
            "slow work makes no progress",
        ),
        (
            moves > u64::from(cell.may_move()),
            "leaderships move for nothing",
        ),
        (!has_recovered, "no recovery"),
    ];
    match violations.iter().find(|(is_violated, _)| *is_violated) {
        Some((_, what)) => Err(format!("{what}: {figures}")),
        None => Ok(figures),
    }
}

/// The term of each Raft group.
fn terms(world: &mut World, operator: &Client) -> Result<BTreeMap<String, u64>, String> {
    let admin = operator.admin();
    run_task(world, "no status", async move {
        crate::lasting::terms_of(&admin).await
    })
}
