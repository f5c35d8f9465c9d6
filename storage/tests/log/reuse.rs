//! Segment recycling: the file of a removed segment is reused for a new one, and its stale bytes
//! are never read.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::{Crash, Entry, OpenedLog, SimulatedStorage, Storage};

use crate::fixture::*;

const SEGMENT: u64 = 8_000;

fn has_spare(storage: &Arc<dyn Storage>) -> bool {
    names(storage).iter().any(|name| name.ends_with(".tmp"))
}

/// A log of several segments, the first two of which were removed. Their files were kept.
fn trimmed(all: &[Entry]) -> (Arc<SimulatedStorage>, Arc<dyn Storage>, OpenedLog) {
    let (memory, storage) = memory();
    let mut opened = create(&storage, SEGMENT);
    for part in all.chunks(3) {
        opened.writer.write(part, true).unwrap();
    }
    let base = opened.reader.segments()[2].base_index.get();
    let boundary = checkpoint_at(&opened.reader, base - 1, seed_of(&memory, base));
    opened.checkpoints.write(&boundary).unwrap();
    opened.writer.trim(boundary.index).unwrap();
    assert!(has_spare(&storage));
    (memory, storage, opened)
}

/// The entries from the first one in the log on.
fn kept<'a>(opened: &OpenedLog, all: &'a [Entry]) -> &'a [Entry] {
    let first = opened.reader.first_index().get() as usize;
    &all[first - 2..]
}

#[test]
fn new_segment_uses_the_file_of_a_removed_one() {
    let all = entries(24, 900);
    let (memory, storage, mut opened) = trimmed(&all[..16]);
    let mut written = 16;
    while has_spare(&storage) {
        let next = written + 1;
        opened.writer.write(&all[written..next], true).unwrap();
        written = next;
    }
    let active = opened.reader.segments().pop().unwrap();
    let file = memory.contents(&segment(active.base_index.get())).unwrap();
    assert!(
        file.len() as u64 > active.bytes.get(),
        "no old bytes follow"
    );
    assert!(same(
        &all_entries(&opened.reader),
        kept(&opened, &all[..written])
    ));
    drop(opened);
    memory.crash(Crash::Process);
    let opened = open(&storage, SEGMENT);
    assert_eq!(
        opened.recovery.truncated, None,
        "old bytes are no torn write"
    );
    assert!(same(
        &all_entries(&opened.reader),
        kept(&opened, &all[..written])
    ));
}

#[test]
fn crash_while_a_file_is_used_again_loses_no_entry() {
    let all = entries(30, 900);
    let whole = {
        let (memory, _, mut opened) = trimmed(&all[..16]);
        let before = memory.changes();
        opened.writer.write(&all[16..], true).unwrap();
        memory.changes() - before
    };
    for stop in 0..=whole {
        let seeds = (0..6).map(|seed| Crash::Seeded(seed * 1000 + stop));
        for crash in [Crash::Process, Crash::Synced].into_iter().chain(seeds) {
            let (memory, storage, mut opened) = trimmed(&all[..16]);
            memory.stop_after(stop);
            let done = opened.writer.write(&all[16..], true).is_ok();
            drop(opened);
            memory.crash(crash);
            let opened = open(&storage, SEGMENT);
            let found = all_entries(&opened.reader);
            let what = format!("stopped after {stop} of {whole} changes, {crash:?}");
            let expected = kept(&opened, &all);
            assert!(same(&found, &expected[..found.len()]), "{what}");
            let least = if done { all.len() } else { 16 };
            let last = opened.reader.last_index().get() as usize;
            assert!(last > least, "{what}: {last}");
            assert!(!has_spare(&storage), "{what}");
        }
    }
}

#[test]
fn idle_log_keeps_no_spare_file() {
    let all = entries(16, 900);
    let (_, storage, opened) = trimmed(&all);
    opened.writer.close().unwrap();
    assert!(!has_spare(&storage));
}

#[test]
fn crash_while_few_of_many_removed_files_are_kept_leaves_no_gap() {
    let all = entries(50, 900);
    // Two segments are begun between two removals, of which the second removes more.
    let prepare = || {
        let (memory, storage, mut opened) = trimmed(&all[..32]);
        let count = opened.reader.segments().len();
        let mut written = 32;
        while opened.reader.segments().len() < count + 2 {
            let next = written + 1;
            opened.writer.write(&all[written..next], true).unwrap();
            written = next;
        }
        let segments = opened.reader.segments();
        let base = segments[segments.len() - 1].base_index.get();
        let boundary = checkpoint_at(&opened.reader, base - 1, seed_of(&memory, base));
        opened.checkpoints.write(&boundary).unwrap();
        (memory, storage, opened, boundary.index)
    };
    let whole = {
        let (memory, _, mut opened, until) = prepare();
        let before = memory.changes();
        opened.writer.trim(until).unwrap();
        memory.changes() - before
    };
    for stop in 0..=whole {
        for crash in [Crash::Process, Crash::Synced, Crash::Seeded(stop)] {
            let (memory, storage, mut opened, until) = prepare();
            memory.stop_after(stop);
            let _ = opened.writer.trim(until);
            drop(opened);
            memory.crash(crash);
            let what = format!("stopped after {stop} of {whole} changes, {crash:?}");
            let opened = try_open(&storage, SEGMENT).unwrap_or_else(|e| panic!("{what}: {e}"));
            let found = all_entries(&opened.reader);
            assert!(same(&found, &kept(&opened, &all)[..found.len()]), "{what}");
        }
    }
}

