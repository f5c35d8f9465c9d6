//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Copies of a Quorate cluster that keep offsets, append times, message ids and the positions of
//! groups.

#![forbid(unsafe_code)]

mod backup;
pub mod clock;
mod completeness;
mod create;
pub mod definitions;
mod destination;
mod error;
mod format;
mod mirror;
mod point;
mod progress;
mod restore;
mod revocations;
mod source;
mod store;
mod task;
mod widening;

pub use backup::{Backup, BackupWriter, Expiry, TopicWriter, Verification};
pub use completeness::{Census, Completeness};
pub use create::BackupJob;
pub use destination::{TargetCluster, TargetTopic};
pub use error::{Error, Result, with_cluster_options};
#[cfg(all(feature = "age", any(test, fuzzing)))]
#[doc(hidden)]
pub use format::fuzzing::backup as fuzz_backup;
pub use mirror::{Mirror, MirrorRound};
pub use point::{
    AccessPoint, Files, GroupPoint, LastBatch, Notes, PartitionPoint, Point, PositionPoint,
    QuotaPoint, RevocationPoint, RulePoint, TopicPoint, TopicQuotaPoint,
};
pub use progress::{CopyProgress, Counters};
pub use restore::{PlannedTopic, RestoreOptions, RestorePlan, RestoreTime};
pub use source::{Sink, SourceCluster, TopicRead, keep_earlier_positions};
pub use store::{AgeIdentity, AgeRecipient, S3Credentials, S3Options, Store};
