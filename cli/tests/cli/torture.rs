//! `torture`: succeeds with a correct cluster, and fails after a planted loss.

use std::path::Path;

use serde_json::Value;

use crate::process::{CommandOutput, Home, assert_keys, binary};

fn torture(home: &Home, more: &[&str]) -> (CommandOutput, Value) {
    let common = ["torture", "--rate", "300", "--json"];
    let ran = home.run(&[&common, more].concat());
    let result = ran.objects().pop().expect(&ran.stderr);
    assert_eq!(result["event"], "result", "{}", ran.stderr);
    (ran, result)
}

fn assert_all_clients_worked(result: &Value) {
    let kinds = [
        "quic_publisher",
        "quic_subscriber",
        "quic_reader",
        "quic_worker",
        "http_publisher",
        "ingest_publisher",
        "take_worker",
        "event_stream_subscriber",
        "event_stream_worker",
        "websocket_publisher",
        "websocket_subscriber",
        "websocket_worker",
        "websocket_member",
    ];
    assert_keys(&result["clients"], &kinds);

    for kind in kinds {
        let client = &result["clients"][kind];
        assert_keys(
            client,
            &["completed", "retries", "failed", "repeated", "wait_ms_max"],
        );
        assert!(client["completed"].as_u64() > Some(0), "{kind}: {result}");
    }
}

#[quorate_tests::test]
fn planned_work_is_refused_with_one_broker() {
    let ran = Home::new().run(&["torture", "--planned", "--brokers", "1"]);
    assert_eq!(ran.code, 2, "{}", ran.stderr);
    assert!(ran.stderr.contains("--brokers 3 or 5"), "{}", ran.stderr);
}

#[quorate_tests::test(full_load)]
fn worker_that_exits_fails_the_test() {
    let (ran, result) = torture(&Home::new(), &["--brokers", "1", "--", "true"]);
    assert_eq!(ran.code, 1, "{result}");

    let failure = result["failure"].as_str().unwrap();
    assert!(failure.contains("the worker exited"), "{result}");
}

#[quorate_tests::test(full_load)]
fn faults_cause_no_loss() {
    let home = Home::new();
    // This seed kills its first member after 7.2 s.
    let arguments = ["--for", "10s", "--seed", "11", "--set", "node.threads=4"];
    let (ran, result) = torture(&home, &arguments);
    assert_eq!((ran.code, &result["ok"]), (0, &true.into()), "{result}");
    let keys = [
        "event",
        "ok",
        "brokers",
        "seed",
        "rounds",
        "duration_ms",
        "faults",
        "balancer_rounds",
        "compressed_batches",
        "slow_links",
        "sent",
        "acked",
        "not_applied",
        "unknown",
        "delivered",
        "lost",
        "duplicates",
        "reordered",
        "wrong",
        "group",
        "clients",
        "violations",
        "failure",
        "data",
    ];
    assert_keys(&result, &keys);
    assert_eq!(result["seed"], 11);
    assert!(result["acked"].as_u64().unwrap() > 300, "{result}");
    assert!(result["compressed_batches"].as_u64() > Some(0), "{result}");
    let handled = result["group"]["handled"].as_u64().unwrap();
    assert!(handled >= result["acked"].as_u64().unwrap(), "{result}");
    assert!(result["faults"]["member_kill"].is_u64(), "{result}");
    assert_all_clients_worked(&result);
    assert_eq!(home.temporary_files(), 0);
}

/// The only step of this seed isolates a broker for about 3 s, behind a slow link.
#[quorate_tests::test(full_load)]
fn broker_catches_up_over_a_slow_link() {
    let (ran, result) = torture(&Home::new(), &["--for", "1s", "--seed", "6108"]);
    assert_eq!((ran.code, &result["ok"]), (0, &true.into()), "{result}");
    assert_eq!(result["faults"]["slow_link"], 1, "{result}");
    assert_eq!(result["faults"]["partition"], 1, "{result}");
    let slow = &result["slow_links"];
    let keys = [
        "catch_ups",
        "catch_up_ms_max",
        "carried_bytes",
        "dropped_packets",
    ];
    assert_keys(slow, &keys);
    assert_eq!(slow["catch_ups"], 1, "{result}");
    assert!(slow["carried_bytes"].as_u64().unwrap() > 0, "{result}");
}

#[quorate_tests::test(full_load)]
fn planted_loss_is_found_and_its_data_is_kept() {
    let home = Home::new();
    let (ran, result) = torture(&home, &["--for", "1s", "--seed", "11", "--plant-loss"]);
    assert_eq!((ran.code, &result["ok"]), (1, &false.into()), "{result}");
    assert!(result["lost"].as_u64().unwrap() > 0, "{result}");
    let data = Path::new(result["data"].as_str().unwrap());
    let findings = std::fs::read_to_string(data.join("findings.txt")).unwrap();
    assert!(findings.contains("lost; its receipt was for"), "{findings}");
    assert!(data.join("broker-1/broker.log").exists());
}

#[quorate_tests::test(full_load)]
fn brokers_and_clients_of_another_program_take_part() {
    let home = Home::new();
    let program = binary();
    let arguments = ["--for", "8s", "--seed", "12", "--other-version", program];
    let (ran, result) = torture(&home, &arguments);
    assert_eq!((ran.code, &result["ok"]), (0, &true.into()), "{result}");
    assert_eq!(result["rounds"], 4, "{result}");
    // Three brokers change in each of the first three parts.
    assert_eq!(result["faults"]["version"], 9, "{result}");
    assert_all_clients_worked(&result);
}
