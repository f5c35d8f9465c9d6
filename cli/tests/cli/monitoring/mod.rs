//! Metrics, alerts and runbooks, as the person on call meets them.

mod counters;
mod incidents;
mod ingest;
mod prometheus;
mod runbooks;
mod watched_broker;
