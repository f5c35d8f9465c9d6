//! A backup says what it lacks, keeps the last copy of it, and recovers from trouble with its
//! store.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Message, Storage};
use quorate_broker::Environment;
use quorate_copy::{BackupJob, CopyProgress, SourceCluster, Store};
use quorate_tests::{InProcess, PATIENCE, SmallDisk, could_not_run};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::estate::Ahead;
use crate::site::{Site, assert_same, files, line_with};

#[quorate_tests::test]
async fn hidden_or_mistyped_topic_is_named_and_keeps_its_copy() {
    let site = Site::start(1).await;
    for topic in ["orders", "payroll"] {
        site.json(0, &format!("topic create {topic}")).await;
        site.publish(topic, 1, 0..10).await;
    }
    let dest = site.path("backup");
    let create = format!("backup create {dest} --keep 0s");
    site.json(0, &create).await;
    site.json(0, "acl deny admin/* all payroll").await;
    let hidden = site.run(&create).await;
    hidden.says(3, "payroll is hidden by an access rule");
    hidden.says(3, "point 1 and the later ones stay");
    site.run(&format!("backup verify {dest}"))
        .await
        .says(3, "payroll is hidden");
    site.json(0, &format!("backup create {dest} --topics orders"))
        .await;
    let before = files(&dest);
    let pruned = site
        .json(3, &format!("backup prune {dest} --keep 0s"))
        .await;
    assert_eq!((&pruned["oldest_point"], files(&dest)), (&1.into(), before));
    site.json(
        0,
        &format!("backup restore {dest} --point 1 --topics payroll --as salaries"),
    )
    .await;
    assert_eq!(site.records("salaries").await.len(), 10);

    let partly = site.path("partly");
    site.run(&format!("backup create {partly} --topics orders,gone"))
        .await
        .says(3, "no topic matches gone");
    site.run(&format!("backup verify {partly}"))
        .await
        .says(3, "1 topic,");

    let mut follower = site
        .command(&format!(
            "backup create {dest} --follow --topics orders,salarys"
        ))
        .spawn()
        .unwrap();
    line_with(
        &mut BufReader::new(follower.stdout.take().unwrap()).lines(),
        "no topic matches salarys",
    )
    .await;
}

#[quorate_tests::test]
async fn follower_waits_for_its_store_and_repairs_a_lost_one() {
    let site = Site::start(1).await;
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..10).await;
    let (mount, dest) = (site.path("mount"), site.path("mount/backup"));
    fs::write(&mount, "no directory").unwrap();
    let mut follower = site
        .command(&format!("backup create {dest} --follow --every 100ms"))
        .spawn()
        .unwrap();
    let mut points = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut warnings = BufReader::new(follower.stderr.take().unwrap()).lines();
    line_with(&mut warnings, "cannot start yet").await;
    fs::remove_file(&mount).unwrap();
    line_with(&mut points, "point 1,").await;

    fs::rename(&mount, site.path("unmounted")).unwrap();
    site.publish("orders", 1, 10..11).await;
    line_with(&mut warnings, "copying the topic orders anew").await;
    line_with(&mut points, "point 2,").await;
    site.json(0, &format!("backup verify {dest}")).await;
    site.run(&format!("backup create {dest}"))
        .await
        .says(1, "another process writes");
    site.json(
        0,
        &format!("backup restore {dest} --topics orders --as again"),
    )
    .await;
    assert_same(&site.records("again").await, &site.records("orders").await);
}

#[quorate_tests::test]
async fn full_store_is_freed_by_keep() {
    let disk = match SmallDisk::mount(8) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("a backup on a full disk", &why),
    };
    let site = Site::start(1).await;
    let create = format!("backup create {}", disk.path().join("backup").display());
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..2000).await;
    site.json(0, &create).await;
    site.json(0, "topic delete-records orders --before latest -y")
        .await;
    site.json(0, &create).await;
    site.publish("orders", 1, 2000..2010).await;
    disk.fill();
    site.run(&create).await.says(1, "No space left");
    site.run(&format!("{create} --keep 0s"))
        .await
        .says(0, "--keep deleted 1 point");
    site.json(0, &create.replace("create", "verify")).await;
}

const AHEAD_US: u64 = 2 * 3_600_000_000;

