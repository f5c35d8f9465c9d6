//! The cells of the table of narrow links that need TCP or a command, and therefore real time.
//!
//! Each cell has a thread, a network namespace and a link of its own, so they run concurrently.
//!
//! `tests/harness/links/mod.rs` has the commands, and what a cell must achieve.

mod audit;
mod commands;
mod site;

use std::thread;
use std::time::Duration;

use quorate_tests::links::{BROKERS, Cell, CellResult, QUEUE_TIME, create_topics, measure, report};
use quorate_tests::{Brokers, ClusterPlan, Network, could_not_run};
use tokio::runtime::{Builder, Runtime};

use crate::audit::audit_file;
use crate::site::{Site, gateway_address};

/// The time limit of the last cell ends this long after the first one starts.
const RUN_TIME: Duration = Duration::from_secs(165);
/// A spool is written, and a topic or a standby is created, in less than this.
const START_INTERVAL_MAX: Duration = Duration::from_secs(4);

#[quorate_tests::test]
fn readers_and_writers_fill_a_narrow_link() {
    let cells = Cell::real();
    let network = match build_network(&cells) {
        Ok(network) => network,
        Err(why) => return could_not_run("readers_and_writers_fill_a_narrow_link", &why),
    };
    let runtime = new_runtime();
    let (brokers, sites) = runtime.block_on(prepare(network, &cells));
    let mut results: Vec<_> = thread::scope(|scope| {
        let mut running = Vec::new();
        for (host, site) in (BROKERS + 1..).zip(&sites) {
            let network = brokers.network();
            let delay = start_interval(&site.cell, cells.len()) * u32::from(host - BROKERS - 1);
            running.push(scope.spawn(move || {
                network.enter(host).unwrap();
                new_runtime().block_on(run(site, delay))
            }));
        }
        running
            .into_iter()
            .map(|cell| cell.join().unwrap())
            .collect()
    });
    let log: String = (1..=BROKERS).map(|id| brokers.stderr(id)).collect();
    // After a failure, their logs would bury the table.
    drop(brokers);
    for result in &mut results {
        result.check_joins(&log);
    }
    report(&results);
}

fn new_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// The hosts of the cells follow those of the brokers.
fn build_network(cells: &[Cell]) -> Result<Network, String> {
    let network = Network::build(BROKERS + u16::try_from(cells.len()).unwrap())?;
    for (host, cell) in (BROKERS + 1..).zip(cells) {
        network.limit_rate(host, cell.rate.bytes_per_second, QUEUE_TIME)?;
    }
    Ok(network)
}

/// Does all that is not measured, over a link without a limit.
async fn prepare(network: Network, cells: &[Cell]) -> (Brokers, Vec<Site>) {
    let mut plan = ClusterPlan::in_network(network, BROKERS)
        .with("gateway.tunnel", "true")
        .with("logging.audit", "access");
    for id in 1..=BROKERS {
        plan.set(id, "gateway.listen", &gateway_address(id));
        let audit = audit_file(plan.dir(), id);
        plan.set(id, "logging.audit_file", audit.to_str().unwrap());
    }
    let sites: Vec<_> = cells.iter().map(|cell| Site::new(cell, &plan)).collect();
    let brokers = plan.start().await;
    create_topics(&brokers.client().await, cells).await;
    for site in sites.iter().filter(|site| site.cell.workload.is_command()) {
        commands::prepare(site).await;
    }
    (brokers, sites)
}

/// The starts are spread, because together they would measure the disk and the CPU.
fn start_interval(cell: &Cell, cells: usize) -> Duration {
    let spare = RUN_TIME - cell.rate.time_limit();
    START_INTERVAL_MAX.min(spare / u32::try_from(cells).unwrap())
}

async fn run(site: &Site, delay: Duration) -> CellResult {
    tokio::time::sleep(delay).await;
    if site.cell.workload.is_command() {
        return Box::pin(commands::measure(site)).await;
    }
    let connecting = site.client().into_future();
    measure(site.cell.clone(), connecting, |client, topic| {
        client.spool(site.dir.join("spool"), topic)
    })
    .await
}
