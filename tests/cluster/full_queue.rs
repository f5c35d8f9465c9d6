//! A work queue that has filled the disk with its open segments frees it once its jobs are done.

use quorate_tests::{ClusterPlan, SmallDisk, could_not_run, eventually, kept_offsets, topic};

use crate::full_disk::is_refused_for_space;

#[quorate_tests::test]
async fn publishing_continues_when_a_full_queue_is_done() {
    let disk = match SmallDisk::mount(64) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("publishing_continues_when_a_full_queue_is_done", &why),
    };
    let cluster = ClusterPlan::single().with_data(1, disk.path().join("data"));
    let broker = cluster
        .with("storage.disk_stop_percent", "15")
        .start()
        .await;
    let options = [("producer.delivery_timeout_ms", "3s")];
    let client = broker.client_with(&options).await;
    topic::create(&client, 1).await;
    let publish = async || client.publish("orders", vec![7; 250_000]).await;
    while !publish()
        .await
        .is_err_and(|error| is_refused_for_space(&error))
    {}
    let (_, jobs) = kept_offsets(&client, "orders").await.unwrap()[&0];
    let joining = client
        .group("workers")
        .topics(["orders"])
        .set("group.order", "none");
    let mut group = joining.set("group.release", "true").await.unwrap();
    for _ in 0..jobs {
        group.next().await.unwrap().unwrap().ack();
    }
    group.close().await;
    eventually("publishing works again", async || publish().await.ok()).await;
}
