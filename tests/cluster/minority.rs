//! One broker's disk fails: flush errors, no space, damaged files. The majority continues.

use std::fs;
use std::fs::DirEntry;
use std::time::Duration;

use quorate::{BrokerId, PartitionId, Start};
use quorate_tests::{
    ClusterPlan, LogDir, SmallDisk, SyncFault, Traffic, could_not_run, eventually, flip, read_all,
    topic,
};

const RECEIPTS: usize = 200;
/// `EX_IOERR`: the storage has failed.
const STORAGE_FAILED: Option<i32> = Some(74);

/// A flush fails on broker 1 while it leads partition 0, or while it is a follower.
async fn fail_flush(name: &str, leads: bool) {
    let plan = ClusterPlan::of(3);
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run(name, &why),
    };
    let mut brokers = fault.install_on(plan, 1).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;
    let target = BrokerId::new(if leads { 1 } else { 2 });
    let partition = PartitionId::new(0);
    let admin = traffic.client.admin();
    admin.transfer("orders", partition, target).await.unwrap();
    eventually("the broker has its role", async || {
        let leader = brokers.leader(&traffic.client, "orders", 0).await;
        (leader == target.get()).then_some(())
    })
    .await;
    fault.activate();
    assert_eq!(brokers.wait_for_exit(1).await, STORAGE_FAILED);
    let log = brokers.stderr(1);
    assert!(log.contains(".seg") || log.contains("state"), "{log}");
    traffic.progress(RECEIPTS).await;
    fault.deactivate();
    brokers.restart(1).await;
    let verdict = traffic.check(&mut brokers, name).await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test]
async fn leader_exits_and_is_replaced_when_a_flush_fails() {
    fail_flush("leader_exits_and_is_replaced_when_a_flush_fails", true).await;
}

#[quorate_tests::test]
async fn follower_exits_without_delaying_others_when_a_flush_fails() {
    fail_flush(
        "follower_exits_without_delaying_others_when_a_flush_fails",
        false,
    )
    .await;
}

/// The followers' disks suffice for an ack, and readers are served from the leader's.
#[quorate_tests::test]
async fn new_subscription_waits_for_what_the_leader_has_not_flushed() {
    let name = "new_subscription_waits_for_what_the_leader_has_not_flushed";
    let plan = ClusterPlan::of(3);
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run(name, &why),
    };
    let brokers = fault.install_on(plan, 1).start().await;
    let client = brokers.client_at(2, &[]).await;
    topic::create(&client, 1).await;
    brokers.wait_in_sync(&client, "orders").await;
    let admin = client.admin();
    let partition = PartitionId::new(0);
    admin
        .transfer("orders", partition, BrokerId::new(1))
        .await
        .unwrap();
    eventually("broker 1 leads", async || {
        (brokers.leader(&client, "orders", 0).await == 1).then_some(())
    })
    .await;
    client.publish("orders", "first").await.unwrap();
    fault.hold();
    client.publish("orders", "second").await.unwrap();
    let read = async {
        let subscribe = client.subscribe("orders").from(Start::Earliest);
        let mut subscription = subscribe.await.unwrap();
        let caught_up = subscription.caught_up();
        let mut texts = Vec::new();
        let records = async {
            while let Some(record) = subscription.next().await {
                texts.push(record.unwrap().text().unwrap().to_owned());
            }
        };
        tokio::select! {
            biased;
            () = records => {}
            () = caught_up => {}
        }
        texts
    };
    let mut read = std::pin::pin!(read);
    // Long enough for a subscription that does not wait.
    let early = tokio::time::timeout(Duration::from_millis(500), &mut read).await;
    fault.deactivate();
    let texts = match early {
        Ok(texts) => texts,
        Err(_) => read.await,
    };
    assert_eq!(texts, ["first", "second"]);
}

