//! The records of a backlog, and the topics of the cells.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::ClusterHealth;
use quorate::{Client, Message, Record};
use quorate_protocol::FEATURE_LEVELS;
use quorate_protocol::internal::SplitMix;

use super::table::{Cell, Rate, Workload};

/// The length of each value.
pub const RECORD_BYTES: u32 = 1_000;
pub(super) const PARTITIONS: u32 = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The values of all records, one after another.
static VALUES: LazyLock<Bytes> = LazyLock::new(|| {
    let length = (Rate::records_max() * RECORD_BYTES) as usize;
    let mut random = SplitMix::new(1);
    let mut values = Vec::with_capacity(length);
    while values.len() < length {
        let word = random.draw().to_le_bytes();
        if !word.contains(&b'\n') && !word.contains(&b'\r') {
            values.extend_from_slice(&word);
        }
    }
    values.into()
});

/// The value of a record. It cannot be compressed, and has no line break.
#[must_use]
pub fn value(number: u32) -> Bytes {
    let start = (number * RECORD_BYTES) as usize;
    VALUES.slice(start..start + RECORD_BYTES as usize)
}

pub(super) fn message(number: u32) -> Message {
    Message::new(value(number)).key(number.to_string())
}

/// The number of a record, whose value it checks.
pub(super) fn number_of(record: &Record) -> u32 {
    let key = std::str::from_utf8(record.key.as_ref().unwrap()).unwrap();
    let number = key.parse().unwrap();
    assert!(
        value(number) == record.value_bytes(),
        "record {number} has another value"
    );
    number
}

/// Publishes a backlog, and waits for its receipts.
pub(super) async fn publish(client: &Client, topic: &str, rate: Rate) -> quorate::Result<()> {
    let producer = client.producer(topic).await?;
    let mut deliveries = Vec::new();
    for number in 0..rate.records() {
        deliveries.push(producer.send(message(number)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Creates the topics that these cells write, and fills those that they read.
pub async fn create_topics(client: &Client, cells: &[Cell]) {
    // This takes CPU time, which must not count towards the time of a cell.
    LazyLock::force(&VALUES);
    wait_until_healthy(client).await;
    let create = |topic: &str| client.admin().create_topic(topic).partitions(PARTITIONS);
    let mut filled = BTreeSet::new();
    for cell in cells {
        let backlog = cell.backlog();
        if matches!(
            cell.workload,
            Workload::Producer | Workload::Spool | Workload::PubSpool
        ) {
            create(&cell.name).await.unwrap();
        } else if filled.insert(backlog.clone()) {
            let mut topic = create(&backlog);
            if cell.workload == Workload::Table {
                topic = topic.set("topic.storage", "compacted");
            }
            topic.await.unwrap();
            publish(client, &backlog, cell.rate).await.unwrap();
        }
    }
    wait_until_healthy(client).await;
}

async fn wait_until_healthy(client: &Client) {
    loop {
        if let Ok(status) = client.admin().cluster_status().await
            && status.health == ClusterHealth::Ok
            && status.feature_level == *FEATURE_LEVELS.end()
        {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
