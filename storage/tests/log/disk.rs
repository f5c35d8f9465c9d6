//! Logs on a real file system.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::{
    Access, DeletedFiles, DiskStorage, Entry, IoPool, LogReader, OpenedLog, ReadMode, ReadOutcome,
    RestoringStorage, Storage, create_log, open_log,
};

use crate::fixture::*;

pub(crate) fn volume() -> (tempfile::TempDir, Arc<dyn Storage>) {
    (
        tempfile::tempdir().unwrap(),
        Arc::new(DiskStorage::with_fixed_space()),
    )
}

pub(crate) fn reopen(storage: &Arc<dyn Storage>, root: &Path, segment_bytes: u64) -> OpenedLog {
    open_log(storage, &root.join(DIR), config(segment_bytes)).unwrap()
}

pub(crate) fn start(storage: &Arc<dyn Storage>, root: &Path, segment_bytes: u64) -> OpenedLog {
    create_log(storage, &root.join(DIR), IDENTITY, &initial_checkpoint()).unwrap();
    reopen(storage, root, segment_bytes)
}

#[test]
fn log_on_disk_is_complete_after_reopening() {
    let (root, storage) = volume();
    let mut opened = start(&storage, root.path(), 200_000);
    let written = entries(400, 2_000);
    for part in written.chunks(16) {
        opened.writer.write(part, true).unwrap();
    }
    assert!(same(&all_entries(&opened.reader), &written));
    drop(opened);
    let opened = reopen(&storage, root.path(), 200_000);
    assert_eq!(opened.recovery.truncated, None);
    assert!(same(&all_entries(&opened.reader), &written));
    opened.writer.close().unwrap();
    let opened = reopen(&storage, root.path(), 200_000);
    assert!(same(&all_entries(&opened.reader), &written));
}

#[test]
fn preallocation_never_overwrites_entries() {
    let (root, storage) = volume();
    let mut opened = start(&storage, root.path(), 64 << 20);
    let written = entries(3_000, 3_000);
    for part in written.chunks(5) {
        opened.writer.write(part, part.len() % 2 == 1).unwrap();
    }
    opened.writer.write(&[], true).unwrap();
    assert!(same(&all_entries(&opened.reader), &written));
    drop(opened);
    let opened = reopen(&storage, root.path(), 64 << 20);
    assert!(same(&all_entries(&opened.reader), &written));
}

#[test]
fn zeros_are_written_only_ahead_of_many_small_flushes() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(DiskStorage::with_fixed_space());
    let storage: Arc<dyn Storage> = disk.clone();
    let mut opened = start(&storage, root.path(), 64 << 20);
    let has_zeros = || {
        disk.wait_idle();
        let dir = root.path().join(DIR);
        let files = storage.list(&dir).unwrap();
        let segment = files.iter().find(|file| file.name.ends_with(".seg"));
        let bytes = fs::read(dir.join(&segment.unwrap().name)).unwrap();
        bytes.ends_with(&[0; 16 << 10])
    };
    let written = entries(1_030, 3_000);
    let (mixed, small) = written.split_at(1_000);
    let (postponed, small) = small.split_at(20);
    for part in mixed.chunks(100) {
        opened.writer.write(&part[..99], true).unwrap();
        opened.writer.write(&part[99..], true).unwrap();
        assert!(!has_zeros());
    }
    for one in postponed.chunks(1) {
        opened.writer.postpone_zeros();
        opened.writer.write(one, true).unwrap();
    }
    assert!(!has_zeros());
    for one in small.chunks(1) {
        opened.writer.write(one, true).unwrap();
    }
    // A volume that is nearly full keeps its space for entries.
    let space = storage.space(root.path()).unwrap();
    assert!(has_zeros() || space.free < space.total / 7);
}

#[test]
fn small_flush_never_waits_for_many_zeros() {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 64 << 20);
    let len = || {
        let files = storage.list(&dir()).unwrap();
        let segment = files.iter().find(|file| file.name.ends_with(".seg"));
        let path = dir().join(&segment.unwrap().name);
        memory.contents(&path).unwrap().len()
    };
    let mut steps = Vec::new();
    for one in entries(100, 20_000).chunks(1) {
        let before = len();
        opened.writer.write(one, true).unwrap();
        steps.push(len() - before);
    }
    let largest = steps.into_iter().max().unwrap();
    assert!((256 << 10..280 << 10).contains(&largest), "{largest}");
}

