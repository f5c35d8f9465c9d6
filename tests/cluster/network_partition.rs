//! Network partitions between brokers, in both directions or in one.

use quorate::BrokerId;
use quorate_tests::{Brokers, ClusterPlan, Network, Traffic, could_not_run, eventually};

use crate::operator::Operator;

const RECEIPTS: usize = 200;

/// Three brokers on a network, with traffic. `None` if this machine cannot build the network, which
/// is reported.
async fn start(test: &str) -> Option<(Brokers, Traffic)> {
    let network = match Network::build(3) {
        Ok(network) => network,
        Err(why) => {
            could_not_run(test, &why);
            return None;
        }
    };
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;
    Some((brokers, traffic))
}

/// Checks that publishing continues while links are cut and after they are restored.
async fn heal_and_check(mut brokers: Brokers, traffic: Traffic, what: &str) {
    traffic.progress(RECEIPTS).await;
    brokers.network().heal();
    brokers.wait_in_sync(&traffic.client, "orders").await;
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, what).await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test]
async fn isolated_leader_is_replaced_and_acknowledges_nothing() {
    let name = "isolated_leader_is_replaced_and_acknowledges_nothing";
    let Some((brokers, traffic)) = start(name).await else {
        return;
    };
    let leader = brokers.leader(&traffic.client, "orders", 0).await;
    // A client of an isolated broker does not learn of the new leader, so another broker is asked.
    let witness = brokers.client_at(leader % 3 + 1, &[]).await;
    brokers.network().isolate(leader);
    let other = brokers
        .leader_other_than(&witness, "orders", 0, leader)
        .await;
    assert_ne!(other, leader);
    heal_and_check(brokers, traffic, "isolated leader").await;
}

#[quorate_tests::test]
async fn leader_is_replaced_when_it_receives_nothing() {
    let name = "leader_is_replaced_when_it_receives_nothing";
    let Some((brokers, traffic)) = start(name).await else {
        return;
    };
    let leader = brokers.leader(&traffic.client, "orders", 0).await;
    for other in brokers.ids() {
        if other != leader {
            brokers.network().cut(other, leader);
        }
    }
    heal_and_check(brokers, traffic, "leader that receives nothing").await;
}

#[quorate_tests::test]
async fn leader_is_replaced_when_its_messages_are_lost() {
    let name = "leader_is_replaced_when_its_messages_are_lost";
    let Some((brokers, traffic)) = start(name).await else {
        return;
    };
    let leader = brokers.leader(&traffic.client, "orders", 0).await;
    for other in brokers.ids() {
        if other != leader {
            brokers.network().cut(leader, other);
        }
    }
    heal_and_check(brokers, traffic, "leader whose messages are lost").await;
}

#[quorate_tests::test]
async fn publishing_continues_when_one_link_is_cut() {
    let name = "publishing_continues_when_one_link_is_cut";
    let Some((brokers, traffic)) = start(name).await else {
        return;
    };
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        brokers.network().cut_both_ways(one, other);
        traffic.progress(RECEIPTS).await;
        brokers.network().heal();
    }
    heal_and_check(brokers, traffic, "one link cut").await;
}

#[quorate_tests::test]
async fn doctor_finds_leaders_that_a_broker_cannot_see() {
    let network = match Network::build(3) {
        Ok(network) => network,
        Err(why) => return could_not_run("doctor_finds_leaders_that_a_broker_cannot_see", &why),
    };
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    let (operator, client) = (Operator::new(), brokers.client().await);
    operator.add_context("lab", &brokers).await;
    operator
        .ok("topic create one --partitions 3 --replicas 1")
        .await;
    brokers.network().isolate(1);
    eventually("every broker misses a leader", async || {
        for id in [1, 2, 3].map(BrokerId::new) {
            let status = client.admin().cluster_status_at(id).await.ok()?;
            if status.partitions.leaderless == 0 {
                return None;
            }
        }
        Some(())
    })
    .await;
    eventually("doctor finds all leaders", async || {
        let report = operator.run("doctor").await.stdout;
        let names_the_cut = report.contains("broker-1 to broker-2");
        (names_the_cut && report.contains("3 partitions, 0 without a leader")).then_some(())
    })
    .await;
}
