//! The balancer fills new brokers, replaces the replicas of lost ones, and otherwise leaves the
//! cluster alone.

use std::time::Duration;

use quorate::admin::{BalanceReport, MoveReason};
use quorate::{BrokerId, Client, PartitionId};
use quorate_tests::{Brokers, ClusterPlan, Traffic, eventually};

const SETTLE: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;

async fn start() -> Brokers {
    ClusterPlan::of(3).start().await
}

async fn add_broker(brokers: &mut Brokers, client: &Client) {
    let id = brokers.create_broker();
    let (name, address) = (format!("broker-{id}"), brokers.peer_address(id));
    client
        .admin()
        .add_broker(BrokerId::new(id), &name, &address)
        .await
        .unwrap();
    brokers.start_with(&[id], &["--init"]).await;
}

async fn report_when(
    client: &Client,
    what: &str,
    wanted: impl Fn(&BalanceReport) -> bool,
) -> BalanceReport {
    eventually(what, async || {
        client.admin().balance().await.ok().filter(&wanted)
    })
    .await
}

fn replicas(report: &BalanceReport) -> Vec<u32> {
    report
        .brokers
        .iter()
        .map(|broker| broker.replicas)
        .collect()
}

/// The balancer's lines in the history.
async fn actions(client: &Client) -> Vec<String> {
    let history = client.admin().history("balancer").await.unwrap();
    history.into_iter().map(|entry| entry.action).collect()
}

#[quorate_tests::test]
async fn new_broker_is_filled_and_restarts_then_move_nothing() {
    let mut brokers = start().await;
    let client = &brokers.client().await;
    let admin = client.admin();
    admin.create_topic("orders").partitions(8).await.unwrap();
    for partition in 0..8 {
        let message = quorate::Message::new("kept").partition(partition);
        client.publish("orders", message).await.unwrap();
    }
    admin
        .set_balancing()
        .paused(true)
        .settle(SETTLE)
        .await
        .unwrap();
    add_broker(&mut brokers, client).await;
    let fills = |report: &BalanceReport| {
        let moves = report
            .steps
            .iter()
            .filter(|step| step.reason == MoveReason::Replicas);
        moves.map(|step| step.to[0].get()).eq([4; 6])
    };
    eventually("a dry run of six moves", async || {
        admin.balance_dry_run().await.ok().filter(fills)
    })
    .await;
    assert_eq!(actions(client).await, [""; 0]);

    admin.set_balancing().paused(false).await.unwrap();
    let is_even = |report: &BalanceReport| report.balanced && replicas(report) == [6; 4];
    let report = report_when(client, "even brokers", is_even).await;
    let leaders = || report.brokers.iter().map(|broker| broker.leaders);
    assert!(
        leaders().all(|count| (1..=3).contains(&count)),
        "{report:?}"
    );
    let taken = actions(client).await;
    assert!(taken.contains(&"balance.replicas".to_owned()), "{taken:?}");

    for id in brokers.ids() {
        assert_eq!(brokers.terminate(id).await, Some(0));
        let is_down = |report: &BalanceReport| !report.brokers[usize::from(id) - 1].up;
        report_when(client, "the balancer misses it", is_down).await;
        brokers.restart(id).await;
        report_when(client, "no step is due", is_even).await;
    }
    assert_eq!(actions(client).await, taken);
    let read = client.read("orders").partition(7).await.unwrap();
    assert_eq!(read.records.len(), 1);
    brokers.compare().await.assert_same();
}

#[quorate_tests::test]
async fn lost_brokers_replicas_are_replaced_and_it_is_filled_again() {
    let mut brokers = start().await;
    let client = brokers.client().await;
    add_broker(&mut brokers, &client).await;
    let traffic = Traffic::start(&brokers).await;
    let admin = client.admin();
    admin
        .set_balancing()
        .settle(SETTLE)
        .replace_after(2 * SETTLE)
        .await
        .unwrap();
    traffic.progress(100).await;
    brokers.kill(3).await;
    let repaired = |report: &BalanceReport| report.balanced && replicas(report) == [3, 3, 0, 3];
    assert!(report_when(&client, "the repair", repaired).await.brokers[2].lost);
    assert!(
        actions(&client)
            .await
            .contains(&"balance.repair".to_owned())
    );
    brokers.restart(3).await;
    report_when(&client, "the refill", |report| {
        report.balanced && replicas(report)[2] == 2
    })
    .await;
    traffic.check(&mut brokers, "a lost broker").await;
}

#[quorate_tests::test]
async fn throttled_move_is_cancelled_when_its_target_is_killed() {
    let mut brokers = start().await;
    let client = brokers.client().await;
    let admin = client.admin();
    admin.create_topic("orders").partitions(2).await.unwrap();
    for number in 0..40 {
        let message = quorate::Message::new(vec![7; 1_000_000]).partition(number % 2);
        client.publish("orders", message).await.unwrap();
    }
    admin
        .set_balancing()
        .settle(SETTLE)
        .rate(MIB)
        .replace_after(None)
        .await
        .unwrap();
    add_broker(&mut brokers, &client).await;
    let copies = |report: &BalanceReport| report.moves.iter().any(|one| one.time_left.is_some());
    let report = report_when(&client, "a move copies", copies).await;
    // Without the throttle it would be complete by now.
    assert!(report.moves[0].bytes_left > 10 * MIB, "{report:?}");

    brokers.kill(4).await;
    let returned =
        |report: &BalanceReport| report.moves_total == 0 && replicas(report) == [2, 2, 2, 0];
    report_when(&client, "the cancellation", returned).await;
    assert!(
        actions(&client)
            .await
            .contains(&"balance.cancel".to_owned())
    );
    brokers.wait_in_sync(&client, "orders").await;

    // An administrator's move is not cancelled, but reported.
    admin.set_balancing().paused(true).await.unwrap();
    brokers.restart(4).await;
    let (partition, to) = (PartitionId::new(0), [1, 2, 4].map(BrokerId::new));
    eventually("a move by hand", async || {
        admin.move_partition("orders", partition, to).await.ok()
    })
    .await;
    brokers.kill(4).await;
    let has_alarm = async || {
        let alarms = admin.cluster_status().await.ok()?.alarms;
        Some(alarms.iter().any(|alarm| alarm.code == "move_stalled"))
    };
    eventually("the alarm", async || {
        has_alarm().await.filter(|raised| *raised)
    })
    .await;
    assert!(
        admin
            .cancel_move("orders", partition)
            .await
            .unwrap()
            .changed
    );
    assert_eq!(
        report_when(&client, "the cancellation", returned)
            .await
            .pinned_total,
        1
    );
    eventually("no alarm", async || {
        has_alarm().await.filter(|raised| !raised)
    })
    .await;
}
