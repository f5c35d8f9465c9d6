//! The boundary that every call from C passes: it stops panics and checks arguments.

use std::borrow::Cow;
use std::ffi::{CStr, c_char};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate::ErrorCode;

use crate::abi::{QUORATE_OK, quorate_status_t};
use crate::failure::Failure;
use crate::threads;

/// Runs the body of a call. A failure is stored as this thread's last error, and its status is
/// returned.
#[inline]
pub(crate) fn guard<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, quorate_status_t> {
    let result = if threads::is_exiting() {
        run_for_exiting_thread(work)
    } else {
        stop_panics(work)
    };
    result.map_err(|failure| failure.store())
}

#[inline]
fn stop_panics<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Failure::panicked()))
}

/// Runs the body of a call on a new thread, which has the thread-local values that the caller
/// lacks.
#[cold]
fn run_for_exiting_thread<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    let (mut work, mut result) = (Some(work), None);
    let ran = threads::run_on_new_thread(&mut || result = work.take().map(stop_panics));
    match (ran, result) {
        (_, Some(result)) => result,
        (Err(error), None) => {
            let text = format!("cannot start a thread for a call of an exiting thread: {error}");
            Err(Failure::new(ErrorCode::INTERNAL, text))
        }
        (Ok(()), None) => unreachable!("a thread that has ended has run the call"),
    }
}

/// Like [`guard`], for calls that return only a status.
#[inline]
pub(crate) fn guard_status(work: impl FnOnce() -> Result<(), Failure>) -> quorate_status_t {
    match guard(work) {
        Ok(()) => QUORATE_OK,
        Err(status) => status,
    }
}

/// How long a call may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Do not wait.
    Try,
    /// At most this long.
    For(Duration),
    /// Without a limit.
    Forever,
}

impl Wait {
    /// 0: do not wait; -1: without a limit; otherwise milliseconds.
    #[inline]
    pub(crate) fn new(timeout_ms: i32) -> Result<Self, Failure> {
        match timeout_ms {
            0 => Ok(Self::Try),
            -1 => Ok(Self::Forever),
            _ => match u64::try_from(timeout_ms) {
                Ok(milliseconds) => Ok(Self::For(Duration::from_millis(milliseconds))),
                Err(_) => Err(Failure::invalid(format!(
                    "timeout_ms is {timeout_ms}; it must be 0 (do not wait), -1 (no limit) or positive"
                ))),
            },
        }
    }

    /// The limit as a duration.
    pub(crate) fn limit(self) -> Duration {
        match self {
            Self::Try => Duration::ZERO,
            Self::For(limit) => limit,
            Self::Forever => Duration::MAX,
        }
    }

    /// Refuses [`Wait::Try`] for calls that always take a round trip to a broker.
    pub(crate) fn refuse_try(self) -> Result<Self, Failure> {
        match self {
            Self::Try => Err(Failure::would_block(
                "this call always waits for a broker: timeout_ms must not be 0",
            )),
            wait => Ok(wait),
        }
    }
}

/// Borrows a text that C passes to a call.
///
/// # Safety
/// `pointer` is NULL, or points to NUL-terminated text that does not change during `'a`.
pub(crate) unsafe fn text<'a>(pointer: *const c_char, what: &str) -> Result<&'a str, Failure> {
    if pointer.is_null() {
        return Err(Failure::invalid(format!("{what} is NULL")));
    }
    // SAFETY: it is not NULL; the caller guarantees the rest.
    let text = unsafe { CStr::from_ptr(pointer) };
    text.to_str()
        .map_err(|_| Failure::invalid(format!("{what} is not UTF-8")))
}

/// Like [`text`], for an argument that may be NULL.
///
/// # Safety
/// As for [`text`].
pub(crate) unsafe fn optional_text<'a>(
    pointer: *const c_char,
    what: &str,
) -> Result<Option<&'a str>, Failure> {
    if pointer.is_null() {
        return Ok(None);
    }
    // SAFETY: guaranteed by the caller.
    unsafe { text(pointer, what) }.map(Some)
}

/// The reason of a failure. Bytes that are not UTF-8 are replaced, because a bad reason must not
/// fail the nack or reject.
///
/// # Safety
/// As for [`text`].
pub(crate) unsafe fn reason<'a>(pointer: *const c_char) -> Result<Cow<'a, str>, Failure> {
    if pointer.is_null() {
        return Err(Failure::invalid("why is NULL"));
    }
    // SAFETY: it is not NULL; the caller guarantees the rest.
    Ok(unsafe { CStr::from_ptr(pointer) }.to_string_lossy())
}

