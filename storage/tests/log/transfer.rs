//! Snapshot transfer: another replica gets all files of a snapshot or none, whatever happens
//! meanwhile.

use std::path::PathBuf;
use std::sync::Arc;

use proptest::prelude::*;
use quorate_protocol::{LogIndex, ReplicaId, SnapshotFile, SnapshotFileKind, Term};
use quorate_storage::{
    Crash, Entry, InstallError, LogIdentity, LogReader, OpenError, OpenedLog, ReadMode,
    SimulatedStorage, SnapshotExport, SnapshotExportError, SnapshotImport, SnapshotImportError,
    SnapshotVerifier, Storage, VerifiedSnapshot, create_log, install_snapshot, open_log,
    reopen_log,
};

use crate::fixture::*;
use crate::ids;
use crate::twice::crash_twice;

const SEGMENT: u64 = 8_000;
const SEEDS: u64 = 2;

/// The identity of the receiving replica.
const RECEIVER: LogIdentity = LogIdentity {
    replica: ReplicaId::new(4),
    ..IDENTITY
};

/// A log that was trimmed up to the end of a segment, and all entries that it ever had.
struct Source {
    memory: Arc<SimulatedStorage>,
    storage: Arc<dyn Storage>,
    opened: OpenedLog,
    all: Vec<Entry>,
    point: LogIndex,
}

impl Source {
    fn new(count: usize) -> Self {
        Self::trimmed(count, 2)
    }

    fn trimmed(count: usize, segments: usize) -> Self {
        Self::of(entries(count, 900), segments)
    }

    fn of(all: Vec<Entry>, segments: usize) -> Self {
        let (memory, storage) = memory();
        let mut opened = create(&storage, SEGMENT);
        for part in all.chunks(3) {
            opened.writer.write(part, true).unwrap();
        }
        let base = opened.reader.segments()[segments].base_index.get();
        let boundary = checkpoint_at(&opened.reader, base - 1, seed_of(&memory, base));
        opened.checkpoints.write(&boundary).unwrap();
        opened.writer.trim(boundary.index).unwrap();
        opened.checkpoints.remove_below(boundary.index).unwrap();
        Self {
            memory,
            storage,
            opened,
            all,
            point: boundary.index,
        }
    }

    fn export_snapshot(&self) -> SnapshotExport {
        self.export_up_to(self.opened.reader.last_index()).unwrap()
    }

    fn export_up_to(&self, commit: LogIndex) -> Result<SnapshotExport, SnapshotExportError> {
        let OpenedLog {
            reader,
            checkpoints,
            ..
        } = &self.opened;
        reader.export_snapshot(checkpoints, (self.point, Term::new(1)), commit)
    }

    /// The entries in a snapshot.
    fn entries_of(&self, export: &SnapshotExport) -> &[Entry] {
        let at = |index: LogIndex| usize::try_from(index.get()).unwrap() - 1;
        &self.all[at(self.point)..at(export.last_index())]
    }
}

/// A replica that has some entries of its own.
fn receiver(own: &[Entry]) -> (Arc<SimulatedStorage>, Arc<dyn Storage>, OpenedLog) {
    let (memory, storage) = memory();
    create_log(&storage, &dir(), RECEIVER, &initial_checkpoint()).unwrap();
    let mut opened = open(&storage, SEGMENT);
    opened.writer.write(own, true).unwrap();
    (memory, storage, opened)
}

/// Entries that differ from [`entries`], as those of a deposed leader.
fn uncommitted(count: usize) -> Vec<Entry> {
    let mut place = Place::start();
    (0..count).map(|_| place.data(2, 700)).collect()
}

fn begin(
    storage: &Arc<dyn Storage>,
    export: &SnapshotExport,
) -> Result<SnapshotImport, SnapshotImportError> {
    let files = export.files();
    SnapshotImport::begin(storage, &dir(), files[0].base, files)
}

fn verify(
    storage: &Arc<dyn Storage>,
    export: &SnapshotExport,
) -> Result<VerifiedSnapshot, SnapshotImportError> {
    let files = export.files();
    SnapshotVerifier::new(storage, &dir(), RECEIVER, Term::new(1), files).finish()
}

