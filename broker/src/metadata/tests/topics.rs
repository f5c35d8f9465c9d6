//! Tests of creating, writing, reading and deleting topics, with restarts in between.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    CreateTopic, DeleteTopic, ErrorCode, InitProducer, Offset, PartitionId, Start, Text, TopicId,
    Until,
};
use quorate_storage::{Crash, DiskStorage, SimulatedStorage, Storage};

use crate::auth::PrincipalKey;
use crate::clock::Clock;
use crate::metadata::MetadataStartError;
use crate::metadata::reports::describe;
use crate::metadata::state::command::Command;
use crate::metadata::tests::fixture::{
    TestBroker, TestMachine, contents, create, draft, publish, run,
};
use crate::partition::{Partition, PartitionReadError, ReadEnd, group_dir};

fn memory() -> (Arc<SimulatedStorage>, TestMachine) {
    let storage = Arc::new(SimulatedStorage::inline());
    let machine = TestMachine::new(storage.clone(), "/data".as_ref());
    (storage, machine)
}

fn values(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|number| format!("record {number}")).collect()
}

async fn ready(partition: &Partition) {
    let mut leadership = partition.leadership();
    leadership.wait_for(|now| now.ready).await.unwrap();
}

/// A partition, once it has a leader that is ready.
async fn serving(broker: &TestBroker, topic: TopicId, number: u32) -> Partition {
    let partition = broker.partition(topic, number);
    ready(&partition).await;
    partition
}

/// Runs a test with a broker that it does not restart.
fn with_broker(test: impl AsyncFnOnce(&TestBroker)) {
    run(async {
        let (_, machine) = memory();
        let broker = machine.start().await;
        test(&broker).await;
        broker.shutdown().await;
    });
}

/// Creates a topic with one partition.
async fn orders(broker: &TestBroker) -> (TopicId, Partition) {
    let topic = broker.create("orders", 1).await.id;
    (topic, broker.partition(topic, 0))
}

async fn delete(broker: &TestBroker, name: &str) -> Result<(), ErrorCode> {
    let request = DeleteTopic {
        name: Text::try_from(name).unwrap(),
        dry_run: false,
    };
    broker
        .metadata
        .delete_topic(&request)
        .await
        .map(drop)
        .map_err(|error| error.code)
}

#[test]
fn start_fails_when_the_metadata_group_ends() {
    let (_, mut machine) = memory();
    // The second broker never starts, so there is no leader and the start has to wait.
    machine.initial_brokers = 2;
    run(async {
        let (started, ()) = tokio::join!(machine.try_start(true), machine.end_metadata());
        assert!(matches!(started, Err(MetadataStartError::Register(_))));
    });
}

#[test]
fn acked_records_and_dedup_survive_a_kill() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let machine = TestMachine::new(Arc::new(DiskStorage::new()), dir.path());
        let mut broker = machine.start().await;
        let topic = broker.create("orders", 2).await.id;
        let mut sent = 0u64;
        for life in 0..4u64 {
            let partition = serving(&broker, topic, 1).await;
            let mut pending = Vec::new();
            for batch in 0..30 {
                let batch = draft(topic, sent + batch * 10, &values(0..10), life % 2 == 0);
                pending.push(partition.append(batch, None, false).await.unwrap());
            }
            for (number, receipt) in (0u64..).zip(pending) {
                let receipt = receipt.await.unwrap();
                assert_eq!(receipt.base_offset, Some(Offset::new(sent + number * 10)));
                assert!(!receipt.duplicate);
            }
            let before = contents(&partition).await;
            sent += 300;
            assert_eq!(before.len() as u64, sent);
            if life % 2 == 0 {
                broker.kill();
            } else {
                broker.shutdown().await;
            }
            drop(partition);
            broker = machine.restart().await;
            let partition = serving(&broker, topic, 1).await;
            assert_eq!(contents(&partition).await, before);
            let again = draft(topic, sent - 20, &values(0..10), life % 2 == 0);
            let receipt = publish(&partition, again).await.unwrap();
            assert_eq!(receipt.base_offset, Some(Offset::new(sent - 20)));
            assert!(receipt.duplicate);
        }
        assert_eq!(contents(&broker.partition(topic, 0)).await, []);
        broker.shutdown().await;
    });
}

