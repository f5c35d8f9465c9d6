//! The level in a receipt, for each requested level and each kind of topic (promises P2 and W1).

use quorate_protocol::{
    Ack, AckLevel, Acks, DescribeTopic, ErrorCode, InitProducer, Kind, Nack, Op, ProduceParams,
    ProducerGranted, PublishHeader, StorageMode, StreamType, Text, TopicDescription, TopicId,
    TopicSettings,
};
use quorate_tests::{RunningBroker, eventually};

use crate::client::{Client, Producer};
use crate::world::{Site, broker_and_client};

/// The deadline of a batch that must not time out.
const LONG_DEADLINE_MS: u32 = 120_000;
/// The deadline of a batch that cannot be committed. It only limits how long the test takes.
const SHORT_DEADLINE_MS: u32 = 50;

fn interval_topic() -> TopicSettings {
    TopicSettings {
        flush_interval_us: 1_000_000,
        ..TopicSettings::default()
    }
}

fn memory_topic() -> TopicSettings {
    TopicSettings {
        storage: StorageMode::MEMORY,
        retention_bytes: 1 << 20,
        ..TopicSettings::default()
    }
}

async fn send(producer: &mut Producer, sequence: u64, level: AckLevel, deadline_ms: u32) {
    let header = PublishHeader {
        level,
        flags: 0,
        partitions: 0,
        deadline_ms,
        expect_offset: None,
    };
    let batch = producer.batch(sequence, &["order"]);
    producer.send_as(&header, &batch).await;
}

async fn receipt(producer: &mut Producer, sequence: u64, level: AckLevel) -> Ack {
    send(producer, sequence, level, LONG_DEADLINE_MS).await;
    let mut acks = producer.acks().await.acks.into_vec();
    assert_eq!(acks.len(), 1);
    acks.remove(0)
}

/// The next Nack. No receipt may come before it.
async fn refusal(producer: &mut Producer) -> Nack {
    loop {
        let frame = producer.pipe.next().await;
        if frame.kind() != Kind::ACKS {
            return frame.decode();
        }
        let acks: Acks = frame.decode();
        assert!(acks.acks.is_empty(), "{acks:?}");
    }
}

/// Sends a batch at each level, and each batch again at each level. `committed` is the level that
/// the topic must give to a batch that waits for a majority.
async fn check_receipts(settings: TopicSettings, committed: AckLevel) {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic_with("orders", 1, settings).await;
    let mut producer = client.producer(topic).await;
    let levels = [
        (AckLevel::NONE, AckLevel::NONE),
        (AckLevel::LEADER, AckLevel::LEADER),
        (AckLevel::QUORUM_MEMORY, committed),
        (AckLevel::QUORUM, committed),
    ];
    for (sequence, (first, expected)) in (0..).zip(levels) {
        let ack = receipt(&mut producer, sequence, first).await;
        assert_eq!((ack.level, ack.duplicate), (expected, false), "{first:?}");
        for (again, expected) in levels {
            let ack = receipt(&mut producer, sequence, again).await;
            let found = (ack.level, ack.duplicate);
            assert_eq!(found, (expected, true), "{again:?} after {first:?}");
        }
    }
}

#[quorate_tests::test]
async fn durable_topic_gives_at_least_the_requested_level() {
    check_receipts(TopicSettings::default(), AckLevel::QUORUM).await;
}

#[quorate_tests::test]
async fn weak_topic_says_quorum_memory_instead_of_quorum() {
    for settings in [interval_topic(), memory_topic()] {
        check_receipts(settings, AckLevel::QUORUM_MEMORY).await;
    }
}

#[quorate_tests::test]
async fn unknown_level_is_refused() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let above_quorum = AckLevel::new(AckLevel::QUORUM.get() + 1);
    send(&mut producer, 0, above_quorum, LONG_DEADLINE_MS).await;
    let nack = refusal(&mut producer).await;
    assert_eq!(nack.code, ErrorCode::INVALID_ARGUMENT);
}

/// A stream of this producer, if the client's broker leads the topic.
async fn open_at_leader(
    client: &Client,
    topic: TopicId,
    granted: ProducerGranted,
) -> Option<Producer> {
    let params = ProduceParams {
        producer: granted.producer,
        epoch: granted.epoch,
    };
    let mut pipe = client.open(StreamType::PRODUCE, topic, &params).await;
    let frame = pipe.next().await;
    (frame.kind() == Kind::STREAM_ACCEPT).then(|| Producer {
        pipe,
        topic,
        granted,
        accept: frame.decode(),
        next: 0,
    })
}

/// Kills the only follower of a topic, and asks its leader for a majority.
async fn check_without_quorum(settings: TopicSettings) {
    let brokers = Site::of(2);
    let mut runs = brokers.start_cluster(2).await;
    let mut admin = brokers.client(runs[0].client).await;
    let topic = admin.create_topic_with("orders", 1, settings).await;
    let unnamed = InitProducer {
        name: None,
        resume: None,
    };
    let granted: ProducerGranted = admin.ask(Op::INIT_PRODUCER, &unnamed).await;
    let (leader, _client, streams) = eventually("streams to the leader", async || {
        let name = Text::clipped("orders");
        let request = DescribeTopic { name };
        let described: TopicDescription = admin.ask(Op::DESCRIBE_TOPIC, &request).await;
        assert_eq!(described.summary.replicas, 2);
        let leader = usize::from(described.partitions[0].leader?.get()) - 1;
        let client = brokers.client(runs[leader].client).await;
        let mut streams = Vec::new();
        // All streams send the same batch, so the later ones ask about an uncommitted duplicate.
        for level in [AckLevel::QUORUM, AckLevel::QUORUM_MEMORY, AckLevel::QUORUM] {
            streams.push((level, open_at_leader(&client, topic, granted).await?));
        }
        Some((leader, client, streams))
    })
    .await;

    runs.remove(1 - leader).kill();
    for (level, mut producer) in streams {
        send(&mut producer, 0, level, SHORT_DEADLINE_MS).await;
        // The code depends on whether the leader has stepped down by now.
        let nack = refusal(&mut producer).await;
        assert_eq!(nack.from_sequence.get(), 0, "{nack:?}");
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn unreachable_quorum_gives_an_error_and_no_receipt() {
    for settings in [TopicSettings::default(), interval_topic(), memory_topic()] {
        Box::pin(check_without_quorum(settings)).await;
    }
}
