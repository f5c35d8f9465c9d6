//! The row of causes: the metric and the list of clients both name what a publisher waits for.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate::admin::ClientQuery;

use crate::clock;
use crate::large_topic::run;
use crate::link::Link;
use crate::slowness::cells::NARROW;
use crate::slowness::scene::{LITTLE_MEMORY, NamedCell, SECOND, SERVICES, Scene, TOPIC, verdict};

/// The delays of a disk in milliseconds: unusual for a client, and too short for a leadership to
/// move.
const SLUGGISH: (u64, u64) = (160, 170);
/// A receipt waits only for the follower whose flush ends first, which is about half of this.
const SLUGGISH_FOLLOWERS: (u64, u64) = (260, 270);
/// Too long for the queues at the disks to grow.
const SATURATED: (u64, u64) = (500, 550);
const LARGE_BYTES: usize = 900_000;

pub(super) const CELLS: [NamedCell; 7] = [
    ("cause-quota", quota),
    // With quick followers, the leader's own disk would delay no receipt.
    ("cause-disk", || disks(0..3, SLUGGISH, 1, "disk")),
    ("cause-disk-queue", || disks(0..3, SATURATED, 12, "disk")),
    ("cause-follower", || {
        disks(1..3, SLUGGISH_FOLLOWERS, 1, "follower")
    }),
    ("cause-follower-queue", || {
        disks(1..3, SATURATED, 12, "follower")
    }),
    ("cause-memory", memory),
    ("cause-fairness", fairness),
];

fn quota() -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    let admin = scene.operator.admin();
    let limit = async move { admin.set_quota("client/service").publish(50 << 10).await };
    run(&mut scene.world, "no quota", limit)?;

    scene.publish(1, 20_000);
    expect_cause(&mut scene, "quota")
}

/// Several clients send more than the queues admit.
fn disks(
    slow: Range<usize>,
    pace: (u64, u64),
    clients: usize,
    cause: &str,
) -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    for broker in &scene.world.brokers[slow] {
        broker.disk.set_pace(pace);
    }

    scene.publish(clients, if clients == 1 { 100 } else { LARGE_BYTES });
    expect_cause(&mut scene, cause)
}

/// The batches wait for slow followers, and most of them find no memory for that.
fn memory() -> Result<String, String> {
    let mut scene = Scene::new(Some(LITTLE_MEMORY))?;
    limit_replication(&scene, NARROW);

    scene.publish(24, LARGE_BYTES);
    expect_cause(&mut scene, "memory")
}

/// An import fills the leader's link, and the operator is the light publisher. Without the pacing,
/// its receipts wait behind the whole import.
fn fairness() -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    limit_replication(&scene, Link::new(16_000_000, Duration::from_millis(100)));
    let alone = median_receipt(&mut scene)?;

    scene.publish(16, 60_000);
    let figures = (0..3)
        .map(|_| median_receipt(&mut scene))
        .collect::<Result<Vec<_>, _>>()?;
    let beside = figures[2];

    let paced = wait_seconds(&mut scene)["fairness"];
    let figures = format!("a receipt takes {alone:?} alone, then {figures:?}; paced {paced:.1} s");
    verdict(beside < 3 * alone && paced > 1.0, figures)
}

fn median_receipt(scene: &mut Scene) -> Result<Duration, String> {
    let light = scene.operator.clone();
    run(&mut scene.world, "no receipt", async move {
        let end = clock::now() + 3 * SECOND;
        let mut times = Vec::new();
        while clock::now() < end {
            let began = clock::now();
            light.publish(TOPIC, "order").await?;
            times.push(clock::now() - began);
            tokio::time::sleep(SECOND / 100).await;
        }

        times.sort_unstable();
        Ok(times[times.len() / 2])
    })
}

fn limit_replication(scene: &Scene, link: Link) {
    let [leader, followers @ ..] = [0, 1, 2].map(|at| scene.world.brokers[at].host.address);
    scene.world.network.limit_rate(leader, &followers, link);
}

/// The cause must have most of the waiting time, and most of the waiting connections.
fn expect_cause(scene: &mut Scene, cause: &str) -> Result<String, String> {
    scene.world.run_for(3 * SECOND);
    let before = wait_seconds(scene);
    let admin = scene.operator.admin();
    let query = ClientQuery {
        filter: scene.world.clients[SERVICES].host.name.clone(),
        waiting: true,
        limit: ClientQuery::LIMIT_DEFAULT,
    };
    let listing = async move { admin.clients(&query).await };
    let clients = run(&mut scene.world, "no list", listing)?.clients;
    let after = wait_seconds(scene);

    let all: f64 = after.iter().map(|(one, sum)| sum - before[one]).sum();
    let percent = 100.0 * (after[cause] - before[cause]) / all;
    let causes = clients.iter().flat_map(|(_, client, _)| &client.waits_for);
    let named = causes.filter(|named| named.as_str() == cause).count();

    let figures = format!(
        "{percent:.0} % of {all:.1} s, and {named} of {} clients",
        clients.len()
    );
    verdict(
        all > 0.5 && percent > 50.0 && 2 * named > clients.len(),
        figures,
    )
}

/// The leader's metric, by cause.
fn wait_seconds(scene: &mut Scene) -> BTreeMap<String, f64> {
    let world = &mut scene.world;
    world.brokers[0].request_metrics();
    assert!(world.wait_until(SECOND, |world| world.brokers[0].metrics().is_some()));

    let sample = |line: &str| {
        let rest = line.strip_prefix("quorate_publish_wait_seconds_total{cause=\"")?;
        let (cause, seconds) = rest.split_once("\"} ")?;
        Some((cause.to_owned(), seconds.parse().unwrap()))
    };
    let metrics = world.brokers[0].metrics().unwrap();
    metrics.lines().filter_map(sample).collect()
}
