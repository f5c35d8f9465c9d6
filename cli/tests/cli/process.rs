//! Runs `quorate` with a temporary home directory.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::LazyLock;

use quorate_tests::{FIXED_SPACE, long_timeout_variables};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use tempfile::TempDir;

/// The path of the tested command.
pub(crate) fn binary() -> &'static str {
    static PATH: LazyLock<PathBuf> = LazyLock::new(quorate_tests::program);
    PATH.to_str().unwrap()
}

/// A temporary home directory, with its own contexts and temporary files.
pub(crate) struct Home {
    dir: TempDir,
}

/// Exit status and output of a finished command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Home {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("tmp")).unwrap();
        Self { dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn text_path(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// The number of entries in the directory for temporary files.
    pub(crate) fn temporary_files(&self) -> usize {
        std::fs::read_dir(self.path("tmp")).unwrap().count()
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.program(binary());
        command.args(arguments);
        command
    }

    /// A command with this home directory and without inherited settings.
    pub(crate) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("QUORATE_") {
                command.env_remove(name);
            }
        }
        command
            .envs([FIXED_SPACE])
            .envs(long_timeout_variables())
            .env("HOME", self.dir.path())
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("TMPDIR", self.path("tmp"))
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::of(&mut self.command(arguments))
    }

    pub(crate) fn run_with_input(&self, arguments: &[&str], input: &str) -> CommandOutput {
        let mut command = self.command(arguments);
        let pipes = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = pipes.spawn().unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        CommandOutput::from(child.wait_with_output().unwrap())
    }

    /// Runs a command that must succeed and print one JSON object.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let ran = self.run(&[arguments, &["--json"]].concat());
        assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.stderr);
        let objects = ran.objects();
        assert_eq!(objects.len(), 1, "{}", ran.stdout);
        objects[0].clone()
    }
}

impl CommandOutput {
    pub(crate) fn of(command: &mut Command) -> Self {
        Self::from(command.output().unwrap())
    }

    /// Parses each line of standard output as JSON.
    pub(crate) fn objects(&self) -> Vec<Value> {
        self.stdout
            .lines()
            .map(|line| serde_json::from_str(line).expect(line))
            .collect()
    }

    /// Parses the error on standard error as JSON.
    pub(crate) fn error(&self) -> Value {
        let line: Value = serde_json::from_str(self.stderr.trim()).expect(&self.stderr);
        let error = line["error"].clone();
        for key in [
            "code",
            "kind",
            "message",
            "cause",
            "help",
            "retryable",
            "outcome",
        ] {
            assert!(error.get(key).is_some(), "no {key} in {line}");
        }
        error
    }
}

impl From<std::process::Output> for CommandOutput {
    fn from(output: std::process::Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// Checks that an object has exactly these members.
#[track_caller]
pub(crate) fn assert_keys(object: &Value, expected: &[&str]) {
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    let found: Vec<_> = object
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    assert_eq!(found, expected);
}

pub(crate) fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// A running process that prints JSON events, one per line.
pub(crate) struct JsonProcess {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl JsonProcess {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        Self { child, lines }
    }

    /// Waits for the next event.
    pub(crate) fn next(&mut self) -> Value {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        serde_json::from_str(&line).expect(&line)
    }

    /// Waits for the next event, which must have this name. Changes of leaders are left out,
    /// because they can come at any time.
    pub(crate) fn event(&mut self, name: &str) -> Value {
        loop {
            let event = self.next();
            if event["event"] != "leader_change" {
                assert_eq!(event["event"], name, "{event}");
                return event;
            }
        }
    }

    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).unwrap()
    }

    /// Sends a signal and returns the exit status.
    pub(crate) fn end(&mut self, signal: Signal) -> Option<i32> {
        kill(self.pid(), signal);
        self.child.wait().unwrap().code()
    }

    pub(crate) fn wait(&mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

impl Drop for JsonProcess {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.end(Signal::TERM);
        }
    }
}

pub(crate) fn kill(pid: i32, signal: Signal) {
    rustix::process::kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

/// Waits until a process ends, which need not be a child of this one.
#[cfg(target_os = "linux")]
pub(crate) fn wait_until_gone(pid: i32) {
    use rustix::event::{PollFd, PollFlags};
    use rustix::process::PidfdFlags;
    let process = Pid::from_raw(pid).unwrap();
    let Ok(handle) = rustix::process::pidfd_open(process, PidfdFlags::NONBLOCK) else {
        return;
    };
    let mut events = [PollFd::new(&handle, PollFlags::IN)];
    rustix::event::poll(&mut events, None).unwrap();
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn wait_until_gone(pid: i32) {
    quorate_tests::eventually_blocking("the end of the process", || {
        rustix::process::test_kill_process(Pid::from_raw(pid).unwrap()).err()
    });
}
