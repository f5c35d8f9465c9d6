//! Damaged log files: a torn tail is truncated; other damage is reported and never skipped.

use std::process::Stdio;

use quorate::{Client, ErrorKind};
use quorate_tests::{
    Brokers, ClusterPlan, LogDir, cut, end_of_frames, eventually, flip, overwrite, read_all, topic,
};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::operator::Operator;

/// Checks that a partition has all its records.
async fn assert_whole(client: &Client, partition: u32, records: usize) {
    let log = read_all(client, "orders", partition).await.unwrap();
    assert_eq!(log.len(), records);
    assert!(
        log.iter()
            .zip(0..)
            .all(|(seen, offset)| seen.position.offset == offset)
    );
}

/// One partition with messages 0 to 99, another with 100 to 199.
async fn two_partitions(broker: &Brokers, filler: usize) -> Client {
    let client = broker
        .client_with(&[("client.request_timeout_ms", "1h")])
        .await;
    topic::create(&client, 2).await;
    topic::publish(&client, 0, 0..100, filler).await;
    topic::publish(&client, 1, 100..200, filler).await;
    client
}

#[quorate_tests::test]
async fn torn_tail_is_truncated_and_logged_without_loss() {
    let mut broker = ClusterPlan::single().start().await;
    let client = two_partitions(&broker, 100).await;
    for tear in [torn_frame, garbage, cut_garbage] {
        broker.kill(1).await;
        let dir = LogDir::holding(&broker.data_dir(1), topic::text(0).as_bytes());
        let segment = dir.newest();
        let end = end_of_frames(&segment);
        tear(&segment, end);
        let before = broker.stderr(1).len();
        broker.restart(1).await;
        let log = broker.stderr(1).split_off(before);
        let torn = log.lines().find(|line| line.contains("torn"));
        let torn = torn.unwrap_or_else(|| panic!("the torn tail is not logged: {log}"));
        assert!(torn.contains(&segment.display().to_string()), "{torn}");
        assert!(torn.contains(&end.to_string()), "{torn}");
        assert_whole(&client, 0, 100).await;
        assert_whole(&client, 1, 100).await;
    }
    let receipts = topic::publish(&client, 0, 500..501, 0).await;
    assert_eq!(topic::offsets(&receipts), [100]);
}

/// The beginning of a valid frame.
fn torn_frame(segment: &std::path::Path, end: usize) {
    let held = std::fs::read(segment).unwrap();
    overwrite(segment, end, &held[4096..4096 + 60]);
}

fn garbage(segment: &std::path::Path, end: usize) {
    overwrite(segment, end, &[0xa5; 777]);
}

fn cut_garbage(segment: &std::path::Path, end: usize) {
    overwrite(segment, end, &[0x5a; 13]);
    cut(segment, end + 11);
}

#[quorate_tests::test]
async fn damage_in_a_sealed_segment_is_reported_to_readers() {
    let cluster = ClusterPlan::single().with("storage.segment_bytes", "1MiB");
    let mut broker = cluster.start().await;
    let client = two_partitions(&broker, 50_000).await;
    assert_eq!(broker.terminate(1).await, Some(0));
    let victim = topic::text(30);
    let dir = LogDir::holding(&broker.data_dir(1), victim.as_bytes());
    let (segment, at) = dir.place_of(victim.as_bytes()).unwrap();
    assert_ne!(segment, dir.newest());
    flip(&segment, at + 20_000);
    broker.restart(1).await;
    let options = [("client.request_timeout_ms", "1000")];
    let impatient = broker.client_with(&options).await;
    // The client retries until its timeout, and reports the last refusal if it has got one.
    let error = eventually("the damage is reported", async || {
        let read = read_all(&impatient, "orders", 0).await;
        let error = read.expect_err("damaged records are not served");
        (error.kind() == ErrorKind::DataUnavailable || !error.is_retryable()).then_some(error)
    })
    .await;
    assert_eq!(error.kind(), ErrorKind::DataUnavailable, "{error:?}");
    let log = broker.stderr(1);
    println!("LOG {log}");
    assert!(log.contains(&segment.display().to_string()), "{log}");
    assert_whole(&client, 1, 100).await;
    let receipts = topic::publish(&client, 1, 500..501, 0).await;
    assert_eq!(topic::offsets(&receipts), [100]);
    let ahead = client
        .read("orders")
        .partition(0)
        .offsets(90..)
        .await
        .unwrap();
    assert_eq!(ahead.records.len(), 10);

    // A subscriber keeps waiting, and says why.
    let operator = Operator::new();
    operator.add_context("only", &broker).await;
    let mut command = operator.command("sub orders --from earliest");
    let command = command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut subscriber = command.spawn().unwrap();
    let mut lines = BufReader::new(subscriber.stderr.take().unwrap()).lines();
    let warning = lines.next_line().await.unwrap().unwrap();
    assert!(
        warning.contains(&segment.display().to_string()),
        "{warning}"
    );
}

#[quorate_tests::test]
async fn damage_below_the_durable_mark_closes_only_its_partition() {
    let mut broker = ClusterPlan::single().start().await;
    let client = two_partitions(&broker, 100).await;
    assert_eq!(broker.terminate(1).await, Some(0));
    let victim = topic::text(30);
    let dir = LogDir::holding(&broker.data_dir(1), victim.as_bytes());
    let (segment, at) = dir.place_of(victim.as_bytes()).unwrap();
    let before = std::fs::read(&segment).unwrap();
    flip(&segment, at);
    let damaged = std::fs::read(&segment).unwrap();
    broker.restart(1).await;
    // The read waits for the partition until it times out.
    let reader = broker
        .client_with(&[("client.request_timeout_ms", "5000")])
        .await;
    let error = read_all(&reader, "orders", 0)
        .await
        .expect_err("damaged records are not served");
    let log = broker.stderr(1);
    assert!(
        log.contains(&segment.display().to_string()),
        "{error:?}: {log}"
    );
    assert_whole(&client, 1, 100).await;
    let receipts = topic::publish(&client, 1, 500..501, 0).await;
    assert_eq!(topic::offsets(&receipts), [100]);
    // The broker changes nothing in a damaged file, so that the right bytes can be restored.
    assert_eq!(broker.terminate(1).await, Some(0));
    assert!(std::fs::read(&segment).unwrap() == damaged);
    std::fs::write(&segment, before).unwrap();
    broker.restart(1).await;
    assert_whole(&client, 0, 100).await;
}
