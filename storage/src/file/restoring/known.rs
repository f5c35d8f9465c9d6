//! The files that a broker has used and not removed, and what it can restore each from. No I/O.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use super::handle::RestorableFile;
use crate::file::TEMPORARY;

/// What a file of a data directory is restored from. Caches and hints have no role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileRole {
    /// A segment or a state log: from a descriptor that is open for writing.
    Appended,
    /// Restored like `Appended`, but only when it is about to get its final name.
    Temporary,
    /// A file that is only replaced as a whole: from a copy in memory, if it is small.
    Replaced,
    /// From nothing: its loss is only reported.
    Closed,
}

impl FileRole {
    pub(super) fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        match (name, path.extension().and_then(OsStr::to_str)) {
            (_, Some("seg")) => Some(Self::Appended),
            (_, Some(TEMPORARY)) => Some(Self::Temporary),
            (_, Some("part" | "keys" | "ids")) => Some(Self::Closed),
            (_, Some("ckpt"))
            | ("storage.json" | "founding", _)
            | ("replica.json" | "unflushed" | "compacted" | "ids", _) => Some(Self::Replaced),
            ("metadata" | "partitions", _) => Some(Self::Appended),
            _ => None,
        }
    }
}

/// The sources of one file. It may have none.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownFile {
    /// The oldest first.
    pub(super) handles: Vec<Weak<RestorableFile>>,
    pub(super) copy: Option<Arc<[u8]>>,
}

impl KnownFile {
    pub(super) fn oldest_handle(&self) -> Option<Arc<RestorableFile>> {
        self.handles.iter().find_map(Weak::upgrade)
    }

    fn is_open(&self) -> bool {
        self.handles.iter().any(|handle| handle.strong_count() > 0)
    }
}

/// The known files of each directory.
#[derive(Debug, Default)]
pub(super) struct KnownFiles(BTreeMap<PathBuf, BTreeMap<PathBuf, KnownFile>>);

impl KnownFiles {
    pub(super) fn get_mut(&mut self, path: &Path) -> Option<&mut KnownFile> {
        self.0.get_mut(dir_of(path))?.get_mut(path)
    }

    /// Adds a file. A log needs only one checkpoint to be opened, so a new one replaces the others.
    pub(super) fn insert(&mut self, path: &Path, file: KnownFile) {
        let files = self.0.entry(dir_of(path).into()).or_default();
        if is_checkpoint(path) {
            files.retain(|other, _| !is_checkpoint(other));
        }
        files.insert(path.into(), file);
    }

    /// Whether this file is known, or is a checkpoint before the known one.
    pub(super) fn covers(&self, path: &Path) -> bool {
        self.0.get(dir_of(path)).is_some_and(|files| {
            let mut later = files.range::<Path, _>((Bound::Excluded(path), Bound::Unbounded));
            files.contains_key(path)
                || (is_checkpoint(path) && later.any(|(other, _)| is_checkpoint(other)))
        })
    }

    /// Forgets a file, or a directory with its files.
    pub(super) fn forget(&mut self, path: &Path) -> Option<KnownFile> {
        self.0.remove(path);
        self.0.get_mut(dir_of(path))?.remove(path)
    }

    /// At most `count` directories, from the one after `last` on.
    pub(super) fn dirs_after(&self, last: Option<&Path>, count: usize) -> Vec<PathBuf> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.0.range::<Path, _>((from, Bound::Unbounded));
        later.take(count).map(|(dir, _)| dir.clone()).collect()
    }

    /// Whether a file in this directory is open for writing.
    pub(super) fn is_in_use(&self, dir: &Path) -> bool {
        let files = self.0.get(dir);
        files.is_some_and(|files| files.values().any(KnownFile::is_open))
    }

    /// The open files of `dir`, or of the first directory below it that has any.
    pub(super) fn first_handles_below(&self, dir: &Path) -> Vec<Arc<RestorableFile>> {
        let later = self
            .0
            .range::<Path, _>((Bound::Included(dir), Bound::Unbounded));
        let mut below = later.take_while(|(other, _)| other.starts_with(dir));
        let in_use = below.find(|(other, _)| self.is_in_use(other));
        let files = in_use.into_iter().flat_map(|(_, files)| files.values());
        files.filter_map(KnownFile::oldest_handle).collect()
    }

    /// The files of a directory that have a source, or those that have none.
    pub(super) fn files_in(&self, dir: &Path, has_source: bool) -> Vec<PathBuf> {
        let files = self.0.get(dir).into_iter().flatten();
        files
            .filter(|(_, file)| (file.copy.is_some() || file.is_open()) == has_source)
            .filter(|(path, _)| FileRole::of(path) != Some(FileRole::Temporary))
            .map(|(path, _)| path.clone())
            .collect()
    }
}

pub(super) fn dir_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn is_checkpoint(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "ckpt")
}
