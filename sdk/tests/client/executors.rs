//! A client does all its work, whatever becomes of the runtime that has opened it.

use std::time::Duration;

use quorate::{Client, ErrorCode, HandlerRecord, Message, Start};
use quorate_test::Cluster;
use quorate_tests::{PATIENCE, eventually};
use tokio::sync::mpsc;

use crate::setup::{block_on, new_runtime};

/// Uses a spool's files, a timer, requests to each broker, and handlers.
async fn use_every_part(client: Client) -> quorate::Result<()> {
    client
        .admin()
        .create_topic("readings")
        .partitions(1)
        .await?;
    client.admin().create_topic("replies").partitions(1).await?;
    client.admin().groups().await?;

    let directory = tempfile::tempdir().unwrap();
    let spool = client.spool(directory.path(), "readings").await?;
    let mut readings = client.subscribe("readings").from(Start::Earliest).await?;
    spool.send("21").await?;
    assert_eq!(readings.next().await.unwrap()?.text(), Some("21"));
    spool.close().await?;

    let joining = client.group("meters").topics(["readings"]);
    let mut group = joining.set("group.retry_backoff_ms", "1").await?;
    let (report, mut threads) = mpsc::channel(1);
    let caller = std::thread::current().id();
    let stop = async { assert_eq!(threads.recv().await, Some(caller)) };
    let running = group.for_each(1, stop, |reading| {
        let report = report.clone();
        async move {
            assert!(reading.attempt() > 1, "a panic must not end the loop");
            report.try_send(std::thread::current().id()).unwrap();
            reading.ack();
        }
    });
    running.await?;
    group.commit().await?;

    let requester = client.requester("replies").await?;
    let request = requester.request("readings", "nobody answers");
    let error = request
        .timeout(Duration::from_millis(50))
        .await
        .unwrap_err();
    assert_eq!(error.code(), ErrorCode::TIMEOUT, "{error}");

    client.close(PATIENCE).await.map(drop)
}

#[quorate_tests::test]
fn client_works_while_its_runtime_is_idle() {
    let runtime = new_runtime();
    let cluster = runtime.block_on(Cluster::start(1)).unwrap();
    let client = runtime.block_on(cluster.client()).unwrap();

    block_on(use_every_part(client)).unwrap();
}

#[quorate_tests::test]
fn client_works_without_any_runtime() {
    let cluster = new_runtime().block_on(Cluster::start(1)).unwrap();
    let client = block_on(cluster.client_builder()).unwrap();

    block_on(use_every_part(client)).unwrap();
}

#[quorate_tests::test]
fn client_outlives_the_runtime_that_opened_it() {
    let cluster = new_runtime().block_on(Cluster::start(1)).unwrap();
    let client = new_runtime().block_on(cluster.client()).unwrap();

    new_runtime().block_on(use_every_part(client)).unwrap();
}

#[quorate_tests::test]
async fn client_works_if_time_is_paused_after_connecting() {
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3_600)).await;

    Box::pin(use_every_part(client)).await.unwrap();
}

#[quorate_tests::test]
async fn producer_yields_to_an_executor_nested_in_tokio() {
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    let producer = client.producer("orders").await.unwrap();

    for _ in 0..2 {
        block_on(producer.send(vec![0; 1 << 16])).unwrap().detach();
    }

    block_on(producer.flush()).unwrap();
}

#[quorate_tests::test]
fn dropped_spool_can_be_opened_again_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Client::builder().spool(directory.path(), "readings");

    for _ in 0..10 {
        new_runtime().block_on(async {
            let spool = open().await.unwrap();
            assert_eq!(open().await.unwrap_err().code(), ErrorCode::SPOOL_LOCKED);
            spool.send("21").await.unwrap();
        });
    }
}

#[derive(Debug, thiserror::Error)]
#[error("db error")]
struct DatabaseError(#[source] std::io::Error);

#[quorate_tests::test]
async fn process_gives_result_ids_and_stores_causes() {
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    for value in ["good", "bad"] {
        client
            .publish("orders", Message::new(value).partition(0))
            .await
            .unwrap();
    }
    let joining = client.group("billing").topics(["orders"]);
    let mut group = joining.set("group.retry_attempts_max", "1").await.unwrap();
    let admin = client.admin();

    let stop = eventually("a parked record", async || {
        (admin.count_parked("billing", None).await.unwrap() > 0).then_some(())
    });
    let bill = |order: HandlerRecord| async move {
        assert_eq!(order.result_id(1), order.derived_id_for("billing", 1));
        assert!(order.extend());
        match order.text() {
            Some("good") => Ok(()),
            _ => Err(DatabaseError(std::io::Error::other("no such customer"))),
        }
    };
    group.process(1, stop, bill).await.unwrap();

    let parked = admin.list_parked("billing", None).await.unwrap().records;
    let reasons: Vec<_> = parked.iter().map(|job| job.reason.as_deref()).collect();
    assert_eq!(reasons, [Some("db error: no such customer")]);
}
