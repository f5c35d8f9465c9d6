//! A page of jobs costs the same beside a hundred times as many delayed ones.

use std::time::{Duration, UNIX_EPOCH};

use quorate::admin::JobQuery;
use quorate::{Client, Message};
use quorate_tests::eventually;
use stats_alloc::Region;

use crate::{HEAP, Operation, Probe, SAMPLES_MIN, TURN};

/// The batches of the page may have left the cache. The offsets of all jobs would take 800 KB.
const READ_BYTES: usize = 300_000;

async fn add_delayed(client: &Client, count: usize) {
    let producer = client.producer("jobs").await.unwrap();
    let time = UNIX_EPOCH + Duration::from_secs(1 << 33);
    for _ in 0..count {
        drop(
            producer
                .send(Message::new("x").deliver_at(time))
                .await
                .unwrap(),
        );
    }
    producer.flush().await.unwrap();
}

/// The bytes that a page allocates, once the broker knows this many delayed jobs.
async fn page_bytes(client: &Client, delayed: u64) -> usize {
    let admin = client.admin();
    eventually("the delayed jobs", async || {
        let group = admin.group("workers").await.unwrap();
        (group.partitions.first()?.jobs?.delayed == delayed).then_some(())
    })
    .await;
    let mut least = usize::MAX;
    for _ in 0..SAMPLES_MIN {
        let region = Region::new(HEAP);
        let page = admin.jobs("workers", &JobQuery::default()).await.unwrap();
        least = least.min(region.change().bytes_allocated);
        assert_eq!(page.complete().unwrap().jobs.len(), 100);
    }
    least
}

#[quorate_tests::test]
async fn page_of_jobs_costs_the_same_beside_many_more() {
    let _turn = TURN.lock().await;
    let mut probe = Probe::start().await;
    probe.run(Operation::Ack).await;
    for _ in 0..10 {
        add_delayed(&probe.client, 100).await;
    }
    let few = page_bytes(&probe.client, 1_000).await;
    add_delayed(&probe.client, 99_000).await;
    let many = page_bytes(&probe.client, 100_000).await;
    assert!(many <= few + READ_BYTES, "{few} bytes, then {many}");
}
