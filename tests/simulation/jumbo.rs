//! A network with jumbo frames that silently stops carrying them, again and again, under load.

use std::time::Duration;

use quorate::{Client, Delivery, Message, Term};

use crate::clock;
use crate::large_topic::{is_settled, run, wait_for};
use crate::lasting::prepare;
use crate::random::Random;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::world::World;

const TOPIC: &str = "jumbo";
const JUMBO_BYTES: u16 = 8_952;
const ETHERNET_BYTES: usize = 1_472;
/// The longest delay in each direction with which brokers use jumbo frames, in milliseconds. The
/// network adds one, so the round trip is 24 ms.
const NEAR_MAX: u64 = 11;
/// The bytes of each message, and the milliseconds between two: less than one large datagram, one
/// and a short one, and many.
const LOADS: [(usize, u64); 3] = [(3_000, 10), (9_200, 20), (100_000, 200)];
/// How long the load runs before large datagrams are dropped, and afterwards.
const BEFORE: Duration = Duration::from_millis(500);
const DROPPING: Duration = Duration::from_millis(1_500);
/// Long enough for discovery to begin again, and to end.
const DISCOVERY: Duration = Duration::from_secs(6);

/// Brokers are killed once for each delay. A third time would count as a crash loop, after which
/// leaderships do not return to them.
pub(crate) const SCENARIOS: &[Scenario] = &[
    // The network stops carrying jumbo frames under load, with round trips of 2 and 24 ms. No group
    // elects a leader, and no publish fails.
    Scenario {
        name: "jumbo-frames",
        times: 1,
        steps: &[
            Step::Wait(2),
            Step::JumboFrames([0, NEAR_MAX]),
            Step::Served,
        ],
        prepare,
    },
    // As `jumbo-frames`, but with round trips of 26 and 112 ms, where brokers do not use jumbo
    // frames.
    Scenario {
        name: "jumbo-frames-far",
        times: 1,
        steps: &[
            Step::Wait(2),
            Step::JumboFrames([NEAR_MAX + 1, 55]),
            Step::Served,
        ],
        prepare,
    },
];

/// No group elects a leader, and no publish fails. Near brokers return to jumbo frames each time.
pub(crate) fn check(world: &mut World, client: &Client, delays: [u64; 2]) -> Result<(), String> {
    let admin = client.admin();
    run(world, "the topic is not created", async move {
        admin.create_topic(TOPIC).replicas(3).partitions(1).await
    })?;
    for millis in delays {
        let is_near = millis <= NEAR_MAX;
        world.network.set_delay(Duration::from_millis(millis));
        for at in 0..world.brokers.len() {
            world.kill(at, false, Duration::ZERO);
            world.brokers[at].limit_datagrams(JUMBO_BYTES);
        }
        world.run_for(DISCOVERY);
        // Without jumbo frames, every load meets the same network.
        for load in LOADS
            .into_iter()
            .take(if is_near { LOADS.len() } else { 1 })
        {
            let failed = |what| format!("{what}, with a delay of {millis} ms and load {load:?}");
            drop_under_load(world, client, load, is_near).map_err(failed)?;
        }
    }
    world.network.set_delay(Duration::ZERO);
    let admin = client.admin();
    run(world, "the topic is not deleted", async move {
        admin.delete_topic(TOPIC).await.map(drop)
    })
}

fn drop_under_load(
    world: &mut World,
    client: &Client,
    load: (usize, u64),
    is_near: bool,
) -> Result<(), String> {
    let before = run(world, "the topic does not settle", terms(client.clone()))?;
    world.network.take_volumes();
    let publishing = publish(client.clone(), load);
    let published = world.clients[PROBING].host.spawn(publishing);
    world.run_for(BEFORE);
    world.network.limit_payload(ETHERNET_BYTES);
    world.run_for(DROPPING);
    let largest = largest_between_brokers(world);
    let published = world.wait(DROPPING, &published);
    world.network.limit_payload(usize::MAX);
    world.run_for(DISCOVERY);
    let after = run(world, "the topic does not settle", terms(client.clone()))?;
    if after != before {
        return Err(format!("the terms change from {before:?} to {after:?}"));
    }
    if (largest > ETHERNET_BYTES) != is_near {
        return Err(format!("the largest datagram has {largest} bytes"));
    }
    match published {
        Some(Ok(())) => Ok(()),
        other => Err(format!("publishing ends with {other:?}")),
    }
}

fn largest_between_brokers(world: &World) -> usize {
    let is_broker = |address| world.brokers.iter().any(|one| one.host.address == address);
    let volumes = world.network.take_volumes().into_iter();
    let between = volumes.filter(|((from, to), _)| is_broker(*from) && is_broker(*to));
    between.map(|(_, volume)| volume.largest).max().unwrap()
}

/// The terms of the partition, once its preferred replica leads it, and of the metadata.
async fn terms(client: Client) -> quorate::Result<[Term; 2]> {
    let admin = client.admin();
    let partitions = wait_for(&admin, &[TOPIC], 1, is_settled).await?;
    let metadata = admin.cluster_status().await?.metadata;
    Ok([partitions[0].term, metadata.term])
}

async fn publish(client: Client, (bytes, pause): (usize, u64)) -> quorate::Result<()> {
    let producer = client.producer(TOPIC).await?;
    let mut random = Random::new(0, TOPIC);
    let mut deliveries: Vec<Delivery> = Vec::new();
    let end = clock::now() + BEFORE + DROPPING;
    while clock::now() < end {
        // Random, so that no compression shrinks it.
        let words = (0..bytes / 8).flat_map(|_| random.next().to_le_bytes());
        let message = Message::new(words.collect::<Vec<_>>());
        deliveries.push(producer.send(message).await?);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}
