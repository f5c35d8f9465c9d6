//! The objects of a client say that their tasks have ended. The conformance suite has the outages
//! after which they continue.

use std::time::Duration;

use quorate::{ErrorCode, Event, Outcome};
use quorate_tests::PATIENCE;

use crate::world::{Site, connect};

#[quorate_tests::test]
async fn objects_fail_if_their_client_closes_during_an_outage() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let admin = client.admin();
    let create = admin.create_topic("prices").partitions(1);
    create.set("topic.storage", "compacted").await.unwrap();
    admin.create_topic("jobs").partitions(1).await.unwrap();
    let mut table = client.table("prices").await.unwrap();
    let requester = client.requester("jobs").await.unwrap();
    let mut topics = client.subscribe_topics(["job*"]).await.unwrap();
    let mut group = client.group("workers").topics(["jobs"]).await.unwrap();
    let mut events = client.events();
    broker.drain(Duration::from_secs(5)).await;
    while !matches!(events.next().await.unwrap(), Event::Disconnected { .. }) {}
    client.close(PATIENCE).await.unwrap();

    let refused = requester.request("jobs", "job").await.unwrap_err();
    assert_eq!(refused.outcome(), Outcome::NotApplied, "{refused}");
    for error in [
        refused,
        table.check().unwrap_err(),
        table.changed().await.unwrap_err(),
        table.changed().await.unwrap_err(),
        topics.next().await.unwrap().unwrap_err(),
        group.next().await.unwrap().unwrap_err(),
    ] {
        assert_eq!(error.code(), ErrorCode::CLOSED, "{error}");
    }
    assert!(topics.next().await.is_none());
}
