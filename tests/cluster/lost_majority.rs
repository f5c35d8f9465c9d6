//! `quorate cluster recover`: the data directories that are left become a backup, and that a new
//! cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate::Client;
use quorate_tests::{Brokers, ClusterPlan, LogDir, eventually, flip, overwrite, program, topic};
use serde_json::Value;

use crate::operator::{Operator, Publishers, assert_stored_once, contents, rounds, stored};

const PARTITIONS: u32 = 6;

/// The content of every file in a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

fn recover(brokers: &Brokers, id: u16, into: &str) -> String {
    let data = brokers.data_dir(id);
    format!("cluster recover --data {} --into {into}", data.display())
}

/// A new cluster of one broker, with the context `new`.
async fn new_cluster(operator: &Operator) -> (Brokers, Client) {
    let brokers = ClusterPlan::of(1).start().await;
    operator.add_context("new", &brokers).await;
    let client = brokers.client().await;
    (brokers, client)
}

async fn lose_disks_under_load(count: u16, survivors: &[u16]) {
    let mut old = ClusterPlan::of(count).start().await;
    let client = old.client().await;
    topic::create(&client, PARTITIONS).await;
    old.wait_in_sync(&client, "orders").await;
    let publishers = Publishers::start(&client, PARTITIONS).await;
    publishers.progress(300).await;
    for id in (1..=count).filter(|id| !survivors.contains(id)) {
        old.kill(id).await;
        old.wipe(id);
    }
    old.kill_all().await;
    let mut receipts = publishers.stop().await;

    let operator = Operator::new();
    let mut newest = BTreeMap::new();
    let mut sources = String::new();
    for id in survivors {
        let before = files(&old.data_dir(*id));
        let into = format!(" rescue-{id}");
        let finished = operator.run(&(recover(&old, *id, &into) + " --json")).await;
        assert!(
            files(&old.data_dir(*id)) == before,
            "the directory has changed"
        );
        let result: Value = serde_json::from_str(&finished.stdout).expect(&finished.stderr);
        let partitions = result["partitions"].as_array().unwrap();
        let has_all = partitions.iter().all(|one| one["end"].is_u64());
        assert_eq!(
            finished.code,
            Some(if has_all { 0 } else { 3 }),
            "{finished:?}"
        );
        for (number, one) in (0..PARTITIONS).zip(partitions) {
            let found = one["term"].as_u64().zip(one["end"].as_u64());
            let lacks =
                serde_json::json!(Vec::from_iter(found.is_none().then_some("no replica here")));
            assert_eq!(one["lacks"], lacks);
            let best: &mut Option<_> = newest.entry(number).or_default();
            *best = found.max(*best);
        }
        sources += &into;
    }

    let (_new, client) = new_cluster(&operator).await;
    let restore = format!("backup restore {sources} --replicas 1 --yes");
    if newest.values().all(Option::is_some) {
        operator.ok(&restore).await;
    } else {
        assert_ne!(operator.run(&restore).await.code, Some(0));
        operator
            .expect(&format!("{restore} --allow-empty"), 3, &[])
            .await;
    }
    let acknowledged = receipts.len();
    receipts.retain(|(_, receipt, _)| {
        let (term, offset) = (receipt.term.unwrap().get(), receipt.offset.unwrap().get());
        newest[&receipt.partition.get()].is_some_and(|last| term <= last.0 && offset < last.1)
    });
    println!(
        "{survivors:?} of {count}: {} of {acknowledged} receipts",
        receipts.len()
    );
    assert!(receipts.len() > acknowledged / 10);
    assert_stored_once(&client, &receipts).await;
}

#[quorate_tests::test]
async fn one_disk_of_three_has_every_receipt_before_its_end() {
    for survivor in [1, 2, 3].into_iter().cycle().take(rounds()) {
        lose_disks_under_load(3, &[survivor]).await;
    }
}

#[quorate_tests::test]
async fn two_disks_of_five_are_restored_together() {
    for first in [1, 2, 3, 4].into_iter().cycle().take(rounds()) {
        lose_disks_under_load(5, &[first, 5]).await;
    }
}

