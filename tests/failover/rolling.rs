//! Rolling restarts cause no error in applications.

use quorate_tests::{ClusterPlan, Traffic};

const RECEIPTS: usize = 200;

#[quorate_tests::test]
async fn rolling_restart_causes_no_client_errors() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start(&brokers).await;
    for id in brokers.ids() {
        traffic.progress(RECEIPTS).await;
        assert_eq!(brokers.terminate(id).await, Some(0));
        traffic.progress(RECEIPTS).await;
        brokers.restart(id).await;
        brokers.wait_in_sync(&traffic.client, "orders").await;
    }
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, "rolling restarts").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}
