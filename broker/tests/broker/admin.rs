//! Creating, finding and deleting topics, and the updates that other connections get.

use quorate_protocol::{
    Blob, Body, Bounded, CreateTopic, DeleteTopic, ErrorCode, ListTopics, MetadataReply,
    MetadataRequest, Op, PartitionId, Ping, Pong, ProduceParams, ProducerEpoch, ProducerId, Reply,
    Request, StreamAccept, StreamOpen, StreamReject, StreamType, Text, TopicCreated, TopicDeleted,
    TopicId, TopicList, TopicSettings, TopologyUpdate,
};

use crate::client::create;
use crate::world::{Site, broker_and_client};

fn everything() -> MetadataRequest {
    MetadataRequest {
        topics: Bounded::empty(),
        create: false,
    }
}

#[quorate_tests::test]
async fn invalid_topic_names_are_refused() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    for name in ["", "../x", "a/b", "__internal", "a b", "\u{1b}[31m", "ünï"] {
        let request = create(name, 1, TopicSettings::default());
        let reply = client.request(Op::CREATE_TOPIC, &request).await;
        assert_eq!(
            reply.code,
            ErrorCode::INVALID_ARGUMENT,
            "{name:?}: {}",
            reply.detail
        );
    }
    let list: TopicList = client
        .ask(Op::LIST_TOPICS, &ListTopics { internal: false })
        .await;
    assert!(list.topics.is_empty());
}

#[quorate_tests::test]
async fn name_of_10_kib_does_not_decode() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    // The field of a topic name on the wire: its length, then its letters.
    let mut body = vec![0x90, 0x4e];
    body.extend(std::iter::repeat_n(b'x', 10_000));
    let request = Request {
        correlation: 9,
        deadline_ms: 0,
        op: Op::DELETE_TOPIC,
        body: Blob::new(body).unwrap(),
    };
    client.control.send(&request).await;
    let reply: Reply = client.control.expect().await;
    assert_eq!((reply.correlation, reply.code), (9, ErrorCode::MALFORMED));
}

#[quorate_tests::test]
async fn topic_is_created_once_and_found_by_name() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let id = client
        .create_topic_with("orders", 3, TopicSettings::default())
        .await;
    let again = create("orders", 3, TopicSettings::default());
    let reply = client.request(Op::CREATE_TOPIC, &again).await;
    assert_eq!(reply.code, ErrorCode::ALREADY_EXISTS);
    let tolerant = CreateTopic {
        if_not_exists: true,
        ..again
    };
    let found: TopicCreated = client.ask(Op::CREATE_TOPIC, &tolerant).await;
    assert_eq!((found.id, found.created, found.partitions), (id, false, 3));
    let reply: MetadataReply = client.ask(Op::METADATA, &everything()).await;
    let topic = &reply.topics[0];
    assert_eq!(
        (topic.name.as_str(), topic.id, topic.partitions.len()),
        ("orders", id, 3)
    );
    assert!(
        topic
            .partitions
            .iter()
            .all(|one| one.leader == Some(client.ack.broker))
    );
    assert_eq!(
        reply.brokers[0].client_address.as_str(),
        client.raw.connection.remote_address().to_string()
    );
}

#[quorate_tests::test]
async fn topology_updates_reach_connections_that_asked() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let mut watcher = site.client(broker.client_address()).await;
    let seen: MetadataReply = watcher.ask(Op::METADATA, &everything()).await;
    let id = client.create_topic("orders").await;
    let update: TopologyUpdate = watcher.control.skip_to().await;
    assert!(update.epoch > seen.epoch);
    assert_eq!(update.topics[0].id, id);
    let delete = DeleteTopic {
        name: Text::clipped("orders"),
        dry_run: false,
    };
    let _: TopicDeleted = client.ask(Op::DELETE_TOPIC, &delete).await;
    let deleted = loop {
        let update: TopologyUpdate = watcher.control.skip_to().await;
        if !update.deleted.is_empty() {
            break update.deleted.to_vec();
        }
    };
    assert_eq!(deleted, [id]);
}

#[quorate_tests::test]
async fn stream_on_a_missing_partition_is_refused() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let params = ProduceParams {
        producer: ProducerId::new(1),
        epoch: ProducerEpoch::new(0),
    };
    let unknown = TopicId::new(topic.get() ^ 1);
    let reject = client
        .rejection(StreamType::PRODUCE, unknown, &params)
        .await;
    assert_eq!(reject.code, ErrorCode::UNKNOWN_TOPIC);
    let open = StreamOpen {
        stream: StreamType::PRODUCE,
        topic,
        partition: PartitionId::new(1),
        topology_epoch: 0,
        deadline_ms: 0,
        on_behalf_of: None,
        params: params.to_blob().unwrap(),
    };
    let reject: StreamReject = client.open_with(&open).await.expect().await;
    assert_eq!(reject.code, ErrorCode::UNKNOWN_PARTITION);
    let behalf = StreamOpen {
        partition: PartitionId::new(0),
        on_behalf_of: Some(Text::clipped("spiffe://test/client/bob")),
        ..open.clone()
    };
    let reject: StreamReject = client.open_with(&behalf).await.expect().await;
    assert_eq!(reject.code, ErrorCode::AUTHORIZATION_FAILED);
    let strange = StreamOpen {
        stream: StreamType::new(77),
        ..open
    };
    let reject: StreamReject = client.open_with(&strange).await.expect().await;
    assert_eq!(reject.code, ErrorCode::INVALID_ARGUMENT);
}

#[quorate_tests::test]
async fn admin_stream_answers_one_request_and_ends() {
    let site = Site::new();
    let (_broker, client) = broker_and_client(&site).await;
    let open = StreamOpen {
        stream: StreamType::ADMIN,
        topic: TopicId::new(0),
        partition: PartitionId::new(0),
        topology_epoch: 0,
        deadline_ms: 0,
        on_behalf_of: None,
        params: Blob::empty(),
    };
    let mut pipe = client.open_with(&open).await;
    let _: StreamAccept = pipe.expect().await;
    let request = Request {
        correlation: 0,
        deadline_ms: 0,
        op: Op::LIST_TOPICS,
        body: ListTopics { internal: false }.to_blob().unwrap(),
    };
    pipe.send(&request).await;
    let reply: Reply = pipe.expect().await;
    assert_eq!(reply.code, ErrorCode::OK);
    pipe.expect_end().await;
}

#[quorate_tests::test]
async fn first_use_creates_a_topic_only_if_configured() {
    let names = Bounded::clipped([Text::clipped("orders")]);
    let wanted = MetadataRequest {
        topics: names,
        create: true,
    };
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let reply: MetadataReply = client.ask(Op::METADATA, &wanted).await;
    assert!(reply.topics.is_empty());
    let site = Site::with(&[("limits.auto_create_partitions", "2")]);
    let (_broker, mut client) = broker_and_client(&site).await;
    let reply: MetadataReply = client.ask(Op::METADATA, &wanted).await;
    assert_eq!(reply.topics[0].partitions.len(), 2);
}

#[quorate_tests::test]
async fn ping_is_answered() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    client.control.send(&Ping { nonce: 42 }).await;
    let pong: Pong = client.control.skip_to().await;
    assert_eq!(pong.nonce, 42);
}