/// Transfers the missing bytes in pieces of `piece` bytes, but at most `pieces` of them.
fn transfer(
    import: &mut SnapshotImport,
    export: &mut SnapshotExport,
    piece: usize,
    mut pieces: usize,
) {
    for file in 0..export.files().len() {
        while import.received()[file] < export.files()[file].len {
            if pieces == 0 {
                return;
            }
            pieces -= 1;
            let at = import.received()[file];
            let bytes = export.read(file, at, piece).unwrap();
            let whole = import.write(file, at, &bytes).unwrap();
            assert_eq!(whole, import.received()[file] == export.files()[file].len);
        }
    }
}

fn receive(storage: &Arc<dyn Storage>, export: &mut SnapshotExport) -> VerifiedSnapshot {
    let mut import = begin(storage, export).unwrap();
    transfer(&mut import, export, 1000, usize::MAX);
    verify(storage, export).unwrap()
}

fn installed(
    storage: &Arc<dyn Storage>,
    snapshot: &VerifiedSnapshot,
    reader: &LogReader,
) -> OpenedLog {
    install_snapshot(storage, &dir(), config(SEGMENT), snapshot, reader).unwrap()
}

#[test]
fn snapshot_replaces_the_message_ids_at_any_crash() {
    let source = Source::new(40);
    let files = source.opened.reader.ids();
    [0..10, 10..20, 20..1_000]
        .into_iter()
        .for_each(|offsets| ids::add(&files, offsets));
    files.forget(offset(10), Default::default());
    let mut export = source.export_snapshot();
    // The export keeps the files that it has listed.
    files.forget(offset(1_000), Default::default());
    for step in 0.. {
        let (memory, storage, old) = receiver(&source.all[..12]);
        let own_end = old.reader.log_end();
        ids::add(&old.reader.ids(), 0..10);
        let snapshot = receive(&storage, &mut export);
        drop(old.writer);
        memory.stop_after(step);
        let completed =
            install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &old.reader).is_ok();
        memory.crash(Crash::Seeded(step));
        let reader = open(&storage, SEGMENT).reader;
        let end = reader.log_end();
        let expected = if end == own_end { 0..10 } else { 10..end.get() };
        ids::assert_finds(&reader.ids().tables(), expected, 1_000);
        if completed {
            assert!(end > own_end && end > offset(20));
            break;
        }
    }
}

#[test]
fn snapshot_keeps_the_offsets_behind_skips() {
    let source = Source::of(skipping(60, 900), 2);
    let (_, storage, old) = receiver(&source.all[..3]);
    let mut export = source.export_snapshot();
    let snapshot = receive(&storage, &mut export);
    drop(old.writer);
    drop(installed(&storage, &snapshot, &old.reader));
    let (reader, expected) = (open(&storage, SEGMENT).reader, source.entries_of(&export));
    assert!(expected.len() > 12 && same(&all_entries(&reader), expected));
    assert_eq!(reader.log_start(), expected[0].batch.base_offset());
    assert_eq!(
        reader.log_end(),
        expected.last().unwrap().batch.next_offset()
    );
}

#[test]
fn existing_readers_see_the_log_after_an_installation() {
    let source = Source::new(40);
    let (_, storage, old) = receiver(&source.all[..3]);
    let reader = old.reader.clone();
    assert_eq!(all_entries(&reader).len(), 3);
    let mut export = source.export_snapshot();
    assert!(export.files().len() > 3);
    let snapshot = receive(&storage, &mut export);
    assert_eq!(snapshot.last_index(), export.last_index());
    drop(old);
    let mut new = installed(&storage, &snapshot, &reader);
    assert_eq!(new.recovery.identity, RECEIVER);
    assert_eq!(new.recovery.newest.index, source.point);
    let expected = source.entries_of(&export);
    assert!(same(&all_entries(&reader), expected));
    let start = new.recovery.newest.next_offset;
    assert_eq!(reader.log_start(), start);
    assert!(matches!(
        reader.read(offset(0), offset(9), 10, ReadMode::Blocking),
        Err(quorate_storage::ReadError::OutOfRange { .. })
    ));
    let rest = &source.all[source.point.get() as usize - 1 + expected.len()..];
    assert!(!rest.is_empty());
    new.writer.write(rest, true).unwrap();
    assert!(same(
        &all_entries(&reader),
        &all_entries(&source.opened.reader)
    ));
    assert!(
        names(&storage)
            .iter()
            .all(|name| !name.ends_with("incoming") && name != "swap")
    );
    let ours = new.reader.segments();
    assert_eq!(ours, source.opened.reader.segments(), "replicas roll alike");
}

