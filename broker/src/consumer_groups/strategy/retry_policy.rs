//! What follows a failed attempt that the leader decides itself: a nack by receipt, an expired
//! lease or a crash. Members apply the same policy to their own failures.

use std::time::Duration;

use quorate_protocol::internal::{is_backoff, micros, millis, requested_delay_ms};
use quorate_protocol::{FailedLease, FailedRecord, GroupSettings, LeasedRecord, Text, retry_wait};

use crate::consumer_groups::strategy::events::DeadLetterWriter;
use crate::partition::cursors::{CursorChange, RetryDelay};

/// What the delay of a [`FailedRecord`] means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DelayKind {
    /// The handler has asked for it, so the attempt has not failed.
    Wait,
    /// A backoff that begins with this time. It may be too long, because the member of a work queue
    /// does not know how many earlier attempts were waits.
    Backoff(Duration),
    /// The attempt has failed, and its delay must not be shortened.
    Fixed,
}

impl DelayKind {
    pub(crate) fn of(settings: &GroupSettings, failed: &FailedRecord) -> Self {
        let first = Duration::from_millis(settings.retry_backoff_ms);
        if failed.aside || failed.delay_ms == 0 {
            Self::Fixed
        } else if is_backoff(first, failed.delay_ms) {
            Self::Backoff(first)
        } else {
            Self::Wait
        }
    }
}

pub(crate) fn is_last_attempt(settings: &GroupSettings, attempt: u32) -> bool {
    (1..=attempt).contains(&settings.retry_attempts_max)
}

/// Chooses the backoff, or parks the record. `None`: the caller has to publish its dead letter
/// first.
pub(crate) fn after_failure(
    settings: &GroupSettings,
    failed: &FailedLease,
    writer: DeadLetterWriter,
) -> Option<FailedRecord> {
    let LeasedRecord { offset, attempt } = failed.record;
    let is_last = failed.reject || is_last_attempt(settings, attempt);
    let is_dead = is_last && !settings.dead_letter.is_empty();
    if is_dead && writer == DeadLetterWriter::Caller {
        return None;
    }

    // A member publishes the dead letter of a record that it gets after its last attempt.
    let most = settings.retry_attempts_max;
    let is_passed_on = is_dead && most > 0 && writer == DeadLetterWriter::NextMember;

    let first = Duration::from_millis(settings.retry_backoff_ms);
    let delay_ms = match failed.delay_ms {
        _ if is_last => 0,
        Some(delay_ms) => requested_delay_ms(first, delay_ms),
        None => millis(retry_wait(first, attempt)),
    };

    Some(FailedRecord {
        offset,
        attempts: if is_passed_on {
            attempt.max(most)
        } else {
            attempt
        },
        aside: is_last && !is_passed_on,
        delay_ms,
        reason: failed.reason.clone(),
    })
}

/// [`after_failure`] for an attempt that has ended without an answer.
pub(crate) fn after_silence(
    settings: &GroupSettings,
    record: LeasedRecord,
    reason: &str,
) -> FailedRecord {
    let failed = FailedLease {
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

#[cfg(test)]
mod tests {
    use quorate_protocol::Offset;

    use super::*;

    #[test]
    fn delay_shows_whether_the_attempt_has_failed() {
        let kind = |delay_ms| {
            let third = FailedRecord {
                offset: Offset::ZERO,
                attempts: 3,
                aside: false,
                delay_ms,
                reason: Text::default(),
            };
            DelayKind::of(&GroupSettings::default(), &third)
        };
        let backoff = DelayKind::Backoff(Duration::from_secs(1));

        assert_eq!([kind(4_000), kind(1_000)], [backoff; 2]);
        assert_eq!(kind(4_001), DelayKind::Wait);
        assert_eq!(kind(0), DelayKind::Fixed);
    }
}
