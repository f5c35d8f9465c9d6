//! Tests of altering topics whose partitions are open.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    AlterTopic, Bounded, ErrorCode, Offset, PartitionId, Text, TopicAltered, TopicId,
};
use quorate_storage::SimulatedStorage;

use crate::clock::Clock;
use crate::metadata::MetadataError;
use crate::metadata::tests::fixture::{
    TestBroker, TestMachine, contents, create, draft, publish, run,
};
use crate::partition::Partition;

fn machine() -> TestMachine {
    TestMachine::new(Arc::new(SimulatedStorage::inline()), "/data".as_ref())
}

fn change(name: &str, changes: &[(&str, &str)]) -> AlterTopic {
    let changes = changes
        .iter()
        .map(|(name, value)| (Text::clipped(name), Text::clipped(value)));
    AlterTopic {
        name: Text::clipped(name),
        changes: Bounded::clipped(changes),
        dry_run: false,
    }
}

async fn alter(
    broker: &TestBroker,
    changes: &[(&str, &str)],
) -> Result<TopicAltered, MetadataError> {
    broker
        .metadata
        .alter_topic(&change("orders", changes))
        .await
}

/// Publishes a record of `bytes` bytes with the message id `number` + 1.
async fn send(
    partition: &Partition,
    topic: TopicId,
    number: u64,
    bytes: usize,
) -> Result<bool, ErrorCode> {
    let draft = draft(topic, number, &["x".repeat(bytes)], true);
    let receipt = publish(partition, draft).await;
    receipt
        .map(|receipt| receipt.duplicate)
        .map_err(|error| error.code)
}

#[test]
fn open_partition_takes_a_new_record_limit() {
    run(async {
        let broker = machine().start().await;
        let mut request = create("orders", 1);
        request.settings.record_bytes_max = 2_000;
        let topic = broker.metadata.create_topic(&request).await.unwrap().id;
        let partition = broker.partition(topic, 0);
        let too_large = Err(ErrorCode::BATCH_TOO_LARGE);
        assert_eq!(send(&partition, topic, 0, 5_000).await, too_large);
        let altered = alter(&broker, &[("record_bytes_max", "8KiB")]).await;
        assert!(altered.unwrap().changed);
        assert_eq!(send(&partition, topic, 0, 5_000).await, Ok(false));
        assert_eq!(contents(&partition).await.len(), 1);
        broker.shutdown().await;
    });
}

#[test]
fn lower_retention_removes_records_of_an_open_topic() {
    run(async {
        let broker = machine().start().await;
        let topic = broker.create("orders", 1).await.id;
        let first = broker.partition(topic, 0);
        send(&first, topic, 0, 100).await.unwrap();
        let altered = alter(&broker, &[("retention_time_ms", "1m")]).await;
        assert!(altered.unwrap().changed);
        // The replica is opened again, because its segments must be younger now.
        while broker
            .registry
            .get(topic, PartitionId::new(0))
            .is_none_or(|now| {
                now.spec().settings.retention_time_ms != 60_000 || !now.is_ready_leader()
            })
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let partition = broker.partition(topic, 0);
        assert_eq!(contents(&partition).await.len(), 1, "nothing is lost");
        for number in 1..8 {
            broker.clock.advance(Duration::from_secs(61));
            send(&partition, topic, number, 100).await.unwrap();
            broker.registry.retain(broker.clock.now_micros()).await;
        }
        let mut start = partition.log_start();
        start
            .wait_for(|start| *start > Offset::new(3))
            .await
            .unwrap();
        broker.shutdown().await;
    });
}

#[test]
fn topic_gets_partitions_and_keeps_its_records() {
    run(async {
        let broker = machine().start().await;
        let topic = broker.create("orders", 2).await.id;
        send(&broker.partition(topic, 1), topic, 0, 10)
            .await
            .unwrap();
        let altered = alter(&broker, &[("partitions", "5")]).await.unwrap();
        assert_eq!((altered.partitions, altered.replicas), (5, 1));
        let effects: Vec<_> = altered.effects.iter().map(Text::as_str).collect();
        assert!(
            effects[0].starts_with("keys change partitions"),
            "{effects:?}"
        );
        assert!(
            !send(&broker.partition(topic, 4), topic, 0, 10)
                .await
                .unwrap()
        );
        assert_eq!(contents(&broker.partition(topic, 1)).await.len(), 1);
        let again = alter(&broker, &[("partitions", "5")]).await.unwrap();
        assert!(!again.changed && again.effects.is_empty());
        broker.shutdown().await;
    });
}

#[test]
fn impossible_topic_change_is_refused_and_changes_nothing() {
    run(async {
        let broker = machine().start().await;
        broker.create("orders", 2).await;
        let before = broker.metadata.topology();
        for (name, value, reason) in [
            ("partitions", "1", "cannot have fewer"),
            ("partitions", "17", "limits.partitions_per_topic_max"),
            ("replicas", "2", "needs a broker of its own"),
            ("storage", "memory", "cannot change"),
            ("record_bytes_max", "9MiB", "limits.record_bytes_max"),
        ] {
            let error = alter(&broker, &[(name, value)]).await.unwrap_err();
            assert!(error.detail.contains(reason), "{name}: {error}");
        }
        assert_eq!(broker.metadata.topology(), before);
        broker.shutdown().await;
    });
}