#[test]
fn snapshot_is_the_same_from_every_replica() {
    let source = Source::new(40);
    let (_, storage, old) = receiver(&[]);
    let mut export = source.export_snapshot();
    let snapshot = receive(&storage, &mut export);
    let reader = old.reader.clone();
    drop(old);
    let mut second = installed(&storage, &snapshot, &reader);
    let rest = source.point.get() as usize - 1 + source.entries_of(&export).len();
    second.writer.write(&source.all[rest..], true).unwrap();
    let again = reader.export_snapshot(
        &second.checkpoints,
        (source.point, Term::new(1)),
        reader.last_index(),
    );
    assert_eq!(again.unwrap().files(), export.files());
}

#[test]
fn snapshot_has_only_sealed_and_committed_segments() {
    let source = Source::new(40);
    let segments = source.opened.reader.segments();
    for (at, segment) in segments.iter().enumerate() {
        let committed = source.export_up_to(segment.last_index).unwrap();
        let before = source.export_up_to(segment.last_index.prev()).unwrap();
        let last = if segment.sealed {
            segment.last_index
        } else {
            segment.base_index.prev()
        };
        assert_eq!(committed.last_index(), last);
        assert_eq!(before.files().len(), at + 1);
    }
}

#[test]
fn export_fails_when_the_log_begins_elsewhere() {
    let source = Source::new(40);
    let OpenedLog {
        reader,
        checkpoints,
        ..
    } = &source.opened;
    let last = reader.last_index();
    for (point, term) in [(1, 1), (source.point.get(), 2), (source.point.get() + 1, 1)] {
        let refused = reader.export_snapshot(checkpoints, (index(point), Term::new(term)), last);
        assert!(matches!(refused, Err(SnapshotExportError::Absent { .. })));
    }
}

#[test]
fn snapshot_of_a_checkpoint_alone_gives_an_empty_log() {
    let source = Source::new(40);
    let (memory, storage, old) = receiver(&uncommitted(30));
    let mut export = source.export_up_to(source.point).unwrap();
    assert_eq!(export.files().len(), 1);
    let snapshot = receive(&storage, &mut export);
    let reader = old.reader.clone();
    drop(old);
    let mut new = installed(&storage, &snapshot, &reader);
    assert_eq!(reader.first_index(), source.point.next());
    assert_eq!(reader.last_index(), source.point);
    let rest = &source.all[source.point.get() as usize - 1..];
    new.writer.write(rest, true).unwrap();
    memory.crash(Crash::Synced);
    assert!(same(&all_entries(&open(&storage, SEGMENT).reader), rest));
}

#[test]
fn interrupted_installation_gives_the_old_or_the_new_log() {
    let source = Source::new(30);
    let own = uncommitted(30);
    for commit in [source.opened.reader.last_index(), source.point] {
        let prepare = || {
            let mut export = source.export_up_to(commit).unwrap();
            let (memory, storage, old) = receiver(&own);
            let snapshot = receive(&storage, &mut export);
            let reader = old.reader.clone();
            drop(old);
            (memory, storage, snapshot, reader)
        };
        let whole = {
            let (memory, storage, snapshot, reader) = prepare();
            let before = memory.changes();
            installed(&storage, &snapshot, &reader);
            memory.changes() - before
        };
        let export = source.export_up_to(commit).unwrap();
        let new = source.entries_of(&export);
        for stop in 0..=whole {
            let seeds = (0..SEEDS).map(|seed| Crash::Seeded(seed * 1000 + stop));
            for crash in [Crash::Process, Crash::Synced].into_iter().chain(seeds) {
                let (memory, storage, snapshot, reader) = prepare();
                memory.stop_after(stop);
                let done = install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &reader);
                assert_eq!(done.is_ok(), stop == whole);
                drop((done, reader));
                memory.crash(crash);
                let what = format!("stopped after {stop} of {whole} changes, {crash:?}");
                let mut opened =
                    try_open(&storage, SEGMENT).unwrap_or_else(|error| panic!("{what}: {error}"));
                let found = all_entries(&opened.reader);
                let is_new = opened.recovery.newest.index == source.point && same(&found, new);
                let is_old = opened.recovery.newest == initial_checkpoint() && same(&found, &own);
                assert!(is_new || (is_old && stop < whole), "{what}");
                assert!(
                    names(&storage)
                        .iter()
                        .all(|name| !name.ends_with("incoming"))
                );
                if is_new {
                    let rest = &source.all[source.point.get() as usize - 1 + new.len()..];
                    opened.writer.write(rest, true).unwrap();
                    memory.crash(Crash::Synced);
                    let again = all_entries(&open(&storage, SEGMENT).reader);
                    assert_eq!(again.len(), new.len() + rest.len(), "{what}");
                }
            }
        }
    }
}

