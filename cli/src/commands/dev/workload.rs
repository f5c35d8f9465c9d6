//! Runs the command of `quorate dev -- CMD` with the cluster's context.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use rustix::process::Signal;
use tokio::process::{Child, Command};

use crate::failure::{Exit, Failure};
use crate::local;

/// The running command, if there is one.
#[derive(Debug)]
pub(super) struct Workload {
    process: Option<Child>,
}

impl Workload {
    /// Starts the command, if there is one.
    pub(super) fn start(
        command: &[OsString],
        variables: &[(String, String)],
    ) -> Result<Self, Failure> {
        let Some((program, arguments)) = command.split_first() else {
            return Ok(Self { process: None });
        };
        let name = program.to_string_lossy();
        let process = Command::new(program)
            .args(arguments)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| Failure::system(format_args!("cannot run {name}"), &error))?;
        Ok(Self {
            process: Some(process),
        })
    }

    /// Waits until the command exits and returns its status. Never returns without a command.
    /// Cancel-safe.
    pub(super) async fn ended(&mut self) -> Result<Exit, Failure> {
        match &mut self.process {
            Some(process) => wait(process).await,
            None => std::future::pending().await,
        }
    }

    /// Sends SIGTERM to the command and returns its status.
    pub(super) async fn stop(&mut self) -> Result<Exit, Failure> {
        let Some(process) = &mut self.process else {
            return Ok(Exit::Done);
        };
        if let Some(pid) = process.id() {
            local::signal(pid, Signal::TERM);
        }
        wait(process).await
    }
}

async fn wait(process: &mut Child) -> Result<Exit, Failure> {
    let status = process.wait().await;
    status
        .map(exit)
        .map_err(|error| Failure::system("cannot wait for the command", &error))
}

/// The exit status as in a shell: 128 plus the signal number for a killed process.
fn exit(status: ExitStatus) -> Exit {
    let signal = status.signal().map(|signal| signal.saturating_add(128));
    let code = status
        .code()
        .or(signal)
        .and_then(|code| u8::try_from(code).ok());
    code.map_or(Exit::Failed, Exit::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn exit_status_is_that_of_the_command() {
        for (script, code) in [("exit 0", 0), ("exit 7", 7), ("kill -KILL $$", 137)] {
            let command = ["sh", "-c", script].map(OsString::from);
            let mut workload = Workload::start(&command, &[]).unwrap();
            assert_eq!(workload.ended().await.unwrap().code(), code);
        }
    }

    #[tokio::test]
    async fn command_receives_the_variables() {
        let command = ["sh", "-c", "test \"$QUORATE_CONTEXT\" = try"].map(OsString::from);
        let context = ("QUORATE_CONTEXT".to_owned(), "try".to_owned());
        let mut workload = Workload::start(&command, &[context]).unwrap();
        assert_eq!(workload.ended().await.unwrap().code(), 0);
    }
}
