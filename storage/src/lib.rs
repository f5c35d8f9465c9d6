//! The segmented log of one replica: append, flush, read, truncate, recover, retain.
//!
//! This crate has no networking, no async runtime and no notion of topics. Bytes from disk give a
//! value or an error, never a panic; lengths are checked before they are used.

#![forbid(unsafe_code)]

mod checkpoint;
mod compacted;
mod compaction;
mod data_dir;
mod entry;
mod error;
mod file;
mod identity;
mod index;
mod json_file;
mod known_starts;
mod last_start;
mod layout;
mod log;
mod read_mode;
mod segment;
mod starts;
mod state_log;

pub use checkpoint::Checkpoint;
pub use checkpoint::CheckpointError;
pub use checkpoint::CheckpointStore;
pub use compacted::CompactionOrder;
pub use compacted::KeyEntry;
pub use compacted::PassError;
pub use compaction::CompactionPass;
pub use compaction::IndexMaintenance;
pub use compaction::KeyCheck;
pub use compaction::PassStep;
pub use data_dir::DataDir;
pub use data_dir::DataDirError;
pub use data_dir::StorageIdentity;
pub use entry::Entry;
pub use entry::EntryKind;
pub use error::CreateError;
pub use error::OpenError;
pub use error::ReadError;
pub use error::TrimError;
pub use error::WriteError;
pub use file::Access;
pub use file::BootId;
pub use file::CheckSpace;
#[cfg(feature = "simulation")]
pub use file::Crash;
pub use file::DirEntry;
pub use file::DiskStorage;
pub use file::File;
pub use file::IoPool;
pub use file::RamStorage;
pub use file::ReservedStorage;
#[cfg(feature = "simulation")]
pub use file::SimulatedStorage;
pub use file::Space;
pub use file::Storage;
pub use file::Work;
pub use file::read_file;
pub use file::write_file;
pub use identity::LogIdentity;
pub use known_starts::KnownStart;
pub use known_starts::KnownStarts;
pub use log::InstallError;
pub use log::LogConfig;
pub use log::LogReader;
pub use log::LogWriter;
pub use log::OpenedLog;
pub use log::ReadOutcome;
pub use log::Recovery;
pub use log::SegmentInfo;
pub use log::SnapshotExport;
pub use log::SnapshotExportError;
pub use log::SnapshotImport;
pub use log::SnapshotImportError;
pub use log::SnapshotVerifier;
pub use log::TornTail;
pub use log::VerifiedSnapshot;
pub use log::create_log;
pub use log::discard_incoming;
pub use log::install_snapshot;
pub use log::log_exists;
pub use log::log_identity;
pub use log::mark_flushed;
pub use log::mark_unflushed;
pub use log::may_have_lost_writes;
pub use log::open_committed_log;
pub use log::open_log;
pub use log::reopen_log;
pub use read_mode::ReadMode;
pub use segment::SegmentRoller;
pub use segment::frame_len;
pub use starts::DirectoryStart;
pub use starts::StartHistory;
pub use state_log::HardState;
pub use state_log::HardStates;
pub use state_log::StateLog;
pub use state_log::StateLogError;
pub use state_log::StateLogExpectation;
pub use state_log::StateLogLocation;
