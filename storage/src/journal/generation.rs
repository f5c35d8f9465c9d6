//! One generation of the journal: a log in a directory of its own, removed or reused as a whole.
//!
//! Its group is 2^32 - 1, its tag the id of the journal, and its replica the number of the
//! generation. So torn writes, damage and failed write-backs are handled as in any log.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{
    BatchIdentity, ByteSize, GroupId, GroupTag, HybridTime, LogIndex, Offset, ReplicaId, Stamp,
    Term,
};

use super::record::{JournalWrite, decode};
use crate::checkpoint::Checkpoint;
use crate::entry::{Entry, EntryKind};
use crate::error::{CreateError, OpenError, ReadError, WriteError};
use crate::file::{Access, Fault, Storage, create_dir_durably};
use crate::identity::LogIdentity;
use crate::layout::in_memory;
use crate::log::{ChainedEntry, LogConfig, LogWriter, RetiredLog, create_log, open_log};
use crate::segment::{DurableMark, PAGE, SegmentHeader, segment_base, segment_path};

/// No Raft group has this number.
pub(crate) const GROUP: GroupId = GroupId::new(u32::MAX);
/// The index of the checkpoint with which a generation in a new file begins.
const START: LogIndex = LogIndex::new(1);
/// The format needs a term, but the journal has no elections.
const TERM: Term = Term::new(1);
/// A generation must stay one file: `Generation::bytes` counts only the active segment.
pub(super) const BYTES_MAX: u64 = 256 << 20;
const CONFIG: LogConfig = LogConfig {
    segment_bytes: ByteSize::new(BYTES_MAX),
    segment_age: Duration::ZERO,
    compacted: false,
};
/// Bytes read at a time.
const READ_BYTES: u64 = 4 << 20;

/// Names one generation of one journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct GenerationId {
    pub(super) journal: u64,
    pub(super) number: u64,
}

impl GenerationId {
    fn dir(self, root: &Path) -> PathBuf {
        root.join(self.number.to_string())
    }

    const fn identity(self) -> LogIdentity {
        LogIdentity {
            group: GROUP,
            tag: GroupTag::new(self.journal),
            replica: ReplicaId::new(self.number),
        }
    }
}

/// The generation that is being written.
#[derive(Debug)]
pub(super) struct Generation {
    writer: LogWriter,
}

impl Generation {
    /// Creates an empty generation, if possible from `spare`. What an interrupted attempt has left
    /// is removed first.
    pub(super) fn create(
        storage: &Arc<dyn Storage>,
        root: &Path,
        id: GenerationId,
        spare: Option<RetiredLog>,
    ) -> Result<Self, WriteError> {
        let dir = id.dir(root);
        // No record names this generation yet, and the next attempt writes new files.
        remove(&**storage, &dir).map_err(
            |(Fault::Temporary { path, source } | Fault::Fatal { path, source })| {
                Fault::Temporary { path, source }
            },
        )?;
        create_dir_durably(&**storage, root)?;

        let first = Checkpoint {
            index: START,
            term: TERM,
            membership: Bytes::new(),
            next_offset: Offset::ZERO,
            last_time: HybridTime::default(),
            log_start: Offset::ZERO,
            chain: 0,
            state: Bytes::new(),
        };
        if let Some(spare) = spare
            && let Some(writer) = spare.recycle(storage, &dir, id.identity(), first.clone())?
        {
            return Ok(Self { writer });
        }

        create_log(storage, &dir, id.identity(), &first).map_err(|error| match error {
            CreateError::Temporary { path, source } => Fault::Temporary { path, source },
            other => Fault::fatal(&dir, io::Error::other(other)),
        })?;
        let opened = open_log(storage, &dir, CONFIG).map_err(|error| error.into_temporary(&dir))?;
        let writer = opened.writer;
        Ok(Self { writer })
    }

    /// Length of the file.
    pub(super) const fn bytes(&self) -> u64 {
        self.writer.active_file.end.position
    }

    /// Appends the copies with one write and one flush.
    pub(super) fn append(&mut self, write: JournalWrite) -> Result<(), WriteError> {
        let end = self.writer.active_file.end;
        let mut index = end.last_index();
        let mut base_offset = end.next_offset;
        let mut entries = Vec::with_capacity(write.batches.len());
        for builder in write.batches {
            let batch = builder.finish(BatchIdentity::default()).stamp(Stamp {
                base_offset,
                term: TERM,
                append_time: HybridTime::default(),
                group: GROUP,
            });
            index = index.next();
            base_offset = batch.next_offset();
            let kind = EntryKind::Data;
            entries.push(Entry { index, kind, batch });
        }
        self.writer.write(&entries, true)?;
        // The journal is read only after a restart.
        self.writer.release_cache();
        Ok(())
    }

