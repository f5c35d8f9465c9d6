//! Converts entries, memberships and messages to and from the types of the engine, the `raft`
//! crate.
//!
//! Blank and membership entries have different bytes in the engine than on disk: a blank entry is
//! empty there, and a membership change is the engine's own protobuf. The sizes that the engine
//! counts depend on this.
//!
//! # Why version 0.7.0 stays
//!
//! It is the newest release on crates.io. Later fixes exist only in the Git repository of raft-rs,
//! and a crate with a Git dependency cannot be published. `Cargo.toml` pins the exact version,
//! because the workarounds below depend on the engine's internal state. `deny.toml` explains the
//! two advisories that come with it.
//!
//! # Workarounds
//!
//! - A reordered rejection may set a peer's next index at or below what the peer has confirmed.
//!   `repair_progress` corrects the index after each response, and counts that.
//! - Each reply to a heartbeat repeats a probe, or frees a place in a full window, as if appends
//!   were lost. But heartbeats overtake appends, so the shard lets the engine send nothing for such
//!   a reply while appends are unanswered.
//! - A follower forwards proposals. The shard proposes only on leaders, and there is no peer
//!   message for a proposal.
//! - A campaign reads all committed, unapplied entries in one call. The store answers from memory,
//!   with only indexes, terms and kinds.
//! - Lost durable state causes a panic. The shard checks each message first, and catches the panic
//!   of each call.
//! - A sole voter elects itself during a tick, and requires that everything is durable then. Such a
//!   replica campaigns when it is opened, and takes no tick during a write.
//! - A membership proposal is parsed as protobuf, whose parser crafted input can overflow. The
//!   engine receives only bytes that this process has encoded. Disk and wire use another encoding.
//! - A joint change may be left automatically, by an entry without content. The leader proposes
//!   that entry itself.
//! - The engine counts uncommitted bytes, and drops proposals beyond a limit. That limit is set to
//!   twice the shard's own, and entries that the engine reads back have the size that it counted.

use protobuf::Message as _;
use quorate_protocol::{LogIndex, PeerBody, PeerEntry, PeerMessage, ReplicaId, Term};
use quorate_storage::{Entry, EntryKind};
use raft::eraftpb;
use raft::eraftpb::{ConfChangeTransition, ConfChangeType, EntryType, MessageType};

use crate::replication::membership;
use crate::replication::membership::{Change, Membership, MembershipError};

/// The context that the engine gives to a vote request after a transfer of the leadership.
const TRANSFER: &[u8] = b"CampaignTransfer";

/// An entry in the engine's form.
pub(super) fn entry(entry: &Entry) -> Result<eraftpb::Entry, MembershipError> {
    let mut out = header(entry.index, entry.batch.term(), entry.kind);
    match entry.kind {
        EntryKind::Data | EntryKind::Control => out.data = entry.batch.bytes().clone(),
        EntryKind::Membership => out.data = change_bytes(&membership::of_entry(entry)?).into(),
        EntryKind::Blank => {}
    }
    Ok(out)
}

/// An entry without its content, which is enough for the engine to count entries and find
/// membership changes.
pub(super) fn header(index: LogIndex, term: Term, kind: EntryKind) -> eraftpb::Entry {
    let mut out = eraftpb::Entry {
        index: index.get(),
        term: term.get(),
        ..Default::default()
    };
    if kind == EntryKind::Membership {
        out.set_entry_type(EntryType::EntryConfChangeV2);
    }
    out
}

/// Whether an entry of the engine is blank.
pub(super) fn is_blank(entry: &eraftpb::Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && entry.data.is_empty()
}

/// One proposal with several entries.
pub(super) fn proposal(replica: ReplicaId, entries: Vec<eraftpb::Entry>) -> eraftpb::Message {
    let mut out = eraftpb::Message {
        from: replica.get(),
        ..Default::default()
    };
    out.set_msg_type(MessageType::MsgPropose);
    out.set_entries(entries.into());
    out
}

