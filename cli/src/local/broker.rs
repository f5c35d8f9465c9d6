//! A broker of a local cluster, as a child process.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{env, fs};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use crate::failure::{Exit, Failure};
use crate::local::layout;
use crate::local::layout::Layout;
use crate::process::cores;

/// How long a broker may take to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// A broker stops within 25 s, the default of `limits.shutdown_ms_max`. After this time it is
/// killed.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);
/// The file in the data directory by which a broker recognises a crash.
const RUNNING_FILE: &str = "running";
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The last lines of the log that an error shows.
const LOG_TAIL_LINES: usize = 12;

/// A broker, running or not.
#[derive(Debug)]
pub(crate) struct BrokerProcess {
    id: u16,
    /// Another version's `quorate`; `None`: this program.
    program: Option<PathBuf>,
    arguments: Vec<OsString>,
    /// Its share of the machine.
    cores: usize,
    log: PathBuf,
    data_dir: PathBuf,
    addresses: [String; 2],
    gateway: Option<String>,
    running: Option<Running>,
    /// Whether the last process has found that the broker was removed from its cluster.
    removed: bool,
    /// Whether its crashes count as planned stops.
    forgets_crashes: bool,
}

#[derive(Debug)]
struct Running {
    process: Child,
    pid: u32,
    /// Kept open, because the broker writes to it.
    stdout: BufReader<ChildStdout>,
}

/// An error as `serve --json` prints it.
#[derive(Deserialize)]
struct ErrorLine {
    error: ReportedFailure,
}

#[derive(Deserialize)]
struct ReportedFailure {
    message: String,
    help: Option<String>,
}

#[derive(Deserialize)]
struct Ready {
    event: String,
}

impl BrokerProcess {
    pub(crate) fn new(layout: &Layout, id: u16, overrides: &[(String, String)]) -> Self {
        let mut arguments: Vec<OsString> = vec!["serve".into(), "--json".into()];
        arguments.extend(["--config".into(), layout.config(id).into()]);
        for (key, value) in overrides {
            arguments.extend(["--set".into(), format!("{key}={value}").into()]);
        }
        if layout.is_new(id) {
            arguments.push("--init".into());
        }
        let ports = layout.ports();
        Self {
            id,
            program: None,
            arguments,
            cores: cores::usable() / usize::from(ports.nodes()),
            log: layout.log(id),
            data_dir: layout.data_dir(id),
            addresses: [ports.client_address(id), ports.peer_address(id)],
            gateway: ports.gateway_address(id),
            running: None,
            removed: false,
            forgets_crashes: false,
        }
    }

    /// The broker's id.
    pub(crate) const fn id(&self) -> u16 {
        self.id
    }

    /// The broker's name.
    pub(crate) fn name(&self) -> String {
        layout::name(self.id)
    }

    pub(crate) fn client_address(&self) -> String {
        let [client, _] = &self.addresses;
        client.clone()
    }

    /// The address for other brokers.
    pub(crate) fn peer_address(&self) -> String {
        let [_, peer] = &self.addresses;
        peer.clone()
    }

    /// The address of its HTTP gateway, if it has one.
    pub(crate) fn gateway_address(&self) -> Option<String> {
        self.gateway.clone()
    }

    /// The data directory.
    pub(crate) const fn data_dir(&self) -> &PathBuf {
        &self.data_dir
    }

    /// The program that the next start runs; `None`: this one.
    pub(crate) fn program(&self) -> Option<&Path> {
        self.program.as_deref()
    }

    /// Chooses the program that the next start runs.
    pub(crate) fn set_program(&mut self, program: Option<&Path>) {
        self.program = program.map(Path::to_owned);
    }

    /// Lets the broker lead again at once however often it is killed, instead of waiting as in a
    /// crash loop.
    pub(crate) const fn forget_crashes(&mut self) {
        self.forgets_crashes = true;
    }

