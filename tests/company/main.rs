//! Many clients and no faults: a company's day, and a fleet of devices, on default settings.
//!
//! A run goes on after a failure, prints a table, and then fails with all its findings.
//! `docs/internals/testing.md` has the commands, and `size.rs` the variables.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a failing setup should stop where it fails; the table has measured times"
)]

mod backup;
mod container;
mod day;
mod devices;
mod groups;
mod import;
mod instances;
mod leaders;
mod memory;
mod probes;
mod report;
mod site;
mod size;
mod stalls;
mod tally;
mod topic;
mod web;
mod worker;
