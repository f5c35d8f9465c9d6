//! Subscriptions: start, end, position, order and resuming.

use std::time::Duration;

use quorate::{End, ErrorKind, Message, Offset, PartitionId, Position, Start, Subscription};
use quorate_tests::now;

use crate::setup::{BrokerFiles, broker_and_client, publish};

async fn numbers(subscription: &mut Subscription, count: usize) -> Vec<u32> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let Some(record) = subscription.next().await else {
            break;
        };
        numbers.push(record.unwrap().text().unwrap().parse().unwrap());
    }
    numbers
}

#[quorate_tests::test]
async fn records_published_after_the_start_arrive() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..10).await;
    let mut latest = client.subscribe("orders").await.unwrap();
    publish(&client, "orders", 10..20).await;
    assert_eq!(numbers(&mut latest, 10).await, (10..20).collect::<Vec<_>>());
    assert_eq!(latest.lag(), 0);
    assert_eq!(latest.position()[&PartitionId::new(0)], Offset::new(20));
}

#[quorate_tests::test]
async fn subscription_has_exactly_the_requested_range() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..1000).await;
    let cases = [
        (Start::Earliest, End::Tail, 0..1000),
        (Start::Offset(990), End::Tail, 990..1000),
        (Start::Last(7), End::Tail, 993..1000),
        (Start::Offset(10), End::Offset(20), 10..20),
        (Start::Earliest, End::Offset(0), 0..0),
        (
            Start::Ago(Duration::from_secs(3600)),
            End::Ago(Duration::ZERO),
            0..1000,
        ),
    ];
    for (from, until, expected) in cases {
        let subscribe = client.subscribe("orders").from(from).until(until);
        let mut subscription = subscribe.await.unwrap();
        let got = numbers(&mut subscription, usize::MAX).await;
        assert_eq!(got, expected.collect::<Vec<_>>(), "{from:?} {until:?}");
    }
}

#[quorate_tests::test]
async fn subscription_ends_at_a_time_without_a_later_record() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..10).await;
    let end = now() + Duration::from_millis(700);
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let subscribe = subscribe.until(End::Time(end));
    let mut ahead = subscribe.clone().await.unwrap();
    assert_eq!(numbers(&mut ahead, 11).await, (0..10).collect::<Vec<_>>());
    assert!(now() >= end);
    let mut passed = subscribe.await.unwrap();
    assert_eq!(numbers(&mut passed, 11).await, (0..10).collect::<Vec<_>>());
}

#[quorate_tests::test]
async fn subscription_reads_more_than_its_prefetch() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    for n in 0..3_000u32 {
        let mut value = n.to_string().into_bytes();
        value.resize(1000, b' ');
        producer.send(value).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    let subscribe = client
        .subscribe("orders")
        .from(Start::Earliest)
        .prefetch_bytes(1 << 16);
    let mut subscription = subscribe.await.unwrap();
    for n in 0..3_000u32 {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text().unwrap().trim(), n.to_string());
    }
}

#[quorate_tests::test]
async fn next_batch_is_empty_at_the_end() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..100).await;
    let subscribe = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(End::Tail);
    let mut subscription = subscribe.await.unwrap();
    let mut count = 0;
    loop {
        let batch = subscription.next_batch(30).await.unwrap();
        assert!(batch.len() <= 30);
        if batch.is_empty() {
            break;
        }
        count += batch.len();
    }
    assert_eq!(count, 100);
}

