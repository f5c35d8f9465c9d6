//! Tests of the quotas on what topics store.

use std::sync::Arc;

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ByteSize, ChangeTopicQuota, DraftBatch, ErrorCode, ProducerId,
    QUOTAS_MAX, RecordDraft, Sequence, Start, StorageMode, Text, TopicId, TopicName, TopicSettings,
};
use quorate_storage::SimulatedStorage;

use crate::clock::Clock;
use crate::metadata::MetadataError;
use crate::metadata::state::apply::State;
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::Command;
use crate::metadata::tests::fixture::{
    TestBroker, TestMachine, contents, create, draft, publish, run,
};
use crate::metadata::tests::placement::Placer;
use crate::metadata::topics::change::TopicChange;
use crate::partition::Partition;

const MIB: u64 = 1 << 20;
/// Two batches of this size fill a quota of 1 MiB.
const LARGE: usize = 600_000;

pub(super) fn quota(pattern: &str, set: impl FnOnce(&mut ChangeTopicQuota)) -> ChangeTopicQuota {
    let mut change = ChangeTopicQuota {
        pattern: Text::clipped(pattern),
        ..ChangeTopicQuota::default()
    };
    set(&mut change);
    change
}

struct Cluster(State);

impl Cluster {
    fn of(brokers: u16) -> Self {
        let mut state = Placer::of(brokers).state;
        state.apply(Command::RaiseLevel { level: 4 }).unwrap();
        Self(state)
    }

    /// Also checks that a refusal changes nothing, and that the counts are those of a broker that
    /// counts anew.
    fn apply(&mut self, command: Command) -> Result<(), MetadataError> {
        let before = self.0.clone();
        let outcome = self.0.apply(command).map(drop);
        assert!(outcome.is_ok() || self.0 == before);
        assert_eq!(
            checkpoint::decode(&checkpoint::encode(&self.0)).as_ref(),
            Ok(&self.0)
        );
        outcome
    }

    fn limit(&mut self, pattern: &str, set: impl FnOnce(&mut ChangeTopicQuota)) {
        self.apply(Command::TopicQuota(quota(pattern, set)))
            .unwrap();
    }

    fn creation(&self, name: &str, partitions: u32, replicas: u32) -> Command {
        Command::CreateTopic {
            id: TopicId::new(self.0.topology.epoch().into()),
            name: TopicName::try_from(name).unwrap(),
            partitions,
            replicas,
            settings: TopicSettings::default(),
            segment_bytes: ByteSize::new(MIB),
        }
    }

    fn create(&mut self, name: &str, partitions: u32, replicas: u32) -> Result<(), MetadataError> {
        self.apply(self.creation(name, partitions, replicas))
    }

    fn id(&self, name: &str) -> TopicId {
        let name = TopicName::try_from(name).unwrap();
        self.0.topology.topic_named(&name).unwrap().id
    }

    fn alter(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<(), MetadataError> {
        let change = TopicChange {
            partitions,
            replicas,
            ..TopicChange::default()
        };
        self.apply(Command::AlterTopic {
            id: self.id(name),
            change,
            down: Vec::new(),
        })
    }
}

#[track_caller]
fn assert_refused(outcome: Result<(), MetadataError>, text: &str) {
    let refusal = outcome.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::QUOTA_EXCEEDED, "{refusal}");
    assert!(refusal.detail.contains(text), "{refusal}");
}

