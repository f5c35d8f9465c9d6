//! Removals and moves need disk space, pause without it, and can be cancelled.

use std::fs::File;
use std::time::Duration;

use quorate::admin::Admin;
use quorate::{BrokerId, Client, PartitionId};
use quorate_tests::{Brokers, ClusterPlan, SmallDisk, could_not_run, eventually, kept_offsets};
use rustix::fs::{FallocateFlags, fallocate};

const MIB: u64 = 1 << 20;
const DISK_MIB: u32 = 128;
/// Broker 1 is removed, and broker 4 gets its replica.
const LEAVING: BrokerId = BrokerId::new(1);
const TARGET: BrokerId = BrokerId::new(4);

/// Four brokers that copy slowly. The first three have `orders`, with about 30 MB.
async fn start(plan: ClusterPlan, settings: &[(&str, &str)]) -> (Brokers, Client) {
    let brokers = plan.start().await;
    let client = brokers.client().await;
    let admin = client.admin();
    let balancing = admin.set_balancing().paused(true).rate(MIB);
    balancing.settle(Duration::from_secs(1)).await.unwrap();
    admin.cordon_broker(TARGET).await.unwrap();
    let create = admin.create_topic("orders").partitions(1).replicas(3);
    settings
        .iter()
        .fold(create, |create, (name, value)| create.set(name, value))
        .await
        .unwrap();
    admin.uncordon_broker(TARGET).await.unwrap();
    for _ in 0..36 {
        client.publish("orders", vec![7; 1_000_000]).await.unwrap();
    }
    // An earlier report would make the replica fit where it should not. Retention keeps less.
    let stored = if settings.is_empty() {
        36_000_000
    } else {
        20 * MIB
    };
    eventually("the size is reported", async || {
        let report = admin.balance().await.ok()?;
        (report.brokers[0].bytes > stored).then_some(())
    })
    .await;
    (brokers, client)
}

/// Resizes a file so that the disk has these free bytes.
fn leave_free(disk: &SmallDisk, bytes: u64) {
    let ballast = disk.path().join("rest");
    let file = File::options()
        .create(true)
        .append(true)
        .open(ballast)
        .unwrap();
    let space = rustix::fs::statvfs(disk.path()).unwrap();
    let free = space.f_bavail * space.f_frsize;
    let length = file.metadata().unwrap().len();
    match free.checked_sub(bytes) {
        Some(0) => {}
        // Writing would take seconds on a busy machine, in which a copy uses the space too.
        Some(more) => fallocate(&file, FallocateFlags::empty(), length, more).unwrap(),
        None => file.set_len(length.saturating_sub(bytes - free)).unwrap(),
    }
}

async fn alarm(admin: &Admin, code: &str) -> String {
    eventually(code, async || {
        let alarms = admin.cluster_status().await.ok()?.alarms;
        Some(alarms.into_iter().find(|alarm| alarm.code == code)?.text)
    })
    .await
}

async fn wait_for_replicas(admin: &Admin, topic: &str, brokers: &[u16]) {
    eventually("the replicas are in place", async || {
        let described = admin.topic(topic).await.ok()?;
        let mut ids: Vec<_> = described.partitions[0]
            .replicas
            .iter()
            .map(|id| id.get())
            .collect();
        ids.sort_unstable();
        let is_settled = admin.balance().await.ok()?.moves_total == 0;
        (is_settled && ids == brokers).then_some(())
    })
    .await;
}

/// Broker 4 runs short of space after a removal was accepted.
async fn pause_and_continue(disk: &SmallDisk, client: &Client) {
    let admin = client.admin();
    admin
        .create_topic("other")
        .partitions(1)
        .replicas(1)
        .await
        .unwrap();
    wait_for_replicas(&admin, "other", &[4]).await;
    admin.remove_broker(LEAVING).await.unwrap();
    eventually("the copy has begun", async || {
        let report = admin.balance().await.ok()?;
        (report.moves.first()?.bytes_left < report.brokers[1].bytes).then_some(())
    })
    .await;
    leave_free(disk, 12 * MIB);
    let paused = alarm(&admin, "copy_paused").await;
    admin.set_balancing().rate(None).await.unwrap();
    for advice in [paused, alarm(&admin, "move_stalled").await] {
        assert!(
            advice.contains("`quorate cluster remove 1 --cancel`"),
            "{advice}"
        );
    }
    for topic in ["other", "orders"] {
        client.publish(topic, "accepted").await.unwrap();
    }
    leave_free(disk, 100 * MIB);
    wait_for_replicas(&admin, "orders", &[2, 3, 4]).await;
}

