//! No replica is given up before the device has proved a better one, and a mark of damage ends with
//! its fault.

use std::fs;
use std::path::PathBuf;

use quorate::admin::{Admin, ClusterHealth};
use quorate::{BrokerId, Client, PartitionId};
use quorate_tests::{eventually, flip, topic};
use rustix::io::Errno;

use crate::alarms::disk::{
    RECORDS, assert_no_election, assert_subscriber_gets, cluster, disk, fill, is_quarantined,
    prefer, segment, view_when,
};
use crate::alarms::faulty_disk::{Hanging, SECTOR_AT};
use crate::alarms::find;
use crate::alarms::lab::Lab;

const ALL: [u16; 3] = [1, 2, 3];

/// Waits for the alarms of all replicas, and checks that the partition still works.
async fn assert_all_are_marked_and_kept(lab: &Lab, client: &Client) {
    let admin = &client.admin();
    view_when(admin, "three damaged replicas", |view| {
        let alarms = view.status.alarms.iter();
        let damaged = alarms.filter(|alarm| alarm.code.as_str() == "replica_damaged");
        damaged.count() == ALL.len() && view.is_in_sync(3)
    })
    .await;
    topic::publish(client, 0, RECORDS..RECORDS + 1, 0).await;
    assert!(!ALL.iter().any(|id| is_quarantined(lab, *id)));
}

async fn assert_health_returns(client: &Client) {
    view_when(&client.admin(), "a healthy cluster", |view| {
        view.status.health == ClusterHealth::Ok
    })
    .await;
    assert_subscriber_gets(client, RECORDS + 1).await;
}

/// The read waits while the replicas are marked.
async fn read_until_all_are_marked(lab: &Lab, client: &Client) {
    let read = async {
        drop(client.read("orders").partition(0).offsets(0..).await);
        std::future::pending().await
    };
    tokio::select! {
        () = read => {}
        () = assert_all_are_marked_and_kept(lab, client) => {}
    }
}

#[quorate_tests::test]
async fn health_returns_when_read_errors_of_all_replicas_end() {
    let (lab, client) = cluster(&ALL, &[]).await;
    fill(&client).await;
    for id in ALL {
        disk(&lab, id).fail_reads(&segment(&lab, id, 0).await, Errno::IO);
    }
    read_until_all_are_marked(&lab, &client).await;
    for id in ALL {
        disk(&lab, id).mend_reads();
    }
    assert_health_returns(&client).await;
}

#[quorate_tests::test]
async fn alarm_outlasts_a_restart_and_ends_with_the_damage() {
    let (mut lab, client) = cluster(&ALL, &[]).await;
    fill(&client).await;
    let mut intact = Vec::new();
    for id in ALL {
        let file = segment(&lab, id, 0).await;
        intact.push((fs::read(&file).unwrap(), file.clone()));
        flip(&file, SECTOR_AT);
    }
    read_until_all_are_marked(&lab, &client).await;
    let schedule = lab.files.data_dir(1).join("scrubbed");
    let is_saved = || fs::read_to_string(&schedule).is_ok_and(|text| text.contains("damaged"));
    eventually("the saved mark", async || is_saved().then_some(())).await;

    lab.restart(1).await;
    view_when(&client.admin(), "the alarm, before any read", |view| {
        let mut alarms = view.status.alarms.iter();
        alarms.any(|alarm| alarm.text.as_str().contains("before the broker restarted"))
    })
    .await;

    for (content, file) in intact {
        fs::write(file, content).unwrap();
    }
    assert_health_returns(&client).await;
    eventually("the end of the mark", async || (!is_saved()).then_some(())).await;
}

/// No client reads the deleted files of brokers 2 and 3: the proofs find them.
#[quorate_tests::test]
async fn replicas_with_different_damage_are_all_kept() {
    let (mut lab, client) = cluster(&ALL, &[]).await;
    fill(&client).await;
    let flipped = segment(&lab, 1, 0).await;
    let deleted = [segment(&lab, 2, 7).await, segment(&lab, 3, 12).await];
    let contents = deleted.each_ref().map(|file| fs::read(file).unwrap());
    let intact = fs::read(&flipped).unwrap();
    for file in &deleted {
        fs::remove_file(file).unwrap();
    }
    flip(&flipped, SECTOR_AT);
    lab.restart(1).await;
    assert_all_are_marked_and_kept(&lab, &client).await;
    // Each record has two intact copies, and the leadership moves only while a reader needs that.
    assert_subscriber_gets(&client, RECORDS + 1).await;
    assert_no_election(&client.admin()).await;
    fs::write(&flipped, intact).unwrap();
    for (file, content) in deleted.iter().zip(contents) {
        fs::write(file, content).unwrap();
    }
    assert_health_returns(&client).await;
}

