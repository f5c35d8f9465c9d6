//! `cluster` and `demo` with three brokers.

use quorate_tests::eventually_blocking;
use rustix::process::Signal;
use serde_json::Value;

use crate::broker;
use crate::process::{Home, JsonProcess, assert_keys, kill};

const DEV: [&str; 6] = ["dev", "--nodes", "3", "--base-port", "0", "--json"];

/// Repeats a command until its JSON output is as `wanted`.
fn until(home: &Home, arguments: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
    eventually_blocking(&arguments.join(" "), || {
        let ran = home.run(&[arguments, &["--json"]].concat());
        let answer = ran.objects().into_iter().next();
        answer.filter(|answer| wanted(answer))
    })
}

fn pid(broker: &Value) -> i32 {
    i32::try_from(broker["pid"].as_i64().unwrap()).unwrap()
}

#[quorate_tests::test]
fn cluster_init_creates_the_data_dir_once() {
    let home = broker::home();
    let init = ["cluster", "init", "--config", "quorate.toml"];
    let made = home.json(&init);
    assert_keys(&made, &["cluster", "id", "name", "data_dir", "brokers"]);
    assert_eq!(made["brokers"], serde_json::json!([7]));
    let again = home.run(&init);
    assert_eq!(again.code, 2, "{}", again.stderr);
    assert!(
        again.stderr.contains("nothing was changed"),
        "{}",
        again.stderr
    );
    let serve = ["serve", "--config", "quorate.toml", "--json"];
    let mut broker = JsonProcess::start(&mut home.command(&serve));
    broker.event("ready");
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn cluster_init_refuses_a_broker_that_is_not_in_peers() {
    let home = broker::home();
    let path = home.path("quorate.toml");
    let config = std::fs::read_to_string(&path).unwrap();
    let peers = "[[peers]]\nid = 1\nname = 'broker-1'\naddr = '127.0.0.1:1'\n";
    std::fs::write(&path, config + peers).unwrap();
    let ran = home.run(&["cluster", "init", "--config", "quorate.toml"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("[[peers]]"), "{}", ran.stderr);
    assert!(!home.path("data").exists());
}

/// Whether all replicas are in sync. `degraded` is allowed, because a nearly full disk of this
/// machine is an alarm.
fn whole(status: &Value) -> bool {
    let partitions = status["partition_list"].as_array().unwrap();
    let in_sync = |one: &Value| one["in_sync"].as_array().unwrap().len() == 3;
    status["health"] != "down" && partitions.iter().all(in_sync)
}

#[quorate_tests::test]
fn status_has_brokers_partitions_and_all_members() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    dev.event("ready");
    home.json(&["topic", "create", "orders"]);
    let status = until(&home, &["cluster", "status"], whole);
    assert_keys(
        &status,
        &[
            "cluster",
            "feature_level",
            "health",
            "brokers",
            "metadata",
            "partitions",
            "alarms",
            "partition_list",
            "zones",
            "survives_zone_loss",
            "balancer_paused",
        ],
    );
    assert_keys(
        &status["brokers"][0],
        &[
            "id",
            "name",
            "state",
            "client",
            "peer",
            "version",
            "leaders",
            "replicas",
            "clock_offset_us",
            "clock_error_us",
            "disk_free_bytes",
            "cert_not_after",
            "uptime_s",
            "zone",
            "leaving",
            "cordoned",
            "starting",
            "opened_replicas",
        ],
    );
    assert_keys(
        &status["partitions"],
        &["total", "leaderless", "under_replicated"],
    );
    assert_keys(
        &status["partition_list"][0],
        &[
            "topic",
            "partition",
            "leader",
            "term",
            "replicas",
            "in_sync",
            "lags",
            "high_watermark",
        ],
    );
    assert_eq!(home.json(&["doctor"])["ok"], true);
    let shown = home.run(&["cluster", "status"]);
    assert!(shown.stdout.contains("broker-3"), "{}", shown.stdout);
    assert!(shown.stdout.contains("orders/0"), "{}", shown.stdout);
}

#[quorate_tests::test]
fn cluster_keeps_working_after_its_leader_is_killed() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&[&DEV[..], &["--respawn", "1s"]].concat()));
    let ready = dev.event("ready");
    assert_eq!(ready["brokers"].as_array().unwrap().len(), 3);
    home.json(&["topic", "create", "orders"]);
    assert_eq!(home.run(&["pub", "orders", "before"]).code, 0);
    let status = until(&home, &["cluster", "status"], whole);
    let leader = status["partition_list"][0]["leader"].as_u64().unwrap();
    let mut brokers = ready["brokers"].as_array().unwrap().iter();
    let victim = brokers.find(|broker| broker["id"] == leader).unwrap();
    kill(pid(victim), Signal::KILL);
    assert_eq!(home.json(&["pub", "orders", "after"])["offset"], 1);
    let ran = home.run(&["sub", "orders", "--from", "earliest", "--count", "2"]);
    assert_eq!(ran.stdout, "before\nafter\n");
    let (mut exited, mut changed, mut started) = (false, false, false);
    while !(exited && changed && started) {
        let event = dev.next();
        exited |= event["event"] == "broker_exit" && event["id"] == leader;
        changed |= event["event"] == "leader_change";
        started |= event["event"] == "broker_start";
    }
    until(&home, &["cluster", "status"], whole);
}

