//! Spools with a complete broker: one test for each failure in docs/guides/spool.md.

mod addresses;
mod cluster;
mod files;
mod full_disk;
mod identities;
mod simulated;
mod station;
