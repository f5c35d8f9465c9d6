//! Failed flushes: no record is acknowledged after one, and no earlier record is lost.

use std::sync::Arc;

use quorate_tests::{ClusterPlan, History, Load, Plan, SyncFault, could_not_run, topic};

/// `EX_IOERR`: the storage has failed.
const STORAGE_FAILED: Option<i32> = Some(74);

fn fault(cluster: &ClusterPlan, test: &str) -> Option<SyncFault> {
    match SyncFault::prepare(cluster.dir()) {
        Ok(fault) => Some(fault),
        Err(why) => {
            could_not_run(test, &why);
            None
        }
    }
}

#[quorate_tests::test]
async fn no_batch_is_acked_after_a_failed_flush() {
    let cluster = ClusterPlan::single();
    let Some(fault) = fault(&cluster, "no_batch_is_acked_after_a_failed_flush") else {
        return;
    };
    let mut broker = fault.install_on(cluster, 1).start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..100, 0).await;
    let producer = client.producer("orders").await.unwrap();
    fault.activate();
    let delivery = producer.send("never flushed").await.unwrap();
    assert_eq!(broker.wait_for_exit(1).await, STORAGE_FAILED);
    assert!(delivery.try_receipt().is_none(), "{delivery:?}");
    assert!(broker.stderr(1).contains(".seg"), "{}", broker.stderr(1));
    let refused = broker.expect_failed_start(1, &[]).await;
    assert_ne!(refused.code, Some(0));
    fault.deactivate();
    broker.restart(1).await;
    let again = topic::publish(&client, 0, 0..100, 0).await;
    assert_eq!(topic::offsets(&first), topic::offsets(&again));
    assert!(again.iter().all(|receipt| receipt.duplicate));
    delivery.await.unwrap();
}

#[quorate_tests::test(full_load)]
async fn acked_records_survive_failed_flushes_under_load() {
    let cluster = ClusterPlan::single();
    let Some(fault) = fault(&cluster, "acked_records_survive_failed_flushes_under_load") else {
        return;
    };
    let mut broker = fault.install_on(cluster, 1).start().await;
    let client = broker.client().await;
    topic::create(&client, 3).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 3,
        producers: 4,
        large: false,
    };
    let history = Arc::new(History::new());
    let load = Load::start(&client, &plan, &history).await;
    for _ in 0..2 {
        topic::progress(&history, 200).await;
        fault.activate();
        assert_eq!(broker.wait_for_exit(1).await, STORAGE_FAILED);
        fault.deactivate();
        broker.restart(1).await;
    }
    topic::progress(&history, 200).await;
    load.finish().await;
    topic::check_history(&client, &history, "failed flushes").await;
}

#[quorate_tests::test]
async fn failed_flush_during_a_stop_is_no_clean_exit() {
    let cluster = ClusterPlan::single();
    let Some(fault) = fault(&cluster, "failed_flush_during_a_stop_is_no_clean_exit") else {
        return;
    };
    let mut broker = fault.install_on(cluster, 1).start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..10, 0).await;
    fault.activate();
    assert_eq!(broker.terminate(1).await, STORAGE_FAILED);
    assert!(!broker.stderr(1).contains("broker has shut down"));
    fault.deactivate();
    broker.restart(1).await;
    let again = topic::publish(&client, 0, 0..10, 0).await;
    assert_eq!(topic::offsets(&first), topic::offsets(&again));
}
