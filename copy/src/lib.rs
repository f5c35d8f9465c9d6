//! Copies of a Quorate cluster that keep offsets, append times, message ids and the positions of groups.
//!
//! The `quorate` command is the supported interface; this crate changes with it.

#![forbid(unsafe_code)]

mod backup;
pub mod clock;
mod error;
mod format;
mod point;
mod progress;
mod store;
mod task;

pub use backup::{Backup, BackupWriter, TopicWriter, Verification};
pub use error::{Error, Result};
pub use point::{
    AccessPoint, Files, GroupPoint, LastBatch, PartitionPoint, Point, PositionPoint, QuotaPoint,
    RevocationPoint, RulePoint, TopicPoint,
};
pub use progress::{CopyProgress, Counters};
pub use store::{S3Options, Store};
