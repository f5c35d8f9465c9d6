//! A backup says what it lacks, keeps the last copy of it, and recovers from trouble with its store.

use std::fs;

use quorate_tests::{SmallDisk, could_not_run};
use tokio::io::{AsyncBufReadExt, BufReader};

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
