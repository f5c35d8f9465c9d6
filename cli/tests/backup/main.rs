//! `quorate backup` with real brokers. `QUORATE_BACKUP_FULL=1` runs the long versions of the tests.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod access;
#[cfg(feature = "s3")]
mod advice;
#[cfg(feature = "s3")]
mod age;
#[cfg(feature = "s3")]
mod bucket;
mod encryption;
mod estate;
mod expiry_sequences;
mod failures;
mod groups;
mod growth;
mod keeping;
#[cfg(feature = "s3")]
mod mock;
mod publishers;
mod records;
mod restoring;
mod sequences;
mod site;
#[cfg(feature = "s3")]
mod stores;
