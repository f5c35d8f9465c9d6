//! The public API in programs that share handles, cancel futures, block, and have outages.
//!
//! The rule: no call reports success for something that is not stored, and every accepted message
//! or acknowledgement is stored, or its failure is returned, or it is counted and logged.
//!
//! A seed determines the choices of each task, but not the timing of the broker. `SEED` is the
//! first seed. Each test reports all its findings.

#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

mod documented;
mod groups;
mod observe;
mod producers;
mod rows;
mod schedule;
