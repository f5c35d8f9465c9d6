//! Runs the programs in `examples/` as a user does, each with a broker of its own, and checks what
//! they print.

#![cfg(unix)]
#![expect(
    clippy::unwrap_used,
    reason = "a failing test should stop where it fails"
)]

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate::{Client, Message};
use quorate_test::Cluster;
use quorate_tests::{long_timeout_variables, profile_directory};

/// A running example. It is killed when this is dropped.
struct Example {
    process: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl Example {
    fn start(cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        let mut process = Command::new(program(name))
            .args(arguments)
            .envs(cluster.options().into_iter().map(variable))
            .envs(long_timeout_variables())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        Self { process, output }
    }

    /// The next lines that it prints.
    fn lines(&mut self, count: usize) -> Vec<String> {
        let lines = self.output.by_ref().lines().take(count);
        lines.map(Result::unwrap).collect()
    }

    /// Waits for a line that begins so. Other lines may come before it.
    fn wait_for_line(&mut self, beginning: &str) {
        let mut lines = self.output.by_ref().lines().map(Result::unwrap);
        let found = lines.any(|line| line.starts_with(beginning));
        assert!(found, "ended without a line that begins with {beginning}");
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        // Fails if it has ended already.
        let _ = self.process.kill();
        self.process.wait().unwrap();
    }
}

fn variable((option, value): (&str, String)) -> (String, String) {
    let name = option.to_uppercase().replace('.', "__");
    (format!("QUORATE_{name}"), value)
}

/// Cargo builds the examples with the tests.
fn program(name: &str) -> PathBuf {
    let program = profile_directory().join("examples").join(name);
    assert!(
        program.exists(),
        "{} is missing: cargo build --workspace --examples",
        program.display()
    );
    program
}

/// Everything that an example prints until it ends.
fn output(cluster: &Cluster, name: &str, arguments: &[&str]) -> Vec<String> {
    let mut example = Example::start(cluster, name, arguments);
    let lines = example.lines(usize::MAX);
    let status = example.process.wait().unwrap();
    assert!(status.success(), "{name} has printed {lines:?}");
    lines
}

async fn cluster_with(topic: &str, messages: Vec<Message>) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    for message in messages {
        client.publish(topic, message).await.unwrap();
    }
    (cluster, client)
}

#[quorate_tests::test]
async fn published_numbers_are_followed_and_read() {
    let (cluster, _client) = cluster_with("numbers", Vec::new()).await;
    assert_eq!(output(&cluster, "publish", &["numbers", "3"]).len(), 3);
    let expected = ["0: 1", "1: 2", "2: 3"];
    assert_eq!(output(&cluster, "read", &["numbers"]), expected);
    let mut following = Example::start(&cluster, "subscribe", &["numbers"]);
    assert_eq!(following.lines(3), expected);
}

#[quorate_tests::test]
async fn groups_handle_their_records() {
    let keyed = |value: &str| Message::value_from(value).key("till-7");
    let (cluster, client) = cluster_with("sizes", vec![keyed("100"), keyed("200")]).await;
    let mut group = Example::start(&cluster, "group", &["sizes", "billing"]);
    assert_eq!(group.lines(2), ["0/0: 100", "0/1: 200"]);
    let mut shipping = Example::start(&cluster, "key_order", &["sizes", "shipping"]);
    assert_eq!(shipping.lines(2), ["till-7: 100", "till-7: 200"]);
    client.publish("sizes", "wide").await.unwrap();
    client.publish("sizes", "300").await.unwrap();
    let mut queue = Example::start(&cluster, "work_queue", &["sizes", "resize"]);
    let mut sizes = queue.lines(3);
    sizes.sort();
    assert_eq!(sizes, ["100 px", "200 px", "300 px"]);
}

#[quorate_tests::test]
async fn many_messages_have_one_report() {
    let (cluster, _client) = cluster_with("numbers", Vec::new()).await;
    let stored = output(&cluster, "batches", &["numbers", "5000"]);
    assert_eq!(stored, ["5000 messages are stored"]);
    let samples = output(&cluster, "backpressure", &["samples", "5000"]);
    let numbers = samples[0].split(|c: char| !c.is_ascii_digit());
    let counted: u64 = numbers.filter_map(|text| text.parse::<u64>().ok()).sum();
    assert_eq!(counted, 5000, "{samples:?}");
}

#[quorate_tests::test]
async fn repeated_order_is_stored_once() {
    let (cluster, _client) = cluster_with("orders", Vec::new()).await;
    assert_eq!(
        output(&cluster, "message_ids", &["orders", "4711"]),
        ["offset 0, duplicate: false", "offset 0, duplicate: true"]
    );
}

#[quorate_tests::test]
async fn position_in_a_file_continues_a_subscription() {
    let (cluster, client) = cluster_with("orders", vec!["3 apples".into()]).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("position");
    let arguments = ["orders", file.to_str().unwrap()];
    assert_eq!(output(&cluster, "resume", &arguments), ["3 apples"]);
    client.publish("orders", "4 pears").await.unwrap();
    assert_eq!(output(&cluster, "resume", &arguments), ["4 pears"]);
}

#[quorate_tests::test]
async fn topic_is_created_changed_and_deleted() {
    let (cluster, _client) = cluster_with("orders", Vec::new()).await;
    let lines = output(&cluster, "admin", &["audit"]);
    assert_eq!(lines[0], "audit has 3 partitions");
    assert_eq!(lines.last().unwrap(), "audit is deleted");
}

#[quorate_tests::test]
async fn request_gets_its_reply() {
    let (cluster, _client) = cluster_with("orders", Vec::new()).await;
    assert_eq!(
        output(&cluster, "request_reply", &["apples"]),
        ["apples: 3.20"]
    );
}

#[quorate_tests::test]
async fn json_is_read_as_written() {
    let (cluster, _client) = cluster_with("orders", Vec::new()).await;
    assert_eq!(
        output(&cluster, "json_values", &["orders"]),
        ["Order { fruit: \"apples\", count: 3 }"]
    );
}

#[quorate_tests::test]
async fn each_seat_is_reserved_once() {
    let (cluster, _client) = cluster_with("orders", Vec::new()).await;
    for seat in 1..=2 {
        let line = format!("seat {seat} is reserved");
        assert_eq!(output(&cluster, "conditional", &["seats"]), [line]);
    }
}

#[quorate_tests::test]
async fn events_tell_that_a_broker_stops() {
    let (mut cluster, _client) = cluster_with("orders", Vec::new()).await;
    let mut events = Example::start(&cluster, "events", &[]);
    events.lines(1);
    cluster.stop(1).await.unwrap();
    events.wait_for_line("Draining");
    events.wait_for_line("lost 127.0.0.1:");
}
