//! Another program deletes the files of an open log, or prevents their removal.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::{
    Access, Checkpoint, Crash, DeletedFiles, Entry, OpenedLog, RestoringStorage, SimulatedStorage,
    Storage, WriteError, reopen_log, write_file,
};

use crate::fixture::*;

const SMALL: u64 = 8_000;
const LARGE: u64 = 16 << 20;

/// An open log. What is done to `memory` is done by another program.
struct WatchedLog {
    memory: Arc<SimulatedStorage>,
    volume: Arc<RestoringStorage>,
    opened: OpenedLog,
}

impl WatchedLog {
    fn with(segment_bytes: u64, written: &[Entry]) -> Self {
        let (memory, storage) = memory();
        let volume = Arc::new(RestoringStorage::new(storage, Path::new("g")));
        let mut opened = create(&(Arc::clone(&volume) as _), segment_bytes);
        opened.writer.write(written, true).unwrap();
        Self {
            memory,
            volume,
            opened,
        }
    }

    fn delete_directory(&self) {
        for entry in self.memory.list(&dir()).unwrap() {
            self.memory.remove(&dir().join(entry.name)).unwrap();
        }
        self.memory.remove_dir(&dir()).unwrap();
        self.memory.sync_dir(Path::new("g")).unwrap();
    }

    fn assert_survives_power_cut(self, all: &[Entry]) {
        drop(self.opened);
        self.memory.crash(Crash::Synced);

        for closes in [true, false, false] {
            let opened = open(&(Arc::clone(&self.memory) as _), LARGE);
            assert!(same(&all_entries(&opened.reader), all));
            if closes {
                opened.writer.close().unwrap();
            }
            self.memory.crash(Crash::Process);
        }
    }
}

#[test]
fn deleted_log_beyond_one_buffer_is_restored_and_continues() {
    let all = entries(14, 100_000);
    let mut log = WatchedLog::with(LARGE, &all[..12]);
    log.delete_directory();
    log.opened.writer.write(&all[12..13], true).unwrap();
    assert_eq!(log.volume.check_all(), DeletedFiles::default());
    log.opened.writer.write(&all[13..], true).unwrap();
    assert!(same(&all_entries(&log.opened.reader), &all));
    log.assert_survives_power_cut(&all);
}

#[test]
fn roll_restores_a_directory_before_any_check() {
    let all = entries(12, 900);
    let mut log = WatchedLog::with(SMALL, &all[..1]);
    log.delete_directory();
    log.opened.writer.write(&all[1..], true).unwrap();
    log.assert_survives_power_cut(&all);
}

#[test]
fn deleted_file_takes_no_writes_until_it_is_restored() {
    let all = entries(12, 900);
    let mut log = WatchedLog::with(LARGE, &all[..11]);
    log.memory.remove(&segment(2)).unwrap();
    log.memory.limit_space(Some(8_000));
    assert_eq!(log.volume.check_all().unrestored.unwrap().0, segment(2));
    let refused = log.opened.writer.write(&all[11..], true);
    assert!(matches!(refused, Err(WriteError::Temporary { .. })));
    assert!(same(&all_entries(&log.opened.reader), &all[..11]));
    log.memory.limit_space(None);
    assert_eq!(log.volume.check_all(), DeletedFiles::default());
    log.opened.writer.write(&all[11..], true).unwrap();
    log.assert_survives_power_cut(&all);
}

#[test]
fn failed_flush_of_a_deleted_file_reaches_its_writer() {
    let all = entries(2, 900);
    let mut log = WatchedLog::with(LARGE, &all[..1]);
    log.opened.writer.write(&all[1..], false).unwrap();
    log.memory.remove(&segment(2)).unwrap();
    log.memory.fail_sync_after(0);
    assert!(log.volume.check_all().unrestored.is_some());
    log.volume.check_all();
    let flushed = log.opened.writer.write(&[], true);
    assert!(matches!(flushed, Err(WriteError::Fatal { .. })));
}

#[test]
fn crash_leaves_a_restored_file_missing_or_whole() {
    for changes in 0.. {
        let log = WatchedLog::with(LARGE, &entries(12, 900));
        let whole = log.memory.contents(&segment(2));
        log.memory.remove(&segment(2)).unwrap();
        log.memory.sync_dir(&dir()).unwrap();
        log.memory.stop_after(changes);
        let is_done = log.volume.check_all().unrestored.is_none();
        log.memory.crash(Crash::Seeded(changes));
        let found = log.memory.contents(&segment(2));
        assert!(found == whole || (found.is_none() && !is_done), "{changes}");
        if is_done {
            return;
        }
    }
}

#[test]
fn closed_segments_of_a_deleted_directory_are_reported_once() {
    let log = WatchedLog::with(SMALL, &entries(24, 900));
    log.delete_directory();
    assert!(log.volume.check_all().lost.contains(&segment(2)));
    assert_eq!(log.volume.check_all(), DeletedFiles::default());
}

#[test]
fn only_small_files_are_kept_in_memory() {
    for (name, most) in [
        (dir().join("compacted"), 4 << 10),
        ("g/founding".into(), 64 << 10),
    ] {
        for len in [most, most + 1] {
            let log = WatchedLog::with(LARGE, &[]);
            write_file(&*log.volume, &name, &vec![1; len]).unwrap();
            log.memory.remove(&name).unwrap();
            log.volume.check_all();
            assert_eq!(log.memory.exists(&name).unwrap(), len == most);
        }
    }
}

