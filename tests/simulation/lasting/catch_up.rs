//! Replicas that are far behind: over a slow link, or with a bad segment at their leader.
//!
//! L5: such a replica gains at least [`GAIN_PERCENT`] of its link. L6: it is sent at most
//! [`SENT_PERCENT`] of what it stores.

use std::time::Duration;

use quorate::admin::PartitionDescription;
use quorate::{BrokerId, Client, Message, PartitionId};

use crate::host::Slot;
use crate::large_topic::run;
use crate::lasting::service::{Reader, SERVED};
use crate::lasting::setup::{Kind, Setup};
use crate::lasting::stage::{REPLICAS, Stage, wait_until_healthy};
use crate::lasting::status::{Condition, STUCK};
use crate::link::Link;
use crate::run::PROBING;
use crate::scenario::FOREVER;
use crate::workload::PAUSE;
use crate::world::{World, id_of};
use crate::{clock, trace};

const TOPIC: &str = "bulk";
pub(super) const FILLER: u8 = 0xA3;
const VALUE: u64 = 20_000;
/// Messages that the publisher has in flight.
const WINDOW: u64 = 25;
const GAIN_PERCENT: u64 = 80;
const SENT_PERCENT: u64 = 120;
/// The transfer has begun once the link has carried more than connections and elections need.
const BEGUN_BYTES: u64 = 200_000;
/// The time until a client sees that a replica is in sync: leaders report once a second.
const REPORTED: Duration = Duration::from_millis(1_200);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two rounds of probes.
const ROUND_INTERVAL: Duration = Duration::from_secs(8);
/// Retention has ended when the logs have kept their size for this time.
const TRIMMED: Duration = Duration::from_secs(3);

/// Lets the victim miss records and get them over a slow link, while probes use the other topics.
pub(super) fn over_slow_link(stage: &mut Stage, world: &mut World) -> Result<(), String> {
    let (setup, victim) = (stage.setup, stage.victim);
    let others: Vec<_> = (0..REPLICAS).filter(|at| *at != victim).collect();
    create(stage, world)?;
    stage.sent_to(world, victim);
    stage.from_applications = 0;
    match setup.kind {
        Kind::SlowMove => {
            let admin = stage.witness.admin();
            let uncordon = admin.uncordon_broker(id_of(REPLICAS)).into_future();
            run(world, "L1 a broker stays cordoned", uncordon)?;
            place(stage, world, &[others[0], others[1], REPLICAS], true)?;
        }
        _ if setup.restarts => world.kill(victim, false, FOREVER),
        _ => world.isolate(victim),
    }
    world.run_for(Duration::from_secs(stage.random.pick(&[2, 6])));
    let missed = fill(stage, world)?;
    if setup.kind.stops_third() {
        world.kill(stage.third, false, FOREVER);
    }
    let brokers: Vec<_> = world.brokers.iter().map(|one| one.host.address).collect();
    let link = Link::new(setup.rate, setup.queue);
    world.network.limit_rate(brokers[victim], &brokers, link);
    let before = stage.sent_to(world, victim);
    // A victim that was away has also missed what the applications have published.
    let missed = match setup.kind {
        Kind::SlowMove => missed,
        _ => missed + stage.from_applications,
    };
    world.reunite();
    world.start(victim);
    if setup.kind == Kind::SlowMove {
        place(stage, world, &[others[0], others[1], victim], false)?;
    }
    let limit = clock::now() + SERVED;
    while stage.sent_to(world, victim) - before < BEGUN_BYTES {
        if clock::now() > limit {
            return Err(format!("L5 a replica gets nothing within {SERVED:?}"));
        }
        world.run_for(POLL_INTERVAL / 10);
    }
    stage.watch(world, Condition::Working, Some(TOPIC));
    measure(stage, world, missed, before);
    Ok(())
}

/// Waits until the victim has the missed bytes, and checks the time and the bytes that it took.
fn measure(stage: &mut Stage, world: &mut World, missed: u64, before: u64) {
    let Setup {
        rate, partitions, ..
    } = stage.setup;
    let began = clock::now();
    let published = stage.from_applications;
    let allowed = Duration::from_millis(missed * 100_000 / (rate * GAIN_PERCENT)) + REPORTED;
    let synced = in_sync(stage, world, id_of(stage.victim));
    let mut rounds = Vec::new();
    let mut is_synced = false;
    while !is_synced && clock::now() < began + allowed {
        rounds.push(stage.probe(world, &Reader::ALL, true));
        let left = began + allowed - clock::now();
        is_synced = world.wait(left.min(ROUND_INTERVAL), &synced).is_some();
    }
    let (took, sent) = (
        clock::now() - began,
        stage.sent_to(world, stage.victim) - before,
    );
    // The victim also has to store what the applications publish meanwhile.
    let newer = stage.from_applications - published;
    let what = format!("{missed} bytes of {partitions} partitions over a link of {rate} bytes/s");
    trace::log(
        "lasting",
        &format!("{what}, {newer} new ones: {sent} sent in {took:?} of {allowed:?}"),
    );
    if !is_synced {
        stage.report(format!(
            "L5 a replica does not get {what} in {took:?}; {sent} were sent"
        ));
    }
    if sent * 100 > (missed + newer) * SENT_PERCENT {
        stage.report(format!(
            "L6 {sent} bytes are sent for {what}, and {newer} new ones"
        ));
    }
    for round in rounds {
        world.wait(FOREVER, &round);
    }
}

