//! Creates, lists, describes, changes, redrives and deletes consumer groups.
//!
//! A call that needs a partition without a leader waits up to 3 s for one, and then fails with
//! `QUORATE_E_LEADER_UNKNOWN`.

use std::ffi::c_char;
use std::time::Duration;

use quorate::admin::{Admin, ConfigureGroup};
use quorate_json::{ConfiguredGroupView, GroupDetailsView, GroupListView};

use crate::abi::{quorate_client_t, quorate_config_t, quorate_status_t};
use crate::admin_call::{AdminCall, NamedArguments};
use crate::failure::Failure;
use crate::group_parked::{quorate_group_aside_page, write_count};
use crate::strings::write_json;
use crate::{admin_call, boundary, call, settings};

/// Returns all consumer groups in `*json`, in the format of `quorate group list --json`. Free it
/// with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms` limits each
/// request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_list(
    client: *mut quorate_client_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe {
        admin_call::query(client, timeout_ms, json, |call, out| {
            let admin = call.admin();
            call.run(async move { admin.groups().await }, move |groups| {
                write_json(out, &GroupListView::from(groups.as_slice()))
            })
        })
    }
}

/// Returns the members of a consumer group and its position in each partition in `*json`, in the
/// format of `quorate group describe --json`. Free it with `quorate_string_free`. Waits for the
/// brokers. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
/// it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_WAIT_TIMEOUT`, or the reason
/// why no broker answered.
///
/// # Safety
/// `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_describe(
    client: *mut quorate_client_t,
    group: *const c_char,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.query(|call, group, out| {
        let (admin, group) = (call.admin(), group.to_owned());
        call.run(
            async move { admin.group(&group).await },
            move |description| write_json(out, &GroupDetailsView::from(&description)),
        )
    })
}

/// # Safety
/// As for [`quorate_group_create`].
unsafe fn configure(
    begin: fn(&Admin, &str) -> ConfigureGroup,
    client: *mut quorate_client_t,
    group: *const c_char,
    config: *const quorate_config_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.change(|call, group, out| {
        let mut request = begin(&call.admin(), group);
        for (key, value) in settings::section_options(config, "group")? {
            request = request.set(&key, &value);
        }
        let hint = "the settings may have been stored; repeat the call";
        call.changing(hint).run(request, move |stored| {
            write_json(out, &ConfiguredGroupView::from(&stored))
        })
    })
}

/// Creates a consumer group before its first member joins, with the `group.*` options of `config`
/// that all members share, such as "group.order". `config` may be NULL. A group that exists with
/// these settings is left as it is. If `json` is not NULL, it receives the settings in the format
/// of `quorate group create --json`. Free it with `quorate_string_free`. Waits for the cluster.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_ALREADY_EXISTS`: the group has other settings;
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
/// The call can be repeated.
///
/// # Safety
/// `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_create(
    client: *mut quorate_client_t,
    group: *const c_char,
    config: *const quorate_config_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe { configure(Admin::create_group, client, group, config, timeout_ms, json) }
}

/// Changes the settings of a consumer group that `config` names, such as
/// "group.retry_attempts_max". Connected members continue with the new ones. "group.order" and
/// "group.from" cannot change. If `json` is not NULL, it receives the settings in the format of
/// `quorate group set --json`. Free it with `quorate_string_free`. Waits for the cluster.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`,
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
/// The call can be repeated.
///
/// # Safety
/// `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_alter(
    client: *mut quorate_client_t,
    group: *const c_char,
    config: *const quorate_config_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe { configure(Admin::alter_group, client, group, config, timeout_ms, json) }
}

/// Returns the first 1,024 records that a consumer group has parked in `*json`, in the format of
/// `quorate group parked --json`. Free it with `quorate_string_free`. If `topic` is NULL, those of
/// all topics. Waits for the brokers. `client.request_timeout_ms` limits each request, also with a
/// longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// `group` and `topic` are NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_aside(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe { quorate_group_aside_page(client, group, topic, std::ptr::null(), 0, timeout_ms, json) }
}

/// Redelivers the parked records of a consumer group. If `topic` is NULL, those of all topics. If
/// `dry_run` is not 0, they are only counted. If `records` is not NULL, it receives their number.
/// Waits for the brokers. `client.request_timeout_ms` limits each request, also with a longer
/// `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the
/// reason why no broker answered. Some records may be delivered again; the call can be repeated.
///
/// # Safety
/// `group` and `topic` are NULL or NUL-terminated. `records` is NULL or points to memory for a
/// number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_redrive(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    dry_run: i32,
    timeout_ms: i32,
    records: *mut u64,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, records) };
    arguments.change(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::optional_text(topic, "topic") }?;
        let hint = "some records may be delivered again; repeat the call";
        let (admin, group, topic) = (call.admin(), group.to_owned(), topic.map(str::to_owned));
        match dry_run {
            0 => {
                let request = async move { admin.redrive_group(&group, topic.as_deref()).await };
                call.changing(hint).run(request, write_count(out))
            }
            _ => {
                let request = async move { admin.count_parked(&group, topic.as_deref()).await };
                call.run(request, write_count(out))
            }
        }
    })
}

/// Pauses a consumer group for `time_ms`, or with -1 until `quorate_group_resume`. Running jobs
/// finish, the brokers give out no further ones, and no attempt is used. Waits for the cluster.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
/// the reason why no broker answered. The call can be repeated.
///
/// # Safety
/// `group` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_pause(
    client: *mut quorate_client_t,
    group: *const c_char,
    time_ms: i64,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let group = unsafe { boundary::text(group, "group") }?.to_owned();
        if time_ms < -1 {
            let text = format!("time_ms is {time_ms}; it must be -1 (no limit) or positive");
            return Err(Failure::invalid(text));
        }
        let time = u64::try_from(time_ms).ok().map(Duration::from_millis);

        let admin = call.admin();
        call.changing("the group may have been paused; repeat the call")
            .run(async move { admin.pause_group(&group, time).await }, Ok)
    })
}

/// Ends the pause of a consumer group. Waits for the cluster. `client.request_timeout_ms` limits
/// each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
/// the reason why no broker answered. The call can be repeated.
///
/// # Safety
/// `group` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_resume(
    client: *mut quorate_client_t,
    group: *const c_char,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let group = unsafe { boundary::text(group, "group") }?.to_owned();

        let admin = call.admin();
        call.changing("the group may have been resumed; repeat the call")
            .run(async move { admin.resume_group(&group).await }, Ok)
    })
}

/// Deletes a consumer group and its positions. Its members stop with an error. Waits for the
/// cluster. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
/// it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
/// answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the group may have
/// been deleted; `quorate_group_list` shows whether it exists.
///
/// # Safety
/// `group` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_delete(
    client: *mut quorate_client_t,
    group: *const c_char,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let group = unsafe { boundary::text(group, "group") }?;
        let hint = format!(
            "the group `{group}` may have been deleted: quorate_group_list() shows whether it exists"
        );
        let (admin, group) = (call.admin(), group.to_owned());
        call.changing(hint)
            .run(async move { admin.delete_group(&group).await }, Ok)
    })
}
