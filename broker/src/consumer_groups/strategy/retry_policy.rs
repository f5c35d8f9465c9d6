//! What follows a failed attempt that the leader decides itself: a nack by receipt, an expired
//! lease or a crash. Members apply the same policy to their own failures.

use std::time::Duration;

use quorate_protocol::internal::{micros, millis};
use quorate_protocol::{FailedLoan, FailedRecord, GroupSettings, LentRecord, Text, retry_wait};

use crate::consumer_groups::strategy::events::DeadLetterWriter;
use crate::partition::cursors::{CursorChange, RetryDelay};

pub(crate) fn is_last_attempt(settings: &GroupSettings, attempt: u32) -> bool {
    (1..=attempt).contains(&settings.retry_attempts_max)
}

/// Chooses the backoff, or parks the record. `None`: the caller has to publish its dead letter
/// first.
pub(crate) fn after_failure(
    settings: &GroupSettings,
    failed: &FailedLoan,
    writer: DeadLetterWriter,
) -> Option<FailedRecord> {
    let LentRecord { offset, attempt } = failed.record;
    let is_last = failed.reject || is_last_attempt(settings, attempt);
    let is_dead = is_last && !settings.dead_letter.is_empty();
    if is_dead && writer == DeadLetterWriter::Caller {
        return None;
    }

    // A member publishes the dead letter of a record that it gets after its last attempt.
    let most = settings.retry_attempts_max;
    let is_passed_on = is_dead && most > 0 && writer == DeadLetterWriter::NextMember;
    let backoff = retry_wait(Duration::from_millis(settings.retry_backoff_ms), attempt);

    Some(FailedRecord {
        offset,
        attempts: if is_passed_on {
            attempt.max(most)
        } else {
            attempt
        },
        aside: is_last && !is_passed_on,
        delay_ms: if is_last {
            0
        } else {
            failed.delay_ms.unwrap_or_else(|| millis(backoff))
        },
        reason: failed.reason.clone(),
    })
}

/// [`after_failure`] for an attempt that has ended without an answer.
pub(crate) fn after_silence(
    settings: &GroupSettings,
    record: LentRecord,
    reason: &str,
) -> FailedRecord {
    let failed = FailedLoan {
        record,
        reject: false,
        delay_ms: None,
        reason: Text::clipped(reason),
    };
    after_failure(settings, &failed, DeadLetterWriter::NextMember)
        .expect("only a caller is asked for a dead letter")
}

/// The change that stores a failure at the Unix time `wall`.
pub(crate) fn stored_failure(failed: &FailedRecord, wall: Duration) -> CursorChange {
    CursorChange::Fail {
        offset: failed.offset,
        attempts: failed.attempts,
        parked: failed.aside,
        delay: RetryDelay {
            since_us: micros(wall),
            delay_ms: if failed.aside { 0 } else { failed.delay_ms },
        },
        reason: failed.reason.as_str().to_owned(),
    }
}
