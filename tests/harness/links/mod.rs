//! The table of narrow links: each reader and writer moves a backlog over each route at each rate.
//!
//! The simulator runs the cells that need only the SDK and UDP, and `tests/links` runs the others.

mod backlog;
mod table;
mod workloads;

pub use backlog::{RECORD_BYTES, create_topics, value};
pub use table::{BROKERS, Cell, CellResult, QUEUE_TIME, Rate, Route, Workload, report};
pub use workloads::measure;
