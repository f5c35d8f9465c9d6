//! Tracks how far a replica has applied its log.

use std::collections::VecDeque;

use quorate_protocol::LogIndex;

use crate::replication::log_end::LogEnd;
use crate::replication::ticket::Responder;

/// The progress of applying committed entries.
#[derive(Debug)]
pub(super) struct Applying<R> {
    applied: LogEnd,
    /// The last committed entry that the engine released for applying.
    until: LogIndex,
    /// The first index of the entries that are being read from disk for applying.
    fetching: Option<LogIndex>,
    /// Replies of applied entries, sent after the progress is published.
    replies: VecDeque<(Responder<R>, R)>,
}

impl<R> Applying<R> {
    pub(super) const fn new(applied: LogEnd) -> Self {
        Self {
            applied,
            until: applied.index,
            fetching: None,
            replies: VecDeque::new(),
        }
    }

    /// The last applied entry.
    pub(super) const fn index(&self) -> LogIndex {
        self.applied.index
    }

    /// The end of the applied part of the log.
    pub(super) const fn end(&self) -> LogEnd {
        self.applied
    }

    pub(super) const fn advance(&mut self, end: LogEnd) {
        self.applied = end;
    }

    /// The last entry to apply.
    pub(super) const fn until(&self) -> LogIndex {
        self.until
    }

    pub(super) const fn extend(&mut self, until: LogIndex) {
        self.until = until;
    }

    /// The next entry to apply.
    pub(super) fn next(&self) -> Option<LogIndex> {
        (self.applied.index < self.until).then(|| self.applied.index.next())
    }

    /// Records that entries from `from` on have to be read; false if a read is in progress already.
    pub(super) const fn begin_fetch(&mut self, from: LogIndex) -> bool {
        let idle = self.fetching.is_none();
        if idle {
            self.fetching = Some(from);
        }
        idle
    }

    pub(super) fn is_fetching(&self, from: LogIndex) -> bool {
        self.fetching == Some(from)
    }

    /// Whether the read that ended was the one for applying.
    pub(super) fn end_fetch(&mut self, from: LogIndex) -> bool {
        self.fetching.take_if(|wanted| *wanted == from).is_some()
    }

    pub(super) fn reply_later(&mut self, responder: Responder<R>, reply: R) {
        self.replies.push_back((responder, reply));
    }

    pub(super) fn send_replies(&mut self) {
        while let Some((responder, reply)) = self.replies.pop_front() {
            responder.settle(Ok(reply));
        }
    }
}
