//! Record batches: the same bytes on the wire, in Raft entries and on disk.
//!
//! ```text
//! set by the leader; a producer sends zeros, except in the fields at 28, 36 and 38
//!  0 u64 base_offset                    24 u32 header_crc: CRC32C of 0..24, 28..40
//!  8 u64 term                           28 u32 batch_len: bytes after 40
//! 16 u64 append time                    32 u32 group
//!                                       36 u16 magic 51 42 | 38 u8 version 1 | 39 u8 0
//! set by the producer
//! 40 u32 body_crc: CRC32C of 44..end    64 u64 base_sequence
//! 44 u16 attributes                     72 u64 base_timestamp_us
//! 46 u16 publisher_len, or 0            80 u64 max_timestamp_us
//! 48 u64 producer_id                    88 u32 uncompressed_len
//! 56 u32 producer_epoch                 92 u32 topic_hash
//! 60 u32 record_count
//! 96 message ids, 16 bytes per record, if attribute bit 4; then the records
//! appended by the leader if the topic stores publishers; it then sets 28, 40 and 46 again
//!    u32 the body_crc that the producer has sent; publisher_len bytes of UTF-8
//! ```
//!
//! Invariant: every [`RecordBatch`] and [`DraftBatch`] has a checked structure and checked
//! checksums.

mod builder;
mod compression;
mod control;
mod draft;
mod layout;
mod publisher;
mod record_batch;
mod records;
mod run;
mod slice;

pub use builder::{BatchBuilder, BatchIdentity, RecordDraft};
pub use compression::{compress, decompress};
pub use control::{ControlRecord, ControlType, control_batch};
pub use draft::{DraftBatch, Stamp};
pub use layout::{
    Attributes, BATCH_BYTES_MAX, BATCH_HEADER_LEN, BROKER_HEADER_LEN, BatchError, Codec,
    RECORDS_PER_BATCH_MAX, RECORDS_WITH_IDS_MAX, UNCOMPRESSED_BYTES_MAX,
};
pub use record_batch::RecordBatch;
pub use records::{Headers, RecordView, Records, records};
pub use run::{RecordRun, RunOrigin, RunPosition};
