//! A second process with a broker's identity, topics deleted while in use, and followers that
//! retention has overtaken.

use quorate_tests::{ClusterPlan, eventually, topic};

#[quorate_tests::test]
async fn second_process_of_a_member_is_rejected_with_another_disk() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    topic::publish(&client, 0, 0..50, 0).await;
    // The same certificate and id, other ports, an empty directory.
    for arguments in [["--init"], ["--replace"]] {
        let why = "broker 3 is known with another data directory";
        brokers.expect_duplicate_rejected(3, &arguments, why).await;
    }
    topic::publish(&client, 0, 50..100, 0).await;
    brokers.wait_caught_up(&client, "orders").await;
    let comparison = brokers.compare().await;
    comparison.assert_same();
}

#[quorate_tests::test]
async fn deleted_topic_fails_its_clients_and_leaves_no_files() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    topic::create(&client, 3).await;
    let producer = client.producer("orders").await.unwrap();
    let mut subscription = client.subscribe("orders").await.unwrap();
    topic::publish(&client, 0, 0..50, 0).await;
    client.admin().delete_topic("orders").await.unwrap();
    let failed = async {
        loop {
            let delivery = match producer.send("too late").await {
                Ok(delivery) => delivery,
                Err(error) => return error,
            };
            if let Err(error) = delivery.await {
                return error;
            }
        }
    };
    let error = failed.await;
    assert_eq!(error.kind(), quorate::ErrorKind::UnknownTopic, "{error}");
    let ended = async {
        loop {
            match subscription.next().await {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Some(error),
                None => return None,
            }
        }
    };
    if let Some(error) = ended.await {
        assert_eq!(error.kind(), quorate::ErrorKind::UnknownTopic, "{error}");
    }
    for id in brokers.ids() {
        let groups = brokers.data_dir(id).join("g");
        eventually("the partitions' directories are gone", async || {
            let left = std::fs::read_dir(&groups).unwrap().count();
            (left == 1).then_some(())
        })
        .await;
    }
    // A new topic of the same name shares nothing with the deleted one.
    topic::create(&client, 1).await;
    let receipts = topic::publish(&client, 0, 0..1, 0).await;
    assert_eq!(topic::offsets(&receipts), [0]);
    assert!(!receipts[0].duplicate);
    brokers.terminate_all().await;
}

#[quorate_tests::test]
async fn follower_catches_up_when_retention_removed_its_records() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    topic::create_with(&client, 1, &[("topic.retention_bytes", "2MiB")]).await;
    topic::publish(&client, 0, 0..50, 1000).await;
    brokers.wait_in_sync(&client, "orders").await;
    brokers.kill(3).await;
    topic::publish(&client, 0, 1000..1100, 100_000).await;
    eventually(
        "retention removes records that the follower lacks",
        async || {
            let described = client.admin().topic("orders").await.ok()?;
            let start = described.partitions[0].start_offset.get();
            (start > 60).then_some(())
        },
    )
    .await;
    brokers.restart(3).await;
    brokers.wait_in_sync(&client, "orders").await;
    topic::publish(&client, 0, 2000..2050, 1000).await;
    brokers.wait_in_sync(&client, "orders").await;
    // A replica that started from a snapshot still recognizes duplicates.
    brokers.kill(1).await;
    brokers.kill(2).await;
    brokers.restart(2).await;
    let again = topic::publish(&client, 0, 0..50, 1000).await;
    assert!(again.iter().all(|receipt| receipt.duplicate));
    brokers.restart(1).await;
    brokers.wait_caught_up(&client, "orders").await;
    let comparison = brokers.compare().await;
    println!("follower caught up: {comparison}");
    comparison.assert_same();
}