#[test]
fn resumed_installation_survives_two_crashes() {
    let source = Source::new(20);
    [0..10, 10..1_000]
        .into_iter()
        .for_each(|offsets| ids::add(&source.opened.reader.ids(), offsets));
    let own = uncommitted(12);
    // With segments, and with a checkpoint alone, for which the recovery writes the first segment.
    for commit in [source.opened.reader.last_index(), source.point] {
        let export = source.export_up_to(commit).unwrap();
        let new = source.entries_of(&export);
        let rest = &source.all[source.point.get() as usize - 1 + new.len()..];
        assert!(commit == source.point || export.files().len() > 4);
        let stopped = |stop| {
            let (memory, storage, old) = receiver(&own);
            ids::add(&old.reader.ids(), 0..20);
            let snapshot = receive(&storage, &mut source.export_up_to(commit).unwrap());
            drop(old.writer);
            memory.stop_after(stop);
            install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &old.reader)
                .unwrap_err();
            memory.crash(Crash::Synced);
            (memory.clone(), memory)
        };
        let stop = (0..)
            .find(|stop| stopped(*stop).0.contents(&record()).is_some())
            .unwrap();
        crash_twice(
            4,
            || stopped(stop),
            |storage| try_open(storage, SEGMENT).is_ok(),
            |storage, memory, what| {
                let mut opened =
                    try_open(storage, SEGMENT).unwrap_or_else(|error| panic!("{what}: {error}"));
                assert!(same(&all_entries(&opened.reader), new), "{what}");
                ids::assert_finds(
                    &opened.reader.ids().tables(),
                    0..opened.reader.log_end().get(),
                    30,
                );
                opened.writer.write(rest, true).unwrap();
                memory.crash(Crash::Synced);
                let again = all_entries(&open(storage, SEGMENT).reader);
                assert!(same(&again, &[new, rest].concat()), "{what}");
            },
        );
    }
}

/// The path of the install record.
fn record() -> PathBuf {
    dir().join("swap")
}

/// An install record as version 1 wrote it; kept forever.
const RECORD: &[u8] = include_bytes!("../golden/v1/swap");

#[test]
fn install_record_of_version_1_is_read_and_written_unchanged() {
    let source = Source::new(24);
    let mut export = source.export_snapshot();
    let (memory, storage, old) = receiver(&[]);
    let snapshot = receive(&storage, &mut export);
    drop(old.writer);
    let mut stop = 0;
    while !storage.exists(&record()).unwrap() {
        stop += 1;
        memory.stop_after(stop);
        let stopped = install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &old.reader);
        assert!(stopped.is_err());
        memory.crash(Crash::Process);
    }
    assert_eq!(memory.contents(&record()).unwrap(), RECORD);

    let (memory, storage, old) = receiver(&[]);
    receive(&storage, &mut export);
    drop(old);
    memory.plant(&record(), RECORD);
    let opened = open(&storage, SEGMENT);
    assert!(same(
        &all_entries(&opened.reader),
        source.entries_of(&export)
    ));
}

#[test]
fn damaged_install_record_is_reported() {
    let (memory, storage, old) = receiver(&[]);
    drop(old);
    for at in 0..RECORD.len() {
        let mut flipped = RECORD.to_vec();
        flipped[at] ^= 1;
        for wrong in [&flipped[..], &RECORD[..at]] {
            memory.plant(&record(), wrong);
            let refused = try_open(&storage, SEGMENT);
            assert!(
                matches!(refused, Err(OpenError::Damaged { .. })),
                "byte {at}"
            );
        }
    }
    memory.plant(&record(), RECORD);
    let missing = try_open(&storage, SEGMENT);
    assert!(
        matches!(missing, Err(OpenError::Damaged { .. })),
        "its files are gone"
    );
}

