//! Lists the unfinished records of a consumer group, and retries or finishes one of them.

use std::ffi::c_char;
use std::str::FromStr;

use quorate::admin::JobQuery;
use quorate_json::{JobChangeView, JobsView};

use crate::abi::{quorate_client_t, quorate_status_t};
use crate::admin_call::NamedArguments;
use crate::boundary;
use crate::failure::Failure;
use crate::strings::write_json;

const HINT: &str = "the change may have been made: quorate_group_jobs() shows the record's state";

fn parsed<T: FromStr<Err = String>>(text: &str) -> Result<T, Failure> {
    text.trim().parse().map_err(Failure::invalid)
}

/// Returns a page of the unfinished records of a consumer group in `*json`, oldest first, in the
/// format of `quorate group jobs --json`. Free it with `quorate_string_free`. `states` selects from
/// "running,retrying,delayed,parked", and `after` is the field `next` of the previous page. These
/// two and `topic` may be NULL. A `limit` of 0 selects 100. If the result lacks some partitions,
/// its field `incomplete` says why. Waits for the brokers. `client.request_timeout_ms` limits each
/// request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// The texts are NULL or NUL-terminated. `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_jobs(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
    states: *const c_char,
    after: *const c_char,
    limit: usize,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.query(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::optional_text(topic, "topic") }?;
        // SAFETY: guaranteed by the caller.
        let states = unsafe { boundary::optional_text(states, "states") }?;
        // SAFETY: guaranteed by the caller.
        let after = unsafe { boundary::optional_text(after, "after") }?;

        let mut query = JobQuery::default();
        query.topic = topic.map(str::to_owned);
        query.after = after.map(parsed).transpose()?;
        if let Some(states) = states {
            query.states = states.split(',').map(parsed).collect::<Result<_, _>>()?;
        }
        if limit > 0 {
            query.limit = limit;
        }

        let admin = call.admin();
        let group = group.to_owned();
        let request = async move { Ok(JobsView::new(&group, &admin.jobs(&group, &query).await?)) };
        call.run(request, move |view| write_json(out, &view))
    })
}

/// Makes an unfinished record of a consumer group, such as "jobs/0@17", due now. A running record
/// is taken from its member, whose handler is not interrupted. If `json` is not NULL, it receives
/// an object whose field `was` is the earlier state. Free it with `quorate_string_free`. Waits for
/// the brokers. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`.
/// Call it from any thread, but not from a callback.
///
/// Errors, with `*json` NULL: `QUORATE_E_PRECONDITION_FAILED`: the record is done or not stored;
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_LEADER_UNKNOWN`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// `group` and `record` are NULL or NUL-terminated. `json` is NULL or points to memory for a
/// string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_retry_job(
    client: *mut quorate_client_t,
    group: *const c_char,
    record: *const c_char,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.change(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let record = parsed(unsafe { boundary::text(record, "record") }?)?;

        let admin = call.admin();
        let group = group.to_owned();
        let request = async move {
            let was = admin.retry_job(&group, &record).await?;
            Ok(JobChangeView::retried(&group, &record, was))
        };
        call.changing(HINT)
            .run(request, move |view| write_json(out, &view))
    })
}

/// Marks an unfinished record of a consumer group as done, so that it gets no further attempt. The
/// arguments and the result are those of `quorate_group_retry_job`. Waits for the brokers.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors: those of `quorate_group_retry_job`.
///
/// # Safety
/// `group` and `record` are NULL or NUL-terminated. `json` is NULL or points to memory for a
/// string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_finish_job(
    client: *mut quorate_client_t,
    group: *const c_char,
    record: *const c_char,
    timeout_ms: i32,
    json: *mut *mut c_char,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, json) };
    arguments.change(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let record = parsed(unsafe { boundary::text(record, "record") }?)?;

        let admin = call.admin();
        let group = group.to_owned();
        let request = async move {
            let was = admin.finish_job(&group, &record).await?;
            Ok(JobChangeView::finished(&group, &record, was))
        };
        call.changing(HINT)
            .run(request, move |view| write_json(out, &view))
    })
}