/// Three brokers, of which the first has the only replica.
async fn only_replica() -> (Lab, Client) {
    let mut lab = Lab::of(3);
    for id in ALL {
        lab.set(id, "storage.dedup_table_ids", "16");
    }
    lab.start(&ALL).await;
    let client = lab.client().await;
    let admin = &client.admin();
    admin.set_balancing().paused(true).await.unwrap();
    let create = admin.create_topic("orders").partitions(1).replicas(1);
    create.await.unwrap();
    prefer(admin, &[1]).await;
    (lab, client)
}

async fn move_to_second(admin: &Admin) {
    let moving = admin.move_partition("orders", PartitionId::new(0), [BrokerId::new(2)]);
    moving.force().await.unwrap();
}

async fn await_move(admin: &Admin) {
    view_when(admin, "the end of the move", |view| {
        view.partition.replicas == [BrokerId::new(2)] && view.is_in_sync(1)
    })
    .await;
}

fn table_of_ids(lab: &Lab, id: u16) -> Option<PathBuf> {
    let dirs = fs::read_dir(lab.files.data_dir(id).join("g")).unwrap();
    let files = dirs.flat_map(|dir| fs::read_dir(dir.unwrap().path()).into_iter().flatten());
    let mut paths = files.map(|file| file.unwrap().path());
    paths.find(|path| path.extension() == Some("ids".as_ref()))
}

#[quorate_tests::test]
async fn move_waits_for_a_hung_check_and_rejects_a_deleted_table() {
    let (lab, client) = only_replica().await;
    let admin = &client.admin();
    topic::publish(&client, 0, 0..20, 10_000).await;
    topic::publish(&client, 0, 20..21, 0).await;
    let source = eventually("a table of ids", async || table_of_ids(&lab, 1)).await;
    // A lack of descriptors is no damage, but the copy cannot pass its check.
    let group = source.parent().unwrap().file_name().unwrap();
    let copy = lab.files.data_dir(2).join("g").join(group);
    eventually("no earlier replica", async || {
        (!copy.exists()).then_some(())
    })
    .await;
    disk(&lab, 2).fail_reads(&copy.join(format!("{:020}.seg", 2)), Errno::MFILE);
    move_to_second(admin).await;
    let table = eventually("the table of the copy", async || table_of_ids(&lab, 2)).await;
    fs::remove_file(table).unwrap();

    let hang = disk(&lab, 2).hang(Hanging::Reads);
    view_when(admin, "the alarm of the target", |view| {
        find(&view.status, "disk_stalled").is_some()
    })
    .await;
    disk(&lab, 2).mend_reads();
    assert_no_election(admin).await;
    topic::publish(&client, 0, 21..22, 0).await;
    assert!(source.exists());
    drop(hang);

    await_move(admin).await;
    assert!(is_quarantined(&lab, 2));
    let again = topic::publish(&client, 0, 0..20, 10_000).await;
    assert!(again.iter().all(|receipt| receipt.duplicate));
}

/// `QUORATE_FULL_SIZE=1` moves 2 GB.
#[quorate_tests::test]
async fn large_copy_passes_its_check_without_a_rebuild() {
    let is_full = std::env::var_os("QUORATE_FULL_SIZE").is_some();
    let records = if is_full { 4_000 } else { 10 };
    let (lab, client) = only_replica().await;
    for first in (0..records).step_by(10) {
        topic::publish(&client, 0, first..first + 10, 500_000).await;
    }
    move_to_second(&client.admin()).await;
    await_move(&client.admin()).await;
    assert!(!is_quarantined(&lab, 2));
    assert_subscriber_gets(&client, records).await;
}
