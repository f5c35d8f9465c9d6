//! Readers that wait until a majority confirms the leader.

use std::collections::VecDeque;

use quorate_protocol::LogIndex;

use crate::replication::ticket::{GroupError, Responder};

/// Readers of one replica, by what they wait for.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// No request to the engine covers these yet.
    waiting: Vec<Responder<()>>,
    /// Each request to the engine, and the readers that it covers.
    requested: VecDeque<(u64, Vec<Responder<()>>)>,
    /// Confirmed by a majority: served once everything up to the index is applied.
    confirmed: VecDeque<(LogIndex, Vec<Responder<()>>)>,
    requests: u64,
}

impl Reads {
    pub(super) fn push(&mut self, reader: Responder<()>) {
        self.waiting.push(reader);
    }

    /// Whether there are readers that no request covers.
    pub(super) const fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The number of the next request to the engine, which covers all waiting readers; none if
    /// there are no such readers.
    pub(super) fn request(&mut self) -> Option<u64> {
        if !self.has_waiting() {
            return None;
        }
        self.requests += 1;
        let readers = std::mem::take(&mut self.waiting);
        self.requested.push_back((self.requests, readers));
        Some(self.requests)
    }

    /// A majority confirmed this request, and with it all earlier ones.
    pub(super) fn confirm(&mut self, request: u64, index: LogIndex) {
        while let Some((_, readers)) = self.requested.pop_front_if(|earlier| earlier.0 <= request) {
            self.confirmed.push_back((index, readers));
        }
    }

    /// Serves the confirmed readers whose index is applied.
    pub(super) fn serve(&mut self, applied: LogIndex) {
        while let Some((_, readers)) = self.confirmed.pop_front_if(|read| read.0 <= applied) {
            for reader in readers {
                reader.settle(Ok(()));
            }
        }
    }

    /// The engine has dropped its requests: their readers wait for a new one.
    pub(super) fn restart(&mut self) {
        let readers = self.requested.drain(..).flat_map(|(_, readers)| readers);
        self.waiting.extend(readers);
    }

    /// Refuses the readers that no request covers.
    pub(super) fn refuse_waiting(&mut self, error: GroupError) {
        for reader in self.waiting.drain(..) {
            reader.settle(Err(error));
        }
    }

    /// Fails all readers.
    pub(super) fn fail(&mut self, error: GroupError) {
        self.restart();
        let confirmed = self.confirmed.drain(..).flat_map(|(_, readers)| readers);
        for reader in confirmed.chain(self.waiting.drain(..)) {
            reader.settle(Err(error));
        }
    }
}
