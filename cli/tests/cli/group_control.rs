//! Pauses of consumer groups, their named topics and their dead letters.

use quorate_tests::eventually_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::https::HttpsCaller;
use crate::jobs::{text, words};
use crate::process::{Home, JsonProcess, read};

/// A cluster, and a caller of its gateway with the principal `client/team`.
fn start(home: &Home, nodes: &str) -> (JsonProcess, HttpsCaller) {
    let audit = format!("logging.audit_file={}", home.text_path("audit.log"));
    let mut dev = home.command(&words("dev --base-port 0 --json --nodes"));
    dev.args([nodes, "--data", &home.text_path("dev"), "--set", &audit]);
    let mut dev = JsonProcess::start(&mut dev);
    let ready = dev.event("ready");

    if !home.path("team").exists() {
        text(home, "cert issue client team --ca dev/certs --out team");
    }
    let gateway = ready["brokers"][0]["gateway"].as_str().unwrap();
    (
        dev,
        HttpsCaller::new(gateway.parse().unwrap(), &home.path("team")),
    )
}

fn assert_refused(home: &Home, command: &str, cause: &str) {
    let ran = home.run(&words(command));
    assert!(
        ran.code != 0 && ran.stderr.contains(cause),
        "{command}: {ran:?}"
    );
}

/// A field of the only group, `mailer`, which its list, description and jobs must agree on.
fn status(home: &Home, field: &str) -> Value {
    let listed = home.json(&words("group list"))["groups"][0][field].clone();
    for command in ["describe", "jobs"] {
        assert_eq!(
            home.json(&["group", command, "mailer"])[field],
            listed,
            "{command}"
        );
    }
    listed
}

fn lags(home: &Home, group: &str) -> Vec<Value> {
    let group = home.json(&["group", "describe", group]);
    let partitions = group["partitions"].as_array().unwrap();
    partitions.iter().map(|at| at["lag"].clone()).collect()
}

