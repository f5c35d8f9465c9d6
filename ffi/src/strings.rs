//! Strings that the library returned and that C has to free.
//!
//! Invariant: the library owns them until then, so freeing a string twice does nothing.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char};

use parking_lot::Mutex;
use quorate::ErrorCode;
use serde::Serialize;

use crate::boundary::{Out, guard};
use crate::failure::Failure;
use crate::fork;

static EXPORTED: Mutex<BTreeMap<usize, CString>> = Mutex::new(BTreeMap::new());

/// Returns a string to C, to be freed with `quorate_string_free`.
pub(crate) fn export(text: String) -> Result<*mut c_char, Failure> {
    let text =
        CString::new(text).map_err(|_| Failure::invalid("the result contains a NUL character"))?;
    let pointer = text.as_ptr().cast_mut();
    let _no_fork = fork::postpone();
    EXPORTED.lock().insert(pointer.addr(), text);
    Ok(pointer)
}

/// Returns a value to C as JSON in `out`, to be freed with `quorate_string_free`. Does nothing if
/// the program passed NULL for an optional result.
pub(crate) fn write_json<'a>(
    out: impl Into<Option<Out<'a, *mut c_char>>>,
    value: &impl Serialize,
) -> Result<(), Failure> {
    if let Some(out) = out.into() {
        let text = serde_json::to_string(value)
            .map_err(|error| Failure::new(ErrorCode::INTERNAL, error.to_string()))?;
        out.set(export(text)?);
    }
    Ok(())
}

/// Frees a string that this library returned. Does nothing if `text` is NULL, was freed before or
/// is another string.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_string_free(text: *mut c_char) {
    let _ = guard(|| {
        let _no_fork = fork::postpone();
        EXPORTED.lock().remove(&text.addr());
        Ok(())
    });
}
