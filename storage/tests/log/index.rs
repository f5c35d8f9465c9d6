//! The index file of a sealed segment is only a cache: reads are correct whatever the file holds.

use std::sync::Arc;

use quorate_storage::{Entry, EntryKind, SimulatedStorage, Storage};

use crate::fixture::*;

const BEYOND_THE_END: u32 = 100_000;

fn sealed_log() -> (Arc<SimulatedStorage>, Arc<dyn Storage>, Vec<Entry>, u64) {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 40_000);
    let mut place = Place::start();
    let written: Vec<_> = (0..120)
        .map(|n| {
            if n % 9 == 0 {
                place.blank()
            } else {
                place.data(n % 4 + 1, 300)
            }
        })
        .collect();
    opened.writer.write(&written, true).unwrap();
    let base = opened.reader.segments()[1].base_index.get();
    opened.writer.close().unwrap();
    (memory, storage, written, base)
}

fn check_reads(storage: &Arc<dyn Storage>, written: &[Entry]) {
    let opened = open(storage, 40_000);
    assert!(same(&all_entries(&opened.reader), written));
    let end = opened.reader.log_end().get();
    for from in 0..end {
        let found = read(&opened.reader, from, end, 1);
        assert!(found[0].base_offset() <= offset(from) && found[0].next_offset() > offset(from));
    }
}

#[test]
fn missing_index_is_rebuilt() {
    let (memory, storage, written, base) = sealed_log();
    let before = memory.contents(&index_file(base)).unwrap();
    storage.remove(&index_file(base)).unwrap();
    check_reads(&storage, &written);
    assert_eq!(memory.contents(&index_file(base)).unwrap(), before);
}

#[test]
fn zero_filled_index_is_rebuilt() {
    let (memory, storage, written, base) = sealed_log();
    let before = memory.contents(&index_file(base)).unwrap();
    memory.plant(&index_file(base), &vec![0; before.len()]);
    check_reads(&storage, &written);
    assert_eq!(memory.contents(&index_file(base)).unwrap(), before);
}

#[test]
fn truncated_or_overlong_index_is_rebuilt() {
    let (memory, storage, written, base) = sealed_log();
    let before = memory.contents(&index_file(base)).unwrap();
    memory.plant(&index_file(base), &before[..before.len() / 2]);
    check_reads(&storage, &written);
    memory.plant(
        &index_file(base),
        &[before.clone(), vec![7; 100_000]].concat(),
    );
    check_reads(&storage, &written);
    assert_eq!(memory.contents(&index_file(base)).unwrap(), before);
}

#[test]
fn index_of_another_segment_is_rebuilt() {
    let (memory, storage, written, base) = sealed_log();
    let other = memory.contents(&index_file(2)).unwrap();
    memory.plant(&index_file(base), &other);
    check_reads(&storage, &written);
}

/// Writes an index file that is intact and belongs to the segment, but whose positions are too
/// large by `shift`.
fn forge(memory: &SimulatedStorage, base: u64, shift: u32) -> Vec<u8> {
    let mut bytes = memory.contents(&index_file(base)).unwrap();
    let entries = 32..bytes.len() - 4;
    for entry in bytes[entries].chunks_mut(32) {
        let position = u32::from_le_bytes(entry[24..28].try_into().unwrap());
        entry[24..28].copy_from_slice(&(position + shift).to_le_bytes());
    }
    let end = bytes.len() - 4;
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &bytes[..end]) as u32;
    bytes[end..].copy_from_slice(&crc.to_le_bytes());
    memory.plant(&index_file(base), &bytes);
    bytes
}

#[test]
fn truncation_is_correct_when_the_index_has_wrong_positions() {
    let (memory, storage, written, base) = sealed_log();
    forge(&memory, base, 8);
    let mut opened = open(&storage, 40_000);
    let kept = base as usize + 18;
    let mut place = Place {
        term: 2,
        ..Place::after(&written[kept - 1])
    };
    let newer = place.data(1, 100);
    opened
        .writer
        .write(std::slice::from_ref(&newer), true)
        .unwrap();
    let expected = [&written[..kept], &[newer]].concat();
    assert!(same(&all_entries(&opened.reader), &expected));
}

#[test]
fn index_with_wrong_positions_is_rebuilt() {
    let (memory, storage, written, base) = sealed_log();
    for shift in [8, BEYOND_THE_END] {
        let bytes = forge(&memory, base, shift);
        check_reads(&storage, &written);
        assert_ne!(memory.contents(&index_file(base)).unwrap(), bytes);
    }
}

/// From such a position there is no frame that could fail a check.
#[test]
fn each_kind_of_read_notices_positions_beyond_the_end() {
    let (memory, storage, written, base) = sealed_log();
    let later = written.iter().skip(base as usize + 20);
    let mut data = later.filter(|entry| entry.kind == EntryKind::Data);
    let batch = &data.next().unwrap().batch;
    let (from, micros) = (batch.base_offset(), batch.append_time().micros());
    let intact = open(&storage, 40_000)
        .reader
        .offset_at_time(micros)
        .unwrap();

    forge(&memory, base, BEYOND_THE_END);
    let reader = open(&storage, 40_000).reader;
    assert_eq!(
        read(&reader, from.get(), from.get() + 1, 1)[0].base_offset(),
        from
    );
    drop(reader);
    forge(&memory, base, BEYOND_THE_END);
    let reader = open(&storage, 40_000).reader;
    assert_eq!(reader.offset_at_time(micros).unwrap(), intact);
}

#[test]
fn readers_in_up_to_16_segments_load_each_index_once() {
    for (readers, is_loaded_again) in [(16, false), (17, true)] {
        let (_, storage) = memory();
        let mut opened = create(&storage, 8_000);
        // Each entry fills a segment.
        opened.writer.write(&entries(20, 5_000), true).unwrap();
        let read_each = || {
            for from in 0..readers {
                read(&opened.reader, from, from + 1, 1);
            }
        };
        read_each();

        // Loading an index writes its file again.
        storage.remove(&index_file(2)).unwrap();
        read_each();
        assert_eq!(storage.exists(&index_file(2)).unwrap(), is_loaded_again);
    }
}
