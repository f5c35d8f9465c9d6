//! Warns of records that the application does not answer.

use std::time::Duration;

use crate::group::assigned::Assigned;
use crate::group::owned::Taking;
use crate::group::state::AssignedState;
use crate::record::Record;

/// A loop that waits for more while it has held a record for this long has probably forgotten it.
pub(super) const HELD_TIME_MAX: Duration = Duration::from_secs(30);
/// The time between two such warnings. Long, because the loop may give slow jobs to other tasks.
pub(super) const HELD_WARNING_INTERVAL: Duration = Duration::from_secs(600);

impl Assigned {
    pub(in crate::group) fn note_empty_poll(&self, taking: Taking) {
        // Concurrent handlers always hold records while their member waits.
        if taking != Taking::Independent {
            self.state.lock().warnings.is_loop_waiting = true;
        }
    }

    pub(in crate::group) fn warn_of_held_record(&self) {
        // The application has set its own limit.
        if self.options.handle_timeout.is_some() {
            return;
        }

        let held = self
            .state
            .lock()
            .take_held_warning(self.core.clock.monotonic());
        if let Some(record) = held {
            tracing::warn!(
                group = self.name,
                record,
                "a record has had no answer for a long time; ack or nack each record, or set group.handle_timeout_ms"
            );
        }
    }

    pub(in crate::group) fn warn_of_dropped_record(&self, record: &Record, reason: &str) {
        let mut state = self.state.lock();
        // A gateway drops the records of a worker that has disconnected.
        if state.guard.is_forwarding {
            return;
        }
        let admitted = state.warnings.dropped.admit(self.core.clock.monotonic());
        drop(state);

        if let Some(suppressed) = admitted {
            let record = format!("{}/{}@{}", record.topic, record.partition, record.offset);
            tracing::warn!(
                group = self.name,
                record,
                reason,
                suppressed,
                "a record got no answer, which counts as a failed attempt; ack or nack each record"
            );
        }
    }
}

impl AssignedState {
    /// The place of a record that has been held for too long, if a warning is due.
    pub(super) fn take_held_warning(&mut self, now: Duration) -> Option<String> {
        let warnings = &mut self.warnings;
        if !warnings.is_loop_waiting || self.guard.is_forwarding || now < warnings.next_held_at {
            return None;
        }

        let since = now.checked_sub(HELD_TIME_MAX)?;
        let place = self.partitions.iter().find_map(|((_, partition), owned)| {
            let (offset, _) = *owned.progress.delivered_before(since).first()?;
            Some(format!("{}/{partition}@{offset}", owned.topic))
        })?;

        warnings.next_held_at = now + HELD_WARNING_INTERVAL;
        Some(place)
    }
}
