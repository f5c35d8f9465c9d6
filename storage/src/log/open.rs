//! Opens a log, after a clean stop or a crash. Blocks on disk I/O; no writer may use the directory
//! meanwhile.
//!
//! 1. The directory is flushed, an interrupted installation of a snapshot is completed, and
//!    temporary files are removed.
//! 2. `replica.json` must exist. Without it there is no log; if there are entries, that is damage.
//! 3. Of each segment but the newest, header and footer are read. Each must continue the one before
//!    in index, offset, term and chain value.
//! 4. The newest segment is scanned, unless a summary describes it (`newest_segment.rs`). Its end,
//!    with the journal's copies that continue it, is compared with what other files prove
//!    (`evidence.rs`).
//! 5. If the newest segment has no entries and is not the only one, it is removed, and the one
//!    before is scanned instead. That one had been flushed completely, so any invalid frame in it
//!    is damage.
//! 6. A torn write or a footer is cut off, and the frames above the durable mark are made durable
//!    (`unmarked.rs`).
//! 7. The newest checkpoint that is intact and fits the log is chosen; if there is none, that is
//!    damage. The compacted files and the tables of message ids are opened.
//! 8. Entries that only the journal has are appended and flushed.
//!
//! # Invariants
//!
//! - Steps 2 to 4 change no segment, so a log in which they find damage keeps them as they are, for
//!   a salvage, and every later attempt finds the same.
//! - A crash in any step leaves files from which the next attempt gets the same entries.
//!   `unmarked.rs` has the one exception, on a full disk.
//! - Every entry of the opened log is durable, so its replica may vote and acknowledge at once.
//! - The newest segment has no footer, and is empty only if it is the only one. So the next entry
//!   decides where a segment begins, as it does on the other replicas.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use quorate_protocol::{HybridTime, LogIndex, Offset, Term};

use super::active_file::ActiveFile;
use super::chained::{ChainedEntry, continuation};
use super::evidence::Evidence;
use super::newest_segment::NewestSegment;
use super::observer::OpenObserver;
use super::recovery::{OpenedSegment, SegmentScan, TornTail};
use super::replica_file::{read_replica, replica_path};
use super::segment_state::Segment;
use super::shared::{SegmentMap, SharedLog};
use super::snapshot::{finish_install, is_incoming};
use super::summary::{SUMMARY_FILE, SummaryFile};
use super::{LogConfig, LogReader, LogWriter};
use crate::checkpoint::{Checkpoint, CheckpointError, CheckpointStore};
use crate::compacted::manifest::{Manifest, has_files, manifest_path, remove_others};
use crate::compacted::view::CompactedView;
use crate::entry::Entry;
use crate::error::{OpenError, ReadError, WriteError};
use crate::file::{Storage, TEMPORARY};
use crate::identity::LogIdentity;
use crate::ids::IdFiles;
use crate::layout::Crc;
use crate::segment::{SegmentHeader, SegmentRoller, checkpoint_path, segment_base, segment_path};

/// An open log.
#[derive(Debug)]
pub struct OpenedLog {
    /// The writer of the log.
    pub writer: LogWriter,
    /// A reader of the log.
    pub reader: LogReader,
    /// The checkpoints of the log.
    pub checkpoints: CheckpointStore,
    /// What recovery found.
    pub recovery: Recovery,
}

/// What recovery found when it opened a log.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The identity of the log, from `replica.json`.
    pub identity: LogIdentity,
    /// Indices of the checkpoint files, ascending. Some of the files may be damaged.
    pub checkpoints: Vec<LogIndex>,
    /// The newest valid checkpoint.
    pub newest: Checkpoint,
    /// First index in the log; one more than the last index if the log is empty.
    pub first_index: LogIndex,
    /// Last index in the log.
    pub last_index: LogIndex,
    /// The first index of each term in `[first_index - 1, last_index]`.
    pub terms: Vec<(LogIndex, Term)>,
    /// Offset of the next record to be written.
    pub next_offset: Offset,
    /// Time of the last entry.
    pub last_time: HybridTime,
    /// Chain value of the last entry. Logs with equal values are equal.
    pub chain: u32,
    /// The torn write that was removed from the end of the log, if there was one.
    pub truncated: Option<TornTail>,
    /// Number of segments.
    pub segments: usize,
    /// Decides where the next segments begin.
    pub roller: SegmentRoller,
}

/// Opens a log. Everything in it is durable when this returns.
///
/// # Errors
/// There is no log, durable bytes are damaged, or the operating system reports an error. After an
/// error, only files with temporary names may have been removed.
pub fn open_log(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
) -> Result<OpenedLog, OpenError> {
    open_committed_log(storage, dir, config, LogIndex::ZERO, None)
}

