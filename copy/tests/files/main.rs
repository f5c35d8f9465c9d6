//! The files of a backup, without a cluster.

#![expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a failed step fails the test"
)]

mod damage;
mod encryption;
mod golden;
mod merging;
mod pruning;
mod sample;
mod sharing;
mod unpacked;
mod writing;