#[test]
fn failed_sync_during_an_installation_is_fatal() {
    let source = Source::new(30);
    let mut export = source.export_snapshot();
    let own = uncommitted(5);
    for sync in 0..50 {
        let (memory, storage, old) = receiver(&own);
        let mut import = begin(&storage, &export).unwrap();
        transfer(&mut import, &mut export, 1000, usize::MAX);
        let reader = old.reader.clone();
        drop(old);
        memory.fail_sync_after(sync);
        let snapshot = verify(&storage, &export);
        let Ok(snapshot) = snapshot else {
            assert!(matches!(snapshot, Err(SnapshotImportError::Fatal { .. })));
            continue;
        };
        match install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &reader) {
            Err(InstallError::Fatal { .. } | InstallError::Open(OpenError::Io { .. })) => {}
            Ok(_) => return assert!(sync > 4, "few flushes: {sync}"),
            Err(other) => panic!("{other}"),
        }
    }
    panic!("it flushes without end");
}

#[test]
fn old_log_stays_usable_without_space_for_the_install_record() {
    let source = Source::new(30);
    let mut export = source.export_snapshot();
    let own = uncommitted(5);
    let (memory, storage, old) = receiver(&own);
    let snapshot = receive(&storage, &mut export);
    let reader = old.reader.clone();
    drop(old);
    memory.limit_space(Some(10));
    let refused = install_snapshot(&storage, &dir(), config(SEGMENT), &snapshot, &reader);
    assert!(matches!(refused, Err(InstallError::Temporary { .. })));
    memory.limit_space(None);
    let again = reopen_log(&storage, &dir(), config(SEGMENT), &reader).unwrap();
    assert!(same(&all_entries(&again.reader), &own));
    assert!(same(&all_entries(&reader), &own));
}

#[test]
fn interrupted_transfer_continues_where_it_stopped() {
    let source = Source::new(40);
    let mut export = source.export_snapshot();
    let (_, storage, old) = receiver(&source.all[..3]);
    for pieces in [0, 1, 3, 5] {
        let mut import = begin(&storage, &export).unwrap();
        transfer(&mut import, &mut export, 3000, pieces);
        let have: u64 = import.received().iter().sum();
        drop(import);
        let again = begin(&storage, &export).unwrap();
        assert_eq!(again.received().iter().sum::<u64>(), have);
        assert!(pieces == 0 || have > 0);
    }
    assert!(verify(&storage, &export).is_err(), "not all of it is there");
    let mut import = begin(&storage, &export).unwrap();
    transfer(&mut import, &mut export, 3000, usize::MAX);
    let snapshot = verify(&storage, &export).unwrap();
    drop(old.writer);
    let new = installed(&storage, &snapshot, &old.reader);
    assert!(same(&all_entries(&new.reader), source.entries_of(&export)));
}

#[test]
fn files_of_another_snapshot_are_reused_only_if_equal() {
    let first = Source::trimmed(60, 2);
    let later = Source::trimmed(60, 4);
    assert!(first.point < later.point);
    let mut one = first.export_snapshot();
    let two = later.export_snapshot();
    let (_, storage, _old) = receiver(&[]);
    let mut import = begin(&storage, &one).unwrap();
    transfer(&mut import, &mut one, 5000, usize::MAX);
    let import = begin(&storage, &two).unwrap();
    assert_eq!(import.received()[0], 0, "the checkpoint is another one");
    let segments = import.received()[1..].iter().zip(&two.files()[1..]);
    assert!(segments.clone().count() > 2);
    assert!(segments.into_iter().all(|(have, file)| *have == file.len));
    let left = names(&storage);
    let left = left.iter().filter(|name| name.ends_with(".incoming"));
    assert_eq!(left.count(), two.files().len() - 1);
}

#[test]
fn opening_the_log_removes_an_incomplete_snapshot() {
    let source = Source::new(40);
    let mut export = source.export_snapshot();
    let (memory, storage, old) = receiver(&[]);
    let mut import = begin(&storage, &export).unwrap();
    transfer(&mut import, &mut export, 1000, 9);
    drop((old, import));
    memory.crash(Crash::Process);
    open(&storage, SEGMENT);
    assert!(
        names(&storage)
            .iter()
            .all(|name| !name.ends_with("incoming"))
    );
}

