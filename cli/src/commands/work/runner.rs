//! Runs the command of `work` for one message, in a process group of its own.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate::GroupRecord;
use rustix::io::Errno;
use rustix::process::Pid;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::commands::work::environment;
use crate::commands::work::watchdog::{Watchdog, kill_group};
use crate::failure::Failure;
use crate::output;

/// The exit status with which a command rejects a message permanently: `EX_DATAERR` of sysexits.h.
const REJECTED: i32 = 65;
/// Transient errors of starting a program: a resource is exhausted, or the file is being replaced.
const TRANSIENT_ERRORS: [Errno; 5] = [
    Errno::AGAIN,
    Errno::NOMEM,
    Errno::MFILE,
    Errno::NFILE,
    Errno::TXTBSY,
];

/// The outcome of a command for its message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    Rejected,
    Failed(String),
    /// The command was killed by a second Ctrl-C, which says nothing about its message.
    Interrupted,
}

#[derive(Debug)]
pub(super) struct Runner {
    pub(super) program: OsString,
    pub(super) arguments: Vec<OsString>,
    pub(super) kill_after: Option<Duration>,
    pub(super) prints_json: bool,
    pub(super) watchdog: Watchdog,
    /// Set to kill all commands.
    pub(super) interrupted: watch::Sender<bool>,
}

impl Runner {
    /// An error means that no further message can be handled, whatever it contains.
    pub(super) async fn run(&self, record: &GroupRecord) -> Result<Verdict, Failure> {
        let mut child = match self.start(record) {
            Ok(child) => child,
            Err(error)
                if Errno::from_io_error(&error)
                    .is_some_and(|errno| TRANSIENT_ERRORS.contains(&errno)) =>
            {
                return Ok(Verdict::Failed(format!("cannot run the command: {error}")));
            }
            Err(error) => {
                let what = format!("cannot run `{}`", self.program.display());
                return Err(Failure::system(what, &error));
            }
        };
        let group = child
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?))
            .ok_or_else(|| Failure::local("the command has no process id"))?;
        let verdict = match self.watchdog.watch(group) {
            Ok(()) => Ok(self
                .wait_for_verdict(&mut child, record.value_bytes())
                .await),
            Err(error) => Err(Failure::system("the watchdog process has exited", &error)),
        };
        // No process of a failed attempt may overlap with the next attempt.
        if !matches!(verdict, Ok(Verdict::Done | Verdict::Rejected)) {
            let unkillable = |error| Failure::system("cannot kill the command", &error);
            kill_group(group).map_err(unkillable)?;
            // The command may have left its process group.
            if child.id().is_some() {
                child.kill().await.map_err(unkillable)?;
            }
        }
        // The verdict is valid without a watchdog. The next command reports that the watchdog has
        // exited.
        let _ = self.watchdog.forget(group);
        verdict
    }

    fn start(&self, record: &GroupRecord) -> io::Result<Child> {
        let mut command = Command::new(&self.program);
        environment::describe(record, &mut command);
        command
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(output::stdout_of_child(self.prints_json))
            // Ctrl-C in a terminal then reaches only `work`.
            .process_group(0)
            .spawn()
    }

    async fn wait_for_verdict(&self, child: &mut Child, value: &[u8]) -> Verdict {
        let input = child.stdin.take();
        let feeding = async {
            if let Some(mut input) = input {
                // A command may exit without reading all of its input.
                let _ = input.write_all(value).await;
            }
            std::future::pending::<Infallible>().await
        };
        let overdue = async {
            let Some(limit) = self.kill_after else {
                return std::future::pending().await;
            };
            tokio::time::sleep(limit).await;
            limit
        };
        let mut interrupted = self.interrupted.subscribe();
        let reason = tokio::select! {
            biased;
            status = child.wait() => match status {
                Ok(status) => return verdict(status),
                Err(error) => format!("cannot wait for the command: {error}"),
            },
            never = feeding => match never {},
            limit = overdue => format!("the command was killed at its time limit of {limit:?}"),
            _ = interrupted.wait_for(|interrupted| *interrupted) => return Verdict::Interrupted,
        };
        Verdict::Failed(reason)
    }
}

fn verdict(status: ExitStatus) -> Verdict {
    match status.code() {
        Some(0) => Verdict::Done,
        Some(REJECTED) => Verdict::Rejected,
        // Such as "exit status: 1" or "signal: 9 (SIGKILL)".
        _ => Verdict::Failed(format!("the command ended with {status}")),
    }
}
