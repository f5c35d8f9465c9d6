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
    Access, BootId, CheckSpace, CountedDescriptor, Crash, DeletedFiles, DirEntry, DiskLoad,
    DiskStorage, File, IoPool, OpenFiles, RamStorage, ReservedStorage, RestoringStorage,
    SimulatedStorage, Space, Storage, Work, read_file, waiting_for_descriptors, write_file,
};
pub use identity::LogIdentity;
pub use ids::{IdCheck, IdFiles, IdLookup, IdMergeLimits, IdPosition, IdTables, NewIds};
pub use journal::{Journal, JournalWrite, SaveRecord};
pub use known_starts::{KnownStart, KnownStarts};
pub use log::{
    CheckScope, DeviceCheck, InstallError, LogConfig, LogReader, LogWriter, OpenObserver,
    OpenedLog, ReadOutcome, Recovery, SegmentInfo, SnapshotExport, SnapshotExportError,
    SnapshotImport, SnapshotImportError, SnapshotVerifier, SummaryWriter, TornTail,
    VerifiedSnapshot, create_log, discard_incoming, install_snapshot, log_exists, log_identity,
    mark_flushed, mark_unflushed, may_have_lost_writes, open_committed_log, open_log, reopen_log,
};
pub use read_mode::ReadMode;
pub use salvage::{Salvaged, SalvagedDir, SalvagedEntries, SalvagedLog};
pub use segment::{SegmentRoller, frame_len};
pub use starts::{FolderStart, StartHistory};
pub use state_log::{
    HardState, HardStates, StateLog, StateLogError, StateLogExpectation, StateLogLocation,
};
