//! Tests of the guarantees on real `quorate serve` processes, one module per topic.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a failing test should stop where it fails; a verdict is worth reading"
)]

mod alarms;
mod bad_input;
mod balancer;
mod behind;
mod cluster_gone;
mod compaction;
mod conditions;
mod copy_lists;
mod counts;
mod damage;
mod data_dir;
mod dedup;
mod drain;
mod five;
mod flush;
mod full_disk;
mod full_queue;
mod groups;
mod journal;
mod jumbo;
mod lost_majority;
mod membership;
mod minority;
mod network_partition;
mod older_copy;
mod operator;
mod pause;
mod placement;
mod releases;
mod removal;
mod retention;
mod snapshot;
mod stale_leader;
mod standby;
mod status;
mod subscribe;
mod zones;
