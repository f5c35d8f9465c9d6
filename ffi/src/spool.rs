//! Spools: directories that accept messages without a broker.

use std::ffi::c_char;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_json::SpoolView;

use crate::abi::{
    QUORATE_OK, quorate_config_t, quorate_message_t, quorate_spool_t, quorate_status_t,
};
use crate::boundary::Wait;
use crate::executor::Executor;
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::settings::{CONFIGS, Settings};
use crate::strings::write_json;
use crate::{boundary, call, log, message};

static SPOOLS: Table<quorate_spool_t, OpenedSpool> = Table::new(Kind::Spool);

/// Fields are dropped in order, so the thread ends last.
struct OpenedSpool {
    sdk: quorate::Spool,
    is_closed: AtomicBool,
    executor: Arc<Executor>,
}

impl Drop for OpenedSpool {
    /// Closes a spool that never got a handle.
    fn drop(&mut self) {
        if !*self.is_closed.get_mut() {
            let (sdk, thread) = (self.sdk.clone(), Arc::clone(&self.executor));
            self.executor.spawn(async move {
                let _thread = thread;
                // The spool logs a failure.
                let _ = sdk.close().await;
            });
        }
    }
}

/// Opens the spool of a topic in `directory`, which is created if it is missing, and starts its
/// threads. Needs no broker: the spool connects and forwards in the background. Free it with
/// `quorate_spool_close`. `config` is as for `quorate_connect`, and may have "spool.*" options.
/// Waits for the disk. Call it from any thread.
///
/// The directory stays locked until the spool is closed or the process that opened it ends, even if
/// a forked child lives on. Until then every other attempt to open it fails, also in the same
/// process. A daemon should detach before it opens its spool; otherwise it must open the spool
/// again after its parent has ended.
///
/// Errors, with `*out` NULL: `QUORATE_E_SPOOL_LOCKED`, `QUORATE_E_SPOOL_FILES`,
/// `QUORATE_E_SPOOL_FULL` if the disk has no room for a new spool, `QUORATE_E_INVALID_ARGUMENT` if
/// the directory belongs to another topic.
///
/// # Safety
/// `directory` and `topic` are NULL or NUL-terminated. `out` is NULL or points to memory for a
/// handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_spool_open(
    config: *const quorate_config_t,
    directory: *const c_char,
    topic: *const c_char,
    out: *mut *mut quorate_spool_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        // SAFETY: guaranteed by the caller.
        let directory = unsafe { boundary::text(directory, "directory") }?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let connector = if config.is_null() {
            let mut settings = Settings::new();
            settings.load(None)?;
            settings.connector()
        } else {
            CONFIGS.get(config)?.lock().connector()
        };
        log::start();
        let executor = Executor::start()?;
        let (opening, thread) = (connector.spool(directory, topic), Arc::clone(&executor));
        let opening = async move {
            Ok::<_, Failure>(OpenedSpool {
                sdk: opening.await?,
                is_closed: AtomicBool::new(false),
                executor: thread,
            })
        };
        caller.wait_to_end(&executor, opening, move |spool| {
            out.set(SPOOLS.insert(spool?)?);
            Ok(())
        })
    })
}

