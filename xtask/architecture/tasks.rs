//! The broker and the gateway each start their tasks in one place, which reports a panic.

use crate::source;

/// The calls that may spawn, by the start of their file's path. After the first two, the caller
/// awaits the result, and so gets the panic.
const ALLOWED: [(&str, &str); 7] = [
    ("broker/src/metrics/tasks.rs", "tracker.spawn"),
    ("gateway/src/tasks.rs", "tracker.spawn"),
    ("broker/src/certificates/crl_file.rs", "spawn_blocking"),
    (
        "broker/src/consumer_groups/runtime/dispatcher/",
        "reads.spawn",
    ),
    (
        "broker/src/consumer_groups/runtime/dispatcher/",
        "writes.spawn",
    ),
    ("gateway/src/dashboard/login.rs", "spawn_blocking"),
    ("gateway/src/feeds/topic_feeds.rs", "reads.spawn"),
];

fn spawns(path: &str, code: &str) -> bool {
    // The runtime of quinn must have a method of this name.
    let mut code = code.replace("fn spawn(", "");
    code.retain(|sign| !sign.is_whitespace());

    for (_, call) in ALLOWED.iter().filter(|(home, _)| path.starts_with(home)) {
        code = code.replace(call, "");
    }
    code.contains("spawn")
}

#[test]
fn tasks_are_started_in_one_way() {
    let files = ["broker/src", "gateway/src"]
        .into_iter()
        .flat_map(source::files);
    let found: Vec<_> = files
        .filter(|file| !file.path.ends_with("/tests.rs") && spawns(&file.path, &file.production()))
        .map(|file| file.path)
        .collect();
    assert!(
        found.is_empty(),
        "use `Metrics::start_task` or `GatewayTasks` in {found:?}"
    );
}

#[test]
fn every_way_to_spawn_is_found() {
    for code in [
        "tokio::spawn(a)",
        "tracker\n.spawn_on(a, b)",
        "use tokio::spawn as run;",
    ] {
        assert!(spawns("gateway/src/feeds/topic_feeds.rs", code), "{code}");
    }
}
