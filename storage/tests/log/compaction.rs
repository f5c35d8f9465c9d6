//! Compaction: each pass keeps the newest record of every key, at every crash and on every replica.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use quorate_protocol::{Offset, RecordBatch, ReplicaId, Term, records};
use quorate_storage::{
    Access, CompactionOrder, Entry, LogIdentity, LogReader, OpenError, OpenedLog, PassError,
    ReadError, ReservedStorage, SimulatedStorage, SnapshotImport, SnapshotVerifier, Storage,
    create_log, install_snapshot,
};

use crate::fixture::*;
use crate::twice::crash_twice;

const SEGMENT: u64 = 6_000;
/// A pass over these logs has several parts.
const PART: u64 = 1_500;

type Values = BTreeMap<String, (u64, String)>;

/// Batches with random keys. One record in eight is a tombstone. With an odd seed, offsets are
/// skipped as in a copy.
fn history(seed: u64, batches: usize, keys: u64) -> Vec<Entry> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut random = move |below: u64| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state % below
    };
    let mut place = Place::start();
    let batch = |number: usize| {
        if number % 11 == 10 {
            return place.blank();
        }
        if seed % 2 == 1 && number.is_multiple_of(5) {
            return place.skip(if number % 4 == 3 { 1 << 33 } else { 3 });
        }
        let records: Vec<_> = (0..=random(4))
            .map(|record| {
                let value = format!("{number}.{record}{}", "-".repeat(random(90) as usize));
                (
                    format!("key-{}", random(keys)),
                    (random(8) > 0).then_some(value),
                )
            })
            .collect();
        place.keyed(&records)
    };
    (0..batches).map(batch).collect()
}

fn decoded(batch: &RecordBatch) -> Vec<(u64, String, Option<String>)> {
    let payload = batch.payload();
    let all = records(&payload, batch.record_count(), batch.base_timestamp_us());
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let record = |(offset, record): (u64, Result<quorate_protocol::RecordView<'_>, _>)| {
        let record = record.unwrap();
        (offset, text(record.key.unwrap()), record.value.map(text))
    };
    (batch.base_offset().get()..).zip(all).map(record).collect()
}

/// The newest value of each key after these records.
fn values(records: impl IntoIterator<Item = (u64, String, Option<String>)>) -> Values {
    let mut values = Values::new();
    for (offset, key, value) in records {
        match value {
            Some(value) => values.insert(key, (offset, value)),
            None => values.remove(&key),
        };
    }
    values
}

fn written_values(all: &[Entry]) -> Values {
    let data = all.iter().filter(|entry| !entry.batch.attributes().control);
    values(data.flat_map(|entry| decoded(&entry.batch)))
}

/// All records of a log, read in small pieces.
fn stored(reader: &LogReader) -> Vec<(u64, String, Option<String>)> {
    let mut next = reader.log_start().get();
    let end = reader.log_end().get();
    let mut all: Vec<(u64, _, _)> = Vec::new();
    while next < end {
        let batches = read(reader, next, end, 700);
        let Some(last) = batches.last() else { break };
        let records = batches.iter().flat_map(decoded);
        all.extend(records.filter(|(offset, ..)| *offset >= next));
        next = last.next_offset().get();
    }
    assert!(all.is_sorted_by(|one, next| one.0 < next.0));
    all
}

fn newest_record(
    reader: &LogReader,
    key: &str,
    end: Offset,
) -> Result<Option<RecordBatch>, PassError> {
    let found = reader.find_key(key.as_bytes(), end)?;
    Ok(reader.record_of_key(key.as_bytes(), found)?)
}

fn check(opened: &OpenedLog, all: &[Entry], what: &str) {
    let expected = written_values(all);
    assert_eq!(values(stored(&opened.reader)), expected, "{what}");
    let end = opened.reader.log_end();
    for key in (0..40).map(|number| format!("key-{number}")) {
        let found = newest_record(&opened.reader, &key, end)
            .unwrap()
            .map(|batch| decoded(&batch).remove(0));
        let found = found.map(|(offset, _, value)| (offset, value.unwrap()));
        assert_eq!(found, expected.get(&key).cloned(), "{what}: {key}");
    }
}

fn write(storage: &Arc<dyn Storage>, all: &[Entry], segment: u64) -> OpenedLog {
    let mut opened = create(storage, segment);
    for part in all.chunks(3) {
        opened.writer.write(part, true).unwrap();
    }
    opened
}