    /// The process id, while it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.pid)
    }

    /// Starts the process and waits until the broker is ready.
    pub(crate) async fn start(&mut self) -> Result<(), Failure> {
        self.launch()?;
        self.ready().await
    }

    /// Starts the process.
    pub(crate) fn launch(&mut self) -> Result<(), Failure> {
        let running = self.data_dir.join(RUNNING_FILE);
        if self.forgets_crashes && running.exists() {
            fs::remove_file(&running).map_err(|error| Failure::file("delete", &running, &error))?;
        }
        let mut process = self.spawn()?;
        let pid = process.id().unwrap_or_default();
        let stdout = process
            .stdout
            .take()
            .ok_or_else(|| Failure::silent(Exit::Failed))?;
        self.running = Some(Running {
            process,
            pid,
            stdout: BufReader::new(stdout),
        });
        Ok(())
    }

    /// Waits until the started broker is ready. Kills it if it is not ready in time.
    pub(crate) async fn ready(&mut self) -> Result<(), Failure> {
        let Some(running) = &mut self.running else {
            return Err(Failure::silent(Exit::Failed));
        };
        let ready = tokio::time::timeout(READY_WITHIN, wait_until_ready(&mut running.stdout));
        let problem = match ready.await {
            Ok(true) => {
                // The data directory is initialized now.
                self.arguments.retain(|argument| argument != "--init");
                return Ok(());
            }
            Ok(false) => {
                // The process has closed its output, and is about to exit.
                let status = tokio::time::timeout(STOPPED_WITHIN, running.process.wait()).await;
                self.removed = matches!(status, Ok(Ok(status)) if says_removed(status));
                "failed to start"
            }
            Err(_) => "was not ready within 60 s",
        };
        // Dropping the process kills it.
        self.running = None;
        Err(self.failed(&format!("{} {problem}", self.name())))
    }

    /// Waits until the process exits. Never returns if it is not running. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Result<ExitStatus, Failure> {
        let Some(running) = &mut self.running else {
            return std::future::pending().await;
        };
        let status = running.process.wait().await;
        self.removed = matches!(status, Ok(status) if says_removed(status));
        status.map_err(|error| Failure::system("cannot wait for the broker", &error))
    }

    /// Whether the broker has exited because it was removed from its cluster.
    pub(crate) const fn is_removed(&self) -> bool {
        self.removed
    }

    /// Whether the process runs.
    pub(crate) fn is_running(&mut self) -> bool {
        let running = self.running.as_mut();
        running.is_some_and(|running| matches!(running.process.try_wait(), Ok(None)))
    }

    /// Waits until SIGSTOP has suspended all threads, which finish their flushes first. Fails if
    /// the process exits instead.
    pub(crate) async fn suspended(&mut self) -> Result<(), Failure> {
        let name = self.name();
        let waiting = async {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
            while self.is_running() {
                let pid = self
                    .pid()
                    .and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
                let state = pid.map(|pid| rustix::process::waitid(WaitId::Pid(pid), options));
                if matches!(state, Some(Ok(Some(_)))) {
                    return true;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            false
        };
        match tokio::time::timeout(STOPPED_WITHIN, waiting).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.failed(&format!("{name} exited unexpectedly"))),
            Err(_) => Err(self.failed(&format!("{name} was not suspended within 30 s"))),
        }
    }

    /// Sends SIGKILL.
    pub(crate) async fn kill(&mut self) -> Result<(), Failure> {
        let Some(mut running) = self.running.take() else {
            return Ok(());
        };
        let killed = running.process.kill().await;
        killed.map_err(|error| Failure::system("cannot kill the broker", &error))
    }

    /// Sends SIGTERM and waits for the process to exit; kills it after [`STOPPED_WITHIN`].
    pub(crate) async fn stop(&mut self) -> Result<(), Failure> {
        let Some(mut running) = self.running.take() else {
            return Ok(());
        };
        let failed = |error| Failure::system("cannot stop the broker", &error);
        if let Some(pid) = running.process.id() {
            signal(pid, Signal::TERM);
        }
        match tokio::time::timeout(STOPPED_WITHIN, running.process.wait()).await {
            Ok(status) => status.map(drop).map_err(failed),
            Err(_) => running.process.kill().await.map_err(failed),
        }
    }

    /// Starts the process in its own process group, so that Ctrl-C reaches only this program.
    fn spawn(&self) -> Result<Child, Failure> {
        let failed = |error| Failure::system("cannot start the broker", &error);
        let own = || env::current_exe().map_err(failed);
        let program = self.program.clone().map_or_else(own, Ok)?;
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(|error| Failure::file("write", &self.log, &error))?;
        let mut command = Command::new(program);
        for (name, _) in env::vars_os() {
            // It is no setting of the broker, and applies to its gateway.
            let is_kept = name == "QUORATE_PRODUCER__COMPRESSION";
            if quorate_broker::config::is_setting(&name.to_string_lossy()) && !is_kept {
                command.env_remove(name);
            }
        }
        command
            .env(cores::CORES_VARIABLE, self.cores.to_string())
            .args(&self.arguments)
            .arg("--parent")
            .arg(std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)
    }

    /// An error with the broker's last message as its cause.
    pub(crate) fn failed(&self, what: &str) -> Failure {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let failure = Failure::new(quorate::ErrorCode::INTERNAL, Exit::Failed, what);
        let last = lines
            .last()
            .and_then(|line| serde_json::from_str::<ErrorLine>(line).ok());
        if let Some(ErrorLine { error }) = last {
            let failure = failure.with_cause(error.message);
            return match error.help {
                Some(help) => failure.with_help(help),
                None => failure,
            };
        }
        match lines
            .get(lines.len().saturating_sub(LOG_TAIL_LINES)..)
            .unwrap_or_default()
        {
            [] => failure.with_cause("the broker's log is empty"),
            tail => failure.with_cause(tail.join("\n  ")),
        }
    }
}

fn says_removed(status: ExitStatus) -> bool {
    status.code() == Some(Exit::Removed.code().into())
}

/// Reads events until the broker is ready; returns false if it exits first.
async fn wait_until_ready(stdout: &mut BufReader<ChildStdout>) -> bool {
    let mut line = String::new();
    loop {
        line.clear();
        match stdout.read_line(&mut line).await {
            Ok(0) | Err(_) => return false,
            Ok(_) => {}
        }
        let ready = serde_json::from_str::<Ready>(&line);
        if ready.is_ok_and(|ready| ready.event == "ready") {
            return true;
        }
    }
}

/// Sends a signal to a child process. The child must not have been waited for, so that its id is
/// still valid.
pub(crate) fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // Fails only if the process has already exited.
        let _ = rustix::process::kill_process(pid, signal);
    }
}
