//! The row of ordinary situations, which no protection against overload may make worse.
//!
//! Its cells are scripts beside busy readers, and calls and jobs during outages.

use std::future::pending;
use std::time::Duration;

use quorate::Start;
use tokio::time::sleep;

use crate::clock;
use crate::large_topic::run;
use crate::slowness::clients::{Rounds, noise};
use crate::slowness::scene::{NamedCell, SECOND, Scene, TOPIC, verdict};

const CLIENTS: u32 = 20;

pub(super) const CELLS: [NamedCell; 4] = [
    ("ordinary-scripts", scripts_beside_readers),
    ("ordinary-blip", || {
        calls_after_an_outage(5 * SECOND, SECOND)
    }),
    ("ordinary-outage", || {
        calls_after_an_outage(60 * SECOND, 3 * SECOND)
    }),
    ("ordinary-restart", jobs_through_maintenance),
];

/// Ten scripts a second connect, publish once and close, beside four readers of the history.
fn scripts_beside_readers() -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    publish(&mut scene, noise(100_000))?;
    for _ in 0..4 {
        let service = scene.service.clone();
        scene.spawn(async move {
            let client = service.connect().await;
            loop {
                let mut records = client.subscribe(TOPIC).from(Start::Earliest).await?;
                records.next().await.unwrap()?;
                sleep(SECOND / 50).await;
            }
        });
    }

    let done = Rounds::default();
    for _ in 0..CLIENTS {
        let (service, done) = (scene.service.clone(), done.clone());
        scene.spawn(async move {
            let client = service.attempt().await?;
            client.publish(TOPIC, "order").await?;
            client.close(SECOND).await?;
            done.add();
            Ok(())
        });
        scene.world.run_for(SECOND / 10);
    }
    all_within(&mut scene, &done, SECOND)
}

/// Two of three brokers return. Once they have a leader, each client reads and publishes.
fn calls_after_an_outage(outage: Duration, limit: Duration) -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    let [ready, done] = <[Rounds; 2]>::default();
    let (go, went) = tokio::sync::watch::channel(());
    for _ in 0..CLIENTS {
        let (service, mut went) = (scene.service.clone(), went.clone());
        let (ready, done) = (ready.clone(), done.clone());
        scene.spawn(async move {
            let client = service.connect().await;
            client.publish(TOPIC, "before").await?;
            ready.add();

            went.changed().await.unwrap();
            client.read(TOPIC).await?;
            client.publish(TOPIC, "after").await?;
            done.add();
            Ok(())
        });
    }
    all_within(&mut scene, &ready, 5 * SECOND)?;

    for (at, down) in [outage, outage, 100 * outage].into_iter().enumerate() {
        scene.world.kill(at, false, down);
    }
    scene.world.run_for(outage + 3 * SECOND);

    go.send_replace(());
    all_within(&mut scene, &done, limit)
}

/// Workers with a pattern and a short session each run a job while its leader is away for a minute.
fn jobs_through_maintenance() -> Result<String, String> {
    let mut scene = Scene::new(None)?;
    publish(&mut scene, b"a long job".to_vec())?;
    let starts = Rounds::default();
    for number in 0..CLIENTS {
        let (service, starts) = (scene.service.clone(), starts.clone());
        scene.spawn(async move {
            let client = service.connect().await;
            let group = client.group(&format!("queue-{number}")).topics(["shop.*"]);
            let group = group.set("group.order", "none").session_timeout(4 * SECOND);
            let run_for_ever = |job| {
                starts.add();
                async move {
                    let _running = job;
                    pending::<()>().await;
                }
            };
            group.await?.for_each(4, pending(), run_for_ever).await
        });
    }
    all_within(&mut scene, &starts, 10 * SECOND)?;

    scene.world.brokers[0].drain();
    scene.world.run_for(60 * SECOND);
    scene.world.start(0);
    scene.await_leader()?;
    scene.world.run_for(20 * SECOND);

    let repeated = starts.count() - u64::from(CLIENTS);
    verdict(
        repeated == 0,
        format!("{repeated} of {CLIENTS} jobs started again"),
    )
}

fn publish(scene: &mut Scene, value: Vec<u8>) -> Result<(), String> {
    let operator = scene.operator.clone();
    let publishing = async move { operator.publish(TOPIC, value).await };
    run(&mut scene.world, "no receipt", publishing).map(drop)
}

fn all_within(scene: &mut Scene, done: &Rounds, limit: Duration) -> Result<String, String> {
    let began = clock::now();
    let are_done = scene
        .world
        .wait_until(limit, |_| done.count() >= CLIENTS.into());

    let took = clock::now() - began;
    verdict(
        are_done,
        format!("{} of {CLIENTS} clients after {took:.1?}", done.count()),
    )
}