fn order(pass: u64, until: Offset, drop_below: u64) -> CompactionOrder {
    CompactionOrder {
        pass,
        until,
        drop_below: Offset::new(drop_below),
    }
}

/// Does a pass, or completes the interrupted one and then this one.
fn compact(reader: &LogReader, order: CompactionOrder) -> Result<(), PassError> {
    compact_into(reader, order, PART)
}

fn compact_into(reader: &LogReader, order: CompactionOrder, part: u64) -> Result<(), PassError> {
    while reader.newest_pass() != Some((order, true)) {
        let mut pass = reader.compact(order).with_parts_of(part);
        while !pass.step()?.ended {}
    }
    Ok(())
}

fn keep_index(reader: &LogReader) {
    let mut upkeep = reader.keep_index();
    while upkeep.step(reader.log_end()).unwrap().is_some() {}
}

/// Removes the segments that the compacted files replace.
fn trim(memory: &SimulatedStorage, opened: &mut OpenedLog) {
    let done = opened.reader.compacted_until();
    let segments = opened.reader.segments();
    let old = segments
        .iter()
        .rfind(|one| one.sealed && one.next_offset <= done);
    let Some(last) = old.map(|segment| segment.last_index.get()) else {
        return;
    };
    let chain = seed_of(memory, last + 1);
    let checkpoint = checkpoint_at(&opened.reader, last, chain);
    opened.checkpoints.write(&checkpoint).unwrap();
    opened.writer.trim(checkpoint.index).unwrap();
}

/// The compacted files and their bytes.
fn files(memory: &SimulatedStorage, storage: &Arc<dyn Storage>) -> BTreeMap<String, Vec<u8>> {
    let names = names(storage)
        .into_iter()
        .filter(|name| name.ends_with(".part") || name.ends_with(".keys"));
    let names = names.filter(|name| !name.starts_with("newest"));
    names
        .map(|name| (name.clone(), memory.contents(&dir().join(&name)).unwrap()))
        .collect()
}

/// The bytes of all parts and keys, whatever pass they are named after.
fn contents(memory: &SimulatedStorage, storage: &Arc<dyn Storage>) -> Vec<Vec<u8>> {
    files(memory, storage).into_values().collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn passes_keep_the_newest_record_of_each_key(
        seed in 0u64..1 << 40,
        keys in 1u64..40,
        cuts in proptest::collection::vec(1usize..60, 1..5),
        keep_tombstones in any::<bool>(),
    ) {
        let total: usize = cuts.iter().sum();
        let all = history(seed, total + 5, keys);
        let (memory, storage) = memory();
        let mut opened = create(&storage, SEGMENT);
        let mut written = 0;
        let mut before = 0;
        for (pass, count) in (1..).zip(&cuts) {
            opened.writer.write(&all[written..written + count], true).unwrap();
            written += count;
            let until = opened.reader.log_end();
            let drop_below = if keep_tombstones { 0 } else { before };
            before = until.get();
            compact(&opened.reader, order(pass, until, drop_below)).unwrap();
            trim(&memory, &mut opened);
            check(&opened, &all[..written], "after a pass");
            let live = written_values(&all[..written]).len();
            let left = stored(&opened.reader);
            let deleted = left.iter().filter(|(_, _, value)| value.is_none()).count();
            prop_assert_eq!(left.len(), live + deleted);
        }
        opened.writer.write(&all[written..], true).unwrap();
        check(&opened, &all, "with newer records");
        drop(opened);
        check(&open(&storage, SEGMENT), &all, "opened again");
    }

    /// Replicas may have other segments, other indexes, and one that was down need not do all
    /// passes.
    #[test]
    fn replicas_have_equal_files(seed in 0u64..1 << 40, keys in 1u64..40) {
        let all = history(seed, 150, keys);
        let (one, storage_one) = memory();
        let (other, storage_other) = memory();
        let log_one = write(&storage_one, &all, SEGMENT);
        let mut log_other = create(&storage_other, SEGMENT / 4);
        for part in all.chunks(3) {
            log_other.writer.write(part, true).unwrap();
            keep_index(&log_other.reader);
        }
        check(&log_other, &all, "indexed while it is written");
        let end = log_one.reader.log_end().get();
        for pass in 1..=3 {
            let until = Offset::new(end * pass / 3);
            let order = order(pass, until, end * (pass - 1) / 3);
            compact(&log_one.reader, order).unwrap();
            if pass > 1 {
                compact(&log_other.reader, order).unwrap();
            }
        }
        prop_assert_eq!(contents(&one, &storage_one), contents(&other, &storage_other));
    }
}

