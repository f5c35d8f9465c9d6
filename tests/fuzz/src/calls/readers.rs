//! Calls on consumers, reads of stored records, and checks of the returned records.

use std::ffi::c_void;
use std::ptr::null_mut;

use library::abi::{quorate_batch_t, quorate_header_t, quorate_record_t};
use library::batch::{
    quorate_batch_at, quorate_batch_free, quorate_batch_len, quorate_batch_origin_at,
    quorate_position_advance,
};
use library::consumer::{
    quorate_consumer_close, quorate_consumer_event_fd, quorate_consumer_expiry,
    quorate_consumer_lag, quorate_consumer_next, quorate_consumer_position, quorate_consumer_seek,
    quorate_get, quorate_read, quorate_subscribe,
};
use library::group::{
    quorate_consumer_close_checked, quorate_consumer_leave, quorate_consumer_next_independent,
};
use library::strings::quorate_string_free;
use library::table::{
    quorate_table_changed, quorate_table_close, quorate_table_event_fd, quorate_table_get,
    quorate_table_len, quorate_table_open, quorate_table_records,
};
use quorate_protocol::crc32c;

use crate::answers::{is_ok, text};
use crate::given::{CallPace, Given};
use crate::handles::{HandleKind, choose, choose_answering, handles, limit};
use crate::{Call, groups};

pub const CALLS: [Call; 19] = [
    get,
    position,
    next,
    seek,
    batch_at,
    subscribe,
    close,
    event_fd,
    lag,
    expiry,
    read,
    batch_free,
    batch_len,
    groups::answer,
    groups::join,
    groups::commit,
    advance,
    groups::assignment,
    table,
];

fn subscribe(given: &mut Given<'_>) {
    let client = choose_answering(given);
    let topic = given.topic();
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let mut consumer = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut consumer,
    };
    // SAFETY: the topic is NULL or NUL-terminated, `out` is NULL or writable.
    let opened = is_ok(unsafe { quorate_subscribe(client, topic.pointer(), config, out) });
    assert_eq!(opened, !consumer.is_null());
    handles().add(HandleKind::Consumer, consumer);
}

fn next(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    let max = given.one_of(&[3, 0, 1, usize::MAX]);
    let timeout = given.timeout();
    let mut batch = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut batch,
    };
    let taken = is_ok(if max == 1 && given.byte() % 2 == 1 {
        // SAFETY: `out` is NULL or writable.
        unsafe { quorate_consumer_next_independent(consumer, timeout, out) }
    } else {
        // SAFETY: as above.
        unsafe { quorate_consumer_next(consumer, max, timeout, out) }
    });
    assert_eq!(taken, !batch.is_null());
    keep(batch, max);
}

/// Opens a table, and uses it before and after it is closed. Without a table, any handle is used.
fn table(given: &mut Given<'_>) {
    let client = choose_answering(given);
    let topic = given.topic();
    let key = given.text();
    let mut table = null_mut();
    // SAFETY: the topic is NULL or NUL-terminated, `table` is writable.
    if !is_ok(unsafe { quorate_table_open(client, topic.pointer(), 1000, &raw mut table) }) {
        // Not a number of the input, which might be the table of the other thread.
        table = client.cast();
    }
    for _ in 0..2 {
        let mut one = null_mut();
        let mut all = null_mut();
        let len = key.bytes().len();
        // SAFETY: the key is NULL or has this length, `one` is writable.
        is_ok(unsafe { quorate_table_get(table, key.pointer().cast(), len, &raw mut one) });
        keep(one, 1);
        // SAFETY: `all` is writable.
        is_ok(unsafe { quorate_table_records(table, &raw mut all) });
        keep(all, usize::MAX);
        quorate_table_len(table);
        assert!(quorate_table_event_fd(table) >= -1);
        is_ok(quorate_table_changed(table, given.one_of(&[0, 1, -2])));
        is_ok(quorate_table_close(table));
    }
}

/// Checks every record of a batch, then makes its handle available to later calls.
fn keep(batch: *mut quorate_batch_t, max: usize) {
    if batch.is_null() {
        return;
    }
    let len = quorate_batch_len(batch);
    assert!(len <= max);
    for index in 0..len {
        let record = quorate_batch_at(batch, index);
        assert!(!record.is_null());
        // SAFETY: the record is valid until the batch is freed, and no other thread has its handle
        // yet.
        check_record(unsafe { &*record });
    }
    assert!(quorate_batch_at(batch, len).is_null());
    handles().add(HandleKind::Batch, batch);
}

fn check_record(record: &quorate_record_t) {
    text(record.topic);
    text(record.broker);
    bytes(record.payload, record.payload_len);
    bytes(record.key, record.key_len);
    if !record.id.is_null() {
        bytes(record.id.cast(), 16);
    }
    for at in 0..record.headers_len {
        let header: *const quorate_header_t = record.headers.wrapping_add(at);
        // SAFETY: `record.headers` points to `record.headers_len` headers.
        let header = unsafe { &*header };
        text(header.name);
        bytes(header.value, header.value_len);
    }
}

