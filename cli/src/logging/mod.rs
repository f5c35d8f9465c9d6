//! Logging to standard error: as configured for a broker, at level `warn` for consumer group
//! members, and with `-v` for other commands.

mod queue;
mod recent;

use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::Duration;
use std::{io, thread};

use quorate_broker::config::{LogFormat, LogLevel, LoggingConfig};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

use crate::logging::queue::LogQueue;
use crate::logging::recent::RecentLog;

/// How long the process waits at exit for the log to be flushed.
const FINISH_TIME_MAX: Duration = Duration::from_secs(1);

static QUEUE: LogQueue = LogQueue::new();
static RECENT: RecentLog = RecentLog::new();
/// Changes the level while the process runs.
static LEVEL: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

/// Flushes the log when dropped.
#[derive(Debug)]
pub(crate) struct LogGuard(());

/// Keep the guard for as long as the command runs; it also flushes the log on a panic.
pub(crate) const fn flush_on_drop() -> LogGuard {
    LogGuard(())
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        QUEUE.finish(FINISH_TIME_MAX);
    }
}

/// The newest lines of the log.
pub(crate) fn recent() -> String {
    RECENT.text()
}

/// Changes the level of a broker's log.
pub(crate) fn set_level(level: LogLevel) {
    if let Some(handle) = LEVEL.get() {
        // Fails only without a subscriber, and then nothing is logged.
        let _ = handle.reload(filter(level));
    }
}

const fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

/// Starts the logging of a broker.
pub(crate) fn start_broker(logging: LoggingConfig) {
    let json = match logging.format {
        LogFormat::Auto => !io::stderr().is_terminal(),
        LogFormat::Text => false,
        LogFormat::Json => true,
    };
    start(filter(logging.level), json);
}

/// Starts the logging of a client command; `verbose` is the number of `-v` options.
pub(crate) fn start_client(verbose: u8) {
    match verbose {
        0 => {}
        1 => start(LevelFilter::INFO, false),
        2 => start(LevelFilter::DEBUG, false),
        _ => start(LevelFilter::TRACE, false),
    }
}

/// Starts the logging of a member of a consumer group, which runs unattended: warnings are shown
/// without `-v`.
pub(crate) fn start_member(verbose: u8, json: bool) {
    match verbose {
        0 => start(LevelFilter::WARN, json),
        _ => start_client(verbose),
    }
}

fn start(level: LevelFilter, json: bool) {
    let (filter, handle) = reload::Layer::new(level);
    let registry = tracing_subscriber::registry().with(filter);
    let logs = fmt::layer()
        .with_writer(writer().and(|| &RECENT))
        // Internal errors would go to standard error, and a failed write there panics.
        .log_internal_errors(false)
        .with_ansi(!json && io::stderr().is_terminal());
    if json {
        registry.with(logs.json().flatten_event(true)).init();
    } else {
        registry.with(logs).init();
    }
    // Logging is started once.
    let _ = LEVEL.set(handle);
}

/// Queues lines for the writer thread; writes them directly if that thread cannot be started.
fn writer() -> BoxMakeWriter {
    let report = |lost: u64| {
        tracing::error!(
            lost,
            "log lines were lost: standard error was full, closed or not read"
        );
    };
    let thread = thread::Builder::new().name("log".to_owned());
    match thread.spawn(move || QUEUE.write_to(io::stderr(), report)) {
        Ok(_) => BoxMakeWriter::new(|| &QUEUE),
        Err(_) => BoxMakeWriter::new(io::stderr),
    }
}
