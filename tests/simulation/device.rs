//! Faults of the device below a page cache: sectors that are bad, and requests that fail.
//!
//! The volume keeps the right bytes, so each of these faults can end. A bad sector belongs to a
//! file and not to a name: it follows a rename, and open handles see it after a deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// So many equal bytes are part of a record's value, and not of a header.
pub(crate) const RUN: usize = 256;

/// The identity of a file, as its inode number is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId(u64);

/// What is wrong with a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    Unreadable,
    WrongBit,
    /// A wrong bit, while the page cache has the right one.
    HiddenBit,
}

/// The requests that fail in every file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failing {
    Reads,
    /// Writes still reach the page cache.
    ReadsAndFlushes,
}

/// Where a read looks first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Cache,
    Device,
}

#[derive(Debug)]
struct Sector {
    file: FileId,
    position: u64,
    defect: Defect,
}

#[derive(Debug, Default)]
pub(crate) struct Device {
    names: BTreeMap<PathBuf, FileId>,
    last_id: u64,
    /// The files with changes since their last flush.
    dirty: BTreeSet<FileId>,
    sectors: Vec<Sector>,
    pub(crate) failing: Option<Failing>,
    /// The next value of this byte that a replica stores gets a [`Defect::HiddenBit`].
    pub(crate) miswrites: Option<u8>,
    /// Whether a flush has failed that had something to save.
    pub(crate) has_lost_changes: bool,
}

impl Device {
    pub(crate) fn id_of(&mut self, path: &Path) -> FileId {
        *self.names.entry(path.to_owned()).or_insert_with(|| {
            self.last_id += 1;
            FileId(self.last_id)
        })
    }

    pub(crate) fn renamed(&mut self, from: &Path, to: &Path) {
        let later = self.names.range(from.to_owned()..);
        let below = later.take_while(|(name, _)| name.starts_with(from));
        let moved: Vec<_> = below.map(|(name, id)| (name.clone(), *id)).collect();
        for (name, id) in moved {
            self.names.remove(&name);
            let rest = name.strip_prefix(from).unwrap();
            self.names.insert(to.iter().chain(rest).collect(), id);
        }
    }

    pub(crate) fn removed(&mut self, path: &Path) {
        self.names.remove(path);
    }

    pub(crate) fn spoil(&mut self, path: &Path, position: u64, defect: Defect) {
        let file = self.id_of(path);
        self.sectors.push(Sector {
            file,
            position,
            defect,
        });
    }

    /// The positions of the bad sectors of a file.
    pub(crate) fn bad_positions(&self, path: &Path) -> Vec<u64> {
        let file = self.names.get(path);
        let own = self.sectors.iter().filter(|one| Some(&one.file) == file);
        own.map(|one| one.position).collect()
    }

    /// Ends all faults.
    pub(crate) fn mend(&mut self) {
        self.sectors.clear();
        self.failing = None;
        self.miswrites = None;
    }

    /// Applies the faults to bytes that were read from the volume.
    pub(crate) fn read(
        &self,
        file: FileId,
        position: u64,
        bytes: &mut [u8],
        source: Source,
    ) -> io::Result<()> {
        if self.failing.is_some() {
            return Err(Errno::IO.into());
        }
        let range = position..position + bytes.len() as u64;
        for sector in self.sectors.iter().filter(|one| one.is_in(file, &range)) {
            match sector.defect {
                Defect::Unreadable => return Err(Errno::IO.into()),
                Defect::HiddenBit if source == Source::Cache => {}
                Defect::HiddenBit | Defect::WrongBit => {
                    bytes[(sector.position - position) as usize] ^= 1;
                }
            }
        }
        Ok(())
    }

    /// A write or a truncation replaces the bad sectors in its range.
    pub(crate) fn changed(&mut self, file: FileId, range: &Range<u64>) {
        self.dirty.insert(file);
        self.sectors.retain(|one| !one.is_in(file, range));
    }

    /// Stores a bit wrongly, if this is the write that [`Self::miswrites`] waits for.
    pub(crate) fn miswrite(&mut self, file: FileId, mut position: u64, slices: &[IoSlice<'_>]) {
        let Some(byte) = self.miswrites else { return };
        for slice in slices {
            if let Some(number) = slice.chunks(RUN).position(|run| run == [byte; RUN]) {
                self.miswrites = None;
                return self.sectors.push(Sector {
                    file,
                    position: position + (number * RUN) as u64,
                    defect: Defect::HiddenBit,
                });
            }
            position += slice.len() as u64;
        }
    }

    /// Flushes a file, or with `None` a directory.
    pub(crate) fn flush(&mut self, file: Option<FileId>) -> io::Result<()> {
        let has_changes = file.is_none_or(|file| self.dirty.remove(&file));
        if self.failing == Some(Failing::ReadsAndFlushes) {
            self.has_lost_changes |= has_changes;
            return Err(Errno::IO.into());
        }
        Ok(())
    }

    /// Drops a part of a file from the page cache.
    pub(crate) fn release(&mut self, file: FileId, range: &Range<u64>) {
        let released = self.sectors.iter_mut().filter(|one| one.is_in(file, range));
        released.for_each(Sector::uncover);
    }

    /// Drops all files from the page cache.
    pub(crate) fn release_all(&mut self) {
        self.sectors.iter_mut().for_each(Sector::uncover);
    }
}

impl Sector {
    fn is_in(&self, file: FileId, range: &Range<u64>) -> bool {
        self.file == file && range.contains(&self.position)
    }

    fn uncover(&mut self) {
        if self.defect == Defect::HiddenBit {
            self.defect = Defect::WrongBit;
        }
    }
}
