//! `quorate serve`: runs a broker until it is stopped or fails.

use std::env;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

use quorate_broker::Broker;
use quorate_broker::InitMode;
use quorate_broker::StartError;
use quorate_broker::audit::AuditLog;
use quorate_broker::auth::CertificateAuthority;
use quorate_broker::config::Config;
use quorate_broker::config::ConfigError;
use quorate_broker::config::ConfigSource;
use quorate_broker::config::is_setting;
use quorate_broker::host_without_certificate;
use quorate_broker::metadata::MetadataStartError;
use quorate_broker::prepare_certificate;
use quorate_broker::transport::BindError;
use quorate_certs::CertificateReport;
use rustix::process::Pid;
use rustix::process::Signal;
use serde::Serialize;
use tokio::sync::Notify;

use crate::audit_log::AuditFile;
use crate::clock;
use crate::diagnostics;
use crate::failure::Exit;
use crate::failure::Failure;
use crate::first_start;
use crate::gateway;
use crate::gateway::BrokerGateway;
use crate::invocation::Invocation;
use crate::logging;
use crate::notify::SystemdNotifier;
use crate::open_files;
use crate::output::Output;
use crate::runtime;
use crate::stop::Hangup;
use crate::stop::Stop;
use crate::traces;
use crate::values;

/// The share of the time for a shutdown that the gateway may take, and the share that remains for closing the logs.
const SHUTDOWN_SHARE: u32 = 5;
/// How long the end of the process waits until the audit log is written.
const AUDIT_END_MAX: Duration = Duration::from_secs(1);
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;
const IDENTITY_HELP: &str =
    "check the files in [tls]; `quorate cert show FILE` shows their content";
const REMOVED_HELP: &str = "leave it off; to use it again, empty its data directory, run `quorate cluster add` for it (`quorate \
     cluster replace` if `quorate cluster status` lists it), then `quorate cluster rejoin` on this host";

/// Arguments of `serve`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Allow an empty data directory: join the cluster of the peers, or bootstrap a new one if all of them are new too
    #[arg(long)]
    init: bool,
    /// Allow an empty data directory, and only join: after `quorate cluster replace`
    #[arg(long, conflicts_with = "init")]
    replace: bool,
    /// As --init until this time, later as --replace. The manifests of version 0.2 have it
    #[arg(long, hide = true, value_name = "TIME", value_parser = values::time, conflicts_with_all = ["init", "replace"])]
    found_until: Option<SystemTime>,
    /// Start on a copy of the data folder that was made before the broker had shut down, if the original is lost and nothing
    /// was acknowledged after the copy
    #[arg(long, conflicts_with_all = ["init", "replace"])]
    accept_copy: bool,
    /// Check the configuration and its files, then exit
    #[arg(long)]
    check: bool,
    /// Print the effective configuration and the source of each value, then exit
    #[arg(long, conflicts_with = "check")]
    print_config: bool,
    /// Stop when this process ends
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<i32>,
}

impl Arguments {
    fn mode(&self) -> InitMode {
        if let Some(until) = self.found_until {
            return match clock::wall() < until {
                true => InitMode::Init,
                false => InitMode::Replace,
            };
        }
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
    let config = load(arguments.config.as_deref(), invocation)?;
    if arguments.print_config {
        return print(&config, output);
    }
    let pending = certificate_is_pending(&config)?;
    if !arguments.check {
        prepare_files(&config, pending, output)?;
    }
    check_files(&config)?;
    gateway::check(&config)?;
    if let Some((problem, help)) = unnamed_host(&config) {
        output.note(format_args!("warning: {problem}; {help}"));
    }
    if arguments.check {
        gateway::check_for_service(&config, output)?;
        return checked(output);
    }
    logging::start_broker(config.logging);
    open_files::raise_limit();
    let mode = match arguments.mode() {
        InitMode::Open => first_start::marked(&config.node.data_dir).unwrap_or(InitMode::Open),
        mode => mode,
    };
    let source = Arc::new(ServedConfig {
        file: arguments.config.clone(),
        flags: invocation.overrides.clone(),
        asked: Notify::new(),
    });
    runtime::run(serve(config, source, mode, output))
}

/// Makes the kernel send SIGTERM when the parent process ends. Fails if it has already ended.
pub(crate) fn stop_with_parent(parent: i32) -> Result<(), Failure> {
    rustix::process::set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| Failure::system("cannot watch the parent process", &error.into()))?;
    if rustix::process::getppid().map(Pid::as_raw_pid) == Some(parent) {
        return Ok(());
    }
    Err(Failure::silent(Exit::Interrupted))
}