#[test]
fn acked_records_survive_a_power_cut() {
    run(async {
        for seed in 0..8 {
            let (storage, machine) = memory();
            let broker = machine.start().await;
            let (topic, partition) = orders(&broker).await;
            for batch in 0..20 {
                publish(&partition, draft(topic, batch * 3, &values(0..3), false))
                    .await
                    .unwrap();
            }
            let before = contents(&partition).await;
            broker.kill();
            storage.crash(Crash::Seeded(seed));
            let broker = machine.restart().await;
            let partition = broker.partition(topic, 0);
            let early = partition.resolve_start(Start::Latest).await;
            let end = Ok(Offset::new(60));
            assert!(
                early == end || early == Err(PartitionReadError::NotServing),
                "{early:?}"
            );
            ready(&partition).await;
            assert_eq!(contents(&partition).await, before, "seed {seed}");
            broker.shutdown().await;

            for _after in ["a clean stop", "a kill"] {
                let broker = machine.restart().await;
                let partition = broker.partition(topic, 0);
                ready(&partition).await;
                assert_eq!(contents(&partition).await, before, "seed {seed}");
                broker.kill();
                storage.crash(Crash::Process);
            }
        }
    });
}

#[test]
fn recreated_topic_has_a_new_id_and_no_records() {
    run(async {
        let (storage, machine) = memory();
        let broker = machine.start().await;
        let (first, partition) = orders(&broker).await;
        publish(&partition, draft(first, 0, &values(0..3), false))
            .await
            .unwrap();
        let spec = partition.spec().clone();
        let dir = group_dir(&machine.root, spec.group, spec.tag);
        assert!(storage.exists(&dir).unwrap());
        assert_eq!(delete(&broker, "orders").await, Ok(()));
        assert!(
            !storage.exists(&dir).unwrap(),
            "the directory of a deleted topic is removed"
        );
        assert!(broker.registry.get(first, PartitionId::new(0)).is_none());
        let late = publish(&partition, draft(first, 3, &values(0..1), false))
            .await
            .unwrap_err();
        assert_eq!(late.code, ErrorCode::STALE_TOPOLOGY);
        assert_eq!(
            delete(&broker, "orders").await,
            Err(ErrorCode::UNKNOWN_TOPIC)
        );
        let second = broker.create("orders", 1).await.id;
        assert_ne!(first, second);
        let partition = broker.partition(second, 0);
        assert_eq!(contents(&partition).await, []);
        let stale = publish(&partition, draft(first, 0, &values(0..1), false))
            .await
            .unwrap_err();
        assert_eq!(stale.code, ErrorCode::TOPIC_MISMATCH);
        broker.shutdown().await;
        let broker = machine.restart().await;
        assert_eq!(broker.metadata.topology().topics().count(), 1);
        broker.shutdown().await;
    });
}

#[test]
fn interrupted_deletion_completes_at_the_next_start() {
    run(async {
        let (storage, machine) = memory();
        let broker = machine.start().await;
        let topic = broker.create("orders", 1).await.id;
        let spec = broker.partition(topic, 0).spec().clone();
        let dir = group_dir(&machine.root, spec.group, spec.tag);
        broker.stop_following();
        broker
            .metadata
            .propose(Command::DeleteTopic { name: spec.name })
            .await
            .unwrap();
        assert!(storage.exists(&dir).unwrap());
        broker.kill();
        let broker = machine.restart().await;
        assert!(!storage.exists(&dir).unwrap());
        assert!(broker.registry.get(topic, PartitionId::new(0)).is_none());
        broker.shutdown().await;
    });
}

#[test]
fn topic_with_many_partitions_accepts_records() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let machine = TestMachine::new(Arc::new(DiskStorage::new()), dir.path());
        let broker = machine.start().await;
        let topic = broker.create("wide", 16).await.id;
        for number in 0..16 {
            let partition = broker.partition(topic, number);
            let batch = draft(topic, 0, &values(0..1), false);
            assert_eq!(
                publish(&partition, batch).await.unwrap().base_offset,
                Some(Offset::ZERO)
            );
        }
        broker.shutdown().await;
    });
}

#[test]
fn lost_partition_directory_is_never_recreated() {
    run(async {
        let (storage, machine) = memory();
        let broker = machine.start().await;
        let topic = broker.create("orders", 2).await.id;
        let spec = broker.partition(topic, 0).spec().clone();
        broker.shutdown().await;
        let dir = group_dir(&machine.root, spec.group, spec.tag);
        for file in storage.list(&dir).unwrap() {
            storage.remove(&dir.join(file.name)).unwrap();
        }
        storage.remove_dir(&dir).unwrap();
        let broker = machine.restart().await;
        assert!(broker.registry.get(topic, PartitionId::new(0)).is_none());
        assert!(broker.registry.get(topic, PartitionId::new(1)).is_some());
        assert!(!storage.exists(&dir).unwrap());
        broker.shutdown().await;
    });
}

