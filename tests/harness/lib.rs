//! Runs brokers for tests, as processes or in the process of the test, and injects faults into
//! them.
//!
//! **Deadline.** Each test has the attribute `#[quorate_tests::test]`, whether it is `async` or
//! not. After 10 minutes of real time it fails with its name, and the other tests go on. An `async`
//! test also prints the condition that `eventually` was waiting for, and the end of its processes'
//! logs. `TEST_DEADLINE_SECONDS` changes the limit: raise it for the long versions of tests, and
//! lower it to find a hang sooner. With `TEST_TIMES_FILE`, each test appends its time to that file.
//!
//! **Load.** A test that publishes as fast as it can has `#[quorate_tests::test(full_load)]`. Such
//! tests run one at a time, beside the others.
//!
//! **Timeouts.** A test awaits a result without a timeout of its own, unless the time is the
//! promise that it checks. A call that demands a timeout gets `PATIENCE`, which is longer than the
//! deadline. Clients and commands get 120 s for a request and for a delivery. If a step must time
//! out, only that step uses a client with a short timeout.
//!
//! **Intervals.** A broker in the process of the test gets the clock `ShortIntervals`, so that
//! the test does not wait for retention or a changed file. Processes and the simulator keep the
//! real intervals.
//!
//! **Disk.** Brokers in tests report 400 of 1,000 GiB as free, so the machine's disk raises no
//! alarm and does not turn off the journal. The harness sets the environment variable
//! `QRT_FIXED_SPACE` for processes (only builds with debug assertions read it), and uses
//! `DiskStorage::with_fixed_space` in its own. A broker whose data directory is given with
//! `ClusterPlan::with_data` reports the real space, which is how a test fills a `SmallDisk`.
//!
//! **Values.** A producer compresses batches of 4 KiB that shrink to between two thirds and a
//! sixteenth. A test that fills a disk, a segment, a quota or a link with small messages uses
//! `noise`. Long runs of one byte are sent as they are.
//!
//! **Ports.** A socket is bound to port 0 and kept. If another program must bind the port, or bind
//! it again after a restart, the test holds `ReservedPorts`. These lie between 10,000 and 12,000,
//! where neither the kernel nor `quorate dev` chooses one, and a lock keeps other tests away.
//!
//! **The C library.** `cargo test` does not build it, so `ffi/tests` calls `cargo build` once, with
//! the profile and the features of `cargo test --workspace`. Only the library itself is compiled
//! then.
//!
//! **Files.** `ClusterFiles` writes the certificates and configuration files of all brokers. It is
//! in `sdk/testing` with the other parts of `InProcess`, because the tests of applications get the
//! same brokers from `quorate-test`.
//!
//! **Threads.** Brokers choose their threads by the machine. So that a small machine tests the
//! pools too, the gateway's tests, two failover tests and one run of `torture` set
//! `node.threads = 4`. To run any other test as on 16 cores, set `QRT_CORES=16`, which
//! `quorate serve` takes for the number of its cores, and `MALLOC_ARENA_MAX=128`, which gives glibc
//! the arenas of such a host. Brokers in the process of a test and in the simulator have one
//! thread, unless the test sets more.
//!
//! **Variables.** These also change a run. `TEST_TIMES_FILE` needs an absolute path.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_BIN` | The tests of processes run this build of `quorate`. |
//! | `SEEDS=2000` | The replication tests run this many histories. |
//! | `SEED_FACTOR=4` | They run this many times their usual number, as in CI. |
//! | `KILLS=100` | `tests/failover` kills this many brokers: 2 by default, and 6 in CI. |
//! | `QUORATE_FULL_SIZE=1` | Some tests run at their full size, as in the nightly run. |
//! | `QUORATE_BACKUP_FULL=1` | The tests of backups run their long versions, and twenty sequences instead of two. |
//! | `QUORATE_BACKUP_ROUNDS=259200` | `cli/tests/backup/age.rs` compares the times of 30 days of rounds with those of one round. |
//! | `QUORATE_RENEWAL_FULL=1` | `--test cli short_certificates` lets certificates of two minutes expire under load. |

#![forbid(unsafe_code)]
#![expect(
    clippy::missing_panics_doc,
    reason = "a failing test should stop where it fails"
)]

// Dependencies only for their features.
use {opentelemetry_sdk as _, quorate_json as _};

use std::io;
use std::io::Write;

mod brokers;
mod clients;
mod corpus;
pub mod deadline;
mod disk_gate;
mod files;
mod follow;
mod full_disk;
pub mod https;
mod in_process;
pub mod links;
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
mod shifted_clock;
mod short_intervals;
mod sync_fault;
pub mod topic;
mod traffic;
mod values;
mod waiting;
pub mod workers;

pub use brokers::Brokers;
pub use clients::{client_builder, client_variables, long_timeout_variables, with_long_timeouts};
pub use corpus::replay_corpus;
pub use disk_gate::{DiskGate, HeldStart};
pub use files::{LogDir, copy_dir, cut, end_of_frames, flip, overwrite};
pub use follow::Follower;
pub use full_disk::SmallDisk;
pub use in_process::{BrokerOptions, InProcess, RunningBroker, servers};
pub use load::{Load, Plan};
pub use nat::{LONG_HEADER, Nat};
pub use network::{CLIENT, DatagramCounter, Network};
pub use plan::ClusterPlan;
pub use ports::ReservedPorts;
pub use process::{FIXED_SPACE, FailedStart, profile_directory, program};
pub use reading::{kept_offsets, read_all, read_topic};
pub use replicas::{Comparison, compare_replicas, compare_volumes};
pub use secrets::revealed;
pub use shifted_clock::ShiftedClock;
pub use short_intervals::ShortIntervals;
pub use sync_fault::SyncFault;
pub use traffic::Traffic;
pub use values::{noise, text};
pub use waiting::{PATIENCE, eventually, eventually_blocking, eventually_every};

pub use quorate_checker::{
    Answer, Attempt, Content, History, NAME_HEADER, ObservedRecord, RecordPosition, Verdict, check,
};
pub use quorate_test::parts::{
    BrokerSettings, BrokerSockets, ClusterFiles, broker_name, client_options, now,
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
