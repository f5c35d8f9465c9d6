//! Snapshot transfer to a follower that lacks removed records.

use quorate::Client;
use quorate_tests::{Brokers, ClusterPlan, compare_replicas, eventually, kept_offsets, topic};

/// The first stored offset.
async fn log_start(client: &Client) -> u64 {
    kept_offsets(client, "orders").await.unwrap()[&0].0
}

/// Stops a follower and removes records that it lacks; returns its id.
async fn leave_behind(brokers: &mut Brokers, client: &Client) -> u16 {
    let create = client.admin().create_topic("orders").partitions(1);
    create
        .replicas(3)
        .set("topic.retention_bytes", "4MiB")
        .await
        .unwrap();
    topic::publish(client, 0, 0..3, 1000).await;
    brokers.wait_in_sync(client, "orders").await;
    let behind = brokers.leader(client, "orders", 0).await % 3 + 1;
    brokers.kill(behind).await;
    topic::publish(client, 0, 3..63, 200_000).await;
    eventually("retention removes the missing records", async || {
        (log_start(client).await > 3).then_some(())
    })
    .await;
    behind
}

#[quorate_tests::test]
async fn follower_gets_a_snapshot_when_it_lacks_removed_records() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    let behind = leave_behind(&mut brokers, &client).await;
    brokers.restart(behind).await;
    eventually("the follower receives a snapshot", async || {
        let log = brokers.stderr(behind);
        log.contains("snapshot received").then_some(())
    })
    .await;
    brokers.wait_in_sync(&client, "orders").await;
    topic::publish(&client, 0, 63..70, 1000).await;
    // Without the third broker, the restored follower is needed for every majority.
    let leader = brokers.leader(&client, "orders", 0).await;
    let third = (1..=3).find(|id| ![leader, behind].contains(id)).unwrap();
    brokers.kill(third).await;
    topic::publish(&client, 0, 70..80, 1000).await;
    brokers.terminate_all().await;
    let dirs = [leader, behind].map(|id| brokers.data_dir(id));
    compare_replicas(&[&dirs[0], &dirs[1]]).assert_same();
}
