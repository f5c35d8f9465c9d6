//! The disks of all brokers are slow: leaders stay, receipts go on, and elections succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::clock;
use crate::large_topic::run;
use crate::lasting::service::{SERVED, SMALL};
use crate::lasting::setup::Kind;
use crate::lasting::stage::{REPLICAS, Stage};
use crate::run::PROBING;
use crate::scenario::FOREVER;
use crate::world::{World, id_of};

/// Ranges of a disk's delays, in milliseconds.
const SATURATED: (u64, u64) = (1_000, 3_000);
pub(super) const SLOW: (u64, u64) = (300, 1_000);
pub(super) const USUAL: (u64, u64) = (1, 4);
const LOAD_TIME: Duration = Duration::from_secs(40);
const FALSE_ALARMS: [&str; 3] = ["clock_skew", "disk_stalled", "slow_link"];

pub(super) fn check(stage: &Stage, world: &mut World) -> Result<(), String> {
    let kills = stage.setup.kind == Kind::SlowElections;
    let before = terms(stage, world)?;
    set_pace(world, if kills { SLOW } else { SATURATED });
    let end = clock::now() + LOAD_TIME;
    let publishing = publish_until(stage, if kills { end + SERVED } else { end });
    let published = world.clients[PROBING].host.spawn(publishing);
    watch_alarms(stage, world, end)?;
    let after = terms(stage, world)?;
    if after != before {
        stage.report(format!(
            "L10 slow disks change the terms from {before:?} to {after:?}"
        ));
    }
    if kills {
        world.kill(stage.victim, false, FOREVER);
    }
    world.wait(FOREVER, &published);
    set_pace(world, USUAL);
    Ok(())
}

fn set_pace(world: &World, pace: (u64, u64)) {
    for broker in &world.brokers {
        broker.disk.set_pace(pace);
    }
}

/// L3: each partition gives one receipt after the other.
fn publish_until(stage: &Stage, end: Duration) -> impl Future<Output = Vec<()>> + use<> {
    let publishers = (0..stage.probes.archive.partitions).map(|partition| {
        let probes = stage.probes.clone();
        async move {
            let what = format!("a publish to partition {partition} on slow disks");
            let publish = || {
                probes
                    .archive
                    .publish(&probes.veteran, partition, "slow", SMALL)
            };
            while clock::now() < end && probes.served(&what, publish).await.is_some() {}
        }
    });
    futures_util::future::join_all(publishers)
}

fn watch_alarms(stage: &Stage, world: &mut World, end: Duration) -> Result<(), String> {
    let mut unnamed: BTreeSet<_> = (0..REPLICAS).map(id_of).collect();
    while clock::now() < end {
        world.run_for(Duration::from_secs(1));
        let admin = stage.witness.admin();
        let status = async move { admin.cluster_status().await };
        for alarm in run(world, "L10 a broker gives no status", status)?.alarms {
            if alarm.code == "disk_slow" {
                unnamed.retain(|id| Some(*id) != alarm.broker);
            } else if FALSE_ALARMS.contains(&alarm.code.as_str()) {
                stage.report(format!("L10 slow disks raise {}", alarm.code));
            }
        }
    }
    for id in unnamed {
        stage.report(format!("L10 no alarm names the slow disk of broker {id}"));
    }
    Ok(())
}

/// The term of each Raft group.
fn terms(stage: &Stage, world: &mut World) -> Result<BTreeMap<String, u64>, String> {
    let admin = stage.witness.admin();
    run(world, "L10 a broker gives no status", async move {
        terms_of(&admin).await
    })
}

pub(crate) async fn terms_of(
    admin: &quorate::admin::Admin,
) -> quorate::Result<BTreeMap<String, u64>> {
    let metadata = admin.cluster_status().await?.metadata.term;
    let mut terms = BTreeMap::from([("the metadata".to_owned(), metadata.get())]);
    for one in admin.cluster_partitions().await? {
        terms.insert(format!("{}/{}", one.topic, one.partition), one.term.get());
    }
    Ok(terms)
}