/// Loads the configuration. Prints every problem before it returns an error.
pub(crate) fn load(file: Option<&Path>, invocation: &Invocation) -> Result<Config, Failure> {
    Config::load(file, variables()?, &invocation.overrides).map_err(|errors| {
        for error in &errors {
            invocation.output.failure(&refused(error));
        }
        Failure::silent(Exit::Usage)
    })
}

/// Loads the configuration, or returns all problems as one text.
pub(crate) fn read_config(
    file: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Config, String> {
    let variables = variables().map_err(|failure| failure.to_string())?;
    Config::load(file, variables, flags).map_err(|errors| {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        errors.join("; ")
    })
}

/// The environment variables that are settings of a broker. Other variables need not be UTF-8.
fn variables() -> Result<Vec<(String, String)>, Failure> {
    let mut found = Vec::new();
    for (name, value) in env::vars_os() {
        let Ok(name) = name.into_string() else {
            continue;
        };
        if !is_setting(&name) || quorate::option_of_variable(&name).is_some() {
            continue;
        }
        let value = value.into_string().map_err(|_| {
            Failure::usage(format!("the value of {name} is not UTF-8"))
                .with_help(format!("set {name} to UTF-8 text, or unset it"))
        })?;
        found.push((name, value));
    }
    Ok(found)
}

pub(crate) fn refused(error: &ConfigError) -> Failure {
    let failure = Failure::usage(error.to_string());
    match error.help() {
        Some(help) => failure.with_help(help),
        None => failure,
    }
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

/// Whether the start issues this broker's certificate with the authorities in `authority.dir`, because there is none or it
/// has expired. Also checks these authorities.
fn certificate_is_pending(config: &Config) -> Result<bool, Failure> {
    let Some(folder) = &config.authority_dir else {
        return Ok(false);
    };
    let unusable = |error: String| {
        let failure = Failure::identity(error);
        failure.with_help("authority.dir names the folder that `quorate cert init` created")
    };
    let authorities = config.tls.read_authorities();
    let (peer_cas, client_cas) = authorities.map_err(|error| unusable(error.to_string()))?;
    CertificateAuthority::open(folder, &config.node.cluster, (&peer_cas, &client_cas))
        .map_err(|error| unusable(error.to_string()))?;
    let file = &config.tls.cert_file;
    let host = host_without_certificate(config).or_else(|| {
        let advertised = config
            .listeners
            .advertise_client
            .as_deref()
            .filter(|_| !file.exists());
        Some(advertised?.rsplit_once(':')?.0.to_owned())
    });
    if let Some(host) = host.filter(|host| !quorate_certs::is_host(host)) {
        let message = format!("no certificate can name the host `{}`", host.escape_debug());
        return Err(Failure::usage(message)
            .with_help("correct listeners.advertise_client; a name has no dot at its end"));
    }
    let expired =
        quorate_certs::inspect(file).is_ok_and(|report| report.not_after <= clock::wall());
    Ok(expired || !file.exists())
}

/// What is wrong if clients would refuse the certificate at this broker's address, and the remedy.
pub(crate) fn unnamed_host(config: &Config) -> Option<(String, String)> {
    let host = host_without_certificate(config)?;
    let (file, name) = (config.tls.cert_file.display(), &config.node.name);
    let help = match config.authority_dir {
        Some(_) => "the next start of the broker adds it".to_owned(),
        None => {
            format!("issue another one: quorate cert issue broker {name} --ca DIR --san {host}")
        }
    };
    Some((
        format!("{file} does not name {host}, so clients refuse this broker there"),
        help,
    ))
}

/// Does what a broker that issues its own certificate does to its files before it starts.
fn prepare_files(config: &Config, pending: bool, output: &Output) -> Result<(), Failure> {
    if config.authority_dir.is_none() {
        return Ok(());
    }
    restore_key_mode(&config.tls.key_file)?;
    let moved = host_without_certificate(config).is_some();
    match pending || moved {
        true => issue_certificate(config, output),
        false => Ok(()),
    }
}

/// Takes the group's access away from a key of this user. Kubernetes adds it to every file of a volume with `fsGroup`.
fn restore_key_mode(file: &Path) -> Result<(), Failure> {
    let own = |key: &fs::Metadata| key.uid() == rustix::process::geteuid().as_raw();
    let Some(mode) = fs::metadata(file).ok().filter(own).map(|key| key.mode()) else {
        return Ok(());
    };
    // A key that all users could read may be known, and stays refused.
    if mode & GROUP_WRITE == 0 || mode & OTHERS != 0 {
        return Ok(());
    }
    fs::set_permissions(file, fs::Permissions::from_mode(0o600))
        .map_err(|error| Failure::file("change the mode of", file, &error))
}

fn issue_certificate(config: &Config, output: &Output) -> Result<(), Failure> {
    let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    prepare_certificate(config, now).map_err(|error| start_failed(&error.into()))?;
    if host_without_certificate(config).is_none() {
        let file = config.tls.cert_file.display();
        output.note(format_args!(
            "issued a new certificate for this broker: {file}"
        ));
    }
    Ok(())
}

/// Checks that the files exist and belong together, that the certificate names this broker, and that a development CA
/// is used on loopback only. Runs before the data folder is opened, so that a wrong certificate leaves no files there.
pub(crate) fn check_files(config: &Config) -> Result<(), Failure> {
    if certificate_is_pending(config)? {
        return Ok(());
    }
    let tls = &config.tls;
    tls.read()
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
    let authority = inspect(&tls.peer_ca_file)?;
    let listeners = [config.listeners.client, config.listeners.peer];
    if authority.development && !listeners.iter().all(|address| address.ip().is_loopback()) {
        let path = tls.peer_ca_file.display();
        return Err(Failure::identity(format!("{path} is a development CA"))
            .with_cause("its brokers may listen on loopback addresses only")
            .with_help("quorate cert init --cluster NAME --out DIR"));
    }
    inspect(&tls.client_ca_file)?;
    check_certificate(config)?;
    let matches = quorate_certs::key_matches(&tls.cert_file, &tls.key_file)
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
    if matches {
        return Ok(());
    }
    let (key, certificate) = (tls.key_file.display(), tls.cert_file.display());
    let message = format!("`tls.key_file` {key} does not belong to `tls.cert_file` {certificate}");
    Err(Failure::identity(message).with_help("use the key.pem next to the certificate"))
}

fn inspect(path: &Path) -> Result<CertificateReport, Failure> {
    quorate_certs::inspect(path)
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))
}

