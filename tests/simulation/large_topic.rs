//! Topics with many partitions: their first elections, and those after the loss of a broker.

use std::time::Duration;

use quorate::admin::{PartitionDescription, PartitionHealth};
use quorate::{BrokerId, Client};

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

/// Together they give each survivor more elections than it runs at a time, and the status more than
/// one page.
const MANY: [&str; 2] = ["many-1", "many-2"];
const MANY_PARTITIONS: u32 = 900;
/// The time after the loss of a broker at which the status is requested.
const FAILOVER: Duration = Duration::from_secs(3);

const IDLE: &str = "idle";
const IDLE_PARTITIONS: u32 = 12;
/// The time after which broker heartbeats stand for those of a partition without writes.
const ENROLMENT: Duration = Duration::from_secs(4);
/// Ways in which broker 1 falls silent while its process lives, each with the step that ends it.
const SILENCES: [(&[Step], Step); 3] = [
    (&[Step::Pause(1)], Step::Resume(1)),
    (&[Step::Cut(1, 2), Step::Cut(1, 3)], Step::Heal),
    (&[Step::Cut(2, 1), Step::Cut(3, 1)], Step::Heal),
];

pub(crate) const SCENARIOS: &[Scenario] = &[
    // A broker that leads 600 of 1,800 partitions is killed. Its partitions elect new leaders, and
    // no others do.
    Scenario {
        name: "many-elections",
        times: 1,
        steps: &[Step::Wait(2), Step::ManyElections, Step::Served],
        prepare: |_| {},
    },
    // A broker that leads idle partitions is paused, and its links are cut in each direction. Its
    // partitions elect, and no others do.
    Scenario {
        name: "idle-elections",
        times: 1,
        steps: &[Step::Wait(2), Step::IdleElections, Step::Served],
        prepare: |_| {},
    },
    // Each of 150 new partitions elects its preferred leader first, although the brokers need
    // seconds to open them.
    Scenario {
        name: "large-topic",
        times: 1,
        steps: &[Step::Wait(2), Step::LargeTopic, Step::Served],
        prepare: |_| {},
    },
];

/// Plays one of the three steps.
pub(crate) fn check(step: Step, world: &mut World, client: Client) -> Result<(), String> {
    match step {
        Step::ManyElections => check_failover(world, client),
        Step::IdleElections => check_idle(world, &client),
        _ => check_creation(world, client),
    }
}

/// Creates the topic, checks that each partition has elected its preferred leader first, and
/// deletes it.
fn check_creation(world: &mut World, client: Client) -> Result<(), String> {
    for (broker, pace) in world.brokers.iter().zip(PACES) {
        broker.disk.set_pace(pace);
    }
    let leaders = run(
        world,
        "a large topic gets no leaders",
        first_leaders(client),
    )?;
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

/// Kills broker 1, and checks that its partitions, and no others, have elected a leader.
fn check_failover(world: &mut World, client: Client) -> Result<(), String> {
    let killed = BrokerId::new(1);
    let admin = client.admin();
    let before = run(world, "many partitions do not settle", async move {
        for topic in MANY {
            admin
                .create_topic(topic)
                .partitions(MANY_PARTITIONS)
                .await?;
        }
        wait_for(&admin, &MANY, MANY_PARTITIONS, is_settled).await
    })?;
    world.run_for(ENROLMENT);
    Step::Kill(1).apply(world);
    world.run_for(FAILOVER);
    let admin = client.admin();
    let asked = async move { wait_for(&admin, &MANY, MANY_PARTITIONS, |_| true).await };
    let after = run(world, "the survivors give no status", asked)?;
    let is_wrong = |(old, new): &(&PartitionHealth, &PartitionHealth)| match old.leader {
        Some(leader) if leader == killed => new.leader.is_none_or(|leader| leader == killed),
        _ => new.term != old.term,
    };
    if let Some((old, new)) = before.iter().zip(&after).find(is_wrong) {
        return Err(format!("after the loss of broker 1, {old:?} is {new:?}"));
    }
    Step::Start(1).apply(world);
    run(world, "many partitions are not deleted", async move {
        for topic in MANY {
            client.admin().delete_topic(topic).await?;
        }
        Ok(())
    })
}

/// Checks that the idle partitions of a silent broker, and no others, elect a leader while the
/// silence lasts.
fn check_idle(world: &mut World, client: &Client) -> Result<(), String> {
    let admin = client.admin();
    run(world, "the idle topic is not created", async move {
        admin.create_topic(IDLE).partitions(IDLE_PARTITIONS).await?;
        Ok(())
    })?;
    let mut before = run(
        world,
        "idle partitions do not settle",
        settled_idle(client.admin()),
    )?;
    for (faults, end) in SILENCES {
        world.run_for(ENROLMENT);
        faults.iter().for_each(|fault| fault.apply(world));
        world.run_for(FAILOVER);
        end.apply(world);
        world.run_for(ENROLMENT);
        let after = run(
            world,
            "idle partitions do not settle",
            settled_idle(client.admin()),
        )?;
        // The return to the preferred leader is a second election.
        let is_wrong = |(old, new): &(&PartitionHealth, &PartitionHealth)| match old.leader {
            Some(leader) if leader == BrokerId::new(1) => new.term.get() < old.term.get() + 2,
            _ => new.term != old.term,
        };
        if let Some((old, new)) = before.iter().zip(&after).find(is_wrong) {
            return Err(format!("after {faults:?}, {old:?} is {new:?}"));
        }
        before = after;
    }
    let admin = client.admin();
    run(world, "the idle topic is not deleted", async move {
        admin.delete_topic(IDLE).await?;
        Ok(())
    })
}

async fn settled_idle(admin: quorate::admin::Admin) -> quorate::Result<Vec<PartitionHealth>> {
    wait_for(&admin, &[IDLE], IDLE_PARTITIONS, is_settled).await
}

pub(crate) fn is_settled(one: &PartitionHealth) -> bool {
    one.in_sync.len() == 3 && one.leader.as_ref() == one.replicas.first()
}

/// Runs a task on the probing client, and waits for its result.
pub(crate) fn run<T: Send + 'static>(
    world: &mut World,
    failure: &str,
    task: impl Future<Output = quorate::Result<T>> + Send + 'static,
) -> Result<T, String> {
    let slot = world.clients[PROBING].host.spawn(task);
    let result = world.wait(LIMIT, &slot).ok_or(failure)?;
    result.map_err(|error| format!("{failure}: {error}"))
}

/// The partitions of the topics, as soon as the status lists each of them once and all fulfil a
/// condition.
pub(crate) async fn wait_for(
    admin: &quorate::admin::Admin,
    topics: &[&str],
    partitions: u32,
    holds: impl Fn(&PartitionHealth) -> bool,
) -> quorate::Result<Vec<PartitionHealth>> {
    loop {
        let mut listed = admin.cluster_partitions().await?;
        listed.retain(|one| topics.contains(&one.topic.as_str()));
        let names = listed
            .iter()
            .map(|one| (one.topic.as_str(), one.partition.get()));
        let of_topic = |topic| (0..partitions).map(move |number| (topic, number));
        if names.eq(topics.iter().copied().flat_map(of_topic)) && listed.iter().all(&holds) {
            return Ok(listed);
        }
        tokio::time::sleep(POLL_INTERVAL * 5).await;
    }
}
