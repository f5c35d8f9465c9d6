//! Subscriptions of the Rust client to several topics.

use std::time::Duration;

use quorate::{Client, End, ErrorCode, Start, TopicsSubscription};

use crate::access;
use crate::world::{Site, connect};

/// Longer than a test may last: a record that waits for it makes the test fail.
const HOUR: Duration = Duration::from_secs(3_600);

async fn create(client: &Client, topic: &str, partitions: u32) {
    let created = client.admin().create_topic(topic).partitions(partitions);
    created.await.unwrap();
}

async fn next(subscription: &mut TopicsSubscription) -> String {
    let record = subscription.next().await.unwrap().unwrap();
    assert!(!record.late, "{record:?}");
    format!("{} {}", record.topic, record.text().unwrap())
}

#[quorate_tests::test]
async fn later_topic_joins_with_its_first_record() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    create(&client, "audit", 1).await;
    client.publish("audit", "before").await.unwrap();
    let topics = client.subscribe_topics(["orders.*", "audit"]);
    let mut subscription = topics.await.unwrap();
    for topic in ["orders.eu", "prices", "orders.us"] {
        create(&client, topic, 1).await;
        client.publish(topic, "first").await.unwrap();
        if topic != "prices" {
            assert_eq!(next(&mut subscription).await, format!("{topic} first"));
        }
    }
    client.admin().delete_topic("orders.eu").await.unwrap();
    client.publish("audit", "after").await.unwrap();
    assert_eq!(next(&mut subscription).await, "audit after");
    create(&client, "orders.eu", 1).await;
    client.publish("orders.eu", "again").await.unwrap();
    assert_eq!(next(&mut subscription).await, "orders.eu again");
}

#[quorate_tests::test]
async fn named_topic_must_exist() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let missing = client.subscribe_topics(["orders.*", "audit"]).await;
    let refused = missing.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UNKNOWN_TOPIC, "{refused}");
}

#[quorate_tests::test]
async fn topic_joins_once_the_client_may_consume_it() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    create(&admin, "orders.eu", 1).await;
    create(&admin, "orders.us", 1).await;
    let only = admin.admin().change_access().remove(1);
    only.allow("client/till", "consume", "orders.us")
        .await
        .unwrap();
    let till = access::client(&site, broker.client_address(), "till").await;
    let orders = till.subscribe_topics(["orders.*"]).from(Start::Earliest);
    let mut orders = orders.await.unwrap();
    for topic in ["orders.eu", "orders.us"] {
        admin.publish(topic, "first").await.unwrap();
    }
    assert_eq!(next(&mut orders).await, "orders.us first");
    let allowed = admin.admin().change_access();
    allowed
        .allow("client/till", "consume", "orders.eu")
        .await
        .unwrap();
    assert_eq!(next(&mut orders).await, "orders.eu first");
}

#[quorate_tests::test]
async fn idle_topic_does_not_delay_the_order_of_others() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    create(&client, "busy", 3).await;
    create(&client, "idle", 2).await;
    let ordered = client.subscribe_topics(["busy", "idle"]);
    let mut subscription = ordered.ordered_within(HOUR).await.unwrap();
    for number in 0..50 {
        client.publish("busy", number.to_string()).await.unwrap();
    }
    for number in 0..50 {
        assert_eq!(next(&mut subscription).await, format!("busy {number}"));
    }
}

#[quorate_tests::test]
async fn history_of_topics_is_read_in_order_to_its_end() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let topics = ["a.1", "a.2", "b"];
    for topic in topics {
        create(&client, topic, 2).await;
    }
    for number in 0..60 {
        let topic = topics[number % topics.len()];
        client.publish(topic, number.to_string()).await.unwrap();
    }
    let history = client.subscribe_topics(["a.*", "b"]).from(Start::Earliest);
    let history = history.until(End::Tail).ordered_within(HOUR);
    let mut history = history.await.unwrap();
    for number in 0..60 {
        let topic = topics[number % topics.len()];
        assert_eq!(next(&mut history).await, format!("{topic} {number}"));
    }
    assert!(history.next().await.is_none());
}

#[quorate_tests::test]
async fn later_topic_joins_while_the_subscription_has_a_backlog() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    create(&client, "orders.eu", 1).await;
    let mut subscription = client.subscribe_topics(["orders.*"]).await.unwrap();
    let publish = async |topic, count| {
        for _ in 0..count {
            client.publish(topic, "order").await.unwrap();
        }
    };
    publish("orders.eu", 30).await;
    for (topic, at_once) in [("orders.us", 1), ("orders.jp", 3)] {
        create(&client, topic, 1).await;
        publish(topic, 1).await;
        let arrived = async {
            loop {
                publish("orders.eu", at_once).await;
                let records = match at_once {
                    1 => vec![subscription.next().await.unwrap().unwrap()],
                    _ => subscription.next_batch(at_once).await.unwrap(),
                };
                if records.iter().any(|record| &*record.topic == topic) {
                    break;
                }
            }
        };
        arrived.await;
    }
}
