//! `serve` within the limits of its machine: open files, a log that cannot be written, the time for
//! a shutdown.

use std::fs::File;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use quorate_tests::eventually;
use rustix::process::Signal;
use serde_json::Value;

use crate::broker::{administrator, home};
use crate::process::{CommandOutput, Home, JsonProcess, binary, kill, read};

const SERVE: [&str; 4] = ["serve", "--config", "quorate.toml", "--json"];
const GATEWAY: &str = "gateway.listen=127.0.0.1:0";
/// Less than the shortest default of what stops brokers.
const SOON: Duration = Duration::from_secs(10);

/// A running broker and the options to connect to it.
struct Broker {
    process: JsonProcess,
    target: Vec<String>,
    ready: Value,
}

impl Broker {
    fn start(home: &Home, command: &mut Command) -> Self {
        let mut process = JsonProcess::start(command);
        let ready = process.event("ready");
        let target = administrator(home, &ready);
        Self {
            process,
            target,
            ready,
        }
    }

    fn command(&self, home: &Home, arguments: &[&str]) -> Command {
        let mut command = home.command(&[]);
        command.args(&self.target).args(arguments);
        command
    }

    fn run(&self, home: &Home, arguments: &[&str]) -> CommandOutput {
        CommandOutput::of(&mut self.command(home, arguments))
    }

    fn must(&self, home: &Home, arguments: &[&str]) {
        let done = self.run(home, arguments);
        assert_eq!(done.code, 0, "{arguments:?}: {}", done.stderr);
    }

    /// The status, if it has the alarm `open_files`.
    fn short_of_files(&self, home: &Home) -> Option<String> {
        let status = self.run(home, &["cluster", "status", "--json"]).stdout;
        status.contains("\"open_files\"").then_some(status)
    }

    fn has_topic(&self, home: &Home, name: &str) -> bool {
        let listed = self.run(home, &["topic", "list", "--json"]);
        assert_eq!(listed.code, 0, "{}", listed.stderr);
        listed.stdout.contains(name)
    }
}

/// `serve` in a shell that first sets limits.
fn serve_with_limits(home: &Home, limits: &str, arguments: &[&str]) -> Command {
    let mut shell = home.program("sh");
    let script = format!("{limits}; exec \"$0\" \"$@\"");
    let log = File::options()
        .create(true)
        .append(true)
        .open(home.path("log"));
    shell
        .args(["-c", &script, binary()])
        .args(SERVE)
        .args(arguments)
        .stderr(log.unwrap());
    shell
}

/// The soft and the hard limit of open files of a process.
fn open_files(process: &JsonProcess) -> Vec<String> {
    let limits = read(format!("/proc/{}/limits", process.pid()).as_ref());
    let files = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"));
    let numbers = files.unwrap().split_whitespace().take(2);
    numbers.map(str::to_owned).collect()
}

#[quorate_tests::test]
fn broker_raises_its_limit_of_open_files() {
    let home = home();
    let mut serve = serve_with_limits(&home, "ulimit -Sn 100; ulimit -Hn 300", &["--init"]);
    let broker = Broker::start(&home, &mut serve);
    assert_eq!(open_files(&broker.process), ["300", "300"]);
    let log = read(&home.path("log"));
    let raised = log
        .lines()
        .find(|line| line.contains("limit of open files"));
    let raised: Value = serde_json::from_str(raised.unwrap()).unwrap();
    assert_eq!(
        (&raised["soft"], &raised["hard"]),
        (&"100".into(), &"300".into())
    );
}

