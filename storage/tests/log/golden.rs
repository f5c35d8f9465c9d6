//! Files written by earlier versions, kept forever: every later version must be able to read them.

use std::path::{Path, PathBuf};

use quorate_protocol::{LogIndex, ReplicaId, Term};
use quorate_storage::{DataDir, DiskStorage, HardState, StateLog, Storage};
use std::sync::Arc;

use crate::fixture::*;

const SEGMENT: u64 = 8_000;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v1")
}

fn golden_state() -> HardState {
    HardState {
        term: Term::new(3),
        vote: ReplicaId::new(3),
        commit: LogIndex::new(5),
    }
}

fn golden_entries() -> Vec<quorate_storage::Entry> {
    let mut place = Place::start();
    (0..8)
        .map(|n| {
            if n == 5 {
                place.term = 3;
            }
            if n % 5 == 0 {
                place.blank()
            } else {
                place.data(2, 300)
            }
        })
        .collect()
}

/// Copies the golden files to a simulated volume.
fn load() -> (Arc<quorate_storage::SimulatedStorage>, Arc<dyn Storage>) {
    let (memory, storage) = memory();
    for directory in ["g", DIR, "state"] {
        storage.create_dir(Path::new(directory)).unwrap();
    }
    let disk = DiskStorage::new();
    for directory in ["log", "state", "."] {
        for file in disk.list(&golden().join(directory)).unwrap() {
            if !file.is_dir {
                let bytes = std::fs::read(golden().join(directory).join(&file.name)).unwrap();
                let to = if directory == "log" { DIR } else { directory };
                memory.plant(&Path::new(to).join(&file.name), &bytes);
            }
        }
    }
    (memory, storage)
}

#[test]
fn files_of_version_1_can_be_read() {
    let (_, storage) = load();
    let opened = open(&storage, SEGMENT);
    assert!(same(&all_entries(&opened.reader), &golden_entries()));
    assert_eq!(opened.recovery.identity, IDENTITY);
    assert_eq!(
        opened.recovery.newest.membership,
        initial_checkpoint().membership
    );
    assert_eq!(
        opened.recovery.terms,
        [(index(1), Term::new(1)), (index(7), Term::new(3))]
    );
    assert_eq!(opened.reader.segments().len(), 2);
    let (_, states) = StateLog::open(&storage, &PathBuf::from("state/0.log").into()).unwrap();
    assert_eq!(states[&ReplicaId::new(3)], golden_state());
    let broker = quorate_protocol::BrokerId::new(4);
    let opened = DataDir::open(&storage, Path::new("."), (broker, "blue"), 9).unwrap();
    assert_eq!(opened.identity().storage_id, 0xabcd);
    let current = opened.identity().starts.current();
    assert_eq!((current.number, current.id), (2, 9));
}

#[test]
fn files_are_written_as_in_version_1() {
    let (kept, _) = load();
    let (fresh, storage) = memory();
    let mut opened = create(&storage, SEGMENT);
    opened.writer.write(&golden_entries(), true).unwrap();
    opened.writer.close().unwrap();
    for name in names(&storage) {
        let path = dir().join(&name);
        // Version 2 adds the successor mark of a sealed segment, in a sector that was zero before.
        let newer = std::fs::read(golden().join("../v2/log").join(&name));
        let kept = newer.ok().or_else(|| kept.contents(&path));
        assert_eq!(kept, fresh.contents(&path), "{name}");
    }
}

#[test]
fn state_log_of_version_2_is_read_and_written_unchanged() {
    let path = Path::new("state/0.log");
    let kept = golden().join("../v2/state/0.log");
    let (old, storage) = memory();
    storage.create_dir(Path::new("state")).unwrap();
    old.plant(path, &std::fs::read(&kept).unwrap());
    let (log, states) = StateLog::open(&storage, &path.to_owned().into()).unwrap();
    assert_eq!(states[&ReplicaId::new(3)], golden_state());
    drop(log);
    let (fresh, storage) = memory();
    let (mut log, _) = StateLog::open(&storage, &path.to_owned().into()).unwrap();
    log.write(&[(ReplicaId::new(3), golden_state())], true)
        .unwrap();
    assert_eq!(fresh.contents(path), Some(std::fs::read(kept).unwrap()));
}

#[test]
fn files_of_version_1_can_be_salvaged() {
    let (_, storage) = load();
    let (entries, damage) = crate::salvage::salvaged(&storage, &dir());
    assert!(same(&entries, &golden_entries()));
    assert_eq!(damage, [""; 0]);
}
