//! What a restore refuses, what it reports as missing, and what goes on after it.

use std::time::Duration;

use quorate::copy::CopyMark;
use quorate_tests::{copy_dir, now};
use serde_json::json;

use crate::estate::{Cluster, Estate, FILLER};

/// Whether each copy has been marked as complete, in the order of their names.
async fn marked(cluster: &Cluster) -> Vec<bool> {
    let listed = cluster.client.copies().list_with_marks().await.unwrap();
    let marks = listed.marks;
    let copies = listed.copies.iter();
    copies.map(|copy| marks.contains_key(&copy.id)).collect()
}

#[quorate_tests::test]
async fn stale_compacted_copy_is_not_continued() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    let setup = [
        "topic create users --storage compacted",
        "pub users secret --key ann",
        "pub users kept --key bob",
    ];
    estate.must(&prod, &setup).await;
    let mirror = format!("mirror --from {} --to {} --once", prod.name, standby.name);
    estate.run(&mirror).await.says(0, "");
    let users = || prod.client.admin().alter_topic("users");
    let tombstone = prod.set_user("ann", None).await;
    let brief = users().retention_time(Duration::from_millis(1));
    brief.await.unwrap();
    prod.compact_away(tombstone).await;
    let long = users().retention_time(Duration::from_secs(86_400));
    long.await.unwrap();
    estate.must(&prod, &["backup create b"]).await;
    // The first attempt must not write what hides the gap from the second.
    let mut delete = String::new();
    for _ in 0..2 {
        let refused = estate.on(&standby, "backup restore b").await;
        refused.says(1, "keys that were deleted could return");
        delete = refused.suggested("quorate topic delete");
    }
    // The selected context is that of the source.
    estate.run(&delete).await.says(0, "");

    // A copy that was made from the backup is continued, also past a gap.
    estate
        .must(&standby, &["backup restore b --read-only"])
        .await;
    let replaced = prod.set_user(FILLER, Some("replaced")).await;
    prod.compact_away(replaced).await;
    estate.must(&prod, &["backup create b"]).await;
    estate.must(&standby, &["backup restore b"]).await;
    let users = standby.users().await;
    assert_eq!(users, [("bob".to_owned(), "kept".to_owned())].into());
}

#[quorate_tests::test]
async fn restore_checks_limits_and_names_what_it_lacks() {
    let estate = Estate::new();
    let large = [
        ("limits.record_bytes_max", "2MiB"),
        ("limits.batch_bytes_max", "2MiB"),
    ];
    let (prod, new) = (estate.cluster_with(&large).await, estate.cluster().await);
    let setup = [
        "topic create large --set topic.record_bytes_max=2MiB",
        "topic create urgent",
        "topic create other",
        "pub urgent first",
        "backup create b",
        "topic delete large --yes",
        "acl allow client/shop all urgent",
        "backup create b",
        "pub urgent second",
        "acl deny admin/* all other",
    ];
    estate.must(&prod, &setup).await;
    estate.on(&prod, "backup create b").await.says(3, "other");
    for option in ["--dry-run", ""] {
        let line = format!("backup restore b --point 1 {option}");
        let refused = estate.on(&new, &line).await;
        refused.says(1, "does not accept the topic large: ");
        refused.says(1, "limits.record_bytes_max");
    }
    assert!(new.client.admin().topics().await.unwrap().is_empty());
    let hidden = estate.on(&new, "backup restore b --dry-run").await;
    hidden.says(3, "other is hidden by an access rule");
    let late = quorate_json::timestamp(now() + Duration::from_secs(3600));
    let line = format!("backup restore b --topics urgent --until {late} --dry-run");
    estate
        .on(&new, &line)
        .await
        .says(3, "seconds before that time");

    let urgent = ["backup restore b --point 2 --topics urgent"];
    estate.must(&new, &urgent).await;
    assert_eq!(marked(&new).await, [true]);
    let rest = "backup restore b --point 2";
    estate.on(&new, rest).await.says(1, "--skip-existing");
    let line = format!("{rest} --skip-existing --json");
    let restored = estate.on(&new, &line).await.object(0);
    assert_eq!(restored["skipped"], json!(["urgent"]));
    assert_eq!(restored["topics"][0]["topic"], "other");
    assert_eq!(restored["rules_replaced"], true);
    let line = "backup restore b --topics urgent --skip-existing";
    estate
        .on(&new, line)
        .await
        .says(3, "urgent is left as it is");
}

