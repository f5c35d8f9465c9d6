//! Backups of clusters that lose or change something, and restores that meet an obstacle.

use std::fs;
use std::time::Duration;

use quorate::Start;
use quorate_tests::{ClusterPlan, SmallDisk, could_not_run};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::site::{Site, assert_same, files, line_with};

async fn with_orders(brokers: u16, options: &str) -> (Site, String) {
    let site = Site::start(brokers).await;
    site.json(0, &format!("topic create orders {options}"))
        .await;
    let dest = site.path("backup");
    (site, dest)
}

/// Lets the group `billing` acknowledge this many records.
async fn consume(site: &Site, count: usize) {
    let group = site
        .client
        .group("billing")
        .topics(["orders"])
        .from(Start::Earliest);
    let mut group = group.await.unwrap();
    for _ in 0..count {
        group.next().await.unwrap().unwrap().ack();
    }
    group.commit().await.unwrap();
    group.leave().await;
}

#[quorate_tests::test]
async fn partition_without_a_leader_is_named_as_incomplete() {
    let (mut site, dest) = with_orders(3, "--partitions 3 --replicas 1").await;
    site.publish("orders", 3, 0..30).await;
    consume(&site, 30).await;
    site.json(0, &format!("backup create {dest}")).await;
    site.publish("orders", 3, 30..60).await;
    consume(&site, 30).await;
    let lost = site.brokers.leader(&site.client, "orders", 2).await;
    site.brokers.terminate(lost).await;
    let only_new = site.path("only-new");
    let create =
        |dest: &str| format!("backup create {dest} --keep 0s --set client.request_timeout_ms=2500");
    let (old, new) = (create(&dest), create(&only_new));
    let (old, new) = tokio::join!(site.run(&old), site.run(&new));
    old.says(3, "orders/2 is incomplete");
    new.says(3, "orders/2 is missing");
    assert_eq!(
        site.json(3, &format!("backup verify {dest}")).await["points"],
        2
    );

    let target = Site::start(1).await;
    let restore = "backup restore --topics orders --replicas 1";
    let restored = target.json(3, &format!("{restore} {dest}")).await;
    // The two other partitions have ten new records each, and the positions from before them.
    assert_eq!(restored["topics"][0]["groups"]["billing"]["lag"], 20);
    assert_eq!(target.records("orders").await.len(), 50);
    target
        .run(&format!("{restore} {only_new} --as b"))
        .await
        .says(1, "orders/2 is in no backup");
    let empty = target
        .run(&format!("{restore} {only_new} --as b --allow-empty"))
        .await;
    empty.says(3, "restored empty");
    assert_eq!(target.records("b").await.len(), 40);
    let both = target
        .json(3, &format!("{restore} {only_new} {dest} --as c"))
        .await;
    assert_eq!(both["topics"][0]["partitions"][2]["source"], dest);
    assert_same(&target.records("c").await, &target.records("orders").await);
    let wide = format!("backup restore {dest} --as d --replicas 2");
    target.run(&wide).await.says(1, "--replicas 1");
}

#[quorate_tests::test]
async fn deleted_range_is_listed_and_until_gets_the_earlier_part() {
    let (site, dest) = with_orders(1, "").await;
    let (create, restore) = (
        format!("backup create {dest}"),
        format!("backup restore {dest} --topics orders"),
    );
    site.publish("orders", 1, 0..5).await;
    site.publish("orders", 1, 5..10).await;
    site.json(0, &create).await;
    site.publish("orders", 1, 10..20).await;
    site.publish("orders", 1, 20..30).await;
    site.json(0, &create).await;
    site.publish("orders", 1, 30..50).await;
    site.publish("orders", 1, 50..60).await;
    let all = site.records("orders").await;
    site.client
        .admin()
        .delete_records("orders", Start::Offset(45))
        .await
        .unwrap();
    site.run(&create)
        .await
        .says(3, "offsets 30 to 44 were deleted");
    site.json(0, &format!("backup verify {dest}")).await;
    site.json(0, &format!("{restore} --as newest")).await;
    assert_same(&site.records("newest").await, &all[45..]);
    // Before the first point, between two points, and after the gap.
    for (code, before, count) in [(0, 5, 5), (0, 20, 20), (3, 50, 30)] {
        let until = quorate_json::timestamp(all[before].appended);
        site.json(
            code,
            &format!("{restore} --as until-{before} --until {until}"),
        )
        .await;
        assert_same(
            &site.records(&format!("until-{before}")).await,
            &all[..count],
        );
    }
    let early = format!("{restore} --as early --until 2001-01-01T00:00:00Z");
    site.run(&early).await.says(1, "has no topic orders");
}

