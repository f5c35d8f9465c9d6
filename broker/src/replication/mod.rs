//! Raft replication: shards, logs, elections, membership and snapshots. Knows nothing about topics
//! or records.
//!
//! Other modules use [`Replication`], its [`Group`]s and the [`StateMachine`] that they supply. The
//! decisions are in [`shard`], a plain struct without clock, files or tasks. In this module,
//! "group" means a Raft group, "member" one of its replicas, and "the engine" the `raft` crate.
//!
//! Each partition is one group, and so is the cluster's metadata. A broker runs two shards, one for
//! the metadata and one for the partitions. No other module uses the engine.
//!
//! # The path of a batch
//!
//! 1. The client chooses a partition, and appends the message to its batch:
//!    `sdk/src/producer/shared.rs`, `sdk/src/producer/lane.rs`, `sdk/src/producer/batcher.rs`.
//! 2. The partition's task sends the batch, and keeps it until it is answered:
//!    `sdk/src/producer/sender.rs`, `sdk/src/producer/stream.rs`, `sdk/src/producer/window.rs`.
//! 3. The broker receives the frame: `transport/receiver.rs`, `transport/frame_assembler.rs`.
//! 4. The session takes memory, and waits for the quota and the disks: `session/produce/intake.rs`,
//!    `session/produce/waiting.rs`, `quotas/disk_admission.rs`.
//! 5. It checks the checksum and the permission, and tracks the outcome: `session/produce/mod.rs`,
//!    `session/produce/in_flight.rs`.
//! 6. It puts the batch into the shard's inbox, and receives a future for the outcome, the
//!    *ticket*: `partition/handle/mod.rs`, `replication/group.rs`.
//! 7. In the shard's next turn, the state machine refuses the batch, answers a duplicate with its
//!    first receipt, or writes offset, term and time into it: `shard/propose.rs`,
//!    `partition/machine.rs`.
//! 8. The shard sends the entry to the followers, and queues the write to its own disk:
//!    `shard/ready.rs`, `replication/outbox.rs`.
//! 9. A disk thread writes and flushes it, with no timer and no setting for the group commit:
//!    `io_scheduler/writes.rs`, `storage/src/log/writer.rs`, `io_scheduler/shared_flush.rs`.
//! 10. When a majority has flushed the entry, the shard publishes the high watermark and resolves
//!     the ticket: `shard/publish.rs`, `partition/progress.rs`, `shard/tickets.rs`. Two followers
//!     can commit an entry before the leader's own flush is done.
//! 11. The session sends the receipt, and the client completes the delivery:
//!     `session/produce/ack_queue.rs`, `sdk/src/producer/batch_state.rs`,
//!     `sdk/src/producer/delivery.rs`.
//!
//! # Bounds
//!
//! `config` documents the limits of proposals, entries in memory, flushes and snapshot transfers.
//! The account of memory lowers the totals on a small or busy broker (`shard/memory.rs`). There are
//! four more:
//!
//! | what | at most | beyond it |
//! |---|---|---|
//! | received messages of a shard | 32 MiB | no more appends are read from the streams |
//! | appends in flight to one broker | 14 MiB plus `raft.window_bytes` | followers wait |
//! | messages to one lane of a peer | 24 MiB | they are dropped, and Raft sends them again |
//! | entries that others have committed and the local disk has not written | 320 MiB | the shard appends nothing |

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
