//! Tests of the guarantees of the protocol crate, through its public interface.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on fails"
)]

mod batches;
mod bombs;
mod document;
mod golden;
mod properties;
mod samples;
mod tagged_fields;
mod versions;
mod wire_types;
