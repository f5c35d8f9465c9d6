//! Tests of the partition state machine, including restarts from a checkpoint.

mod answers;
mod ended_producers;
mod filed_ids;
mod model;
mod pair;
mod quarantine;
mod spools;
#[expect(
    clippy::duplicate_mod,
    reason = "the tests of `replication` are private"
)]
#[path = "../../../../storage/tests/log/twice.rs"]
mod twice;
