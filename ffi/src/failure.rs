//! The error of a failed call, and the last error of each thread, which C can read.
//!
//! Invariant: the text is in a fixed buffer of its thread, NUL-terminated and valid UTF-8.

use std::cell::{Cell, UnsafeCell};
use std::ffi::c_char;

use quorate::{Error, ErrorCode, Outcome};

use crate::abi::{
    QUORATE_OUTCOME_APPLIED, QUORATE_OUTCOME_NOT_APPLIED, QUORATE_OUTCOME_UNKNOWN, quorate_status_t,
};
use crate::status;

/// Size of the buffer in bytes, including the final NUL.
const TEXT_BYTES: usize = 512;

/// A failed call.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    code: ErrorCode,
    text: String,
    outcome: Outcome,
}

impl Failure {
    pub(crate) fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
            outcome: code.outcome(),
        }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_ARGUMENT, text)
    }

    pub(crate) fn closed(what: &str) -> Self {
        Self::new(ErrorCode::CLOSED, format!("the {what} was closed"))
    }

    pub(crate) fn forked(what: &str) -> Self {
        let text = format!(
            "this {what} belongs to the process from which this one was forked; connect after the fork"
        );
        Self::new(ErrorCode::FORKED, text)
    }

    pub(crate) fn panicked() -> Self {
        let text = "the library panicked; please report this defect";
        Self::new(ErrorCode::INTERNAL, text)
    }

    /// The call would have to wait.
    pub(crate) fn would_block(what: &str) -> Self {
        Self::new(ErrorCode::WOULD_BLOCK, what).with_outcome(Outcome::NotApplied)
    }

    pub(crate) fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// Marks the outcome as unknown: the request may have taken effect. `hint` says what may have
    /// happened and how to find out.
    pub(crate) fn with_unknown_outcome(self, hint: &str) -> Self {
        let text = format!("{}; {hint}", self.text);
        let outcome = Outcome::Unknown;
        Self {
            text,
            outcome,
            ..self
        }
    }

    /// The same failure under another code.
    pub(crate) fn with_code(self, code: ErrorCode) -> Self {
        Self { code, ..self }
    }

    pub(crate) fn status(&self) -> quorate_status_t {
        status::of(self.code)
    }

    pub(crate) fn code(&self) -> ErrorCode {
        self.code
    }

    /// Stores the failure as this thread's last error and returns its status.
    pub(crate) fn store(&self) -> quorate_status_t {
        let code = self.code;
        let text = format!("{code} {}: {}", code.name(), self.text);
        LAST.with(|last| last.set(&text, outcome(self.outcome), code.is_retryable()));
        status::of(code)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = match error.help() {
            Some(help) => format!("{error} (help: {help})"),
            None => error.to_string(),
        };
        Self {
            code: error.code(),
            text,
            outcome: error.outcome(),
        }
    }
}

/// The `QUORATE_OUTCOME_...` constant of an outcome.
pub(crate) fn outcome(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::NotApplied => QUORATE_OUTCOME_NOT_APPLIED,
        Outcome::Applied => QUORATE_OUTCOME_APPLIED,
        _ => QUORATE_OUTCOME_UNKNOWN,
    }
}

/// The last error of a thread.
struct LastError {
    text: UnsafeCell<[u8; TEXT_BYTES]>,
    outcome: Cell<u8>,
    retryable: Cell<bool>,
}

thread_local! {
    static LAST: LastError = const {
        LastError {
            text: UnsafeCell::new([0; TEXT_BYTES]),
            outcome: Cell::new(QUORATE_OUTCOME_NOT_APPLIED),
            retryable: Cell::new(false),
        }
    };
}

impl LastError {
    fn set(&self, text: &str, outcome: u8, retryable: bool) {
        // SAFETY: only this thread accesses its buffer, and the reference does not outlive this
        // function. The header tells C programs that the text changes with the thread's next failed
        // call.
        let buffer = unsafe { &mut *self.text.get() };
        let cut = text.floor_char_boundary(TEXT_BYTES - 1);
        // Replaces NUL bytes, which would end the text early.
        let kept = text.bytes().take(cut).map(|byte| byte.max(1));
        let end = std::iter::repeat_n(0, TEXT_BYTES);
        for (slot, byte) in buffer.iter_mut().zip(kept.chain(end)) {
            *slot = byte;
        }
        self.outcome.set(outcome);
        self.retryable.set(retryable);
    }
}

/// Returns the error text of this thread's last failed call, as one line of UTF-8; empty if no call
/// has failed. Never NULL. The buffer belongs to the thread: do not free it. The thread's next
/// failed call overwrites it; successful calls do not change it.
/// Does not block. Call it from the thread whose call failed.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_last_error() -> *const c_char {
    LAST.with(|last| last.text.get().cast_const().cast())
}

/// Returns the `QUORATE_OUTCOME_...` of this thread's last failed call: whether the request took
/// effect.
/// Does not block. Call it from the thread whose call failed.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_last_error_outcome() -> u8 {
    LAST.with(|last| last.outcome.get())
}

/// Returns 1 if this thread's last failed call may succeed later without a change by the caller,
/// else 0.
/// Does not block. Call it from the thread whose call failed.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_last_error_retryable() -> u8 {
    LAST.with(|last| u8::from(last.retryable.get()))
}

#[cfg(test)]
mod tests {
    use std::ffi::CStr;

    use super::*;

    fn last() -> String {
        // SAFETY: the text is NUL-terminated and unchanged during this call.
        let text = unsafe { CStr::from_ptr(quorate_last_error()) };
        text.to_str().unwrap().to_owned()
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(last(), "");
        Failure::invalid("é".repeat(600)).store();
        assert!(last().len() < TEXT_BYTES && last().ends_with('é'));
        let status = Failure::invalid("a\0b").store();
        assert_eq!(status, status::QUORATE_E_INVALID_ARGUMENT);
        assert_eq!(last(), "QRT-0408 InvalidArgument: a\u{1}b");
    }

    #[test]
    fn each_thread_has_its_own_last_error() {
        Failure::new(ErrorCode::AMBIGUOUS_COMMIT, "here").store();
        let other = std::thread::scope(|scope| scope.spawn(last).join().unwrap());
        assert_eq!(other, "");
        assert_eq!(quorate_last_error_outcome(), QUORATE_OUTCOME_UNKNOWN);
        assert_eq!(quorate_last_error_retryable(), 1);
    }
}
