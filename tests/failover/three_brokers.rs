//! `kill -9` of brokers under load: no record is lost or duplicated, and the replicas stay equal.

use quorate_tests::{ClusterPlan, Traffic};

use crate::kills;

/// Receipts between two kills.
const RECEIPTS: usize = 200;

#[quorate_tests::test(full_load)]
async fn acked_records_survive_kills_of_leaders_and_followers() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "4MiB");
    let mut brokers = plan.with("node.threads", "4").start().await;
    let traffic = Traffic::start_at_full_speed(&brokers).await;
    for number in 0..kills() {
        traffic.progress(RECEIPTS).await;
        let leader = brokers.leader(&traffic.client, "orders", number % 3).await;
        // Alternately the leader of a partition and one of its followers.
        let victim = match number % 2 {
            0 => leader,
            _ => leader % 3 + 1,
        };
        brokers.kill(victim).await;
        traffic.progress(RECEIPTS).await;
        brokers.restart(victim).await;
        brokers.wait_in_sync(&traffic.client, "orders").await;
    }
    traffic.progress(RECEIPTS).await;
    let what = format!("{} kills of three brokers", kills());
    let verdict = traffic.check(&mut brokers, &what).await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test(full_load)]
async fn acked_records_survive_the_kill_of_all_brokers_at_once() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start_at_full_speed(&brokers).await;
    for _ in 0..2 {
        traffic.progress(RECEIPTS).await;
        brokers.kill_all().await;
        brokers.restart_all().await;
    }
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, "all killed at once").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}
