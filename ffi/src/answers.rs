//! Ack, nack and reject for the records of a consumer group.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use crate::abi::{quorate_batch_t, quorate_status_t};
use crate::batch::BATCHES;
use crate::boundary::Wait;
use crate::failure::Failure;
use crate::pending_records::{PendingRecords, ack};
use crate::{boundary, call};

fn pending_records(batch: *const quorate_batch_t) -> Result<Arc<PendingRecords>, Failure> {
    let batch = BATCHES.get(batch)?;
    batch.pending_records().ok_or_else(|| {
        let text = "this batch is not of a consumer group, so its records need no answer; \
                    quorate_group_join() joins a group";
        Failure::invalid(text)
    })
}

/// Acknowledges all records of a group's batch that have no answer yet: they are done, and the
/// group does not deliver them again. "group.commit" and "group.commit_interval_ms" set when this
/// is stored; until then, the records may be delivered again if the process ends.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_STALE_GENERATION`: some records were not acknowledged, and are delivered
/// again: their partition was assigned to another member, or "group.handle_timeout_ms" has passed.
/// `QUORATE_E_CLOSED`: the consumer was closed. `QUORATE_E_INVALID_ARGUMENT`: the batch is not from
/// a consumer group.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_ack(batch: *mut quorate_batch_t) -> quorate_status_t {
    boundary::guard_status(|| pending_records(batch)?.ack())
}

/// Acknowledges all records of a group's batch that have no answer yet, and waits until a majority
/// of the brokers has stored that.
/// With `timeout_ms` -1, it waits until the records are stored or their partition is lost. Use a
/// batch from one thread at a time, and not from a callback.
///
/// Errors: those of `quorate_batch_ack`. `QUORATE_E_WAIT_TIMEOUT`: the records are acknowledged,
/// but it is unknown whether that is stored.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_ack_wait(
    batch: *mut quorate_batch_t,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        pending_records(batch)?.ack_wait(caller, None, wait)
    })
}

/// Acknowledges the record at `index`, counted from 0, as `quorate_batch_ack` does.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: those of `quorate_batch_ack`. `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or
/// it was answered before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_ack_at(
    batch: *mut quorate_batch_t,
    index: usize,
) -> quorate_status_t {
    boundary::guard_status(|| ack(pending_records(batch)?.take_for_ack(index)?))
}

/// Acknowledges the record at `index`, and waits as `quorate_batch_ack_wait` does. Use a batch from
/// one thread at a time, and not from a callback.
///
/// Errors: those of `quorate_batch_ack_at` and `quorate_batch_ack_wait`.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_ack_wait_at(
    batch: *mut quorate_batch_t,
    index: usize,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        pending_records(batch)?.ack_wait(caller, Some(index), wait)
    })
}

/// Reports a failed attempt for the record at `index`: the group redelivers it after `delay_ms`, or
/// after its own backoff ("group.retry_backoff_ms") if `delay_ms` is -1. Until then, it delivers no
/// further records of the same partition; those that the program already has are not affected.
/// After "group.retry_attempts_max" attempts the record is parked.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: those of `quorate_batch_ack_at`.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_nack_at(
    batch: *mut quorate_batch_t,
    index: usize,
    delay_ms: i64,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let delay = delay(delay_ms)?;
        pending_records(batch)?.take(index)?.nack(delay);
        Ok(())
    })
}

/// As `quorate_batch_nack_at`. `why` is the reason, which is stored with the failure, and which a
/// dead letter carries. With `delay_ms` -1 it is also logged, at most once a second.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: those of `quorate_batch_ack_at`.
///
/// # Safety
/// `why` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_nack_because_at(
    batch: *mut quorate_batch_t,
    index: usize,
    why: *const c_char,
    delay_ms: i64,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let why = unsafe { boundary::reason(why) }?;
        let delay = delay(delay_ms)?;
        let record = pending_records(batch)?.take(index)?;
        match delay {
            None => record.fail(&why),
            Some(_) => record.nack_because(&why, delay),
        }
        Ok(())
    })
}

fn delay(delay_ms: i64) -> Result<Option<Duration>, Failure> {
    match u64::try_from(delay_ms) {
        Ok(milliseconds) => Ok(Some(Duration::from_millis(milliseconds))),
        Err(_) if delay_ms == -1 => Ok(None),
        Err(_) => Err(Failure::invalid(format!(
            "delay_ms is {delay_ms}; it must be -1 (the group's back-off), 0 or positive"
        ))),
    }
}

/// Returns 1 if an answer for the record at `index` would still count. Returns 0 if the record is
/// delivered again whatever the answer is, so that a long handler may give up; also if it was
/// answered, or there is no such record.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_is_owned_at(batch: *const quorate_batch_t, index: usize) -> u8 {
    boundary::guard(|| pending_records(batch)?.is_owned(index)).map_or(0, u8::from)
}

/// Extends the lease of the record at `index`: restarts "group.handle_timeout_ms".
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_STALE_GENERATION`: another member gets the record, whatever the answer is.
/// `QUORATE_E_CLOSED`: the consumer was closed. `QUORATE_E_INVALID_ARGUMENT`: the batch is not from
/// a consumer group, there is no such record, or it was answered before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_extend_at(
    batch: *mut quorate_batch_t,
    index: usize,
) -> quorate_status_t {
    boundary::guard_status(|| pending_records(batch)?.extend(index))
}

/// Rejects the record at `index`, which can never be handled: the group parks it and continues.
/// `why` is the reason, which is stored with the failure, and which a dead letter carries.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: those of `quorate_batch_ack_at`.
///
/// # Safety
/// `why` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_reject_at(
    batch: *mut quorate_batch_t,
    index: usize,
    why: *const c_char,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let why = unsafe { boundary::reason(why) }?;
        pending_records(batch)?.take(index)?.reject(&why);
        Ok(())
    })
}

/// Gives the record at `index` back without counting an attempt, for a program that is shutting
/// down or whose handler was cancelled. The group delivers it again at once, perhaps to this
/// member. Does not block. Use a batch from one thread at a time.
///
/// Errors: those of `quorate_batch_ack_at`.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_requeue_at(
    batch: *mut quorate_batch_t,
    index: usize,
) -> quorate_status_t {
    boundary::guard_status(|| {
        pending_records(batch)?.take(index)?.requeue();
        Ok(())
    })
}
