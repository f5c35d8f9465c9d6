//! Many clients and no faults: a company's day, and a fleet of devices, on default settings.
//!
//! A run goes on after a failure, prints a table, and then fails with all its findings. `size.rs`
//! has further variables, and `bench/README.md` the figures of a run.
//!
//! ```sh
//! run="cargo test --config tests/simulation/optimised.toml --workspace --test company -- --nocapture"
//! $run                                                       # a tenth of the size, as in the full run
//! export MALLOC_MMAP_THRESHOLD_=1500000                      # saves gigabytes in the process with all clients
//! COMPANY_PERCENT=100 TEST_DEADLINE_SECONDS=3000 $run        # the full size, as in the nightly run
//! COMPANY_PHASES=start,import $run day::                     # only these phases
//! ```
//!
//! With half the size or more for each core, put a build of the profile `dist` in `QUORATE_BIN`, as
//! the nightly run does. The assertions of the test build can slow a broker beyond the test's
//! limits. A preloaded library shows the brokers their memory limit and delays their flushes, so
//! `QUORATE_BIN` may also be an older build. That library needs Linux with glibc and a C compiler.
//!
//! At full size, three brokers with 1 GiB and default settings serve 1,000 instances of 20
//! services. Each instance has its own client and a producer on 48 partitions, and is mostly idle.
//! On other topics, 50 groups and queues have ten members each, of which one is slow, and 200 HTTP
//! and WebSocket clients publish and read. A backup follows all topics.
//!
//! | phase | what happens |
//! |---|---|
//! | `start` | All clients start together. Without this phase, the others run on an idle cluster. |
//! | `deploy` | New instances replace the old ones, in ten waves. |
//! | `restart` | Each broker is restarted, and gets its leaderships back. |
//! | `replay` | All members stop, a backlog of 25 MB builds up, and they return together. |
//! | `import` | Importers offer three times the disks' rate for a minute. |
//! | `calm` | Only the usual traffic runs. |
//!
//! The test prints a row after each phase. Below it are the stalls of each broker, of which one of
//! 0.5 s or more can explain elections. The column `gauge` is the sum of `quorate_memory_bytes` at
//! the moment when a broker had the most memory. The test fails unless all of this holds:
//!
//! * Every publish gets a receipt that agrees with the log. Only the import may be refused, and no
//!   outcome is unknown.
//! * Each group handles every record, and the backup is intact and still adds complete points.
//! * No broker's anonymous resident memory exceeds its container.
//! * In every phase, a new client publishes and reads within 15 s. In that time the operator gets
//!   the status and changes a topic.
//! * Only `restart` has elections.
//! * The import gets receipts for 0.8 of the disks' rate, and a light publisher waits at most 5 s.
//!   Its latency is normal 10 s after the import's last outcome.
//!
//! Clients repeat a failed connect, join, read, admin request or call of a gateway. These errors
//! are printed, and fail the test only by the time that they take.
//!
//! A second test connects 10,000 devices, each with its own client and one small producer, to
//! brokers with 2 GiB. It needs an open file for each device.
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
