//! Tests of a complete broker that try every case, or go to a large limit. Each computes for as long
//! as dozens of the tests in the target `broker`.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failing test should stop where it fails"
)]

#[expect(dead_code, reason = "the target `broker` uses the rest")]
#[path = "../broker/client.rs"]
mod client;
mod group_limits;
#[expect(dead_code, reason = "the target `broker` uses the rest")]
#[path = "../broker/job_topic.rs"]
mod job_topic;
mod spool;
#[expect(dead_code, reason = "the target `broker` uses the rest")]
#[path = "../broker/world.rs"]
mod world;
