//! What the client takes from its process: clocks, timers, tasks, random numbers and files.

pub(crate) mod any_executor;
pub(crate) mod client_runtime;
pub(crate) mod clock;
pub(crate) mod cluster_clock;
pub(crate) mod exit;
pub(crate) mod log_relay;
pub(crate) mod platform;
pub(crate) mod random;
mod threads;
pub(crate) mod timers;
pub(crate) mod weak_list;
