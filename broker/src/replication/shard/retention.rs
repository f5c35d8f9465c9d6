//! Tracks where a replica's log starts, and which checkpoints allow old segments to be removed.

use quorate_protocol::{LogIndex, Offset};

/// The checkpoints and the start of one replica's log.
#[derive(Debug)]
pub(super) struct Retention {
    log_start: Offset,
    /// The newest checkpoint that was requested.
    requested: LogIndex,
    /// The newest checkpoint that is durable.
    durable: LogIndex,
    /// Segments up to here are removed once the checkpoint there is durable.
    removable: Option<LogIndex>,
}

impl Retention {
    pub(super) const fn new(
        log_start: Offset,
        checkpoint: LogIndex,
        removable: Option<LogIndex>,
    ) -> Self {
        Self {
            log_start,
            requested: checkpoint,
            durable: checkpoint,
            removable,
        }
    }

    pub(super) const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Whether no checkpoint was requested at or after `index`.
    pub(super) fn needs_checkpoint(&self, index: LogIndex) -> bool {
        self.requested < index
    }

    pub(super) const fn checkpoint_requested(&mut self, index: LogIndex) {
        self.requested = index;
    }

    pub(super) fn checkpoint_durable(&mut self, index: LogIndex) {
        self.durable = self.durable.max(index);
    }

    /// Moves the start of the log past `point`.
    pub(super) fn trim(&mut self, point: LogIndex, log_start: Offset) {
        self.log_start = self.log_start.max(log_start);
        self.removable = Some(point);
    }

    /// Removes segments whose records are stored elsewhere. The log keeps its start.
    pub(super) const fn discard(&mut self, point: LogIndex) {
        self.removable = Some(point);
    }

    /// Segments up to this index can be removed now.
    pub(super) fn take_removable(&mut self) -> Option<LogIndex> {
        let durable = self.durable;
        self.removable.take_if(|point| *point <= durable)
    }
}