#[quorate_tests::test]
async fn changed_deleted_and_recreated_topics_are_followed() {
    let (site, dest) = with_orders(1, "").await;
    let (create, restore) = (
        format!("backup create {dest}"),
        format!("backup restore {dest} --topics orders"),
    );
    site.publish("orders", 1, 0..10).await;
    site.json(0, &create).await;
    let change = site.client.admin().alter_topic("orders").partitions(2);
    change.retention_bytes(1 << 30).await.unwrap();
    site.publish("orders", 2, 10..20).await;
    let old = site.records("orders").await;
    site.json(0, &create).await;
    site.json(0, "topic delete orders").await;
    assert_eq!(site.json(0, &create).await["topics"], json!([]));
    site.run(&restore).await.says(1, "has no topic orders");
    assert_eq!(
        site.json(0, &format!("backup list {dest} --topics orders"))
            .await["point"],
        2
    );
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..3).await;
    site.json(0, &format!("{create} --keep 1h")).await;
    site.json(0, &format!("{restore} --as old --point 2")).await;
    assert_same(&site.records("old").await, &old);
    let settings = site
        .client
        .admin()
        .topic("old")
        .await
        .unwrap()
        .summary
        .settings;
    assert_eq!(settings.retention_bytes, 1 << 30);
    site.json(0, &format!("{create} --keep 0s --topics orders"))
        .await;
    assert_eq!(files(&dest).len(), 3, "the head, a point and a data file");
    site.json(0, &format!("{restore} --as new")).await;
    assert_same(&site.records("new").await, &site.records("orders").await);
    site.run(&format!("{restore} --point 2"))
        .await
        .says(1, "points 5 to 5");
}

#[quorate_tests::test]
async fn topic_with_another_history_is_copied_anew() {
    let (mut site, dest) = with_orders(1, "--storage memory --retention-bytes 16MiB").await;
    site.publish("orders", 1, 0..10).await;
    site.json(0, &format!("backup create {dest}")).await;
    site.brokers.kill(1).await;
    site.brokers.restart(1).await;
    site.client = site.brokers.client().await;
    site.publish("orders", 1, 100..120).await;
    site.run(&format!("backup create {dest}"))
        .await
        .says(0, "copying the topic orders anew");
    site.json(
        0,
        &format!("backup restore {dest} --topics orders --as new"),
    )
    .await;
    assert_same(&site.records("new").await, &site.records("orders").await);
    let restore = format!("backup restore {dest} --topics orders --as mixed");
    site.json(0, &format!("{restore} --point 1 --read-only"))
        .await;
    site.run(&restore).await.says(1, "holds another state");
}

