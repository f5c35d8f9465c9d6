//! `quorate serve`: runs a broker until it is stopped or fails.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate_broker::audit::AuditLog;
use quorate_broker::config::{Config, ConfigSource};
use quorate_broker::{Broker, InitMode};
use serde::Serialize;
use tokio::sync::{Notify, oneshot};

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::process::signals::{Hangup, Stop, stop_with_parent};
use crate::process::{clock, runtime};
use crate::server::audit_log::AuditFile;
use crate::server::certificate::prepare_files;
use crate::server::config::{load, read_config};
use crate::server::failures::{broker_failed, start_failed};
use crate::server::gateway::BrokerGateway;
use crate::server::notify::SystemdNotifier;
use crate::server::{
    diagnostics, first_start, gateway, open_files, start_check, thread_limit, traces, verification,
};

/// The gateway may take the shutdown timeout divided by this; as much is reserved for closing the
/// logs.
const SHUTDOWN_SHARE: u32 = 5;
/// How long the process waits at exit for the audit log to be written.
const AUDIT_END_MAX: Duration = Duration::from_secs(1);

/// Arguments of `serve`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Allow an empty data directory: join the cluster of the peers, or bootstrap a new one if all
    /// of them are new too
    #[arg(long)]
    init: bool,
    /// Allow an empty data directory, and only join: after `quorate cluster replace`
    #[arg(long, conflicts_with = "init")]
    replace: bool,
    /// Start from a copy of the data directory that was taken before the broker shut down. Only if
    /// the original is lost and nothing was acknowledged after the copy
    #[arg(long, conflicts_with_all = ["init", "replace"])]
    accept_copy: bool,
    /// Check the configuration and its files, then exit
    #[arg(long)]
    check: bool,
    /// Print the effective configuration and the source of each value, then exit
    #[arg(long, conflicts_with = "check")]
    print_config: bool,
    /// Exit when the process with this id exits
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<i32>,
}

impl Arguments {
    fn mode(&self) -> InitMode {
        match (self.init, self.replace, self.accept_copy) {
            (true, ..) => InitMode::Init,
            (_, true, _) => InitMode::Replace,
            (.., true) => InitMode::AcceptCopy,
            (false, false, false) => InitMode::Open,
        }
    }
}

#[derive(Serialize)]
struct Checked {
    ok: bool,
}

#[derive(Serialize)]
struct Ready<'a> {
    event: &'static str,
    id: u16,
    name: &'a str,
    client: SocketAddr,
    peer: SocketAddr,
    gateway: Option<SocketAddr>,
    version: &'static str,
}

/// Runs a broker, or checks or prints its configuration.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    if let Some(parent) = arguments.parent {
        stop_with_parent(parent)?;
    }
    let output = &invocation.output;
    let mut config = load(arguments.config.as_deref(), invocation)?;
    if arguments.print_config {
        return print(&config, output);
    }
    if !arguments.check && prepare_files(&config)? {
        let file = config.tls.cert_file.display();
        output.note(format_args!(
            "issued a new certificate for this broker: {file}"
        ));
    }
    let mode = first_start::mode(&config, arguments.mode());
    let findings = verification::findings(&config, mode).into_iter();
    let warnings: Vec<_> = findings.map(|(_, found)| found).collect::<Result<_, _>>()?;
    for (problem, help) in warnings.into_iter().flatten() {
        output.note(format_args!("warning: {problem}; {help}"));
    }
    if arguments.check {
        gateway::check_for_service(&config, output)?;
        return checked(output);
    }

    // The log needs a thread too, so the check comes first.
    let wanted_threads = config.node.threads;
    config.node.threads = thread_limit::allowed(wanted_threads)?;
    logging::start_broker(config.logging);
    if config.node.threads < wanted_threads {
        thread_limit::warn_of_one_thread(wanted_threads);
    }
    open_files::raise_limit();

    let source = Arc::new(ServedConfig {
        file: arguments.config.clone(),
        flags: invocation.overrides.clone(),
        at_start: config.clone(),
        asked: Notify::new(),
    });
    runtime::run(serve(config, source, mode, output))
}

fn print(config: &Config, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.line(config.print_json())?;
    } else {
        output.line(config.print().trim_end())?;
    }
    Ok(Exit::Done)
}

fn checked(output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(&Checked { ok: true })?;
    } else {
        output.line("configuration and files are valid")?;
    }
    Ok(Exit::Done)
}

/// Flushes the audit log when dropped.
struct AuditGuard(Option<Arc<AuditFile>>);

impl Drop for AuditGuard {
    fn drop(&mut self) {
        if let Some(log) = &self.0 {
            log.finish(AUDIT_END_MAX);
        }
    }
}

fn open_audit_log(config: &Config) -> Result<Option<Arc<AuditFile>>, Failure> {
    let Some(path) = &config.audit.file else {
        return Ok(None);
    };
    let opened = AuditFile::open(path, &config.node.name)
        .map_err(|error| Failure::file("write to `logging.audit_file`", path, &error))?;
    Ok(Some(opened))
}

/// Reloads the configuration of this process.
struct ServedConfig {
    file: Option<PathBuf>,
    flags: Vec<(String, String)>,
    at_start: Config,
    /// Notified with each reload. The gateway then reads its certificates, even if the
    /// configuration has an error.
    asked: Notify,
}

impl ConfigSource for ServedConfig {
    fn read(&self) -> Result<Config, String> {
        self.asked.notify_one();
        read_config(self.file.as_deref(), &self.flags)
    }