/// Checks that the certificate names this cluster and broker and has not expired.
fn check_certificate(config: &Config) -> Result<(), Failure> {
    let (cluster, name) = (&config.node.cluster, &config.node.name);
    let report = inspect(&config.tls.cert_file)?;
    let path = config.tls.cert_file.display();
    let wanted = format!("spiffe://{cluster}/broker/{name}");
    let help = format!(
        "quorate cert issue broker {name} --ca DIR --san HOST, or correct node.cluster and node.name"
    );
    let found = match &report.identity {
        Some(identity) => identity.to_string(),
        None => "no Quorate identity".to_owned(),
    };
    if found != wanted {
        let message =
            format!("`tls.cert_file` {path} belongs to {found}, but this broker is {wanted}");
        return Err(Failure::identity(message).with_help(help));
    }
    if report.not_after <= clock::wall() {
        let until = quorate_json::seconds(report.not_after);
        let message = format!("`tls.cert_file` {path} expired {until}");
        return Err(Failure::identity(message).with_help(help));
    }
    Ok(())
}

/// Waits for the last lines of the audit log when it is dropped.
struct AuditEnd(Option<Arc<AuditFile>>);

impl Drop for AuditEnd {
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
    let opened = AuditFile::open(path, &config.node.name);
    let opened =
        opened.map_err(|error| Failure::file("write to `logging.audit_file`", path, &error))?;
    Ok(Some(opened))
}

/// Reads the configuration of this process again.
struct ServedConfig {
    file: Option<PathBuf>,
    flags: Vec<(String, String)>,
    /// Notified with each reload. The gateway then reads its certificates, even if the configuration has an error.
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
        Box::pin(crate::start_check::run(self.file.as_deref(), &self.flags))
    }
}

async fn serve(
    config: Config,
    source: Arc<ServedConfig>,
    mode: InitMode,
    output: &Output,
) -> Result<Exit, Failure> {
    let (mut stop, mut hangup) = (Stop::listen()?, Hangup::listen()?);
    let (id, name) = (config.node.id.get(), config.node.name.clone());
    let within = config.limits.shutdown_max;
    let notifier = SystemdNotifier::of_environment();
    // The start waits for other brokers without a time limit, so a signal must be able to end it.
    let mut environment = traces::environment(&config)?;
    let audit = open_audit_log(&config)?;
    environment.audit = audit.clone().map(|log| log as Arc<dyn AuditLog>);
    environment.configuration = Some(Arc::clone(&source) as Arc<dyn ConfigSource>);
    let _audit = AuditEnd(audit);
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
    first_start::end(&config.node.data_dir);
    notifier.ready(format_args!("{name} is ready"));
    announce((&broker, http), id, &name, output)?;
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
    if let Some(failure) = failed {
        return Err(broker_failed(failure));
    }
    stop_all(broker, gateway, stop, within).await
}

