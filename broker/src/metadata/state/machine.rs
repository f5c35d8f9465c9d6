//! The state machine of group 0: applies metadata commands in log order.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_protocol::{
    ControlRecord, ErrorCode, LogIndex, Offset, ReplicaId, Stamp, Term, control_batch,
};
use quorate_storage::{Entry, EntryKind};
use tokio::sync::watch;

use crate::metadata::error::MetadataError;
use crate::metadata::state::apply::State;
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::LoggedCommand;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::topology::Topology;
use crate::replication::{Admission, Applied, EntrySlot, RaftRole, RestoreError, StateMachine};

/// An entry proposed to the leader of group 0.
#[derive(Debug)]
pub struct Proposal {
    entry: Content,
}

#[derive(Debug)]
enum Content {
    Command(Bytes),
    Trim(LogIndex),
}

impl Proposal {
    /// Proposes an encoded [`LoggedCommand`](crate::metadata::state::command::LoggedCommand).
    pub(in crate::metadata) fn command(encoded: Bytes) -> Self {
        Self {
            entry: Content::Command(encoded),
        }
    }

    pub(in crate::metadata) fn trim(up_to: LogIndex) -> Self {
        Self {
            entry: Content::Trim(up_to),
        }
    }
}

/// The reply to a proposal.
#[derive(Debug)]
pub struct CommandReply {
    outcome: Result<Effect, MetadataError>,
}

impl CommandReply {
    pub(in crate::metadata) fn into_outcome(self) -> Result<Effect, MetadataError> {
        self.outcome
    }
}

/// The applied state of group 0, shared with the rest of the broker.
#[derive(Debug)]
pub(crate) struct AppliedMetadata {
    /// The applied state.
    pub(crate) state: RwLock<State>,
    /// The cluster's feature level. Until the log is applied, the one in the data directory.
    feature_level: watch::Sender<u16>,
    /// The topology of that state.
    pub(crate) topology: watch::Sender<Arc<Topology>>,
    /// Whether this broker leads group 0 and has applied every committed entry.
    pub(crate) ready: watch::Sender<bool>,
}

impl AppliedMetadata {
    pub(crate) fn new(feature_level: u16) -> Self {
        Self {
            state: RwLock::default(),
            feature_level: watch::Sender::new(feature_level),
            topology: watch::Sender::new(Arc::default()),
            ready: watch::Sender::new(false),
        }
    }

    /// The cluster's feature level.
    pub(crate) fn feature_level(&self) -> u16 {
        *self.feature_level.borrow()
    }

    /// Notifies when the feature level rises.
    pub(crate) fn watch_feature_level(&self) -> watch::Receiver<u16> {
        self.feature_level.subscribe()
    }

    fn publish(&self) {
        let (level, topology) = {
            let state = self.state.read();
            (state.feature_level, Arc::clone(&state.topology))
        };
        self.feature_level.send_if_modified(|shown| {
            let risen = level > *shown;
            *shown = level.max(*shown);
            risen
        });
        self.topology.send_if_modified(|shown| {
            let moved = shown.epoch() != topology.epoch();
            *shown = topology;
            moved
        });
    }
}

/// The state machine of group 0.
#[derive(Debug)]
pub struct MetadataMachine {
    applied: Arc<AppliedMetadata>,
}

impl MetadataMachine {
    pub(in crate::metadata) fn new(applied: Arc<AppliedMetadata>) -> Self {
        Self { applied }
    }

    fn apply_command(&self, index: LogIndex, bytes: &[u8]) -> CommandReply {
        let logged = LoggedCommand::decode(bytes);
        let unknown = logged.as_ref().err().map(ToString::to_string);
        assert!(
            unknown.is_none(),
            "this version cannot apply the committed metadata command at index {index}: {}",
            unknown.unwrap_or_default()
        );
        let outcome = match logged {
            Ok(logged) => self.applied.state.write().apply_once(logged),
            Err(error) => Err(MetadataError::new(ErrorCode::INTERNAL, error.to_string())),
        };
        self.applied.publish();
        CommandReply { outcome }
    }

    fn noted(&self) -> CommandReply {
        let epoch = self.applied.state.read().topology.epoch();
        CommandReply {
            outcome: Ok(Effect::Applied { epoch }),
        }
    }
}

impl StateMachine for MetadataMachine {
    type Proposal = Proposal;
    type Reply = CommandReply;

    /// Every broker answers clients from its own copy.
    const FOLLOWERS_APPLY_AT_ONCE: bool = true;

    fn size(proposal: &Proposal) -> usize {
        match &proposal.entry {
            Content::Command(bytes) => bytes.len(),
            Content::Trim(_) => 0,
        }
    }

    fn admit(&mut self, proposal: Proposal, slot: EntrySlot) -> Admission<CommandReply> {
        let (record, reply) = match proposal.entry {
            Content::Command(bytes) => (ControlRecord::Metadata(bytes), None),
            Content::Trim(up_to) => (ControlRecord::Trim { up_to }, Some(self.noted())),
        };
        let stamp = Stamp {
            base_offset: slot.next_offset,
            term: slot.term,
            append_time: slot.append_time,
            group: slot.group,
        };
        match control_batch(&record, stamp) {
            Ok(batch) => Admission::Append {
                batch,
                reply,
                early: false,
            },
            Err(error) => {
                let outcome = Err(MetadataError::invalid(error.to_string()));
                Admission::Answer(CommandReply { outcome })
            }
        }
    }

    fn apply(&mut self, entry: &Entry) -> Applied<CommandReply> {
        if entry.kind != EntryKind::Control {
            return Applied {
                reply: None,
                trim: None,
            };
        }
        match ControlRecord::decode(&entry.batch) {
            Ok(ControlRecord::Metadata(bytes)) => Applied {
                reply: Some(self.apply_command(entry.index, &bytes)),
                trim: None,
            },
            Ok(ControlRecord::Trim { up_to }) => Applied {
                reply: None,
                trim: Some(up_to),
            },
            record => {
                assert!(
                    record.is_ok(),
                    "the committed control record at index {} of group 0 cannot be read",
                    entry.index
                );
                Applied {
                    reply: None,
                    trim: None,
                }
            }
        }
    }

    fn committed(&mut self, _commit: LogIndex, _high_watermark: Offset, _log_start: Offset) {}

    fn role_changed(
        &mut self,
        role: RaftRole,
        _term: Term,
        ready: bool,
        _leader: Option<ReplicaId>,
    ) {
        let ready = role == RaftRole::Leader && ready;
        self.applied
            .ready
            .send_if_modified(|shown| std::mem::replace(shown, ready) != ready);
    }

    fn checkpoint(&self) -> Bytes {
        checkpoint::encode(&self.applied.state.read())
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), RestoreError> {
        let state = checkpoint::decode(state)
            .map_err(|error| RestoreError(format!("checkpoint of group 0: {error}")))?;
        *self.applied.state.write() = state;
        self.applied.publish();
        Ok(())
    }
}
