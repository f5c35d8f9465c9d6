//! Topics with `storage = memory` and a limited number of records.

use quorate::{Client, End, ErrorKind, Start, Storage};

use crate::world::{Site, connect};

async fn values(client: &Client, from: Start) -> Vec<String> {
    let subscribed = client.subscribe("news").from(from).until(End::Tail);
    let mut subscription = subscribed.await.unwrap();
    let mut values = Vec::new();
    while let Some(record) = subscription.next().await {
        values.push(record.unwrap().text().unwrap().to_owned());
    }
    values
}

#[quorate_tests::test]
async fn new_reader_of_a_memory_topic_gets_the_newest_records() {
    let site = Site::with(&[("limits.memory_topic_records_max", "5")]);
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let news = client.admin().create_topic("news");
    news.storage(Storage::Memory)
        .retention_bytes(1 << 20)
        .await
        .unwrap();
    let mut live = client.subscribe("news").from(Start::Latest).await.unwrap();
    let publish = async |numbers: std::ops::Range<u64>| {
        for number in numbers {
            let published = client.publish("news", number.to_string());
            published.await.unwrap();
        }
    };
    publish(0..3).await;
    assert_eq!(values(&client, Start::Earliest).await, ["0", "1", "2"]);
    publish(3..12).await;
    let newest = ["7", "8", "9", "10", "11"];
    assert_eq!(values(&client, Start::Earliest).await, newest);
    assert_eq!(values(&client, Start::Last(100)).await, newest);
    assert_eq!(values(&client, Start::Last(2)).await, ["10", "11"]);
    let page = client.read("news").await.unwrap();
    assert_eq!(page.records.len(), 5);
    // A caught-up subscriber gets all records, however few the topic keeps.
    for number in 0..12 {
        let record = live.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(number.to_string().as_str()));
    }
}

#[quorate_tests::test]
async fn topic_limit_refuses_one_topic_more() {
    let site = Site::with(&[("limits.topics_max", "2")]);
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    for name in ["one", "two"] {
        client.admin().create_topic(name).await.unwrap();
    }
    let refused = client.admin().create_topic("three").await;
    let error = refused.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::QuotaExceeded, "{error}");
    assert!(!error.is_retryable());
    client.admin().delete_topic("one").await.unwrap();
    client.admin().create_topic("three").await.unwrap();
}
