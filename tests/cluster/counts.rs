//! Record counts and offsets are current immediately after a publish.

use quorate_tests::{ClusterPlan, topic};

#[quorate_tests::test]
async fn every_broker_counts_acknowledged_records_at_once() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    topic::create(&client, 1).await;
    let others = [2, 3];
    for round in 1..=5 {
        topic::publish(&client, 0, round * 10 - 10..round * 10, 0).await;
        for other in others {
            let client = brokers.client_at(other, &[]).await;
            let described = client.admin().topic("orders").await.unwrap();
            let tail = described.partitions[0].high_watermark.get();
            assert_eq!(tail, 10 * round as u64, "broker {other}");
            let listed = client.admin().topics().await.unwrap();
            assert_eq!(listed[0].records, tail, "broker {other}");
        }
    }
    brokers.terminate_all().await;
}
