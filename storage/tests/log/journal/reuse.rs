//! Generations in reused files: old bytes are neither records nor damage, and hide no damage.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use quorate_protocol::{ReplicaId, Term};
use quorate_storage::{
    Crash, HardState, Journal, SimulatedStorage, Storage, WriteError, create_log,
};

use super::{LARGE_SEGMENT, LOGS, ROOT, Shard, assert_restored, crashes, identity, log_dir};
use crate::fixture::*;
use crate::salvage::salvaged;
use crate::twice::crash_twice;

const PAGE: usize = 4096;
const SECTOR: usize = 512;
/// The length of a value with which the frame of each append fills one page. So an intact old frame
/// follows the last new one.
static VALUE: LazyLock<usize> = LazyLock::new(|| {
    let fills_page = |len: &usize| {
        let (memory, storage) = memory();
        Shard::create(&storage).write(&entries(1, *len)).unwrap();
        memory.contents(&file_of(&storage, 1)).unwrap().len() == 2 * PAGE
    };
    (1_800..1_900).find(fills_page).unwrap()
});

impl Shard {
    fn append(&mut self, count: usize) -> Result<(), WriteError> {
        for _ in 0..count {
            let mut place = self.acked[0].last().map_or_else(Place::start, Place::after);
            self.write(&[place.data(1, *VALUE)])?;
        }
        Ok(())
    }

    fn reuse(&mut self) -> Result<(), WriteError> {
        let save = |record| (self.states.borrow_mut()).write(&[(Journal::RECORD, record)], true);
        let mut logs = self.logs.iter_mut();
        let flush = || logs.try_for_each(|log| log.writer.write(&[], true));
        self.journal.rotate_reusing(&save, flush)
    }
}

/// Generation 1 has the first four entries and waits for reuse; generation 2 has the fifth.
fn with_spare() -> (Arc<SimulatedStorage>, Arc<dyn Storage>, Shard) {
    let (memory, storage) = memory();
    for log in 0..LOGS {
        create_log(
            &storage,
            &log_dir(log),
            identity(log),
            &initial_checkpoint(),
        )
        .unwrap();
    }

    let mut shard = Shard::open_sized(&storage, LOGS, LARGE_SEGMENT).unwrap();
    for count in [4, 1] {
        shard.reuse().unwrap();
        shard.append(count).unwrap();
    }
    (memory, storage, shard)
}

/// Generations that are shorter than their files, longer, and empty.
fn reuse_each_file_twice(shard: &mut Shard) -> Result<(), WriteError> {
    for count in [2, 2, 0, 1] {
        shard.reuse()?;
        shard.append(count)?;
    }
    shard.rotate(false)
}

fn file_of(storage: &Arc<dyn Storage>, generation: u64) -> PathBuf {
    let dir = Path::new(ROOT).join(generation.to_string());
    let mut files = storage.list(&dir).unwrap().into_iter();
    dir.join(files.find(|file| file.name.ends_with(".seg")).unwrap().name)
}

/// An empty log would take the copies of generation 1 if the journal gave them back.
fn assert_no_old_copy(storage: &Arc<dyn Storage>, what: &str) {
    let dir = Path::new("g/empty");
    create_log(storage, dir, identity(0), &initial_checkpoint()).unwrap();
    let (found, _) = salvaged(storage, dir);
    assert!(found.iter().all(|entry| entry.index > index(5)), "{what}");

    if let Ok(shard) = Shard::open(storage, 0) {
        let log = shard
            .journal
            .open_log(dir, identity(0), config(LARGE_SEGMENT), None, None);
        assert!(all_entries(&log.unwrap().reader).is_empty(), "{what}");
    }
}

#[test]
fn reused_file_keeps_its_blocks_and_gets_no_zeros() {
    let (memory, storage, mut shard) = with_spare();
    shard.append(19).unwrap();
    shard.reuse().unwrap();
    let old = memory.contents(&file_of(&storage, 2)).unwrap();
    assert_eq!(old.len(), PAGE + 20 * PAGE);

    shard.reuse().unwrap();
    shard.append(10).unwrap();
    let new = memory.contents(&file_of(&storage, 4)).unwrap();
    let untouched = PAGE + 10 * PAGE..old.len();
    assert!(new[untouched.clone()] == old[untouched]);
}

#[test]
fn power_cut_at_any_step_of_reuse_gives_only_new_records() {
    for stop in 0.. {
        let mut is_whole = false;
        for crash in crashes(stop) {
            let (memory, storage, mut shard) = with_spare();
            memory.stop_after(stop);
            is_whole = reuse_each_file_twice(&mut shard).is_ok();
            memory.crash(crash);

            let what = format!("stopped after {stop} changes, {crash:?}");
            let (found, damage) = salvaged(&storage, &log_dir(0));
            assert!(damage.is_empty(), "{what}: {damage:?}");
            assert!(
                same(&found[..shard.acked[0].len()], &shard.acked[0]),
                "{what}"
            );
            assert_no_old_copy(&storage, &what);
            assert_restored(&storage, &shard.acked, &what);
        }
        if is_whole {
            return assert!(stop > 100);
        }
    }
}

