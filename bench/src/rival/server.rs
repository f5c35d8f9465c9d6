//! Server processes of other brokers. They are child processes on loopback and end with the run.

use std::ffi::OsStr;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::error::BenchError;
use crate::rival_setup::RivalSetup;
use crate::target::GroupConfig;
use crate::workers::TargetConfig;
use crate::workload::context;

/// Lines of the log that an error shows.
const LOG_LINES: usize = 5;

/// The durability of an ack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckMode {
    /// The default of the broker: it acknowledges before the flush.
    Default,
    /// The broker flushes before it acknowledges.
    Flushed,
}

/// The inputs for starting servers.
pub(super) struct ServerSetup<'a> {
    pub(super) home: &'a Path,
    pub(super) rival_setup: &'a RivalSetup,
    pub(super) ack_mode: AckMode,
    pub(super) replicas: u32,
    /// The number of streams.
    pub(super) partitions: u32,
    /// The name of the first stream.
    pub(super) topic: &'a str,
    /// The consumer group that reads it.
    pub(super) group: Option<&'a GroupConfig>,
}

/// Running servers with an empty stream.
pub(super) struct StartedRival {
    pub(super) servers: Vec<Server>,
    pub(super) target: TargetConfig,
    pub(super) replicas: u32,
    /// With more messages in flight the broker refuses some, or gains nothing.
    pub(super) in_flight_max: u64,
    /// A description of the settings for the report.
    pub(super) settings: String,
}

/// A running server process. It is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Server {
    child: Child,
    name: String,
    log: PathBuf,
}

impl Server {
    /// Starts `program`, which writes to a log in `dir`.
    pub(super) fn start(
        program: &str,
        name: String,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
        dir: &Path,
    ) -> Result<Self, BenchError> {
        let failed = |error| BenchError::Rival(format!("cannot start {program}: {error}"));
        let log = dir.join("log");
        let output = File::create(&log).map_err(failed)?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(failed)?)
            .stderr(output)
            .spawn()
            .map_err(failed)?;
        Ok(Self { child, name, log })
    }

    /// The process, for the monitor.
    pub(super) fn process(&self) -> context::ServerProcess {
        context::ServerProcess {
            name: self.name.clone(),
            pid: self.child.id(),
        }
    }

    /// Fails with the tail of the log if the server has exited.
    pub(super) fn check(&mut self) -> Result<(), BenchError> {
        let status = match self.child.try_wait() {
            Ok(None) => return Ok(()),
            Ok(Some(status)) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let text =
            std::fs::read_to_string(&self.log).unwrap_or_else(|error| format!("no log: {error}"));
        let lines: Vec<_> = text.lines().collect();
        let (_, end) = lines.split_at(lines.len().saturating_sub(LOG_LINES));
        let name = &self.name;
        let end = end.join("\n");
        Err(BenchError::Rival(format!(
            "{name} ended ({status}):\n{end}"
        )))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // An error means that the server has already exited.
        let _ended = self.child.kill().and_then(|()| self.child.wait()).is_ok();
    }
}

/// The output of `program --version`. Fails if the program is not installed.
pub(super) fn version(program: &str) -> Result<String, BenchError> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| {
        BenchError::Rival(format!(
            "cannot run {program}: {error}; install it, or add it to the PATH"
        ))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default().trim();
    Ok(line.to_owned())
}

/// A free port. Another process may take it before the server does.
pub(super) fn free_port() -> Result<u16, BenchError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let address = listener
        .and_then(|listener| listener.local_addr())
        .map_err(BenchError::system("cannot find a free port on loopback"))?;
    Ok(address.port())
}

/// Creates the directory of one server.
pub(super) fn directory(home: &Path, name: &str) -> Result<PathBuf, BenchError> {
    let path = home.join(name);
    let made = std::fs::create_dir_all(&path);
    made.map_err(BenchError::system(
        "cannot create the directory of another broker",
    ))?;
    Ok(path)
}