    fn applied(&self, config: &Config) {
        logging::set_level(config.logging.level);
    }

    fn check_start(&self) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>> + Send>> {
        let (file, flags) = (self.file.clone(), self.flags.clone());
        let (at_start, (sender, compared)) = (self.at_start.clone(), oneshot::channel());
        let compare = move || {
            // After an upgrade, the file may have settings that only the new program knows.
            let next = read_config(file.as_deref(), &flags).ok();
            drop(sender.send(next.map_or(Ok(()), |next| {
                start_check::compare(&at_start, &next)?;
                start_check::check_member(&at_start, &next)
            })));
        };
        // On a thread of its own, because it reads the data directory, whose disk may hang.
        let started = thread::Builder::new().name("check".into()).spawn(compare);
        let checked = start_check::run(self.file.as_deref(), &self.flags);
        Box::pin(async {
            started.map_err(|error| format!("cannot start a thread for the check: {error}"))?;
            checked.await?;
            let panicked = |_| "the check of the data directory has panicked".to_owned();
            compared.await.map_err(panicked)?
        })
    }
}

async fn serve(
    config: Config,
    source: Arc<ServedConfig>,
    mode: InitMode,
    output: &Output,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let mut hangup = Hangup::listen()?;
    let id = config.node.id.get();
    let name = config.node.name.clone();
    let within = config.limits.shutdown_max;
    let notifier = SystemdNotifier::of_environment();
    // Startup waits for other brokers indefinitely, so a signal must be able to cancel it.
    let mut environment = traces::environment(&config);
    let audit = open_audit_log(&config)?;
    environment.audit = audit.clone().map(|log| log as Arc<dyn AuditLog>);
    environment.configuration = Some(Arc::clone(&source) as Arc<dyn ConfigSource>);
    let _audit = AuditGuard(audit);
    let started = tokio::select! {
        started = Broker::start(config.clone(), mode, environment) => started,
        () = stop.requested() => return Ok(Exit::Done),
        never = notifier.report_long_start() => match never {},
    };
    let broker = started.map_err(|error| start_failed(&error))?;
    let served = Arc::clone(&source);
    diagnostics::attach(&broker, move || {
        read_config(served.file.as_deref(), &served.flags).map(drop)
    });
    let gateway = tokio::select! {
        gateway = BrokerGateway::start(&config, &broker) => gateway?,
        () = stop.requested() => return stop_all(broker, None, stop, within).await,
    };
    let http = gateway.as_ref().map(BrokerGateway::address);
    first_start::clear(&config.node.data_dir);
    notifier.ready(format_args!("{name} is ready"));
    announce(&broker, http, id, &name, output)?;
    let failed = loop {
        tokio::select! {
            exit = broker.failed() => break Some(exit),
            () = stop.requested() => break None,
            never = notifier.watch(|| broker.monitor().health().live) => match never {},
            () = hangup.received() => {
                // The log has the reason if it fails.
                drop(broker.reload());
            }
            () = source.asked.notified() => {
                gateway.iter().for_each(BrokerGateway::reload_certificates);
            }
        }
    };
    notifier.stopping();
    if failed == Some(quorate_broker::Exit::RestartRequested) {
        stop_all(broker, gateway, stop, within).await?;
        return Ok(Exit::RestartRequested);
    }
    if failed == Some(quorate_broker::Exit::Removed) {
        // Its clients are sent to other brokers. The exit status must say that it was removed,
        // however that ends.
        drop(stop_all(broker, gateway, stop, within).await);
        return Err(broker_failed(quorate_broker::Exit::Removed));
    }
    if let Some(failure) = failed {
        return Err(broker_failed(failure));
    }
    stop_all(broker, gateway, stop, within).await
}

/// Stops the gateway before the broker, because it is a client of the broker. All steps together
/// take at most the time `within`.
async fn stop_all(
    broker: Broker,
    gateway: Option<BrokerGateway>,
    mut stop: Stop,
    within: Duration,
) -> Result<Exit, Failure> {
    let began = clock::now();
    let share = within / SHUTDOWN_SHARE;
    let stopping = async {
        if let Some(gateway) = gateway {
            gateway.close(share).await;
        }
        let left = within.saturating_sub(clock::since(began));
        broker.shut_down(left.saturating_sub(share)).await
    };
    tokio::select! {
        stopped = stopping => stopped.map(|()| Exit::Done).map_err(broker_failed),
        () = tokio::time::sleep(within) => {
            tracing::warn!(?within, "shutdown timed out; the next start recovers what was not closed");
            Ok(Exit::TimedOut)
        }
        () = stop.requested() => Ok(Exit::Interrupted),
    }
}

fn announce(
    broker: &Broker,
    gateway: Option<SocketAddr>,
    id: u16,
    name: &str,
    output: &Output,
) -> Result<(), Failure> {
    let client = broker.client_address();
    let peer = broker.peer_address();
    if output.is_json() {
        let version = env!("CARGO_PKG_VERSION");
        output.object(&Ready {
            event: "ready",
            id,
            name,
            client,
            peer,
            gateway,
            version,
        })?;
    } else {
        let http = gateway.map_or_else(String::new, |at| format!(", HTTP at https://{at}"));
        output.line(format_args!(
            "{name} is ready: clients at {client}, other brokers at {peer}{http}"
        ))?;
    }
    output.flush()
}