#[test]
fn zeros_follow_what_is_written_and_go_when_idle() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(DiskStorage::with_fixed_space());
    let storage: Arc<dyn Storage> = disk.clone();
    let mut opened = start(&storage, root.path(), 64 << 20);
    let zeros = || {
        disk.wait_idle();
        let dir = root.path().join(DIR);
        let files = storage.list(&dir).unwrap();
        let segment = files.iter().find(|file| file.name.ends_with(".seg"));
        let bytes = fs::read(dir.join(&segment.unwrap().name)).unwrap();
        bytes.iter().rev().take_while(|byte| **byte == 0).count()
    };
    let written = entries(120, 100);
    for (round, part) in written.chunks(40).enumerate() {
        // In the second round no ack waits for the flushes, as when a journal is rotated.
        let is_awaited = round != 1;
        for one in part.chunks(1) {
            opened.writer.write(one, is_awaited).unwrap();
            if !is_awaited {
                opened.writer.write(&[], true).unwrap();
            }
            disk.wait_idle();
        }
        let expected = if is_awaited {
            32 << 10..96 << 10
        } else {
            0..256
        };
        assert!(expected.contains(&zeros()), "{round}: {}", zeros());
        opened.writer.write(&[], true).unwrap();
        assert!(zeros() < 256, "{round}: {}", zeros());
    }
    drop(opened);
    let opened = reopen(&storage, root.path(), 64 << 20);
    assert!(same(&all_entries(&opened.reader), &written));
}

#[test]
fn entries_can_be_read_after_their_cache_was_released() {
    let (root, storage) = volume();
    let mut opened = start(&storage, root.path(), 3 << 20);
    let written = entries(3_000, 3_000);
    for (number, part) in written.chunks(50).enumerate() {
        opened.writer.write(part, number % 2 == 0).unwrap();
        opened.writer.release_cache();
    }
    assert!(same(&all_entries(&opened.reader), &written));
}

fn read_from_memory_if_possible(
    reader: &LogReader,
    from: u64,
) -> Vec<quorate_protocol::RecordBatch> {
    let mode = ReadMode::NoWait;
    match reader
        .read(offset(from), offset(u64::MAX), 1 << 20, mode)
        .unwrap()
    {
        ReadOutcome::Batches(batches) => batches,
        ReadOutcome::WouldBlock => read(reader, from, u64::MAX, 1 << 20),
    }
}

#[test]
fn readers_stay_correct_while_the_log_is_truncated() {
    let (root, storage) = volume();
    let mut opened = start(&storage, root.path(), 300_000);
    let mut kept: Vec<Entry> = entries(60, 2_000);
    opened.writer.write(&kept, true).unwrap();
    let reader = opened.reader.clone();
    let (sender, receiver) = std::sync::mpsc::channel();
    let worker = reader.clone();
    storage.submit(
        IoPool::Read,
        Box::new(move || {
            let mut rounds = 0_u64;
            while receiver.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                // No truncation reaches the first third.
                let from = worker.log_end().get() / 3;
                assert!(!read_from_memory_if_possible(&worker, from).is_empty());
                let first = worker.first_index();
                let last = worker.last_index();
                match worker.entries(last, last.next(), 1 << 20) {
                    Ok(found) => assert!(found.len() <= 1),
                    Err(quorate_storage::ReadError::NoEntry { .. }) => {}
                    Err(error) => panic!("{first}..{last}: {error}"),
                }
                rounds += 1;
            }
            assert!(rounds > 0);
        }),
    );
    for term in 2..40 {
        kept.truncate(kept.len() - 30);
        let mut place = Place {
            term,
            ..Place::after(kept.last().unwrap())
        };
        let fresh: Vec<Entry> = (0..31).map(|_| place.data(1, 2_000)).collect();
        opened.writer.write(&fresh, true).unwrap();
        kept.extend(fresh);
    }
    sender.send(()).unwrap();
    assert!(same(&all_entries(&reader), &kept));
}

fn replace_by_copy(path: &Path) {
    let copy = path.with_extension("copy");
    fs::copy(path, &copy).unwrap();
    fs::rename(copy, path).unwrap();
}

#[test]
fn replaced_segment_is_restored_by_a_check_or_a_roll() {
    for (segment_bytes, is_checked) in [(1 << 20, true), (8_000, false)] {
        let (root, disk) = volume();
        let restoring = Arc::new(RestoringStorage::new(Arc::clone(&disk), root.path()));
        let mut opened = start(&(Arc::clone(&restoring) as _), root.path(), segment_bytes);
        let path = root.path().join(segment(2));
        // An editor keeps the old file under another name.
        fs::hard_link(&path, root.path().join("backup")).unwrap();
        let all = entries(24, 900);
        for part in all[..4].chunks(2) {
            replace_by_copy(&path);
            opened.writer.write(part, true).unwrap();
            if is_checked {
                assert_eq!(restoring.check_all(), DeletedFiles::default());
            }
        }
        opened.writer.write(&all[4..], true).unwrap();
        opened.writer.close().unwrap();
        let reopened = reopen(&disk, root.path(), segment_bytes);
        assert!(same(&all_entries(&reopened.reader), &all));
    }
}

#[test]
fn replaced_file_is_restored_before_it_is_opened_again() {
    let (root, disk) = volume();
    let restoring = RestoringStorage::new(disk, root.path());
    let path = root.path().join("partitions");
    let first = restoring.open(&path, Access::CreateNew).unwrap();
    replace_by_copy(&path);
    first.set_len(7).unwrap();
    let second = restoring.open(&path, Access::Write).unwrap();
    assert_eq!(second.len().unwrap(), 7);
    second.set_len(3).unwrap();
    assert_eq!(first.len().unwrap(), 3);
}