/// As [`open_log`], but the log must hold all entries up to `committed`; one that ends earlier is
/// damaged.
///
/// # Errors
/// As [`open_log`].
pub fn open_committed_log(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
    committed: LogIndex,
    observer: Option<&mut dyn OpenObserver>,
) -> Result<OpenedLog, OpenError> {
    let known = OpenContext {
        committed,
        ..OpenContext::default()
    };
    open_with(storage, dir, config, known, observer)
}

/// What is known of a log before it is opened.
#[derive(Clone, Copy, Default)]
pub(crate) struct OpenContext<'a> {
    /// The log must hold all entries up to this one.
    pub(crate) committed: LogIndex,
    /// The term that the replica has saved.
    pub(crate) term: Option<Term>,
    /// The state shared with existing readers, which continue with the log that is opened.
    pub(crate) shared: Option<&'a Arc<SharedLog>>,
    /// The journal's copies of the entries of a replica.
    pub(crate) copies: Option<(LogIdentity, &'a [ChainedEntry])>,
    /// This process has just made the log from a retired one, whose blocks it must keep.
    pub(crate) is_recycled: bool,
}

/// Opens a log, with what is already known of it.
pub(crate) fn open_with(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
    known: OpenContext<'_>,
    observer: Option<&mut dyn OpenObserver>,
) -> Result<OpenedLog, OpenError> {
    let shared = known.shared;
    if let Some(shared) = shared {
        shared.pins.lock().cancel_removals();
    }
    let listing = Listing::read(storage, dir)?;
    let identity = read_replica(&**storage, dir)?;
    if shared.is_some_and(|shared| shared.identity != identity) {
        let why = "it names a different replica than when the log was last opened";
        return Err(OpenError::damaged(&replica_path(dir), 0, why));
    }
    let checkpoints = CheckpointStore::new(Arc::clone(storage), dir, identity);
    let indices = checkpoints
        .indices()
        .map_err(|error| error.into_open_error(dir))?;

    let (mut sealed, opened) = open_segments(&**storage, dir, &listing.bases, identity)?;
    let segment = NewestSegment {
        storage,
        dir,
        identity,
        opened,
        time_before: end_time(&sealed),
    };
    let newest = segment.own_checkpoint(&checkpoints, &indices);
    let mut scan = segment.read(listing.summary, newest.as_ref().zip(observer))?;

    // The directory may hold another replica than the caller expects, which must not get them.
    let copies = known.copies.filter(|(owner, _)| *owner == identity);
    let evidence = Evidence {
        committed: known.committed,
        term: known.term,
        copies: copies.map_or(&[], |(_, copies)| copies),
        checkpoints: &indices,
    };
    // Entries that only the journal has were acknowledged too, so they count towards the end.
    let (lost, end) = continuation(scan.segment.end, evidence.copies);
    evidence.check(&**storage, dir, &scan, &end)?;

    let mut torn = scan.torn().cloned();
    if scan.is_blank()
        && let Some(older) = sealed.pop_back()
    {
        scan = undo_roll(&**storage, dir, scan, older, end_time(&sealed), identity)?;
        torn = scan.torn().cloned().or(torn);
    }

    if known.is_recycled {
        assert!(scan.is_blank(), "no old frame continues a recycled log");
    } else {
        scan.make_durable(&**storage)?;
    }

    // A log that goes through the journal is not flushed, so its torn end is expected.
    let torn = torn.filter(|_| lost.is_empty());
    let crc = scan.crc;
    let state = SegmentMap::new(sealed, scan.segment);
    let newest = newest.map_or_else(
        || newest_checkpoint(&checkpoints, &indices, &state, dir),
        Ok,
    )?;
    let compacted = open_compacted(storage, dir, config, &state)?;
    let ids = IdFiles::open(storage, dir, identity.tag, end.next_offset)?;

    let shared = match shared {
        Some(shared) => {
            // After a snapshot, existing readers continue with the new files. The new generation
            // ends a compaction pass over the old ones.
            *shared.ids.write() = ids;
            shared.replace_state(state.sealed, state.active);
            let mut lock = shared.compaction.lock();
            *shared.compacted.write() = compacted;
            lock.generation += 1;
            lock.replacing = false;
            Arc::clone(shared)
        }
        None => SharedLog::new(storage, dir, identity, state, compacted, ids),
    };

    let mut writer = open_writer(&shared, config, crc);
    restore(&mut writer, &lost)?;
    assert_eq!(
        writer.active_file.durable.length, writer.active_file.end.position,
        "every entry of an opened log is durable"
    );

    let recovery = describe(&shared, writer.roller(), indices, newest, torn);
    let reader = LogReader::new(shared);
    Ok(OpenedLog {
        writer,
        reader,
        checkpoints,
        recovery,
    })
}

