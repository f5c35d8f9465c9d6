//! Tests of the partition state machine, including restarts from a checkpoint.

mod answers;
mod model;
mod pair;
mod spools;