#[test]
fn lost_metadata_log_is_never_recreated() {
    run(async {
        let (_, machine) = memory();
        let refused = machine.try_start(false).await;
        assert!(matches!(refused, Err(MetadataStartError::Lost(_))));
    });
}

#[test]
fn unknown_directory_is_left_alone() {
    run(async {
        let (storage, machine) = memory();
        let broker = machine.start().await;
        let stray = machine.root.join("g/99-00000000000000ff");
        storage.create_dir(&stray).unwrap();
        storage.sync_dir(&machine.root.join("g")).unwrap();
        broker.create("orders", 1).await;
        let known = [(0, 0)].map(|(group, tag)| {
            (
                quorate_protocol::GroupId::new(group),
                quorate_protocol::GroupTag::new(tag),
            )
        });
        assert!(
            broker
                .registry
                .unknown_folders(&known.into())
                .unwrap()
                .contains(&stray)
        );
        broker.shutdown().await;
        machine.restart().await.shutdown().await;
        assert!(storage.exists(&stray).unwrap());
    });
}

#[test]
fn creating_a_topic_twice_is_refused_by_default() {
    with_broker(async |broker| {
        let first = broker.create("orders", 3).await;
        assert!(first.created && first.partitions == 3 && first.replicas == 1);
        let again = broker
            .metadata
            .create_topic(&create("orders", 3))
            .await
            .unwrap_err();
        assert_eq!(again.code, ErrorCode::ALREADY_EXISTS);
        let mut tolerant = create("orders", 3);
        tolerant.if_not_exists = true;
        let found = broker.metadata.create_topic(&tolerant).await.unwrap();
        assert_eq!((found.id, found.created), (first.id, false));
        let mut many = create("wide", 1);
        many.replicas = 3;
        let error = broker.metadata.create_topic(&many).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::INVALID_ARGUMENT);
        assert!(
            error.detail.contains("3 replicas") && error.detail.contains("1 broker"),
            "{error}"
        );
        let mut tried = create("tried", 2);
        tried.dry_run = true;
        assert!(!broker.metadata.create_topic(&tried).await.unwrap().created);
        broker
            .metadata
            .auto_create("client/a", ["orders", "made"])
            .await
            .unwrap();
        let topology = broker.metadata.topology();
        let names: Vec<_> = topology.topics().map(|topic| topic.name.as_str()).collect();
        assert_eq!(names, ["made", "orders"]);
        let cases = [
            ("full", 16, Ok(())),
            ("over", 20, Err(ErrorCode::INVALID_ARGUMENT)),
            ("more", 16, Ok(())),
            ("over", 16, Err(ErrorCode::QUOTA_EXCEEDED)),
        ];
        for (name, partitions, expected) in cases {
            let request = create(name, partitions);
            let created = broker.metadata.create_topic(&request).await;
            let outcome = created.map(drop).map_err(|error| error.code);
            assert_eq!(outcome, expected, "{name} with {partitions} partitions");
        }
    });
}

#[test]
fn producer_ids_have_owners_and_names_fence() {
    run(async {
        let (_, machine) = memory();
        let alice = PrincipalKey::new(1);
        let bob = PrincipalKey::new(2);
        let unnamed = InitProducer {
            name: None,
            resume: None,
        };
        let named = InitProducer {
            name: Some(Text::try_from("till-7").unwrap()),
            resume: None,
        };
        let init = async |broker: &TestBroker, principal, request: &InitProducer| {
            broker.metadata.init_producer(principal, request).await
        };
        let broker = machine.start().await;
        let first = init(&broker, alice, &unnamed).await.unwrap();
        let second = init(&broker, alice, &unnamed).await.unwrap();
        let other = init(&broker, bob, &unnamed).await.unwrap();
        assert_ne!(first.producer, second.producer);
        assert_eq!(broker.metadata.owner_of(first.producer), Some(alice));
        assert_eq!(broker.metadata.owner_of(other.producer), Some(bob));
        let till = init(&broker, alice, &named).await.unwrap();
        broker.shutdown().await;
        let broker = machine.restart().await;
        let third = init(&broker, alice, &unnamed).await.unwrap();
        assert!(
            third.producer > till.producer && third.producer != other.producer,
            "ids from before the restart are not reused"
        );
        assert_eq!(broker.metadata.owner_of(second.producer), Some(alice));
        let resume = |granted: quorate_protocol::ProducerGranted| InitProducer {
            resume: Some((granted.producer, granted.epoch)),
            ..named.clone()
        };
        assert_eq!(init(&broker, alice, &resume(till)).await, Ok(till));
        let newer = init(&broker, alice, &named).await.unwrap();
        assert_eq!(newer.producer, till.producer);
        assert!(newer.epoch > till.epoch);
        let fenced = init(&broker, alice, &resume(till)).await.unwrap_err();
        assert_eq!(fenced.code, ErrorCode::PRODUCER_FENCED);
        let foreign = init(&broker, bob, &resume(newer)).await.unwrap_err();
        assert_eq!(foreign.code, ErrorCode::AUTHORIZATION_FAILED);
        broker.shutdown().await;
    });
}

