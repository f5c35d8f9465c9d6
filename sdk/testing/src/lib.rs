//! Real Quorate brokers inside the tests of an application.

#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod broker_run;
mod cluster;
mod error;
mod files;

pub use cluster::{Cluster, ClusterBuilder};
pub use error::Error;
