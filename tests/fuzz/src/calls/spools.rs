//! Calls on a spool in a temporary directory, from opening it to using it after it is closed.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::ptr::{null, null_mut};

use library::abi::quorate_spool_t;
use library::spool::{
    quorate_spool_close, quorate_spool_drain, quorate_spool_open, quorate_spool_send,
    quorate_spool_status,
};

use crate::answers::{is_ok, text};
use crate::given::{CallPace, Given};
use crate::handles::{HandleKind, handles};
use crate::messages::Messages;

/// No other thread has the handle, so nothing would end an unlimited wait.
const TIMEOUTS: [i32; 4] = [0, 1, 5, -2];

/// A spool starts threads and flushes files, so only the slowest inputs open one.
pub fn session(given: &mut Given<'_>) {
    let mut spool = null_mut();
    let directory = (given.pace == CallPace::Slowest).then(tempfile::tempdir);
    let directory = directory.map(|created| created.expect("there is space for a directory"));
    let path = directory.as_ref().map(|directory| {
        CString::new(directory.path().as_os_str().as_bytes()).expect("a path has no NUL")
    });
    let path = path.as_ref().map_or(null(), |path| path.as_ptr());
    let topic = given.topic();
    // SAFETY: the texts are NULL or NUL-terminated, `spool` is writable.
    let opened = unsafe { quorate_spool_open(null(), path, topic.pointer(), &raw mut spool) };
    assert_eq!(is_ok(opened), !spool.is_null());
    for _ in 0..given.byte() % 6 {
        call(given, spool);
    }
    is_ok(quorate_spool_close(spool));
    call(given, spool);
}

fn call(given: &mut Given<'_>, spool: *mut quorate_spool_t) {
    let timeout = given.one_of(&TIMEOUTS);
    match given.byte() % 3 {
        0 => {
            let count = usize::from(given.byte() % 8);
            let messages = Messages::new(given, count);
            let mut first = 0;
            let messages = messages.pointer();
            // SAFETY: the array is NULL or has `count` entries, `first` is writable.
            is_ok(unsafe { quorate_spool_send(spool, messages, count, timeout, &raw mut first) });
        }
        1 => {
            is_ok(quorate_spool_drain(spool, timeout));
        }
        _ => {
            let mut json = null_mut();
            // SAFETY: `json` is writable.
            if is_ok(unsafe { quorate_spool_status(spool, &raw mut json) }) {
                text(json);
            }
            handles().add(HandleKind::Text, json);
        }
    }
}
