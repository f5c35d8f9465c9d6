//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! The segmented log of one replica: append, flush, read, truncate, recover, retain.
//!
//! This crate has no networking, no async runtime and no notion of topics. Bytes from disk give a
//! value or an error, never a panic; lengths are checked before they are used.

#![forbid(unsafe_code)]
#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    reason = "a broken invariant must fail before it is stored"
)]

mod checkpoint;
mod compacted;
mod compaction;
mod data_dir;
mod entry;
mod error;
mod file;
mod identity;
mod ids;
mod index;
mod journal;
mod json_file;
mod known_starts;
mod last_start;
mod layout;
mod log;
mod read_mode;
mod salvage;
mod segment;
mod starts;
mod state_log;

pub use checkpoint::{Checkpoint, CheckpointError, CheckpointStore};
pub use compacted::{CompactionOrder, KeyEntry, PassError};
pub use compaction::{CompactionPass, IndexUpkeep, KeyCheck, PassStep};
pub use data_dir::{DataDir, DataDirError, StorageIdentity};
pub use entry::{Entry, EntryKind};
pub use error::{CreateError, OpenError, ReadError, TrimError, WriteError};
pub use file::{
    Access, BootId, CheckSpace, DirEntry, DiskStorage, File, IoPool, RamStorage, ReservedStorage,
    Space, Storage, Work, read_file, write_file,
};
#[doc(hidden)]
pub use file::{
    CountedDescriptor, Crash, DeletedFiles, DiskLoad, OpenFiles, RestoringStorage,
    SimulatedStorage, waiting_for_descriptors,
};
pub use identity::LogIdentity;
#[doc(hidden)]
pub use ids::IdLookup;
pub use ids::{IdCheck, IdFiles, IdMergeLimits, IdPosition, IdTables, NewIds};
pub use journal::{Journal, JournalWrite, SaveRecord};
pub use known_starts::{KnownStart, KnownStarts};
#[doc(hidden)]
pub use log::{CheckScope, DeviceCheck};
pub use log::{
    InstallError, LogConfig, LogReader, LogWriter, OpenedLog, ReadOutcome, Recovery, SegmentInfo,
    SnapshotExport, SnapshotExportError, SnapshotImport, SnapshotImportError, SnapshotVerifier,
    TornTail, VerifiedSnapshot, create_log, discard_incoming, install_snapshot, log_exists,
    log_identity, mark_flushed, mark_unflushed, may_have_lost_writes, open_committed_log, open_log,
    reopen_log,
};
#[doc(hidden)]
pub use log::{OpenObserver, SummaryWriter, open_observed_log};
pub use read_mode::ReadMode;
pub use salvage::{Salvaged, SalvagedDir, SalvagedEntries, SalvagedLog};
pub use segment::{SegmentRoller, frame_len};
pub use starts::{FolderStart, StartHistory};
pub use state_log::{
    HardState, HardStates, StateLog, StateLogError, StateLogExpectation, StateLogLocation,
};
