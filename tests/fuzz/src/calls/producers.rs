//! Calls on producers, and checks of delivery reports.

use std::ffi::c_void;
use std::ptr::{null, null_mut, without_provenance_mut};

use library::abi::{
    QUORATE_PENDING, quorate_close_report_t, quorate_delivery_t, quorate_producer_t,
};
use library::atomic_batch::{quorate_producer_partition_of, quorate_producer_publish_atomic};
use library::call::quorate_defer;
use library::caller::{quorate_producer_add_failure, quorate_set_caller};
use library::completions::{quorate_completions_free, quorate_completions_new};
use library::exit::quorate_wait_before_exit;
use library::fork::quorate_fork_depth;
use library::producer::{
    quorate_producer_close, quorate_producer_event_fd, quorate_producer_flush,
    quorate_producer_in_flight, quorate_producer_open, quorate_producer_poll,
    quorate_producer_send, quorate_producer_send_batch, quorate_producer_send_batch_as,
    quorate_producer_set_callback,
};

use crate::Call;
use crate::answers::{has_closed, is_ok};
use crate::given::Given;
use crate::handles::{HandleKind, choose, choose_answering, handles, limit};
use crate::messages::Messages;

pub const CALLS: [Call; 10] = [
    send,
    publish_atomic,
    poll,
    send_batch,
    flush,
    open,
    close,
    set_callback,
    in_flight,
    event_fd,
];

/// The user data of all messages. The library must never read the memory at this address.
const USER_DATA: usize = 7;

pub fn delivery() -> quorate_delivery_t {
    quorate_delivery_t {
        user_data: null_mut(),
        offset: 0,
        timestamp_us: 0,
        term: 0,
        status: 0,
        partition: 0,
        level: 0,
        outcome: 0,
        flags: 0,
        reserved: [0; 5],
    }
}

fn check(reports: &[quorate_delivery_t]) {
    for report in reports {
        assert_eq!(report.user_data.addr(), USER_DATA);
        assert!(report.level <= 3 && report.outcome <= 2 && report.flags <= 7);
        assert_eq!(report.reserved, [0; 5]);
    }
}

fn open(given: &mut Given<'_>) {
    let client = choose_answering(given);
    let topic = given.topic();
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let mut producer = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut producer,
    };
    // SAFETY: the topic is NULL or NUL-terminated, `out` is NULL or writable.
    let opened = is_ok(unsafe { quorate_producer_open(client, topic.pointer(), config, out) });
    assert_eq!(opened, !producer.is_null());
    handles().add(HandleKind::Producer, producer);
}

fn send(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let message = Messages::new(given, 1);
    let user_data = without_provenance_mut(given.one_of(&[USER_DATA, 0]));
    let timeout = given.timeout();
    // SAFETY: the message is valid for its stated lengths.
    is_ok(unsafe { quorate_producer_send(producer, message.pointer(), user_data, timeout) });
}

fn send_batch(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let count = usize::from(given.byte() % 8);
    let messages = Messages::new(given, count);
    let all = vec![without_provenance_mut(USER_DATA); count];
    let user_data = match given.byte() % 2 {
        0 => all.as_ptr(),
        _ => null(),
    };
    let mut accepted = usize::MAX;
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut accepted,
    };
    let timeout = given.timeout();
    let messages = messages.pointer();
    let callers = vec![1; count];
    // SAFETY: the arrays are NULL or have `count` entries, `out` is NULL or writable.
    let sent = unsafe {
        if count.is_multiple_of(2) {
            quorate_producer_send_batch(producer, messages, count, user_data, out, timeout)
        } else {
            quorate_producer_send_batch_as(
                producer,
                messages,
                count,
                user_data,
                callers.as_ptr(),
                out,
                timeout,
            )
        }
    };
    quorate_set_caller(0);
    // SAFETY: the address is that of a static number.
    assert_eq!(unsafe { quorate_fork_depth().read() }, 0);

    let sent = is_ok(sent);
    if !out.is_null() {
        assert!(accepted <= count && (accepted == count || !sent));
    }
}