#[quorate_tests::test]
async fn broker_runs_and_restarts_with_too_few_open_files() {
    let home = &home();
    let mut serve = serve_with_limits(home, "ulimit -n 128", &["--init"]);
    let mut broker = Broker::start(home, &mut serve);
    broker.must(home, &["topic", "create", "old", "--partitions", "1"]);
    let refused = broker.run(home, &["topic", "create", "many", "--partitions", "54"]);
    for part in ["128 open files allows 54", "LimitNOFILE"] {
        assert!(refused.stderr.contains(part), "{}", refused.stderr);
    }
    broker.must(home, &["topic", "create", "many", "--partitions", "53"]);
    assert_eq!(broker.process.end(Signal::TERM), Some(0));

    let mut serve = serve_with_limits(home, "ulimit -n 72", &["--set", GATEWAY]);
    let mut broker = Broker::start(home, &mut serve);
    let status = eventually("the alarm", async || broker.short_of_files(home)).await;
    assert!(!status.contains("replica_damaged"), "{status}");
    broker.must(home, &["pub", "old", "text"]);
    broker.must(home, &["topic", "delete", "many", "--yes"]);
    broker.must(home, &["topic", "create", "new", "--partitions", "1"]);
    broker.must(home, &["pub", "new", "text"]);
    assert_eq!(broker.process.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
async fn http_connections_leave_open_files_for_a_replica() {
    let home = &home();
    let mut serve = serve_with_limits(home, "ulimit -n 100", &["--init", "--set", GATEWAY]);
    let broker = Broker::start(home, &mut serve);
    let connect = || TcpStream::connect(broker.ready["gateway"].as_str().unwrap()).unwrap();
    let _connections = eventually("the alarm", async || {
        let connections = [(); 100].map(|()| connect());
        broker.short_of_files(home).map(|_| connections)
    })
    .await;
    broker.must(home, &["topic", "create", "new", "--partitions", "1"]);
    broker.must(home, &["pub", "new", "text"]);
    let log = read(&home.path("log"));
    assert!(!log.contains("Too many open files"), "{log}");
}

#[quorate_tests::test]
fn broker_without_threads_names_their_limits() {
    let home = home();
    // No thread can have such a stack. The limit of processes does not apply to root.
    let mut serve = home.command(&SERVE);
    serve
        .arg("--init")
        .env("RUST_MIN_STACK", (1_u64 << 60).to_string());
    let failed = CommandOutput::of(&mut serve);
    assert_eq!(failed.code, 1, "{}", failed.stderr);
    assert!(failed.stderr.contains("TasksMax"), "{}", failed.stderr);
}

#[quorate_tests::test]
fn broker_needs_no_reader_of_its_log() {
    let (closed, log_without_reader) = io::pipe().unwrap();
    drop(closed);
    let (_unread, log_that_is_not_read) = io::pipe().unwrap();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let logs: [Stdio; 3] = [
        full.into(),
        log_without_reader.into(),
        log_that_is_not_read.into(),
    ];
    for log in logs {
        let home = home();
        let mut serve = home.command(&SERVE);
        serve
            .args(["--init", "--set", "logging.level=trace"])
            .stderr(log);
        let mut broker = Broker::start(&home, &mut serve);
        let created = broker.run(&home, &["topic", "create", "orders"]);
        assert_eq!(created.code, 0, "{}", created.stderr);
        assert!(broker.has_topic(&home, "orders"));
        assert_eq!(broker.process.end(Signal::TERM), Some(0));
    }
}

#[quorate_tests::test]
fn shutdown_ends_in_time_although_a_client_is_suspended() {
    stop_beside_a_suspended_client("limits.shutdown_ms_max=2s");
}

#[quorate_tests::test]
fn shutdown_does_not_wait_for_a_silent_client() {
    stop_beside_a_suspended_client("limits.shutdown_ms_max=10m");
}

fn stop_beside_a_suspended_client(limit: &str) {
    let home = home();
    let mut serve = home.command(&SERVE);
    serve.args(["--init", "--set", limit]);
    let mut broker = Broker::start(&home, &mut serve);
    for arguments in [
        &["topic", "create", "orders"][..],
        &["pub", "orders", "one"],
    ] {
        let ran = broker.run(&home, arguments);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }
    let subscribe = ["sub", "orders", "--from", "earliest", "--json"];
    let mut subscriber = JsonProcess::start(&mut broker.command(&home, &subscribe));
    assert_eq!(subscriber.next()["value"], "one");
    kill(subscriber.pid(), Signal::STOP);
    let (sender, ended) = mpsc::channel();
    let stopping = thread::spawn(move || sender.send(broker.process.end(Signal::TERM)));
    let status = ended.recv_timeout(SOON);
    kill(subscriber.pid(), Signal::CONT);
    // On a busy machine, the short limit may pass before the logs are closed.
    assert!(matches!(status, Ok(Some(0 | 124))), "{status:?}");
    stopping.join().unwrap().unwrap();
}
