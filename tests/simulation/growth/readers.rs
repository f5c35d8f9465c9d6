//! The readers of a growing topic. They are slow, so each growth finds a backlog.

use std::time::Duration;

use quorate::{Client, GroupRecord, Record, Start};
use tokio::time::sleep;

use crate::growth::{SECOND, Shared, TOPIC};
use crate::random::Random;
use crate::trace;

fn key_and_number(record: &Record) -> (&[u8], u64) {
    let number = record.text().unwrap().parse().unwrap();
    (record.key.as_deref().unwrap(), number)
}

pub(super) async fn subscribe(client: Client, name: &'static str, shared: Shared) {
    let mut opening = client.subscribe(TOPIC).from(Start::Earliest);
    if name.starts_with("ordered") {
        opening = opening.ordered_within(SECOND / 10);
    }
    let mut subscription = opening.await.unwrap();
    shared.lock().readers.entry(name).or_default();

    loop {
        let records = subscription.next_batch(20).await.unwrap();
        for (key, number) in records.iter().map(key_and_number) {
            shared
                .lock()
                .readers
                .entry(name)
                .or_default()
                .read(key, number);
        }
        sleep(Duration::from_millis(5) * records.len() as u32).await;
    }
}

/// A member of the group with this order. A job fails now and then.
pub(super) async fn work(client: &Client, order: &'static str, seed: u64, shared: &Shared) {
    let mut random = Random::new(seed, order);
    let mut group = loop {
        match client.group(order).topics([TOPIC]).await {
            Ok(group) => break group,
            Err(_) => sleep(SECOND).await,
        }
    };

    while let Some(next) = group.next().await {
        let time = Duration::from_millis(random.within(0..20));
        match next {
            // Only the broker keeps the jobs of a key from running side by side.
            Ok(job) if order == "key" => {
                let fails = random.within(0..200) == 0;
                tokio::spawn(handle(job, order, time * 8, fails, shared.clone()));
            }
            Ok(job) => handle(job, order, time, false, shared.clone()).await,
            Err(error) => trace::log("worker", &error.to_string()),
        }
    }
    shared
        .lock()
        .violations
        .push(format!("a member of {order} has ended"));
}

async fn handle(
    job: GroupRecord,
    group: &'static str,
    time: Duration,
    fails: bool,
    shared: Shared,
) {
    let (key, number) = key_and_number(&job);
    shared
        .lock()
        .readers
        .entry(group)
        .or_default()
        .begun(key, number);
    sleep(time).await;
    if fails {
        return job.nack(None);
    }
    shared
        .lock()
        .readers
        .entry(group)
        .or_default()
        .finished(key, number);
    job.ack();
}
