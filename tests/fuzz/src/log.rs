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

use super::checksums;

const DIR: &str = "g/7-0000000000000009";
const CONFIG: LogConfig = LogConfig {
    segment_bytes: ByteSize::new(8000),
    segment_age: Duration::ZERO,
    compacted: false,
};
const CHANGES_MAX: usize = 64;
/// The maximum size to which changes extend a file.
const FILE_BYTES_MAX: usize = 64 << 10;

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
    let mut files: Vec<_> = FILES
        .iter()
        .enumerate()
        .map(|(at, (_, bytes))| (at < PRESENT).then(|| bytes.to_vec()))
        .collect();
    for step in changes.chunks_exact(8).take(CHANGES_MAX) {
        change(&mut files, step);
    }
    let memory = Arc::new(SimulatedStorage::inline());
    let storage: Arc<dyn Storage> = Arc::clone(&memory) as Arc<dyn Storage>;
    for dir in ["g", DIR] {
        storage.create_dir(Path::new(dir)).expect("an empty volume");
    }
    for (at, (file, (name, _))) in files.iter_mut().zip(FILES).enumerate() {
        let Some(bytes) = file else { continue };
        if repaired >> at & 1 == 1 {
            repair(name, bytes);
        }
        memory.plant(&Path::new(DIR).join(name), bytes);
    }
    examine(&storage);
}

/// Applies one change: file, operation, position (u16), value (u32).
fn change(files: &mut [Option<Vec<u8>>], step: &[u8]) {
    let &[file, what, low, high, ref value @ ..] = step else {
        return;
    };
    let at = usize::from(u16::from_le_bytes([low, high]));
    let number = usize::from(file) % files.len();
    let file = &mut files[number];
    let bytes = file.get_or_insert_with(|| FILES[number].1.to_vec());
    let amount = usize::from(u16::from_le_bytes([value[0], value[1]]));
    match what % 8 {
        0 => put(bytes, at, &value[..1]),
        1 => put(bytes, at, &value[..2]),
        2 => put(bytes, at, value),
        3 => put(bytes, at, &[value, &[0; 4]].concat()),
        4 => bytes.truncate(at),
        5 => bytes.resize((bytes.len() + amount).min(FILE_BYTES_MAX), value[2]),
        6 => {
            let copied = bytes.get(amount..amount + 512).map(<[u8]>::to_vec);
            put(bytes, at, &copied.unwrap_or_default());
        }
        _ => *file = None,
    }
}

fn put(bytes: &mut [u8], at: usize, new: &[u8]) {
    if let Some(old) = bytes.get_mut(at..at + new.len()) {
        old.copy_from_slice(new);
    }
}

fn repair(name: &str, bytes: &mut [u8]) {
    if name.ends_with(".seg") {
        checksums::segment(bytes);
    } else if name != "replica.json" && name != "unflushed" {
        checksums::whole_file(bytes);
    }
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
fn read(reader: &LogReader) {
    let first = reader.first_index();
    let last = reader.last_index();
    drop(reader.entries(first, last.next(), usize::MAX));
    let start = reader.log_start();
    let end = reader.log_end();
    drop(reader.read(start, end, usize::MAX, ReadMode::Blocking));
    drop(reader.offset_at_time(1_020));
}

/// A blank entry after the last one, unless the last index is the largest possible.
fn next(opened: &OpenedLog) -> Option<Entry> {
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
