//! Creates, changes, lists, describes and deletes topics, and returns the cluster's status.

use std::ffi::c_char;

use quorate::Start;
use quorate_json::{AlteredView, ClusterView, DeletedRecordsView, TopicDetailsView, TopicsView};

use crate::abi::{quorate_client_t, quorate_config_t, quorate_status_t};
use crate::admin_call::{AdminCall, NamedArguments};
use crate::failure::Failure;
use crate::strings::write_json;
use crate::{admin_call, boundary, call, settings};

fn existence_hint(topic: &str, action: &str) -> String {
    let hint = "quorate_topic_describe() shows whether it exists";
    format!("the topic `{topic}` may have been {action}: {hint}")
}

/// Creates a topic. If `config` is NULL, the client's `topic.*` options apply; otherwise the
/// `topic.*` options of `config` override them, such as "topic.partitions" or
/// "topic.retention_bytes", and its other sections are ignored. Waits for the cluster.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback. It needs the right `create` even if the topic exists, so a
/// program that may lack that right calls `quorate_topic_describe` first.
///
/// Errors: `QUORATE_E_ALREADY_EXISTS`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
/// the reason why no broker answered. If `quorate_last_error_outcome()` is
/// `QUORATE_OUTCOME_UNKNOWN`, the topic may have been created; `quorate_topic_describe` shows
/// whether it exists.
///
/// # Safety
/// `topic` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_create(
    client: *mut quorate_client_t,
    topic: *const c_char,
    config: *const quorate_config_t,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let mut request = call.admin().create_topic(topic);
        for (key, value) in settings::section_options(config, "topic")? {
            request = request.set(&key, &value);
        }
        call.changing(existence_hint(topic, "created"))
            .run(request, |_created| Ok(()))
    })
}

/// Changes the `topic.*` options of a topic that `config` names, such as "topic.retention_time_ms",
/// and nothing else. If `dry_run` is not 0, the change is only checked. If `json` is not NULL, it
/// receives the settings and the side effects of the change, for example which records it deletes,
/// in the format of `quorate topic set --json`. Free it with `quorate_string_free`. Waits for the
/// cluster. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
/// it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT`, also if
/// `config` names no option of a topic, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
/// answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the topic may have
/// been changed; `quorate_topic_describe` shows its settings.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_alter(
    client: *mut quorate_client_t,
    topic: *const c_char,
    config: *const quorate_config_t,
    dry_run: i32,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, topic, "topic", timeout_ms, json) };
    arguments.change(|call, topic, out| {
        let options = settings::section_options(config, "topic")?;
        if options.is_empty() {
            let message = "`config` names no option to change, such as topic.retention_time_ms";
            return Err(Failure::invalid(message));
        }
        let mut request = call.admin().alter_topic(topic);
        for (key, value) in options {
            request = request.set(&key, &value);
        }
        let hint = format!(
            "the topic `{topic}` may have been changed: quorate_topic_describe() shows its settings"
        );
        let (call, request) = match dry_run {
            0 => (call.changing(hint), request),
            _ => (call, request.dry_run()),
        };
        call.run(request, move |altered| {
            write_json(out, &AlteredView::from(&altered))
        })
    })
}

/// Deletes the records of a topic before a position such as "-30d" or "offset:1000"; "latest"
/// deletes all. `partition` -1: in all partitions. If `dry_run` is not 0, nothing is deleted. If
/// `json` is not NULL, it receives the deleted offsets in the format of `quorate topic
/// delete-records --json`. Free it with `quorate_string_free`. Waits for the cluster.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT`, also if the
/// topic is compacted, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some records
/// may have been deleted then: the call can be repeated.
///
/// # Safety
/// `topic` and `before` are NULL or NUL-terminated. `json` is NULL or points to memory for a
/// string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_delete_records(
    client: *mut quorate_client_t,
    topic: *const c_char,
    before: *const c_char,
    partition: i64,
    dry_run: i32,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, topic, "topic", timeout_ms, json) };
    arguments.change(|call, topic, out| {
        // SAFETY: guaranteed by the caller.
        let before = unsafe { boundary::text(before, "before") }?;
        let before = Start::parse_with_unit(before).map_err(Failure::invalid)?;
        let mut request = call.admin().delete_records(topic, before);
        if let Some(partition) = admin_call::optional_partition(partition)? {
            request = request.partition(partition);
        }
        let hint = format!("records of the topic `{topic}` may have been deleted");
        let (call, request) = match dry_run {
            0 => (call.changing(hint), request),
            _ => (call, request.dry_run()),
        };
        let topic = topic.to_owned();
        call.run(request, move |deleted| {
            write_json(
                out,
                &DeletedRecordsView::new(&topic, dry_run == 0, &deleted),
            )
        })
    })
}

/// Deletes a topic with all its records. Waits for the cluster. `client.request_timeout_ms` limits
/// each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
/// answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the topic may have
/// been deleted; `quorate_topic_describe` shows whether it exists.
///
/// # Safety
/// `topic` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_delete(
    client: *mut quorate_client_t,
    topic: *const c_char,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let request = call.admin().delete_topic(topic);
        call.changing(existence_hint(topic, "deleted"))
            .run(request, Ok)
    })
}

/// Returns all topics in `*json`, in the format of `quorate topic list --json`. Free it with
/// `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each request, also
/// with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_list(
    client: *mut quorate_client_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe {
        admin_call::query(client, timeout_ms, json, |call, out| {
            let admin = call.admin();
            call.run(async move { admin.topics().await }, move |topics| {
                write_json(out, &TopicsView::from(topics.as_slice()))
            })
        })
    }
}

/// Returns a topic and its partitions in `*json`, in the format of `quorate topic describe --json`.
/// Free it with `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each
/// request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the reason
/// why no broker answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_topic_describe(
    client: *mut quorate_client_t,
    topic: *const c_char,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, topic, "topic", timeout_ms, json) };
    arguments.query(|call, topic, out| {
        let (admin, topic) = (call.admin(), topic.to_owned());
        let request = async move { admin.topic_details(&topic).await };
        call.run(request, move |details| {
            write_json(out, &TopicDetailsView::from(details))
        })
    })
}

/// Returns the status of the cluster in `*json`, in the format of `quorate cluster status --json`.
/// Free it with `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each
/// request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_AUTHORIZATION_FAILED`, `QUORATE_E_WAIT_TIMEOUT`, or the
/// reason why no broker answered.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_cluster_status(
    client: *mut quorate_client_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe {
        admin_call::query(client, timeout_ms, json, |call, out| {
            let admin = call.admin();
            let request = async move {
                let status = admin.cluster_status().await?;
                let partitions = admin.cluster_partitions().await?;
                Ok(ClusterView::new(&status, &partitions))
            };
            call.run(request, move |report| write_json(out, &report))
        })
    }
}