#[quorate_tests::test]
async fn copy_is_refused_or_paused_while_its_target_lacks_space() {
    let disk = match SmallDisk::mount(DISK_MIB) {
        Ok(disk) => disk,
        Err(why) => {
            return could_not_run(
                "copy_is_refused_or_paused_while_its_target_lacks_space",
                &why,
            );
        }
    };
    let (_brokers, client) = start(
        ClusterPlan::of(4).with_data(4, disk.path().join("data")),
        &[],
    )
    .await;
    let admin = client.admin();
    let moving = admin.move_partition("orders", PartitionId::new(0), [2, 3, 4].map(BrokerId::new));
    // The replica fits, but only into the reserve.
    leave_free(&disk, 56 * MIB);
    moving.clone().dry_run().await.unwrap_err();
    moving.clone().force().dry_run().await.unwrap();
    leave_free(&disk, 30 * MIB);
    let (removal, raise) = (
        admin.remove_broker(LEAVING),
        admin.alter_topic("orders").replicas(4),
    );
    for refused in [
        removal.clone().dry_run().await.unwrap_err(),
        removal.await.unwrap_err(),
        moving.force().await.unwrap_err(),
        raise.clone().dry_run().await.unwrap_err(),
        raise.await.unwrap_err(),
    ] {
        assert!(
            refused
                .to_string()
                .contains("broker 4 lacks the disk space"),
            "{refused}"
        );
    }
    leave_free(&disk, 100 * MIB);
    pause_and_continue(&disk, &client).await;
}

#[quorate_tests::test]
async fn snapshot_is_paused_while_its_target_lacks_space() {
    let disk = match SmallDisk::mount(DISK_MIB) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("snapshot_is_paused_while_its_target_lacks_space", &why),
    };
    let plan = ClusterPlan::of(4).with_data(4, disk.path().join("data"));
    // A segment has a quarter of the limit. Without the first one, the 36 MB are still well above
    // the limit, so it is removed.
    let (brokers, client) = start(plan, &[("topic.retention_bytes", "24MiB")]).await;
    eventually("retention removes records", async || {
        (kept_offsets(&client, "orders").await.ok()?[&0].0 > 0).then_some(())
    })
    .await;
    pause_and_continue(&disk, &client).await;
    assert!(brokers.stderr(4).contains("snapshot received"));
}

#[quorate_tests::test]
async fn removal_is_cancelled_under_a_new_metadata_leader() {
    let (mut brokers, client) = start(ClusterPlan::of(4), &[]).await;
    let admin = client.admin();
    assert!(!admin.cancel_removal(LEAVING).await.unwrap().changed);
    admin.remove_broker(LEAVING).await.unwrap();
    eventually("the status and the balancer show the removal", async || {
        let shown = admin.cluster_status().await.ok()?.brokers.into_iter();
        let leaving: Vec<_> = shown.map(|broker| broker.leaving).collect();
        let is_shown = admin.balance().await.ok()?.brokers[0].leaving;
        (is_shown && leaving == [true, false, false, false]).then_some(())
    })
    .await;
    let address = brokers.peer_address(1);
    for advice in [
        admin.undrain_broker(LEAVING).await.unwrap().detail,
        admin
            .add_broker(LEAVING, "broker-1", &address)
            .await
            .unwrap_err()
            .to_string(),
        admin
            .cancel_move("orders", PartitionId::new(0))
            .await
            .unwrap_err()
            .to_string(),
    ] {
        assert!(
            advice.contains("`quorate cluster remove 1 --cancel`"),
            "{advice}"
        );
    }
    let leader = eventually("the metadata has a leader", async || {
        admin.cluster_status().await.ok()?.metadata.leader
    })
    .await;
    assert_eq!(brokers.terminate(leader.get()).await, Some(0));
    brokers.restart(leader.get()).await;
    let planned = eventually("a dry run", async || {
        admin.cancel_removal(LEAVING).dry_run().await.ok()
    })
    .await;
    assert!(planned.changed);
    let cancelled = admin.cancel_removal(LEAVING).await.unwrap();
    assert!(
        cancelled.changed && cancelled.detail.contains("keeps 1 replica"),
        "{cancelled:?}"
    );
    wait_for_replicas(&admin, "orders", &[1, 2, 3]).await;
    admin
        .transfer("orders", PartitionId::new(0), LEAVING)
        .await
        .unwrap();
    eventually("the broker leads again", async || {
        (brokers.leader(&client, "orders", 0).await == 1).then_some(())
    })
    .await;
    let history = admin.history("broker/1").await.unwrap();
    assert_eq!(
        history
            .iter()
            .filter(|entry| entry.action == "cluster.cancel_removal")
            .count(),
        1
    );
    brokers.compare().await.assert_same();
}

#[quorate_tests::test]
async fn drained_broker_gets_no_only_replica() {
    let brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    let admin = client.admin();
    admin.create_topic("shrunk").partitions(3).await.unwrap();
    admin.drain_broker(BrokerId::new(3)).await.unwrap();
    admin
        .create_topic("single")
        .partitions(3)
        .replicas(1)
        .await
        .unwrap();
    admin.alter_topic("single").partitions(6).await.unwrap();
    eventually("the replicas are in sync", async || {
        admin.alter_topic("shrunk").replicas(1).await.ok()
    })
    .await;
    eventually("the drained broker has no replica", async || {
        let report = admin.balance().await.ok()?;
        (report.moves_total == 0 && report.brokers[2].replicas == 0).then_some(())
    })
    .await;
    let moving = admin.move_partition("single", PartitionId::new(0), [BrokerId::new(3)]);
    let refused = moving.force().await.unwrap_err();
    assert!(
        refused.to_string().contains("`quorate cluster undrain 3`"),
        "{refused}"
    );
    let drained = admin
        .drain_broker(BrokerId::new(2))
        .dry_run()
        .await
        .unwrap();
    assert!(drained.detail.contains("the only replica"), "{drained:?}");
}
