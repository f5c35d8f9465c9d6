//! A process that kills the running commands of `work` when `work` exits, even on SIGKILL.
//!
//! It reads a line `+N` from standard input when process group N starts, and `-N` when that command
//! has exited. The input closes when `work` exits. A command gets its message only after its line
//! is written: if `work` is killed before that, the command keeps running with an empty input.

use std::collections::HashSet;
use std::io;
use std::io::{PipeWriter, Write};
use std::process::Stdio;

use rustix::io::Errno;
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::failure::{Exit, Failure};
use crate::process::runtime;
use crate::process::signals::Stop;

/// The pipe to the watchdog process.
#[derive(Debug)]
pub(super) struct Watchdog(PipeWriter);

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        Command::new(std::env::current_exe()?)
            .arg("work-watchdog")
            .stdin(reader)
            .stdout(Stdio::null())
            // A signal to the process group of `work` must not reach it.
            .process_group(0)
            .spawn()?;
        Ok(Self(writer))
    }

    pub(super) fn watch(&self, group: Pid) -> io::Result<()> {
        self.send('+', group)
    }

    pub(super) fn forget(&self, group: Pid) -> io::Result<()> {
        self.send('-', group)
    }

    fn send(&self, sign: char, group: Pid) -> io::Result<()> {
        // One write, so that no line is cut off.
        (&self.0).write_all(format!("{sign}{}\n", group.as_raw_pid()).as_bytes())
    }
}

/// Kills all remaining processes of a process group.
pub(super) fn kill_group(group: Pid) -> io::Result<()> {
    match rustix::process::kill_process_group(group, Signal::KILL) {
        Err(Errno::SRCH) => Ok(()),
        // macOS answers so for a group whose processes have exited but were not yet waited for.
        Err(Errno::PERM) if cfg!(target_os = "macos") => Ok(()),
        killed => Ok(killed?),
    }
}

/// Runs the watchdog process.
pub(crate) fn run() -> Result<Exit, Failure> {
    runtime::run(async {
        // A service manager sends SIGTERM to all processes, after which `work` still waits for its
        // commands.
        let _ignored = Stop::listen()?;
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        let mut groups = HashSet::new();
        let unreadable = |error| Failure::system("cannot read from `quorate work`", &error);
        while let Some(line) = lines.next_line().await.map_err(unreadable)? {
            // For kill(2), process group 1 means all processes.
            let number = line.get(1..).and_then(|number| number.parse().ok());
            let group = number
                .filter(|number| *number > 1)
                .and_then(Pid::from_raw)
                .ok_or_else(|| Failure::usage("only `quorate work` starts this command"))?;
            if line.starts_with('+') {
                groups.insert(group);
            } else {
                groups.remove(&group);
            };
        }
        let killed: Vec<_> = groups.into_iter().map(kill_group).collect();
        let killed: io::Result<()> = killed.into_iter().collect();
        killed
            .map_err(|error| Failure::system("cannot kill a command of `quorate work`", &error))?;
        Ok(Exit::Done)
    })
}
