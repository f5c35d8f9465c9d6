//! The partition of a message: one for each key of a compacted topic, and all without a key.

use std::collections::BTreeSet;

use quorate::{ErrorCode, Message, Partitioner};
use quorate_protocol::{MessageId, partition_of_key};

use crate::world::{Site, connect};

#[quorate_tests::test]
async fn get_finds_every_acknowledged_value() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let create = client.admin().create_topic("users").partitions(3);
    create.set("topic.storage", "compacted").await.unwrap();
    let sticky = client.producer("users").partitioner(Partitioner::Sticky);
    let sticky = sticky.await.unwrap();
    for key in (0..12).map(|number| format!("user-{number}")) {
        let message = |value: &'static str| Message::new(value).key(key.clone());
        let value = async || {
            let found = client.get("users", key.clone()).await.unwrap();
            found.unwrap().text().unwrap().to_owned()
        };
        let delivery = sticky.send(message("sticky")).await.unwrap();
        delivery.await.unwrap();
        let own = partition_of_key(key.as_bytes(), 3);
        let foreign = message("foreign").partition((own + 1) % 3);
        for message in [foreign.clone(), foreign.expect_newest(None)] {
            let refused = sticky.send(message).await.unwrap_err();
            assert_eq!(refused.code(), ErrorCode::INVALID_ARGUMENT, "{refused}");
        }
        assert_eq!(value().await, "sticky");
        let delivery = sticky.send(message("named").partition(own)).await;
        delivery.unwrap().await.unwrap();
        assert_eq!(value().await, "named");
    }
}

#[quorate_tests::test]
async fn single_messages_reach_all_partitions_and_an_id_only_one() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    client
        .admin()
        .create_topic("logs")
        .partitions(4)
        .await
        .unwrap();
    let producer = client.producer("logs").await.unwrap();
    let publish = async |message: Message| producer.send(message).await.unwrap().await.unwrap();
    let with_id = Message::new("once").id(MessageId::new(7));
    publish(with_id.clone()).await;

    // No batch ever fills. The deadline of the test ends a producer that stays where it is.
    let mut reached = BTreeSet::new();
    while reached.len() < 4 {
        reached.insert(publish(Message::new("line")).await.partition);
        assert!(publish(with_id.clone()).await.duplicate);
    }
}
