//! Reading a damaged log without changing it: damage costs the entries that it touches, and is
//! reported.

use std::path::Path;
use std::sync::Arc;

use quorate_protocol::LogIndex;
use quorate_storage::{
    DataDirError, DiskStorage, Entry, Salvaged, SalvagedDir, SimulatedStorage, Storage,
};

use crate::fixture::*;

const SEGMENT: u64 = 5_000;

/// The entries of a log, and all damage that is reported for it.
pub fn salvaged(storage: &Arc<dyn Storage>, dir: &Path) -> (Vec<Entry>, Vec<String>) {
    let data = SalvagedDir::open(storage, Path::new("")).unwrap();
    let log = data.log(dir, IDENTITY.group, IDENTITY.tag).unwrap();
    let (mut entries, mut damage) = (Vec::new(), Vec::new());
    for found in log.entries(LogIndex::ZERO) {
        match found {
            Salvaged::Entry(entry) => entries.push(entry),
            Salvaged::Damage { why, .. } => damage.push(why),
        }
    }
    damage.extend(log.journal_damage().map(str::to_owned));
    (entries, damage)
}

/// A closed log of several segments, with their base indices.
fn closed_log() -> (
    Arc<SimulatedStorage>,
    Arc<dyn Storage>,
    Vec<Entry>,
    Vec<u64>,
) {
    let (memory, storage) = memory();
    let mut log = create(&storage, SEGMENT);
    let written = entries(12, 100);
    log.writer.write(&written, true).unwrap();
    let segments = log.reader.segments();
    let bases: Vec<_> = segments.iter().map(|one| one.base_index.get()).collect();
    assert!(bases.len() >= 3, "{bases:?}");
    log.writer.close().unwrap();
    (memory, storage, written, bases)
}

#[test]
fn flipped_byte_costs_at_most_its_entry_and_is_reported() {
    let (memory, storage, written, bases) = closed_log();
    let mut losses = 0;
    for base in bases {
        let bytes = memory.contents(&segment(base)).unwrap();
        let places = (0..64).chain(512..540).chain(4096..bytes.len().min(5_200));
        for at in places.step_by(3) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x20;
            memory.plant(&segment(base), &flipped);
            let (found, damage) = salvaged(&storage, &dir());
            let mut expected = written.clone();
            expected.retain(|entry| found.iter().any(|one| one.index == entry.index));
            assert!(same(&found, &expected), "{base}, byte {at}");
            assert_eq!(
                found.len() + damage.len(),
                written.len(),
                "{base}, byte {at}"
            );
            assert!(damage.len() <= 1, "{base}, byte {at}: {damage:?}");
            losses += damage.len();
        }
        memory.plant(&segment(base), &bytes);
    }
    assert!(losses > 12 * 30);
}

#[test]
fn missing_or_zeroed_segment_costs_only_its_entries() {
    for number in 1..closed_log().3.len() {
        for is_removed in [true, false] {
            let (memory, storage, mut written, bases) = closed_log();
            let lost = bases[number]..bases.get(number + 1).copied().unwrap_or(u64::MAX);
            if is_removed {
                storage.remove(&segment(lost.start)).unwrap();
            } else {
                memory.plant(&segment(lost.start), &[0; 5_000]);
            }
            let (found, damage) = salvaged(&storage, &dir());
            written.retain(|entry| !lost.contains(&entry.index.get()));
            assert!(same(&found, &written), "{lost:?}");
            assert_eq!(damage.len(), 1, "{lost:?}: {damage:?}");
        }
    }
}

#[test]
fn directory_in_use_is_refused_and_gets_no_lock_file() {
    let root = tempfile::tempdir().unwrap();
    let storage: Arc<dyn Storage> = Arc::new(DiskStorage::new());
    let open = || SalvagedDir::open(&storage, root.path());
    assert!(matches!(open(), Err(DataDirError::Absent { .. })));
    storage.create_dir(&root.path().join("g")).unwrap();
    drop(open().unwrap());
    let lock = root.path().join("lock");
    assert!(!lock.exists());
    let held = storage.lock(&lock).unwrap();
    assert!(matches!(open(), Err(DataDirError::Locked { .. })));
    drop(held);
    let _reading = open().unwrap();
    assert!(storage.lock(&lock).is_err());
}
