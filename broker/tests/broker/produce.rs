//! PRODUCE streams: acks, duplicates, failures and Rewind.

use futures_util::future::join_all;
use quorate_protocol::{
    AckLevel, Acks, ErrorCode, Nack, Offset, ProduceParams, ProducerEpoch, ProducerGranted,
    ProducerId, PublishHeader, Rewind, Sequence, StreamAccept, StreamReject, StreamType, Term,
};

use crate::world::{Site, broker_and_client};

#[quorate_tests::test]
async fn batches_are_acked_in_order_with_their_offsets() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    assert_eq!(producer.publish(&["a", "b"]).await, 0);
    for values in [&["c"][..], &["d", "e", "f"], &["g"]] {
        producer.send(values).await;
    }
    let mut acks = Vec::new();
    while acks.len() < 3 {
        acks.extend(producer.acks().await.acks.into_vec());
    }
    let places: Vec<_> = acks
        .iter()
        .map(|ack| {
            (
                ack.base_sequence.get(),
                ack.count,
                ack.base_offset.unwrap().get(),
            )
        })
        .collect();
    assert_eq!(places, [(2, 1, 2), (3, 3, 3), (6, 1, 6)]);
    assert!(
        acks.iter()
            .all(|ack| ack.level == AckLevel::QUORUM && !ack.duplicate)
    );
    assert!(acks[0].term > Term::ZERO);
}

#[quorate_tests::test]
async fn batch_behind_the_request_for_a_stream_is_appended_only_if_that_is_accepted() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let granted = client.producer(topic).await.granted;
    let foreign = ProducerGranted {
        producer: ProducerId::new(granted.producer.get() ^ (1 << 40)),
        ..granted
    };

    let mut refused = client.hasty_producer(topic, foreign).await;
    let batch = refused.batch(0, &["refused"]);
    refused.send_batch(&batch, AckLevel::QUORUM).await;
    let _: StreamReject = refused.pipe.expect().await;

    let mut accepted = client.hasty_producer(topic, granted).await;
    accepted.send(&["accepted"]).await;
    let _: StreamAccept = accepted.pipe.expect().await;
    assert_eq!(
        accepted.acks().await.acks[0].base_offset,
        Some(Offset::ZERO)
    );
}

#[quorate_tests::test]
async fn batch_sent_again_is_acked_with_its_first_offset() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let first = producer.publish(&["a", "b"]).await;
    producer.publish(&["c"]).await;
    let again = producer.batch(0, &["a", "b"]);
    producer.send_batch(&again, AckLevel::QUORUM).await;
    let acks = producer.acks().await;
    assert_eq!(acks.acks[0].base_offset.map(Offset::get), Some(first));
    assert!(acks.acks[0].duplicate);
    assert_eq!(producer.publish(&["d"]).await, 3);
}

#[quorate_tests::test]
async fn known_message_id_is_not_appended_again() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let first = producer.batch_with_ids(0, [("a", Some(7)), ("b", Some(8))]);
    producer.send_batch(&first, AckLevel::QUORUM).await;
    assert!(!producer.acks().await.acks[0].duplicate);
    let mut other = client.producer(topic).await;
    let retry = other.batch_with_ids(0, [("a", Some(7)), ("b", Some(8))]);
    other.send_batch(&retry, AckLevel::QUORUM).await;
    let acks = other.acks().await;
    assert!(acks.acks[0].duplicate);
    assert_eq!(acks.acks[0].base_offset, Some(Offset::ZERO));
}

#[quorate_tests::test]
async fn partial_duplicate_is_nacked_until_the_producer_rewinds() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let first = producer.batch_with_ids(0, [("a", Some(7))]);
    producer.send_batch(&first, AckLevel::QUORUM).await;
    producer.acks().await;
    let mixed = producer.batch_with_ids(1, [("a", Some(7)), ("b", Some(8))]);
    producer.send_batch(&mixed, AckLevel::QUORUM).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::PARTIAL_DUPLICATE);
    assert_eq!(nack.duplicates.to_vec(), [(0, Offset::ZERO)]);
    assert_eq!(
        (nack.from_sequence.get(), nack.unproposed_sequence.get()),
        (1, 1)
    );
    // The broker discards the batches in flight until the producer sends a Rewind.
    let stale = producer.batch(3, &["stale"]);
    producer.send_batch(&stale, AckLevel::QUORUM).await;
    producer
        .pipe
        .send(&Rewind {
            sequence: Sequence::new(1),
        })
        .await;
    let rest = producer.batch_with_ids(1, [("b", Some(8))]);
    producer.send_batch(&rest, AckLevel::QUORUM).await;
    let acks = producer.acks().await;
    assert_eq!(acks.acks[0].base_sequence, Sequence::new(1));
    assert_eq!(acks.acks[0].base_offset, Some(Offset::new(1)));
}

