//! M4: once a fence is confirmed, no partition gets another record or position.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::{Client, ErrorKind};

use crate::large_topic::run;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::workload::PAUSE;
use crate::world::World;

/// The delays of each disk, in milliseconds. Writes take much longer than a question to a broker.
const PACES: [(u64, u64); 3] = [(60, 300), (100, 400), (150, 500)];
/// The delays between two fences.
const USUAL_PACE: (u64, u64) = (1, 4);
/// The time in which writes queue up, and that in which late ones would be committed.
const LOAD: Duration = Duration::from_secs(3);
const AFTERWARDS: Duration = Duration::from_secs(6);

/// No partition changes after a confirmed fence, although the disks are slow.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "fence-slow-disks",
    times: 1,
    steps: &[
        Step::Wait(3),
        Step::Fenced(&[]),
        Step::Fenced(&[Step::PowerCut(1), Step::Start(1)]),
        Step::Fenced(&[Step::Stall(2, 3), Step::Stall(3, 3)]),
        Step::Fenced(&[Step::Isolate(2)]),
        Step::Served,
    ],
    prepare: |plan| {
        plan.partitions = 3;
        plan.replicas = 3;
        plan.pace = 30;
        plan.window = 8;
        plan.flushed = true;
        plan.weak_ack = None;
        plan.tasks = &[];
        plan.spares = 0;
        plan.retention_bytes = None;
    },
}];

/// Fences the cluster under load, with these faults between the change and its confirmation.
/// Afterwards all leaders change, and the fence is lifted.
pub(crate) fn check(world: &mut World, client: &Client, faults: &[Step]) -> Result<(), String> {
    for (broker, pace) in world.brokers.iter().zip(PACES) {
        broker.disk.set_pace(pace);
    }
    world.run_for(LOAD);
    run(
        world,
        "M4 the fence is not set",
        change(client.clone(), true),
    )?;
    for fault in faults {
        fault.apply(world);
    }
    let confirming = world.clients[PROBING].host.spawn(confirm(client.clone()));
    let confirmed = world.wait(AFTERWARDS, &confirming).or_else(|| {
        Step::Heal.apply(world);
        world.wait(20 * AFTERWARDS, &confirming)
    });
    let before = confirmed.ok_or("M4 the fence is not confirmed")?;
    Step::Heal.apply(world);
    for broker in &world.brokers {
        broker.disk.set_pace(USUAL_PACE);
    }
    world.run_for(AFTERWARDS);
    Step::PowerCutAll.apply(world);
    world.run_for(AFTERWARDS);
    let after = run(world, "M4 no state is told", contents(client.clone()))?;
    if let Some((place, was)) = before.iter().find(|(place, was)| after[*place] != **was) {
        let is = &after[place];
        return Err(format!("M4 {place} had {was} at the fence, and has {is}"));
    }
    run(world, "M4 the fence stays", change(client.clone(), false))
}

async fn change(client: Client, fenced: bool) -> quorate::Result<()> {
    let admin = client.admin();
    loop {
        let request = if fenced {
            admin.fence()
        } else {
            admin.lift_fence()
        };
        match request.await {
            Err(error) if error.is_retryable() || error.kind() == ErrorKind::Timeout => {}
            changed => return changed.map(drop),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Repeats what `quorate cluster fence` does until that succeeds, and returns the contents.
async fn confirm(client: Client) -> BTreeMap<String, String> {
    let admin = client.admin();
    loop {
        if admin
            .await_fence(true)
            .await
            .is_ok_and(|brokers| brokers.is_empty())
            && admin
                .await_fenced_writes()
                .await
                .is_ok_and(|open| open.is_empty())
            && let Ok(contents) = contents(client.clone()).await
        {
            return contents;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The end and the positions of each partition, also of the topic that a spool writes.
async fn contents(client: Client) -> quorate::Result<BTreeMap<String, String>> {
    let (copies, mut contents) = (client.copies(), BTreeMap::new());
    for topic in copies.topics().await? {
        for number in 0..topic.partitions {
            let partition = copies.partition(&topic.name, topic.id, number);
            let state = partition.state_with_positions().await?;
            let content = format!("the end {} and {:?}", state.end, state.positions);
            contents.insert(format!("{}/{number}", topic.name), content);
        }
    }
    Ok(contents)
}
