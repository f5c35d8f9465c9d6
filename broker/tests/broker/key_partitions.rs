//! In a compacted topic, a key has one partition, whatever the producer asks for.

use quorate::{ErrorCode, Message, Partitioner};
use quorate_protocol::partition_of_key;

use crate::sdk::connect;
use crate::world::Site;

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
