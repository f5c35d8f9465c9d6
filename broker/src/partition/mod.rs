//! Partitions: validation, deduplication, high watermark, reads, retention and checkpoints.
//!
//! This module knows about topics but not about clients. The decisions are made in plain structs
//! (`rules`, `dedup`, `retention`, `compaction`); [`Partition`] and [`Registry`] connect them to
//! replication.

mod append;
mod batch_cache;
mod checkpoint;
pub(crate) mod codec;
mod compaction;
mod compactor;
mod condition;
pub(crate) mod cursors;
mod dedup;
mod handle;
mod machine;
mod maintenance;
mod open_error;
mod progress;
mod quarantine;
mod reads;
mod receipt;
mod recent_keys;
mod registry;
mod retention;
mod rules;
mod scrub;
mod segment_ages;
mod space;
mod spec;
mod subscribers;

pub use append::AppendError;
pub use append::PendingAppend;
pub use condition::Condition;
pub use condition::NewestOfKey;
pub use dedup::DEDUP_IDS_MAX;
pub use handle::Partition;
pub use handle::PartitionStatus;
pub use machine::PartitionMachine;
pub use machine::Proposal;
pub use machine::Reply;
pub use open_error::DeleteError;
pub use open_error::PartitionOpenError;
pub use progress::Leadership;
pub use reads::PartitionReadError;
pub use reads::ReadEnd;
pub use receipt::Receipt;
pub use receipt::Refusal;
pub use registry::Config;
pub use registry::Damage;
pub use registry::Environment;
pub use registry::Registry;
pub(crate) use retention::needs_smaller_segments;
pub use spec::DeletedReplica;
pub use spec::Members;
pub use spec::PartitionSpec;
pub use spec::group_dir;
pub use subscribers::Lag;
pub use subscribers::SubscriberGuard;

#[cfg(test)]
mod tests;
