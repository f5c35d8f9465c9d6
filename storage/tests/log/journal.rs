//! The journal: entries that it has made durable are in their logs after any crash.

mod reuse;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{ReplicaId, Term};
use quorate_storage::{
    Crash, DiskStorage, Entry, HardState, Journal, JournalWrite, LogIdentity, OpenError, OpenedLog,
    SimulatedStorage, StateLog, Storage, WriteError, create_log,
};

use crate::fixture::*;
use crate::salvage::salvaged;
use crate::twice::crash_twice;

const SEGMENT: u64 = 8_000;
/// The length at which a batch of the journal is full.
const BATCH: usize = 1 << 20;
const ROOT: &str = "state/partitions-journal";
const LOGS: usize = 2;

/// What a broker has: a state log, the journal, and logs that use it.
struct Shard {
    journal: Journal,
    states: RefCell<StateLog>,
    logs: Vec<OpenedLog>,
    /// The entries of each log that were acknowledged.
    acked: Vec<Vec<Entry>>,
}

fn log_dir(log: usize) -> PathBuf {
    format!("g/{log}").into()
}

fn identity(log: usize) -> LogIdentity {
    let replica = ReplicaId::new(10 + log as u64);
    LogIdentity {
        replica,
        ..IDENTITY
    }
}

fn failed(error: impl ToString) -> String {
    error.to_string()
}

impl Shard {
    fn create(storage: &Arc<dyn Storage>) -> Self {
        for log in 0..LOGS {
            create_log(storage, &log_dir(log), identity(log), &initial_checkpoint()).unwrap();
        }
        let mut shard = Self::open(storage, LOGS).unwrap();
        shard.rotate(true).unwrap();
        shard
    }

    /// Opens the journal and the first `logs` logs.
    fn open(storage: &Arc<dyn Storage>, logs: usize) -> Result<Self, String> {
        Self::open_sized(storage, logs, SEGMENT)
    }

    fn open_sized(storage: &Arc<dyn Storage>, logs: usize, segment: u64) -> Result<Self, String> {
        let (states, saved) =
            StateLog::open(storage, &PathBuf::from("state/partitions").into()).map_err(failed)?;
        let saved = saved.get(&Journal::RECORD).copied();
        let journal = Journal::open(storage, Path::new(ROOT), saved, 77).map_err(failed)?;
        let open =
            |log| journal.open_log(&log_dir(log), identity(log), config(segment), None, None);
        let logs = (0..logs).map(open).collect::<Result<_, _>>();
        Ok(Self {
            logs: logs.map_err(failed)?,
            journal,
            states: RefCell::new(states),
            acked: vec![Vec::new(); LOGS],
        })
    }

    /// Writes the same entries to every open log, as a broker does.
    fn write(&mut self, entries: &[Entry]) -> Result<(), WriteError> {
        let first = usize::try_from(entries[0].index.get() - 2).unwrap();
        self.acked
            .iter_mut()
            .for_each(|acked| acked.truncate(first));
        let mut write = JournalWrite::default();
        for log in &mut self.logs {
            if !Journal::stage(&mut write, &mut log.writer, entries) {
                log.writer.write(entries, true)?;
            }
        }
        if self.journal.append(write)?.is_none() {
            for log in &mut self.logs {
                log.writer.write(&[], true)?;
            }
        }
        for acked in &mut self.acked {
            acked.extend_from_slice(entries);
        }
        Ok(())
    }

    fn rotate(&mut self, begin: bool) -> Result<(), WriteError> {
        let save = |record| (self.states.borrow_mut()).write(&[(Journal::RECORD, record)], true);
        let mut logs = self.logs.iter_mut();
        let flush = || logs.try_for_each(|log| log.writer.write(&[], true));
        self.journal.rotate(begin, &save, flush)
    }

    fn assert_has(&self, acked: &[Vec<Entry>], what: &str) {
        for (log, acked) in self.logs.iter().zip(acked) {
            let found = all_entries(&log.reader);
            assert!(found.len() >= acked.len(), "{what}: {}", found.len());
            assert!(same(&found[..acked.len()], acked), "{what}");
        }
    }
}

/// Checks the logs after a power cut, then after a clean restart, and then after a kill. The first
/// start may repair in memory what the disk still has.
fn assert_survives(storage: &Arc<dyn Storage>, segment: u64, acked: &[Vec<Entry>], what: &str) {
    let start = |when| {
        let what = format!("{what}, {when}");
        let opened = Shard::open_sized(storage, LOGS, segment);
        let shard = opened.unwrap_or_else(|error| panic!("{what}: {error}"));
        shard.assert_has(acked, &what);
        shard
    };

    let mut shard = start("first start");
    shard.rotate(false).unwrap();
    for log in shard.logs.drain(..) {
        log.writer.close().unwrap();
    }
    drop(shard);

    drop(start("after a clean stop"));
    start("after a kill");
}

