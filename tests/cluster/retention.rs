//! Retention as clients see it: the log start moves, and readers get an error or a gap.

use std::fs;
use std::path::Path;

use quorate::{Client, ErrorKind, GapReason, OnTruncated, Start};
use quorate_tests::{ClusterPlan, eventually, kept_offsets, read_all, topic};

async fn create(client: &Client, key: &str, value: &str) {
    let create = client.admin().create_topic("orders").set(key, value);
    create.await.unwrap();
}

/// Start and end of the log.
async fn bounds(client: &Client) -> (u64, u64) {
    kept_offsets(client, "orders").await.unwrap()[&0]
}

/// Checks that requests for removed records fail with the range of the stored ones.
async fn assert_removed_are_reported(client: &Client, (start, end): (u64, u64)) {
    let page = client.read("orders").offsets(0..5).await;
    let error = page.expect_err("the first records were removed");
    assert_eq!(error.kind(), ErrorKind::OffsetOutOfRange, "{error:?}");
    let offsets = error.offsets().map(|(start, end)| (start.get(), end.get()));
    assert_eq!(offsets, Some((start, end)));
    let refused = client.subscribe("orders").from(Start::Offset(0)).await;
    let error = refused.expect_err("the first records were removed");
    assert_eq!(error.kind(), ErrorKind::OffsetOutOfRange, "{error:?}");
    let subscribe = client
        .subscribe("orders")
        .from(Start::Offset(0))
        .on_truncated(OnTruncated::Earliest);
    let mut subscription = subscribe.await.unwrap();
    let first = subscription.next().await.unwrap();
    let error = first.expect_err("the gap is reported first");
    let gap = error.gap().expect("a gap");
    assert_eq!((gap.from.get(), gap.to.get()), (0, start));
    assert_eq!(gap.reason, GapReason::Retention);
    if start < end {
        let first = subscription.next().await.unwrap().unwrap();
        assert_eq!(first.offset.get(), start);
    }
}

#[quorate_tests::test]
async fn readers_get_a_gap_when_retention_by_bytes_removes_records() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    create(&client, "topic.retention_bytes", "4MiB").await;
    let slow = client.subscribe("orders").from(Start::Earliest);
    let mut slow = slow.prefetch_bytes(1 << 16).await.unwrap();
    topic::publish(&client, 0, 0..60, 200_000).await;
    eventually("the log start moves", async || {
        let (start, end) = bounds(&client).await;
        (start > 0 && end - start < 40).then_some(())
    })
    .await;
    let kept = bounds(&client).await;
    assert!(
        (kept.1 - kept.0) * 200_000 >= 4 << 20,
        "{kept:?} is less than the retention limit"
    );
    assert_removed_are_reported(&client, kept).await;
    let mut next = 0;
    while next < kept.1 {
        match slow.next().await.unwrap() {
            Ok(record) => {
                assert_eq!(record.offset.get(), next);
                next += 1;
            }
            Err(error) => {
                let gap = error.gap().expect("a gap");
                assert_eq!((gap.from.get(), gap.reason), (next, GapReason::Retention));
                next = gap.to.get();
            }
        }
    }
    broker.kill(1).await;
    broker.restart(1).await;
    let records = read_all(&client, "orders", 0).await.unwrap();
    let after = bounds(&client).await;
    assert!(
        after.0 >= kept.0 && after.1 == kept.1,
        "{kept:?}, then {after:?}"
    );
    assert_eq!(records[0].position.offset, after.0);
}

#[quorate_tests::test]
async fn offsets_continue_after_retention_by_time() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    create(&client, "topic.retention_time_ms", "1s").await;
    topic::publish(&client, 0, 0..30, 1000).await;
    eventually("everything has expired", async || {
        (bounds(&client).await == (30, 30)).then_some(())
    })
    .await;
    assert_removed_are_reported(&client, (30, 30)).await;
    broker.kill(1).await;
    broker.restart(1).await;
    let receipts = topic::publish(&client, 0, 30..31, 10).await;
    assert_eq!(topic::offsets(&receipts), [30]);
}

/// Bytes that the topic has on the disks.
async fn stored(client: &Client) -> u64 {
    let topic = client.admin().topic("orders").await.unwrap();
    topic.summary.bytes
}

