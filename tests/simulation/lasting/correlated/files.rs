//! Finds the records of the partition on the disks, and injects the faults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_storage::Storage;

use super::clients::{OLD_RECORDS, filler_of};
use super::setup::{Fault, Files, Setup};
use crate::broker::DATA;
use crate::device::RUN;
use crate::disk::{Disk, Hang};
use crate::lasting::slow_disks::SLOW;
use crate::random::Random;
use crate::world::World;
use crate::{damage, trace};

/// The distance between the places at which a file is searched. Values are much longer.
const STRIDE: usize = 8_192;
/// Faults hit one of so many oldest records, which are in the first two or three files.
const EXPOSED: u64 = 40;

/// The old records that a device has intact in a replica that is not quarantined: a file and a
/// position by offset.
pub(super) fn intact_records(disk: &Disk) -> BTreeMap<u64, (PathBuf, u64)> {
    let (volume, mut found) = (disk.volume(), BTreeMap::new());
    let replicas = Path::new(DATA).join("g");
    for path in [".seg", ".part"]
        .iter()
        .flat_map(|end| named(disk, &replicas, end))
    {
        let bytes = volume.contents(&path).unwrap();
        let is_segment = path.extension().unwrap() == "seg";
        let first = if is_segment {
            damage::first_offset(&bytes)
        } else {
            0
        };
        let bad = disk.device().bad_positions(&path);
        for (number, part) in bytes.chunks(STRIDE).enumerate() {
            if part.starts_with(&[part[0]; RUN])
                && bad.iter().all(|at| bytes[*at as usize] != part[0])
                && let Some(offset) = (first..OLD_RECORDS).find(|one| filler_of(*one) == part[0])
            {
                found.insert(offset, (path.clone(), (number * STRIDE) as u64));
            }
        }
    }
    found
}

/// How many brokers have each old record intact.
pub(super) fn count_copies(world: &World) -> BTreeMap<u64, usize> {
    let mut copies = BTreeMap::new();
    for broker in &world.brokers {
        for offset in intact_records(&broker.disk).into_keys() {
            *copies.entry(offset).or_default() += 1;
        }
    }
    copies
}

/// The files below a directory whose names have this end, in the order of their names.
pub(super) fn named(disk: &Disk, dir: &Path, end: &str) -> Vec<PathBuf> {
    let mut files = damage::files(&disk.volume(), dir);
    files.retain(|path| path.to_str().unwrap().ends_with(end));
    files
}

/// Deletes files as another process would. Open handles stay usable.
pub(super) fn delete(disk: &Disk, files: &[PathBuf]) {
    assert!(!files.is_empty(), "there is no such file to delete");
    for path in files {
        trace::log("disk", &format!("{} is deleted", path.display()));
        disk.volume().remove(path).unwrap();
        disk.device().removed(path);
    }
}

/// Gives all brokers the fault. Returns the offset behind the last file with old records that it
/// has hit, or else `start`, the first offset of the log.
pub(super) fn inject(
    world: &World,
    setup: &Setup,
    dir: &Path,
    start: u64,
    random: &mut Random,
) -> u64 {
    let mut spared = start;
    let mut offset = start + random.within(0..EXPOSED);
    let hang = random.pick(&[Hang::Cached, Hang::Uncached]);
    let copies_on_write = random.chance(5_000);
    for (at, broker) in world.brokers.iter().enumerate() {
        let disk = &broker.disk;
        if setup.scattered {
            offset = start + random.within(0..EXPOSED);
        }
        let mut hit = || {
            let records = intact_records(disk);
            let place = records[&offset].clone();
            let last = records.iter().rfind(|(_, (path, _))| *path == place.0);
            spared = spared.max(last.unwrap().0 + 1);
            trace::log(
                &broker.host.name,
                &format!("loses offset {offset} at {place:?}"),
            );
            place
        };
        match setup.fault {
            Fault::Miswrite if at < setup.replicas => {}
            Fault::Miswrite => disk.device().miswrites = Some(filler_of(offset)),
            Fault::Fails(failing) => disk.device().failing = Some(failing),
            Fault::Hang => disk.hang(hang),
            Fault::Slow => disk.set_pace(SLOW),
            Fault::Full if copies_on_write => disk.fill(),
            Fault::Full => disk.limit_space(Some(0)),
            Fault::Deleted(Files::State) => {
                delete(disk, &named(disk, &Path::new(DATA).join("state"), ""));
            }
            Fault::DeletedUnderLearner => {}
            _ if at >= setup.replicas => {}
            Fault::Sector(defect) => {
                let (path, position) = hit();
                disk.device().spoil(&path, position, defect);
            }
            Fault::Deleted(Files::OldRecords) => delete(disk, &[hit().0]),
            Fault::Deleted(Files::ActiveSegment) => {
                delete(disk, named(disk, dir, ".seg").pop().as_slice());
            }
            Fault::Deleted(Files::Named(end)) => delete(disk, &named(disk, dir, end)),
        }
    }
    spared
}
