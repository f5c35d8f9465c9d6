//! Commands that put a cluster under load: `bench`, `demo` and `torture`.

pub(crate) mod bench;
pub(crate) mod demo;
mod random;
mod step_reporter;
pub(crate) mod torture;