#[test]
fn topic_or_partition_beyond_its_quota_is_refused() {
    let mut cluster = Cluster::of(1);
    cluster.create("a.old", 2, 0).unwrap();
    cluster.limit("a.*", |quota| quota.topics = Some(2));
    cluster.limit("a.*", |quota| quota.partitions = Some(5));
    let partitions = "quota `topic:a.*` allows 5 partitions";
    assert_refused(cluster.create("a.new", 4, 0), partitions);
    cluster.create("a.new", 2, 0).unwrap();
    assert_refused(
        cluster.create("a.third", 1, 0),
        "quota `topic:a.*` allows 2 topics",
    );
    let exists = cluster.create("a.new", 2, 0).unwrap_err();
    assert_eq!(exists.code, ErrorCode::ALREADY_EXISTS);
    cluster.create("b.other", 9, 0).unwrap();
    assert_refused(cluster.alter("a.new", Some(4), None), partitions);
    cluster.alter("a.new", Some(3), None).unwrap();

    cluster.limit("a.old", |quota| quota.topics = Some(1));
    cluster.create("a.third", 2, 0).unwrap();
    cluster.limit("a.old", |quota| quota.remove = true);
    cluster.alter("a.new", Some(3), None).unwrap();
    for name in ["a.old", "a.third"] {
        assert_refused(cluster.create("a.fourth", 1, 0), "allows 2 topics");
        let name = TopicName::try_from(name).unwrap();
        cluster.apply(Command::DeleteTopic { name }).unwrap();
    }
    cluster.create("a.fourth", 2, 0).unwrap();
}

#[test]
fn topic_gets_no_fewer_replicas_than_its_quota_requires() {
    let mut cluster = Cluster::of(4);
    cluster.create("a.old", 1, 1).unwrap();
    cluster.limit("a.*", |quota| quota.min_replicas = Some(4));
    let too_few = "quota `topic:a.*` requires at least 4 replicas";
    assert_refused(cluster.create("a.new", 1, 3), too_few);
    cluster.create("a.new", 1, 0).unwrap();
    let created = cluster.0.topology.topic(cluster.id("a.new"));
    assert_eq!(created.unwrap().replica_count(), 4);
    assert_refused(cluster.alter("a.new", None, Some(3)), too_few);
    cluster.alter("a.old", Some(2), Some(2)).unwrap();
    cluster.limit("a.*", |quota| quota.min_replicas = Some(5));
    assert_refused(cluster.create("a.wide", 1, 0), "at least 5 replicas");
}

#[test]
fn copy_counts_against_its_quota_and_is_not_refused() {
    let mut cluster = Cluster::of(1);
    cluster.limit("*", |quota| {
        quota.partitions = Some(2);
        quota.min_replicas = Some(3);
    });
    let (source, topic) = (TopicId::new(999), Box::new(cluster.creation("copy", 3, 1)));
    cluster
        .apply(Command::CreateCopy { source, topic })
        .unwrap();
    cluster.alter("copy", Some(4), None).unwrap();
    cluster
        .apply(Command::PromoteCopy(cluster.id("copy")))
        .unwrap();
    assert_refused(
        cluster.alter("copy", Some(5), None),
        "allows 2 partitions and has 4",
    );
}

#[test]
fn redrive_topic_counts_towards_its_team_from_level_5() {
    let mut cluster = Cluster::of(1);
    cluster.limit("a.*", |quota| quota.topics = Some(2));
    cluster.limit("*", |quota| quota.topics = Some(2));
    for name in ["a.failed", "quorate.redrives.a.failed", "other"] {
        cluster.create(name, 1, 0).unwrap();
    }
    let (team, rest) = ("`topic:a.*` allows 2", "`topic:*` allows 2");
    assert_refused(cluster.create("quorate.redrives.a.x", 1, 0), rest);
    cluster.apply(Command::RaiseLevel { level: 5 }).unwrap();
    assert_refused(cluster.create("quorate.redrives.a.x", 1, 0), team);
    cluster.create("quorate.redrives.other", 1, 0).unwrap();
    assert_refused(cluster.create("quorate.redrives.b", 1, 0), rest);
    cluster.limit("a.failed", |quota| quota.topics = Some(2));
    cluster.create("quorate.redrives.a.x", 1, 0).unwrap();
    cluster.limit("a.failed", |quota| quota.remove = true);
    assert_refused(cluster.create("a.y", 1, 0), "allows 2 topics and has 3");
    cluster.limit("quorate.redrives.*", |quota| quota.topics = Some(9));
    cluster.create("a.y", 1, 0).unwrap();
}

