//! Damages flushed bytes on the disk of a stopped broker.
//!
//! Bytes that only the latest flush covered are not damaged, because no log can distinguish that
//! from a write that a crash has torn. The positions are those of `storage/src/segment/mod.rs`.

use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_storage::{SimulatedStorage, Storage};

use crate::random::Random;

/// The unit in which a disk writes.
const BLOCK: usize = 512;
/// Position of the first offset in a segment's header.
const FIRST_OFFSET: usize = 32;
/// Position of the first frame in a segment.
const FRAMES: usize = 4_096;
/// Positions of a segment's two durable marks, and their magic bytes.
const MARKS: [usize; 2] = [512, 1_024];
const MARK: &[u8] = b"QMRK";
/// The magic bytes of a block in the state log.
const STATES: &[u8] = b"QSBK";
/// The marker file of a log that may lack its end after a power cut. Without it the log counts as
/// flushed.
const UNFLUSHED: &str = "unflushed";
/// Attempts to find bytes that the damage changes.
const ATTEMPTS: usize = 20;

/// A kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// A bit flips.
    Rot,
    /// A write was acknowledged and never done.
    LostWrite,
    /// A write went to another position and overwrote other bytes.
    MisdirectedWrite,
    /// The end of a file is missing.
    Cut,
    /// A whole file is missing.
    Missing,
}

/// Damages a file in a directory whose path contains `of`; returns a description, or `None` if
/// there was no such file.
pub(crate) fn inflict(
    damage: Damage,
    of: &str,
    volume: &SimulatedStorage,
    dir: &Path,
    random: &mut Random,
) -> Option<String> {
    let files = files(volume, dir);
    let named = |path: &&PathBuf| path.to_str().unwrap().contains(of);
    let candidates: Vec<_> = files.iter().filter(named).collect();
    if candidates.is_empty() {
        return None;
    }
    for _ in 0..ATTEMPTS {
        let path = candidates[below(random, candidates.len())];
        let before = volume.contents(path)?;
        let durable = durable(path, &before, &files);
        if damage == Damage::Missing && !durable.is_empty() {
            if path.ends_with(UNFLUSHED) {
                continue;
            }
            volume.remove(path).unwrap();
            volume.sync_dir(path.parent().unwrap()).unwrap();
            return Some(format!("{} is missing", path.display()));
        }
        let mut after = before.clone();
        if durable.is_empty() || !change(damage, &mut after, durable, random) || after == before {
            continue;
        }
        volume.plant(path, &after);
        let at = before
            .iter()
            .zip(&after)
            .position(|(old, new)| old != new)
            .unwrap_or(after.len());
        return Some(format!("{damage:?} of {} at {at}", path.display()));
    }
    None
}

/// The blocks in the files of logs that consist of this byte, in the order of the files' names: the
/// file, the block, and whether it was durable before the latest flush.
pub(crate) fn blocks_of(
    volume: &SimulatedStorage,
    dir: &Path,
    byte: u8,
) -> Vec<(PathBuf, Range<usize>, bool)> {
    let files = files(volume, dir);
    let has_records = |path: &&PathBuf| {
        let name = path.to_str().unwrap();
        (name.ends_with(".seg") || name.ends_with(".part")) && !name.contains("-journal")
    };
    let mut found = Vec::new();
    for path in files.iter().filter(has_records) {
        let bytes = volume.contents(path).unwrap();
        let durable = durable(path, &bytes, &files);
        for (number, block) in bytes.chunks(BLOCK).enumerate() {
            if block == [byte; BLOCK] {
                let end = (number + 1) * BLOCK;
                found.push((path.clone(), end - BLOCK..end, end <= durable.end));
            }
        }
    }
    found
}

/// All files in a directory that a start would read, with their content.
pub(crate) fn copy(volume: &SimulatedStorage, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let files = files(volume, dir).into_iter();
    let copied = files.map(|path| {
        let bytes = volume.contents(&path).unwrap_or_default();
        (path, bytes)
    });
    copied.collect()
}