#[quorate_tests::test]
async fn damaged_file_stops_a_restore_and_leaves_it_read_only() {
    let (site, dest) = with_orders(1, "").await;
    for first in [0, 10] {
        site.publish("orders", 1, first..first + 10).await;
        site.json(0, &format!("backup create {dest}")).await;
    }
    let file = files(format!("{dest}/topics")).pop().unwrap();
    let good = fs::read(&file).unwrap();
    quorate_tests::flip(&file, good.len() / 2);
    let verified = site.run(&format!("backup verify {dest}")).await;
    verified.says(1, "/000000000001 is damaged");
    verified.says(1, "last good point 1");
    let restore = format!("backup restore {dest} --topics orders --as again");
    site.run(&restore).await.says(1, "/000000000001 is damaged");
    site.run("pub again early").await.says(1, "QRT-0411");
    fs::write(&file, good).unwrap();
    let short = site
        .client
        .admin()
        .alter_topic("again")
        .retention_time(Duration::from_millis(1));
    assert_eq!(
        site.json(0, &format!("{restore} --read-only")).await["read_only"],
        true
    );
    short.await.unwrap();
    assert_same(&site.records("again").await, &site.records("orders").await);
    site.run(&format!("{restore} --yes"))
        .await
        .says(0, "older than its retention time");
    site.json(0, &format!("backup verify {dest} --max-age 1h"))
        .await;
    site.run(&format!("backup verify {dest} --max-age 1ms"))
        .await
        .says(1, "--max-age is 1ms");
}

#[quorate_tests::test]
async fn restore_continues_when_the_target_has_space_again() {
    let disk = match SmallDisk::mount(64) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("a restore to a full disk", &why),
    };
    let plan = ClusterPlan::of(1).with_data(1, disk.path().join("data"));
    let site = Site::of(plan).await;
    let dest = site.path("backup");
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..10_000).await;
    site.json(0, &format!("backup create {dest}")).await;
    disk.fill();
    let restore = format!("backup restore {dest} --topics orders --as again");
    let full = site
        .run(&format!("{restore} --set client.request_timeout_ms=2000"))
        .await;
    full.says(1, "the same command continues");
    disk.empty();
    site.json(0, &restore).await;
    assert_same(&site.records("again").await, &site.records("orders").await);
}

#[quorate_tests::test]
async fn wrong_arguments_are_refused_with_the_reason() {
    let (site, dest) = with_orders(1, "").await;
    for (code, line, reason) in [
        (2, "create DEST --rate 0", "above 0"),
        (2, "create DEST --follow --every 99ms", "at least 100ms"),
        (2, "create DEST --every 1s", "--follow"),
        (2, "create DEST --keep 30", "with its unit"),
        (2, "create ftp://DEST", "s3://BUCKET/PREFIX"),
        (2, "create s3:/bucket/prod", "s3://BUCKET/PREFIX"),
        (2, "restore DEST DEST --point 1", "one backup"),
        (1, "create DEST --topics oders", "no topic matches oders"),
        (1, "list DEST", "there is no backup"),
        (1, "verify DEST", "there is no backup"),
        (1, "restore DEST", "there is no backup"),
    ] {
        site.run(&format!("backup {}", line.replace("DEST", &dest)))
            .await
            .says(code, reason);
    }
    assert!(files(&dest).is_empty());
}

#[quorate_tests::test]
async fn follower_outlasts_a_cluster_that_is_down() {
    let (mut site, dest) = with_orders(1, "").await;
    let follow =
        format!("backup create {dest} --follow --every 100ms --set client.request_timeout_ms=500");
    let mut follower = site.command(&follow).spawn().unwrap();
    let mut points = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut warnings = BufReader::new(follower.stderr.take().unwrap()).lines();
    line_with(&mut points, "point 1,").await;
    site.run(&format!("backup create {dest}"))
        .await
        .says(1, "another process writes");
    site.brokers.kill(1).await;
    line_with(&mut warnings, "trying again").await;
    site.brokers.restart(1).await;
    site.client = site.brokers.client().await;
    site.publish("orders", 1, 0..1).await;
    while line_with(&mut points, " new").await.ends_with(" 0 B new") {}
    site.json(
        0,
        &format!("backup restore {dest} --topics orders --as again"),
    )
    .await;
    assert_same(&site.records("again").await, &site.records("orders").await);
}
