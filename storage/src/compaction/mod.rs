//! Compaction: keeps the newest record of each key and removes older ones.
//!
//! A pass covers the log up to an offset. It merges the keys of the new records into a table of all
//! keys, with the offset of the newest record of each. Then it copies the records that the table
//! names into parts, and the segments and earlier parts that they replace are removed. Each step
//! replaces the manifest, so a crash leaves the state before or after the step.
//!
//! The result depends only on the log, the end of the pass and the tombstones that it drops, so all
//! replicas have the same files. Every record has a key: brokers reject records without one.

mod index_maintenance;
mod key_check;
mod newest;
mod pass;

pub use index_maintenance::IndexUpkeep;
pub use key_check::KeyCheck;
pub use pass::{CompactionPass, PassStep};