/// Crashes a start and a pass twice. Afterwards the log has every value, and the pass gives the
/// files that it gives without a crash, which are returned.
fn compact_twice(
    rounds: u64,
    all: &[Entry],
    order: CompactionOrder,
    part: u64,
    prepare: impl Fn() -> Arc<SimulatedStorage>,
) -> BTreeMap<String, Vec<u8>> {
    let resume = |storage: &Arc<dyn Storage>| {
        try_open(storage, SEGMENT)
            .is_ok_and(|opened| compact_into(&opened.reader, order, part).is_ok())
    };
    let memory = prepare();
    let storage: Arc<dyn Storage> = memory.clone();
    assert!(resume(&storage));
    let expected = files(&memory, &storage);
    let prepare = || {
        let memory = prepare();
        (memory.clone(), memory)
    };
    crash_twice(rounds, prepare, resume, |storage, memory, what| {
        let opened = try_open(storage, SEGMENT).unwrap_or_else(|error| panic!("{what}: {error}"));
        check(&opened, all, what);
        compact_into(&opened.reader, order, part).unwrap();
        drop(opened);
        open(storage, SEGMENT);
        assert!(files(memory, storage) == expected, "{what}");
    });
    check(&open(&storage, SEGMENT), all, "without a crash");
    expected
}

#[test]
fn pass_over_earlier_parts_survives_two_crashes() {
    let all = history(7, 160, 120);
    let second = order(2, offset(Place::after(all.last().unwrap()).offset), 60);
    let files = compact_twice(2, &all, second, PART, || {
        let (memory, storage) = memory();
        let mut opened = write(&storage, &all[..90], SEGMENT);
        let first = order(1, opened.reader.log_end(), 0);
        compact(&opened.reader, first).unwrap();
        trim(&memory, &mut opened);
        opened.writer.write(&all[90..], true).unwrap();
        memory
    });
    assert!(files.len() > 4, "{} files", files.len());
}

/// A step reads 1 MiB, a block of a part has 32 KiB, and keys are read in pieces of 256 KiB.
#[test]
fn resumed_pass_beyond_its_buffers_survives_two_crashes() {
    let mut place = Place::start();
    let mut batch = |keys: std::ops::Range<usize>, len| {
        let record = |key| {
            (
                format!("key-{key}{}", "-".repeat(if key < 3 { 0 } else { 990 })),
                Some("v".repeat(len)),
            )
        };
        place.keyed(&keys.map(record).collect::<Vec<_>>())
    };
    let all = [
        batch(0..3, 9),
        batch(0..1, 1 << 20),
        batch(3..140, 9),
        batch(140..270, 9),
        batch(0..2, 9),
    ];
    let first = order(1, offset(place.offset), 0);
    let files = compact_twice(2, &all, first, 100_000, || {
        let (memory, storage) = memory();
        let opened = write(&storage, &all, 4 << 20);
        let mut pass = opened.reader.compact(first);
        while opened.reader.newest_pass().is_none() {
            pass.step().unwrap();
        }
        memory
    });
    let longer = |ending, len| {
        files
            .iter()
            .filter(|(name, bytes)| name.ends_with(ending) && bytes.len() > len)
            .count()
    };
    assert_eq!(
        (longer(".keys", 256 << 10), longer(".part", 64 << 10)),
        (1, 2)
    );
}

#[test]
fn record_that_cannot_be_decoded_stops_a_pass() {
    let (_, storage) = memory();
    let opened = write(&storage, &[Place::start().opaque(&[0xff; 40])], SEGMENT);
    let refused = compact(&opened.reader, order(1, opened.reader.log_end(), 0));
    assert!(
        matches!(
            refused,
            Err(PassError::Unreadable(ReadError::Undecodable { .. }))
        ),
        "{refused:?}"
    );
    assert_eq!(opened.reader.newest_pass(), None);
}

#[test]
fn full_disk_interrupts_a_pass_and_loses_nothing() {
    let all = history(3, 100, 20);
    let (memory, storage) = memory();
    let opened = write(&storage, &all, SEGMENT);
    let order = order(1, opened.reader.log_end(), 0);
    for space in (0..4_000).step_by(250) {
        memory.limit_space(Some(space));
        match compact(&opened.reader, order) {
            Err(PassError::Temporary { .. }) => {}
            other => assert!(other.is_ok() && space > 1_000, "{space}: {other:?}"),
        }
        check_values(&opened, &all);
    }
    memory.limit_space(None);
    compact(&opened.reader, order).unwrap();
    check(&opened, &all, "with space again");
}