#[test]
fn file_with_a_changed_byte_is_removed_and_requested_again() {
    let source = Source::new(24);
    let mut export = source.export_snapshot();
    let (memory, storage, _old) = receiver(&[]);
    let mut import = begin(&storage, &export).unwrap();
    transfer(&mut import, &mut export, 1000, usize::MAX);
    drop(import);
    let incoming = |name: &String| name.ends_with(".incoming").then(|| dir().join(name));
    let paths: Vec<_> = names(&storage).iter().filter_map(incoming).collect();
    assert_eq!(paths.len(), export.files().len());
    for path in paths {
        let whole = memory.contents(&path).unwrap();
        for at in (0..whole.len()).step_by(61).chain([whole.len() - 1]) {
            let mut wrong = whole.clone();
            wrong[at] ^= 0x10;
            memory.plant(&path, &wrong);
            let refused = verify(&storage, &export).unwrap_err();
            assert!(
                matches!(refused, SnapshotImportError::Damaged { .. }),
                "byte {at}: {refused}"
            );
            assert!(!storage.exists(&path).unwrap());
            assert_eq!(
                begin(&storage, &export)
                    .unwrap()
                    .received()
                    .iter()
                    .filter(|have| **have == 0)
                    .count(),
                1
            );
            memory.plant(&path, &whole);
        }
    }
    verify(&storage, &export).unwrap();
}

#[test]
fn invalid_file_list_is_refused() {
    let source = Source::new(40);
    let export = source.export_snapshot();
    let (_, storage, _old) = receiver(&[]);
    let good = export.files().to_vec();
    type Change = fn(&mut Vec<SnapshotFile>);
    let changes: &[(&str, Change)] = &[
        ("empty", Vec::clear),
        ("no checkpoint", |files| {
            files.remove(0);
        }),
        ("two checkpoints", |files| files.insert(1, files[0])),
        ("a checkpoint of another entry", |files| {
            files[0].base = index(1)
        }),
        ("a huge checkpoint", |files| files[0].len = 1 << 30),
        ("a hole", |files| {
            files.remove(1);
        }),
        ("out of order", |files| files.swap(1, 2)),
        ("an empty segment", |files| {
            files[1].last = files[1].base.prev()
        }),
        ("a short segment", |files| files[1].len = 4096),
        ("an unknown kind", |files| {
            files[1].kind = SnapshotFileKind::new(9)
        }),
        ("longer than numbers", |files| {
            files[1].len = u64::MAX;
            files[2].len = u64::MAX;
        }),
    ];
    for (what, change) in changes {
        let mut files = good.clone();
        change(&mut files);
        let refused = SnapshotImport::begin(&storage, &dir(), source.point, &files);
        assert!(
            matches!(refused, Err(SnapshotImportError::Refused { .. })),
            "{what}"
        );
    }
    let mut import = SnapshotImport::begin(&storage, &dir(), source.point, &good).unwrap();
    for (file, at, len) in [(0, 1, 1), (9999, 0, 1), (0, 0, 1 << 20)] {
        let refused = import.write(file, at, &vec![0; len]);
        assert!(matches!(refused, Err(SnapshotImportError::Refused { .. })));
    }
}

#[test]
fn snapshot_larger_than_the_free_space_is_refused() {
    let source = Source::new(40);
    let mut export = source.export_snapshot();
    let (memory, storage, _old) = receiver(&[]);
    memory.limit_space(Some(5000));
    assert!(matches!(
        begin(&storage, &export),
        Err(SnapshotImportError::Temporary { .. })
    ));
    memory.limit_space(Some(1 << 20));
    let mut import = begin(&storage, &export).unwrap();
    memory.limit_space(Some(6000));
    let mut full = false;
    for file in 0..export.files().len() {
        let bytes = export.read(file, 0, 1 << 20).unwrap();
        full = matches!(
            import.write(file, 0, &bytes),
            Err(SnapshotImportError::Temporary { .. })
        );
        if full {
            break;
        }
    }
    assert!(full, "another writer used the space");
    assert!(
        names(&storage)
            .iter()
            .all(|name| !name.ends_with("incoming"))
    );
}

