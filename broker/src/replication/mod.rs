//! Raft replication: shards, logs, elections, membership and snapshots. Knows nothing about topics
//! or records.
//!
//! Other modules use [`Replication`], its [`Group`]s and the [`StateMachine`] that they supply. The
//! decisions are in [`shard`], a plain struct without clock, files or tasks. In this module,
//! "group" means a Raft group, "member" one of its replicas, and "the engine" the `raft` crate.

#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    reason = "a broken invariant must fail before it is stored"
)]

mod config;
mod copy_throttle;
mod engine;
mod final_state;
mod flush_timer;
mod group;
mod group_files;
mod hard_states;
mod inbox;
mod io_scheduler;
mod journal_policy;
mod log_end;
mod log_time;
mod machine;
pub mod membership;
mod open_error;
mod outbox;
mod peer_inbox;
mod poison;
mod recovered;
mod recovery;
mod replay;
mod replay_start;
mod routes;
mod service;
pub mod shard;
mod shard_files;
mod shard_task;
mod snapshot;
mod status;
mod store;
mod tail;
mod term_runs;
mod ticket;
pub(crate) mod unreadable;
mod volumes;

pub use config::{Durability, ElectionWindow, GroupSpec, ReplicationConfig};
pub(crate) use copy_throttle::CopyThrottle;
pub use group::Group;
pub use machine::{Admission, Applied, EntrySlot, RaftRole, RestoreError, StateMachine};
pub use membership::{Change, Membership};
pub use open_error::OpenError;
pub use outbox::PeerSender;
pub use poison::Poison;
pub use recovered::{Recovered, ReplicaFiles};
pub(crate) use recovery::FIRST_CHECKPOINT;
pub use recovery::recover;
pub use service::{Environment, Replication};
pub use shard::halt::Halt;
pub use shard_files::StateLogOpenError;
pub(crate) use shard_files::journal_dir;
pub use status::{GroupStatus, Inspection, MemberProgress};
pub(crate) use ticket::ProposerPermits;
pub use ticket::{GroupError, Responder, Ticket};

#[cfg(test)]
mod tests;
