//! Administrative calls, and those that return a string.

use std::ffi::c_char;
use std::ptr::null_mut;

use library::abi::{quorate_client_t, quorate_stats_t, quorate_status_t};
use library::admin::{
    quorate_cluster_status, quorate_topic_alter, quorate_topic_create, quorate_topic_delete,
    quorate_topic_delete_records, quorate_topic_describe, quorate_topic_list,
};
use library::health::{quorate_client_state, quorate_ping};
use library::stats::quorate_client_stats;
use library::strings::quorate_string_free;

use crate::answers::{is_ok, text};
use crate::given::Given;
use crate::handles::{HandleKind, choose, handles};
use crate::{Call, TOPIC, groups};

pub const CALLS: [Call; 18] = [
    delete_records,
    string_free,
    topic_describe,
    topic_list,
    cluster_status,
    topic_create,
    topic_alter,
    topic_delete,
    groups::list,
    groups::describe,
    groups::reset,
    groups::redrive,
    groups::configure,
    groups::aside,
    groups::delete,
    groups::aside_page,
    groups::drop_or_move,
    health,
];

/// Makes a call that returns a text.
pub fn call_for_text(
    given: &mut Given<'_>,
    call: impl FnOnce(*mut quorate_client_t, i32, *mut *mut c_char) -> quorate_status_t,
) {
    let client = choose(given, HandleKind::Client);
    let timeout = given.timeout();
    let mut json = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut json,
    };
    assert_eq!(is_ok(call(client, timeout, out)), !json.is_null());
    if !json.is_null() {
        text(json);
    }
    handles().add(HandleKind::Text, json);
}

fn health(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    is_ok(quorate_ping(client, given.timeout()));
    let mut state = -1;
    // SAFETY: `state` is writable.
    let is_open = is_ok(unsafe { quorate_client_state(client, &raw mut state) });
    assert_eq!(is_open, state > 0);

    let mut stats = quorate_stats_t {
        struct_size: size_of::<quorate_stats_t>(),
        ..quorate_stats_t::default()
    };
    // SAFETY: `stats` is writable, and has its size.
    is_ok(unsafe { quorate_client_stats(client, &raw mut stats) });
}

fn topic_list(given: &mut Given<'_>) {
    call_for_text(given, |client, timeout, json| {
        // SAFETY: `json` is NULL or writable.
        unsafe { quorate_topic_list(client, timeout, json) }
    });
}

fn cluster_status(given: &mut Given<'_>) {
    call_for_text(given, |client, timeout, json| {
        // SAFETY: `json` is NULL or writable.
        unsafe { quorate_cluster_status(client, timeout, json) }
    });
}

fn topic_describe(given: &mut Given<'_>) {
    let topic = given.topic();
    call_for_text(given, |client, timeout, json| {
        // SAFETY: the topic is NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_topic_describe(client, topic.pointer(), timeout, json) }
    });
}

fn topic_create(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let topic = given.text();
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let timeout = given.timeout();
    // SAFETY: the topic is NULL or NUL-terminated.
    is_ok(unsafe { quorate_topic_create(client, topic.pointer(), config, timeout) });
}

/// Only checks the change, because all inputs use the same topic.
fn topic_alter(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let topic = given.topic();
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let topic = topic.pointer();
    let timeout = given.timeout();
    let mut json = null_mut();
    // SAFETY: the topic is NULL or NUL-terminated, `json` is writable.
    let altered = unsafe { quorate_topic_alter(client, topic, config, 1, timeout, &raw mut json) };
    assert_eq!(is_ok(altered), !json.is_null());
    handles().add(HandleKind::Text, json);
}

/// Only asks what would be deleted, because all inputs use the same topic.
fn delete_records(given: &mut Given<'_>) {
    let topic = given.topic();
    let before = given.text();
    let partition = given.byte();
    let topic = topic.pointer();
    let before = before.pointer();
    call_for_text(given, |client, timeout, json| {
        let partition = i64::from(partition) - 2;
        // SAFETY: both texts are NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_topic_delete_records(client, topic, before, partition, 1, timeout, json) }
    });
}

/// Deletes any topic except the one that all inputs use.
fn topic_delete(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let topic = given.text();
    let timeout = given.timeout();
    if topic.bytes() != TOPIC.to_bytes_with_nul() {
        // SAFETY: the topic is NULL or NUL-terminated.
        is_ok(unsafe { quorate_topic_delete(client, topic.pointer(), timeout) });
    }
}

fn string_free(given: &mut Given<'_>) {
    quorate_string_free(choose(given, HandleKind::Text));
}
