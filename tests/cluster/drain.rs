//! SIGTERM: the broker answers accepted batches and exits with status 0.

use std::sync::Arc;
use std::time::Duration;

use quorate_tests::{ClusterPlan, History, Load, Plan, eventually, topic};

/// The broker's own limit, which it reaches only if clients do not disconnect.
const DRAIN_LIMIT: Duration = Duration::from_secs(25);

#[quorate_tests::test(full_load)]
async fn sigterm_under_load_loses_nothing_and_exits_with_0() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    topic::create(&client, 2).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 2,
        producers: 3,
        large: true,
    };
    let history = Arc::new(History::new());
    let load = Load::start(&client, &plan, &history).await;
    for _ in 0..2 {
        topic::progress(&history, 200).await;
        let ended = tokio::time::timeout(DRAIN_LIMIT, broker.terminate(1));
        assert_eq!(ended.await.expect("the broker exits in time"), Some(0));
        broker.restart(1).await;
    }
    topic::progress(&history, 200).await;
    load.finish().await;
    let verdict = topic::check_history(&client, &history, "drain").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test(full_load)]
async fn batches_in_flight_at_shutdown_get_an_outcome() {
    let mut broker = ClusterPlan::single().start().await;
    let options = [("producer.delivery_timeout_ms", "1500")];
    let client = broker.client_with(&options).await;
    topic::create(&client, 1).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 1,
        producers: 2,
        large: false,
    };
    let history = Arc::new(History::new());
    let load = Load::start(&client, &plan, &history).await;
    topic::progress(&history, 200).await;
    assert_eq!(broker.terminate(1).await, Some(0));
    let refused = || (history.refused() > 0).then_some(());
    eventually("some publishes fail without a broker", async || refused()).await;
    load.finish().await;
    broker.restart(1).await;
    let verdict = topic::check_history(&client, &history, "drain without return").await;
    assert!(verdict.not_applied > 0, "{verdict}");
}
