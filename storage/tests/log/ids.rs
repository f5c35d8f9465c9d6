//! The tables of message ids: every id is found, whatever happens to the files, or the damage is
//! reported.

use std::cell::Cell;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{HybridTime, MessageId, Term};
use quorate_storage::{
    Crash, IdFiles, IdMergeLimits, IdPosition, IdTables, NewIds, OpenError, OpenedLog, ReadError,
    ReadMode, SimulatedStorage, Storage,
};

use crate::fixture::*;
use crate::twice::crash_twice;

const SEGMENT: u64 = 1 << 20;
const UNLIMITED: IdMergeLimits = IdMergeLimits {
    ids: u64::MAX,
    micros: u64::MAX,
};

fn id(number: u64) -> MessageId {
    MessageId::new(u128::from(number) << 70 | 5)
}

/// Ten records share a batch.
fn position(number: u64) -> IdPosition {
    IdPosition {
        offset: offset(number),
        term: Term::new(1 + number / 100),
        time: time(number),
    }
}

fn time(number: u64) -> HybridTime {
    HybridTime::from_parts(1_000 + number / 10, 0)
}

/// Adds the ids of these offsets, whose ends are multiples of ten.
fn add_within(files: &Arc<IdFiles>, offsets: Range<u64>, limits: IdMergeLimits) {
    let mut new = NewIds::default();
    for first in offsets.step_by(10) {
        new.push(
            position(first),
            (0..10_u8).map(|at| id(first + u64::from(at))),
        );
    }
    files.add(new, limits);
}

pub fn add(files: &Arc<IdFiles>, offsets: Range<u64>) {
    add_within(files, offsets, UNLIMITED);
}

/// Checks that of the ids below `asked`, exactly those of these offsets are found.
#[track_caller]
pub fn assert_finds(tables: &IdTables, offsets: Range<u64>, asked: u64) {
    let ids: Vec<_> = (0..asked).map(id).collect();
    let found = tables.find(&ids, 0, ReadMode::Blocking).unwrap().unwrap();
    let expected: Vec<_> = offsets
        .map(|number| (number as u32, position(number)))
        .collect();
    assert!(
        found == expected,
        "{} ids instead of {}",
        found.len(),
        expected.len()
    );
}

fn log_with(records: u32) -> (Arc<SimulatedStorage>, Arc<dyn Storage>, OpenedLog) {
    let (memory, storage) = memory();
    let mut opened = create(&storage, SEGMENT);
    opened
        .writer
        .write(&[Place::start().data(records, 0)], true)
        .unwrap();
    (memory, storage, opened)
}

fn id_files(storage: &Arc<dyn Storage>) -> Vec<PathBuf> {
    let names = names(storage)
        .into_iter()
        .filter(|name| name.contains("ids"));
    names.map(|name| dir().join(name)).collect()
}

#[test]
fn ids_are_found_through_merges_and_a_restart() {
    let (_, storage, opened) = log_with(7_000);
    let files = opened.reader.ids();
    (0..70).for_each(|table| add(&files, table * 100..table * 100 + 100));
    assert!(id_files(&storage).len() < 15, "{:?}", id_files(&storage));
    assert_finds(&files.tables(), 0..7_000, 8_000);
    let recent = files.tables().find(
        &[id(4_999), id(5_000)],
        time(5_000).micros(),
        ReadMode::Blocking,
    );
    assert_eq!(recent.unwrap(), Some(vec![(1, position(5_000))]));
    drop(opened);
    assert_finds(
        &open(&storage, SEGMENT).reader.ids().tables(),
        0..7_000,
        8_000,
    );
}