#[test]
fn missing_or_empty_compacted_file_is_damage() {
    let all = history(11, 120, 25);
    let prepare = || {
        let (memory, storage) = memory();
        let mut opened = write(&storage, &all, SEGMENT);
        let until = opened.reader.log_end();
        compact(&opened.reader, order(1, until, 0)).unwrap();
        trim(&memory, &mut opened);
        (memory, storage)
    };
    let (memory, storage) = prepare();
    let mut damaged: Vec<String> = files(&memory, &storage).into_keys().collect();
    damaged.push("compacted".to_owned());
    for name in damaged {
        for is_missing in [true, false] {
            let (memory, storage) = prepare();
            let path = dir().join(&name);
            if is_missing {
                storage.remove(&path).unwrap();
            } else {
                let file = storage.open(&path, Access::Write).unwrap();
                file.set_len(0).unwrap();
            }
            let left = contents(&memory, &storage);
            let refused = try_open(&storage, SEGMENT)
                .map(drop)
                .expect_err("a file is missing or empty");
            assert!(
                matches!(refused, OpenError::Damaged { .. }),
                "{name}: {refused}"
            );
            assert_eq!(
                contents(&memory, &storage),
                left,
                "{name}: other files stay"
            );
        }
    }
}

#[test]
fn check_finds_a_changed_byte_in_the_keys() {
    let (memory, storage) = memory();
    let opened = write(&storage, &history(11, 120, 25), SEGMENT);
    assert!(opened.reader.check_keys().is_none(), "no pass was made");
    compact(&opened.reader, order(1, opened.reader.log_end(), 0)).unwrap();
    let check = || -> Result<(), ReadError> {
        let mut rest = opened.reader.check_keys();
        while let Some(check) = rest {
            rest = check.step()?;
        }
        Ok(())
    };
    check().unwrap();
    let names = files(&memory, &storage).into_keys();
    let mut keys = names.filter(|name| name.ends_with(".keys"));
    let path = dir().join(keys.next().unwrap());
    let mut bytes = memory.contents(&path).unwrap();
    bytes[600] ^= 1;
    memory.plant(&path, &bytes);
    assert!(matches!(check(), Err(ReadError::Damaged { .. })));
}

#[test]
fn device_check_covers_the_compacted_files() {
    let (memory, storage) = memory();
    let opened = write(&storage, &history(11, 120, 25), SEGMENT);
    compact(&opened.reader, order(1, opened.reader.log_end(), 0)).unwrap();
    let endings = [".keys", ".part", "compacted"];
    crate::device_check::assert_covers(&memory, &opened.reader, &endings);
}

fn check_values(opened: &OpenedLog, all: &[Entry]) {
    assert_eq!(values(stored(&opened.reader)), written_values(all));
}

#[test]
fn compacted_log_is_copied_to_another_replica() {
    let all = history(5, 120, 25);
    let (memory, storage) = memory();
    let mut opened = write(&storage, &all, SEGMENT);
    let until = opened.reader.segments()[2].base_offset;
    compact(&opened.reader, order(1, until, 0)).unwrap();
    trim(&memory, &mut opened);
    let point = opened.reader.first_index().prev();
    let reader = &opened.reader;
    let term = Term::new(1);
    let mut export = reader
        .export_snapshot(&opened.checkpoints, (point, term), reader.last_index())
        .unwrap();
    // A later pass does not take the files away.
    compact(reader, order(2, reader.log_end(), 0)).unwrap();
    let identity = LogIdentity {
        replica: ReplicaId::new(4),
        ..IDENTITY
    };
    let (_, target) = crate::fixture::memory();
    create_log(&target, &dir(), identity, &initial_checkpoint()).unwrap();
    let receiver = open(&target, SEGMENT);
    let files = export.files().to_vec();
    let mut import = SnapshotImport::begin(&target, &dir(), point, &files).unwrap();
    for (number, file) in files.iter().enumerate() {
        let bytes = export.read(number, 0, file.len as usize).unwrap();
        assert!(import.write(number, 0, &bytes).unwrap());
    }
    let verifier = SnapshotVerifier::new(&target, &dir(), identity, term, &files);
    let verified = verifier.finish().unwrap();
    let last = verified.last_index();
    assert_eq!(last, export.last_index());
    drop(receiver.writer);
    let reader = &receiver.reader;
    let config = config(SEGMENT);
    let copied = install_snapshot(&target, &dir(), config, &verified, reader).unwrap();
    let known = all.iter().take_while(|entry| entry.index <= last);
    let known: Vec<_> = known.cloned().collect();
    check(&copied, &known, "copied");
    let next = order(2, copied.reader.log_end(), 0);
    compact(&copied.reader, next).unwrap();
    check(&copied, &known, "compacted by the receiver");
}

