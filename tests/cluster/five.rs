//! Five brokers with five replicas tolerate two failures.

use quorate_tests::{ClusterPlan, Traffic};

const RECEIPTS: usize = 100;

#[quorate_tests::test]
async fn nothing_is_lost_when_two_of_five_brokers_fail() {
    let mut brokers = ClusterPlan::of(5).start().await;
    let traffic = Traffic::start_replicated(&brokers, 5).await;
    for victims in [[1, 2], [3, 5]] {
        traffic.progress(RECEIPTS).await;
        for id in victims {
            brokers.kill(id).await;
        }
        traffic.progress(RECEIPTS).await;
        brokers.restart_all().await;
        brokers.wait_in_sync(&traffic.client, "orders").await;
    }
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, "two of five").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}
