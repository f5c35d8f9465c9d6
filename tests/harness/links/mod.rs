//! The table of narrow links: each reader and writer moves a backlog over each route at each rate.
//!
//! The simulator runs the cells that need only the SDK and UDP, and `tests/links` runs the others.
//!
//! All cells use the default timeouts and buffers.
//!
//! ```sh
//! run="cargo test --config tests/simulation/optimised.toml --workspace"
//! $run --test simulation -- --links             # the SDK over UDP, in simulated time; --aloud prints the logs
//! mkdir -p target && .ci/run full links         # also the tunnel and the commands, in real time; needs root
//! LINK_CELLS=group-key,mirror.tunnel.10m QUORATE_BIN=$PWD/target/optimised/quorate $run --test links -- --nocapture
//! ```
//!
//! Both tests print one table. A *cell* of it is a workload, such as a producer, a group or a
//! backup, with a route (`direct` or `tunnel`) and a rate (`500k` or `10m`, in bit/s). `LINK_CELLS`
//! selects the cells whose names contain one of its parts, and `KEEP=1` keeps the logs of the real
//! cells. These run concurrently, and take about three minutes. A cell passes if:
//!
//! * the values get at least 0.7 of the link's rate, counted from before the first connection to
//!   the end;
//! * every record arrives once, no call fails, and no command prints a warning;
//! * no connection is lost, and a member joins each broker once.
//!
//! The connections to three brokers share one link, whose queue holds 100 ms. A simulated link has
//! a round trip of 20 ms. A real one has only the delay of its queue, because not every kernel has
//! `netem`.

mod backlog;
mod table;
mod workloads;

pub use backlog::{RECORD_BYTES, create_topics, value};
pub use table::{BROKERS, Cell, CellResult, QUEUE_TIME, Rate, Route, Workload, report};
pub use workloads::measure;
