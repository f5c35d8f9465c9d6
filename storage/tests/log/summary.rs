//! A log that is opened from its summary equals one that is scanned, and no other log accepts it.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_storage::{
    CheckScope, Checkpoint, Crash, DeviceCheck, Entry, LogIdentity, LogReader, OpenError,
    OpenObserver, OpenedLog, SegmentRoller, SimulatedStorage, Storage, frame_len,
    open_committed_log,
};

use crate::fixture::{
    Place, all_entries, config, create, dir, index, initial_checkpoint, memory, names, open, same,
    segment,
};

const SEGMENT: u64 = 400 << 10;
/// So many entries of [`filling`] get a summary, and twice as many begin a second segment.
const COUNT: usize = 30;

#[derive(Default)]
struct Observed {
    summary: Option<Checkpoint>,
    scanned: Vec<Entry>,
}

impl OpenObserver for Observed {
    fn take_summary(&mut self, applied: Checkpoint) {
        self.summary = Some(applied);
    }

    fn begin_scan(&mut self, _: LogIdentity, _: &Checkpoint, _: &LogReader) -> bool {
        true
    }

    fn take_entry(&mut self, entry: &Entry) -> bool {
        self.scanned.push(entry.clone());
        true
    }
}

fn filling(mut place: Place, count: usize) -> Vec<Entry> {
    (0..count).map(|_| place.data(1, 10_000)).collect()
}

fn summary_path() -> PathBuf {
    dir().join("summary.tmp")
}

fn applied() -> Checkpoint {
    Checkpoint {
        index: index(9),
        ..initial_checkpoint()
    }
}

fn close(log: OpenedLog) -> Option<()> {
    let summary = log.writer.summary()?;
    log.writer.close().ok()?;
    summary.write(&applied()).ok()
}

fn observe(storage: &Arc<dyn Storage>) -> Result<(OpenedLog, Observed), OpenError> {
    let mut seen = Observed::default();
    let log = open_committed_log(storage, &dir(), config(SEGMENT), index(0), Some(&mut seen))?;
    Ok((log, seen))
}

fn written(entries: &[Entry]) -> (Arc<SimulatedStorage>, Arc<dyn Storage>, OpenedLog) {
    let (disk, storage) = memory();
    let mut log = create(&storage, SEGMENT);
    log.writer.write(entries, true).unwrap();
    (disk, storage, log)
}

#[test]
fn summarized_log_continues_with_the_same_bytes() {
    let all = filling(Place::start(), 2 * COUNT);
    let (uninterrupted, _, _) = written(&all);
    for was_truncated in [false, true] {
        let (disk, storage, mut log) = written(&all[..COUNT]);
        if was_truncated {
            log.writer.write(&all[20..COUNT], true).unwrap();
        }
        close(log).unwrap();

        let (mut log, seen) = observe(&storage).unwrap();
        assert_eq!((seen.summary, seen.scanned.len()), (Some(applied()), 0));
        assert_eq!(disk.contents(&summary_path()), None);
        log.writer.write(&all[COUNT..], true).unwrap();

        assert!(same(&all_entries(&log.reader), &all));
        let frames = |disk: &SimulatedStorage| disk.contents(&segment(2)).unwrap().split_off(4096);
        assert!(frames(&disk) == frames(&uninterrupted));
    }
}

#[test]
fn summary_of_another_end_of_the_log_is_ignored() {
    let all = filling(Place::start(), COUNT);
    // Shorter, of the same length, longer, and with another segment.
    for count in [1, 2, 3, COUNT] {
        let (disk, storage, log) = written(&all);
        close(log).unwrap();
        let outdated = disk.contents(&summary_path()).unwrap();

        let kept = &all[..COUNT - 2];
        let others = filling(
            Place {
                term: 2,
                ..Place::after(&all[COUNT - 3])
            },
            count,
        );
        let mut log = open(&storage, SEGMENT);
        log.writer.write(&others, true).unwrap();
        log.writer.close().unwrap();
        disk.plant(&summary_path(), &outdated);

        let (log, seen) = observe(&storage).unwrap();
        assert_eq!(seen.summary, None);
        assert!(same(&all_entries(&log.reader), &[kept, &others].concat()));
    }
}