#[quorate_tests::test]
async fn visited_records_equal_the_returned_ones() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    let later = std::time::UNIX_EPOCH + Duration::from_secs(1 << 33);
    for n in 0..200_u32 {
        let plain = Message::new(n.to_string());
        let message = match n % 5 {
            0 => plain,
            1 => plain.key("customer"),
            2 => plain.header("origin", "till-7"),
            3 => plain.header("origin", "web").expires_at(later),
            _ => plain.expires_at(std::time::UNIX_EPOCH),
        };
        let message = message.id(quorate::MessageId::new(u128::from(n) + 1));
        producer.send(message).await.unwrap().detach();
        if n % 47 == 0 {
            producer.flush().await.unwrap();
        }
    }
    producer.flush().await.unwrap();
    let subscribe = || client.subscribe("orders").from(Start::Offset(2));
    let mut returned = subscribe().until(End::Tail).await.unwrap();
    let mut expected = Vec::new();
    while let Some(record) = returned.next().await {
        expected.push(record.unwrap());
    }
    assert_eq!(expected.len(), 158);
    for max in [1, 2, 30, usize::MAX] {
        let mut subscription = subscribe().until(End::Tail).await.unwrap();
        let mut rest = expected.iter();
        loop {
            let before = rest.len();
            let visiting = subscription.visit_batch(max, |seen| {
                let record = rest.next().unwrap();
                assert_eq!((seen.topic, seen.offset), ("orders", record.offset));
                assert_eq!(seen.key, record.key.as_deref());
                assert_eq!(seen.value, record.value.as_deref());
                assert_eq!(seen.header("origin"), record.headers.get("origin"));
                assert_eq!(format!("{:?}", seen.to_record()), format!("{record:?}"));
            });
            let count = visiting.await.unwrap();
            assert!(count <= max && count == before - rest.len());
            if count == 0 {
                break;
            }
        }
        assert_eq!(rest.len(), 0);
        assert_eq!(subscription.position(), returned.position());
    }
}

#[quorate_tests::test]
async fn caught_up_is_ready_when_every_record_was_read() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..100).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    let mut caught_up = Box::pin(subscription.caught_up());
    let mut taken = 0;
    loop {
        tokio::select! {
            record = subscription.next() => {
                record.unwrap().unwrap();
                taken += 1;
            }
            () = &mut caught_up => break,
        }
    }
    assert_eq!(taken, 100);
}

#[quorate_tests::test]
async fn seek_moves_in_both_directions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..100).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    assert_eq!(numbers(&mut subscription, 50).await.len(), 50);
    subscription.seek(Start::Offset(10)).await.unwrap();
    assert_eq!(numbers(&mut subscription, 2).await, [10, 11]);
    subscription.seek(Start::Last(1)).await.unwrap();
    assert_eq!(numbers(&mut subscription, 1).await, [99]);
}

#[quorate_tests::test]
async fn subscription_resumes_at_the_position_of_another() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(3);
    create.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    for n in 0..300u32 {
        let message = Message::new(n.to_string()).partition(n % 3);
        producer.send(message).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    let whole = client
        .subscribe("orders")
        .from(Start::Earliest)
        .partitions([0, 2]);
    let mut whole = whole.await.unwrap();
    let mut got = numbers(&mut whole, 70).await;
    let rest = client.subscribe("orders").resume(whole.position());
    let mut rest = rest.await.unwrap();
    got.extend(numbers(&mut rest, 130).await);
    got.sort_unstable();
    let expected = (0..300).filter(|n| n % 3 != 1);
    assert_eq!(got, expected.collect::<Vec<_>>());
}

#[quorate_tests::test]
async fn ordered_subscription_merges_partitions_by_append_time() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(3);
    create.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    for n in 0..300u32 {
        let message = Message::new(n.to_string()).partition(n * 7 % 3);
        producer.send(message).await.unwrap().await.unwrap();
    }
    let subscribe = client
        .subscribe("orders")
        .from(Start::Earliest)
        .ordered_within(Duration::from_millis(200));
    let mut subscription = subscribe.await.unwrap();
    let got = numbers(&mut subscription, 300).await;
    assert_eq!(got, (0..300).collect::<Vec<_>>());
}