#[quorate_tests::test]
async fn pause_is_shown_audited_and_survives_a_restart() {
    let home = Home::new();
    let (mut dev, _) = start(&home, "1");
    text(&home, "topic create jobs --partitions 1");
    text(&home, "group create mailer order=none --topic jobs");
    assert_refused(&home, "group pause nobody", "no consumer group");

    text(&home, "group pause mailer");
    let pause = status(&home, "paused");
    assert!(
        pause["since"].is_string() && pause["until"].is_null(),
        "{pause}"
    );
    for command in ["group list", "group describe mailer"] {
        assert!(text(&home, command).contains("until resumed"), "{command}");
    }
    assert_eq!(dev.end(Signal::TERM), Some(0));
    assert!(read(&home.path("audit.log")).contains("group.pause"));

    let (_dev, team) = start(&home, "1");
    let pause_for = async |body| team.request("POST /v1/groups/mailer/pause", body).await.0;
    assert_eq!(status(&home, "paused"), pause);
    assert_eq!(pause_for(r#"{"for_ms":0}"#).await, 400);
    assert_eq!(pause_for(r#"{"for_ms":3600000}"#).await, 200);
    assert!(status(&home, "paused")["until"].is_string());

    text(&home, "group resume mailer");
    assert_eq!(status(&home, "paused"), Value::Null);
    assert!(text(&home, "cluster history mailer").contains("group.resume"));

    text(&home, "group pause mailer --for 300ms");
    text(&home, "pub jobs x");
    text(&home, "sub jobs --group mailer --count 1");
    assert_eq!(status(&home, "paused"), Value::Null);

    // The right to consume another topic does not reach this group.
    text(&home, "acl allow client/team consume other");
    text(&home, "acl remove 1");
    assert_eq!(pause_for("{}").await, 403);
}

#[quorate_tests::test]
async fn named_topic_has_a_lag_also_in_added_partitions() {
    let home = Home::new();
    let (_dev, team) = start(&home, "3");
    text(&home, "topic create jobs --partitions 1 --replicas 1");
    text(&home, "pub jobs x --count 2");
    assert_refused(&home, "group create mailer --topic jbos", "jbos");

    text(&home, "group create mailer order=none --topic jobs");
    let created = team
        .request("PUT /v1/groups/audit", r#"{"topics":["jobs"]}"#)
        .await;
    assert_eq!(created.0, 201, "{created:?}");
    text(&home, "group done mailer jobs/0@0");
    assert_eq!(
        home.json(&words("group set mailer --topic jobs"))["changed"],
        false
    );

    text(&home, "topic set jobs --partitions 3 --yes");
    text(&home, "pub jobs x --partition 2 --delay 1h");
    eventually_blocking("the added partitions have positions", || {
        (lags(&home, "mailer") == [1, 0, 1] && lags(&home, "audit") == [2, 0, 1]).then_some(())
    });
    eventually_blocking("the queue counts its delayed job", || {
        let group = home.json(&words("group describe mailer"));
        (group["partitions"][2]["delayed"] == 1).then_some(())
    });
}

#[quorate_tests::test]
fn apply_adds_topics_and_keeps_what_the_file_omits() {
    let home = Home::new();
    let _cluster = start(&home, "1");
    let name_topic = |name: &str| {
        let topics = "topic = [{ name = 'new' }, { name = 'keys', storage = 'compacted' }]";
        let file = format!("{topics}\ngroup = [{{ name = 'mailer', topics = ['{name}'] }}]");
        std::fs::write(home.path("file"), file).unwrap();
    };
    text(&home, "topic create old");
    text(
        &home,
        "group create mailer order=none retry_attempts_max=16 --topic old",
    );

    for wrong in ["missing", "keys"] {
        name_topic(wrong);
        assert_refused(&home, "apply file", "nothing was changed");
    }
    name_topic("new");
    text(&home, "apply file");
    text(&home, "apply file --check");
    assert_refused(&home, "group set mailer --topic keys", "compacted");

    let exported = &home.json(&words("cluster export"))["group"][0];
    assert_eq!(exported["topics"], json!(["new", "old"]));
    assert_eq!(exported["retry_attempts_max"], 16);
}

#[quorate_tests::test]
async fn delay_beyond_the_retention_time_is_refused() {
    let home = Home::new();
    let (_dev, team) = start(&home, "1");
    text(&home, "topic create jobs --retention-time 1h");

    text(&home, "pub jobs x --delay 59m");
    text(&home, "pub jobs x --delay 1h");
    assert_refused(&home, "pub jobs x --delay 61m", "retention time of 3600s");

    // The gateway keeps its producer, which must follow the change.
    let job = r#"{"records":[{"value":"x","headers":{"quorate-deliver-at":"3000000000000000"}}]}"#;
    let (status, problem) = team.request("POST /v1/topics/jobs/records", job).await;
    assert!(
        status == 400 && problem.contains("retention"),
        "{status}: {problem}"
    );
    text(&home, "topic set jobs --retention-time 36500d");
    assert_eq!(
        team.request("POST /v1/topics/jobs/records", job).await.0,
        200
    );
}

#[quorate_tests::test]
fn dead_letters_are_shown_with_their_topic() {
    let home = Home::new();
    let _cluster = start(&home, "1");
    text(&home, "topic create failed");
    text(&home, "pub failed not-a-dead-letter");
    text(&home, "pub jobs x --count 2");
    text(&home, "group create mailer order=none dead_letter=failed");

    let mut work = home.command(&words("work jobs --group mailer --json -- sh -c"));
    let _worker = JsonProcess::start(work.arg("exit 65"));
    eventually_blocking("the dead letters are counted", || {
        text(&home, "group describe mailer")
            .contains("2 dead letters")
            .then_some(())
    });

    let expected = json!({"topic": "failed", "count": 2, "topic_records": 3});
    assert_eq!(status(&home, "dead_letters"), expected);
    let redrive = home.run(&words("group redrive mailer --dead-letters --dry-run"));
    assert!(redrive.stderr.contains("plain subscribers"), "{redrive:?}");
}