#[test]
fn topic_quota_beyond_the_maximum_is_refused() {
    let Cluster(mut state) = Cluster::of(1);
    let mut set = |number: usize| {
        let change = quota(&format!("t{number}"), |quota| quota.topics = Some(1));
        state.apply(Command::TopicQuota(change)).map(drop)
    };
    (0..QUOTAS_MAX).try_for_each(&mut set).unwrap();
    assert_refused(set(QUOTAS_MAX), "at most 1000 topic quotas");
    set(7).unwrap();
}

fn machine() -> TestMachine {
    TestMachine::new(Arc::new(SimulatedStorage::inline()), "/data".as_ref())
}

async fn limit_bytes(broker: &TestBroker) {
    let change = quota("a.*", |quota| quota.bytes = Some(MIB));
    broker.metadata.change_topic_quota(&change).await.unwrap();
}

#[test]
fn unusable_topic_quota_is_refused_with_its_reason() {
    run(async {
        let broker = machine().start().await;
        for (change, reason) in [
            (quota("a*b", |_| {}), "matches no topic"),
            (quota("", |_| {}), "matches no topic"),
            (
                quota("*", |quota| quota.bytes = Some(MIB - 1)),
                "name a unit",
            ),
            (
                quota("*", |quota| quota.min_replicas = Some(17)),
                "at most 16 replicas",
            ),
            (
                quota("*", |quota| quota.remove = true),
                "there is no quota `topic:*`",
            ),
        ] {
            let refusal = broker
                .metadata
                .change_topic_quota(&change)
                .await
                .unwrap_err();
            assert!(refusal.detail.contains(reason), "{refusal}");
        }
        let most = quota("*", |quota| quota.min_replicas = Some(16));
        broker.metadata.change_topic_quota(&most).await.unwrap();
        broker.shutdown().await;
    });
}

/// Publishes a large record, and returns whether it is a duplicate.
async fn send(partition: &Partition, number: u64) -> Result<bool, ErrorCode> {
    let draft = draft(partition.spec().topic, number, &["x".repeat(LARGE)], true);
    let receipt = publish(partition, draft).await;
    receipt
        .map(|receipt| receipt.duplicate)
        .map_err(|error| error.code)
}

/// A periodic measurement may have missed a batch in flight.
fn measure(broker: &TestBroker) {
    broker.metadata.shared.storage_meter.measure_all();
}

/// Runs retention until the quota takes records again.
async fn reclaim(broker: &TestBroker, partition: &Partition) {
    while broker.registry.quotas().is_full(&partition.spec().name) {
        broker.registry.retain(broker.clock.now_micros()).await;
        measure(broker);
        tokio::task::yield_now().await;
    }
}

#[test]
fn full_quota_refuses_new_records_until_space_is_freed() {
    run(async {
        let machine = machine();
        let broker = machine.start().await;
        let (topic, other) = (
            broker.create("a.x", 2).await.id,
            broker.create("b.x", 1).await.id,
        );
        limit_bytes(&broker).await;
        let full = Err(ErrorCode::QUOTA_EXCEEDED);
        let first = broker.partition(topic, 0);
        assert_eq!(
            [send(&first, 0).await, send(&first, 1).await],
            [Ok(false); 2]
        );
        measure(&broker);
        assert_eq!(send(&broker.partition(topic, 1), 0).await, full);
        assert_eq!(send(&broker.partition(other, 0), 0).await, Ok(false));
        drop(first);
        broker.shutdown().await;

        let broker = machine.restart().await;
        let first = broker.partition(topic, 0);
        first.leadership().wait_for(|now| now.ready).await.unwrap();
        assert_eq!(
            [send(&first, 1).await, send(&first, 2).await],
            [Ok(true), full]
        );
        assert_eq!(contents(&first).await.len(), 2);
        first.delete_records(Start::Latest, false).await.unwrap();
        reclaim(&broker, &first).await;
        assert_eq!(
            send(&first, 2).await,
            Ok(false),
            "the refused id is not remembered"
        );
        broker.shutdown().await;
    });
}

