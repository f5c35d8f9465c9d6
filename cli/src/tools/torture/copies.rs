//! Compares the replicas' records at the end of a round.

use std::time::Duration;

use quorate::admin::{PartitionDescription, TopicDescription};
use quorate::{BrokerId, PartitionId, Record};
use quorate_checker::{KeptOffsets, ObservedRecord};

use crate::failure::{Exit, Failure};
use crate::local;
use crate::process::clock;
use crate::tools::torture::topic::{FAULT_TIMEOUT, TestTopic, is_temporary, retry};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The most records per page.
const PAGE_RECORDS: u32 = 10_000;
/// After this many pages from other brokers, the requested broker counts as unable to lead.
const ELSEWHERE_MAX: usize = 200;

/// Waits until every partition has a leader and every replica is in sync.
pub(super) async fn complete(topic: &TestTopic, brokers: u16) -> Result<(), Failure> {
    let begin = clock::now();
    let whole = |partition: &PartitionDescription| {
        partition.leader.is_some() && partition.in_sync.len() == usize::from(brokers)
    };
    while clock::since(begin) < FAULT_TIMEOUT {
        let described = describe(topic).await?;
        if described.partitions.iter().all(whole) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let message = format!("the replicas of topic `{}` are not in sync", topic.name);
    let waited = format!(
        "waited for {} s after the last fault",
        FAULT_TIMEOUT.as_secs()
    );
    Err(Failure::new(quorate::ErrorCode::INTERNAL, Exit::Failed, message).with_cause(waited))
}

/// The first offset and the end of each partition. All start at 0, because no record is removed.
pub(super) async fn kept(topic: &TestTopic) -> Result<KeptOffsets, Failure> {
    let mut kept = KeptOffsets::new();
    for partition in 0..topic.partitions {
        let last = topic.client.read(&topic.name).partition(partition).last(1);
        let page = retry(last).await?;
        kept.insert(partition, (0, page.tail.get()));
    }
    Ok(kept)
}

/// Describes the topic; retries after transient errors.
pub(super) async fn describe(topic: &TestTopic) -> Result<TopicDescription, Failure> {
    let begin = clock::now();
    loop {
        match topic.client.admin().topic(&topic.name).await {
            Err(error) if is_temporary(&error) && clock::since(begin) < FAULT_TIMEOUT => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            described => return Ok(described?),
        }
    }
}

/// The number of records in all partitions.
pub(super) fn count(kept: &KeptOffsets) -> usize {
    let records: u64 = kept.values().map(|(start, end)| end - start).sum();
    usize::try_from(records).unwrap_or(usize::MAX)
}

/// Reads all records from each broker, which leads the partitions for this. Fails if two brokers
/// differ.
pub(super) async fn read(
    topic: &TestTopic,
    kept: &KeptOffsets,
    brokers: u16,
) -> Result<Vec<ObservedRecord>, Failure> {
    let first = read_from(topic, kept, 1).await?;
    for broker in 2..=brokers {
        let other = read_from(topic, kept, broker).await?;
        let pairs = || first.iter().zip(&other);
        let difference = pairs().find(|(one, other)| one != other);
        let position = difference.map(|(one, _)| one.position);
        if position.is_some() || first.len() != other.len() {
            let at = position.map_or_else(|| "the end".to_owned(), |position| position.to_string());
            let name = local::name(broker);
            return Err(broken(format!(
                "the records of {name} differ from those of broker-1 at {at}"
            )));
        }
    }
    Ok(first)
}

async fn read_from(
    topic: &TestTopic,
    kept: &KeptOffsets,
    broker: u16,
) -> Result<Vec<ObservedRecord>, Failure> {
    let admin = topic.client.admin();
    let mut all = Vec::new();
    for (partition, (start, end)) in kept {
        let id = PartitionId::new(*partition);
        let transfer = admin.transfer(&topic.name, id, BrokerId::new(broker));
        retry(transfer).await?;
        let (mut next, mut elsewhere) = (*start, 0);
        while next < *end {
            let read = topic.client.read(&topic.name).partition(*partition);
            let read = read.offsets(next..*end).limit(PAGE_RECORDS);
            let page = retry(read).await?;
            let served = |record: &Record| *record.broker == *local::name(broker);
            if page.records.iter().all(served) && !page.records.is_empty() {
                next += page.records.len() as u64;
                all.extend(page.records.iter().map(ObservedRecord::from));
                continue;
            }
            elsewhere += 1;
            if elsewhere > ELSEWHERE_MAX {
                let name = local::name(broker);
                return Err(broken(format!(
                    "{name} does not become leader of partition {partition}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(all)
}

fn broken(message: String) -> Failure {
    Failure::new(quorate::ErrorCode::INTERNAL, Exit::Failed, message)
        .with_cause("every broker must store the same records")
}
