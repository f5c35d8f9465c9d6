//! The check that reads the files of an open log by name, and from the device.

use std::path::PathBuf;

use quorate_storage::{
    Access, CheckScope, DeviceCheck, LogReader, ReadError, SimulatedStorage, Storage,
};

use crate::fixture::{checkpoint_at, create, dir, entries, memory, names, segment};

fn failures(mut check: DeviceCheck) -> Vec<PathBuf> {
    let mut failed = Vec::new();
    while !check.is_done() {
        match check.step() {
            Ok(_) => {}
            Err(ReadError::Damaged { path, .. } | ReadError::Io { path, .. }) => failed.push(path),
            Err(error) => panic!("{error}"),
        }
    }
    failed
}

fn check_all(log: &LogReader) -> Vec<PathBuf> {
    failures(DeviceCheck::new(log, &CheckScope::All))
}

/// The first file with each ending fails while it is changed, cut or deleted, and only then.
pub fn assert_covers(memory: &SimulatedStorage, log: &LogReader, endings: &[&str]) {
    for ending in endings {
        let mut names = names(log.storage()).into_iter();
        let path = dir().join(names.find(|name| name.ends_with(ending)).unwrap());
        let assert_fails = || {
            let alone = failures(DeviceCheck::new(log, &CheckScope::File(path.clone())));
            assert_eq!(alone, [path.as_path()]);
            assert_eq!(check_all(log), alone);
        };
        let bytes = memory.contents(&path).unwrap();
        for at in [0, bytes.len() / 2, bytes.len() - 1] {
            let mut changed = bytes.clone();
            changed[at] ^= 0x80;
            memory.plant(&path, &changed);
            assert_fails();
        }
        memory.plant(&path, &bytes[..bytes.len() / 2]);
        assert_fails();
        memory.remove(&path).unwrap();
        assert_fails();
        memory.plant(&path, &bytes);
        assert!(check_all(log).is_empty(), "{ending}");
    }
}

#[test]
fn changed_or_deleted_file_fails_until_it_is_restored() {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 32 << 10);
    opened.writer.write(&entries(40, 2_000), true).unwrap();
    assert_covers(&memory, &opened.reader, &[".seg", ".ckpt", "replica.json"]);
}

#[test]
fn frames_longer_than_a_step_and_unflushed_ones_pass() {
    for len in [400_000, (1 << 20) + 1] {
        let (_, storage) = memory();
        let mut opened = create(&storage, 3 << 20);
        opened.writer.write(&entries(3, len), false).unwrap();
        assert!(check_all(&opened.reader).is_empty());
    }
}

#[test]
fn check_fails_when_only_the_page_cache_has_the_entries() {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 1 << 20);
    opened.writer.write(&entries(3, 2_000), false).unwrap();
    memory.fail_sync_after(0);
    let file = storage.open(&segment(2), Access::Write).unwrap();
    file.sync_data().unwrap_err();
    assert_eq!(crate::fixture::all_entries(&opened.reader).len(), 3);
    assert_eq!(check_all(&opened.reader), [segment(2)]);
}

#[test]
fn truncation_and_retention_during_a_check_are_no_damage() {
    let (_, storage) = memory();
    let mut opened = create(&storage, 32 << 10);
    let all = entries(40, 2_000);
    opened.writer.write(&all, true).unwrap();
    let check = DeviceCheck::new(&opened.reader, &CheckScope::All);
    let first = opened.reader.segments()[0];
    let checkpoint = checkpoint_at(&opened.reader, first.last_index.get(), first.chain);
    opened.checkpoints.write(&checkpoint).unwrap();
    opened.writer.trim(first.last_index).unwrap();
    opened.checkpoints.remove_below(first.last_index).unwrap();
    opened.writer.write(&all[20..21], true).unwrap();
    assert!(failures(check).is_empty());
}

#[test]
fn later_checkpoint_replaces_a_missing_first_one() {
    let (_, storage) = memory();
    let mut opened = create(&storage, 32 << 10);
    opened.writer.write(&entries(40, 2_000), true).unwrap();
    let segments = opened.reader.segments();
    for sealed in &segments[..2] {
        let checkpoint = checkpoint_at(&opened.reader, sealed.last_index.get(), sealed.chain);
        opened.checkpoints.write(&checkpoint).unwrap();
    }
    opened.writer.trim(segments[0].last_index).unwrap();
    let later = segments[1].last_index;
    opened.checkpoints.remove_below(later).unwrap();
    let check = DeviceCheck::new(&opened.reader, &CheckScope::All);
    assert_eq!(failures(check).len(), 0);
}

#[test]
fn check_that_resumes_after_each_file_covers_a_growing_log() {
    let (memory, storage) = memory();
    let mut log = create(&storage, 8_000);
    // Each entry fills a segment.
    let all = entries(30, 5_000);
    let (old, new) = all.split_at(5);
    log.writer.write(old, true).unwrap();
    let damaged = [5, 4, 3, 2].map(segment);
    for path in &damaged {
        memory.plant(path, b"damaged");
    }

    let mut next = None::<String>;
    let mut failed = Vec::new();
    for growth in new.chunks(2) {
        let mut check =
            DeviceCheck::new(&log.reader, &CheckScope::All).resuming_at(next.as_deref());
        if let Err(ReadError::Damaged { path, .. }) = check.step() {
            failed.push(path);
        }
        if check.is_done() {
            return assert_eq!(failed, damaged);
        }
        next = check.next_file().map(str::to_owned);
        log.writer.write(growth, true).unwrap();
    }
    panic!("the check does not end");
}
