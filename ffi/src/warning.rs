//! For bindings: their own warnings, in the library's log.

use std::ffi::c_char;

use crate::{boundary, log};

/// Logs `text` as a warning of the library, so that it goes where the others go. It is for
/// bindings, such as quorate.hpp. Does nothing if `text` is NULL or not UTF-8.
/// It blocks only as the library's other warnings do. Call it from any thread.
///
/// # Safety
/// `text` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_warn(text: *const c_char) {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let text = unsafe { boundary::text(text, "text") }?;

        log::start();
        tracing::warn!("{text}");
        Ok(())
    });
}
