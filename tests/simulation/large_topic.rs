//! A topic with so many partitions that the brokers need several election timeouts to open their replicas.

use std::time::Duration;

use quorate::{Client, PartitionDescription};

use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::world::World;

const TOPIC: &str = "large";
const PARTITIONS: u32 = 150;
/// The delays of each disk, in milliseconds. The brokers do not keep pace with each other.
const PACES: [(u64, u64); 3] = [(80, 81), (100, 101), (120, 121)];
/// The term of a group's first leader.
const FIRST_TERM: u64 = 2;
/// The time for creating, checking and deleting the topic.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "large-topic",
    times: 1,
    steps: &[Step::Wait(2), Step::LargeTopic, Step::Served],
    prepare: |_| {},
}];

/// Creates the topic, checks that each partition has elected its preferred leader first, and deletes it.
pub(crate) fn check(world: &mut World, client: Client) -> Result<(), String> {
    for (broker, pace) in world.brokers.iter().zip(PACES) {
        broker.disk.set_pace(pace);
    }
    let leaders = world.clients[PROBING].host.spawn(first_leaders(client));
    let leaders = world.wait(LIMIT, &leaders);
    let leaders = leaders.ok_or("a large topic gets no leaders")?;
    let leaders = leaders.map_err(|error| format!("a large topic fails: {error}"))?;
    let is_as_planned =
        |one: &&PartitionDescription| one.leader == one.preferred && one.term.get() == FIRST_TERM;
    match leaders.len() - leaders.iter().filter(is_as_planned).count() {
        0 => Ok(()),
        other => Err(format!(
            "{other} of {PARTITIONS} new partitions did not elect their preferred leader first"
        )),
    }
}

/// The partitions of a new topic, as soon as all have a leader.
async fn first_leaders(client: Client) -> quorate::Result<Vec<PartitionDescription>> {
    let admin = client.admin();
    admin.create_topic(TOPIC).partitions(PARTITIONS).await?;
    loop {
        let partitions = admin.topic(TOPIC).await?.partitions;
        if partitions.iter().all(|one| one.leader.is_some()) {
            admin.delete_topic(TOPIC).await?;
            return Ok(partitions);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
