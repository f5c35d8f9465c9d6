//! The log of one replica: a directory of segments, with one writer and any number of readers.
//!
//! The caller decides the order of entries; the writer makes them durable. The writer runs on
//! [`IoPool::Flush`](crate::IoPool::Flush), one call at a time. Readers see what was written,
//! flushed or not, and never block the writer.

mod active_file;
mod chained;
mod check;
mod create;
mod device_check;
mod evidence;
mod fetch;
mod memory;
mod newest_segment;
mod observer;
mod open;
mod pins;
mod preallocation;
mod reader;
mod recovery;
mod replica_file;
mod retired;
mod sealed;
mod segment_file;
mod segment_state;
mod shared;
mod snapshot;
mod spare;
mod summary;
mod truncate;
mod unflushed;
mod unmarked;
mod writer;

pub(crate) use chained::ChainedEntry;
pub use create::{create_log, log_exists, log_identity};
pub use device_check::{CheckScope, DeviceCheck};
pub use observer::OpenObserver;
pub(crate) use open::{OpenContext, open_with};
pub use open::{OpenedLog, Recovery, open_committed_log, open_log};
pub use reader::{LogReader, ReadOutcome, SegmentInfo};
pub use recovery::TornTail;
pub(crate) use retired::RetiredLog;
pub(crate) use snapshot::installed_files;
pub use snapshot::{
    InstallError, SnapshotExport, SnapshotExportError, SnapshotImport, SnapshotImportError,
    SnapshotVerifier, VerifiedSnapshot, discard_incoming, install_snapshot, reopen_log,
};
pub use summary::SummaryWriter;
pub use unflushed::{mark_flushed, mark_unflushed, may_have_lost_writes};
pub use writer::LogWriter;
pub(crate) use writer::framed;

use std::time::Duration;

use quorate_protocol::ByteSize;

/// Settings that decide where the segments of a log end. They must be equal on all replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogConfig {
    /// Maximum length of a segment. The entry that would exceed it begins the next segment.
    pub segment_bytes: ByteSize,
    /// Maximum age difference between the first and the last entry of a segment; zero sets no
    /// limit.
    pub segment_age: Duration,
    /// Records are removed by compaction only: compacted files or segments cover all offsets from 0
    /// on.
    pub compacted: bool,
}

impl LogConfig {
    /// Position up to which a segment file is preallocated.
    pub(crate) fn preallocation_limit(&self) -> u64 {
        self.segment_bytes.get()
    }
}