#[test]
fn damaged_summary_is_ignored() {
    let all = filling(Place::start(), COUNT);
    let (disk, storage, log) = written(&all);
    close(log).unwrap();
    let intact = disk.contents(&summary_path()).unwrap();

    for at in (0..intact.len()).step_by(23) {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for bytes in [&flipped, &intact[..at]] {
            disk.plant(&summary_path(), bytes);
            let (_, seen) = observe(&storage).unwrap();
            assert!(seen.summary.is_none() && same(&seen.scanned, &all));
        }
    }
}

#[test]
fn summary_hides_no_damage() {
    let (disk, storage, log) = written(&filling(Place::start(), COUNT));
    close(log).unwrap();
    let summary = disk.contents(&summary_path()).unwrap();
    let mut bytes = disk.contents(&segment(2)).unwrap();

    disk.plant(&segment(2), &bytes[..bytes.len() - 1]);
    assert!(matches!(observe(&storage), Err(OpenError::Damaged { .. })));

    bytes[5_000] ^= 1;
    disk.plant(&segment(2), &bytes);
    disk.plant(&summary_path(), &summary);
    let (log, _) = observe(&storage).unwrap();
    log.reader.entries(index(2), index(3), 1).unwrap_err();
    DeviceCheck::new(&log.reader, &CheckScope::Sealed)
        .step()
        .unwrap_err();
}

#[test]
fn power_cuts_around_a_summary_lose_nothing() {
    let all = filling(Place::start(), COUNT + 1);
    for seed in 0..8 {
        for steps in 0.. {
            let (disk, storage, log) = written(&all[..COUNT]);
            disk.stop_after(steps);
            let is_complete = close(log).is_some();
            disk.crash(if seed == 0 {
                Crash::Process
            } else {
                Crash::Seeded(seed)
            });

            // The second cut can bring back the summary that this opening removes.
            let (mut log, _) = observe(&storage).unwrap();
            log.writer.write(&all[COUNT..], true).unwrap();
            drop(log);
            disk.crash(Crash::Seeded(seed));

            let (log, seen) = observe(&storage).unwrap();
            assert!(same(&all_entries(&log.reader), &all));
            assert!(same(&seen.scanned, &all[..COUNT]), "only marked entries");

            close(log).unwrap();
            for end in ["a clean stop", "a kill"] {
                let (log, _) = observe(&storage).unwrap();
                assert!(same(&all_entries(&log.reader), &all), "after {end}");
            }
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn summary_without_space_leaves_no_file() {
    let (disk, storage, log) = written(&filling(Place::start(), COUNT));
    let summary = log.writer.summary().unwrap();
    log.writer.close().unwrap();
    let before = names(&storage);

    disk.limit_space(Some(0));
    summary.write(&applied()).unwrap_err();
    assert_eq!(names(&storage), before);
}

#[test]
fn only_a_segment_above_256_kib_gets_a_summary() {
    let mut place = Place::start();
    let (_, _, mut log) = written(&[place.data(1, 251 << 10)]);
    while log.reader.bytes().get() <= 256 << 10 {
        assert!(log.writer.summary().is_none());
        log.writer.write(&[place.blank()], true).unwrap();
    }
    assert!(log.writer.summary().is_some());
}

#[test]
fn roller_is_found_for_each_entry_without_a_scan() {
    let all = filling(Place::start(), COUNT);
    let (_, _, log) = written(&all);
    let limits = config(SEGMENT);
    let empty = SegmentRoller::new(limits.segment_bytes, limits.segment_age);

    let mut roller = empty;
    for entry in &all {
        assert_eq!(
            log.reader.roller_before(entry.index, empty).unwrap(),
            roller
        );
        roller.note_stored(
            frame_len(entry.batch.len()),
            entry.batch.append_time(),
            false,
        );
    }
}
