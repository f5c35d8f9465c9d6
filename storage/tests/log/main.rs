//! The guarantees of the log, checked through its public interface: on a simulated volume that can
//! crash and fail, and on disk.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    unreachable_pub,
    reason = "test code"
)]

mod compaction;
mod crash;
mod deleted;
mod device_check;
mod disk;
mod evidence;
mod faults;
mod fixture;
mod golden;
mod ids;
mod index;
mod journal;
mod model;
mod moved;
mod reading;
mod recovery;
mod reuse;
mod salvage;
mod skips;
mod summary;
mod tear;
mod transfer;
mod twice;