/// A topic that retains 2 MiB or one minute, with thirty records of 200 kB.
async fn short_lived(broker: &TestBroker) -> (TopicId, Partition) {
    let mut request = create("short", 1);
    request.settings.retention_time_ms = 60_000;
    overfilled(broker, request).await
}

/// Creates a topic that retains 2 MiB, and publishes thirty records of 200 kB.
async fn overfilled(broker: &TestBroker, mut request: CreateTopic) -> (TopicId, Partition) {
    request.settings.retention_bytes = 2 << 20;
    let topic = broker.metadata.create_topic(&request).await.unwrap().id;
    let partition = broker.partition(topic, 0);
    for sequence in 0..30 {
        publish(&partition, draft(topic, sequence, &large(), false))
            .await
            .unwrap();
    }
    (topic, partition)
}

fn large() -> Vec<String> {
    vec!["x".repeat(200_000)]
}

async fn retain(broker: &TestBroker) {
    broker.registry.retain(broker.clock.now_micros()).await;
}

async fn started_behind(partition: &Partition, offset: u64) -> Offset {
    let mut log_start = partition.log_start();
    *log_start
        .wait_for(|start| start.get() > offset)
        .await
        .unwrap()
}

#[test]
fn retention_by_size_removes_whole_segments() {
    with_broker(async |broker| {
        let (_, partition) = short_lived(broker).await;
        retain(broker).await;
        let start = started_behind(&partition, 0).await;
        let bytes = partition.describe().bytes.get();
        assert!((2 << 20..5 << 20).contains(&bytes), "{bytes}");
        assert_eq!(partition.resolve_start(Start::Earliest).await, Ok(start));
        let asked = Offset::ZERO;
        let end = Offset::new(30);
        assert_eq!(
            partition.resolve_start(Start::Offset(asked)).await,
            Err(PartitionReadError::OutOfRange { asked, start, end })
        );
        assert_eq!(partition.resolve_start(Start::Last(1_000)).await, Ok(start));
        assert_eq!(
            partition.resolve_start(Start::Last(2)).await,
            Ok(Offset::new(28))
        );
        assert_eq!(
            partition.read(start, 1).await.unwrap()[0].base_offset(),
            start
        );
    });
}

#[test]
fn retention_continues_when_one_partition_lacks_space() {
    run(async {
        let (storage, machine) = memory();
        let broker = machine.start().await;
        let mut request = create("stuck", 1);
        request.settings.retention_time_ms = 60_000;
        let stuck = broker.metadata.create_topic(&request).await.unwrap().id;
        let first = draft(stuck, 0, &["old".into()], false);
        publish(&broker.partition(stuck, 0), first).await.unwrap();
        let (topic, partition) = overfilled(&broker, create("large", 1)).await;
        // Space is reserved after eight small flushes in a row, and the journal takes the first 16.
        for sequence in 30..60 {
            let small = draft(topic, sequence, &["small".into()], false);
            publish(&partition, small).await.unwrap();
        }
        assert!(stuck < topic, "retention checks it first");
        broker.clock.advance(Duration::from_secs(61));
        // The full partition has to begin a segment; the other one has space reserved.
        storage.limit_space(Some(0));
        retain(&broker).await;
        started_behind(&partition, 0).await;
        storage.limit_space(None);
        broker.shutdown().await;
    });
}

