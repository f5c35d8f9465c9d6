//! Lists and drops the parked records of consumer groups, and redrives dead letters.

use std::ffi::c_char;

use quorate::admin::{ParkedRecords, RecordAddress};
use quorate_json::ParkedView;

use crate::abi::{quorate_client_t, quorate_status_t};
use crate::admin_call::NamedArguments;
use crate::boundary;
use crate::boundary::Out;
use crate::failure::Failure;
use crate::strings::write_json;

fn address(text: &str) -> Result<RecordAddress, Failure> {
    text.parse().map_err(|why: String| Failure::invalid(why))
}

/// Finishes a call whose optional output is a number of records.
pub(crate) fn write_count(
    out: Option<Out<'static, u64>>,
) -> impl FnOnce(u64) -> Result<(), Failure> + Send {
    move |count| {
        if let Some(out) = out {
            out.set(count);
        }
        Ok(())
    }
}

/// As `quorate_group_aside`, with up to `limit` records (at most 1,024, which 0 selects) after the
/// record `after`, such as "jobs/0@17". If `after` is NULL, from the first. The field `next` of the
/// result is `after` for the next page, or null. Waits for the brokers. `client.request_timeout_ms`
/// limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
/// callback.
///
/// Errors, with `*json` NULL: as for `quorate_group_aside`, and `QUORATE_E_INVALID_ARGUMENT`.
///
/// # Safety
/// `group`, `topic` and `after` are NULL or NUL-terminated. `json` is NULL or points to memory for
/// a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_aside_page(
    client: *mut quorate_client_t,
    group: *const c_char,
    topic: *const c_char,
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
        let after = unsafe { boundary::optional_text(after, "after") }?;
        let after = after.map(address).transpose()?;
        let limit = match limit {
            0 => ParkedRecords::PAGE_MAX,
            limit => limit,
        };
        let (admin, name, topic) = (call.admin(), group.to_owned(), topic.map(str::to_owned));
        let request = async move {
            admin
                .list_parked_page(&name, topic.as_deref(), after.as_ref(), limit)
                .await
        };
        let group = group.to_owned();
        call.run(request, move |page| {
            write_json(out, &ParkedView::new(&group, &page))
        })
    })
}

/// Marks parked records of a consumer group as done. `records` names them, separated by commas:
/// "jobs/0@17,jobs/2@5". If `count` is not NULL, it receives their number. Waits for the brokers.
/// `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors: `QUORATE_E_PRECONDITION_FAILED`: one of them is not parked, and none was dropped;
/// `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
/// `QUORATE_E_LEADER_UNKNOWN`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
///
/// # Safety
/// `group` and `records` are NULL or NUL-terminated. `count` is NULL or points to memory for a
/// number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_drop(
    client: *mut quorate_client_t,
    group: *const c_char,
    records: *const c_char,
    timeout_ms: i32,
    count: *mut u64,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, count) };
    arguments.change(|call, group, out| {
        // SAFETY: guaranteed by the caller.
        let records = unsafe { boundary::text(records, "records") }?
            .split(',')
            .map(|text| address(text.trim()))
            .collect::<Result<Vec<_>, _>>()?;
        let hint = "records may have been dropped: quorate_group_aside() lists the others";
        let (admin, group) = (call.admin(), group.to_owned());
        let request = async move { admin.drop_parked(&group, &records).await };
        call.changing(hint).run(request, write_count(out))
    })
}

/// Publishes the dead letters of a consumer group to the topics that they came from, each once.
/// Other groups skip the copies. Subscribers get them, and so do groups of a compacted topic. If
/// `dry_run` is not 0, they are only counted. If `count` is not NULL, it receives their number.
/// Waits for the brokers. `client.request_timeout_ms` limits each request, also with a longer
/// `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`: the group has no dead-letter
/// topic; `QUORATE_E_WAIT_TIMEOUT`, or the reason why a letter was not read or published. Some
/// letters may have been moved; the call can be repeated.
///
/// # Safety
/// `group` is NULL or NUL-terminated. `count` is NULL or points to memory for a number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_redrive_dead_letters(
    client: *mut quorate_client_t,
    group: *const c_char,
    dry_run: i32,
    timeout_ms: i32,
    count: *mut u64,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { NamedArguments::new(client, group, "group", timeout_ms, count) };
    arguments.change(|call, group, out| {
        let request = call.admin().redrive_dead_letters(group);
        let hint = "some letters may have been moved; repeat the call";
        let (call, request) = match dry_run {
            0 => (call.changing(hint), request),
            _ => (call, request.dry_run()),
        };
        call.run(request, write_count(out))
    })
}
