//! Passes the library's log messages to a function of the program, to stderr, or drops them.
//!
//! Invariant: unless the program or `QUORATE_LOG` says otherwise, warnings are shown, and writing
//! one waits for no reader.

use std::cell::Cell;
use std::ffi::{CString, c_char, c_void};
use std::fmt;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Once;
use std::sync::atomic::{AtomicI32, Ordering};

use parking_lot::RecursiveRwLock;
use quorate::ErrorCode;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::abi::{
    QUORATE_LOG_DEBUG, QUORATE_LOG_ERROR, QUORATE_LOG_INFO, QUORATE_LOG_TRACE, QUORATE_LOG_WARN,
    quorate_status_t,
};
use crate::failure::Failure;
use crate::{boundary, log_limit, standard_error, threads};

/// The variable with the level for stderr: `off`, `error`, `warn`, `info`, `debug` or `trace`.
const VARIABLE: &str = "QUORATE_LOG";

type Function =
    unsafe extern "C" fn(level: i32, target: *const c_char, text: *const c_char, ctx: *mut c_void);

/// Where log messages go.
enum Sink {
    /// The default: warnings of this project's crates go to [`WARNING_FD`], or to stderr.
    Warnings,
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

static OUTPUT: RecursiveRwLock<Output> = RecursiveRwLock::new(Output {
    sink: Sink::Warnings,
    level: LevelFilter::WARN,
});

/// The argument of `quorate_set_warning_fd`. It has no lock, because a forked child replaces it.
static WARNING_FD: AtomicI32 = AtomicI32::new(-1);

thread_local! {
    /// Whether this thread is writing a log message.
    static WRITING: Cell<bool> = const { Cell::new(false) };
}

/// Reads the environment once, unless the program has already set a function.
pub(crate) fn start() {
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| {
        let wanted = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
        let level = wanted.and_then(|level| level.parse::<LevelFilter>().ok());

        let mut output = OUTPUT.write();
        if let (Sink::Warnings, Some(level)) = (&output.sink, level) {
            *output = Output {
                sink: Sink::Stderr,
                level,
            };
        }
        drop(output);

        install();
    });
}

/// Sends further warnings to stderr, because the reader of the descriptor has ended.
pub(crate) fn forget_warning_fd() {
    WARNING_FD.store(-1, Ordering::Release);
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
        let output = OUTPUT.read();
        // Dependencies also warn of conditions that the client deals with.
        let is_wanted =
            !matches!(output.sink, Sink::Warnings) || metadata.target().starts_with("quorate");
        is_wanted && metadata.is_event() && *metadata.level() <= output.level
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(OUTPUT.read().level)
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
    let output = OUTPUT.read();
    match &output.sink {
        Sink::Warnings => write_warning(metadata, &text),
        Sink::Nowhere => {}
        Sink::Stderr if !standard_error::is_inheritable() => {}
        Sink::Stderr => {
            let level = metadata.level();
            let target = metadata.target();
            // If stderr is closed, the message is lost: there is nowhere else to report that.
            let _ = writeln!(std::io::stderr(), "{level} {target}: {text}");
        }
        Sink::Function(..) if threads::has_program_ended() => {
            if *metadata.level() <= Level::WARN {
                write_warning(metadata, &text);
            }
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

fn write_warning(metadata: &Metadata<'_>, text: &str) {
    let text = text.replace(char::is_control, " ");
    let line = format!("{} {}: {text}", metadata.level(), metadata.target());

    let number = WARNING_FD.load(Ordering::Acquire);
    // SAFETY: the caller of `quorate_set_warning_fd` keeps it open.
    let chosen = (number >= 0).then(|| unsafe { BorrowedFd::borrow_raw(number) });
    if chosen.is_some_and(|descriptor| try_write(descriptor, &line)) {
        return;
    }

    if standard_error::is_intact()
        && let Some(note) = log_limit::admit(metadata.name())
    {
        // If stderr is closed or full, there is nowhere else to report that.
        try_write(std::io::stderr().as_fd(), &(line + &note));
    }
}

/// A pipe that is writable takes this much at once on Linux.
const LINE_BYTES_MAX: usize = 4096;

/// Writes a line, unless that would wait for a reader or raise `SIGPIPE`.
fn try_write(descriptor: BorrowedFd<'_>, line: &str) -> bool {
    let mut watched = [PollFd::new(&descriptor, PollFlags::OUT)];
    let polled = poll(&mut watched, Some(&Timespec::default()));
    let [state] = watched;
    if polled == Ok(0) || state.revents().intersects(PollFlags::ERR | PollFlags::HUP) {
        return false;
    }

    let (start, _) = line.split_at(line.floor_char_boundary(LINE_BYTES_MAX - 1));
    rustix::io::write(descriptor, format!("{start}\n").as_bytes()).is_ok()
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
/// `function` is NULL, the library is silent. Without any call, warnings and errors go to stderr,
/// at most 5 of each kind in 10 s. The variable `QUORATE_LOG` names another level, or `off`.
///
/// By default, the library drops a line rather than wait for a full pipe. It also writes to
/// descriptor 2 only if that is still the file that it was when the library was loaded, or the same
/// file as standard output: a program that closes stderr gets descriptor 2 for its next file, and a
/// warning would damage that file. If the program redirects only stderr while it runs, set
/// `QUORATE_LOG=warn`.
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

/// Writes the warnings that would go to stderr by default to the descriptor `fd`, without the rate
/// limit. This is for languages in which a log function would have to wait for an interpreter's
/// lock. Each is one line of at most 4,096 bytes: "WARN target: text" or "ERROR target: text".
/// While `fd` is full, and if it is -1, they go to stderr. `quorate_set_log` and `QUORATE_LOG` take
/// precedence. It applies to the whole process.
/// Does not block. Call it from any thread, even in a forked child.
///
/// # Safety
/// `fd` is -1, or stays open for as long as the process has a client or a spool.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_set_warning_fd(fd: i32) {
    WARNING_FD.store(fd, Ordering::Release);
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn long_line_is_cut_and_a_full_pipe_blocks_nothing() {
        let (reader, writer) = std::io::pipe().unwrap();
        let line = "x".repeat(LINE_BYTES_MAX);

        while try_write(writer.as_fd(), &line) {}

        let first = BufReader::new(reader).lines().next().unwrap().unwrap();
        assert_eq!(first.len(), LINE_BYTES_MAX - 1);
    }
}
