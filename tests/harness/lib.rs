//! Runs brokers for tests, as processes or in the process of the test, and injects faults into
//! them.

#![forbid(unsafe_code)]
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::missing_panics_doc,
    reason = "a failing test should stop where it fails, and report what it could not run"
)]

use std::io;
use std::io::Write;

mod brokers;
#[doc(hidden)]
pub mod deadline;
mod files;
mod flush_gate;
mod follow;
mod full_disk;
mod load;
mod nat;
mod network;
mod plan;
mod platform;
mod ports;
mod process;
mod reading;
mod replicas;
mod secrets;
mod single;
mod sync_fault;
mod waiting;

pub use brokers::Brokers;
pub use files::{LogDir, copy_dir, cut, end_of_frames, flip, overwrite};
pub use flush_gate::FlushGate;
pub use follow::Follower;
pub use full_disk::SmallDisk;
pub use load::{Load, Plan};
pub use nat::Nat;
pub use network::{CLIENT, Network};
pub use plan::ClusterPlan;
pub use ports::ReservedPorts;
pub use process::{FIXED_SPACE, FailedStart, program};
pub use reading::{kept_offsets, read_all, read_topic};
pub use replicas::{Comparison, compare_replicas, compare_volumes};
pub use secrets::revealed;
pub use single::SingleBroker;
pub use sync_fault::SyncFault;
pub use waiting::{PATIENCE, eventually, eventually_every};

pub use quorate_checker::{
    Answer, Attempt, Content, History, NAME_HEADER, ObservedRecord, RecordPosition, Verdict, check,
};
pub use quorate_test::parts::{
    BrokerRun, BrokerSettings, BrokerSockets, ClusterFiles, broker_name, client_builder,
    client_options, client_variables, now,
};
pub use quorate_test_macros::test;

/// Reports that a test could not run on this machine.
///
/// Writes to the standard error of the process, because the test runner hides the output of passing
/// tests.
pub fn could_not_run(test: &str, why: &str) {
    let written = writeln!(io::stderr(), "NOT RUN: {test}: {why}");
    written.expect("standard error is writable");
}