#[quorate_tests::test]
async fn deleted_records_stay_deleted_on_every_leader() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    create(&client, "topic.replicas", "3").await;
    topic::publish(&client, 0, 0..40, 100_000).await;
    let before = stored(&client).await;
    let admin = client.admin();
    let planned = admin.delete_records("orders", Start::Last(10)).dry_run();
    let planned = planned.await.unwrap();
    assert_eq!(bounds(&client).await, (0, 40));
    let deleted = admin
        .delete_records("orders", Start::Last(10))
        .await
        .unwrap();
    assert_eq!((deleted[0].from.get(), deleted[0].to.get()), (0, 30));
    assert_eq!(planned, deleted);
    assert_removed_are_reported(&client, (30, 40)).await;
    let again = admin
        .delete_records("orders", Start::Offset(7))
        .await
        .unwrap();
    assert_eq!((again[0].from.get(), again[0].to.get()), (30, 30));
    let late = admin.delete_records("orders", Start::Offset(41)).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::OffsetOutOfRange);
    eventually("the segments are removed", async || {
        (stored(&client).await < before / 2).then_some(())
    })
    .await;
    let leader = brokers.leader(&client, "orders", 0).await;
    brokers.kill(leader).await;
    assert_removed_are_reported(&client, (30, 40)).await;
    brokers.kill_all().await;
    brokers.restart_all().await;
    assert_removed_are_reported(&client, (30, 40)).await;
}

#[quorate_tests::test]
async fn messages_that_all_groups_have_handled_are_released() {
    let brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    create(&client, "topic.replicas", "3").await;
    topic::publish(&client, 0, 0..30, 10).await;
    let join = |name: &str| {
        client
            .group(name)
            .topics(["orders"])
            .set("group.order", "none")
    };
    let mut slow = join("slow").await.unwrap();
    let mut fast = join("fast").set("group.release", "true").await.unwrap();
    for _ in 0..10 {
        let record = slow.next().await.unwrap().unwrap();
        record.ack_wait().await.unwrap();
    }
    for _ in 0..30 {
        let record = fast.next().await.unwrap().unwrap();
        record.ack_wait().await.unwrap();
    }
    eventually("what both have handled is deleted", async || {
        (bounds(&client).await == (10, 30)).then_some(())
    })
    .await;
    slow.close().await;
    client.admin().delete_group("slow").await.unwrap();
    eventually("the other group decides", async || {
        (bounds(&client).await == (30, 30)).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn reader_gets_a_gap_when_all_records_are_deleted() {
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    topic::publish(&client, 0, 0..60, 100_000).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut reader = subscribe.prefetch_bytes(1 << 16).await.unwrap();
    let mut last = reader.next().await.unwrap().unwrap().offset;
    client
        .admin()
        .delete_records("orders", Start::Latest)
        .await
        .unwrap();
    topic::publish(&client, 0, 60..61, 0).await;
    let error = loop {
        match reader.next().await.unwrap() {
            Ok(record) => last = record.offset,
            Err(error) => break error,
        }
    };
    let gap = error.gap().unwrap();
    assert_eq!((gap.from, gap.to.get()), (last.next(), 60));
    assert_eq!(reader.next().await.unwrap().unwrap().offset, gap.to);
}

/// Whether a file of any log has these bytes.
fn is_on_disk(data: &Path, bytes: &[u8]) -> bool {
    let logs = fs::read_dir(data.join("g")).unwrap();
    let files = logs.flat_map(|log| fs::read_dir(log.unwrap().path()).unwrap());
    // A file may be removed meanwhile.
    let mut contents = files.filter_map(|file| fs::read(file.unwrap().path()).ok());
    contents.any(|content| content.windows(bytes.len()).any(|part| part == bytes))
}

#[quorate_tests::test]
async fn deleted_records_leave_the_disk_of_every_replica() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let brokers = plan.start().await;
    let client = brokers.client().await;
    let create = client.admin().create_topic("jobs").replicas(3);
    create.await.unwrap();
    for _ in 0..35 {
        client
            .publish("jobs", "private-".repeat(10_000))
            .await
            .unwrap();
    }
    let holders = || {
        let holds = |id: &u16| is_on_disk(&brokers.data_dir(*id), b"private-private-");
        (1..=3).filter(holds).count()
    };
    eventually("copies", async || (holders() == 3).then_some(())).await;
    let delete = client.admin().delete_records("jobs", Start::Latest);
    delete.await.unwrap();
    eventually("no copy", async || (holders() == 0).then_some(())).await;
    let receipt = client.publish("jobs", "next").await.unwrap();
    assert_eq!(receipt.offset.unwrap().get(), 35);
}
