//! A cluster behind the relay of `dev`: it starts, and `doctor` and an alarm describe its links.

use rustix::process::Signal;
use serde_json::Value;

use crate::process::{Home, JsonProcess};

/// The detail of the first check whose name begins with `name`.
fn detail<'a>(report: &'a Value, name: &str) -> &'a str {
    let mut checks = report["checks"].as_array().unwrap().iter();
    let found = checks.find(|check| check["name"].as_str().unwrap().starts_with(name));
    assert!(found.is_some(), "no {name} in {report}");
    found.unwrap()["detail"].as_str().unwrap()
}

#[quorate_tests::test]
fn doctor_describes_long_links_and_their_alarm() {
    let home = Home::new();
    let dev = [
        "dev",
        "--base-port",
        "0",
        "--json",
        "--rtt",
        "130ms",
        "--client-rtt",
        "10ms",
    ];
    let settings = [
        "--set",
        "raft.window_bytes=2MiB",
        "--set",
        "limits.congestion=bbr",
    ];
    let mut dev = JsonProcess::start(&mut home.command(&[&dev[..], &settings].concat()));
    dev.event("ready");
    let report = home.json(&["doctor", "--set", "client.congestion=bbr"]);
    let own = detail(&report, "link to broker");
    assert!(
        own.contains("packets") && own.contains("MB/s for each partition"),
        "{own}"
    );
    let between = detail(&report, "link of broker 1");
    let (_, rate) = between.split_once("at most ").unwrap();
    let (rate, cause) = rate.split_once(' ').unwrap();
    // 2 MiB in 130 ms or more.
    assert!(
        (1.0..16.2).contains(&rate.parse::<f64>().unwrap()),
        "{between}"
    );
    assert!(cause.ends_with("raft.window_bytes"), "{between}");
    let alarm = detail(&report, "alarm");
    assert!(
        alarm.starts_with("slow_link") && alarm.contains("raft.election_ms_min"),
        "{alarm}"
    );
    assert_eq!(dev.end(Signal::INT), Some(0));
}
