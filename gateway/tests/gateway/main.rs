//! Tests of a broker and its gateway in one process, with real TLS clients.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails where something is missing"
)]

mod bad_input;
mod contract;
mod expiry;
mod groups;
mod http_client;
mod identity;
mod ingest;
mod keys;
mod live;
mod memory;
mod origins;
mod paths;
mod records;
mod search;
mod server;
mod slow_clients;
mod topics;
mod work;
