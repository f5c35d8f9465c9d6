//! The fuzz target `spool`: a directory with any files is opened, read, written and opened again.
//!
//! The input is a list of parts, each with a byte for its kind, a u16 length, and that many bytes:
//!
//! | kind | the bytes are |
//! |---|---|
//! | 0, 1 | the file `state`, or its copy |
//! | 2, 3 | the body of that file, which gets the right checksum |
//! | 4 | the number of the file that the next parts go to; all ones is the file `rejected` |
//! | 5 | appended to that file |
//! | 6 | the fields of a frame and a value, which are appended with the right checksums |
//! | 7 | a u16 position in that file, and the bytes that replace those from there on |
#![expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a target reports a failure with a panic"
)]

mod memory_directory;

use std::path::Path;
use std::sync::Arc;

use quorate_protocol::RecordDraft;
use quorate_protocol::internal::FieldReader;

use crate::config::SpoolOptions;
use crate::spool::contents::{MessageFile, STATE_FILES, SpoolContents};
use crate::spool::directory::Directory;
use crate::spool::frame::{FrameAddress, FrameBody, FrameBuilder, FrameNumbers, NUMBER_LIMIT};
use crate::spool::fuzzing::memory_directory::{MemoryDirectory, MemoryFile};
use crate::spool::reader::{SpoolReader, oldest_waiting};
use crate::spool::rejected;
use crate::spool::state::{SpoolState, state_file};
use crate::spool::store::SpoolStore;

const PARTS_MAX: usize = 64;
const NEW_VALUE: &[u8] = b"accepted after opening";

/// Examines one directory.
///
/// # Panics
/// The input has found a bug.
pub fn spool(input: &[u8]) {
    let directory = Directory {
        files: Arc::new(directory_of(input)),
        path: Arc::from(Path::new("spool")),
    };
    let copies = rejected::read_rejected(directory.clone());
    copies.expect("memory can be read").for_each(drop);
    let Ok(contents) = SpoolContents::read(&directory) else {
        return;
    };
    let state = contents.state.map(|found| found.state);
    if let Some(state) = &state {
        assert_eq!(SpoolState::decode(&state.encode()).as_ref(), Ok(state));
    }
    let topic = state.map_or_else(|| "orders".to_owned(), |state| state.topic);
    let open = || {
        let store = SpoolStore::open(directory.clone(), &topic, SpoolOptions::default());
        store.expect("a directory that can be read can be opened")
    };

    let mut store = open();
    last_message(&store);
    let numbers = store.append(&bodies(NEW_VALUE, 1, None), 7);
    let numbers = numbers.expect("an open spool accepts a message");
    store.close().expect("memory can be written");

    // The input may have put the spool where no real one gets.
    if numbers.end >= NUMBER_LIMIT {
        return;
    }
    let store = open();
    assert_eq!(store.ledger.borrow().accepted, numbers.end);
    assert!(store.ledger.borrow().state.from <= numbers.start);
    let new = (numbers.start, Some(NEW_VALUE.to_vec()));
    assert_eq!(last_message(&store), Some(new));
}

/// Reads the status and all waiting messages. Returns the number and the value of the last one.
fn last_message(store: &SpoolStore) -> Option<(u64, Option<Vec<u8>>)> {
    let ledger = store.ledger.borrow().clone();
    let oldest = oldest_waiting(&store.directory, &ledger).expect("memory can be read");
    let status = ledger.status(oldest);
    assert!(status.waiting <= status.accepted);
    let mut reader = SpoolReader::new(store.directory.clone(), FrameAddress::default());
    let mut last = None;
    loop {
        let found = reader.peek(&ledger.files, ledger.state.from);
        found.expect("memory can be read");
        let Some(frame) = reader.take() else {
            return last;
        };
        // A batch with the right checksum may have a malformed record.
        drop(frame.for_each(|number, record| {
            last = Some((number, record.value.map(<[u8]>::to_vec)));
            Ok(())
        }));
    }
}

fn directory_of(input: &[u8]) -> MemoryDirectory {
    let directory = MemoryDirectory::default();
    let mut fields = FieldReader::new(input);
    let parts = std::iter::from_fn(|| {
        let (kind, len) = (fields.u8()?, fields.u16()?);
        Some((kind % 8, fields.bytes(usize::from(len).min(fields.len()))?))
    });
    let mut number = 0;
    for (kind, bytes) in parts.take(PARTS_MAX) {
        let state = || directory.file(STATE_FILES[usize::from(kind % 2)]);
        let file = || directory.file(&file_name(number));
        match kind {
            0 | 1 => *state().0.lock() = bytes.to_vec(),
            2 | 3 => *state().0.lock() = state_file(bytes),
            4 => number = FieldReader::new(bytes).u64().unwrap_or(number),
            5 => file().0.lock().extend_from_slice(bytes),
            6 => _ = append_frame(&file(), number, bytes),
            _ => _ = overwrite(&file(), bytes),
        }
    }
    directory
}

fn file_name(number: u64) -> String {
    match number {
        rejected::FILE => rejected::NAME.to_owned(),
        first => MessageFile { first, len: 0 }.name(),
    }
}

/// `None` if the part is too short.
fn append_frame(file: &MemoryFile, number: u64, part: &[u8]) -> Option<()> {
    let mut fields = FieldReader::new(part);
    let numbers = FrameNumbers {
        first: fields.u64()?,
        flushed: fields.u64()?,
        accepted_us: fields.u64()?,
    };
    let (partition, count) = (fields.u32()?, fields.u8()? % 4 + 1);
    let value = fields.bytes(fields.len())?;
    let mut content = file.0.lock();
    for body in bodies(value, count, Some(partition)) {
        let at = FrameAddress {
            file: number,
            position: content.len() as u64,
        };
        body.encode(numbers, at, &mut content);
    }
    Some(())
}

/// `None` if the part is too short, or reaches beyond the file.
fn overwrite(file: &MemoryFile, part: &[u8]) -> Option<()> {
    let (position, new) = part.split_first_chunk()?;
    let position = usize::from(u16::from_le_bytes(*position));
    let mut content = file.0.lock();
    let old = content.get_mut(position..position + new.len())?;
    old.copy_from_slice(new);
    Some(())
}

fn bodies(value: &[u8], count: u8, partition: Option<u32>) -> Vec<FrameBody> {
    let record = RecordDraft {
        key: None,
        value: Some(value),
        headers: &[("reason", Some(b"none"))],
        timestamp_us: 7,
        id: None,
    };
    let mut builder = FrameBuilder::default();
    for _ in 0..count {
        let pushed = builder.push_record(&record, partition, 0);
        pushed.expect("a part is shorter than a batch");
    }
    builder.finish()
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_corpus_of_spools_passes() {
        quorate_tests::replay_corpus("spool", super::spool);
    }
}