fn after(entry: &Entry, term: u64, len: usize) -> Entry {
    Place {
        term,
        ..Place::after(entry)
    }
    .data(1, len)
}

/// Appends, begins segments, replaces entries, and rotates in both ways.
fn busy_day(shard: &mut Shard) -> Result<(), WriteError> {
    let old = entries(9, 700);
    old[..3].chunks(1).try_for_each(|one| shard.write(one))?;
    shard.rotate(true)?;
    old[3..].chunks(2).try_for_each(|two| shard.write(two))?;
    let mut last = old[6].clone();
    for step in 0..4 {
        last = after(&last, 2, 100);
        shard.write(std::slice::from_ref(&last))?;
        if step == 2 {
            shard.rotate(false)?;
        }
    }
    Ok(())
}

fn crashes(stop: u64) -> impl Iterator<Item = Crash> {
    let seeded = (0..4).map(move |seed| Crash::Seeded(seed * 1000 + stop));
    [Crash::Process, Crash::Synced].into_iter().chain(seeded)
}

#[test]
fn crash_at_any_file_operation_keeps_acknowledged_entries() {
    for stop in 0.. {
        let mut whole = false;
        for crash in crashes(stop) {
            let (memory, storage) = memory();
            let mut shard = Shard::create(&storage);
            memory.stop_after(stop);
            whole = busy_day(&mut shard).is_ok();
            let what = format!("stopped after {stop} changes, {crash:?}");
            memory.crash(crash);
            let reopened = Shard::open(&storage, LOGS).expect(&what);
            reopened.assert_has(&shard.acked, &what);
            drop(reopened);

            memory.crash(Crash::Synced);
            assert_survives(&storage, SEGMENT, &shard.acked, &what);
        }
        if whole {
            assert!(stop > 50);
            return;
        }
    }
}

#[test]
fn journal_restores_entries_that_skip_offsets() {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    let all = skipping(7, 200);
    all.chunks(2).for_each(|two| shard.write(two).unwrap());
    memory.crash(Crash::Synced);
    assert_survives(&storage, SEGMENT, &shard.acked, "after a power cut");
    let reopened = Shard::open(&storage, LOGS).unwrap();
    assert_eq!(
        reopened.logs[0].reader.log_end(),
        all[6].batch.next_offset()
    );
}

#[test]
fn record_that_skips_a_generation_is_damage() {
    let (_, storage) = memory();
    let open = |first| {
        let saved = HardState {
            term: Term::new(4),
            vote: ReplicaId::new(77),
            commit: index(first),
        };
        Journal::open(&storage, Path::new(ROOT), Some(saved), 77)
    };
    assert!(open(5).unwrap().is_empty());
    assert!(matches!(open(6), Err(OpenError::Damaged { .. })));
}

/// A power cut has taken three acknowledged entries from each log.
fn after_power_cut() -> (Arc<SimulatedStorage>, Arc<dyn Storage>, Vec<Vec<Entry>>) {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    for entry in entries(3, 200) {
        shard.write(&[entry]).unwrap();
    }
    memory.crash(Crash::Synced);
    (memory, storage, shard.acked)
}

#[test]
fn log_alone_lacks_what_only_the_journal_has_flushed() {
    let (_, storage, acked) = after_power_cut();
    let alone = quorate_storage::open_log(&storage, &log_dir(0), config(SEGMENT)).unwrap();
    assert!(all_entries(&alone.reader).is_empty());
    assert_survives(&storage, SEGMENT, &acked, "");
}

const LARGE_SEGMENT: u64 = 64 << 20;

/// A power cut has taken one entry from the first log, and more than a batch of the journal from
/// the second.
fn after_large_power_cut() -> (Arc<SimulatedStorage>, Vec<Vec<Entry>>) {
    let (memory, storage) = memory();
    drop(Shard::create(&storage));
    let mut shard = Shard::open_sized(&storage, LOGS, LARGE_SEGMENT).unwrap();
    shard.rotate(true).unwrap();
    let all = entries(12, BATCH / 10);
    shard.write(&all[..1]).unwrap();
    shard.logs.remove(0);
    shard.write(&all[1..]).unwrap();
    shard.acked[0].truncate(1);
    memory.crash(Crash::Synced);
    (memory, shard.acked)
}

fn assert_restored(storage: &Arc<dyn Storage>, acked: &[Vec<Entry>], what: &str) {
    assert_survives(storage, LARGE_SEGMENT, acked, what);
}