#[test]
fn retention_by_time_keeps_dedup_of_an_idle_topic() {
    run(async {
        let (_, machine) = memory();
        let broker = machine.start().await;
        let (topic, partition) = short_lived(&broker).await;
        broker.clock.advance(Duration::from_secs(61));
        // The first run closes the newest segment, the second removes it.
        for _ in 0..3 {
            retain(&broker).await;
        }
        let end = Offset::new(30);
        assert_eq!(started_behind(&partition, 29).await, end);
        assert_eq!(contents(&partition).await, []);
        broker.shutdown().await;
        let broker = machine.restart().await;
        let partition = serving(&broker, topic, 0).await;
        assert_eq!(partition.resolve_start(Start::Earliest).await, Ok(end));
        let receipt = publish(&partition, draft(topic, 29, &large(), false))
            .await
            .unwrap();
        assert_eq!(receipt.base_offset, Some(Offset::new(29)));
        broker.shutdown().await;
    });
}

#[test]
fn reopened_replica_has_all_its_records() {
    with_broker(async |broker| {
        let (topic, before) = orders(broker).await;
        let first = draft(topic, 0, &values(0..2), false);
        publish(&before, first).await.unwrap();
        let replica = before.spec().replica;
        broker.registry.request_reopen(replica);
        let again = loop {
            let open = broker.registry.get(topic, PartitionId::new(0));
            match open.filter(|_| !broker.registry.reopen_requested(replica)) {
                Some(partition) => break partition,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        ready(&again).await;
        let second = draft(topic, 2, &values(2..4), false);
        publish(&again, second).await.unwrap();
        assert_eq!(contents(&again).await.len(), 4);
        let refused = publish(&before, draft(topic, 4, &values(4..6), false)).await;
        assert!(refused.is_err(), "the earlier handle is closed");
    });
}

#[test]
fn start_positions_resolve_by_offset_time_and_count() {
    with_broker(async |broker| {
        let (topic, partition) = orders(broker).await;
        let mut times = Vec::new();
        for batch in 0..5 {
            let receipt = publish(&partition, draft(topic, batch * 2, &values(0..2), false)).await;
            times.push(receipt.unwrap().append_time.micros());
            broker.clock.advance(Duration::from_secs(1));
        }
        let starts = [
            (Start::Latest, 10),
            (Start::Offset(Offset::new(10)), 10),
            (Start::Time(times[2]), 4),
            (Start::Time(times[2] + 1), 6),
            (Start::Time(times[4] + 1), 10),
        ];
        for (start, offset) in starts {
            let resolved = partition.resolve_start(start).await;
            assert_eq!(resolved, Ok(Offset::new(offset)), "{start:?}");
        }
        let beyond = Start::Offset(Offset::new(11));
        assert!(partition.resolve_start(beyond).await.is_err());
        let ends = [
            (Until::Tail, ReadEnd::Offset(Offset::new(10))),
            (Until::Time(times[1]), ReadEnd::Offset(Offset::new(2))),
            (Until::Time(times[4] + 1), ReadEnd::Time(times[4] + 1)),
            (Until::Never, ReadEnd::Never),
        ];
        for (until, end) in ends {
            let range = partition.resolve_range(Start::Earliest, until).await;
            assert_eq!(range.map(|(_, end)| end), Ok(end), "{until:?}");
        }
        assert_eq!(partition.read(Offset::new(10), 100).await, Ok(vec![]));
        let beyond = partition.read(Offset::new(11), 100).await;
        assert!(matches!(beyond, Err(PartitionReadError::OutOfRange { .. })));
    });
}

#[test]
fn topic_description_matches_its_partitions() {
    with_broker(async |broker| {
        let topic = broker.create("orders", 2).await.id;
        let partition = broker.partition(topic, 1);
        publish(&partition, draft(topic, 0, &values(0..7), false))
            .await
            .unwrap();
        let guard = partition.subscriber_joined(Offset::ZERO, 0);
        let topology = broker.metadata.topology();
        let info = describe::topic_info(topology.topic(topic).unwrap(), broker.metadata.leaders());
        let leaders: Vec<_> = info
            .partitions
            .iter()
            .map(|partition| partition.leader)
            .collect();
        assert_eq!(leaders, [Some(super::fixture::BROKER); 2]);
        let list = describe::topic_list(topology.topics(), broker.metadata.leaders());
        assert_eq!((list.topics[0].records, list.topics[0].subscribers), (7, 1));
        drop(guard);
        let described =
            describe::topic_description(topology.topic(topic).unwrap(), broker.metadata.leaders());
        assert_eq!(described.summary.subscribers, 0);
        assert_eq!(described.partitions[1].high_watermark, Offset::new(7));
        assert_eq!(described.partitions[1].in_sync.len(), 1);
    });
}
