//! Checks the statuses of calls, and calls the functions that describe a status.

use std::ffi::{CStr, c_char, c_void};

use library::abi::{
    QUORATE_ABI_VERSION, QUORATE_END, QUORATE_OK, QUORATE_OUTCOME_UNKNOWN, quorate_status_t,
};
use library::boundary::{quorate_abi_version, quorate_version};
use library::failure::{
    quorate_last_error, quorate_last_error_outcome, quorate_last_error_retryable,
};
use library::log::{quorate_set_log, quorate_set_warning_fd};
use library::status::{
    QUORATE_E_CLOSED, QUORATE_E_INTERNAL, QUORATE_E_WOULD_BLOCK, quorate_status_name,
    quorate_status_retryable, quorate_strerror,
};
use library::warning::quorate_warn;

use crate::Call;
use crate::given::Given;

pub const CALLS: [Call; 3] = [status, versions, log];

/// Reads a string that the library returned.
pub fn text(pointer: *const c_char) -> String {
    assert!(!pointer.is_null());
    // SAFETY: the header promises a NUL-terminated text.
    let text = unsafe { CStr::from_ptr(pointer) };
    text.to_str().expect("texts are UTF-8").to_owned()
}

/// Checks the status of a close; returns whether it has freed the handle, as it does after a loss.
pub fn has_closed(status: quorate_status_t) -> bool {
    is_ok(status)
        || (status == QUORATE_E_CLOSED && quorate_last_error_outcome() == QUORATE_OUTCOME_UNKNOWN)
}

/// Checks a status; returns whether the call succeeded.
pub fn is_ok(status: quorate_status_t) -> bool {
    if status == QUORATE_OK {
        return true;
    }
    let error = text(quorate_last_error());
    assert_ne!(status, QUORATE_E_INTERNAL, "{error}");
    assert_ne!(text(quorate_status_name(status)), "unassigned", "{status}");
    assert!(status == QUORATE_END || !error.is_empty());
    assert!(quorate_last_error_outcome() <= 2);
    assert!(quorate_last_error_retryable() <= 1);
    false
}

fn status(given: &mut Given<'_>) {
    let status = given.number() as quorate_status_t;
    text(quorate_status_name(status));
    text(quorate_strerror(status));
    assert!(quorate_status_retryable(status) <= 1);
}

fn versions(_: &mut Given<'_>) {
    assert!(!text(quorate_version()).is_empty());
    assert_eq!(quorate_abi_version(), QUORATE_ABI_VERSION);
}

/// A log function that makes a forbidden call.
unsafe extern "C" fn line(
    level: i32,
    target: *const c_char,
    line: *const c_char,
    ctx: *mut c_void,
) {
    assert!((1..=5).contains(&level) && !text(target).is_empty());
    text(line);
    // SAFETY: the same arguments as when this function was set.
    let replaced = unsafe { quorate_set_log(Some(self::line), ctx, level) };
    assert_eq!(replaced, QUORATE_E_WOULD_BLOCK);
}

fn log(given: &mut Given<'_>) {
    let function = match given.byte() % 2 {
        0 => None,
        _ => Some(line as _),
    };
    let level = given.one_of(&[1, 2, 3, 4, 5, 0, 6, -1, i32::MAX]);
    // SAFETY: the function never reads its context.
    is_ok(unsafe { quorate_set_log(function, std::ptr::null_mut(), level) });
    // SAFETY: stderr stays open.
    unsafe { quorate_set_warning_fd(if level == 1 { 2 } else { -1 }) };

    let text = match level {
        1 => std::ptr::null(),
        2 => c"\xff".as_ptr(),
        _ => c"two\nlines".as_ptr(),
    };
    // SAFETY: the text is NULL or a literal.
    unsafe { quorate_warn(text) };
}
