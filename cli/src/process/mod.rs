//! The async runtime, signals, clocks and cores of this process.

pub(crate) mod clock;
pub(crate) mod copy_metrics;
pub(crate) mod cores;
pub(crate) mod platform;
pub(crate) mod runtime;
pub(crate) mod signals;
