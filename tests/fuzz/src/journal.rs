//! Fuzzes the start after a power cut, when acknowledged entries of a log are only in the journal.
//!
//! The input has a byte that selects the checksums to correct, four bytes that change the records
//! in the state log, and a list of changes to the files. If the journal and the log open, an entry
//! is appended through the journal, and must be there after another power cut.

use std::cell::Cell;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, GroupId, GroupTag, HybridTime, LogIndex, Offset, RecordDraft,
    ReplicaId, Stamp, Term,
};
use quorate_storage::{
    Checkpoint, Crash, Entry, EntryKind, HardState, Journal, JournalWrite, LogIdentity, OpenError,
    OpenedLog, SimulatedStorage, Storage, WriteError, create_log,
};

use super::{changes, checksums, log};

const ROOT: &str = "journal";
const LOG: &str = "log";
const DIRECTORIES: [&str; 4] = [ROOT, "journal/1", "journal/2", LOG];
const IDENTITY: LogIdentity = LogIdentity {
    group: GroupId::new(7),
    tag: GroupTag::new(9),
    replica: ReplicaId::new(3),
};
const FIRST: u64 = 2;
const LAST: u64 = 7;

/// A journal and its one log.
struct Shard {
    journal: Journal,
    log: OpenedLog,
}

impl Shard {
    fn open(
        storage: &Arc<dyn Storage>,
        record: Option<HardState>,
        replica: Option<HardState>,
    ) -> Result<Self, OpenError> {
        let journal = Journal::open(storage, Path::new(ROOT), record, 77)?;
        let log = journal.open_log(Path::new(LOG), IDENTITY, log::CONFIG, replica, None)?;
        Ok(Self { journal, log })
    }

    /// Begins a generation, and returns the journal's record. Unless the log is `flushed`, the
    /// older generations stay.
    fn rotate(&mut self, flushed: bool) -> Option<HardState> {
        let record = Cell::new(None);
        let save = |new| {
            record.set(Some(new));
            Ok(())
        };
        let rotated = self.journal.rotate(true, &save, || {
            if flushed {
                return self.log.writer.write(&[], true);
            }
            Err(WriteError::Temporary {
                path: LOG.into(),
                source: std::io::ErrorKind::StorageFull.into(),
            })
        });
        assert_eq!(rotated.is_ok(), flushed, "{rotated:?}");
        record.get()
    }

    fn append(&mut self, entry: &Entry) {
        let entries = std::slice::from_ref(entry);
        let mut write = JournalWrite::default();
        if Journal::stage(&mut write, &mut self.log.writer, entries) {
            let appended = self.journal.append(write).expect("the volume works");
            assert!(appended.is_some());
        } else {
            let written = self.log.writer.write(entries, true);
            written.expect("an open log accepts entries");
        }
    }
}

/// A file after the power cut, and where it has batches of the log.
struct OriginalFile {
    path: PathBuf,
    bytes: Vec<u8>,
    batches: Vec<Range<usize>>,
}

/// The journal's record and all files, after a power cut during a rotation.
static ORIGINAL: LazyLock<(HardState, Vec<OriginalFile>)> = LazyLock::new(|| {
    let (memory, storage) = volume();
    let first = Checkpoint {
        index: LogIndex::new(FIRST - 1),
        term: Term::new(1),
        membership: Bytes::new(),
        next_offset: Offset::ZERO,
        last_time: HybridTime::default(),
        log_start: Offset::ZERO,
        chain: 0,
        state: Bytes::new(),
    };
    create_log(&storage, Path::new(LOG), IDENTITY, &first).expect("an empty volume");
    let mut shard = Shard::open(&storage, None, None).expect("a new log");
    let entries: Vec<_> = (FIRST..=LAST).map(entry).collect();
    let mut record = None;
    for (generation, entries) in entries.chunks(3).enumerate() {
        record = shard.rotate(generation == 0);
        entries.iter().for_each(|entry| shard.append(entry));
    }
    memory.crash(Crash::Synced);
    let mut files = Vec::new();
    for dir in DIRECTORIES.map(Path::new) {
        for listed in storage.list(dir).expect("a directory") {
            let path = dir.join(listed.name);
            let bytes = memory.contents(&path).filter(|_| !listed.is_dir);
            files.extend(bytes.map(|bytes| original_file(path, bytes, &entries)));
        }
    }
    (record.expect("a rotation saves a record"), files)
});

