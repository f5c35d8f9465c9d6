//! Counts what the brokers of a large cluster send to each other.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use quorate::admin::ClusterHealth;
use quorate::{Client, Message};

use crate::network::LinkVolumes;
use crate::world::{World, world_directory};
use crate::{interpose, trace};

/// There are as many topics as brokers, so each broker leads this many partitions.
const PARTITIONS: u32 = 32;
const CREATION: Duration = Duration::from_secs(300);
const SECOND: Duration = Duration::from_secs(1);
/// One period of the full lists of leaders.
const COUNTED_SECONDS: u32 = 10;

/// Prints the traffic of an idle cluster, and of one in which each partition gets a message per
/// second.
pub(crate) fn count(brokers: u16) -> bool {
    interpose::enable(0);
    let counted = std::thread::scope(|scope| {
        let simulation = std::thread::Builder::new().stack_size(crate::batch::STACK_BYTES);
        simulation
            .spawn_scoped(scope, || simulate(brokers))
            .unwrap()
            .join()
    });
    counted.is_ok()
}

fn simulate(brokers: u16) {
    let dir = world_directory();
    trace::begin(None, false);
    let mut world = World::new(0, dir.path(), brokers, 0, 0, 1);
    let connecting = world.clients[0].start(&world.network);
    let created = world.clients[0].host.spawn(async move {
        let client = connecting.connect().await;
        create_topics(&client, brokers).await;
        client
    });
    let client = world
        .wait(CREATION, &created)
        .expect("the cluster does not become healthy");
    measure(&mut world, "idle");
    for topic in 0..brokers {
        drop(world.clients[0].host.spawn(publish(client.clone(), topic)));
    }
    measure(&mut world, "one message per partition and second");
}

async fn create_topics(client: &Client, brokers: u16) {
    let admin = client.admin();
    let is_healthy = async || {
        let status = admin.cluster_status().await;
        status.is_ok_and(|status| status.health == ClusterHealth::Ok)
    };
    while !is_healthy().await {
        tokio::time::sleep(SECOND).await;
    }
    for topic in 0..brokers {
        admin
            .create_topic(&format!("t{topic}"))
            .partitions(PARTITIONS)
            .await
            .unwrap();
    }
    while !is_healthy().await {
        tokio::time::sleep(SECOND).await;
    }
}

async fn publish(client: Client, topic: u16) {
    let producer = client.producer(&format!("t{topic}")).await.unwrap();
    let mut ticks = tokio::time::interval(SECOND / PARTITIONS);
    for partition in (0..PARTITIONS).cycle() {
        ticks.tick().await;
        let message = Message::new(vec![0; 128]).partition(partition);
        producer.send(message).await.unwrap().await.unwrap();
    }
}

fn measure(world: &mut World, title: &str) {
    world.run_for(SECOND * 3);
    world.network.take_volumes();
    world.run_for(SECOND * COUNTED_SECONDS);
    let brokers: BTreeSet<_> = world.brokers.iter().map(|one| one.host.address).collect();
    let mut volumes = world.network.take_volumes();
    volumes.retain(|(from, to), _| brokers.contains(from) && brokers.contains(to));
    println!(
        "{} brokers, {title}; per second, on average and at most:",
        brokers.len()
    );
    print_rates("sends", &brokers, &volumes, |link| link.0);
    print_rates("receives", &brokers, &volumes, |link| link.1);
}

fn print_rates(
    verb: &str,
    brokers: &BTreeSet<IpAddr>,
    volumes: &LinkVolumes,
    end: fn(&(IpAddr, IpAddr)) -> IpAddr,
) {
    let of_broker = |broker: &IpAddr| {
        let own = volumes.iter().filter(|(link, _)| end(link) == *broker);
        own.fold([0, 0], |sum, (_, one)| {
            [sum[0] + one.datagrams, sum[1] + one.bytes]
        })
    };
    let sums: Vec<_> = brokers.iter().map(of_broker).collect();
    let [datagrams, bytes] = [0, 1].map(|at| {
        let rates = sums.iter().map(|sum| sum[at] / u64::from(COUNTED_SECONDS));
        let mean = rates.clone().sum::<u64>() / sums.len() as u64;
        format!("{mean} and {}", rates.max().unwrap_or(0))
    });
    println!("  a broker {verb} {datagrams} datagrams, {bytes} bytes");
}