    /// Lets the durable mark cover the last append. Once the next generation takes appends, this
    /// one is no longer the latest, and damage in it must not pass for a torn write.
    pub(super) fn end(mut self) -> Result<RetiredLog, WriteError> {
        self.writer.write(&[], true)?;
        Ok(RetiredLog::new(self.writer)?)
    }
}

/// The generations after `last` that were flushed more than once, ascending. A generation takes its
/// second append only after the state log names it durably, so the state log has lost that record.
/// Writes nothing: opening a generation would raise its mark.
pub(crate) fn used_after(storage: &dyn Storage, root: &Path, last: u64) -> io::Result<Vec<u64>> {
    let mut used = Vec::new();
    if !storage.exists(root)? {
        return Ok(used);
    }
    for entry in storage.list(root)? {
        let Some(number) = entry
            .name
            .parse::<u64>()
            .ok()
            .filter(|number| *number > last)
        else {
            continue;
        };
        if entry.is_dir && has_marked_entries(storage, &root.join(entry.name))? {
            used.push(number);
        }
    }
    used.sort_unstable();
    Ok(used)
}

fn has_marked_entries(storage: &dyn Storage, dir: &Path) -> io::Result<bool> {
    let files = storage.list(dir)?;
    let Some(base) = files.iter().find_map(|file| segment_base(&file.name)) else {
        return Ok(false);
    };

    let mut page = vec![0; in_memory(PAGE)];
    let file = storage.open(&segment_path(dir, base), Access::Read)?;
    file.read_at(&mut page, 0)?;

    let header = SegmentHeader::decode(&page).ok();
    let mark = header.and_then(|header| DurableMark::newest(&page, header.fingerprint()));
    Ok(mark.is_some_and(|mark| mark.last_index >= base))
}

/// Passes all copies in a generation to `found`, the oldest first.
pub(super) fn read(
    storage: &Arc<dyn Storage>,
    root: &Path,
    id: GenerationId,
    mut found: impl FnMut(ReplicaId, ChainedEntry),
) -> Result<(), OpenError> {
    let dir = id.dir(root);
    let opened = open_log(storage, &dir, CONFIG)?;
    if opened.recovery.identity != id.identity() {
        let why = "it belongs to another data directory";
        return Err(OpenError::damaged(&dir, 0, why));
    }
    let unknown = || OpenError::damaged(&dir, 0, "it has a record that cannot be read");
    let mut next = opened.recovery.first_index;
    let end = opened.recovery.last_index.next();
    let bytes_max = in_memory(storage.threshold("journal read", 64, READ_BYTES));
    while next < end {
        let entries = opened.reader.entries(next, end, bytes_max);
        let entries = entries.map_err(|error| match error {
            ReadError::Io { path, source } => OpenError::io(&path, source),
            _ => unknown(),
        })?;
        next = entries.last().ok_or_else(unknown)?.index.next();
        for entry in entries {
            for (replica, copy) in decode(&entry.batch).ok_or_else(unknown)? {
                found(replica, copy);
            }
        }
    }
    Ok(())
}

/// Removes the generations that have ended, and one that was begun but never named. Needs no flush:
/// none of them is read.
pub(super) fn remove_except(
    storage: &dyn Storage,
    root: &Path,
    kept: RangeInclusive<u64>,
) -> Result<(), Fault> {
    let failed = |error| Fault::of(root, error);
    if !storage.exists(root).map_err(failed)? {
        return Ok(());
    }
    for entry in storage.list(root).map_err(failed)? {
        if entry
            .name
            .parse()
            .is_ok_and(|number| !kept.contains(&number))
        {
            remove(storage, &root.join(entry.name))?;
        }
    }
    Ok(())
}

fn remove(storage: &dyn Storage, dir: &Path) -> Result<(), Fault> {
    let failed = |error| Fault::of(dir, error);
    if !storage.exists(dir).map_err(failed)? {
        return Ok(());
    }
    for entry in storage.list(dir).map_err(failed)? {
        storage.remove(&dir.join(entry.name)).map_err(failed)?;
    }
    storage.remove_dir(dir).map_err(failed)
}
