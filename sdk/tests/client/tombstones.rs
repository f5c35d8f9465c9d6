//! A reader of a compacted topic gets a gap if it has missed the deletion of a key, and only then.

use quorate::{Client, End, Group, Message, Position, Start, Subscribe};
use quorate_tests::eventually;

use crate::setup::{BrokerFiles, broker_and_client};

const GAP: &str = "gap";

async fn create(client: &Client) {
    let topic = client.admin().create_topic("users");
    let topic = topic.set("topic.storage", "compacted");
    let topic = topic.set("topic.segment_age_ms", "1s");
    topic.set("topic.retention_time_ms", "1s").await.unwrap();
}

async fn publish(client: &Client, key: &'static str, message: Message) {
    client.publish("users", message.key(key)).await.unwrap();
}

async fn set(client: &Client, keys: &[&'static str]) {
    for key in keys {
        publish(client, key, Message::new("active")).await;
    }
}

/// The keys of the stored records, and the gaps among them.
async fn read(subscribe: Subscribe) -> Vec<String> {
    let mut subscription = subscribe.until(End::Tail).await.unwrap();
    let mut items = Vec::new();
    while let Some(item) = subscription.next().await {
        items.push(match item {
            Ok(record) => key_text(record.key.as_deref()),
            Err(error) => error.gap().map(|_| GAP.to_owned()).unwrap(),
        });
    }
    items
}

fn key_text(key: Option<&[u8]>) -> String {
    String::from_utf8(key.unwrap().to_vec()).unwrap()
}

/// Publishes `filler` until no record of the key is left.
async fn wait_until_forgotten(client: &Client, key: &str) {
    eventually("the tombstone has expired", async || {
        set(client, &["filler"]).await;
        let page = client.read("users").await.unwrap();
        let is_stored = page
            .records
            .iter()
            .any(|record| record.key.as_deref() == Some(key.as_bytes()));
        (!is_stored).then_some(())
    })
    .await;
}

async fn join(client: &Client) -> Group {
    client.group("copy").topics(["users"]).await.unwrap()
}

/// Acknowledges records up to one of this key, and returns their keys and the gaps among them.
async fn consume_until(client: &Client, last: &str) -> Vec<String> {
    let mut group = join(client).await;
    let mut items = Vec::new();
    while items.last().is_none_or(|key| key != last) {
        match group.next().await.unwrap() {
            Ok(record) => {
                items.push(key_text(record.key.as_deref()));
                record.ack();
            }
            Err(error) => items.push(error.gap().map(|_| GAP.to_owned()).unwrap()),
        }
    }
    group.try_close().await.unwrap();
    items
}

fn without_fillers(mut items: Vec<String>) -> Vec<String> {
    items.retain(|key| key != "filler");
    items
}

#[quorate_tests::test]
async fn reader_that_missed_a_tombstone_gets_a_gap_and_all_other_records() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client).await;
    set(&client, &["ann"]).await;
    consume_until(&client, "ann").await;
    let away = Position::of(&client.subscribe("users").await.unwrap());

    set(&client, &["bob"]).await;
    publish(&client, "ann", Message::empty()).await;
    set(&client, &["eve"]).await;
    wait_until_forgotten(&client, "ann").await;

    let resumed = read(client.subscribe("users").resume_at(away)).await;
    assert_eq!(without_fillers(resumed), ["bob", GAP, "eve"]);
    assert_eq!(consume_until(&client, "eve").await, ["bob", GAP, "eve"]);
    let new = read(client.subscribe("users").from(Start::Earliest)).await;
    assert_eq!(without_fillers(new), ["bob", "eve"]);
}

#[quorate_tests::test]
async fn reader_gets_no_gap_for_replaced_values_after_the_last_tombstone() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client).await;
    set(&client, &["ann"]).await;
    publish(&client, "ann", Message::empty()).await;
    let away = Position::of(&client.subscribe("users").await.unwrap());

    set(&client, &["bob", "bob"]).await;
    wait_until_forgotten(&client, "ann").await;

    let resumed = read(client.subscribe("users").resume_at(away)).await;
    assert_eq!(without_fillers(resumed), ["bob"]);
}

#[quorate_tests::test]
async fn group_gets_no_gap_for_keys_that_were_deleted_before_it_began() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client).await;
    set(&client, &["bob", "ann"]).await;
    publish(&client, "ann", Message::empty()).await;
    set(&client, &["eve"]).await;
    wait_until_forgotten(&client, "ann").await;
    // The history of passes then lasts for the rest of the test.
    let keeping = client.admin().alter_topic("users");
    keeping.set("topic.retention_time_ms", "1d").await.unwrap();

    assert_eq!(consume_until(&client, "bob").await, ["bob"]);
    assert_eq!(consume_until(&client, "eve").await, ["eve"]);
}