/// Empties all files in a directory that a start would read.
pub(crate) fn erase(volume: &SimulatedStorage, dir: &Path) {
    for path in files(volume, dir) {
        volume.plant(&path, &[]);
    }
}

/// All files that a start reads.
pub(crate) fn files(volume: &SimulatedStorage, dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in volume.list(dir).unwrap_or_default() {
        let path = dir.join(&entry.name);
        if entry.is_dir {
            // The broker does not read the directories of replicas that were quarantined.
            if !entry.name.contains('.') {
                found.extend(files(volume, &path));
            }
        } else if !is_unfinished(&entry.name) {
            found.push(path);
        }
    }
    found
}

fn is_unfinished(name: &str) -> bool {
    name == "lock" || name.ends_with(".tmp") || name.ends_with(".incoming")
}

fn is_of_states(path: &Path) -> bool {
    path.parent()
        .is_some_and(|parent| parent.ends_with("state"))
}

/// The bytes that were durable before the latest flush of the file.
fn durable(path: &Path, bytes: &[u8], files: &[PathBuf]) -> Range<usize> {
    let kind = path.extension().unwrap_or_default();
    if is_of_states(path) {
        return 0..relied_on(bytes);
    }
    // The names of segments have equal lengths, so the greatest one is the newest.
    let of_same_log = |other: &&PathBuf| {
        other.parent() == path.parent() && other.extension().is_some_and(|other| other == "seg")
    };
    if kind == "seg" && files.iter().filter(of_same_log).max() == Some(&path.to_owned()) {
        FRAMES..marked(bytes)
    } else {
        0..bytes.len()
    }
}

/// The smaller of a segment's two durable marks, because the other one may have been torn.
fn marked(segment: &[u8]) -> usize {
    let length = |at: &usize| match segment.get(*at..*at + 4) {
        Some(MARK) => number(segment, at + 8),
        _ => 0,
    };
    let marked = MARKS.iter().map(length).min().unwrap_or(0);
    marked.clamp(FRAMES, segment.len().max(FRAMES))
}

/// The durable length that the blocks of the state log rely on.
fn relied_on(states: &[u8]) -> usize {
    let starts = (0..states.len()).step_by(8);
    let blocks = starts.filter(|at| states[*at..].starts_with(STATES));
    let relied_on = blocks.map(|at| number(states, at + 8)).max().unwrap_or(0);
    // Earlier damage may have truncated the file.
    relied_on.min(states.len())
}

/// The first offset of a segment. A recycled file still has older records behind its end.
pub(crate) fn first_offset(segment: &[u8]) -> u64 {
    number(segment, FIRST_OFFSET) as u64
}

fn number(bytes: &[u8], at: usize) -> usize {
    let bytes = bytes.get(at..at + 8).map(<[u8; 8]>::try_from);
    let number = bytes.and_then(Result::ok).map_or(0, u64::from_le_bytes);
    usize::try_from(number).unwrap()
}

/// Applies the damage; false if the file is too short for it.
fn change(damage: Damage, bytes: &mut Vec<u8>, at: Range<usize>, random: &mut Random) -> bool {
    let position = at.start + below(random, at.len());
    let block = position / BLOCK * BLOCK;
    let end = (block + BLOCK).min(at.end);
    let start = block.max(at.start);
    match damage {
        Damage::Rot => bytes[position] ^= 1 << below(random, 8),
        Damage::LostWrite => bytes[start..end].fill(0),
        Damage::MisdirectedWrite => {
            let from = below(random, bytes.len() / BLOCK + 1) * BLOCK;
            if from + (end - start) > bytes.len() {
                return false;
            }
            bytes.copy_within(from..from + (end - start), start);
        }
        Damage::Cut => bytes.truncate(position),
        Damage::Missing => return false,
    }
    true
}

fn below(random: &mut Random, end: usize) -> usize {
    usize::try_from(random.within(0..end as u64)).unwrap()
}