/// Appends the entries that a crash has taken from the log.
fn restore(writer: &mut LogWriter, lost: &[Entry]) -> Result<(), OpenError> {
    if lost.is_empty() {
        return Ok(());
    }
    let dir = writer.shared.dir.clone();
    // The journal drops its copies now, so the durable mark must cover them. The mark lags one
    // flush behind, which is why there are two writes.
    let written = writer.write(lost, true);
    let marked = written.and_then(|()| writer.write(&[], true));
    marked.map_err(|error| match error {
        WriteError::Temporary { path, source } => OpenError::Temporary { path, source },
        WriteError::Fatal { path, source } => OpenError::Io { path, source },
        WriteError::Invalid { why, .. } => OpenError::damaged(&dir, 0, why),
    })?;
    tracing::info!(dir = %dir.display(), entries = lost.len(), "restored entries from the journal");
    Ok(())
}

/// Opens the compacted prefix of the log, if it has one, and removes files of interrupted passes.
fn open_compacted(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
    segments: &SegmentMap,
) -> Result<Option<Arc<CompactedView>>, OpenError> {
    let manifest = Manifest::read(&**storage, dir)?;
    // The first pass writes its manifest before it removes a segment.
    let begins_later = manifest.is_none() && segments.log_start() > Offset::ZERO;
    if begins_later && (config.compacted || has_files(&**storage, dir)?) {
        let why = "the manifest of the compacted files is missing";
        return Err(OpenError::damaged(&manifest_path(dir), 0, why));
    }
    remove_others(&**storage, dir, manifest.as_ref())?;
    let Some(manifest) = manifest else {
        return Ok(None);
    };
    if manifest.end < segments.log_start() {
        let why = "segments between the compacted files and the log are missing";
        return Err(OpenError::damaged(&manifest_path(dir), 0, why));
    }
    let view = CompactedView::open(storage, dir, manifest, None);
    let view = view.map_err(|error| match error {
        ReadError::Io { path, source } => OpenError::io(&path, source),
        ReadError::Damaged {
            path,
            position,
            why,
        } => OpenError::damaged(&path, position, why),
        _ => OpenError::damaged(dir, 0, "the compacted files do not fit the log"),
    })?;
    Ok(Some(Arc::new(view)))
}

struct Listing {
    bases: Vec<LogIndex>,
    summary: Option<SummaryFile>,
}

impl Listing {
    /// Flushes the directory, because an earlier process may have renamed files and crashed before
    /// flushing their names. Then completes an interrupted installation of a snapshot, removes
    /// temporary and incomplete files, and lists the segments.
    fn read(storage: &Arc<dyn Storage>, dir: &Path) -> Result<Self, OpenError> {
        let io = |error| OpenError::io(dir, error);
        if !storage.exists(dir).map_err(io)? {
            return Err(OpenError::Absent { path: dir.into() });
        }
        storage.sync_dir(dir).map_err(io)?;
        finish_install(storage, dir)?;
        let entries = storage.list(dir).map_err(io)?;
        let mut summary = None;
        let unused = |name: &str| is_temporary(name) || is_incoming(name);
        for entry in entries.iter().filter(|entry| unused(&entry.name)) {
            let path = dir.join(&entry.name);
            if entry.name == SUMMARY_FILE {
                summary = SummaryFile::read(&**storage, dir);
            } else {
                tracing::info!(path = %path.display(), "removing a file of an interrupted operation");
            }
            storage
                .remove(&path)
                .map_err(|error| OpenError::io(&path, error))?;
        }
        let bases = entries
            .iter()
            .filter_map(|entry| segment_base(&entry.name))
            .collect();
        Ok(Self { bases, summary })
    }
}

fn is_temporary(name: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(_, ending)| ending == TEMPORARY)
}