#[quorate_tests::test]
fn drained_broker_leads_no_partition() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    dev.event("ready");
    home.json(&["topic", "create", "orders", "--partitions", "3"]);
    let drain = home.json(&["cluster", "drain", "broker-2", "--dry-run"]);
    assert_keys(&drain, &["ok", "changed", "detail"]);
    assert_eq!(drain["changed"], false);
    assert_eq!(
        home.json(&["cluster", "drain", "broker-2"])["changed"],
        true
    );
    until(&home, &["cluster", "status"], |status| {
        let partitions = status["partition_list"].as_array().unwrap();
        let elsewhere = |one: &Value| one["leader"].as_u64().is_some_and(|id| id != 2);
        partitions.len() == 3 && partitions.iter().all(elsewhere)
    });
    assert_eq!(home.json(&["cluster", "undrain", "2"])["changed"], true);
    let unknown = home.run(&["cluster", "drain", "broker-9"]);
    assert_eq!(unknown.code, 2);
    assert!(unknown.stderr.contains("broker-3"), "{}", unknown.stderr);
    let removal = home.json(&["cluster", "remove", "3", "--dry-run"]);
    let detail = removal["detail"].as_str().unwrap();
    assert!(
        detail.contains("3 of the partitions have fewer replicas"),
        "{detail}"
    );
}

#[cfg(feature = "tools")]
#[quorate_tests::test(full_load)]
fn demo_loses_no_message() {
    let home = Home::new();
    let rate = ["demo", "--json", "--rate", "2000"];
    let work = ["demo", "--json", "--work", "50ms..150ms"];
    for arguments in [rate, work] {
        let ran = home.run(&arguments);
        assert_eq!(ran.code, 0, "{}\n{}", ran.stdout, ran.stderr);
        let events = ran.objects();
        let steps: Vec<_> = events
            .iter()
            .filter_map(|one| one["name"].as_str())
            .collect();
        let expected = [
            "cluster", "topic", "traffic", "kill", "failover", "restart", "rejoin", "return", "end",
        ];
        assert_eq!(steps, expected);
        let result = events.last().unwrap();
        assert_eq!(result["ok"], true);
        for none in ["lost", "duplicates", "reordered"] {
            assert_eq!(result[none], 0, "{result}");
        }
        assert!(result["acked"].as_u64().unwrap() > 50, "{result}");
        assert_eq!(home.temporary_files(), 0);
    }
}

