//! For bindings: tells the Rust client whose messages have failed, so that they keep no such state.

use std::ffi::c_char;
use std::num::NonZeroU64;

use crate::abi::{quorate_producer_t, quorate_status_t};
use crate::failure::Failure;
use crate::producer::PRODUCERS;
use crate::{boundary, status};

/// Makes this thread's later sends, answers, flushes, commits and closes count as those of
/// `caller`, or with 0 as those of the thread again. A program whose tasks share threads gives each
/// task a number, so that `quorate_producer_flush` and `quorate_consumer_commit` return a failure
/// to each task that it may concern. A deferred call keeps the caller with which it began.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_set_caller(caller: u64) {
    quorate::set_caller(NonZeroU64::new(caller));
}

/// Counts `messages` messages of the caller as failed with `status` and `text`, and not stored. It
/// is for a binding that has accepted messages which the library then refused. They are logged,
/// and `quorate_producer_flush` returns the failure. Closing treats it as a report that was taken.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: `status` is no error, `text` is NULL, or `messages` needs
/// more than 32 bits. `QUORATE_E_CLOSED`.
///
/// # Safety
/// `text` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_add_failure(
    producer: *mut quorate_producer_t,
    messages: u64,
    status: quorate_status_t,
    text: *const c_char,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let producer = PRODUCERS.get(producer)?;
        let code = status::code(status).ok_or_else(|| Failure::invalid("status is no error"))?;
        // SAFETY: guaranteed by the caller.
        let text = unsafe { boundary::text(text, "text") }?;

        // The producer's counters must not overflow.
        if u32::try_from(messages).is_err() {
            return Err(Failure::invalid("messages needs more than 32 bits"));
        }
        if let Some(messages) = NonZeroU64::new(messages) {
            producer.sdk.add_failure(messages, code, text);
        }
        Ok(())
    })
}