/// One log gets its entries back, and those of the other are carried over to the next generation.
#[test]
fn two_crashes_in_the_recovery_of_the_journal_lose_nothing() {
    crash_twice(
        2,
        after_large_power_cut,
        |storage| {
            let opened = Shard::open_sized(storage, 1, LARGE_SEGMENT);
            opened.is_ok_and(|mut shard| shard.rotate(false).is_ok())
        },
        |storage, acked, what| assert_restored(storage, acked, what),
    );
}

/// Version 0.3 named a generation before it wrote the copies, so a crash could leave any part of
/// them.
#[test]
fn partly_written_generation_does_not_replace_the_older_one() {
    for length in [0, BATCH / 2, BATCH * 5 / 4] {
        let (memory, acked) = after_large_power_cut();
        let storage: Arc<dyn Storage> = memory.clone();
        let shard = Shard::open(&storage, 0).unwrap();
        let save = |record| (shard.states.borrow_mut()).write(&[(Journal::RECORD, record)], true);
        let stop = || {
            memory.stop_after(0);
            Ok(())
        };
        shard.journal.rotate(false, &save, stop).unwrap_err();
        memory.crash(Crash::Synced);
        let whole = memory.contents(&segment_of(3)).unwrap();
        memory.plant(&segment_of(3), &whole[..4096 + length]);
        let (found, damage) = salvaged(&storage, &log_dir(1));
        assert!(same(&found, &acked[1]) && damage.is_empty(), "{damage:?}");
        assert_restored(&storage, &acked, &format!("{length} bytes"));
    }
}

/// Version 0.3 can then read the journal too, after a return to it.
#[test]
fn generation_is_named_only_when_its_copies_are_durable() {
    let (memory, storage, _) = after_power_cut();
    let shard = Shard::open(&storage, 0).unwrap();
    let save = |_| {
        let durable = storage.read_from_device(&segment_of(2), 0, BATCH).unwrap();
        assert!(durable.windows(200).any(|value| value == [4; 200]));
        memory.stop_after(0);
        Ok(())
    };
    // Only the removal of the old generation meets the stopped machine, and that is no error.
    shard.journal.rotate(false, &save, || Ok(())).unwrap();
    memory.crash(Crash::Synced);
    assert!(storage.exists(&segment_of(2)).unwrap());
    drop(Shard::open(&storage, 0).unwrap());
    assert!(!storage.exists(&segment_of(2)).unwrap());
}

/// The record may be saved later, and the copies of its generation would then replace newer entries
/// of the older one.
#[test]
fn journal_takes_no_append_after_its_record_found_no_space() {
    let (_, storage, _) = after_power_cut();
    let mut shard = Shard::open(&storage, 1).unwrap();
    shard.rotate(true).unwrap();
    let full = |_| {
        let (path, source) = (ROOT.into(), std::io::ErrorKind::StorageFull.into());
        Err(WriteError::Temporary { path, source })
    };
    shard.journal.rotate(true, &full, || Ok(())).unwrap_err();
    assert_eq!(shard.journal.append(JournalWrite::default()).unwrap(), None);
    shard.rotate(true).unwrap();
    assert!(
        shard
            .journal
            .append(JournalWrite::default())
            .unwrap()
            .is_some()
    );
}

#[test]
fn commit_hint_is_checked_after_the_entries_are_restored() {
    let (_, storage, _) = after_power_cut();
    let journal = Shard::open(&storage, 0).unwrap().journal;
    let open = |committed| {
        let saved = HardState {
            term: Term::new(1),
            vote: ReplicaId::new(0),
            commit: index(committed),
        };
        journal.open_log(&log_dir(0), identity(0), config(SEGMENT), Some(saved), None)
    };
    assert!(matches!(open(5), Err(OpenError::Damaged { .. })));
    assert_eq!(open(4).unwrap().recovery.last_index, index(4));
}

/// As in figure 8 of the Raft paper, an entry is replaced and comes back.
#[test]
fn replaced_entry_does_not_displace_its_successor() {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    let old = entries(3, 100);
    old.chunks(1).try_for_each(|one| shard.write(one)).unwrap();
    shard.write(&[after(&old[0], 2, 100)]).unwrap();
    shard.write(&old[1..2]).unwrap();
    shard.write(&[after(&old[1], 3, 100)]).unwrap();
    memory.crash(Crash::Synced);
    assert_survives(&storage, SEGMENT, &shard.acked, "");
}