#[test]
fn files_that_the_broker_has_removed_or_closed_stay_away() {
    let log = WatchedLog::with(LARGE, &entries(2, 900));
    log.memory.remove(&segment(2)).unwrap();
    log.volume.remove(&segment(2)).unwrap();
    log.delete_directory();
    assert_eq!(log.volume.check_all(), DeletedFiles::default());
    assert!(!log.volume.exists(&dir()).unwrap());
}

#[test]
fn checks_take_turns_over_the_directories() {
    let log = WatchedLog::with(LARGE, &[]);
    let other = Path::new("g/state/partitions");
    log.volume.create_dir(Path::new("g/state")).unwrap();
    let _open = log.volume.open(other, Access::CreateNew).unwrap();
    for _ in 0..2 {
        log.memory.remove(other).unwrap();
        let restored = [(); 3].map(|()| {
            log.volume.check_next(1);
            log.memory.exists(other).unwrap()
        });
        assert_eq!(restored, [false, true, true]);
    }
}

fn boundary(memory: &SimulatedStorage, opened: &OpenedLog) -> Checkpoint {
    let base = opened.reader.segments()[2].base_index.get();
    let boundary = checkpoint_at(&opened.reader, base - 1, seed_of(memory, base));
    opened.checkpoints.write(&boundary).unwrap();
    boundary
}

#[test]
fn missing_segment_or_spare_file_fails_no_write() {
    let all = entries(40, 900);
    let (memory, storage) = memory();
    let mut opened = create(&storage, SMALL);
    opened.writer.write(&all[..24], true).unwrap();
    storage.remove(&segment(2)).unwrap();
    opened
        .writer
        .trim(boundary(&memory, &opened).index)
        .unwrap();
    opened.writer.write(&all[24..32], true).unwrap();
    opened
        .writer
        .trim(boundary(&memory, &opened).index)
        .unwrap();
    let spares = names(&storage)
        .into_iter()
        .filter(|name| name.ends_with(".tmp"));
    let spares: Vec<_> = spares.collect();
    assert!(!spares.is_empty());
    for name in spares {
        storage.remove(&dir().join(name)).unwrap();
    }
    opened.writer.write(&all[32..], true).unwrap();
    let first = opened.reader.first_index().get() as usize;
    opened.writer.close().unwrap();
    assert!(same(
        &all_entries(&open(&storage, SMALL).reader),
        &all[first - 2..]
    ));
}

#[test]
fn failed_read_before_a_truncation_only_delays_the_write() {
    let all = entries(24, 900);
    let (_, storage) = memory();
    let mut opened = create(&storage, SMALL);
    opened.writer.write(&all, true).unwrap();
    let mut place = Place {
        term: 2,
        ..Place::after(&all[0])
    };
    let new = [all[0].clone(), place.data(1, 10)];
    storage.rename(&segment(2), &dir().join("away")).unwrap();
    let delayed = opened.writer.write(&new[1..], true);
    assert!(matches!(delayed, Err(WriteError::Temporary { .. })));
    storage.rename(&dir().join("away"), &segment(2)).unwrap();
    opened.writer.write(&new[1..], true).unwrap();
    assert!(same(&all_entries(&opened.reader), &new));
}

/// An export that ends, or a later trim, must not remove the segments after the one that stays.
#[test]
fn segment_that_cannot_be_removed_leaves_no_gap() {
    for (is_exported, is_retried) in [(false, false), (true, false), (true, true)] {
        let all = entries(40, 900);
        let (memory, storage) = memory();
        let mut opened = create(&storage, SMALL);
        opened.writer.write(&all, true).unwrap();
        memory.protect(segment(2).to_str());
        let first = boundary(&memory, &opened);
        opened.writer.trim(first.index).unwrap();
        let export = is_exported.then(|| {
            let (reader, point) = (&opened.reader, (first.index, first.term));
            let export = reader.export_snapshot(&opened.checkpoints, point, reader.last_index());
            export.unwrap()
        });
        let second = boundary(&memory, &opened).index;
        opened.writer.trim(second).unwrap();
        opened.checkpoints.remove_below(second).unwrap();
        drop(export);
        assert!(opened.writer.expire_spares(Duration::ZERO, true).unwrap());
        let mut kept = &all[..];
        if is_retried {
            memory.protect(None);
            assert!(!opened.writer.expire_spares(Duration::ZERO, true).unwrap());
            kept = &all[all.partition_point(|entry| entry.index <= second)..];
        }
        opened.writer.close().unwrap();
        assert!(same(&all_entries(&open(&storage, SMALL).reader), kept));
    }
}

#[test]
fn reopened_log_keeps_the_segments_that_were_not_removed() {
    let all = entries(24, 900);
    let (memory, storage) = memory();
    let mut opened = create(&storage, SMALL);
    opened.writer.write(&all, true).unwrap();
    memory.protect(segment(2).to_str());
    let point = boundary(&memory, &opened).index;
    opened.writer.trim(point).unwrap();
    drop(opened.writer);
    memory.protect(None);
    let mut again = reopen_log(&storage, &dir(), config(SMALL), &opened.reader).unwrap();
    assert!(!again.writer.expire_spares(Duration::ZERO, true).unwrap());
    assert!(same(&all_entries(&again.reader), &all));
}