/// The largest retention that fits the quota, with segments that are larger than the quota.
#[test]
fn topic_that_retains_no_more_than_its_quota_is_never_refused() {
    for partitions in [1, 4] {
        run(async move {
            let broker = machine().start().await;
            limit_bytes(&broker).await;
            let mut request = create("a.logs", partitions);
            request.settings.retention_bytes = MIB / u64::from(partitions);
            let topic = broker.metadata.create_topic(&request).await.unwrap().id;
            for number in 0..8 {
                for at in 0..partitions {
                    let partition = broker.partition(topic, at);
                    assert_eq!(send(&partition, number).await, Ok(false));
                    broker.registry.retain(broker.clock.now_micros()).await;
                    let stored = partition.log().bytes().get();
                    assert!(stored < 4 * MIB, "{stored}");
                    measure(&broker);
                }
            }
            let listed = broker.metadata.shared.storage_meter.list(|_| true);
            assert_eq!(listed[0].bytes, MIB);
            let redrives = broker.create("quorate.redrives.a.logs", 1).await.id;
            let refused = send(&broker.partition(redrives, 0), 0).await;
            assert_eq!(refused, Err(ErrorCode::QUOTA_EXCEEDED));
            broker.shutdown().await;
        });
    }
}

#[test]
fn bytes_follow_their_topic_from_quota_to_quota() {
    run(async {
        let broker = machine().start().await;
        limit_bytes(&broker).await;
        for name in ["a.x", "a.y"] {
            let topic = broker.create(name, 1).await.id;
            send(&broker.partition(topic, 0), 0).await.unwrap();
        }
        measure(&broker);
        let records = || {
            let listed = broker
                .metadata
                .shared
                .storage_meter
                .list(|_| true)
                .into_iter();
            listed
                .map(|info| info.bytes / LARGE as u64)
                .collect::<Vec<_>>()
        };
        let is_full = || {
            broker
                .registry
                .quotas()
                .is_full(&TopicName::try_from("a.y").unwrap())
        };
        assert_eq!((records(), is_full()), (vec![2], true));
        for (change, expected) in [
            (
                quota("a.x", |quota| quota.topics = Some(1)),
                (vec![1, 1], false),
            ),
            (quota("a.x", |quota| quota.remove = true), (vec![2], true)),
            (
                quota("a.*", |quota| quota.bytes = Some(2 * MIB)),
                (vec![2], false),
            ),
            (quota("a.*", |quota| quota.remove = true), (vec![], false)),
            (quota("*", |quota| quota.bytes = Some(MIB)), (vec![2], true)),
        ] {
            broker.metadata.change_topic_quota(&change).await.unwrap();
            assert_eq!((records(), is_full()), expected, "{change:?}");
        }
        broker.shutdown().await;
    });
}

fn keyed(topic: TopicId, number: u64, key: &str, value: Option<&[u8]>) -> DraftBatch {
    let mut builder = BatchBuilder::new(4_096);
    let record = RecordDraft {
        key: Some(key.as_bytes()),
        value,
        headers: &[],
        timestamp_us: 1,
        id: None,
    };
    builder.push(&record).unwrap();
    builder.finish(BatchIdentity {
        producer_id: ProducerId::new(1_024),
        base_sequence: Sequence::new(number),
        topic_hash: topic.hash32(),
        ..BatchIdentity::default()
    })
}

#[test]
fn tombstones_free_the_space_of_a_full_compacted_topic() {
    run(async {
        let broker = machine().start().await;
        let mut request = create("a.users", 1);
        request.settings.storage = StorageMode::COMPACTED;
        let topic = broker.metadata.create_topic(&request).await.unwrap().id;
        limit_bytes(&broker).await;
        let (partition, large) = (broker.partition(topic, 0), vec![7; LARGE]);
        let put = |number, key, value| publish(&partition, keyed(topic, number, key, value));
        put(0, "ann", Some(&large)).await.unwrap();
        put(1, "bob", Some(&large)).await.unwrap();
        measure(&broker);
        let refusal = put(2, "eve", Some(b"1")).await.unwrap_err();
        assert!(
            refusal.detail.starts_with("quota `topic:a.*` allows"),
            "{refusal}"
        );
        put(2, "ann", None).await.unwrap();
        reclaim(&broker, &partition).await;
        put(3, "eve", Some(b"1")).await.unwrap();
        broker.shutdown().await;
    });
}
