//! What the tasks of an open spool know about it, and the status that applications see.

use std::time::SystemTime;

use quorate_protocol::{ErrorClass, ErrorCode};

use crate::error::Error;
use crate::spool::contents::MessageFile;
use crate::spool::frame::FrameAddress;
use crate::spool::state::{SavedError, SpoolState};

/// The state of a spool. The counters are those of the directory, since it was created.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SpoolStatus {
    /// The topic that the messages go to.
    pub topic: String,
    /// How many messages the spool has accepted. This is also the number of the next one.
    pub accepted: u64,
    /// How many of them are not known to be in the topic yet.
    pub waiting: u64,
    /// When the oldest waiting message was accepted.
    pub oldest: Option<SystemTime>,
    /// The size of the files with messages.
    pub bytes: u64,
    /// `spool.bytes_max`.
    pub bytes_max: u64,
    /// Why the last attempt to forward the waiting messages, or to save the progress, has failed.
    pub error: Option<Error>,
    /// That error lasts until someone acts: for example, the certificate has expired or access is
    /// denied.
    pub blocked: bool,
    /// Waiting messages that were deleted because the spool was full, with
    /// `spool.when_full = drop_oldest`.
    pub dropped: u64,
    /// Messages that the topic does not accept. [`Spool::rejected`](crate::Spool::rejected) reads
    /// them.
    pub rejected: u64,
    /// Waiting messages whose bytes were damaged or missing.
    pub damaged: u64,
    /// Messages that were sent again without a way to know whether the topic has them.
    pub maybe_repeated: u64,
    /// Forwarded messages that the cluster does not have, because it has lost data, the topic was
    /// created again, or the spool was moved to a cluster that lacks them.
    pub lost_by_cluster: u64,
}

/// Whether this process has compared the topic's positions with the saved ones, which shows what
/// the cluster lacks. Forwarding begins with that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PositionCheck {
    #[default]
    NotAsked,
    /// `drain` has asked for it, and waits until an attempt fails.
    Wanted,
    /// The spool is to move to another cluster, and `drain` fails without it.
    Required,
    Done,
}

/// The state of an open spool in memory.
#[derive(Debug, Clone, Default)]
pub(super) struct SpoolLedger {
    pub(super) state: SpoolState,
    /// The number of the next message.
    pub(super) accepted: u64,
    /// Oldest first.
    pub(super) files: Vec<MessageFile>,
    /// No waiting message is before this frame.
    pub(super) resume: FrameAddress,
    /// Counts the attempts to forward that have begun.
    pub(super) attempts: u64,
    /// The number of the last one that has failed.
    pub(super) failed_attempt: u64,
    pub(super) check: PositionCheck,
    /// The part of `lost_by_cluster` that is from earlier processes, or that `drain` has returned.
    pub(super) reported_lost: u64,
    /// Why the last attempt to save the state or to delete a file has failed.
    pub(super) unsaved: Option<Error>,
}

impl SpoolLedger {
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.len).sum()
    }

    /// The length of the largest file.
    pub(super) fn largest_file(&self) -> Option<u64> {
        self.files.iter().map(|file| file.len).max()
    }

    /// Asks for the check of the positions, unless it is done or the spool has never reached a
    /// topic.
    pub(super) fn request_check(&mut self, check: PositionCheck) {
        if self.check == PositionCheck::NotAsked && self.state.binding.is_some() {
            self.check = check;
        }
    }

    /// Whether the forwarder has a reason to contact the brokers.
    pub(super) fn needs_brokers(&self) -> bool {
        self.state.from < self.state.flushed
            || matches!(self.check, PositionCheck::Wanted | PositionCheck::Required)
    }

    /// Whether a message below this number waits, or the move to another cluster does.
    pub(super) fn waits_below(&self, end: u64) -> bool {
        self.state.from < end || self.check == PositionCheck::Required
    }

    /// The oldest file, and the number after its messages.
    pub(super) fn oldest_file(&self) -> Option<(MessageFile, u64)> {
        let end = self.files.get(1).map_or(self.accepted, |next| next.first);
        Some((*self.files.first()?, end))
    }

    /// Notes a failed attempt. Returns whether it has another cause than the one before.
    pub(super) fn note_failure(&mut self, error: &Error) -> bool {
        self.failed_attempt = self.attempts;
        let is_new = self.state.obstacle.as_ref().map(|known| known.code) != Some(error.code());
        if is_new {
            self.state.obstacle = Some(SavedError {
                code: error.code(),
                message: error.to_string(),
                help: error.help().unwrap_or_default().to_owned(),
            });
        }
        is_new
    }

    /// Why the spool does not forward.
    pub(super) fn obstacle(&self) -> Option<Error> {
        self.last_failure()
            .filter(|_| self.waits_below(self.accepted))
    }

    /// Why the check that `drain` has asked for cannot succeed until someone acts: for example, the
    /// topic is deleted.
    pub(super) fn refused_check(&self) -> Option<Error> {
        self.last_failure()
            .filter(|error| self.check == PositionCheck::Wanted && blocks(error))
    }

    fn last_failure(&self) -> Option<Error> {
        let saved = self.state.obstacle.as_ref()?;
        Some(Error::new(saved.code, &saved.message).with_help(&saved.help))
    }

    /// The more serious of the failures to forward and to save.
    pub(super) fn error(&self) -> Option<Error> {
        match self.obstacle() {
            Some(error) if blocks(&error) => Some(error),
            passing => self.unsaved.clone().or(passing),
        }
    }

    /// While messages wait, a failure to save can end by itself, because forwarding them frees
    /// space.
    pub(super) fn is_blocked(&self) -> bool {
        if self.waits_below(self.accepted) {
            self.obstacle().is_some_and(|error| blocks(&error))
        } else {
            self.unsaved.is_some()
        }
    }

    pub(super) fn status(&self, oldest: Option<SystemTime>) -> SpoolStatus {
        let exceptions = self.state.exceptions;
        let from = self.state.from;
        let skipped = self.state.skipped.iter().filter(|number| **number >= from);
        SpoolStatus {
            topic: self.state.topic.clone(),
            accepted: self.accepted,
            waiting: self.accepted.saturating_sub(from + skipped.count() as u64),
            oldest,
            bytes: self.bytes(),
            bytes_max: self.state.bytes_max,
            error: self.error(),
            blocked: self.is_blocked(),
            dropped: exceptions.dropped,
            rejected: exceptions.rejected,
            damaged: exceptions.damaged,
            maybe_repeated: exceptions.maybe_repeated,
            lost_by_cluster: exceptions.lost_by_cluster,
        }
    }
}

/// Whether an error lasts until someone acts.
pub(super) fn blocks(error: &Error) -> bool {
    match error.code().class() {
        ErrorClass::Fault | ErrorClass::Auth | ErrorClass::Data => {
            !error.is_retryable() && error.code() != ErrorCode::AUTH_TIMEOUT
        }
        _ => matches!(
            error.code(),
            ErrorCode::TLS
                | ErrorCode::IDENTITY_FILES
                | ErrorCode::SPOOL_FILES
                | ErrorCode::SPOOL_FULL
                | ErrorCode::QUOTA_EXCEEDED
        ),
    }
}