#[test]
fn replaced_entries_do_not_continue_a_different_log() {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    let old = entries(3, 100);
    old.chunks(1).try_for_each(|one| shard.write(one)).unwrap();
    shard.write(&[after(&old[0], 1, 101)]).unwrap();
    memory.crash(Crash::Synced);
    assert_survives(&storage, SEGMENT, &shard.acked, "");
    let reopened = Shard::open(&storage, LOGS).unwrap();
    assert!(same(
        &all_entries(&reopened.logs[0].reader),
        &shard.acked[0]
    ));
}

#[test]
fn full_disk_at_any_point_loses_no_acknowledged_entry() {
    for space in (0..60_000).step_by(500) {
        let (memory, storage) = memory();
        let mut shard = Shard::create(&storage);
        memory.limit_space(Some(space));
        let done = busy_day(&mut shard);
        assert!(matches!(done, Ok(()) | Err(WriteError::Temporary { .. })));
        memory.limit_space(None);
        if space % 1000 == 0 {
            shard.rotate(true).unwrap();
        }
        memory.crash(Crash::Synced);
        let what = format!("{space} bytes free");
        assert_survives(&storage, SEGMENT, &shard.acked, &what);
    }
}

#[test]
fn failed_flush_at_any_point_loses_no_acknowledged_entry() {
    for syncs in 0.. {
        let (memory, storage) = memory();
        let mut shard = Shard::create(&storage);
        memory.fail_sync_after(syncs);
        if busy_day(&mut shard).is_ok() {
            return assert!(syncs > 20);
        }
        let what = format!("after {syncs} flushes");
        memory.crash(Crash::Process);
        let reopened = Shard::open(&storage, LOGS).unwrap();
        reopened.assert_has(&shard.acked, &what);
        drop(reopened);

        memory.crash(Crash::Synced);
        assert_survives(&storage, SEGMENT, &shard.acked, &what);
    }
}

#[test]
fn generation_that_cannot_be_removed_is_removed_later() {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    memory.protect(segment_of(1).to_str());
    busy_day(&mut shard).unwrap();
    assert!(storage.exists(&segment_of(1)).unwrap());
    memory.protect(None);
    shard.rotate(true).unwrap();
    assert!(!storage.exists(&segment_of(1)).unwrap());
}

#[test]
fn generation_that_cannot_be_opened_only_delays_a_rotation() {
    let all = entries(2, 100);
    let mut delayed = 0;
    for syncs in 0.. {
        let (memory, storage) = memory();
        let mut shard = Shard::create(&storage);
        memory.fail_sync_after(syncs);
        match shard.rotate(true) {
            Ok(()) => break,
            Err(WriteError::Temporary { .. }) => delayed += 1,
            Err(_) => continue,
        }
        shard.write(&all[..1]).unwrap();
        shard.rotate(true).unwrap();
        shard.write(&all[1..]).unwrap();
        memory.crash(Crash::Synced);
        let what = format!("after {syncs} flushes");
        assert_survives(&storage, SEGMENT, &shard.acked, &what);
    }
    assert!(delayed > 0);
}

fn segment_of(generation: u64) -> PathBuf {
    format!("{ROOT}/{generation}/00000000000000000002.seg").into()
}

#[test]
fn missing_or_damaged_journal_is_refused() {
    let (memory, storage, _) = after_power_cut();
    let mut bytes = memory.contents(&segment_of(1)).unwrap();
    bytes[4096 + 200] ^= 1;
    memory.plant(&segment_of(1), &bytes);
    assert!(Shard::open(&storage, 0).err().unwrap().contains("damaged"));
    storage.remove(&segment_of(1)).unwrap();
    assert!(
        Shard::open(&storage, 0)
            .err()
            .unwrap()
            .contains("no segment")
    );
    let moved = Path::new("state/moved");
    storage.rename(Path::new(ROOT), moved).unwrap();
    assert!(
        Shard::open(&storage, 0)
            .err()
            .unwrap()
            .contains("holds no log")
    );
}

#[test]
fn older_journal_and_that_of_another_directory_are_refused() {
    let (_, storage, _) = after_power_cut();
    let saved = StateLog::open(&storage, &PathBuf::from("state/partitions").into())
        .unwrap()
        .1[&Journal::RECORD];
    let open = |saved| Journal::open(&storage, Path::new(ROOT), Some(saved), 1);
    let term = Term::new(2);
    let newer = open(HardState { term, ..saved });
    assert!(matches!(newer, Err(OpenError::Absent { .. })));
    let vote = ReplicaId::new(78);
    let other = open(HardState { vote, ..saved });
    assert!(matches!(other, Err(OpenError::Damaged { .. })));
    open(saved).unwrap();
}

