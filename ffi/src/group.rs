//! Joins and leaves consumer groups, and fetches records for parallel handlers.

use std::ffi::c_char;
use std::sync::Arc;

use quorate::Commit;

use crate::abi::{
    QUORATE_END, QUORATE_OK, quorate_batch_t, quorate_client_t, quorate_config_t,
    quorate_consumer_t, quorate_status_t,
};
use crate::batch::BATCHES;
use crate::boundary::Wait;
use crate::client::CLIENTS;
use crate::consumer::{CONSUMERS, Consumer, RECORDS_MAX, RecordSource, free_consumer};
use crate::failure::Failure;
use crate::group_reader::{Demand, GroupReader};
use crate::strings::write_json;
use crate::{boundary, call, settings};

/// The maximum number of topics of a member. A larger number is refused before the array is read.
const TOPICS_MAX: usize = 64;

/// # Safety
/// `topics` is NULL or an array of `count` pointers, each NULL or to NUL-terminated text.
unsafe fn topic_names<'a>(
    topics: *const *const c_char,
    count: usize,
) -> Result<Vec<&'a str>, Failure> {
    if !(1..=TOPICS_MAX).contains(&count) {
        let text = format!("count is {count}; a member consumes 1 to {TOPICS_MAX} topics");
        return Err(Failure::invalid(text));
    }
    if topics.is_null() || !topics.is_aligned() {
        return Err(Failure::invalid("topics is NULL or not aligned"));
    }
    // SAFETY: not NULL, aligned, and an array of `count` as the caller guarantees.
    let topics = unsafe { std::slice::from_raw_parts(topics, count) };
    let names = topics.iter().enumerate().map(|(at, topic)| {
        // SAFETY: guaranteed by the caller.
        unsafe { boundary::text(*topic, &format!("topics[{at}]")) }
    });
    names.collect()
}

/// Joins a consumer group, whose members share the partitions of `count` topics. Returns a consumer
/// for the records of the partitions that this member owns; free it with `quorate_consumer_close`.
/// Answer each record: `quorate_batch_ack`, `quorate_batch_ack_at`, `quorate_batch_nack_at`,
/// `quorate_batch_reject_at`. The first member creates the group. In the name of a topic, `*`
/// matches any characters. If `config` is NULL, the client's `group.*` options apply; otherwise the
/// `group.*` options of `config` override them, and its other sections are ignored.
/// Waits until a broker has accepted the member, at most `client.request_timeout_ms`. Call it from
/// any thread, but not from a callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_ALREADY_EXISTS`: the group has another value of a setting
/// that all its members share. `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`, or the reason why
/// no broker answered.
///
/// # Safety
/// `group` is NULL or NUL-terminated. `topics` is NULL or an array of `count` pointers, each NULL
/// or to NUL-terminated text. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_group_join(
    client: *mut quorate_client_t,
    group: *const c_char,
    topics: *const *const c_char,
    count: usize,
    config: *const quorate_config_t,
    out: *mut *mut quorate_consumer_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let group = unsafe { boundary::text(group, "group") }?;
        // SAFETY: guaranteed by the caller.
        let topics = unsafe { topic_names(topics, count) }?;
        let mut builder = client.sdk.group(group).topics(topics);
        let options = settings::section_options(config, "group")?;
        for (key, value) in &options {
            builder = builder.set(key, value);
        }
        // The client library would count each record of a batch as a request for the next one, so
        // the batches are acknowledged here.
        let acks_on_next = settings::acks_on_next(&options).unwrap_or(client.acks_on_next);
        if acks_on_next {
            builder = builder.commit(Commit::OnAck);
        }
        let joining = builder.into_future();
        let owner = Arc::clone(&client);
        caller.wait(
            &client.executor,
            Wait::Forever,
            &client.closed,
            joining,
            move |joined| {
                let source = RecordSource::Group(Arc::new(GroupReader::new(joined?, acks_on_next)));
                out.set(CONSUMERS.insert(Consumer::new(source, owner))?);
                Ok(())
            },
        )
    })
}

