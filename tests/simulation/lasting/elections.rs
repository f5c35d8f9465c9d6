//! A partition that regains its majority while hundreds of others on its broker have lost theirs.

use std::time::Duration;

use quorate::admin::PartitionHealth;
use quorate::{BrokerId, Client, Message, PartitionId};

use crate::large_topic::run;
use crate::lasting::service::SERVED;
use crate::lasting::setup::prepare;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::workload::PAUSE;
use crate::world::World;

const REGAINED: &str = "regained";
const HOPELESS: &str = "hopeless";
/// More than a broker has elections at a time.
const HOPELESS_PARTITIONS: u32 = 600;

/// The partition is on brokers 1, 4 and 5, and only broker 1 can win its election, after many
/// failed ones. The others are on brokers 1 and 3. The metadata always has a majority.
const OUTAGE: [Step; 9] = [
    Step::Kill(5),
    // A partition counts as busy for a minute, and its elections then go first.
    Step::Wait(60),
    Step::Cut(1, 4),
    Step::Cut(4, 1),
    Step::Start(4),
    Step::Wait(5),
    Step::Kill(3),
    Step::Wait(3),
    Step::Heal,
];

/// A partition regains its majority after a minute, just after 600 others have lost theirs. It
/// takes a record within 15 s.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "hopeless-elections",
    times: 1,
    steps: &[Step::Wait(2), Step::HopelessElections, Step::Served],
    prepare: |plan| {
        prepare(plan);
        plan.brokers = 5;
    },
}];

/// L3: the partition takes a record in time, while the others stay without a majority.
pub(crate) fn check_elections(world: &mut World, client: &Client) -> Result<(), String> {
    run(world, "L1 the topics are not placed", place(client.clone()))?;
    Step::Kill(4).apply(world);
    run(
        world,
        "L3 a majority takes no record",
        publish(client.clone()),
    )?;
    for step in OUTAGE {
        step.apply(world);
        if let Step::Wait(seconds) = step {
            world.run_for(Duration::from_secs(seconds));
        }
    }
    let probe = client.clone();
    let published = world.clients[PROBING].host.spawn(async move {
        // A publish would make the partition count as busy.
        let is_led = |one: &PartitionHealth| one.topic == REGAINED && one.in_sync.len() == 2;
        while !probe
            .admin()
            .cluster_partitions()
            .await
            .is_ok_and(|all| all.iter().any(is_led))
        {
            tokio::time::sleep(PAUSE).await;
        }
        publish(probe).await
    });
    match world.wait(SERVED, &published) {
        Some(Ok(())) => {}
        Some(Err(error)) => return Err(format!("L4 a publish gets a final error: {error}")),
        None => {
            return Err(format!(
                "L3 a partition with a majority is not served within {SERVED:?}"
            ));
        }
    }
    world.restart_all();
    world.run_for(Duration::from_secs(5));
    let admin = client.admin();
    run(world, "L1 many partitions are not deleted", async move {
        admin.delete_topic(HOPELESS).await.map(drop)
    })
}

async fn place(client: Client) -> quorate::Result<()> {
    let admin = client.admin();
    let brokers = [1, 4, 5].map(BrokerId::new);
    admin.create_topic(REGAINED).replicas(3).await?;
    admin
        .move_partition(REGAINED, PartitionId::new(0), brokers)
        .await?;
    while admin.topic(REGAINED).await?.partitions[0].replicas != brokers {
        tokio::time::sleep(PAUSE).await;
    }
    let cordoned = [2, 4, 5].map(BrokerId::new);
    for broker in cordoned {
        admin.cordon_broker(broker).await?;
    }
    let topic = admin.create_topic(HOPELESS);
    topic.partitions(HOPELESS_PARTITIONS).replicas(2).await?;
    while admin
        .topic(HOPELESS)
        .await?
        .partitions
        .iter()
        .any(|one| one.leader.is_none())
    {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn publish(client: Client) -> quorate::Result<()> {
    loop {
        match client.publish(REGAINED, Message::new("record")).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            ended => return ended.map(drop),
        }
    }
}
