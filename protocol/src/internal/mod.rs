//! Small mechanisms that several crates of the workspace share. Not for applications.
//!
//! Like the rest of this crate, they read no clock and draw no entropy: both are arguments.

mod abridged;
mod agreed;
mod backoff;
mod durations;
mod fields;
mod hex;
mod id_hasher;
pub mod levels;
pub(crate) mod retries;
mod retry_budget;
mod shell;
mod split_mix;
mod token_bucket;

pub use abridged::abridged;
pub use agreed::{
    BATCHES_IN_FLIGHT_MAX, CONNECTION_REQUESTS_MAX, LOGIN_ID_PREFIX, LOGIN_LIFETIME,
    MEMBER_RECORDS_MAX,
};
pub use backoff::{Backoff, doubled};
pub use durations::{micros, micros_of, millis, millis_u32};
pub use fields::{FieldReader, FieldWriter};
pub use hex::hex;
pub use id_hasher::{IdHasher, halves};
pub use retries::{CRASH_REASON, TIMEOUT_REASON, is_backoff, requested_delay_ms};
pub use retry_budget::{RepeatedAttempt, RetryBudget, retry_rank, retry_urgency};
pub use shell::shell_word;
pub use split_mix::{SplitMix, mix_bits, split_mix};
pub use token_bucket::{TokenBucket, TokenRate};

pub use crate::varint::{VARINT_LEN_MAX, varint_len};
