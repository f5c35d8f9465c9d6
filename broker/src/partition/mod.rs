//! Partitions: validation, deduplication, high watermark, reads, retention and checkpoints.
//!
//! This module knows about topics but not about clients. The decisions are made in plain structs
//! (`rules`, `dedup`, `retention`, `compaction`); [`Partition`] and [`Registry`] connect them to
//! replication.

#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    reason = "a broken invariant must fail before it is stored"
)]

mod append;
mod batch_cache;
mod batch_pieces;
mod boundary;
mod change_log;
mod checkpoint;
pub(crate) mod codec;
mod compaction;
mod compactor;
mod condition;
mod copy;
pub(crate) mod cursors;
mod decompressed;
mod dedup;
mod handle;
mod health;
mod machine;
mod maintenance;
mod memory;
mod open_error;
pub(crate) mod phase;
mod progress;
mod promotion;
mod quarantine;
mod reads;
mod receipt;
mod recent_keys;
mod registry;
mod replayed;
mod retention;
mod rounded_permit;
mod rules;
mod scrub;
mod scrub_schedule;
mod segment_ages;
mod space;
mod spec;
mod subscribers;
mod worklists;

pub use append::{AppendError, PendingAppend};
pub use boundary::BatchRoute;
pub(crate) use change_log::{ChangeCursor, ChangeLog};
pub use condition::{Condition, NewestOfKey};
pub use copy::CopyProposal;
pub(crate) use copy::{CopyEntry, Fence, TopicCopies, TopicCopy};
pub(crate) use decompressed::{DecompressedBatches, truncate_decompressed};
pub use dedup::DEDUP_IDS_MAX;
pub use handle::{Partition, PartitionStatus};
pub(crate) use health::DiskStall;
pub use machine::{PartitionMachine, Proposal, Reply};
pub use open_error::{DeleteError, PartitionOpenError};
pub use progress::Leadership;
pub use reads::{PartitionReadError, ReadEnd};
pub use receipt::{Receipt, Refusal};
pub use registry::{Config, Damage, Environment, Registry};
pub(crate) use replayed::ReplayedPartition;
pub(crate) use retention::needs_smaller_segments;
pub(crate) use spec::group_of_dir;
pub use spec::{DeletedReplica, Members, PartitionSpec, group_dir};
pub use subscribers::{Lag, SubscriberGuard};

#[cfg(test)]
mod tests;