/// Stops the gateway before the broker, because it is a client of the broker. All steps together take at most the time
/// `within`.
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
        broker.drain(left.saturating_sub(share)).await;
    };
    tokio::select! {
        () = stopping => Ok(Exit::Done),
        () = tokio::time::sleep(within) => {
            tracing::warn!(?within, "the time for the shutdown is over; the next start recovers what was not closed");
            Ok(Exit::Done)
        }
        () = stop.requested() => Ok(Exit::Interrupted),
    }
}

fn announce(
    (broker, gateway): (&Broker, Option<SocketAddr>),
    id: u16,
    name: &str,
    output: &Output,
) -> Result<(), Failure> {
    let (client, peer) = (broker.client_address(), broker.peer_address());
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

pub(crate) fn start_failed(error: &StartError) -> Failure {
    let message = error.to_string();
    match error {
        StartError::NotInitialised(_) => Failure::usage(message).with_help(
            "for a new broker add --init; for a member that lost its disk use `quorate cluster replace`, \
             then `quorate serve --replace`",
        ),
        StartError::LostData { id, file, .. } => Failure::usage(message).with_help(format!(
            "mount its disk; if the data is lost, run `quorate cluster replace {id}`, then `quorate cluster rejoin` on this \
             host; only if the whole cluster is given up, delete {} to start a new one",
            file.display()
        )),
        StartError::Metadata(MetadataStartError::AllEmpty(file)) => Failure::usage(message).with_help(format!(
            "mount the disks of the brokers; to give up the cluster and start a new one, delete {} and the same file of \
             every other broker",
            file.display()
        )),
        StartError::OtherCluster { file, .. } => Failure::usage(message).with_help(format!(
            "mount the right disk; if this directory is the right one, delete {}",
            file.display()
        )),
        StartError::MembershipFile { .. } => Failure::usage(message)
            .with_help("repair it; or delete it, list the other brokers in [[peers]], and start with --replace"),
        StartError::Metadata(MetadataStartError::Removed) => {
            Failure::new(quorate::ErrorCode::NOT_MEMBER, Exit::Removed, message).with_help(REMOVED_HELP)
        }
        StartError::Cluster(_) => Failure::usage(message),
        StartError::NotListed(_) => Failure::usage(message)
            .with_help("list every initial broker in [[peers]]; start a broker that joins later with --init"),
        StartError::AlreadyInitialised(_) => Failure::usage(message)
            .with_help("start it without --init, or set another node.data_dir"),
        StartError::Certificates(_) | StartError::Renewal(_) | StartError::Listen(BindError::Tls(_)) => {
            Failure::identity(message).with_help(IDENTITY_HELP)
        }
        StartError::Socket { .. } => Failure::local(message)
            .with_help("stop the program that uses this address, or set another listeners.client"),
        error if error.is_temporary() => Failure::local(message)
            .with_help("free some space, or raise the quota or limit in the message, then start again"),
        error if error.is_copied_folder() => Failure::local(message).with_help(
            "start the broker on the original folder; if that is lost, run `quorate cluster replace` for this broker and start \
             it with --replace, or with --accept-copy if it acknowledged nothing after the copy was made",
        ),
        StartError::DataDir(_) | StartError::Io { .. } => Failure::local(message)
            .with_help("repair the folder in the message, or set another node.data_dir"),
        _ => Failure::local(message)
            .with_help("see the message and the log, repair the cause, then start again"),
    }
}

fn broker_failed(exit: quorate_broker::Exit) -> Failure {
    let (exit, message, help) = match exit {
        quorate_broker::Exit::StoragePoisoned => (
            Exit::StoragePoisoned,
            "a write or flush failed; the broker has stopped acknowledging",
            "repair or replace the disk, then start again; acknowledged records are on the replicas",
        ),
        quorate_broker::Exit::EndpointDied => (
            Exit::EndpointDied,
            "the network endpoint failed",
            "start the broker again, and report the error with its log",
        ),
        quorate_broker::Exit::MetadataHalted => (
            Exit::EndpointDied,
            "the metadata group stopped unexpectedly",
            "start the broker again, and report the error with its log",
        ),
        quorate_broker::Exit::RestartRequested => (
            Exit::RestartRequested,
            "an administrator asked this broker to restart",
            "start the broker again",
        ),
        quorate_broker::Exit::Removed => {
            return start_failed(&MetadataStartError::Removed.into());
        }
    };
    Failure::new(quorate::ErrorCode::INTERNAL, exit, message).with_help(help)
}
