//! The threads that brokers choose for the cores of their host.

use std::fs;

use quorate_broker::Environment;
use quorate_tests::{could_not_run, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::broker::home;
use crate::https::HttpsCaller;
use crate::process::{CommandOutput, Home, JsonProcess};

const SERVE: [&str; 4] = ["serve", "--config", "quorate.toml", "--json"];
const CORES: &str = "QRT_CORES";

/// With less memory, brokers choose fewer threads than these tests expect.
fn has_memory() -> bool {
    let is_enough = Environment::machine().memory.get() >= 3 << 30;
    if !is_enough {
        could_not_run("default threads", "they need 3 GiB of memory");
    }
    is_enough
}

/// Waits until a process has so many threads with this name, which each sets after its start.
async fn expect_threads(pid: i64, name: &str, count: usize) {
    eventually(&format!("{count} threads named {name}"), async || {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        let names = tasks.flat_map(|task| fs::read_to_string(task.path().join("comm")));
        (names.filter(|found| found.trim() == name).count() == count).then_some(())
    })
    .await;
}

#[quorate_tests::test]
fn default_follows_the_cores_and_a_setting_overrides_it() {
    if !has_memory() {
        return;
    }
    let home = home();
    let printed = |cores: &str, more: &[&str]| -> Value {
        let mut serve = home.command(&SERVE);
        serve.arg("--print-config").args(more).env(CORES, cores);
        CommandOutput::of(&mut serve).objects()[0]["node.threads"].clone()
    };

    assert_eq!(printed("3", &[]), json!({"value": 1, "source": "default"}));
    assert_eq!(printed("16", &[]), json!({"value": 8, "source": "default"}));
    assert_eq!(
        printed("16", &["--set", "node.threads=1"]),
        json!({"value": 1, "source": "flag"})
    );
}

#[quorate_tests::test]
async fn each_plane_and_the_gateway_have_a_timed_pool() {
    let home = home();
    let mut serve = home.command(&SERVE);
    serve.args(["--init", "--set", "node.threads=4"]);
    serve.args(["--set", "gateway.listen=127.0.0.1:0"]);
    let mut broker = JsonProcess::start(&mut serve);
    let ready = broker.event("ready");

    // The gateway has two workers, and the thread that starts and stops it.
    for name in ["quorate-client", "quorate-peer", "gateway"] {
        expect_threads(broker.pid().into(), name, 3).await;
    }

    let gateway = ready["gateway"].as_str().unwrap().parse().unwrap();
    let admin = HttpsCaller::new(gateway, &home.path("ca/admins/admin"));
    for metric in [
        r#"quorate_busiest_task_seconds_total{pool="client"} "#,
        r#"quorate_busiest_task_seconds_total{pool="gateway"} "#,
        "quorate_gateway_busy_ratio ",
    ] {
        eventually(metric, async || {
            let (_, page) = admin.request("GET /metrics", "").await;
            let value = page.lines().find_map(|line| line.strip_prefix(metric))?;
            (value.parse::<f64>().unwrap() > 0.0).then_some(())
        })
        .await;
    }
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
async fn local_cluster_divides_the_cores_among_its_brokers() {
    if !has_memory() {
        return;
    }
    let home = Home::new();
    let mut command = home.command(&["dev", "--nodes", "3", "--base-port", "0", "--json"]);
    let mut dev = JsonProcess::start(command.env(CORES, "12"));

    for broker in dev.event("ready")["brokers"].as_array().unwrap() {
        expect_threads(broker["pid"].as_i64().unwrap(), "quorate-peer", 3).await;
    }
    assert_eq!(dev.end(Signal::INT), Some(0));
}