#[test]
fn stored_tables_with_small_filters_are_read_and_merged() {
    let (memory, storage, opened) = log_with(900);
    drop(opened);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v3/ids");
    for file in std::fs::read_dir(golden).unwrap().map(Result::unwrap) {
        memory.plant(
            &dir().join(file.file_name()),
            &std::fs::read(file.path()).unwrap(),
        );
    }
    let versions = || -> Vec<u8> {
        let tables = id_files(&storage).into_iter();
        tables
            .filter(|path| path.extension().is_some())
            .map(|path| memory.contents(&path).unwrap())
            .map(|table| table.last_chunk::<1_024>().unwrap()[11])
            .collect()
    };

    let opened = open(&storage, SEGMENT);
    let files = opened.reader.ids();
    assert_eq!(files.tables().cut(), time(99));
    add(&files, 400..500);
    assert_eq!(versions(), [1, 1, 1, 2]);
    assert_finds(&files.tables(), 100..500, 900);

    (5..9).for_each(|table| add(&files, table * 100..(table + 1) * 100));
    assert_eq!(versions(), [2]);
    drop(opened);
    assert_finds(
        &open(&storage, SEGMENT).reader.ids().tables(),
        100..900,
        900,
    );
}

#[test]
fn late_merges_leave_no_more_tables_than_timely_ones() {
    let ends = |limits: IdMergeLimits| -> Vec<_> {
        let (_, _, opened) = log_with(1);
        let files = opened.reader.ids();
        let mut end = 0;
        for table in 0..60 {
            let first = end;
            end += if table % 13 == 4 { 120 } else { 100 };
            add_within(&files, first..end, limits);
        }

        add(&files, end..end + 100);
        files.tables().extents().map(|(end, ..)| end).collect()
    };

    assert_eq!(ends(IdMergeLimits::default()), ends(UNLIMITED));
}

#[test]
fn tables_larger_than_a_step_of_their_merge_lose_no_id() {
    let (_, _, opened) = log_with(1);
    let files = opened.reader.ids();
    (0..8).for_each(|table| add(&files, table * 9_000..(table + 1) * 9_000));
    assert_eq!(files.tables().extents().count(), 1);
    assert_finds(&files.tables(), 0..72_000, 73_000);
}

#[test]
fn tables_stay_apart_beyond_the_limits_of_a_merge() {
    for (ids, micros, tables) in [(80, 7, 1), (79, 7, 8), (80, 6, 8)] {
        let (_, _, opened) = log_with(1);
        let files = opened.reader.ids();
        (0..8).for_each(|table| {
            add_within(
                &files,
                table * 10..table * 10 + 10,
                IdMergeLimits { ids, micros },
            )
        });
        assert_eq!(files.tables().extents().count(), tables);
    }
}

#[test]
fn quick_search_gives_up_without_filters_or_if_long() {
    let (_, _, opened) = log_with(1);
    let files = opened.reader.ids();
    add(&files, 0..20_000);
    let tables = files.tables();
    let quick = |ids: Vec<MessageId>| {
        tables
            .find(&ids, 0, ReadMode::NoWait)
            .unwrap()
            .map(|found| found.len())
    };
    assert_eq!(quick(vec![id(1)]), None);
    assert_finds(&tables, 0..1, 1);
    assert_eq!(quick((0..1_000).map(id).collect()), Some(1_000));
    assert_eq!(
        quick((0..129).map(|number| id(number * 100)).collect()),
        None
    );
    tables.unload();
    assert_eq!(quick(vec![id(1)]), None);
}

#[test]
fn interrupted_search_continues_where_it_stopped() {
    let (_, _, opened) = log_with(1);
    let files = opened.reader.ids();
    (0..3).for_each(|table| add(&files, table * 20_000..(table + 1) * 20_000));
    let tables = files.tables();
    // Each of the 600 ids that exist takes two pages, and a quick search reads at most 256.
    let ids: Vec<_> = (0..700).map(|number| id(number * 100)).collect();
    let expected = tables.find(&ids, 0, ReadMode::Blocking).unwrap();
    assert_eq!(expected.as_ref().unwrap().len(), 600);
    for quick_runs in 1..=4 {
        let mut lookup = tables.lookup(ids.clone(), 0);
        for _ in 0..quick_runs {
            assert_eq!(lookup.run(ReadMode::NoWait).unwrap(), None);
        }
        // What is left after four runs fits into a fifth.
        let mode = match quick_runs {
            4 => ReadMode::NoWait,
            _ => ReadMode::Blocking,
        };
        assert_eq!(lookup.run(mode).unwrap(), expected);
    }
}

/// The ids of a table in the crash tests. Eight such tables have more than the 64 pages of ids that
/// are written at once.
const TABLE: u64 = 450;