/// Makes the third broker need a snapshot of a partition that the victim leads. It stays down.
pub(super) fn prepare_snapshot(stage: &Stage, world: &mut World) -> Result<(), String> {
    create(stage, world)?;
    let mut brokers: Vec<_> = (0..REPLICAS).collect();
    brokers.rotate_left(stage.victim);
    place(stage, world, &brokers, true)?;
    world.kill(stage.third, false, FOREVER);
    fill(stage, world).map(drop)
}

/// Starts the third broker, and checks that it catches up although no client reads the topic.
pub(super) fn await_snapshot(stage: &Stage, world: &mut World) {
    world.start(stage.third);
    let synced = in_sync(stage, world, id_of(stage.third));
    if world.wait(STUCK, &synced).is_none() {
        let what = format!("L5 a replica gets no snapshot within {STUCK:?}, beside an intact one");
        stage.report(what);
    }
}

const fn needs_snapshot(setup: &Setup) -> bool {
    matches!(setup.kind, Kind::SlowSnapshot | Kind::DamagedSnapshot)
}

fn create(stage: &Stage, world: &mut World) -> Result<(), String> {
    let (client, setup) = (stage.witness.clone(), stage.setup);
    run(world, "L1 a topic is not created", async move {
        let topic = client.admin().create_topic(TOPIC);
        let topic = topic.partitions(setup.partitions).replicas(3);
        if needs_snapshot(&setup) {
            topic
                .retention_bytes(setup.missed / u64::from(setup.partitions))
                .await?;
        } else {
            topic.await?;
        };
        wait_until_healthy(&client).await
    })
}

/// Moves all partitions to these brokers; `waits` until they are there.
fn place(stage: &Stage, world: &mut World, brokers: &[usize], waits: bool) -> Result<(), String> {
    let (admin, partitions) = (stage.witness.admin(), stage.setup.partitions);
    let brokers: Vec<_> = brokers.iter().copied().map(id_of).collect();
    run(world, "L1 the partitions do not move", async move {
        for partition in (0..partitions).map(PartitionId::new) {
            admin
                .move_partition(TOPIC, partition, brokers.clone())
                .await?;
        }
        let is_there = |one: &PartitionDescription| {
            one.replicas == brokers && one.leader.as_ref() == brokers.first()
        };
        while waits && !admin.topic(TOPIC).await?.partitions.iter().all(is_there) {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    })
}

/// Publishes the records to miss; returns the bytes that the logs keep of them.
fn fill(stage: &Stage, world: &mut World) -> Result<u64, String> {
    let (client, setup) = (stage.witness.clone(), stage.setup);
    run(world, "L3 a majority takes no records", async move {
        if !needs_snapshot(&setup) {
            publish(&client, setup.partitions, setup.missed).await?;
            return Ok(setup.missed);
        }
        // Retention removes whole segments.
        let removed = u64::from(setup.partitions) * (2 << 20);
        publish(&client, setup.partitions, setup.missed + removed).await?;
        let mut before = 0;
        loop {
            tokio::time::sleep(TRIMMED).await;
            let partitions = client.admin().topic(TOPIC).await?.partitions;
            let kept =
                |one: &PartitionDescription| one.high_watermark.get() - one.start_offset.get();
            let bytes = partitions.iter().map(kept).sum::<u64>() * VALUE;
            if bytes == before && partitions.iter().all(|one| one.start_offset.get() > 0) {
                return Ok(bytes);
            }
            before = bytes;
        }
    })
}

async fn publish(client: &Client, partitions: u32, bytes: u64) -> quorate::Result<()> {
    let producer = client.producer(TOPIC).await?;
    let mut deliveries = Vec::new();
    for (number, partition) in (1..=bytes / VALUE).zip((0..partitions).cycle()) {
        let message = Message::new(vec![FILLER; VALUE as usize]).partition(partition);
        deliveries.push(producer.send(message).await?);
        if number % WINDOW == 0 || number == bytes / VALUE {
            for delivery in deliveries.drain(..) {
                delivery.await?;
            }
        }
    }
    Ok(())
}

/// The slot gets a value once a broker has all records.
fn in_sync(stage: &Stage, world: &World, broker: BrokerId) -> Slot<()> {
    let admin = stage.witness.admin();
    world.clients[PROBING].host.spawn(async move {
        loop {
            let partitions = admin.cluster_partitions().await.unwrap_or_default();
            let mut bulk = partitions.iter().filter(|one| one.topic == TOPIC);
            if !partitions.is_empty() && bulk.all(|one| one.in_sync.contains(&broker)) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}