/// A search for a key may take so long that a pass completes meanwhile.
#[test]
fn key_is_found_after_a_pass_has_removed_the_indexed_record() {
    let all = history(13, 120, 25);
    let (_, storage) = memory();
    let opened = write(&storage, &all, SEGMENT);
    let until = opened.reader.segments()[2].base_offset;
    let earlier = stored(&opened.reader).into_iter();
    let earlier = values(earlier.take_while(|(offset, ..)| *offset < until.get()));
    let find = |key: &String| opened.reader.find_key(key.as_bytes(), until).unwrap();
    let indexed: BTreeMap<_, _> = earlier.keys().map(|key| (key, find(key))).collect();
    compact(&opened.reader, order(1, opened.reader.log_end(), 0)).unwrap();
    let mut replaced = 0;
    for (key, (offset, _)) in written_values(&all) {
        if let Some((before, _)) = earlier.get(&key) {
            let found = opened
                .reader
                .record_of_key(key.as_bytes(), indexed[&key])
                .unwrap()
                .unwrap();
            assert_eq!(found.base_offset().get(), offset, "{key}");
            replaced += u64::from(*before < offset);
        }
    }
    assert!(replaced > 5, "{replaced} keys");
}

#[test]
fn index_of_keys_is_complete_after_a_full_disk() {
    let mut place = Place::start();
    let batch = |number: u64| {
        let keys = number * 500..(number + 1) * 500;
        let records: Vec<_> = keys
            .map(|key| (format!("key-{key}"), Some(String::new())))
            .collect();
        place.keyed(&records)
    };
    let all: Vec<_> = (0..200).map(batch).collect();
    let (memory, storage) = memory();
    let opened = write(&storage, &all, 4 << 20);
    let end = opened.reader.log_end();
    memory.limit_space(Some(0));
    for key in [1, 99_999] {
        let found = newest_record(&opened.reader, &format!("key-{key}"), end).unwrap();
        assert_eq!(found.map(|batch| batch.base_offset().get()), Some(key));
    }
    memory.limit_space(None);
    for key in (0..100_000).step_by(997) {
        let found = newest_record(&opened.reader, &format!("key-{key}"), end).unwrap();
        assert_eq!(found.map(|batch| batch.base_offset().get()), Some(key));
    }
}

#[test]
fn keys_are_found_on_a_full_disk_without_its_reserve() {
    let (memory, disk) = memory();
    let reserve = Path::new("reserve");
    let reserved = ReservedStorage::new(disk, reserve.into(), Box::new(|| ()));
    reserved.refill();
    let storage: Arc<dyn Storage> = Arc::new(reserved);
    // The keys take twice the memory of the index.
    let key = |number: usize| format!("{number:-<500}");
    let mut place = Place::start();
    let mut all: Vec<_> = (0..400_usize)
        .map(|batch| {
            let record = |number: usize| (key(batch * 10 + number), Some("old".to_owned()));
            place.keyed(&(0..10).map(record).collect::<Vec<_>>())
        })
        .collect();
    all.push(place.keyed(&[(key(1), Some("new".to_owned())), (key(2), None)]));
    all.push(place.keyed(&[(key(3_998), Some("new".to_owned()))]));
    let opened = write(&storage, &all, 1 << 20);
    let end = opened.reader.log_end();
    let check = || {
        let value = |number| {
            let found = newest_record(&opened.reader, &key(number), end).unwrap();
            found.and_then(|batch| decoded(&batch).remove(0).2)
        };
        let found = [0, 1, 2, 3_998, 3_999, 4_000].map(value);
        let old = Some("old");
        let new = Some("new");
        let found = found.each_ref().map(Option::as_deref);
        assert_eq!(found, [old, new, None, new, old, None]);
    };
    let files = names(&storage);
    let length = memory.contents(reserve).unwrap().len();
    memory.limit_space(Some(100_000));
    check();
    let pass = compact(&opened.reader, order(1, end, 0));
    assert!(matches!(pass, Err(PassError::Temporary { .. })), "{pass:?}");
    assert_eq!(memory.contents(reserve).unwrap().len(), length);
    assert_eq!(names(&storage), files);
    memory.limit_space(None);
    check();
}