/// As `quorate_consumer_next`, for a member whose threads handle records at the same time: returns
/// a batch of one record, or a notice. Unless the group is a work queue, the next record of the
/// same partition comes when this one is answered and freed. It never acknowledges earlier records,
/// whatever "group.commit" is.
/// Waits as `quorate_consumer_next` does. Call it from any thread.
///
/// Errors: those of `quorate_consumer_next`. `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a
/// member of a group.
///
/// # Safety
/// `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_next_independent(
    consumer: *mut quorate_consumer_t,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?;
        let consumer = CONSUMERS.get(consumer)?;
        out.set(BATCHES.insert(consumer.next_of_group(Demand::Independent, wait)?)?);
        Ok(())
    })
}

/// As `quorate_consumer_next` for a member of a group, but does not wait for new records: returns
/// at most `max` of the jobs that wait at the brokers of a work queue now. In partition order, it
/// returns the records that have been received. Waits for the answers of the brokers, which take a
/// round trip, and a few seconds at most. Call it from any thread.
///
/// Returns `QUORATE_OK`, or `QUORATE_END` with `*out` NULL if no record is waiting.
/// Errors: those of `quorate_consumer_next`. `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: the
/// brokers have not answered yet; call it again, for example when `quorate_consumer_event_fd` is
/// readable. `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
///
/// # Safety
/// `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_fetch(
    consumer: *mut quorate_consumer_t,
    max: usize,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    let taken = boundary::guard(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?;
        let consumer = CONSUMERS.get(consumer)?;
        if max == 0 {
            return Err(Failure::invalid("max is 0"));
        }
        let batch = consumer.next_of_group(Demand::Waiting(max.min(RECORDS_MAX)), wait)?;
        if batch.is_empty() {
            return Ok(QUORATE_END);
        }
        out.set(BATCHES.insert(batch)?);
        Ok(QUORATE_OK)
    });
    taken.unwrap_or_else(|status| status)
}

/// With "group.commit" = "on_next", acknowledges the earlier batches as `quorate_consumer_next`
/// would, for a member that stops. Otherwise it does nothing.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_ack_earlier(
    consumer: *mut quorate_consumer_t,
) -> quorate_status_t {
    boundary::guard_status(|| {
        CONSUMERS.get(consumer)?.member()?.ack_earlier();
        Ok(())
    })
}

/// Returns in `*json` the order of a member's group and the partitions that the member owns, each
/// with the offset of its first record that is not done:
/// `{"inherited":[],"order":"partition","partitions":[{"offset":42,"partition":0,"topic":"orders"}]}`.
/// `inherited` has the settings of the group that the member has not asked for, or that have no
/// effect for it, each with `name`, `value` and perhaps `ignored_because`. Free it with
/// `quorate_string_free`. Does not block. Call it from any thread.
///
/// Errors, with `*json` NULL: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a
/// group.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_assignment(
    consumer: *mut quorate_consumer_t,
    json: *mut *mut c_char,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(json, "json") }?;
        write_json(out, &CONSUMERS.get(consumer)?.member()?.assignment()?)
    })
}

/// As `quorate_consumer_close`. A named member ("group.member") also releases its partitions, which
/// it would otherwise keep until its session times out.
/// Waits as `quorate_consumer_close` does. Call it from any thread.
///
/// Errors: `QUORATE_E_CLOSED`: the consumer was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_leave(
    consumer: *mut quorate_consumer_t,
    timeout_ms: i32,
) -> quorate_status_t {
    free_consumer(consumer, true, timeout_ms, |_logged| Ok(()))
}

/// As `quorate_consumer_close`, or as `quorate_consumer_leave` if `leave` is not 0, but fails if
/// the last acknowledgements are not confirmed. The consumer is freed then too.
/// Waits as `quorate_consumer_close` does. Call it from any thread.
///
/// Errors: `QUORATE_E_STALE_GENERATION`, `QUORATE_E_TIMEOUT`: records may be delivered again.
/// `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: closing continues in the background.
/// `QUORATE_E_CLOSED`: the consumer was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_close_checked(
    consumer: *mut quorate_consumer_t,
    leave: i32,
    timeout_ms: i32,
) -> quorate_status_t {
    free_consumer(consumer, leave != 0, timeout_ms, |stored| stored)
}