fn bytes(data: *const c_void, len: usize) {
    if data.is_null() {
        assert_eq!(len, 0);
        return;
    }
    // SAFETY: the header file guarantees `len` bytes.
    crc32c(unsafe { std::slice::from_raw_parts(data.cast(), len) });
}

fn seek(given: &mut Given<'_>) {
    let consumer = match given.pace {
        // Seeking waits for the broker.
        CallPace::Quick => null_mut(),
        _ => choose(given, HandleKind::Consumer),
    };
    let start = given.text();
    // SAFETY: the text is NULL or NUL-terminated.
    is_ok(unsafe { quorate_consumer_seek(consumer, start.pointer()) });
}

fn event_fd(given: &mut Given<'_>) {
    assert!(quorate_consumer_event_fd(choose(given, HandleKind::Consumer)) >= -1);
}

fn lag(given: &mut Given<'_>) {
    quorate_consumer_lag(choose(given, HandleKind::Consumer));
}

fn expiry(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    let topic = given.text();
    let expires_at_us = given.one_of(&[0, 1, u64::MAX]);
    // SAFETY: the text is NULL or NUL-terminated.
    assert!(unsafe { quorate_consumer_expiry(consumer, topic.pointer(), expires_at_us) } <= 2);
}

fn position(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    let mut text = null_mut();
    // SAFETY: `text` is writable.
    if is_ok(unsafe { quorate_consumer_position(consumer, &raw mut text) }) {
        quorate_string_free(text);
    } else {
        assert!(text.is_null());
    }
}

fn advance(given: &mut Given<'_>) {
    let batch = choose(given, HandleKind::Batch);
    let index = given.one_of(&[0, 1, usize::MAX]);
    let any = given.text();
    let position = match given.byte() % 2 {
        0 => c"p1-9ff02c57-b92f-a4e9-a048-907e616c3986-0:1,*".as_ptr(),
        _ => any.pointer(),
    };
    let mut advanced = null_mut();
    // SAFETY: the position is NULL or NUL-terminated, and `advanced` is writable.
    let moved =
        is_ok(unsafe { quorate_position_advance(position, batch, index, &raw mut advanced) });
    assert_eq!(moved, !advanced.is_null());
    quorate_string_free(advanced);
}

fn close(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    let timeout = limit(given, HandleKind::Consumer, consumer);
    let closed = if given.one_of(&[false, true]) {
        quorate_consumer_leave(consumer, timeout)
    } else {
        quorate_consumer_close(consumer, timeout)
    };
    if is_ok(closed) {
        handles().note_closed(consumer);
        let again = quorate_consumer_close_checked(consumer, 0, timeout);
        assert_eq!(is_ok(again), consumer.is_null());
    }
}

fn read(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let topic = given.topic();
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let timeout = given.timeout();
    let mut batch = null_mut();
    let mut cursor = null_mut();
    let (out, next_cursor) = match given.byte() {
        0xFF => (null_mut(), &raw mut cursor),
        byte if byte % 2 == 1 => (&raw mut batch, null_mut()),
        _ => (&raw mut batch, &raw mut cursor),
    };
    let topic = topic.pointer();
    // SAFETY: the topic is NULL or NUL-terminated, the others are NULL or writable.
    let page = unsafe { quorate_read(client, topic, config, timeout, out, next_cursor) };
    assert_eq!(is_ok(page), !batch.is_null());
    if !cursor.is_null() {
        text(cursor);
    }
    handles().add(HandleKind::Text, cursor);
    keep(batch, usize::MAX);
}

fn get(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let (topic, key) = (given.topic(), [given.byte(); 4]);
    let timeout = given.timeout();
    let mut batch = null_mut();
    let topic = topic.pointer();
    // SAFETY: the topic is NULL or NUL-terminated, the key has its length, and `batch` is writable.
    let found = unsafe {
        quorate_get(
            client,
            topic,
            key.as_ptr().cast(),
            4,
            timeout,
            &raw mut batch,
        )
    };
    assert_eq!(is_ok(found), !batch.is_null());
    keep(batch, usize::MAX);
}

fn batch_len(given: &mut Given<'_>) {
    quorate_batch_len(choose(given, HandleKind::Batch));
}

fn batch_at(given: &mut Given<'_>) {
    let batch = choose(given, HandleKind::Batch);
    // Another thread may free the batch, so the record must not be read.
    let index = given.one_of(&[0, 1, usize::MAX]);
    quorate_batch_at(batch, index);
    quorate_batch_origin_at(batch, index);
}

fn batch_free(given: &mut Given<'_>) {
    quorate_batch_free(choose(given, HandleKind::Batch));
}