/// The metadata has at most five voters.
#[quorate_tests::test]
async fn survivor_needs_no_vote_in_the_metadata() {
    lose_disks_under_load(6, &[6]).await;
}

/// Gives a cluster something of everything that a backup holds.
async fn fill(old: &Brokers, operator: &Operator, client: &Client) {
    topic::create_with(client, 2, &[("topic.retention_time_ms", "86400000")]).await;
    topic::publish(client, 0, 0..20, 0).await;
    for line in [
        "sub orders --group billing --count 8",
        "topic delete-records orders --partition 0 --before offset:5",
        "topic create users --storage compacted",
        "topic create gone",
        "topic delete gone",
        "acl allow client/billing consume orders --note invoices",
        "quota set client/billing --publish 1MiB/s",
        "quota set topic:later.* --bytes 1GiB --topics 2 --partitions 4 --min-replicas 3",
        "cert revoke client/former --ban",
    ] {
        operator.ok(line).await;
    }
    let padding = "x".repeat(100_000);
    operator
        .ok(&format!("pub users {padding} --key same --count 100"))
        .await;
    let has_pass = async || old.stderr(1).contains("compacted a log").then_some(());
    eventually("a pass of compaction", has_pass).await;
    operator.ok("pub users newest --key same").await;
}

#[quorate_tests::test]
async fn recovered_cluster_has_groups_rules_and_compacted_topics() {
    let mut old = ClusterPlan::of(1).start().await;
    let (operator, client) = (Operator::new(), old.client().await);
    operator.add_context("old", &old).await;
    fill(&old, &operator, &client).await;
    let orders = contents(&client, "orders").await;
    let quotas = operator.ok("quota list").await;
    let revoked = operator.ok("cert revoke --list").await;

    operator
        .expect(&recover(&old, 1, "rescue"), 1, &["stop the broker"])
        .await;
    old.kill(1).await;
    let inside = old.data_dir(1).join("new/rescue").display().to_string();
    operator
        .expect(
            &recover(&old, 1, &inside),
            2,
            &["inside the data directory"],
        )
        .await;
    operator
        .expect(
            "cluster recover --data . --into ../rescue",
            2,
            &["not the data directory"],
        )
        .await;
    operator
        .expect(
            &recover(&old, 1, "rescue"),
            0,
            &["orders/0: ends at 20", "2 topics, 1 group"],
        )
        .await;
    operator
        .expect(&recover(&old, 1, "rescue"), 2, &["already has a backup"])
        .await;
    operator.ok("backup verify rescue").await;

    let (_new, client) = new_cluster(&operator).await;
    operator.ok("ctx use new").await;
    operator.ok("backup restore rescue --yes").await;
    assert_eq!(contents(&client, "orders").await, orders);
    assert_eq!(operator.ok("get users same").await, "newest\n");
    assert!(stored(&client, "users").await.len() < 100);
    let next = operator.ok("sub orders --group billing --count 1").await;
    assert_eq!(next.trim(), topic::text(8));
    assert_eq!(
        operator.json("topic describe orders").await["retention_time_ms"],
        86_400_000
    );
    assert!(operator.ok("acl list").await.contains("invoices"));
    assert_eq!(operator.ok("quota list").await, quotas);
    assert_eq!(operator.ok("cert revoke --list").await, revoked);
}

/// A stopped broker with 30 batches of one record in each of two partitions, and a topic in memory.
async fn stopped_broker() -> Brokers {
    let mut old = ClusterPlan::of(1).start().await;
    let client = old.client().await;
    topic::create(&client, 2).await;
    let cache = client
        .admin()
        .create_topic("cache")
        .set("topic.storage", "memory");
    cache.set("topic.retention_bytes", "16MiB").await.unwrap();
    for number in 0..60 {
        topic::publish(&client, u32::from(number >= 30), number..number + 1, 0).await;
    }
    assert_eq!(old.terminate(1).await, Some(0));
    old
}

fn log_with(brokers: &Brokers, number: usize) -> (PathBuf, usize) {
    let text = topic::text(number);
    let log = LogDir::holding(&brokers.data_dir(1), text.as_bytes());
    log.place_of(text.as_bytes()).unwrap()
}