/// Writes `count` messages to the disk: all of them, or none if the call fails. They share one
/// flush, and get consecutive numbers from `*first` on; `first` may be NULL. `timeout_ms` limits
/// only the wait for room in a full spool.
/// Waits for the disk. Call it from any thread. Calls that overlap, also deferred ones, have no
/// promised order: pass messages whose order matters in one call, or wait for each.
///
/// Errors: `QUORATE_E_SPOOL_FULL`. `QUORATE_E_BATCH_TOO_LARGE`: the messages take more than half of
/// "spool.bytes_max", or 64 MiB. `QUORATE_E_SPOOL_FILES`: the disk has failed; if
/// `quorate_last_error_outcome()` is unknown, the messages may be accepted.
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`.
///
/// # Safety
/// `messages` points to `count` valid messages. `first` is NULL or points to memory for a number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_spool_send(
    spool: *mut quorate_spool_t,
    messages: *const quorate_message_t,
    count: usize,
    timeout_ms: i32,
    first: *mut u64,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let first = unsafe { boundary::optional_out(first) };
        let wait = Wait::new(timeout_ms)?;
        let spool = SPOOLS.get(spool)?;
        let mut group = spool.sdk.messages();
        if count > 0 {
            // SAFETY: guaranteed by the caller.
            let stride = unsafe { message::stride(messages) }?;
            for at in 0..count {
                let add = |message: &quorate::MessageRef<'_>| Ok(group.push(message)?);
                // SAFETY: guaranteed by the caller.
                unsafe { message::read_at(messages, at, stride, add) }?;
            }
        }
        let sending = group.full_timeout(wait.limit()).into_send();
        caller.wait_to_end(&spool.executor, sending, move |numbers| {
            let numbers = numbers?;
            if let Some(first) = first {
                first.set(numbers.start);
            }
            Ok(())
        })
    })
}

/// Waits until no message waits that was accepted before. They are then in the topic, except for
/// those that `quorate_spool_status` counts. Call it from any thread.
///
/// Errors, after which the messages stay in the spool: `QUORATE_E_WAIT_TIMEOUT`,
/// `QUORATE_E_CLOSED`, or what blocks the spool, such as `QUORATE_E_CERTIFICATE_EXPIRED`.
/// `QUORATE_E_SPOOL_LOST`: nothing waits, but "lost_by_cluster" has grown since the spool was
/// opened or this error was last returned.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_spool_drain(
    spool: *mut quorate_spool_t,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?;
        let spool = SPOOLS.get(spool)?;
        let sdk = spool.sdk.clone();
        let draining = async move { sdk.drain(wait.limit()).await };
        caller.wait_to_end(&spool.executor, draining, move |drained| {
            drained.map_err(|failure| match failure.code() {
                quorate::ErrorCode::WAIT_TIMEOUT if wait == Wait::Try => {
                    failure.with_code(quorate::ErrorCode::WOULD_BLOCK)
                }
                _ => failure,
            })
        })
    })
}

/// Returns the status in `*json`, in the format of `quorate spool status --json`. Free it with
/// `quorate_string_free`. The number of accepted messages is also what `quorate_spool_send` with
/// `count` 0 returns in `*first`.
/// Waits for the disk. Call it from any thread.
///
/// Errors, with `*json` NULL: `QUORATE_E_SPOOL_FILES`, `QUORATE_E_CLOSED`.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_spool_status(
    spool: *mut quorate_spool_t,
    json: *mut *mut c_char,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(json, "json") }?;
        let spool = SPOOLS.get(spool)?;
        let sdk = spool.sdk.clone();
        let reading = async move { sdk.status().await };
        caller.wait_to_end(&spool.executor, reading, move |status| {
            write_json(out, &SpoolView::from(&status?))
        })
    })
}

/// Stops forwarding, flushes the files, unlocks the directory and frees the spool. Waiting messages
/// stay in the directory; call `quorate_spool_drain` first to forward them. Calls that are waiting
/// in other threads return `QUORATE_E_CLOSED`. Does nothing if `spool` is NULL. Waits for the disk,
/// and up to three seconds for the brokers. Call it from any thread.
///
/// Errors: `QUORATE_E_SPOOL_FILES`: the files could not be flushed; the spool is freed.
/// `QUORATE_E_CLOSED`: it was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_spool_close(spool: *mut quorate_spool_t) -> quorate_status_t {
    call::guard(|caller| {
        if spool.is_null() {
            return Ok(QUORATE_OK);
        }
        caller.refuse_in_callback(&SPOOLS.get(spool)?.executor)?;
        let spool = SPOOLS.remove(spool)?;
        spool.is_closed.store(true, Ordering::Relaxed);
        let sdk = spool.sdk.clone();
        let closing = async move { sdk.close().await };
        caller
            .uncancellable()
            .wait_to_end(&spool.executor, closing, |closed| closed)
    })
}