/// Reads the footers of the sealed segments, and the header of the newest one.
fn open_segments(
    storage: &dyn Storage,
    dir: &Path,
    bases: &[LogIndex],
    identity: LogIdentity,
) -> Result<(VecDeque<Segment>, OpenedSegment), OpenError> {
    let Some((last, older)) = bases.split_last() else {
        return Err(OpenError::damaged(dir, 0, "the log has no segment"));
    };
    let mut sealed = VecDeque::new();
    for base in older {
        let segment = OpenedSegment::new(storage, dir, *base, identity)?.sealed(dir)?;
        check_follows(sealed.back(), &segment.header, dir)?;
        sealed.push_back(segment);
    }
    let opening = OpenedSegment::new(storage, dir, *last, identity)?;
    check_follows(sealed.back(), &opening.header, dir)?;
    Ok((sealed, opening))
}

/// The time of the last entry in these segments.
fn end_time(sealed: &VecDeque<Segment>) -> HybridTime {
    sealed
        .back()
        .map_or(HybridTime::new(0), |segment| segment.end.time)
}

/// Removes a newest segment without entries and scans the one before it instead. So the next entry
/// decides again where the new segment begins.
fn undo_roll(
    storage: &dyn Storage,
    dir: &Path,
    blank: SegmentScan,
    older: Segment,
    time: HybridTime,
    identity: LogIdentity,
) -> Result<SegmentScan, OpenError> {
    let base = older.header.base_index;
    let scan = OpenedSegment::new(storage, dir, base, identity)?.scan(dir, true, time, None)?;
    // Until now the blank segment has shown that all of this one is durable.
    scan.raise_marks()?;
    scan.clear_successor_mark()?;
    let path = &blank.segment.path;
    storage
        .remove(path)
        .map_err(|error| OpenError::io(path, error))?;
    storage
        .sync_dir(dir)
        .map_err(|error| OpenError::io(dir, error))?;
    Ok(scan)
}

/// Checks that a segment begins exactly where the previous one ends.
fn check_follows(
    before: Option<&Segment>,
    header: &SegmentHeader,
    dir: &Path,
) -> Result<(), OpenError> {
    let follows = before.is_none_or(|before| before.successor() == *header);
    if follows {
        return Ok(());
    }
    let why = "the segment does not continue the previous one";
    Err(OpenError::damaged(
        &segment_path(dir, header.base_index),
        0,
        why,
    ))
}

fn open_writer(shared: &Arc<SharedLog>, config: LogConfig, crc: Option<Crc>) -> LogWriter {
    let mut active_file = {
        let state = shared.state.read();
        let active = &state.active;
        let loaded = active.loaded.as_ref().expect("the active segment is open");
        let file = Arc::clone(&loaded.file);
        let limit = config.preallocation_limit();
        ActiveFile::new(file, &active.path, active.fingerprint, active.end, limit)
    };
    active_file.crc = crc;
    LogWriter::new(Arc::clone(shared), config, active_file)
}

/// The newest intact checkpoint that fits the log. It must be at or after the entry before the
/// first one in the log.
fn newest_checkpoint(
    store: &CheckpointStore,
    indices: &[LogIndex],
    state: &SegmentMap,
    dir: &Path,
) -> Result<Checkpoint, OpenError> {
    let before_first = state.first_index().prev();
    for index in indices
        .iter()
        .rev()
        .take_while(|index| **index >= before_first)
    {
        match store.load(*index) {
            Ok(checkpoint) if state.fits(&checkpoint) => return Ok(checkpoint),
            Ok(_) => {
                tracing::error!(%index, dir = %dir.display(), "checkpoint does not fit the log; trying an older one")
            }
            Err(CheckpointError::Damaged { path, why }) => {
                tracing::error!(path = %path.display(), why, "skipping a damaged checkpoint; trying an older one");
            }
            Err(error) => return Err(error.into_open_error(dir)),
        }
    }
    let why = "there is no valid checkpoint between the start and the end of the log";
    Err(OpenError::damaged(
        &checkpoint_path(dir, before_first),
        0,
        why,
    ))
}

fn describe(
    shared: &SharedLog,
    roller: SegmentRoller,
    checkpoints: Vec<LogIndex>,
    newest: Checkpoint,
    truncated: Option<TornTail>,
) -> Recovery {
    let state = shared.state.read();
    let first = state.first();
    let mut terms = vec![(first.header.base_index.prev(), first.header.term_before)];
    terms.extend(
        state
            .segments()
            .flat_map(|segment| segment.terms.iter().copied()),
    );
    let end = &state.active.end;
    Recovery {
        identity: shared.identity,
        checkpoints,
        first_index: state.first_index(),
        last_index: state.last_index(),
        terms,
        next_offset: end.next_offset,
        last_time: end.time.max(newest.last_time),
        newest,
        chain: end.chain,
        truncated,
        segments: state.sealed.len() + 1,
        roller,
    }
}