#[quorate_tests::test]
async fn damage_is_named_and_costs_only_its_records() {
    let (old, operator) = (stopped_broker().await, Operator::new());
    let (segment, at) = log_with(&old, 10);
    flip(&segment, at);
    let (other, _) = log_with(&old, 30);
    let checkpoints = files(other.parent().unwrap()).into_keys();
    for file in checkpoints.filter(|file| file.extension().is_some_and(|end| end == "ckpt")) {
        flip(&file, 20);
    }
    let named = [
        "cache/0: was kept in memory",
        "orders/0: ends at 10",
        "offsets 10 to 10 are lost",
        "19 intact records",
        "orders/1: ends at 30",
        "rebuilt from the log",
    ];
    operator.expect(&recover(&old, 1, "cut"), 3, &named).await;
    operator
        .expect(
            &recover(&old, 1, "filled --fill-gaps"),
            3,
            &["orders/0: ends at 30"],
        )
        .await;

    let (_new, client) = new_cluster(&operator).await;
    operator
        .expect(
            "backup restore cut --topics orders --as cut --yes",
            3,
            &["orders/0"],
        )
        .await;
    assert_eq!(stored(&client, "cut").await.len(), 40);
    operator
        .expect("backup restore filled --yes", 3, &["orders/0"])
        .await;
    let filled = stored(&client, "orders").await;
    assert_eq!(filled.len(), 60);
    for (number, record) in filled.values().enumerate() {
        let expected = if number == 10 {
            String::new()
        } else {
            topic::text(number)
        };
        assert_eq!(record.text(), Some(expected.as_str()));
        assert_eq!(
            format!("{:?}", record.headers).contains("quorate-lost"),
            number == 10
        );
    }
}