fn log_with_tables(records: u64, tables: u64) -> (Arc<SimulatedStorage>, OpenedLog) {
    let (memory, _, opened) = log_with(records as u32);
    (0..tables).for_each(|table| add(&opened.reader.ids(), table * TABLE..(table + 1) * TABLE));
    (memory, opened)
}

/// A replay writes the eighth table, which is merged with the others, and one more; then the merged
/// one expires.
#[test]
fn writing_and_merging_of_tables_survives_two_crashes() {
    let (durable, cut) = (Cell::new(offset(0)), time(8 * TABLE - 1));
    let replay = |storage: &Arc<dyn Storage>| {
        let Ok(opened) = try_open(storage, SEGMENT) else {
            return false;
        };
        let files = opened.reader.ids();
        for table in 7..9 {
            if files.tables().end() == offset(table * TABLE) {
                add(&files, table * TABLE..(table + 1) * TABLE);
            }
        }
        durable.set(durable.get().max(files.tables().end()));
        if files.tables().extents().count() == 2 {
            files.forget(offset(8 * TABLE), cut);
        }
        files.tables().cut() == cut
    };
    crash_twice(
        2,
        || {
            durable.set(offset(7 * TABLE));
            (log_with_tables(9 * TABLE, 7).0, ())
        },
        replay,
        |storage, (), what| {
            let opened = open(storage, SEGMENT);
            let files = opened.reader.ids();
            files
                .require(durable.get())
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            let tables = files.tables();
            let start = if tables.cut() == cut { 8 * TABLE } else { 0 };
            assert_finds(&tables, start..tables.end().get(), 9 * TABLE);
            assert_eq!(
                id_files(storage).len(),
                tables.extents().count() + usize::from(start > 0),
                "{what}"
            );
        },
    );
}

/// The log ends inside a merged table, whose inputs a crash has left, and before another table.
#[test]
fn cut_of_ids_beyond_the_log_survives_two_crashes() {
    let end = 7 * TABLE + 50;
    let (source, opened) = log_with_tables(1, 7);
    let storage: Arc<dyn Storage> = source.clone();
    let tables = || {
        id_files(&storage)
            .into_iter()
            .map(|path| (source.contents(&path).unwrap(), path))
    };
    let mut left: Vec<_> = tables().collect();
    (7..9).for_each(|table| add(&opened.reader.ids(), table * TABLE..(table + 1) * TABLE));
    left.extend(tables());
    let footer = left[7].0.last_chunk::<1_024>().unwrap();
    assert!(
        u64::from_le_bytes(footer[44..52].try_into().unwrap()) > 64,
        "pages of ids"
    );
    crash_twice(
        2,
        || {
            let (memory, _) = log_with_tables(end, 0);
            left.iter()
                .for_each(|(bytes, path)| memory.plant(path, bytes));
            (memory.clone(), memory)
        },
        |storage| try_open(storage, SEGMENT).is_ok(),
        |storage, memory, what| {
            let mut opened = open(storage, SEGMENT);
            assert_eq!(opened.reader.ids().tables().end(), offset(end), "{what}");
            // Later records have other ids at these offsets, so those that were cut off must not
            // return.
            let mut place = Place::after(&all_entries(&opened.reader)[0]);
            opened
                .writer
                .write(&[place.data(2 * TABLE as u32, 0)], true)
                .unwrap();
            add(&opened.reader.ids(), end..end + 10);
            drop(opened);
            memory.crash(Crash::Synced);
            assert_finds(
                &open(storage, SEGMENT).reader.ids().tables(),
                0..end + 10,
                9 * TABLE,
            );
        },
    );
}

/// A log with a start file and three tables.
fn three_tables() -> (Arc<SimulatedStorage>, Arc<dyn Storage>) {
    let (memory, storage, opened) = log_with(400);
    (0..4).for_each(|table| add(&opened.reader.ids(), table * 100..table * 100 + 100));
    opened.reader.ids().forget(offset(100), time(99));
    (memory, storage)
}