#[test]
fn two_crashes_while_copies_move_to_reused_files_lose_nothing() {
    crash_twice(
        2,
        || {
            let (memory, _, mut shard) = with_spare();
            shard.reuse().unwrap();
            shard.append(2).unwrap();
            memory.crash(Crash::Synced);
            (memory, shard.acked)
        },
        |storage| {
            let opened = Shard::open_sized(storage, 1, LARGE_SEGMENT);
            opened.is_ok_and(|mut shard| (0..3).all(|_| shard.reuse().is_ok()))
        },
        |storage, acked, what| assert_restored(storage, acked, what),
    );
}

#[test]
fn failed_flush_at_any_step_of_reuse_loses_nothing() {
    for syncs in 0.. {
        let (memory, storage, mut shard) = with_spare();
        memory.fail_sync_after(syncs);
        if reuse_each_file_twice(&mut shard).is_ok() {
            return assert!(syncs > 40);
        }

        let what = format!("after {syncs} flushes");
        memory.crash(Crash::Process);
        let reopened = Shard::open_sized(&storage, LOGS, LARGE_SEGMENT).unwrap();
        reopened.assert_has(&shard.acked, &what);
        drop(reopened);

        memory.crash(Crash::Synced);
        assert_restored(&storage, &shard.acked, &what);
    }
}

#[test]
fn full_disk_only_delays_reuse() {
    for space in (0..12_000).step_by(100) {
        let (memory, storage, mut shard) = with_spare();
        memory.limit_space(Some(space));
        let done = reuse_each_file_twice(&mut shard);
        assert!(matches!(done, Ok(()) | Err(WriteError::Temporary { .. })));

        memory.limit_space(None);
        for _ in 0..3 {
            shard.reuse().unwrap();
            shard.append(1).unwrap();
        }
        memory.crash(Crash::Synced);
        assert_restored(&storage, &shard.acked, &format!("{space} bytes free"));
    }
}

/// The disk has acknowledged a write, but kept the old bytes.
#[test]
fn lost_write_in_a_reused_file_is_damage() {
    let marked_end = 3 * PAGE;
    let sectors = (PAGE..marked_end).step_by(SECTOR).map(|at| at..at + SECTOR);
    for lost in sectors.chain([0..PAGE, PAGE..2 * PAGE, PAGE..5 * PAGE, 0..5 * PAGE]) {
        let (memory, storage, mut shard) = with_spare();
        let old = memory.contents(&file_of(&storage, 1)).unwrap();
        shard.reuse().unwrap();
        shard.append(3).unwrap();
        memory.crash(Crash::Synced);

        let what = format!("{lost:?}");
        let path = file_of(&storage, 3);
        let mut bytes = memory.contents(&path).unwrap();
        bytes[lost.clone()].copy_from_slice(&old[lost]);
        memory.plant(&path, &bytes);

        let refusal = Shard::open(&storage, 0).err().expect(&what);
        assert!(refusal.contains("damaged"), "{what}: {refusal}");
        assert_no_old_copy(&storage, &what);
    }
}

#[test]
fn state_log_that_misses_a_reused_generation_is_refused() {
    let (memory, storage, mut shard) = with_spare();
    shard.reuse().unwrap();
    shard.append(2).unwrap();
    memory.crash(Crash::Synced);

    let only_second = HardState {
        term: Term::new(2),
        vote: ReplicaId::new(77),
        commit: index(2),
    };
    let refusal = Journal::open(&storage, Path::new(ROOT), Some(only_second), 77).unwrap_err();
    assert!(
        refusal.to_string().contains("has lost the record"),
        "{refusal}"
    );
}

#[test]
fn deleted_spare_is_replaced_by_a_new_file() {
    let (memory, storage, mut shard) = with_spare();
    storage.remove(&file_of(&storage, 1)).unwrap();
    shard.reuse().unwrap();
    shard.append(1).unwrap();

    memory.crash(Crash::Synced);
    assert_restored(&storage, &shard.acked, "");
}

#[test]
fn old_copies_leave_the_disk_after_two_more_rotations() {
    let (memory, storage, mut shard) = with_spare();
    shard.reuse().unwrap();
    shard.reuse().unwrap();
    assert_eq!(memory.contents(&file_of(&storage, 3)).unwrap().len(), PAGE);

    shard.rotate(false).unwrap();
    assert!(storage.list(Path::new(ROOT)).unwrap().is_empty());
}