/// Runs `cluster recover` until it writes one of its files, and leaves that as a power cut would:
/// torn, under its temporary name. The files are the head, two data files, and the point. Returns
/// whether the backup has its point.
async fn interrupt_recovery(operator: &Operator, line: &str, topic: &Path, file: usize) -> bool {
    let into = operator.path("rescue");
    if file > 0 && !into.join("backup.json").exists() {
        // Only a backup that has its head may have directories. The limit kills the command inside
        // its first data file.
        let mut limited = operator.command_of("/bin/sh".into(), "-c");
        limited.arg(format!(
            "ulimit -c 0; ulimit -f 1; exec {} {line}",
            program().display()
        ));
        assert!(!limited.output().await.unwrap().status.success());
    }
    // Temporary names are random, so the command runs to its end, and its later writes are undone.
    let (head, point) = (
        into.join("backup.json"),
        into.join("points/000000000001.json"),
    );
    fs::create_dir_all(&into).unwrap();
    let before = files(&into);
    operator.ok(line).await;
    let after = files(&into);
    let is_new_data =
        |path: &&PathBuf| path.starts_with(into.join(topic)) && !before.contains_key(*path);
    let mut written: Vec<_> = after.keys().filter(is_new_data).chain([&point]).collect();
    assert_eq!(written.len(), 3, "{written:?}");
    written.push(&head);
    let complete = match file {
        0 if before.contains_key(&head) => 3,
        0 => 0,
        _ => file - 1,
    };
    let torn = if file == 0 { &head } else { written[complete] };
    let torn = (
        torn.with_extension(format!("{:016x}.partial", before.len())),
        b"torn".to_vec(),
    );
    let kept = written[..complete]
        .iter()
        .map(|path| ((*path).clone(), after[*path].clone()));
    fs::remove_dir_all(&into).unwrap();
    for (path, bytes) in before.clone().into_iter().chain(kept).chain([torn]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    point.exists()
}

#[quorate_tests::test]
async fn recovery_into_a_backup_survives_two_interruptions() {
    let mut old = ClusterPlan::of(1).start().await;
    let client = old.client().await;
    topic::create(&client, 1).await;
    // A data file has at most 4 MiB of batches.
    topic::publish(&client, 0, 0..9, 500_000).await;
    let published = contents(&client, "orders").await;
    assert_eq!(old.terminate(1).await, Some(0));
    let (operator, line) = (Operator::new(), recover(&old, 1, "rescue"));
    let into = operator.path("rescue");
    operator.ok(&line).await;
    let whole = files(&into.join("topics"));
    assert_eq!(whole.len(), 2);
    let topic = whole
        .keys()
        .next()
        .unwrap()
        .parent()
        .unwrap()
        .strip_prefix(&into)
        .unwrap();
    let partitions = || {
        let point: Value =
            serde_json::from_slice(&fs::read(into.join("points/000000000001.json")).unwrap())
                .unwrap();
        point["content"]["topics"][0]["partitions"]
            .as_array()
            .unwrap()
            .clone()
    };
    let expected = partitions();

    // Once the head exists, it is written again after the point. So the last pair stops there.
    for stops in [[0, 0], [1, 2], [2, 3], [3, 1], [2, 0]] {
        fs::remove_dir_all(&into).unwrap();
        let mut has_point = false;
        for file in stops {
            has_point = interrupt_recovery(&operator, &line, topic, file).await;
            let verified = operator.run("backup verify rescue").await;
            assert_eq!(
                verified.code == Some(0),
                has_point,
                "{stops:?}: {verified:?}"
            );
        }
        assert_eq!(has_point, stops == [2, 0]);
        if has_point {
            operator.expect(&line, 2, &["already has a backup"]).await;
        } else {
            operator.ok(&line).await;
        }
        operator.ok("backup verify rescue").await;
        assert_eq!(partitions(), expected, "{stops:?}");
    }
    let (_new, client) = new_cluster(&operator).await;
    operator.ok("backup restore rescue --yes").await;
    assert!(contents(&client, "orders").await == published);
}

#[quorate_tests::test]
async fn logs_without_metadata_become_topics_of_their_own() {
    let (old, operator) = (stopped_broker().await, Operator::new());
    let logs = fs::read_dir(old.data_dir(1).join("g"))
        .unwrap()
        .map(|entry| entry.unwrap());
    for log in logs.filter(|log| log.file_name().to_string_lossy().starts_with("0-")) {
        fs::remove_dir_all(log.path()).unwrap();
    }
    fs::write(old.data_dir(1).join("storage.json"), "").unwrap();
    operator
        .expect(
            &recover(&old, 1, "rescue"),
            3,
            &["metadata: ", "unnamed.2/0: ends at 30"],
        )
        .await;
    let (_new, client) = new_cluster(&operator).await;
    operator
        .expect(
            "backup restore rescue --yes",
            3,
            &["no backup has the access rules"],
        )
        .await;
    assert_eq!(stored(&client, "unnamed.1").await.len(), 30);
}

#[quorate_tests::test]
async fn single_broker_with_a_damaged_journal_is_recovered() {
    let mut old = ClusterPlan::of(1).start().await;
    let client = old.client().await;
    topic::create(&client, 12).await;
    let publishers = Publishers::start(&client, 12).await;
    let journal = old
        .data_dir(1)
        .join("state/partitions-journal/1/00000000000000000002.seg");
    let is_used = async || (fs::metadata(&journal).ok()?.len() > 4096).then_some(());
    eventually("entries in the journal", is_used).await;
    publishers.progress(300).await;
    old.kill(1).await;
    let receipts = publishers.stop().await;
    overwrite(&journal, 0, &vec![0; fs::read(&journal).unwrap().len()]);
    let refused = format!("{:?}", old.expect_failed_start(1, &[]).await);
    assert!(refused.contains("quorate cluster recover"), "{refused}");

    let operator = Operator::new();
    let named = ["orders/0: the journal: ", "orders/11: the journal: "];
    operator
        .expect(&recover(&old, 1, "rescue"), 3, &named)
        .await;
    let (_new, client) = new_cluster(&operator).await;
    operator.expect("backup restore rescue --yes", 3, &[]).await;
    // Only the process was killed, so the logs have everything that was written to them.
    assert_stored_once(&client, &receipts).await;
}
