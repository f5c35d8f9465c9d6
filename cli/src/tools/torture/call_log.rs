//! Records the calls and waits of all clients for the checker, by the kind of client.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use quorate_checker::{CallChecker, CallFailure, CallPromises};

use crate::process::clock;
use crate::process::clock::Instant;

/// The calls of a whole run.
#[derive(Clone, Debug)]
pub(crate) struct CallLog {
    checker: Arc<Mutex<CallChecker>>,
    start: Instant,
}

impl CallLog {
    pub(super) fn new(planned: bool, wait_max: Option<Duration>) -> Self {
        let promises = CallPromises { planned, wait_max };

        Self {
            checker: Arc::new(Mutex::new(CallChecker::new(promises))),
            start: clock::now(),
        }
    }

    /// Adds a kind of client, which must then complete work. The name is that of the JSON output.
    pub(super) fn register(&self, kind: &'static str) -> ClientCalls {
        self.checker().complete(kind, 0);
        let log = self.clone();
        ClientCalls { log, kind }
    }

    pub(super) fn checker(&self) -> MutexGuard<'_, CallChecker> {
        self.checker.lock()
    }
}

/// The part of the log for one kind of client.
#[derive(Clone, Debug)]
pub(crate) struct ClientCalls {
    log: CallLog,
    pub(super) kind: &'static str,
}

impl ClientCalls {
    /// The time since the start of the run, as in the printed steps.
    pub(super) fn now(&self) -> Duration {
        clock::since(self.log.start)
    }

    pub(super) fn complete(&self, count: u64) {
        self.log.checker().complete(self.kind, count);
    }

    pub(super) fn note_wait(&self, from: Duration, to: Duration) {
        let wait = to.saturating_sub(from);
        self.log.checker().wait(self.kind, wait, to);
    }

    pub(super) fn note_wait_since(&self, from: Duration) {
        self.note_wait(from, self.now());
    }

    /// Counts a delivered record, for which the subscriber has waited since it was appended.
    pub(super) fn note_delivery(&self, appended: SystemTime) {
        self.complete(1);

        // The time of a partition may be ahead of the clock.
        if let Ok(wait) = clock::wall().duration_since(appended) {
            self.log.checker().wait(self.kind, wait, self.now());
        }
    }

    pub(super) fn note_retry(&self) {
        self.log.checker().retry(self.kind);
    }

    /// Records a failure that only a fault may cause.
    pub(super) fn note_timeout(&self, error: impl fmt::Display) {
        self.note_failure(CallFailure::TimedOut, &error.to_string());
    }

    /// Records a failure that nothing may cause.
    pub(super) fn note_refusal(&self, error: impl fmt::Display) {
        self.note_failure(CallFailure::Refused, &error.to_string());
    }

    fn note_failure(&self, failure: CallFailure, error: &str) {
        let mut checker = self.log.checker();
        checker.fail(self.kind, failure, self.now(), error);
    }
}