#[test]
fn missing_empty_or_swapped_file_is_damage() {
    for at in 0..4 {
        for fault in ["missing", "empty", "swapped"] {
            let (memory, storage) = three_tables();
            let paths = id_files(&storage);
            match fault {
                "missing" => storage.remove(&paths[at]).unwrap(),
                "empty" => memory.plant(&paths[at], &[]),
                _ => memory.plant(&paths[at], &memory.contents(&paths[(at + 1) % 3]).unwrap()),
            }
            let opened = open(&storage, SEGMENT);
            let files = opened.reader.ids();
            let required = files.require(offset(400));
            assert!(
                matches!(required, Err(OpenError::Damaged { .. })),
                "{fault} {at}"
            );
            files.clear(offset(400)).unwrap();
            drop(opened);
            open(&storage, SEGMENT)
                .reader
                .ids()
                .require(offset(400))
                .unwrap();
        }
    }
}

#[test]
fn flipped_bit_in_any_page_fails_the_search_and_the_check() {
    let (memory, storage) = three_tables();
    let path = &id_files(&storage)[1];
    let intact = memory.contents(path).unwrap();
    for at in (500..intact.len()).step_by(1_024) {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        memory.plant(path, &bytes);
        let files = open(&storage, SEGMENT).reader.ids();
        if files.require(offset(400)).is_err() {
            assert!(at > intact.len() - 1_024, "opening reads only the footer");
            continue;
        }
        let ids: Vec<_> = (0..400).map(id).collect();
        let found = files.tables().find(&ids, 0, ReadMode::Blocking);
        assert!(matches!(found, Err(ReadError::Damaged { .. })), "{at}");
        let newest = files.tables().check().step().unwrap().unwrap();
        assert!(
            matches!(newest.step(), Err(ReadError::Damaged { .. })),
            "{at}"
        );
    }
}

#[test]
fn full_disk_costs_the_oldest_ids_only_when_urgent() {
    let (memory, disk) = memory();
    let reserved = quorate_storage::ReservedStorage::new(disk, "reserve".into(), Box::new(|| ()));
    reserved.refill();
    let storage: Arc<dyn Storage> = Arc::new(reserved);
    let opened = create(&storage, SEGMENT);
    let files = opened.reader.ids();
    add(&files, 0..100);
    add(&files, 100..200);
    memory.limit_space(Some(100));
    add(&files, 200..300);
    files.retry();
    assert_finds(&files.tables(), 0..200, 400);
    memory.limit_space(None);
    files.retry();
    assert_finds(&files.tables(), 0..300, 400);
    memory.limit_space(Some(100));
    add(&files, 300..400);
    files.hurry();
    assert_eq!(files.tables().cut(), time(99));
    memory.limit_space(None);
    files.retry();
    assert_finds(&files.tables(), 100..400, 500);
    memory.limit_space(Some(0));
    add(&files, 400..500);
    files.hurry();
    for _ in 0..3 {
        memory.limit_space(Some(0));
        files.retry();
    }
    let tables = files.tables();
    assert_eq!(
        (tables.end(), tables.count(), tables.cut()),
        (offset(500), 0, time(499))
    );
    assert_eq!(id_files(&storage), [dir().join("ids")]);
}

#[test]
fn closed_log_changes_no_file() {
    let (_, storage, opened) = log_with(100);
    let files = opened.reader.ids();
    drop(opened);
    add(&files, 0..100);
    assert_eq!(id_files(&storage), [] as [PathBuf; 0]);
}

#[test]
fn golden_id_files_are_read_and_written_alike() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v8/ids");
    let (memory, storage) = three_tables();
    for path in id_files(&storage) {
        let kept = golden.join(path.file_name().unwrap());
        let written = memory.contents(&path).unwrap();
        if std::env::var_os("QUORATE_GENERATE").is_some() && !kept.exists() {
            std::fs::create_dir_all(&golden).unwrap();
            std::fs::write(&kept, &written).unwrap();
        }
        assert!(
            std::fs::read(&kept).unwrap() == written,
            "{}",
            kept.display()
        );
    }
    let tables = open(&storage, SEGMENT).reader.ids().tables();
    assert_eq!(tables.cut(), time(99));
    assert_finds(&tables, 100..400, 500);
}
