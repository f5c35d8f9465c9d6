//! Passes the library's log messages to a function of the program, to stderr, or drops them.
//!
//! Invariant: the library is silent unless the program or `QUORATE_LOG` asks for log messages.

use std::cell::Cell;
use std::ffi::{CString, c_char, c_void};
use std::fmt;
use std::io::Write;
use std::sync::Once;

use parking_lot::RwLock;
use quorate::ErrorCode;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::abi::{
    QUORATE_LOG_DEBUG, QUORATE_LOG_ERROR, QUORATE_LOG_INFO, QUORATE_LOG_TRACE, QUORATE_LOG_WARN,
    quorate_status_t,
};
use crate::boundary;
use crate::failure::Failure;

/// The variable that enables log messages on stderr: `error`, `warn`, `info`, `debug` or `trace`.
const VARIABLE: &str = "QUORATE_LOG";

type Function =
    unsafe extern "C" fn(level: i32, target: *const c_char, text: *const c_char, ctx: *mut c_void);

/// Where log messages go.
enum Sink {
    Nowhere,
    Stderr,
    Function(Function, *mut c_void),
}

// SAFETY: the header requires that the function may be called with its context from any thread. The
// library itself never dereferences the context.
unsafe impl Send for Sink {}
// SAFETY: as above.
unsafe impl Sync for Sink {}

struct Output {
    sink: Sink,
    level: LevelFilter,
}

static OUTPUT: RwLock<Output> = RwLock::new(Output {
    sink: Sink::Nowhere,
    level: LevelFilter::OFF,
});

thread_local! {
    /// Whether this thread is writing a log message.
    static WRITING: Cell<bool> = const { Cell::new(false) };
}

/// Reads the environment once, unless the program has already set a function.
pub(crate) fn start() {
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| {
        let wanted = std::env::var(VARIABLE).ok();
        let level = wanted.and_then(|level| level.parse::<LevelFilter>().ok());
        let Some(level) = level.filter(|level| *level != LevelFilter::OFF) else {
            return;
        };
        let mut output = OUTPUT.write();
        if matches!(output.sink, Sink::Nowhere) {
            *output = Output {
                sink: Sink::Stderr,
                level,
            };
            drop(output);
            install();
        }
    });
}

/// Installs the subscriber, and makes `tracing` read the level again.
fn install() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        // This fails only if a Rust program links this library and has a subscriber, which then
        // receives the messages.
        let _ = tracing::subscriber::set_global_default(LogSubscriber);
    });
    tracing::callsite::rebuild_interest_cache();
}

/// Receives the library's log messages.
struct LogSubscriber;

impl Subscriber for LogSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= OUTPUT.read_recursive().level
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(OUTPUT.read_recursive().level)
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        if WRITING.replace(true) {
            return;
        }
        let mut line = LogLine::default();
        event.record(&mut line);
        write(event.metadata(), line);
        WRITING.set(false);
    }
}

/// The message and fields of a log event, as text.
#[derive(Default)]
struct LogLine {
    message: String,
    fields: String,
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => self.fields.push_str(&format!(" {name}={value:?}")),
        }
    }
}

fn write(metadata: &Metadata<'_>, line: LogLine) {
    let text = line.message + &line.fields;
    let output = OUTPUT.read_recursive();
    match &output.sink {
        Sink::Nowhere => {}
        Sink::Stderr => {
            let (level, target) = (metadata.level(), metadata.target());
            // If stderr is closed, the message is lost: there is nowhere else to report that.
            let _ = writeln!(std::io::stderr(), "{level} {target}: {text}");
        }
        Sink::Function(function, context) => {
            let plain = |text: String| CString::new(text.replace('\0', " ")).unwrap_or_default();
            let target = plain(metadata.target().to_owned());
            let text = plain(text);
            let level = number(*metadata.level());
            // SAFETY: the header requires a function that may be called like this from any thread
            // until it is replaced. Replacing it waits for this lock.
            unsafe { function(level, target.as_ptr(), text.as_ptr(), *context) };
        }
    }
}

fn number(level: Level) -> i32 {
    match level {
        Level::ERROR => QUORATE_LOG_ERROR,
        Level::WARN => QUORATE_LOG_WARN,
        Level::INFO => QUORATE_LOG_INFO,
        Level::DEBUG => QUORATE_LOG_DEBUG,
        _ => QUORATE_LOG_TRACE,
    }
}

/// Sends the library's log messages up to `level` (`QUORATE_LOG_...`) to `function`, with `ctx`. If
/// `function` is NULL, the library is silent. Without any call, messages go to stderr if
/// `QUORATE_LOG` names a level; otherwise they are dropped.
///
/// `function` is called from any thread, mostly from the library's. It must be quick, must not call
/// `quorate_set_log`, and must not throw or use `longjmp`. Its texts are UTF-8 and valid until it
/// returns.
///
/// `quorate_set_log` waits while a message is being written: when it returns, the previous
/// `function` is not running any more. It applies to the whole process. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: `level` is invalid. `QUORATE_E_WOULD_BLOCK`: called from a
/// log function.
///
/// # Safety
/// `function` may be called with `ctx` from any thread until it is replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_set_log(
    function: Option<
        unsafe extern "C" fn(
            level: i32,
            target: *const c_char,
            text: *const c_char,
            ctx: *mut c_void,
        ),
    >,
    ctx: *mut c_void,
    level: i32,
) -> quorate_status_t {
    boundary::guard_status(|| {
        if WRITING.get() {
            let text = "a log function must not replace itself";
            return Err(Failure::new(ErrorCode::WOULD_BLOCK, text));
        }
        let wanted = match level {
            QUORATE_LOG_ERROR => LevelFilter::ERROR,
            QUORATE_LOG_WARN => LevelFilter::WARN,
            QUORATE_LOG_INFO => LevelFilter::INFO,
            QUORATE_LOG_DEBUG => LevelFilter::DEBUG,
            QUORATE_LOG_TRACE => LevelFilter::TRACE,
            _ if function.is_none() => LevelFilter::OFF,
            _ => {
                return Err(Failure::invalid(format!(
                    "{level} is not a log level; use QUORATE_LOG_..."
                )));
            }
        };
        *OUTPUT.write() = match function {
            Some(function) => Output {
                sink: Sink::Function(function, ctx),
                level: wanted,
            },
            None => Output {
                sink: Sink::Nowhere,
                level: LevelFilter::OFF,
            },
        };
        install();
        Ok(())
    })
}