async fn open_job(client: &Client, broker: &InProcess, progress: &CopyProgress) -> BackupJob {
    let source = SourceCluster::new(client, None, None, progress.clone());
    let store = Store::directory(broker.files.dir.path().join("backup"));
    let job = BackupJob::open(source, store).await.unwrap();
    job.with_keep(Some(Duration::from_secs(3600)))
}

#[quorate_tests::test]
async fn times_follow_the_cluster_and_keep_both_clocks() {
    let (settings, progress) = (InProcess::single("prod"), CopyProgress::default());
    let broker = settings.start().await;
    let client = settings.builder(broker.client_address()).await.unwrap();
    client
        .admin()
        .create_topic("prices")
        .storage(Storage::Compacted)
        .await
        .unwrap();
    let producer = client.producer("prices").await.unwrap();
    producer
        .send(Message::new("1").key("tea"))
        .await
        .unwrap()
        .await
        .unwrap();
    let mut job = open_job(&client, &settings, &progress).await;
    job.round(false).await.unwrap();
    let before = job.round(false).await.unwrap().unwrap();
    job.close().await.unwrap();
    broker.shut_down(PATIENCE).await.unwrap();

    let mut environment: Environment = settings.environment();
    environment.clock = Arc::new(Ahead(environment.clock, AHEAD_US));
    let broker = settings.start_in(environment).await;
    let client = settings.builder(broker.client_address()).await.unwrap();
    let mut job = open_job(&client, &settings, &progress).await;
    let after = job.round(false).await.unwrap().unwrap();
    assert!(after.time_us > before.finished_us + AHEAD_US);
    assert!(progress.get().complete_until_us.unwrap() <= quorate_copy::clock::now_us());
    let chains = [&before, &after].map(|point| point.topics[0].files.chain);
    assert_eq!(chains, [0, 1], "the values of deleted keys can expire");
    assert_eq!(job.expire(Duration::from_secs(3600)).await.unwrap(), 0);
    assert_eq!(job.expire(Duration::ZERO).await.unwrap(), 2);
}

#[quorate_tests::test]
async fn damage_that_merging_finds_is_repaired_in_the_same_run() {
    let site = Site::start(1).await;
    site.json(0, "topic create orders").await;
    let dest = site.path("backup");
    let source = SourceCluster::new(&site.client, None, None, CopyProgress::default());
    let mut job = BackupJob::open(source, Store::directory(&dest))
        .await
        .unwrap();
    for number in 0..16 {
        site.publish("orders", 1, number..number + 1).await;
        job.round(false).await.unwrap();
    }
    job.close().await.unwrap();
    quorate_tests::flip(&files(format!("{dest}/topics"))[3], 150);
    site.run(&format!("backup create {dest}"))
        .await
        .says(0, "copying the topic orders anew");
    let verified = site.run(&format!("backup verify {dest}")).await;
    verified.says(1, "the newest point is intact; keep all files");
    site.json(0, &format!("backup prune {dest} --keep 0s"))
        .await;
    site.json(0, &format!("backup verify {dest}")).await;
}

#[quorate_tests::test]
async fn lost_newest_point_and_truncated_file_are_replaced() {
    let site = Site::start(1).await;
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..10).await;
    let dest = site.path("backup");
    let create = format!("backup create {dest}");
    site.json(0, &create).await;
    fs::write(&files(format!("{dest}/topics"))[0], "").unwrap();
    site.run(&create).await.says(0, "is too short");
    fs::write(format!("{dest}/points/000000000002.json"), "torn").unwrap();
    site.run(&create).await.says(0, "copying all topics anew");
    fs::remove_file(format!("{dest}/points/000000000003.json")).unwrap();
    let doubtful = site.run(&format!("{create} --keep 0d")).await;
    doubtful.says(2, "0 does not mean for ever");
    let healed = site.run(&format!("{create} --keep 0s")).await;
    healed.says(0, "--keep deleted");
    assert_eq!(
        site.json(0, &format!("backup verify {dest}")).await["points"],
        1
    );
    site.json(
        0,
        &format!("backup restore {dest} --topics orders --as again"),
    )
    .await;
    assert_same(&site.records("again").await, &site.records("orders").await);
}