/// A membership change in the engine's form. A joint change is never left automatically.
pub(super) fn conf_change(changes: &[Change]) -> eraftpb::ConfChangeV2 {
    let single = |change: &Change| {
        let (kind, id) = match change {
            Change::Voter(id) => (ConfChangeType::AddNode, id),
            Change::Learner(id) => (ConfChangeType::AddLearnerNode, id),
            Change::Remove(id) => (ConfChangeType::RemoveNode, id),
        };
        let mut single = eraftpb::ConfChangeSingle {
            node_id: id.get(),
            ..Default::default()
        };
        single.set_change_type(kind);
        single
    };
    let mut out = eraftpb::ConfChangeV2::default();
    out.set_changes(changes.iter().map(single).collect::<Vec<_>>().into());
    if changes.len() > 1 {
        out.set_transition(ConfChangeTransition::Explicit);
    }
    out
}

/// A membership change as the engine would encode it.
pub(super) fn change_bytes(changes: &[Change]) -> Vec<u8> {
    let encoded = conf_change(changes).write_to_bytes();
    encoded.expect("all fields of this protobuf are optional")
}

/// The members in the engine's form.
pub(super) fn conf_state(membership: &Membership) -> eraftpb::ConfState {
    let raw = |ids: &[ReplicaId]| ids.iter().map(|id| id.get()).collect();
    eraftpb::ConfState {
        voters: raw(&membership.voters),
        voters_outgoing: raw(&membership.outgoing),
        learners: raw(&membership.learners),
        learners_next: raw(&membership.next_learners),
        ..Default::default()
    }
}

/// The members from the engine's form, sorted by id.
pub(super) fn members(state: &eraftpb::ConfState) -> Membership {
    let sorted = |ids: &[u64]| {
        let mut ids: Vec<_> = ids.iter().copied().map(ReplicaId::new).collect();
        ids.sort_unstable();
        ids
    };
    Membership {
        voters: sorted(&state.voters),
        outgoing: sorted(&state.voters_outgoing),
        learners: sorted(&state.learners),
        next_learners: sorted(&state.learners_next),
    }
}

/// A message of a peer in the engine's form, with `entries` in place of its own. None if the
/// message is not for the engine.
pub(super) fn inbound(
    message: &PeerMessage,
    entries: Vec<eraftpb::Entry>,
) -> Option<eraftpb::Message> {
    let mut out = eraftpb::Message {
        from: message.from.get(),
        to: message.to.get(),
        term: message.term.get(),
        ..Default::default()
    };
    let kind = match &message.body {
        PeerBody::Append {
            previous,
            previous_term,
            commit,
            ..
        } => {
            out.index = previous.get();
            out.log_term = previous_term.get();
            out.commit = commit.get();
            out.set_entries(entries.into());
            MessageType::MsgAppend
        }
        PeerBody::Appended { index, commit } => {
            out.index = index.get();
            out.commit = commit.get();
            MessageType::MsgAppendResponse
        }
        PeerBody::Mismatch {
            index,
            commit,
            hint,
            hint_term,
        } => {
            out.index = index.get();
            out.commit = commit.get();
            out.reject = true;
            out.reject_hint = hint.get();
            out.log_term = hint_term.get();
            MessageType::MsgAppendResponse
        }
        PeerBody::Heartbeat { commit, context } => {
            out.commit = commit.get();
            out.context = context_bytes(*context);
            MessageType::MsgHeartbeat
        }
        PeerBody::HeartbeatReply { commit, context } => {
            out.commit = commit.get();
            out.context = context_bytes(*context);
            MessageType::MsgHeartbeatResponse
        }
        PeerBody::Snapshot { index, term } => {
            let metadata = out.mut_snapshot().mut_metadata();
            metadata.index = index.get();
            metadata.term = term.get();
            // The engine gets a snapshot only to move its commit index, but requires itself among
            // the voters.
            metadata.mut_conf_state().voters = vec![message.to.get()];
            MessageType::MsgSnapshot
        }
        PeerBody::TimeoutNow => MessageType::MsgTimeoutNow,
        PeerBody::SnapshotStatus { .. } => return None,
        PeerBody::Vote { .. } | PeerBody::VoteReply { .. } | PeerBody::ForgetfulVote => {
            inbound_vote(&mut out, &message.body)?
        }
    };
    out.set_msg_type(kind);
    Some(out)
}