fn publish_atomic(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let (key, mut partition) = (c"key".as_ptr().cast(), 0);
    // SAFETY: the key has 3 bytes, and `partition` is writable.
    is_ok(unsafe { quorate_producer_partition_of(producer, key, 3, &raw mut partition) });
    let count = usize::from(given.byte() % 8);
    let messages = Messages::new(given, count);
    let (end, timeout) = (given.one_of(&[u64::MAX, 0, 1]), given.timeout());
    // Deferred and cancelled, because `timeout` does not limit the wait for receipts.
    let queue = quorate_completions_new();
    quorate_defer(queue, 0);
    let messages = messages.pointer();
    // SAFETY: the array is NULL or has `count` entries.
    let status = unsafe {
        quorate_producer_publish_atomic(producer, messages, count, end, timeout, null_mut())
    };
    if status != QUORATE_PENDING {
        is_ok(status);
    }
    quorate_completions_free(queue);
}

fn poll(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let mut reports = vec![delivery(); usize::from(given.one_of(&[4u8, 0, 1, 255]))];
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => reports.as_mut_ptr(),
    };
    let timeout = given.timeout();
    // SAFETY: `out` is NULL or has space for `reports.len()` reports.
    let count = unsafe { quorate_producer_poll(producer, out, reports.len(), timeout) };
    match usize::try_from(count) {
        Ok(count) => check(&reports[..count]),
        Err(_) => drop(is_ok(i32::try_from(count).expect("a status"))),
    }
}

fn event_fd(given: &mut Given<'_>) {
    assert!(quorate_producer_event_fd(choose(given, HandleKind::Producer)) >= -1);
}

fn in_flight(given: &mut Given<'_>) {
    quorate_producer_in_flight(choose(given, HandleKind::Producer));
}

/// A callback that makes forbidden calls; its context is the producer.
unsafe extern "C" fn callback(reports: *const quorate_delivery_t, n: usize, ctx: *mut c_void) {
    // SAFETY: the header guarantees an array of `n` reports.
    check(unsafe { std::slice::from_raw_parts(reports, n) });
    let producer: *mut quorate_producer_t = ctx.cast();
    // SAFETY: the report is NULL.
    let closed = unsafe { quorate_producer_close(producer, 0, null_mut()) };
    assert!(!is_ok(closed), "closed inside a callback");
    is_ok(quorate_producer_flush(producer, -1));
    is_ok(quorate_producer_flush(producer, 0));
}

fn set_callback(given: &mut Given<'_>) {
    let producer: *mut quorate_producer_t = choose(given, HandleKind::Producer);
    // A callback cannot be removed, and would prevent other inputs from polling the shared
    // producer.
    let function = if given.byte() != 0xFF && !handles().is_shared(HandleKind::Producer, producer) {
        Some(callback as _)
    } else {
        None
    };
    // SAFETY: the function uses its context only as a handle.
    is_ok(unsafe { quorate_producer_set_callback(producer, function, producer.cast()) });
}

fn flush(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let timeout = given.timeout();

    // These arguments come from the timeout, so the corpus stays valid.
    quorate_set_caller(timeout.unsigned_abs().into());
    // SAFETY: the text is NUL-terminated.
    is_ok(unsafe { quorate_producer_add_failure(producer, 1, timeout, c"refused".as_ptr()) });
    is_ok(quorate_producer_flush(producer, timeout));
    quorate_wait_before_exit(timeout.clamp(0, 1));
    quorate_set_caller(0);
}

fn close(given: &mut Given<'_>) {
    let producer = choose(given, HandleKind::Producer);
    let timeout = limit(given, HandleKind::Producer, producer);
    let mut report = quorate_close_report_t {
        flushed: 0,
        abandoned: 0,
    };
    let out = match given.byte() % 2 {
        0 => null_mut(),
        _ => &raw mut report,
    };
    // SAFETY: `out` is NULL or writable.
    if has_closed(unsafe { quorate_producer_close(producer, timeout, out) }) {
        handles().note_closed(producer);
    }
}
