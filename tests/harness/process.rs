//! Starts `quorate serve` as a child process, sends signals to it, and waits for its exit.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::{env, fs};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

/// The environment variable with which a broker reports the same free space on every machine.
pub const FIXED_SPACE: (&str, &str) = ("QRT_FIXED_SPACE", "1");

/// The result of a start that failed.
#[derive(Debug)]
pub struct FailedStart {
    /// The exit status.
    pub code: Option<i32>,
    /// The output on standard error.
    pub stderr: String,
}

/// How to start a process.
#[derive(Debug, Default)]
pub(crate) struct Launch {
    /// A command that runs the broker in another namespace; may be empty.
    pub(crate) prefix: Vec<OsString>,
    /// The broker's arguments.
    pub(crate) arguments: Vec<OsString>,
    /// Environment variables in addition to the inherited ones.
    pub(crate) variables: Vec<(String, OsString)>,
    /// The file that receives its standard error.
    pub(crate) log: PathBuf,
}

/// A running process. Dropping this kills it.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    pid: Pid,
    log: PathBuf,
    /// Kept open, because the broker may write to it at any time.
    stdout: BufReader<ChildStdout>,
}

impl Process {
    /// Starts a broker.
    pub(crate) fn launch(launch: &Launch) -> Self {
        let mut child = spawn(launch);
        let pid = child.id().and_then(|id| i32::try_from(id).ok());
        Self {
            pid: pid.and_then(Pid::from_raw).expect("a process id"),
            log: launch.log.clone(),
            stdout: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }

    /// Waits for the `ready` event.
    pub(crate) async fn ready(&mut self) -> Value {
        let mut line = String::new();
        self.stdout.read_line(&mut line).await.unwrap();
        let ready: Value = serde_json::from_str(&line).unwrap_or_default();
        let is_ready = ready.get("event").and_then(Value::as_str) == Some("ready");
        assert!(is_ready, "the broker is not ready:\n{}", written(&self.log));
        ready
    }

    /// Runs a broker that is expected to exit instead of starting.
    pub(crate) async fn expect_failed_start(launch: &Launch) -> FailedStart {
        let before = written(&launch.log).len();
        let mut child = spawn(launch);
        let status = child.wait().await.unwrap();
        FailedStart {
            code: status.code(),
            stderr: written(&launch.log).split_off(before),
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id().expect("the process was not waited for")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid, signal).unwrap();
    }

    pub(crate) async fn wait_for_exit(mut self) -> ExitStatus {
        self.child.wait().await.unwrap()
    }
}

/// The content of a log file.
pub(crate) fn written(log: &Path) -> String {
    fs::read_to_string(log).unwrap_or_default()
}

fn spawn(launch: &Launch) -> Child {
    let log = fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(&launch.log)
        .unwrap();
    let mut line = launch.prefix.clone();
    line.push(program().into());
    let (first, rest) = line.split_first().unwrap();
    let mut command = Command::new(first);
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    command
        .env_remove(FIXED_SPACE.0)
        // A test with thousands of clients sets it for itself.
        .env_remove("MALLOC_MMAP_THRESHOLD_")
        .args(rest)
        .args(&launch.arguments)
        .envs(launch.variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Where Cargo puts the programs of this test's profile, such as `target/debug`.
#[must_use]
pub fn profile_directory() -> PathBuf {
    // PROFILE/build/PACKAGE/HASH/out/TEST
    let test = env::current_exe().unwrap();
    test.ancestors().nth(5).unwrap().to_path_buf()
}

/// The tested binary: `QUORATE_BIN`, or the one in the build directory of this test. Cargo
/// keeps that one current only for the tests of `quorate-cli`; others must build it first.
#[must_use]
pub fn program() -> PathBuf {
    if let Some(named) = env::var_os("QUORATE_BIN") {
        // Commands run in other directories.
        return std::path::absolute(named).unwrap();
    }
    let built = profile_directory().join("quorate");
    assert!(
        built.exists(),
        "{} does not exist: run `cargo build --bin quorate` first, or name one in QUORATE_BIN",
        built.display()
    );
    built
}