#[test]
fn last_rotation_leaves_no_file_unless_a_log_is_unopened() {
    let (_, storage, _) = after_power_cut();
    let mut shard = Shard::open(&storage, 1).unwrap();
    shard.rotate(false).unwrap();
    assert!(!shard.journal.is_empty());
    shard.journal.forget(identity(1).replica);
    shard.rotate(false).unwrap();
    assert!(shard.journal.is_empty());
    assert!(storage.list(Path::new(ROOT)).unwrap().is_empty());
}

#[test]
fn only_entries_of_existing_replicas_are_carried_over() {
    let (_, storage, acked) = after_power_cut();
    let mut shard = Shard::open(&storage, 0).unwrap();
    shard
        .journal
        .retain(|replica| replica == identity(0).replica);
    shard.rotate(false).unwrap();
    let reopened = Shard::open(&storage, LOGS).unwrap();
    reopened.assert_has(&acked[..1], "the replica that exists");
    assert!(all_entries(&reopened.logs[1].reader).is_empty());
}

#[test]
fn journal_of_version_1_can_be_read() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/journal-v1");
    let (memory, storage, acked) = after_power_cut();
    let generation = Path::new(ROOT).join("1");
    let names = storage.list(&generation).unwrap();
    if std::env::var_os("QUORATE_GENERATE").is_some() && !golden.exists() {
        std::fs::create_dir(&golden).unwrap();
        for file in &names {
            let bytes = memory.contents(&generation.join(&file.name)).unwrap();
            std::fs::write(golden.join(&file.name), bytes).unwrap();
        }
    }
    for file in names {
        storage.remove(&generation.join(file.name)).unwrap();
    }
    for file in DiskStorage::new().list(&golden).unwrap() {
        let bytes = std::fs::read(golden.join(&file.name)).unwrap();
        memory.plant(&generation.join(file.name), &bytes);
    }
    assert_survives(&storage, SEGMENT, &acked, "");
}

#[test]
fn salvage_finds_acknowledged_entries_after_any_crash() {
    for stop in 0.. {
        let mut whole = false;
        for crash in crashes(stop) {
            let (memory, storage) = memory();
            let mut shard = Shard::create(&storage);
            memory.stop_after(stop);
            whole = busy_day(&mut shard).is_ok();
            memory.crash(crash);
            let changes = memory.changes();
            let found = [0, 1].map(|log| salvaged(&storage, &log_dir(log)));
            assert_eq!(memory.changes(), changes);
            let reopened = Shard::open(&storage, LOGS).unwrap();
            for (log, (entries, damage)) in found.iter().enumerate() {
                let what = format!("stopped after {stop} changes, {crash:?}: {damage:?}");
                let started = all_entries(&reopened.logs[log].reader);
                assert!(damage.is_empty(), "{what}");
                assert!(entries.len() >= started.len(), "{what}");
                assert!(same(&entries[..started.len()], &started), "{what}");
            }
        }
        if whole {
            return;
        }
    }
}

#[test]
fn salvage_names_a_damaged_journal_and_reads_the_rest() {
    let (memory, storage) = memory();
    let mut shard = Shard::create(&storage);
    for entry in entries(6, 200) {
        shard.write(&[entry]).unwrap();
    }
    memory.crash(Crash::Synced);
    let segment = Path::new(ROOT).join("1/00000000000000000002.seg");
    let mut bytes = memory.contents(&segment).unwrap();
    let second = bytes.windows(200).position(|value| value == [3; 200]);
    bytes[second.unwrap()] ^= 1;
    memory.plant(&segment, &bytes);
    assert!(Shard::open(&storage, LOGS).is_err());
    let (found, damage) = salvaged(&storage, &log_dir(0));
    let mut expected = shard.acked[0].clone();
    expected.remove(1);
    assert!(same(&found, &expected));
    assert!(damage[0].contains("the journal lacks"), "{damage:?}");

    storage.remove(&segment).unwrap();
    let (found, damage) = salvaged(&storage, &log_dir(0));
    assert!(found.is_empty());
    assert!(damage[0].contains("partitions-journal/1"), "{damage:?}");
}

#[test]
fn salvage_names_the_journal_of_another_directory() {
    let (_, storage, _) = after_power_cut();
    let (root, aside) = (Path::new(ROOT), Path::new("state/aside"));
    storage.rename(root, aside).unwrap();
    let other = Journal::open(&storage, root, None, 78).unwrap();
    other.rotate(true, &|_| Ok(()), || Ok(())).unwrap();
    let (found, damage) = salvaged(&storage, &log_dir(0));
    assert!(found.is_empty());
    assert!(damage[0].contains("another data directory"), "{damage:?}");
}
