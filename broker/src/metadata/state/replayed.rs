//! The state of group 0, for a log that is read without a broker.

use std::sync::Arc;

use quorate_protocol::ControlRecord;

use crate::metadata::state::apply::State;
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::LoggedCommand;
use crate::metadata::state::topology::Topology;

/// The metadata after some entry.
#[derive(Debug, Default)]
pub(crate) struct ReplayedMetadata(State);

impl ReplayedMetadata {
    /// The state in a checkpoint.
    pub(crate) fn decode(state: &[u8]) -> Option<Self> {
        checkpoint::decode(state).ok().map(Self)
    }

    /// Applies a control record as the state machine does. Returns false if its command is unknown.
    pub(crate) fn apply_record(&mut self, record: &ControlRecord) -> bool {
        let ControlRecord::Metadata(bytes) = record else {
            return true;
        };
        // A command that is refused now was refused by every broker.
        let command = LoggedCommand::decode(bytes);
        command.map(|command| self.0.apply_once(command)).is_ok()
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.0.topology)
    }
}