fn inbound_vote(out: &mut eraftpb::Message, body: &PeerBody) -> Option<MessageType> {
    match *body {
        PeerBody::Vote {
            pre,
            transfer,
            last,
            last_term,
            commit,
            commit_term,
        } => {
            out.index = last.get();
            out.log_term = last_term.get();
            out.commit = commit.get();
            out.commit_term = commit_term.get();
            if transfer {
                out.context = bytes::Bytes::from_static(TRANSFER);
            }
            Some(if pre {
                MessageType::MsgRequestPreVote
            } else {
                MessageType::MsgRequestVote
            })
        }
        PeerBody::VoteReply {
            pre,
            granted,
            commit,
            commit_term,
        } => {
            out.reject = !granted;
            out.commit = commit.get();
            out.commit_term = commit_term.get();
            Some(if pre {
                MessageType::MsgRequestPreVoteResponse
            } else {
                MessageType::MsgRequestVoteResponse
            })
        }
        PeerBody::ForgetfulVote => Some(MessageType::MsgRequestVoteResponse),
        _ => None,
    }
}

/// The context of a heartbeat in the engine's form.
fn context_bytes(context: u64) -> bytes::Bytes {
    if context == 0 {
        return bytes::Bytes::new();
    }
    bytes::Bytes::copy_from_slice(&context.to_le_bytes())
}

fn context_of(message: &eraftpb::Message) -> u64 {
    let context = message.context.as_ref().try_into();
    context.map_or(0, u64::from_le_bytes)
}

/// A message of the engine in its wire form, with `entries` in place of its own. None if peers have
/// no message for it.
pub(super) fn outbound(message: &eraftpb::Message, entries: Vec<PeerEntry>) -> Option<PeerBody> {
    let index = LogIndex::new(message.index);
    let commit = LogIndex::new(message.commit);
    let log_term = Term::new(message.log_term);
    let commit_term = Term::new(message.commit_term);
    Some(match message.get_msg_type() {
        MessageType::MsgAppend => PeerBody::Append {
            previous: index,
            previous_term: log_term,
            commit,
            entries,
        },
        MessageType::MsgAppendResponse if message.reject => {
            let hint = LogIndex::new(message.reject_hint);
            PeerBody::Mismatch {
                index,
                commit,
                hint,
                hint_term: log_term,
            }
        }
        MessageType::MsgAppendResponse => PeerBody::Appended { index, commit },
        MessageType::MsgHeartbeat => PeerBody::Heartbeat {
            commit,
            context: context_of(message),
        },
        MessageType::MsgHeartbeatResponse => PeerBody::HeartbeatReply {
            commit,
            context: context_of(message),
        },
        kind @ (MessageType::MsgRequestVote | MessageType::MsgRequestPreVote) => PeerBody::Vote {
            pre: kind == MessageType::MsgRequestPreVote,
            transfer: message.context == TRANSFER,
            last: index,
            last_term: log_term,
            commit,
            commit_term,
        },
        kind @ (MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse) => {
            PeerBody::VoteReply {
                pre: kind == MessageType::MsgRequestPreVoteResponse,
                granted: !message.reject,
                commit,
                commit_term,
            }
        }
        MessageType::MsgSnapshot => {
            let metadata = message.get_snapshot().get_metadata();
            PeerBody::Snapshot {
                index: LogIndex::new(metadata.index),
                term: Term::new(metadata.term),
            }
        }
        MessageType::MsgTimeoutNow => PeerBody::TimeoutNow,
        _ => return None,
    })
}
