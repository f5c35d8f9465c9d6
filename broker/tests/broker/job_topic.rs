//! A broker with the topic `jobs`, and members that consume it.

use quorate::admin::GroupPartition;
use quorate::{Client, Group, GroupRecord, JoinGroup, Message};
use quorate_broker::Broker;

use crate::world::{Site, broker_with};

pub(crate) async fn start(site: &Site, jobs: u64) -> (Broker, Client) {
    let (broker, client) = broker_with(site, &["jobs"]).await;
    publish(&client, (0..jobs).map(|_| Message::new("x"))).await;
    (broker, client)
}

pub(crate) async fn publish(client: &Client, messages: impl Iterator<Item = Message>) {
    let producer = client.producer("jobs").await.unwrap();
    let mut deliveries = Vec::new();
    for message in messages {
        deliveries.push(producer.send(message).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

/// A member of the group that is named after its order.
pub(crate) fn member(client: &Client, order: &str) -> JoinGroup {
    let joining = client.group(order).topics(["jobs"]);
    joining
        .set("group.order", order)
        .set("group.retry_backoff_ms", "0")
}

pub(crate) async fn next(group: &mut Group) -> GroupRecord {
    group.next().await.unwrap().unwrap()
}

pub(crate) async fn position(client: &Client, group: &str) -> GroupPartition {
    client
        .admin()
        .group(group)
        .await
        .unwrap()
        .partitions
        .remove(0)
}
