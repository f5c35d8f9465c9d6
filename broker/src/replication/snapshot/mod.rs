//! Snapshot transfers: a replica gets files in place of entries that its leader has removed.
//!
//! The shard decides whether a replica needs a snapshot. Here files are transferred, staged,
//! verified and swapped. The shard gets the outcome in every case, and passes it on to the leader.
//! Only disk threads read and write files.
//!
//! A snapshot is a checkpoint and all sealed, committed segments after it. It has at most 65,536
//! files. Beyond that, the newest segments are left out and follow as appends
//! (`last_segments_give_way_to_the_files_after_them`).
//!
//! 1. The follower stages the files in the replica's own directory, because a rename within one
//!    directory is one durable step.
//! 2. It checks again that it needs them. If its term has risen or its log has caught up, it
//!    discards them, because a majority may depend on its own copy by then.
//! 3. One durable record commits the swap, which is never undone.
//! 4. The replica is opened as after a restart. Its readers stay connected, and meanwhile it
//!    answers that it does not lead.
//!
//! Snapshots travel on a QUIC connection of their own. If a transfer fails, the follower keeps the
//! verified files for the next attempt, which may use another sender. After a restart a transfer
//! begins again, because staged bytes are not flushed chunk by chunk.

mod disk_task;
pub(super) mod group_transfer;
mod incoming_files;
mod rate_limiter;
mod receive;
mod serve;
pub(super) mod stream;
mod swap;
pub(super) mod transfers;
