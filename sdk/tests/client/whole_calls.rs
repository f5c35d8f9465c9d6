//! A call happens or does not: one that fails in one partition says what it has changed, and one
//! that has returned is seen by the next.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::{Client, End, ErrorCode, Group, Message, Outcome, Start};
use quorate_test::Cluster;

/// It is in the log of partitions 0 and 2, and beyond that of partition 1.
const UNEVEN: Start = Start::Offset(3);
const LENGTHS: [u64; 3] = [5, 1, 5];

async fn fill(client: &Client, topic: &str) {
    let creating = client.admin().create_topic(topic).partitions(3);
    creating.await.unwrap();
    for (partition, length) in (0..).zip(LENGTHS) {
        for _ in 0..length {
            let message = Message::new("old").partition(partition);
            client.publish(topic, message).await.unwrap();
        }
    }
}

/// The first offset of each partition, and the position of the group there.
async fn stored(client: &Client) -> impl PartialEq + std::fmt::Debug {
    let all = client.subscribe("orders").from(Start::Earliest).await;
    let group = client.admin().group("billing").await.unwrap();
    let positions: Vec<_> = group.partitions.iter().map(|at| at.committed).collect();
    (all.unwrap().position(), positions)
}

#[quorate_tests::test]
async fn call_that_one_partition_refuses_changes_nothing() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    let admin = client.admin();
    fill(&client, "orders").await;
    let billing = client.group("billing").topics(["orders"]).await.unwrap();
    billing.try_close().await.unwrap();

    for call in ["subscribe", "reset", "replay", "delete"] {
        let before = stored(&client).await;
        let result = match call {
            "subscribe" => client.subscribe("orders").from(UNEVEN).await.map(drop),
            "reset" => admin.reset_group("billing", UNEVEN).await.map(drop),
            "replay" => admin.replay_group("billing", UNEVEN).await.map(drop),
            _ => admin.delete_records("orders", UNEVEN).await.map(drop),
        };

        let error = result.expect_err(call);
        assert_eq!(error.outcome(), Outcome::NotApplied, "{call}: {error}");
        assert_eq!(stored(&client).await, before, "{call}: {error}");
    }
}

#[quorate_tests::test]
async fn subscription_goes_on_after_a_refused_seek() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    fill(&client, "orders").await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut orders = subscribe.until(End::Tail).await.unwrap();
    let mut read = BTreeMap::<u32, Vec<u64>>::new();
    let after_the_end = Message::new("later").partition(0);
    client.publish("orders", after_the_end).await.unwrap();

    loop {
        let before = orders.position();
        let refusal = orders.seek(UNEVEN).await.unwrap_err();
        assert_eq!(refusal.code(), ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(orders.position(), before);

        let Some(record) = orders.next().await else {
            break;
        };
        let record = record.unwrap();
        let offsets = read.entry(record.partition.get()).or_default();
        offsets.push(record.offset.get());
    }

    let all = LENGTHS.map(|length| Vec::from_iter(0..length));
    assert_eq!(Vec::from_iter(read.into_values()), all);
    orders.close();
    orders.seek(Start::Earliest).await.unwrap_err();
}

#[quorate_tests::test]
async fn late_refusal_of_a_seek_ends_the_subscription_until_the_next_seek() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    fill(&client, "orders").await;
    let mut orders = client.subscribe("orders").await.unwrap();

    // As after a timeout, no call waits for the answers.
    assert!(orders.seek(UNEVEN).now_or_never().is_none());
    let refusal = loop {
        if let Err(error) = orders.next().await.unwrap() {
            break error;
        }
    };
    assert_eq!(refusal.code(), ErrorCode::OFFSET_OUT_OF_RANGE);
    assert!(orders.next().await.is_none());

    orders.seek(Start::Earliest).await.unwrap();
    let mut read = [0; 3];
    while read != LENGTHS {
        let record = orders.next().await.unwrap().unwrap();
        read[record.partition.get() as usize] += 1;
    }
}

const TOPICS: [&str; 3] = ["mails", "images", "reports"];

async fn join(client: &Client, name: &str, order: &str) -> Group {
    let joining = client.group(name).topics(TOPICS).set("group.order", order);
    joining.await.unwrap()
}

#[quorate_tests::test]
async fn call_directly_after_a_join_sees_all_positions() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    for topic in TOPICS {
        fill(&client, topic).await;
    }
    let lag = 3 * LENGTHS.iter().sum::<u64>();

    for order in ["partition", "none"] {
        for call in ["describe", "list", "reset", "replay", "finish"] {
            // It has no connection to most brokers yet.
            let client = cluster.client().await.unwrap();
            let (admin, name) = (client.admin(), format!("{call}-{order}"));
            let _member = join(&client, &name, order).await;

            match call {
                "describe" => assert_eq!(admin.group(&name).await.unwrap().partitions.len(), 9),
                "list" => {
                    let groups = admin.groups().await.unwrap();
                    let own = groups.iter().find(|group| group.name == name);
                    assert_eq!(own.unwrap().lag, lag);
                }
                "reset" => {
                    let moved = admin.reset_group(&name, Start::Latest).await;
                    assert_eq!(moved.unwrap().len(), 9);
                }
                "replay" => {
                    let moved = admin.replay_group(&name, Start::Earliest).await;
                    assert_eq!(moved.unwrap().len(), 9);
                }
                _ => {
                    let last = "reports/2@4".parse().unwrap();
                    admin.finish_job(&name, &last).await.unwrap();
                }
            }
        }
    }
}

#[quorate_tests::test]
async fn call_directly_after_a_creation_or_an_opening_sees_it() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    let admin = client.admin();

    for call in [
        "describe",
        "list",
        "alter",
        "read",
        "subscribe",
        "join",
        "delete",
    ] {
        admin.create_topic(call).partitions(3).await.unwrap();
        match call {
            "describe" => assert_eq!(admin.topic(call).await.unwrap().partitions.len(), 3),
            "list" => {
                let topics = admin.topics().await.unwrap();
                assert!(topics.iter().any(|topic| topic.name == call));
            }
            "alter" => drop(admin.alter_topic(call).partitions(4).await.unwrap()),
            "read" => assert!(
                client
                    .read(call)
                    .partition(2)
                    .await
                    .unwrap()
                    .records
                    .is_empty()
            ),
            "subscribe" => {
                let mut live = client.subscribe(call).await.unwrap();
                client.publish(call, "first").await.unwrap();
                assert_eq!(live.next().await.unwrap().unwrap().text(), Some("first"));
            }
            "join" => {
                let _member = client.group(call).topics([call]).await.unwrap();
                assert_eq!(admin.group(call).await.unwrap().partitions.len(), 3);
                admin.pause_group(call, None).await.unwrap();
                admin.delete_group(call).await.unwrap();
            }
            _ => admin.delete_topic(call).await.unwrap(),
        }
    }
}

#[quorate_tests::test]
async fn join_does_not_wait_for_a_dead_broker() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    for topic in TOPICS {
        fill(&client, topic).await;
    }
    drop(join(&client, "first", "none").await);
    cluster.kill(3).await.unwrap();

    // The client has yet to notice the loss, and would wait for this long otherwise.
    let limit = Duration::from_secs(20);
    let joined = tokio::time::timeout(limit, join(&client, "first", "none")).await;
    joined.unwrap().next().await.unwrap().unwrap().ack();
}