#[test]
fn exported_segments_are_kept_when_the_log_is_trimmed() {
    let mut source = Source::new(60);
    let mut early = source.export_snapshot();
    let mut late = source.export_snapshot();
    let whole: Vec<_> = (0..early.files().len())
        .map(|file| early.read(file, 0, 1 << 20).unwrap())
        .collect();
    let base = source.opened.reader.segments()[3].base_index.get();
    let seed = seed_of(&source.memory, base);
    let boundary = checkpoint_at(&source.opened.reader, base - 1, seed);
    source.opened.checkpoints.write(&boundary).unwrap();
    source.opened.writer.trim(boundary.index).unwrap();
    source
        .opened
        .checkpoints
        .remove_below(boundary.index)
        .unwrap();
    assert_eq!(source.opened.reader.first_index(), index(base));
    assert!(matches!(
        source.export_up_to(index(base)),
        Err(SnapshotExportError::Absent { .. })
    ));
    let segments = |storage| {
        names(storage)
            .iter()
            .filter(|name| name.ends_with(".seg"))
            .count()
    };
    let before = segments(&source.storage);
    drop(early);
    assert_eq!(
        segments(&source.storage),
        before,
        "the other one still reads them"
    );
    for (file, bytes) in whole.iter().enumerate() {
        assert_eq!(late.read(file, 0, 1 << 20).unwrap(), bytes);
    }
    drop(late);
    assert_eq!(segments(&source.storage), before - 3);
    source.memory.crash(Crash::Synced);
    let again = open_log(&source.storage, &dir(), config(SEGMENT)).unwrap();
    assert_eq!(again.recovery.first_index, index(base));
}

proptest! {
    #[test]
    fn pieces_of_any_size_make_the_same_file(sizes in prop::collection::vec(1usize..9000, 1..40)) {
        let source = Source::new(20);
        let mut export = source.export_snapshot();
        let mut sizes = sizes.iter().cycle();
        for file in 0..export.files().len() {
            let about = export.files()[file];
            let whole = export.read(file, 0, usize::MAX).unwrap();
            prop_assert_eq!(whole.len() as u64, about.len);
            prop_assert_eq!(quorate_protocol::crc32c(&whole), about.crc);
            let mut joined = Vec::new();
            while (joined.len() as u64) < about.len {
                let size = *sizes.next().unwrap();
                let piece = export.read(file, joined.len() as u64, size).unwrap();
                prop_assert!(!piece.is_empty() && piece.len() <= size);
                joined.extend_from_slice(&piece);
            }
            prop_assert_eq!(&joined[..], &whole[..]);
            prop_assert!(export.read(file, about.len, 10).unwrap().is_empty());
        }
    }
}

#[test]
fn later_checkpoint_stands_in_for_a_missing_one() {
    let source = Source::new(30);
    let (reader, checkpoints) = (&source.opened.reader, &source.opened.checkpoints);
    checkpoints.remove_below(source.point.next()).unwrap();
    let point = (source.point, Term::new(1));
    let export = || reader.export_with_later_checkpoint(checkpoints, point, reader.last_index());
    assert!(matches!(export(), Err(SnapshotExportError::Absent { .. })));
    let base = reader.segments()[2].base_index.get();
    let chain = seed_of(&source.memory, base);

    let (_, storage, _) = receiver(&[]);
    checkpoints
        .write(&checkpoint_at(reader, base - 1, !chain))
        .unwrap();
    let mut wrong = export().unwrap();
    transfer(
        &mut begin(&storage, &wrong).unwrap(),
        &mut wrong,
        1000,
        usize::MAX,
    );
    let refused = verify(&storage, &wrong);
    assert!(matches!(refused, Err(SnapshotImportError::Damaged { .. })));

    checkpoints
        .write(&checkpoint_at(reader, base - 1, chain))
        .unwrap();
    let (_, storage, opened) = receiver(&uncommitted(2));
    let mut right = export().unwrap();
    let snapshot = receive(&storage, &mut right);
    drop(opened.writer);
    let new = installed(&storage, &snapshot, &opened.reader);
    assert!(same(&all_entries(&new.reader), source.entries_of(&right)));
    assert_eq!(new.recovery.newest.index, index(base - 1));
    assert!(new.recovery.newest.log_start >= reader.log_start());
}
