//! Resets and replays consumer groups.

use std::ffi::c_char;

use quorate::Start;
use quorate::admin::{Admin, ResetGroup};
use quorate_json::GroupMoveView;

use crate::abi::{quorate_client_t, quorate_status_t};
use crate::admin_call::NamedArguments;
use crate::failure::Failure;
use crate::strings::write_json;
use crate::{admin_call, boundary};

/// Moves a consumer group to another position: "earliest", "latest", "offset:N", "time:T" or
/// "last:N". Its members may be connected; they continue there at once. If `topic` is NULL, the
/// positions in all topics that the group has consumed are moved. If `dry_run` is not 0, nothing is
/// changed. If `json` is not NULL, it receives the old and new positions, in the format of `quorate
/// group reset --json`, to be freed with `quorate_string_free`. All records before the position
/// count as done, also parked and delayed ones; the JSON counts them. Waits for the brokers.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
/// moved; the call can be repeated.
///
/// # Safety
/// `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
/// a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_reset(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    start: *const c_char,
    dry_run: i32,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    let wanted = MoveArguments {
        group,
        topic,
        partition: -1,
        start,
        parse_start: Start::parse_with_unit,
        dry_run,
    };
    // SAFETY: guaranteed by the caller.
    unsafe { move_group(client, Admin::reset_group, &wanted, timeout_ms, json) }
}

/// Like `quorate_group_reset`, for one partition of `topic`. `partition` -1: all partitions. Free
/// `*json` with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms` limits
/// each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
/// moved; the call can be repeated.
///
/// # Safety
/// `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
/// a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_reset_partition(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    partition: i64,
    start: *const c_char,
    dry_run: i32,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    let wanted = MoveArguments {
        group,
        topic,
        partition,
        start,
        parse_start: Start::parse_with_unit,
        dry_run,
    };
    // SAFETY: guaranteed by the caller.
    unsafe { move_group(client, Admin::reset_group, &wanted, timeout_ms, json) }
}

/// Delivers the records from `start` on again. Unlike a reset, it gives up nothing: earlier records
/// stay waiting, delayed or parked. The arguments are those of `quorate_group_reset_partition`.
/// Free `*json` with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms`
/// limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
/// callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
/// moved; the call can be repeated.
///
/// # Safety
/// `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
/// a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_replay(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    partition: i64,
    start: *const c_char,
    dry_run: i32,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    let wanted = MoveArguments {
        group,
        topic,
        partition,
        start,
        parse_start: str::parse,
        dry_run,
    };
    // SAFETY: guaranteed by the caller.
    unsafe { move_group(client, Admin::replay_group, &wanted, timeout_ms, json) }
}

struct MoveArguments {
    group: *const c_char,
    topic: *const c_char,
    partition: i64,
    start: *const c_char,
    /// A reset gives records up, so its times need a unit.
    parse_start: fn(&str) -> Result<Start, String>,
    dry_run: i32,
}

/// # Safety
/// As for [`quorate_group_reset`].
unsafe fn move_group(
    client: *mut quorate_client_t,
    begin: fn(&Admin, &str, Start) -> ResetGroup,
    wanted: &MoveArguments,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    let MoveArguments {
        group,
        topic,
        partition,
        start,
        parse_start,
        dry_run,
    } = *wanted;
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.change(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let start = unsafe { boundary::text(start, "start") }?;
        let start = parse_start(start).map_err(Failure::invalid)?;
        let mut request = begin(&call.admin(), group, start);
        // SAFETY: guaranteed by the caller.
        if let Some(topic) = unsafe { boundary::optional_text(topic, "topic") }? {
            request = request.topic(topic);
        }
        if let Some(partition) = admin_call::optional_partition(partition)? {
            request = request.partition(partition);
        }
        let hint = "some positions may have been moved; repeat the call";
        let (call, request) = match dry_run {
            0 => (call.changing(hint), request),
            _ => (call, request.dry_run()),
        };
        let group = group.to_owned();
        call.run(request, move |moved| {
            write_json(out, &GroupMoveView::new(&group, dry_run == 0, &moved))
        })
    })
}
