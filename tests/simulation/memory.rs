//! Brokers with so little memory that producers and readers wait for it.
//!
//! L11: a burst that is larger than a broker's memory is stored and read. After faults, this also
//! finds permits that were never returned.

use std::cell::Cell;

use futures_util::future::try_join_all;
use quorate::{Client, Message, Start};
use quorate_net::memory::{MemoryAccount, Purpose};

use crate::large_topic::run;
use crate::scenario::{Scenario, Step};
use crate::workload::{PAUSE, Plan};
use crate::world::World;

/// The connections and streams of a history take about a third of its account.
pub(crate) const LITTLE_MEMORY: u64 = 6 << 20;
const TOPIC: &str = "burst";
const PARTITIONS: u32 = 12;
const VALUE_BYTES: usize = 600_000;
const WATCHED: [Purpose; 2] = [Purpose::Producers, Purpose::Readers];

/// Brokers with 6 MiB store and deliver larger bursts, also while one is down. Producers and
/// readers wait for memory.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "little-memory",
    times: 1,
    steps: &[
        Step::Wait(2),
        Step::Burst,
        Step::KillClient,
        Step::Kill(1),
        Step::Burst,
        Step::Start(1),
        Step::Wait(2),
    ],
    prepare: |plan| plan.little_memory = true,
}];

thread_local! {
    static WAS_SHORT: [Cell<bool>; WATCHED.len()] = Default::default();
}

/// Whether a history with random faults has little memory. Those of the quick tests do not.
pub(crate) const fn is_little(seed: u64) -> bool {
    seed > 7 && seed % 7 == 2
}

/// Notes whether work waits for the memory of a broker, or was refused.
pub(crate) fn observe(account: &MemoryAccount) {
    WAS_SHORT.with(|all| {
        for (was_short, purpose) in all.iter().zip(WATCHED) {
            if account.is_awaited(purpose) || account.refusals(purpose) > 0 {
                was_short.set(true);
            }
        }
    });
}

/// For each watched purpose, 1 if its memory was short.
pub(crate) fn reached() -> impl Iterator<Item = (String, u64)> {
    let names = WATCHED.map(|purpose| format!("memory-short-for-{}", purpose.name()));
    let counts = WAS_SHORT.with(|all| all.each_ref().map(|one| u64::from(one.get())));
    names.into_iter().zip(counts)
}

/// Fails if the memory was never short, so that nothing was tested.
pub(crate) fn check_shortage() -> Result<(), String> {
    let missed = reached().find(|(_, count)| *count == 0);
    missed.map_or(Ok(()), |(event, _)| {
        Err(format!("L11 a burst does not reach {event}"))
    })
}

/// Publishes a large record to each partition at once, and then reads all at once.
pub(crate) fn check_burst(world: &mut World, client: Client, plan: &Plan) -> Result<(), String> {
    let replicas = plan.replicas.min(3);
    run(
        world,
        "L11 a burst is not served with little memory",
        async move {
            let client = &client;
            let create = || {
                let topic = client.admin().create_topic(TOPIC).partitions(PARTITIONS);
                topic.replicas(replicas).if_not_exists().into_future()
            };
            repeated(create).await?;
            let publishing = (0..PARTITIONS).map(|at| repeated(move || publish(client, at)));
            let offsets = try_join_all(publishing).await?;
            let reading = (0..).zip(offsets);
            let reading =
                reading.map(|(at, offset)| repeated(move || read_up_to(client, at, offset)));
            try_join_all(reading).await.map(drop)
        },
    )
}

async fn publish(client: &Client, partition: u32) -> quorate::Result<u64> {
    let message = Message::new(vec![0xB1_u8; VALUE_BYTES]).partition(partition);
    Ok(client.publish(TOPIC, message).await?.offset.unwrap().get())
}

async fn read_up_to(client: &Client, partition: u32, offset: u64) -> quorate::Result<()> {
    let subscribe = client.subscribe(TOPIC).partitions([partition]);
    let mut subscription = subscribe.from(Start::Earliest).await?;
    while subscription.next().await.unwrap()?.offset.get() != offset {}
    Ok(())
}

/// Repeats an operation after errors that invite it, as a refusal for lack of memory must.
async fn repeated<T, F>(attempt: impl Fn() -> F) -> quorate::Result<T>
where
    F: Future<Output = quorate::Result<T>>,
{
    loop {
        match attempt().await {
            Err(error) if error.is_retryable() => {}
            ended => return ended,
        }
        tokio::time::sleep(PAUSE).await;
    }
}