/// A log whose newest segment has the file of a removed one, with old bytes after its frames, and
/// which has a further spare file. Also returns how many entries are written.
fn reusing(all: &[Entry]) -> (Arc<SimulatedStorage>, Arc<dyn Storage>, OpenedLog, usize) {
    let (memory, storage, mut opened) = trimmed(&all[..16]);
    let count = opened.reader.segments().len();
    let mut written = 16;
    while opened.reader.segments().len() == count {
        opened.writer.write(&all[written..=written], true).unwrap();
        written += 1;
    }
    assert!(has_spare(&storage) && has_old_bytes(&memory, &opened));
    (memory, storage, opened, written)
}

fn has_old_bytes(memory: &SimulatedStorage, opened: &OpenedLog) -> bool {
    let active = opened.reader.segments().pop().unwrap();
    let file = memory.contents(&segment(active.base_index.get())).unwrap();
    file.len() as u64 > active.bytes.get()
}

fn expire(opened: &mut OpenedLog, seconds: u64) -> bool {
    let elapsed = Duration::from_secs(seconds);
    opened.writer.expire_spares(elapsed, false).unwrap()
}

#[test]
fn idle_log_frees_removed_segments_after_10_seconds() {
    let (memory, storage, mut opened, _) = reusing(&entries(30, 900));
    assert!(expire(&mut opened, 0) && expire(&mut opened, 9));
    assert!(has_spare(&storage) && has_old_bytes(&memory, &opened));
    assert!(!expire(&mut opened, 1));
    assert!(!has_spare(&storage) && !has_old_bytes(&memory, &opened));
}

#[test]
fn busy_log_frees_removed_segments_after_45_seconds() {
    let all = entries(30, 900);
    let (memory, storage, mut opened, written) = reusing(&all);
    let mut place = Place::after(&all[written - 1]);
    for seconds in [22, 22, 1] {
        assert!(has_spare(&storage) && has_old_bytes(&memory, &opened));
        opened.writer.write(&[place.blank()], true).unwrap();
        assert_eq!(expire(&mut opened, seconds), seconds > 1);
    }
    assert!(!has_spare(&storage) && !has_old_bytes(&memory, &opened));
}

#[test]
fn low_disk_frees_removed_segments_at_once() {
    for reported in [true, false] {
        let (memory, storage, mut opened, _) = reusing(&entries(30, 900));
        memory.limit_space((!reported).then_some(0));
        let kept = opened.writer.expire_spares(Duration::ZERO, reported);
        assert!(!kept.unwrap());
        assert!(!has_spare(&storage) && !has_old_bytes(&memory, &opened));
    }
}

#[test]
fn leader_closes_a_segment_unless_it_is_empty() {
    let (_, storage) = memory();
    let mut opened = create(&storage, 1 << 20);
    let mut place = Place::start();
    let all = [
        place.roll(),
        place.data(1, 10),
        place.blank(),
        place.roll(),
        place.data(1, 10),
    ];
    let mut roller = opened.recovery.roller;
    opened.writer.write(&all, true).unwrap();
    let begins = all.each_ref().map(|entry| roller.note(entry));
    assert_eq!(begins, [false, false, false, true, false]);
    assert_eq!(opened.writer.roller(), roller);
    let segments = opened.reader.segments();
    let bases: Vec<_> = segments.iter().map(|one| one.base_index).collect();
    assert_eq!(bases, [all[0].index, all[3].index]);
}

#[test]
fn crash_while_space_is_freed_loses_no_entry() {
    let mut all = entries(30, 900);
    let written = reusing(&all).3;
    all.truncate(written);
    let mut place = Place::after(&all[written - 1]);
    all.extend([place.data(1, 100), place.roll(), place.data(1, 100)]);
    // Returns how many entries are acknowledged.
    let free = |opened: &mut OpenedLog| {
        if opened.writer.expire_spares(Duration::ZERO, true).is_err() {
            return written;
        }
        let later = all[written..].chunks(1);
        let done = later.take_while(|entry| opened.writer.write(entry, true).is_ok());
        written + done.count()
    };
    let whole = {
        let (memory, _, mut opened, _) = reusing(&all);
        let before = memory.changes();
        assert_eq!(free(&mut opened), all.len());
        memory.changes() - before
    };
    for stop in 0..=whole {
        let seeds = (0..6).map(|seed| Crash::Seeded(seed * 1000 + stop));
        for crash in [Crash::Process, Crash::Synced].into_iter().chain(seeds) {
            let (memory, storage, mut opened, _) = reusing(&all);
            memory.stop_after(stop);
            let acknowledged = free(&mut opened);
            drop(opened);
            memory.crash(crash);
            let what = format!("stopped after {stop} of {whole} changes, {crash:?}");
            let mut opened = try_open(&storage, SEGMENT).unwrap_or_else(|e| panic!("{what}: {e}"));
            let held = opened.reader.last_index().get() as usize - 1;
            assert!(held >= acknowledged, "{what}");
            opened.writer.write(&all[held..], true).unwrap();
            let found = all_entries(&opened.reader);
            assert!(same(&found, kept(&opened, &all)), "{what}");
            let newest = opened.reader.segments().pop().unwrap();
            assert_eq!(newest.base_index, all[written + 1].index, "{what}");
        }
    }
}