fn original_file(path: PathBuf, bytes: Vec<u8>, entries: &[Entry]) -> OriginalFile {
    let position = |entry: &Entry| {
        let batch = entry.batch.bytes();
        let at = bytes
            .windows(batch.len())
            .position(|part| part == &batch[..])?;
        Some(at..at + batch.len())
    };
    let batches = entries.iter().filter_map(position).collect();
    OriginalFile {
        path,
        bytes,
        batches,
    }
}

fn volume() -> (Arc<SimulatedStorage>, Arc<dyn Storage>) {
    let memory = Arc::new(SimulatedStorage::inline());
    (Arc::clone(&memory), memory)
}

fn entry(index: u64) -> Entry {
    let mut builder = BatchBuilder::new(256);
    let record = RecordDraft {
        key: None,
        value: Some(b"acknowledged"),
        headers: &[],
        timestamp_us: index,
        id: None,
    };
    builder.push(&record).expect("a small record");
    let batch = builder.finish(BatchIdentity::default()).stamp(Stamp {
        base_offset: Offset::new(index - FIRST),
        term: Term::new(index / 2),
        append_time: HybridTime::from_parts(index, 0),
        group: IDENTITY.group,
    });
    Entry {
        index: LogIndex::new(index),
        kind: EntryKind::Data,
        batch,
    }
}

/// A volume with the changed files. `repaired` selects the checksums that are corrected: bit 0
/// those of the batches in the journal's copies, and bit 1 all others.
fn changed_volume(repaired: u8, changes: &[u8]) -> (Arc<SimulatedStorage>, Arc<dyn Storage>) {
    let (_, originals) = &*ORIGINAL;
    let contents: Vec<_> = originals.iter().map(|file| &file.bytes[..]).collect();
    let changed = changes::apply(&contents, contents.len(), changes);
    let (memory, storage) = volume();
    for dir in DIRECTORIES.map(Path::new) {
        storage.create_dir(dir).expect("an empty volume");
    }
    for (original, bytes) in originals.iter().zip(changed) {
        let Some(mut bytes) = bytes else { continue };
        for batch in original.batches.iter().filter(|_| repaired & 1 != 0) {
            bytes.get_mut(batch.clone()).map(checksums::record_batch);
        }
        if repaired & 2 != 0 {
            checksums::log_file(&original.path.to_string_lossy(), &mut bytes);
        }
        memory.plant(&original.path, &bytes);
    }
    for dir in ["."].into_iter().chain(DIRECTORIES) {
        storage.sync_dir(Path::new(dir)).expect("a directory");
    }
    (memory, storage)
}

pub(crate) fn run(input: &[u8]) {
    let Some((&[repaired, first, last, term, commit], changes)) = input.split_first_chunk() else {
        return;
    };
    let (saved, _) = *ORIGINAL;
    let record = HardState {
        term: Term::new(saved.term.get() ^ u64::from(last % 4)),
        commit: LogIndex::new(saved.commit.get() ^ u64::from(first % 4)),
        ..saved
    };
    let replica = (term > 0).then(|| HardState {
        term: Term::new(u64::from(term % 8)),
        vote: IDENTITY.replica,
        commit: LogIndex::new(u64::from(commit % 16)),
    });
    let (memory, storage) = changed_volume(repaired, changes);
    let opened = Shard::open(&storage, Some(record), replica);
    if changes.is_empty() && record == saved && replica.is_none() {
        let shard = opened.as_ref().expect("unchanged files can be opened");
        assert_eq!(shard.log.recovery.last_index.get(), LAST);
    }
    // A broker does not use a log that is another replica's.
    let opened = opened.ok();
    let Some(mut shard) = opened.filter(|shard| shard.log.recovery.identity == IDENTITY) else {
        return;
    };
    log::read(&shard.log.reader);
    let Some(entry) = log::next(&shard.log) else {
        return;
    };
    let record = shard.rotate(true);
    shard.append(&entry);
    memory.crash(Crash::Synced);
    let again = Shard::open(&storage, record, replica).expect("it can be opened again");
    assert_eq!(again.log.recovery.last_index, entry.index);
    let found = again
        .log
        .reader
        .entries(entry.index, entry.index.next(), usize::MAX);
    let found = found.expect("the new entry can be read");
    assert_eq!(found[0].batch.bytes(), entry.batch.bytes());
}