/// Takes a required out-parameter, and sets it to NULL or 0, which is its value after an error.
///
/// # Safety
/// As for [`Out::new`].
pub(crate) unsafe fn out<'a, T: Default>(
    pointer: *mut T,
    what: &str,
) -> Result<Out<'a, T>, Failure> {
    // SAFETY: guaranteed by the caller.
    unsafe { optional_out(pointer) }.ok_or_else(|| Failure::invalid(format!("{what} is NULL")))
}

/// Like [`out`], for an out-parameter that may be NULL.
///
/// # Safety
/// As for [`Out::new`].
pub(crate) unsafe fn optional_out<'a, T: Default>(pointer: *mut T) -> Option<Out<'a, T>> {
    // SAFETY: guaranteed by the caller.
    unsafe { Out::new(pointer) }.inspect(|out| out.set(T::default()))
}

/// The memory for one result, which may be uninitialized.
pub(crate) struct Out<'a, T> {
    pointer: *mut T,
    _borrowed: std::marker::PhantomData<&'a mut T>,
}

// SAFETY: the header requires that the memory for the outputs of a deferred call stays valid until
// the call is finished, by any thread. Only that thread writes it.
unsafe impl<T> Send for Out<'_, T> {}

impl<T> Out<'_, T> {
    /// `None` if `pointer` is NULL. Writes nothing.
    ///
    /// # Safety
    /// `pointer` is NULL, or valid for writes of `T` and used by nothing else until the call has
    /// returned or, if it is deferred, is finished or cancelled.
    pub(crate) unsafe fn new(pointer: *mut T) -> Option<Self> {
        (!pointer.is_null()).then_some(Self {
            pointer,
            _borrowed: std::marker::PhantomData,
        })
    }

    pub(crate) fn set(&self, value: T) {
        // SAFETY: the caller of `new` guarantees that this memory may be written. The old content
        // is not dropped.
        unsafe { self.pointer.write(value) }
    }
}

/// Returns the version of the running library, such as "0.1.0". Never NULL. Do not free it.
/// Does not block. Call it from any thread, even in a forked child.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// Returns the ABI version of the running library. If it differs from `QUORATE_ABI_VERSION`, the
/// program was compiled for another library.
/// Does not block. Call it from any thread, even in a forked child.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_abi_version() -> u32 {
    crate::abi::QUORATE_ABI_VERSION
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abi;
    use crate::status::{QUORATE_E_INTERNAL, QUORATE_E_INVALID_ARGUMENT};

    #[test]
    fn panic_becomes_internal_error() {
        let result = guard(|| -> Result<(), Failure> { panic!("on purpose") });
        assert_eq!(result, Err(QUORATE_E_INTERNAL));
    }

    #[test]
    fn timeout_is_parsed_and_negative_values_are_refused() {
        assert_eq!(Wait::new(0).unwrap(), Wait::Try);
        assert_eq!(Wait::new(-1).unwrap(), Wait::Forever);
        assert_eq!(
            Wait::new(1500).unwrap().limit(),
            Duration::from_millis(1500)
        );
        assert_eq!(
            guard_status(|| Wait::new(-2).map(|_| ())),
            QUORATE_E_INVALID_ARGUMENT
        );
    }

    #[test]
    fn header_version_is_the_crate_version() {
        let constants = [
            abi::QUORATE_VERSION_MAJOR,
            abi::QUORATE_VERSION_MINOR,
            abi::QUORATE_VERSION_PATCH,
        ];
        let [major, minor, patch] = constants;
        assert_eq!(
            env!("CARGO_PKG_VERSION"),
            format!("{major}.{minor}.{patch}")
        );
        assert_eq!(
            abi::QUORATE_VERSION_NUMBER,
            major * 10_000 + minor * 100 + patch
        );
    }

    /// The size of this many pointers and lengths, with the padding before a 64-bit field.
    fn pointers(count: usize) -> usize {
        (count * size_of::<usize>()).next_multiple_of(align_of::<u64>())
    }

    /// A message has its size in `struct_size`, and a program gets a record only as a pointer.
    #[test]
    fn messages_and_records_grow_only_at_their_end() {
        use std::mem::offset_of;
        assert_eq!(
            offset_of!(abi::quorate_message_t, expires_at_us),
            pointers(7) + 24
        );
        assert_eq!(
            offset_of!(abi::quorate_message_t, deliver_at_us),
            pointers(7) + 32
        );
        assert_eq!(offset_of!(abi::quorate_record_t, flags), pointers(9) + 40);
    }

    #[test]
    fn other_struct_sizes_never_change() {
        assert_eq!(size_of::<abi::quorate_delivery_t>(), pointers(1) + 40);
        assert_eq!(size_of::<abi::quorate_header_t>(), 3 * size_of::<usize>());
        assert_eq!(size_of::<abi::quorate_close_report_t>(), 16);
    }
}
