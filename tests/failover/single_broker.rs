//! `kill -9` of a single broker under load.

use std::sync::Arc;

use quorate_tests::{ClusterPlan, History, Load, Plan, topic};

use crate::kills;

/// Receipts between two kills.
const RECEIPTS: usize = 300;

#[quorate_tests::test(full_load)]
async fn acked_records_survive_kills_of_a_single_broker() {
    let cluster = ClusterPlan::single()
        .with("storage.segment_bytes", "4MiB")
        .with("node.threads", "4");
    let mut broker = cluster.start().await;
    let client = broker.client().await;
    topic::create(&client, 3).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 3,
        producers: 4,
        large: true,
    };
    let history = Arc::new(History::new());
    let load = Load::start(&client, &plan, &history).await;
    for _ in 0..kills() {
        topic::progress(&history, RECEIPTS).await;
        broker.kill(1).await;
        broker.restart(1).await;
    }
    topic::progress(&history, RECEIPTS).await;
    load.finish().await;
    let verdict = topic::check_history(&client, &history, &format!("{} kills", kills())).await;
    // The client resends each message until it has a receipt.
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}
