//! Three brokers and the leader of a partition: each broker knows it, and notifies clients of a new
//! one.

use quorate_protocol::{
    Bounded, BrokerId, ErrorClass, ErrorCode, GoAway, GoAwayReason, InitProducer, MetadataReply,
    MetadataRequest, Nack, Op, PartitionInfo, ProduceParams, ProducerGranted, StreamReject,
    StreamType, Text, TopicId, TopologyUpdate,
};
use quorate_tests::eventually;

use crate::client::Client;
use crate::world::Site;

/// The only partition of `orders` as a broker describes it, once the broker knows its leader.
async fn partition(client: &mut Client) -> (u64, PartitionInfo) {
    let wanted = MetadataRequest {
        topics: Bounded::clipped([Text::clipped("orders")]),
        create: false,
    };
    eventually("a known leader", async || {
        let reply: MetadataReply = client.ask(Op::METADATA, &wanted).await;
        let known = reply.topics.first()?.partitions[0].clone();
        (known.leader.is_some() && known.term.get() > 0).then_some((reply.epoch, known))
    })
    .await
}

fn place(broker: BrokerId) -> usize {
    usize::from(broker.get()) - 1
}

/// The refusal of a PRODUCE stream, once the broker has opened the partition.
async fn refusal(client: &Client, topic: TopicId, params: &ProduceParams) -> StreamReject {
    eventually("an open partition", async || {
        let reject = client.rejection(StreamType::PRODUCE, topic, params).await;
        (reject.code != ErrorCode::LEADER_NOT_READY).then_some(reject)
    })
    .await
}

#[quorate_tests::test]
async fn refused_stream_names_the_leader_on_every_broker() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let mut clients = brokers.clients(&runs).await;
    let topic = clients[0].create_topic("orders").await;
    let wanted = InitProducer {
        name: None,
        resume: None,
    };
    let granted: ProducerGranted = clients[0].ask(Op::INIT_PRODUCER, &wanted).await;
    let ProducerGranted { producer, epoch } = granted;
    let params = ProduceParams { producer, epoch };
    let (_, first) = partition(&mut clients[0]).await;
    let leader = first.leader.unwrap();
    for (at, client) in clients.iter_mut().enumerate() {
        let (_, known) = partition(client).await;
        assert_eq!((known.leader, known.term), (Some(leader), first.term));
        assert_eq!(known.replicas.len(), 3);
        if at != place(leader) {
            let reject = refusal(client, topic, &params).await;
            assert_eq!(reject.code, ErrorCode::NOT_LEADER, "{}", reject.detail);
            assert_eq!(reject.leader, Some(leader));
        }
    }
    let leading = &clients[place(leader)];
    leading
        .producer_as(topic, granted)
        .await
        .publish(&["a"])
        .await;
}

#[quorate_tests::test]
async fn drained_leader_redirects_producers_to_the_new_one() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let mut clients = brokers.clients(&runs).await;
    let topic = clients[0].create_topic("orders").await;
    let (_, before) = partition(&mut clients[0]).await;
    let old = before.leader.unwrap();
    let mut watching = clients.remove((place(old) + 1) % 3);
    let (epoch, _) = partition(&mut watching).await;
    let mut leading = brokers.client(runs[place(old)].client).await;
    let mut producer = leading.producer(topic).await;
    assert_eq!(producer.publish(&["a", "b"]).await, 0);

    let run = runs.remove(place(old));
    let leaving = std::thread::spawn(move || run.drain());
    let moving = async {
        let update: TopologyUpdate = loop {
            let update: TopologyUpdate = watching.control.skip_to().await;
            let found = update
                .topics
                .iter()
                .find(|topic| topic.name.as_str() == "orders");
            if found.is_some_and(|topic| topic.partitions[0].term > before.term) {
                break update;
            }
        };
        let next = update.topics[0].partitions[0].clone();
        assert_ne!(next.leader, Some(old));
        assert!(update.epoch >= epoch);
        let go: GoAway = leading.control.skip_to().await;
        assert_eq!(go.reason, GoAwayReason::DRAINING);
        assert_eq!(go.prefer.len(), 2);
        assert!(!go.prefer.contains(&old));
        let nack: Nack = producer.pipe.skip_to().await;
        assert_eq!(nack.code.class(), ErrorClass::Reroute);
        // The old leader may not know the new one yet.
        assert!(nack.leader.is_none() || nack.leader == next.leader);
        drop(leading);
        next.leader.unwrap()
    };
    let new = moving.await;
    leaving.join().unwrap();
    let at = place(new) - usize::from(new > old);
    let mut client = brokers.client(runs[at].client).await;
    let mut again = client.producer(topic).await;
    assert_eq!(again.publish(&["c"]).await, 2);
}
