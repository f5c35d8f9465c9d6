//! The alarms about zones, moves, and how brokers see each other.

use std::fs;
use std::time::Duration;

use quorate::admin::{Admin, ClusterStatus};
use quorate::{BrokerId, PartitionId};
use quorate_tests::{Nat, eventually, topic};

use crate::alarms::lab::{Lab, usual_names};
use crate::alarms::{Walk, find, status_when};

/// More than a quarter of the election timeout.
const DELAY: Duration = Duration::from_millis(150);
/// More than the time for which a zone may have too many replicas.
const VIOLATION_TIME: Duration = Duration::from_secs(601);
/// Status requests that take longer than the return of a leadership to a broker without crashes.
const POLLS_BEYOND_RETURN: u32 = 14;

/// Retried, because a broker may still be connecting or deleting its replica.
async fn move_to(admin: &Admin, brokers: [u16; 2]) {
    eventually("an accepted move", async || {
        let moving =
            admin.move_partition("orders", PartitionId::new(0), brokers.map(BrokerId::new));
        moving.force().await.ok()
    })
    .await;
}

pub(super) async fn zones_and_moves(walk: &Walk) {
    let mut lab = Lab::of(3);
    lab.set(1, "node.zone", "eu-a");
    lab.set(2, "node.zone", "eu-a");
    lab.start(&[1, 2, 3]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    let missing = walk.raised(admin, "zone_missing", "broker 3").await;
    lab.set(3, "node.zone", "EU_A");
    lab.restart(3).await;
    missing.ended(admin).await;
    let similar = walk
        .raised(admin, "zone_similar", "zone EU_A (broker 3) and zone eu-a")
        .await;
    lab.set(3, "node.zone", "eu-b");
    lab.restart(3).await;
    similar.ended(admin).await;
    lost_disk(walk, &mut lab, admin).await;
    let history = admin.history("broker/3").await.unwrap();
    let changes: Vec<_> = history.iter().map(|entry| &entry.detail).collect();
    assert_eq!(changes, ["zone EU_A", "zone eu-b instead of EU_A"]);

    let balancing = admin.set_balancing().paused(true);
    balancing.settle(Duration::from_secs(1)).await.unwrap();
    let create = admin.create_topic("orders").partitions(1).replicas(2);
    create.await.unwrap();
    move_to(admin, [1, 2]).await;
    let mut polls = 0;
    status_when(admin, "ten minutes with two replicas in a zone", |status| {
        // Each jump of the clocks interrupts the brokers for a moment.
        polls += 1;
        let is_raised = find(status, "zone_violation").is_some();
        if polls % 10 == 0 && !is_raised {
            lab.skip(VIOLATION_TIME);
        }
        is_raised
    })
    .await;
    let violation = walk
        .raised(admin, "zone_violation", "orders/0 in zone eu-a")
        .await;

    lab.machine(3).fills_up = true;
    move_to(admin, [1, 3]).await;
    let paused = walk.raised(admin, "copy_paused", "broker 3").await;
    let stalled = walk.raised(admin, "move_stalled", "orders/0").await;
    lab.machine(3).fills_up = false;
    lab.machine(3).used_percent = 0;
    for alarm in [paused, stalled, violation] {
        alarm.ended(admin).await;
    }
}

/// Broker 3 starts without its data directory, and then with it.
async fn lost_disk(walk: &Walk, lab: &mut Lab, admin: &Admin) {
    let (data, kept) = (lab.files.data_dir(3), lab.files.dir.path().join("kept"));
    lab.stop(3).await;
    fs::rename(&data, &kept).unwrap();
    lab.begin(3);
    let refused = walk.raised(admin, "peer_refused", "broker 3").await;
    let stalled = walk.raised(admin, "replica_stalled", "broker 3").await;
    lab.kill(3).await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&kept, &data).unwrap();
    lab.start(&[3]).await;
    refused.ended(admin).await;
    stalled.ended(admin).await;
}

/// A second broker joins from far away and with other identity rules, and later keeps crashing.
pub(super) async fn new_broker(walk: &Walk) {
    let mut lab = Lab::of(2);
    lab.peers.truncate(1);
    lab.start(&[1]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    topic::create(&client, 1).await;
    let link = Nat::start(lab.sockets_of(2).peer).await;
    link.set_delay(DELAY);
    let address = link.address().to_string();
    lab.set(2, "listeners.advertise_peer", &address);
    lab.options(2).config_end = usual_names(&lab.files);
    let second = BrokerId::new(2);
    admin
        .add_broker(second, "broker-2", &address)
        .await
        .unwrap();
    lab.start(&[2]).await;

    let slow = walk.raised(admin, "slow_link", "to broker 2").await;
    link.set_delay(Duration::ZERO);
    slow.ended(admin).await;

    let few = walk.raised(admin, "few_replicas", "topic orders").await;
    admin.alter_topic("orders").replicas(2).await.unwrap();
    few.ended(admin).await;

    let different = walk.raised(admin, "identity_differs", "broker 2: ").await;
    lab.options(2).config_end.clear();
    lab.restart(2).await;
    different.ended(admin).await;

    eventually("an accepted transfer", async || {
        admin
            .transfer("orders", PartitionId::new(0), second)
            .await
            .ok()
    })
    .await;
    crash_loop(walk, &mut lab, admin).await;
}

/// Broker 2 is the preferred leader of the only partition.
async fn crash_loop(walk: &Walk, lab: &mut Lab, admin: &Admin) {
    lab.restart(2).await;
    for _ in 0..3 {
        lab.kill(2).await;
        lab.start(&[2]).await;
    }
    let waiting = walk.raised(admin, "crash_loop", "broker 2").await;
    // The planned restarts are not among them.
    assert!(waiting.text.contains("crashed 3 times"), "{}", waiting.text);
    let transfer = admin.transfer("orders", PartitionId::new(0), BrokerId::new(2));
    let detail = transfer.await.unwrap().detail;
    assert!(detail.contains("leads only after its wait"), "{detail}");
    let mut polls = 0;
    let keeps_waiting = |status: &ClusterStatus| {
        polls += u32::from(status.brokers[0].leaders == 1 && find(status, "crash_loop").is_some());
        polls == POLLS_BEYOND_RETURN
    };
    status_when(admin, "broker 1 keeps the leadership", keeps_waiting).await;
    waiting.ended(admin).await;
    status_when(admin, "broker 2 leads again", |status| {
        status.brokers[1].leaders == 1
    })
    .await;
}