#[quorate_tests::test]
async fn subscription_reads_each_partition_in_order() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(3);
    create.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    for n in 0..900u32 {
        let message = Message::new(n.to_string()).key((n % 10).to_string());
        producer.send(message).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    let subscribe = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(End::Tail);
    let mut subscription = subscribe.await.unwrap();
    let mut next = std::collections::BTreeMap::new();
    let mut count = 0;
    while let Some(record) = subscription.next().await {
        let record = record.unwrap();
        let expected = next.entry(record.partition).or_insert(Offset::ZERO);
        assert_eq!(record.offset, *expected);
        *expected = record.offset.next();
        count += 1;
    }
    assert_eq!((count, next.len()), (900, 3));
}

#[quorate_tests::test]
async fn record_has_all_parts_of_the_published_message() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let message = Message::new("value")
        .key("key")
        .header("a", "1")
        .header("a", "2")
        .id(quorate::MessageId::hash("id"));
    let receipt = client.publish("orders", message).await.unwrap();
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    let record = subscription.next().await.unwrap().unwrap();
    assert_eq!(record.key.as_deref(), Some(b"key".as_slice()));
    assert_eq!(record.headers.len(), 2);
    assert_eq!(record.id, Some(quorate::MessageId::hash("id")));
    assert_eq!(Some(record.offset), receipt.offset);
    assert_eq!(Some(record.term), receipt.term);
    assert_eq!(Some(record.timestamp), receipt.timestamp);
    assert!(!record.broker.is_empty());
    client
        .publish("orders", Message::empty().key("key"))
        .await
        .unwrap();
    let gone = subscription.next().await.unwrap().unwrap();
    assert_eq!(gone.value, None);
}

#[quorate_tests::test]
async fn position_is_kept_when_a_subscription_is_closed() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..10).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    assert_eq!(numbers(&mut subscription, 4).await.len(), 4);
    subscription.close();
    subscription.close();
    let resumed = client.subscribe("orders").resume(subscription.position());
    let mut resumed = resumed.await.unwrap();
    assert_eq!(numbers(&mut resumed, 6).await, (4..10).collect::<Vec<_>>());
}

#[quorate_tests::test]
async fn position_resumes_partitions_that_had_no_record() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(3);
    create.await.unwrap();
    let send = async |n: u32, partition| {
        let message = Message::new(n.to_string()).partition(partition);
        client.publish("orders", message).await.unwrap();
    };
    send(1, 1).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    let mut position = Position::of(&subscription);
    let record = subscription.next().await.unwrap().unwrap();
    position.advance(&record);
    let offsets = std::collections::BTreeMap::from([(record.partition, record.offset.next())]);
    drop(subscription);
    send(2, 2).await;
    let stored = position.to_string().parse().unwrap();
    let resumed = client.subscribe("orders").resume_at(stored);
    let mut resumed = resumed.await.unwrap();
    assert_eq!(numbers(&mut resumed, 1).await, [2]);
    let refused = client.subscribe("orders").resume(offsets.clone()).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidArgument);
    // The offsets include one partition, and the program names the others.
    let named = client.subscribe("orders").partitions([0, 1, 2]);
    let named = named.from(Start::Earliest).resume(offsets);
    let mut named = named.await.unwrap();
    assert_eq!(numbers(&mut named, 1).await, [2]);
}

#[quorate_tests::test]
async fn position_of_a_deleted_topic_is_refused_by_the_next() {
    let files = BrokerFiles::new();
    let (setup, client) = broker_and_client(files.clone()).await;
    publish(&client, "orders", 0..10).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    assert_eq!(numbers(&mut subscription, 5).await.len(), 5);
    let (stored, offsets) = (Position::of(&subscription), subscription.position());
    let admin = client.admin();
    admin.delete_topic("orders").await.unwrap();
    publish(&client, "orders", 0..10).await;
    let other = files.client(setup.broker.client_address()).await;
    for refused in [
        other.subscribe("orders").resume_at(stored),
        // The client remembers which topic it returned the offsets for.
        client.subscribe("orders").resume(offsets),
    ] {
        let error = refused.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TopicMismatch, "{error}");
        assert!(error.to_string().contains("`earliest`"), "{error}");
    }
}
