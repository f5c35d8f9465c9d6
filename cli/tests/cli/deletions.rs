//! A change announces the records that it deletes and needs a yes, and their number is the one that is deleted.

use quorate_tests::eventually_blocking;

use crate::process::{CommandOutput, Home, JsonProcess};
use crate::topics::cluster;

fn run(home: &Home, line: &str) -> CommandOutput {
    let ran = home.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran
}

/// Runs a change that loses data as a side effect. Returns what the refusal has announced.
fn confirm(home: &Home, line: &str) -> String {
    let refused = home.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(refused.code, 1, "{line}: {refused:?}");
    assert_says(&refused.stderr, "--yes confirms it");

    run(home, &format!("{line} --yes"));
    refused.stderr
}

fn fill(home: &Home, topic: &str, records: usize, bytes: usize) {
    run(home, &format!("topic create {topic}"));
    let lines = format!("{}\n", "x".repeat(bytes)).repeat(records);
    let publish = [
        "pub",
        topic,
        "--stdin-lines",
        "-q",
        "--set",
        "producer.compression=none",
    ];
    let published = home.run_with_input(&publish, &lines);
    assert_eq!(published.code, 0, "{}", published.stderr);
}

fn records(home: &Home, topic: &str) -> u64 {
    let described = home.json(&["topic", "describe", topic]);
    let offset = |name| described["partition_list"][0][name].as_u64().unwrap();
    offset("high_watermark") - offset("start_offset")
}

/// Waits for the first deletion in a topic that had 100 records. Returns how many are gone.
fn deleted(home: &Home, topic: &str) -> u64 {
    eventually_blocking("a deletion", || {
        let left = records(home, topic);
        (left != 100).then(|| 100 - left)
    })
}

#[track_caller]
fn assert_says(text: &str, expected: &str) {
    assert!(text.contains(expected), "{text}");
}

#[quorate_tests::test]
fn lower_retention_counts_the_newest_segment() {
    let home = Home::new();
    let _dev = cluster(&home);
    fill(&home, "aged", 100, 10);
    fill(&home, "large", 100, 20_000);
    let kept = run(&home, "topic set aged --retention-time 7d --dry-run");
    assert!(
        kept.stdout.ends_with("  retention time: 7d\n") && kept.stderr.is_empty(),
        "{}",
        kept.stdout
    );
    let brief = run(
        &home,
        "topic set aged --retention-time 59s --dry-run --json",
    );
    assert_says(
        brief.objects()[0]["effects"][0].as_str().unwrap(),
        "deletes 100 records",
    );
    let both = "topic set aged --set topic.retention_time_ms=1 --ack leader --dry-run";
    assert_says(&run(&home, both).stdout, "deletes 100 records");
    let later = run(&home, "topic set large --retention-bytes 1MiB --dry-run").stdout;
    assert_says(
        &later,
        "retention bytes: 1MiB\n  deletes 100 records (about 19",
    );
    assert_says(&later, ") as new records arrive");
    assert_eq!(
        [records(&home, "aged"), records(&home, "large")],
        [100, 100]
    );
    for change in ["aged --retention-time 1ms", "large --retention-bytes 10"] {
        let said = confirm(&home, &format!("topic set {change}"));
        assert_says(&said, "deletes 100 records");
        assert_says(&said, ") now\n");
    }
    assert_eq!(
        [deleted(&home, "aged"), deleted(&home, "large")],
        [100, 100]
    );
}

#[quorate_tests::test]
fn lower_size_limit_frees_a_full_quota() {
    let home = Home::new();
    let _dev = cluster(&home);
    fill(&home, "large", 100, 20_000);
    let lower = "topic set large --retention-bytes 100KiB --yes";
    run(&home, "quota set topic:large --bytes 1MiB");
    let publish_until = |code: i32| {
        eventually_blocking("the exit status of `pub`", || {
            let ran = home.run(&["pub", "large", "x"]);
            (ran.code == code).then_some(ran)
        })
    };
    assert_says(&publish_until(1).stderr, "lower their retention");
    run(&home, lower);
    publish_until(0);
}