#[quorate_tests::test]
async fn dead_letters_are_not_moved_again_after_restores() {
    let estate = Estate::new();
    let mut cluster = estate.cluster().await;
    let setup = [
        "topic create jobs --dedup-window 1ms",
        "topic create failed",
        "group create pay order=none dead_letter=failed",
        "pub jobs first",
    ];
    estate.must(&cluster, &setup).await;
    let reject = async |cluster: &Cluster| {
        let member = cluster.client.group("pay").topics(["jobs"]);
        let mut member = member.await.unwrap();
        member.next().await.unwrap().unwrap().reject("it fails");
        member.commit().await.unwrap();
        member.leave().await;
    };
    reject(&cluster).await;
    let redrive = |cluster: &Cluster| cluster.client.admin().redrive_dead_letters("pay");
    assert_eq!(redrive(&cluster).await.unwrap(), 1);
    for backup in ["one", "two"] {
        let (create, restore) = (
            format!("backup create {backup}"),
            format!("backup restore {backup}"),
        );
        estate.must(&cluster, &[&create]).await;
        cluster.stop().await;
        cluster = estate.cluster().await;
        estate.must(&cluster, &[&restore]).await;
        assert_eq!(redrive(&cluster).dry_run().await.unwrap(), 0);
    }
    reject(&cluster).await;
    assert_eq!(redrive(&cluster).dry_run().await.unwrap(), 1);
    assert_eq!(redrive(&cluster).await.unwrap(), 1);
    assert_eq!(cluster.values("jobs").await.len(), 3);
}

#[quorate_tests::test]
async fn backup_of_a_standby_has_the_time_of_its_mirror() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    estate
        .must(&prod, &["topic create orders", "pub orders first"])
        .await;
    let mirror = format!(
        "mirror --from {} --to {} --once --json",
        prod.name, standby.name
    );
    let began = estate.run(&mirror).await.object(0)["began"].clone();
    let point = estate
        .on(&standby, "backup create b --json")
        .await
        .object(0);
    assert_eq!(point["copies_complete_until"], began);
    let line = "backup restore b --topics orders --as again --dry-run --json";
    let restored = estate.on(&prod, line).await.object(0);
    assert_eq!(restored["topics"][0]["partitions"][0]["time"], began);

    let copies = standby.client.copies();
    let id = copies.list().await.unwrap()[0].id;
    let source = prod.client.admin().cluster().await.unwrap().id;
    let topic = copies.topics().await.unwrap().remove(0);
    let unfinished = copies.create("unfinished", &topic).await.unwrap().id;
    let never = estate.on(&standby, "backup create b").await;
    never.says(3, "unfinished is a read-only copy that never was complete");
    copies
        .mark(&[id, unfinished], CopyMark::new(1, source))
        .await
        .unwrap();
    estate.must(&standby, &["backup create b"]).await;
    let stale = estate.run("backup verify b --max-age 1h").await;
    stale.says(1, "was last complete");
}

#[quorate_tests::test]
async fn source_on_an_older_disk_is_copied_anew() {
    let estate = Estate::new();
    let prod = estate.cluster().await;
    estate
        .must(&prod, &["topic create orders", "pub orders first"])
        .await;
    let data = estate.path(&prod.stop().await);
    for (disk, value) in [("one", "lost"), ("two", "kept")] {
        let disk = estate.path(disk);
        copy_dir(&data, &disk);
        let prod = estate
            .cluster_with(&[("node.data_dir", disk.to_str().unwrap())])
            .await;
        estate.must(&prod, &[&format!("pub orders {value}")]).await;
        if value == "lost" {
            estate
                .must(&prod, &["cert revoke client/eve --ban", "backup create b"])
                .await;
        } else {
            let created = estate.on(&prod, "backup create b").await;
            created.says(0, "client/eve is banned in the last point");
            estate
                .must(&prod, &["backup restore b --topics orders --as again"])
                .await;
            assert_eq!(prod.values("again").await, ["first", "kept"]);
        }
        prod.stop().await;
    }
}

#[quorate_tests::test]
async fn retention_deletes_restored_records_only_after_a_yes() {
    let estate = Estate::new();
    let (prod, target) = (estate.cluster().await, estate.cluster().await);
    let setup = ["topic create orders", "pub orders old", "backup create b"];
    estate.must(&prod, &setup).await;
    let brief = "topic set orders --retention-time 1ms --yes";
    estate
        .must(&target, &["backup restore b --read-only", brief])
        .await;

    let restored = estate.on(&target, "backup restore b").await;
    restored.says(3, "--yes confirms that");
    let promoted = estate.on(&target, "topic promote orders").await;
    promoted.says(1, "--yes confirms it");
    estate.on(&target, "read orders").await.says(0, "old");

    let confirmed = estate.on(&target, "backup restore b --yes --json").await;
    assert_eq!(confirmed.object(0)["read_only"], false);
}
