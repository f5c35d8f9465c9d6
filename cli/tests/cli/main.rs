//! Tests of the `quorate` command as a process: its output and its exit status.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod access;
mod access_walk;
mod apply;
mod arguments;
#[cfg(feature = "tools")]
mod balance;
mod bench;
mod broker;
mod browser;
mod certificates;
mod client_list;
mod cluster;
mod company_ca;
mod conditions;
mod contexts;
mod dashboard;
mod dashboard_clients;
mod debug_bundle;
mod deletions;
mod development;
mod expiry;
mod gateway_tokens;
mod group_control;
mod hosts;
mod http;
mod https;
mod identity_rules;
mod javascript;
mod jobs;
mod joining;
mod limits;
mod lockout;
mod long_links;
mod machines;
mod manifests;
mod messages;
mod monitoring;
mod networks;
mod own_ca;
mod patterns;
mod power_cuts;
mod process;
mod publishers;
mod quotas;
mod readme;
mod records;
mod secrets;
mod service;
mod single_sign_on;
mod spool;
mod start_checks;
mod stolen_ca;
mod streams;
mod threads;
mod topics;
#[cfg(feature = "tools")]
mod torture;
mod traces;
mod tunnel;
mod upgrade;
mod web_pages;
mod work;
mod zones;
