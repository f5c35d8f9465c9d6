//! Tests of the partition state machine, including restarts from a checkpoint.

mod answers;
mod filed_ids;
mod model;
mod pair;
mod spools;