#[quorate_tests::test]
fn rolling_restart_restarts_every_broker() {
    let home = Home::new();
    let arguments = [&DEV[..], &["--respawn", "100ms"]].concat();
    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    dev.event("ready");
    home.json(&["topic", "create", "orders", "--partitions", "3"]);
    home.json(&["cluster", "drain", "broker-2"]);
    let ran = home.run(&["cluster", "restart", "--rolling", "--json"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let restarted = ran.objects();
    let mut names: Vec<_> = restarted.iter().map(|one| one["broker"].as_str()).collect();
    names.sort_unstable();
    let expected = ["broker-1", "broker-2", "broker-3"].map(Some);
    assert_eq!(names, expected);
    assert!(restarted.iter().all(|one| one["checked"] == true));
    let ended = dev.event("broker_exit");
    assert_eq!(ended["code"], 75, "{ended}");
    let unknown = home.run(&["cluster", "restart", "broker-9"]);
    assert!(unknown.stderr.contains("broker-9"), "{}", unknown.stderr);
}

#[quorate_tests::test]
fn no_broker_is_stopped_if_one_could_not_start_again() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&[&DEV[..], &["--data", "dev"]].concat()));
    dev.event("ready");
    let up = |status: &Value| {
        status["brokers"]
            .as_array()
            .unwrap()
            .iter()
            .all(|one| one["state"] == "up")
    };
    until(&home, &["cluster", "status"], up);
    let dry_run = ["cluster", "restart", "--rolling", "--dry-run", "--json"];
    let plan = &home.run(&dry_run).objects()[0];
    assert_keys(plan, &["ok", "brokers", "waits_for"]);
    assert_keys(&plan["brokers"][2], &["id", "broker", "check", "detail"]);
    assert_eq!(plan["ok"], true, "{plan}");
    // The broker whose turn comes last.
    let last = plan["brokers"][2]["broker"].as_str().unwrap();
    let path = home.path(&format!("dev/{last}/quorate.toml"));
    let config = std::fs::read_to_string(&path).unwrap();
    let missing_file = config.replace("gateway/tokens", "gateway/absent");
    let unknown_key = format!("{config}[absent]\nkey = 5\n");
    for broken in [&unknown_key, &missing_file] {
        std::fs::write(&path, broken).unwrap();
        let ran = home.run(&dry_run);
        assert_eq!(ran.code, 1, "{}", ran.stdout);
        assert!(ran.stdout.contains(r#""check":"failed""#), "{}", ran.stdout);
        let ran = home.run(&["cluster", "restart", "--rolling", "--timeout", "20s"]);
        assert_eq!(ran.code, 1, "{}", ran.stderr);
        for part in [last, "absent", "no broker was stopped"] {
            assert!(ran.stderr.contains(part), "{}", ran.stderr);
        }
    }
    let reloaded = home.run(&["cluster", "reload", last]);
    assert_eq!(reloaded.code, 3, "{}", reloaded.stderr);
    let advice = "do not restart it for gateway.tokens_file";
    assert!(reloaded.stderr.contains(advice), "{}", reloaded.stderr);
    until(&home, &["cluster", "status"], up);
}

#[quorate_tests::test]
fn restart_and_new_topic_name_the_broker_that_is_down() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&[&DEV[..], &["--respawn", "1h"]].concat()));
    let ready = dev.event("ready");
    kill(pid(&ready["brokers"][2]), Signal::KILL);
    until(&home, &["cluster", "status"], |status| {
        status["brokers"][2]["state"] == "down"
    });
    let ran = home.run(&["cluster", "restart", "1", "--timeout", "6s"]);
    assert_eq!(ran.code, 124, "{}", ran.stderr);
    assert!(
        ran.stderr.contains("waiting: broker-3 is down"),
        "{}",
        ran.stderr
    );
    let ran = home.run(&["topic", "create", "orders"]);
    assert!(ran.stdout.contains("3 replicas"), "{}", ran.stderr);
    assert!(
        ran.stderr.contains("lacks its replicas on broker-3"),
        "{}",
        ran.stderr
    );
}

#[quorate_tests::test]
fn every_change_of_a_cluster_has_a_dry_run() {
    let home = Home::new();
    for command in [
        "restart", "drain", "undrain", "add", "move", "transfer", "remove", "replace", "finalize",
    ] {
        let help = home.run(&["cluster", command, "--help"]);
        assert!(help.stdout.contains("--dry-run"), "{command}");
    }
}
