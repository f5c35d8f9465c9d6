//! The broker process: `quorate serve`, and what it adds to the broker library, such as the HTTP
//! gateway, the audit log, traces, systemd notifications and the checks before a start.

pub(crate) mod audit_log;
pub(crate) mod certificate;
pub(crate) mod config;
mod diagnostics;
pub(crate) mod failures;
pub(crate) mod first_start;
mod gateway;
pub(crate) mod host_checks;
mod notify;
mod open_files;
#[cfg(feature = "otlp")]
mod otlp;
pub(crate) mod serve;
mod start_check;
mod thread_limit;
mod traces;
mod verification;