#[quorate_tests::test]
async fn gap_in_the_sequence_ends_the_stream() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["a"]).await;
    let ahead = producer.batch(5, &["x"]);
    producer.send_batch(&ahead, AckLevel::QUORUM).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::OUT_OF_ORDER_SEQUENCE);
    producer.pipe.expect_end().await;
}

#[quorate_tests::test]
async fn batch_with_an_unmet_expected_offset_is_not_appended() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["a"]).await;
    let header = PublishHeader {
        level: AckLevel::QUORUM,
        flags: 0,
        partitions: 0,
        deadline_ms: 0,
        expect_offset: Some(Offset::new(9)),
    };
    let batch = producer.batch(1, &["b"]);
    producer
        .pipe
        .send
        .write_all(&header.frame_prefix(u32::try_from(batch.len()).unwrap()))
        .await
        .unwrap();
    producer.pipe.send.write_all(&batch).await.unwrap();
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::PRECONDITION_FAILED);
    producer
        .pipe
        .send(&Rewind {
            sequence: Sequence::new(1),
        })
        .await;
    assert_eq!(producer.publish(&["b"]).await, 1);
}

#[quorate_tests::test]
async fn corrupt_batch_is_nacked_at_the_next_sequence() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["a", "b"]).await;
    let mut batch = producer.batch(2, &["c"]).to_vec();
    *batch.last_mut().unwrap() ^= 1;
    producer.send_batch(&batch, AckLevel::QUORUM).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::CORRUPT_BATCH);
    assert_eq!(nack.from_sequence, Sequence::new(2));
    producer
        .pipe
        .send(&Rewind {
            sequence: Sequence::new(2),
        })
        .await;
    assert_eq!(producer.publish(&["c"]).await, 2);
}

#[quorate_tests::test]
async fn ack_level_none_returns_credit_without_an_offset() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let batch = producer.batch(0, &["a"]);
    producer.send_batch(&batch, AckLevel::NONE).await;
    let acks: Acks = producer.acks().await;
    assert_eq!(acks.acks[0].level, AckLevel::NONE);
    assert_eq!(acks.acks[0].base_offset, None);
    assert!(acks.credit > producer.accept.credit);
}

#[quorate_tests::test]
async fn producer_with_an_older_epoch_is_fenced() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let name = Some(quorate_protocol::Text::clipped("till-7"));
    let wanted = quorate_protocol::InitProducer { name, resume: None };
    let op = quorate_protocol::Op::INIT_PRODUCER;
    let old: ProducerGranted = client.ask(op, &wanted).await;
    let new: ProducerGranted = client.ask(op, &wanted).await;
    assert_eq!(old.producer, new.producer);
    assert!(new.epoch > old.epoch);
    let mut newer = client.producer_as(topic, new).await;
    newer.publish(&["new"]).await;
    let mut older = client.producer_as(topic, old).await;
    older.send(&["old"]).await;
    let nack: Nack = older.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::PRODUCER_FENCED);
    older.pipe.expect_end().await;
}

#[quorate_tests::test]
async fn producer_id_of_another_principal_is_refused() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let (producer, epoch) = (ProducerId::new(77), ProducerEpoch::new(0));
    let params = ProduceParams { producer, epoch };
    let reject = client.rejection(StreamType::PRODUCE, topic, &params).await;
    assert_eq!(reject.code, ErrorCode::AUTHORIZATION_FAILED);
}

#[quorate_tests::test]
async fn batch_for_another_topic_is_refused() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let other = client.create_topic("other").await;
    let mut producer = client.producer(topic).await;
    producer.topic = other;
    producer.send(&["a"]).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::TOPIC_MISMATCH);
}

#[quorate_tests::test]
async fn producers_that_start_together_share_a_block_of_ids() {
    let site = Site::new();
    let (broker, mut first) = broker_and_client(&site).await;
    let topic = first.create_topic("orders").await;
    let mut clients = join_all((0..8).map(|_| site.client(broker.client_address()))).await;
    let producers = join_all(clients.iter_mut().map(|client| client.producer(topic))).await;
    let ids = producers.iter().map(|one| one.granted.producer.get());
    assert_eq!(ids.clone().max().unwrap() - ids.min().unwrap(), 7);
}
