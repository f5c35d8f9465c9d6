//! Each kind of call finishes in another executor's `block_on` inside a tokio task, although that
//! task has no budget left and its scheduler is blocked.

use std::time::Duration;

use quorate::{Client, ErrorCode, Event, Message, Start};
use quorate_test::Cluster;
use quorate_tests::PATIENCE;
use tokio::task::coop;
use tokio_util::sync::CancellationToken;

use crate::setup::block_on;

async fn run_nested(calls: impl AsyncFnOnce(&Client) -> quorate::Result<()>) {
    let cluster = Cluster::start(3).await.unwrap();
    // About 128 calls have the same effect.
    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }

    let client = block_on(cluster.client_builder().request_timeout(PATIENCE)).unwrap();
    let mut events = client.events();
    block_on(client.admin().create_topic("orders").partitions(1)).unwrap();
    block_on(client.publish("orders", "first")).unwrap();

    block_on(calls(&client)).unwrap();

    block_on(client.close(PATIENCE)).unwrap();
    while !matches!(block_on(events.next()).unwrap(), Event::Closed) {}
}

#[quorate_tests::test]
async fn producers_and_spools_finish_their_calls() {
    run_nested(async |client| {
        let producer = client
            .producer("orders")
            .in_flight_bytes_max(1 << 16)
            .await?;
        let large = || Message::new(vec![0; 40_000]);
        producer.send(large()).await?.detach();
        producer.send(large()).await?.await?;
        drop(producer.reserve(1).await?);
        producer.publish_atomic([large()]).await?;
        producer
            .send_all(futures_util::stream::iter([large(), large()]))
            .await?;
        producer.flush().await?;
        producer.close().await?;

        let directory = tempfile::tempdir().unwrap();
        let spool = client.spool(directory.path(), "orders").await?;
        spool.send("spooled").await?;
        spool.status().await?;
        spool.drain(PATIENCE).await?;
        spool.close().await
    })
    .await;
}

#[quorate_tests::test]
async fn readers_finish_their_calls() {
    run_nested(async |client| {
        client.read("orders").await?;
        client.read("orders").stream().next().await.unwrap()?;

        let mut orders = client.subscribe("orders").from(Start::Latest).await?;
        orders.seek(Start::Earliest).await?;
        orders.next().await.unwrap()?;
        let caught_up = orders.caught_up();
        drop(orders);
        caught_up.await;

        let mut all = client
            .subscribe_topics(["or*"])
            .from(Start::Earliest)
            .await?;
        all.next_batch(2).await?;

        let prices = client.admin().create_topic("prices");
        prices.set("topic.storage", "compacted").await?;
        let mut table = client.table("prices").await?;
        client
            .publish("prices", Message::new("3").key("tea"))
            .await?;
        table.changed().await?;
        client.get("prices", "tea").await?;

        client.admin().create_topic("replies").partitions(1).await?;
        let requester = client.requester("replies").await?;
        let request = requester.request("orders", "nobody answers");
        let late = request.timeout(Duration::from_millis(50)).await;
        assert_eq!(late.unwrap_err().code(), ErrorCode::TIMEOUT);
        Ok(())
    })
    .await;
}

#[quorate_tests::test]
async fn members_and_administrators_finish_their_calls() {
    run_nested(async |client| {
        client.publish("orders", "second").await?;
        for order in ["partition", "none"] {
            let joining = client.group(order).topics(["orders"]);
            let mut group = joining.set("group.order", order).await?;
            group
                .next()
                .await
                .unwrap()?
                .nack(Some(Duration::from_millis(5)));
            group.next().await.unwrap()?.ack_wait().await?;
            group.next_batch(2).await?.remove(0).ack();
            group.commit().await?;
            group.close().await;
        }

        let mut group = client.group("handlers").topics(["orders"]).await?;
        let handled = CancellationToken::new();
        let handler = |_| {
            let handled = handled.clone();
            async move {
                handled.cancel();
                std::io::Result::Ok(())
            }
        };
        group.run(2, handled.cancelled(), handler).await?;

        let admin = client.admin();
        client.ping().await?;
        admin.cluster().await?;
        admin.cluster_status().await?;
        admin.topic("orders").await?;
        admin.groups().await?;
        admin.group("none").await?;
        admin.list_parked("none", None).await?;
        admin.redrive_group("none", None).await?;
        admin.delete_topic("orders").await.map(drop)
    })
    .await;
}
