//! Calls on configurations and clients.

use std::ptr::null_mut;

use library::abi::quorate_close_report_t;
use library::client::{
    quorate_close, quorate_connect, quorate_publish, quorate_publish_after, quorate_publish_at,
};
use library::events::quorate_next_event;
use library::settings::{
    quorate_config_first_host, quorate_config_free, quorate_config_load, quorate_config_new,
    quorate_config_set,
};

use crate::Call;
use crate::admin::call_for_text;
use crate::answers::{has_closed, is_ok};
use crate::given::{CallPace, Given};
use crate::handles::{HandleKind, choose, handles, limit};
use crate::messages::Messages;
use crate::producers::delivery;

pub const CALLS: [Call; 12] = [
    config_set,
    config_new,
    config_set,
    config_load,
    connect,
    close,
    publish,
    config_free,
    next_event,
    crate::spools::session,
    crate::deferred::completions,
    crate::deferred::requests,
];

/// The options that name a host.
const ADDRESS_OPTIONS: [&str; 3] = ["servers", "tunnel", "proxy"];
/// Replaces their values, so that no input looks up a name or connects to another machine.
const LOOPBACK: &std::ffi::CStr = c"127.0.0.1:1";

fn config_new(_: &mut Given<'_>) {
    let config = quorate_config_new();
    assert!(!config.is_null());
    handles().add(HandleKind::Config, config);
}

fn config_free(given: &mut Given<'_>) {
    quorate_config_free(choose(given, HandleKind::Config));
}

fn config_set(given: &mut Given<'_>) {
    let config = choose(given, HandleKind::Config);
    let key = given.text();
    let value = given.text();
    let value = if ADDRESS_OPTIONS.iter().any(|name| key.contains(name)) {
        LOOPBACK.as_ptr()
    } else {
        value.pointer()
    };
    // SAFETY: both texts are NULL or NUL-terminated.
    is_ok(unsafe { quorate_config_set(config, key.pointer(), value) });
}

fn config_load(given: &mut Given<'_>) {
    let config = choose(given, HandleKind::Config);
    let context = match given.byte() % 4 {
        3 => Some(given.text()),
        _ => None,
    };
    let context = context
        .as_ref()
        .map_or(std::ptr::null(), |context| context.pointer());
    // SAFETY: the text is NULL or NUL-terminated.
    is_ok(unsafe { quorate_config_load(config, context) });

    let mut host = null_mut();
    // SAFETY: `host` is memory for a pointer.
    let status = unsafe { quorate_config_first_host(config, &raw mut host) };
    assert!(is_ok(status) || host.is_null());
    handles().add(HandleKind::Text, host);
}

fn connect(given: &mut Given<'_>) {
    let config = choose(given, HandleKind::Config);
    let timeout = match given.pace {
        CallPace::Slowest => given.one_of(&[200, 0, 1, 5, -2]),
        _ => 0,
    };
    let mut client = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut client,
    };
    // SAFETY: `out` is NULL or writable.
    let connected = is_ok(unsafe { quorate_connect(config, timeout, out) });
    assert_eq!(connected, !client.is_null());
    handles().add(HandleKind::Client, client);
}

fn close(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let timeout = limit(given, HandleKind::Client, client);
    let mut report = quorate_close_report_t {
        flushed: 0,
        abandoned: 0,
    };
    let out = match given.byte() % 2 {
        0 => null_mut(),
        _ => &raw mut report,
    };
    // SAFETY: `out` is NULL or writable.
    if has_closed(unsafe { quorate_close(client, timeout, out) }) {
        handles().note_closed(client);
    }
}

fn publish(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let topic = given.topic();
    let message = Messages::new(given, 1);
    let timeout = given.timeout();
    let mut report = delivery();
    let choice = given.byte();
    let out = match choice % 2 {
        0 => null_mut(),
        _ => &raw mut report,
    };
    let topic = topic.pointer();
    let message = message.pointer();
    let status = match choice & 6 {
        // SAFETY: the topic is NULL or NUL-terminated, the message is valid for its stated lengths,
        // `out` is NULL or writable.
        0 => unsafe { quorate_publish(client, topic, message, timeout, out) },
        // SAFETY: as above.
        4 => unsafe { quorate_publish_after(client, topic, message, choice.into(), timeout, out) },
        // SAFETY: as above.
        _ => unsafe { quorate_publish_at(client, topic, message, choice.into(), timeout, out) },
    };
    is_ok(status);
}

fn next_event(given: &mut Given<'_>) {
    call_for_text(given, |client, timeout, json| {
        // SAFETY: `json` is NULL or writable.
        unsafe { quorate_next_event(client, timeout, json) }
    });
}
