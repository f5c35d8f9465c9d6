//! `quorate backup` with real brokers. `QUORATE_BACKUP_FULL=1` runs the long versions of the tests.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

#[cfg(feature = "s3")]
mod bucket;
mod failures;
mod groups;
mod records;
mod site;