#[quorate_tests::test]
async fn publishing_continues_when_the_disk_of_one_broker_is_full() {
    let name = "publishing_continues_when_the_disk_of_one_broker_is_full";
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => return could_not_run(name, &why),
    };
    let plan = ClusterPlan::of(3)
        .with("storage.segment_bytes", "1MiB")
        .with_data(2, disk.path().join("data"));
    let mut brokers = plan.start().await;
    let settings = [("topic.retention_bytes", "32MiB")];
    let traffic = Traffic::start_with(&brokers, &settings).await;
    traffic.progress(RECEIPTS).await;
    disk.fill();
    traffic.progress(RECEIPTS).await;
    disk.empty();
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, name).await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
    drop(brokers);
}

/// Damage to a replica of a stopped broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    /// A flipped bit in a sealed segment.
    Sealed,
    /// A flipped bit in the active segment.
    Newest,
    /// The oldest segment is missing.
    WithoutOldest,
    /// The newest segment is missing.
    WithoutNewest,
}

async fn damage(damage: Damage) {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..100, 50_000).await;
    brokers.wait_caught_up(&client, "orders").await;
    let victim = 2;
    assert_eq!(brokers.terminate(victim).await, Some(0));
    let early = topic::text(30);
    let late = topic::text(99);
    let dir = LogDir::holding(&brokers.data_dir(victim), early.as_bytes());
    let place = |text: &str| dir.place_of(text.as_bytes()).unwrap();
    let segments = dir.segments();
    // The path that the broker must log.
    let segment = match damage {
        Damage::Sealed | Damage::Newest => {
            let (segment, at) = place(if damage == Damage::Sealed {
                &early
            } else {
                &late
            });
            assert_eq!(segment == dir.newest(), damage == Damage::Newest);
            flip(&segment, at + 20_000);
            segment
        }
        Damage::WithoutOldest => {
            fs::remove_file(&segments[0]).unwrap();
            segments[0].parent().unwrap().to_owned()
        }
        Damage::WithoutNewest => {
            fs::remove_file(dir.newest()).unwrap();
            segments[segments.len() - 1].clone()
        }
    };
    brokers.restart(victim).await;
    // If it became leader, the broker would have to serve the damaged records.
    let partition = PartitionId::new(0);
    let target = BrokerId::new(victim);
    let options = [("client.request_timeout_ms", "5000")];
    let impatient = brokers.client_with(&options).await;
    let transfer = impatient.admin().transfer("orders", partition, target);
    let _ = transfer.await;
    let log = eventually("all records can be read", async || {
        let log = read_all(&client, "orders", 0).await.ok()?;
        (log.len() == 100).then_some(log)
    })
    .await;
    let offsets: Vec<_> = log.iter().map(|seen| seen.position.offset).collect();
    assert_eq!(offsets, topic::offsets(&first));
    let name = segment.display().to_string();
    eventually("the damage is logged", async || {
        brokers.stderr(victim).contains(&name).then_some(())
    })
    .await;
    eventually("the replica is rebuilt", async || {
        let aside = |entry: &DirEntry| entry.file_name().to_string_lossy().contains("damaged");
        let groups = fs::read_dir(brokers.data_dir(victim).join("g")).unwrap();
        let set_aside = groups.flatten().any(|entry| aside(&entry));
        let holds = |text: &str| dir.place_of(text.as_bytes()).is_some();
        (set_aside && holds(&early) && holds(&late)).then_some(())
    })
    .await;
    brokers.wait_caught_up(&client, "orders").await;
    let comparison = brokers.compare().await;
    println!("damaged replica: {comparison}");
    comparison.assert_same();
}

#[quorate_tests::test]
async fn replica_is_rebuilt_when_a_sealed_segment_is_damaged() {
    damage(Damage::Sealed).await;
}

#[quorate_tests::test]
async fn replica_is_rebuilt_when_the_newest_segment_is_damaged() {
    damage(Damage::Newest).await;
}

#[quorate_tests::test]
async fn replica_is_rebuilt_when_its_oldest_segment_is_missing() {
    damage(Damage::WithoutOldest).await;
}

#[quorate_tests::test]
async fn replica_is_rebuilt_when_its_newest_segment_is_missing() {
    damage(Damage::WithoutNewest).await;
}
