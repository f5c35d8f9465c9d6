//! The status during a removal, and the exit status of a shutdown that does not finish.

use quorate::BrokerId;
use quorate::admin::BrokerState;
use quorate_tests::{ClusterPlan, SyncFault, could_not_run, eventually, topic};

#[quorate_tests::test]
async fn removed_broker_sends_its_client_to_another_one() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers
        .client_at(3, &[("client.request_timeout_ms", "1h")])
        .await;
    let (admin, removed) = (client.admin(), BrokerId::new(3));
    topic::create(&client, 2).await;
    brokers.wait_in_sync(&client, "orders").await;
    admin.remove_broker(removed).await.unwrap();
    let asking = eventually("another broker answers", async || {
        let status = admin.cluster_status().await.unwrap();
        let mut others = status.brokers.iter().filter(|broker| broker.id != removed);
        assert!(
            others.all(|broker| broker.state != BrokerState::Down),
            "{status:?}"
        );
        let answering = admin.cluster().await.unwrap().broker;
        (status.brokers.len() == 2 && answering != removed).then_some(())
    });
    let ((), exit) = tokio::join!(asking, brokers.wait_for_exit(3));
    assert_eq!(exit, Some(69));
}

#[quorate_tests::test]
async fn shutdown_that_times_out_exits_with_124() {
    let plan = ClusterPlan::single().with("limits.shutdown_ms_max", "1s");
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run("shutdown_that_times_out_exits_with_124", &why),
    };
    let mut broker = fault.install_on(plan, 1).start().await;
    fault.hold();
    assert_eq!(broker.terminate(1).await, Some(124));
}
