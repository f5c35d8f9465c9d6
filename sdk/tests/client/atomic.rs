//! Atomic batches are stored whole or not at all.

use quorate::{Compression, ErrorKind, Message, MessageId, Outcome, Receipt};

use crate::setup::{BrokerFiles, broker_and_client};

fn with_ids(ids: impl IntoIterator<Item = u128>) -> Vec<Message> {
    let message = |id| Message::new("x").id(MessageId::new(id));
    ids.into_iter().map(message).collect()
}

fn offsets(receipts: &[Receipt]) -> Vec<u64> {
    let offset = |receipt: &Receipt| receipt.offset.unwrap().get();
    receipts.iter().map(offset).collect()
}

#[quorate_tests::test]
async fn atomic_batch_is_neither_split_nor_merged() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").batch_bytes_max(4096);
    let producer = builder.compression(Compression::Lz4).await.unwrap();
    producer.send("before").await.unwrap().detach();
    let batch = vec![Message::new(vec![0_u8; 3_000]); 5];
    let deliveries = producer.try_send_atomic(&batch).unwrap();
    producer.send("after").await.unwrap().await.unwrap();
    for (offset, delivery) in (1_u64..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset.unwrap().get(), offset);
    }
    let stats = client.stats();
    assert_eq!((stats.batches_sent, stats.messages_acked), (3, 7));
    assert_eq!(stats.in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn condition_decides_for_the_whole_atomic_batch() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(4)
        .await
        .unwrap();
    let producer = client.producer("orders").await.unwrap();
    let batch = || [Message::new("a").expect_end(0), Message::new("b").key("k")];
    let receipts = producer.publish_atomic(batch()).await.unwrap();
    assert_eq!(offsets(&receipts), [0, 1]);
    assert_eq!(receipts[0].partition, producer.partition_of("k"));
    let late = producer.publish_atomic(batch()).await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::PreconditionFailed);
    client
        .publish("orders", "c")
        .key("k")
        .expect_end(2)
        .await
        .unwrap();
    assert_eq!(producer.close().await.unwrap().abandoned, 0);
}

#[quorate_tests::test]
async fn atomic_batch_is_a_duplicate_only_with_all_its_ids() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    producer.publish_atomic(with_ids([1, 2])).await.unwrap();
    for (ids, stored) in [([1, 2], [0_u64, 1]), ([2, 1], [1, 0])] {
        let again = producer.publish_atomic(with_ids(ids)).await.unwrap();
        assert!(again.iter().all(|receipt| receipt.duplicate));
        assert_eq!(offsets(&again), stored);
    }
    let partial = producer.send_atomic(with_ids([2, 3])).await.unwrap();
    let next = producer.publish_atomic(with_ids([3, 4])).await.unwrap();
    assert!(next.iter().all(|receipt| !receipt.duplicate));
    for delivery in partial {
        let error = delivery.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PartialDuplicate);
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }
    assert_eq!(client.read("orders").await.unwrap().records.len(), 4);
}

#[quorate_tests::test]
async fn invalid_atomic_batch_is_refused_before_it_is_sent() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(2)
        .await
        .unwrap();
    let producer = client.producer("orders").await.unwrap();
    let to = |partition| Message::new("x").partition(partition);
    for batch in [
        Vec::new(),
        vec![to(0), to(1)],
        vec![to(0), to(0).id(MessageId::new(1))],
        vec![to(0), to(0).expect_end(1)],
        vec![to(0).key("k").expect_newest(None), to(0)],
        vec![Message::new("x").expect_end(0)],
        with_ids([1, 2, 1]),
    ] {
        let error = producer.send_atomic(batch).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
    }
    let unanswered = client
        .producer("orders")
        .set("producer.ack", "none")
        .await
        .unwrap();
    let sent = unanswered.send_atomic([to(0).expect_end(0)]).await;
    assert_eq!(sent.unwrap_err().kind(), ErrorKind::InvalidArgument);
    for batch in [
        vec![Message::new(vec![0_u8; 100_000]); 100],
        vec![Message::empty(); 65_537],
        with_ids(1..=4_097),
    ] {
        let error = producer.send_atomic(batch).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BatchTooLarge, "{error}");
    }
    producer.flush().await.unwrap();
    let stats = client.stats();
    assert_eq!((stats.messages_sent, stats.in_flight_bytes), (0, 0));
    let placed = |batch: Vec<Message>| batch.into_iter().map(|message| message.partition(0));
    let largest = placed(with_ids(1..=4_096));
    producer.publish_atomic(largest).await.unwrap();
    let reversed = placed(with_ids((1..=4_096).rev()));
    let again = producer.publish_atomic(reversed).await.unwrap();
    assert!(again.iter().all(|receipt| receipt.duplicate));
}

#[quorate_tests::test]
async fn batch_with_ids_needs_a_partition() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let named = |name: &str| Message::empty().id(MessageId::hash(name));
    for (topic, partitions) in [("one", 1), ("two", 2)] {
        let creating = client.admin().create_topic(topic).partitions(partitions);
        creating.await.unwrap();
    }

    for (topic, batch, is_stored) in [
        ("two", vec![named("a"), named("b")], false),
        ("one", vec![named("a"), named("b")], true),
        ("two", vec![named("c"), named("d").key("k")], true),
        ("two", vec![named("e"), named("f").partition(1)], true),
        ("two", vec![named("g")], true),
        ("two", vec![Message::empty(); 2], true),
        ("one", vec![named("h"), named("")], false),
    ] {
        let producer = client.producer(topic).await.unwrap();
        let published = producer.publish_atomic(batch).await;

        let refusal = published.err().map(|error| error.kind());
        assert_eq!(refusal, (!is_stored).then_some(ErrorKind::InvalidArgument));
    }
}
