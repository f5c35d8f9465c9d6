//! Fuzzes the recovery of a log with changed files: opening it returns a log or an error.
//!
//! The input is a list of changes to the golden files of disk version 1, with eight bytes per
//! change. If the log opens, an entry is appended, and a second opening must find exactly that log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    ByteSize, ControlRecord, HybridTime, LogIndex, Offset, Stamp, control_batch,
};
use quorate_storage::{
    Entry, EntryKind, LogConfig, LogReader, OpenedLog, ReadMode, SimulatedStorage, Storage,
    log_identity, open_log,
};

use super::{changes, checksums};

const DIR: &str = "g/7-0000000000000009";
pub(crate) const CONFIG: LogConfig = LogConfig {
    segment_bytes: ByteSize::new(8000),
    segment_age: Duration::ZERO,
    compacted: false,
};

macro_rules! kept {
    ($name:literal) => {
        include_bytes!(concat!("../../../storage/tests/golden/v1/", $name)).as_slice()
    };
}

/// The files of the log. The last three exist only if a change creates them.
const FILES: [(&str, &[u8]); 8] = [
    (
        "00000000000000000002.seg",
        kept!("log/00000000000000000002.seg"),
    ),
    (
        "00000000000000000008.seg",
        kept!("log/00000000000000000008.seg"),
    ),
    (
        "00000000000000000001.ckpt",
        kept!("log/00000000000000000001.ckpt"),
    ),
    (
        "00000000000000000002.idx",
        kept!("log/00000000000000000002.idx"),
    ),
    ("replica.json", kept!("log/replica.json")),
    (
        "00000000000000000007.ckpt",
        kept!("log/00000000000000000001.ckpt"),
    ),
    ("swap", kept!("swap")),
    ("unflushed", &[7; 16]),
];
const PRESENT: usize = 5;

/// Each bit of the first byte selects whether the checksums of a file are corrected.
pub(crate) fn run(input: &[u8]) {
    let Some((repaired, changes)) = input.split_first() else {
        return;
    };
    let mut files = changes::apply(&FILES.map(|(_, bytes)| bytes), PRESENT, changes);
    let memory = Arc::new(SimulatedStorage::inline());
    let storage: Arc<dyn Storage> = Arc::clone(&memory) as Arc<dyn Storage>;
    for dir in ["g", DIR] {
        storage.create_dir(Path::new(dir)).expect("an empty volume");
    }
    for (at, (file, (name, _))) in files.iter_mut().zip(FILES).enumerate() {
        let Some(bytes) = file else { continue };
        if repaired >> at & 1 == 1 {
            checksums::log_file(name, bytes);
        }
        memory.plant(&Path::new(DIR).join(name), bytes);
    }
    examine(&storage);
}

fn open(storage: &Arc<dyn Storage>) -> Option<OpenedLog> {
    open_log(storage, &PathBuf::from(DIR), CONFIG).ok()
}

fn examine(storage: &Arc<dyn Storage>) {
    drop(log_identity(storage, Path::new(DIR)));
    let Some(mut opened) = open(storage) else {
        return;
    };
    read(&opened.reader);
    let entry = next(&opened);
    let written = entry.as_ref().map(|entry| {
        let written = opened.writer.write(std::slice::from_ref(entry), true);
        written.expect("an open log accepts entries");
        entry.index
    });
    let last = written.unwrap_or(opened.recovery.last_index);
    drop(opened);
    let again = open(storage).expect("a log that was opened can be opened again");
    assert_eq!(again.recovery.last_index, last);
    assert_eq!(again.recovery.truncated, None);
}

/// Reads the log. Opening does not verify sealed segments completely, so reading may still report
/// damage.
pub(crate) fn read(reader: &LogReader) {
    let first = reader.first_index();
    let last = reader.last_index();
    drop(reader.entries(first, last.next(), usize::MAX));
    let start = reader.log_start();
    let end = reader.log_end();
    drop(reader.read(start, end, usize::MAX, ReadMode::Blocking));
    drop(reader.offset_at_time(1_020));
}

/// A blank entry after the last one, unless the last index is the largest possible.
pub(crate) fn next(opened: &OpenedLog) -> Option<Entry> {
    let found = &opened.recovery;
    let (_, term) = *found.terms.last()?;
    let index = found.last_index.get().checked_add(1)?;
    let stamp = Stamp {
        base_offset: Offset::new(found.next_offset.get()),
        term,
        append_time: HybridTime::new(found.last_time.get()),
        group: found.identity.group,
    };
    Some(Entry {
        index: LogIndex::new(index),
        kind: EntryKind::Blank,
        batch: control_batch(&ControlRecord::Blank, stamp).ok()?,
    })
}