#[quorate_tests::test]
fn change_of_a_group_counts_what_release_deletes() {
    let home = Home::new();
    let _dev = cluster(&home);
    let begin = |group: &str, settings: &str, topic: &str, offset: u64| {
        run(&home, &format!("group create {group} {settings}"));
        run(
            &home,
            &format!("group reset {group} --topic {topic} --to offset:{offset}"),
        )
        .stderr
    };
    for topic in ["set", "reset", "delete"] {
        fill(&home, topic, 100, 10);
        let slowest = if topic == "set" { 30 } else { 0 };
        let slow = begin(&format!("{topic}-slow"), "release=false", topic, slowest);
        assert_eq!(slow.is_empty(), slowest == 0, "{slow}");
        let fast = begin(topic, &format!("release={}", topic != "set"), topic, 60);
        assert_says(&fast, "warning: the reset skips 60 unfinished messages");
        assert!(!slow.contains("deletes") && !fast.contains("deletes"));
    }
    let replay = run(
        &home,
        "group replay set --from offset:50 --topic set --partition 0",
    );
    let row = replay.stdout.lines().last().unwrap().split_whitespace();
    assert_eq!(Vec::from_iter(row), ["set/0", "60", "50", "10", "0", "0"]);
    assert_eq!(replay.stderr, "");
    assert_says(
        &run(&home, "group set set release=true --dry-run").stdout,
        "deletes 30 records of topic set",
    );
    assert_eq!(
        home.json(&["group", "describe", "set"])["settings"].get("release"),
        None
    );
    assert_says(
        &run(&home, "group create new from=latest release=true --dry-run").stdout,
        "number is unknown",
    );
    let changes = [
        ("group set set release=true", "set", 30),
        ("group reset reset-slow --to offset:45", "reset", 45),
        ("group delete delete-slow", "delete", 60),
    ];
    for (change, topic, count) in changes {
        assert_says(
            &confirm(&home, change),
            &format!("deletes {count} records of topic {topic}"),
        );
    }
    for (_, topic, count) in changes {
        assert_eq!(deleted(&home, topic), count);
    }
}

#[quorate_tests::test]
fn pattern_deletes_unused_groups_after_a_preview() {
    let home = Home::new();
    let _dev = cluster(&home);
    fill(&home, "jobs", 100, 10);
    for (group, settings, offset) in [
        ("pod-1", "", 0),
        ("pod-2", "", 0),
        ("kept", " release=true", 40),
    ] {
        run(&home, &format!("group create {group}{settings}"));
        run(
            &home,
            &format!("group reset {group} --topic jobs --to offset:{offset}"),
        );
    }
    fill(&home, "other", 1, 10);
    let mut member =
        JsonProcess::start(&mut home.command(&["sub", "other", "--group", "pod-3", "--json"]));
    member.next();
    let names = || {
        let listed = home.json(&["group", "list"]);
        let groups = listed["groups"].as_array().unwrap().iter();
        Vec::from_iter(
            groups.map(|group| format!("{} {}", group["name"], group["last_used"].is_string())),
        )
    };
    let preview = run(&home, "group delete pod-* --dry-run");
    assert_says(&preview.stdout, "pod-2");
    // Neither of the two groups alone keeps these records.
    assert_says(&preview.stderr, "deletes 40 records of topic jobs");
    assert_says(&preview.stderr, "left out: 1 group with members");
    assert_eq!(names().len(), 4);
    assert_says(
        &run(&home, "group delete pod-* -y").stdout,
        "group pod-2 deleted",
    );
    assert_eq!(names(), [r#""kept" false"#, r#""pod-3" true"#]);
    assert_eq!(home.run(&["group", "delete", "pod-1", "--dry-run"]).code, 1);
}

#[quorate_tests::test]
fn names_of_producers_are_listed_and_deleted() {
    let home = Home::new();
    let _dev = cluster(&home);
    run(&home, "topic create jobs");
    for name in ["pod-1", "pod-2", "till"] {
        run(&home, &format!("pub jobs x --set producer.name={name}"));
    }
    let names = || {
        home.json(&["producer", "list"])["names"]
            .as_array()
            .unwrap()
            .clone()
    };
    let listed = names();
    let principal = listed[0]["principal"].as_str().unwrap();
    assert!(listed[0]["last_opened"].is_string(), "{listed:?}");
    assert_says(
        &run(&home, "producer delete pod-* --dry-run").stdout,
        "pod-2",
    );
    run(&home, "acl allow client/watch monitor");
    let monitor = Home::new();
    let token = home.json(&["cert", "token", "--name", "watch"]);
    monitor.json(&["join", token["token"].as_str().unwrap()]);
    for option in ["--dry-run", "--yes"] {
        let refused = monitor.run(&["producer", "delete", "pod-*", option]);
        assert_eq!(refused.code, 1, "{refused:?}");
        assert_says(&refused.stdout, "pod-2");
        assert_says(&refused.stderr, "QRT-0501");
    }
    run(&home, "producer delete pod-* -y --principal client/other");
    assert_eq!(
        home.run(&["producer", "delete", "*", "--principal", ""])
            .code,
        2
    );
    assert_eq!(names(), listed);
    let deleted = run(
        &home,
        &format!("producer delete pod-* -y --principal {principal}"),
    );
    assert_says(&deleted.stdout, "2 names deleted");
    assert_eq!(names(), listed[2..]);
}
