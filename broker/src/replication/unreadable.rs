//! The rule by which a failed read means that a replica is damaged.
//!
//! Wrong bytes are damage at once. An error of the operating system is damage if the same file
//! fails again later, unless it only says that a resource is exhausted.
//!
//! Either is only a suspicion: the scrubber reads each reported file from the device until it
//! passes, and then withdraws the report.
//!
//! A read that the system refuses is repeated once, and each second while memory or descriptors are
//! lacking. If it still fails, a replica that halts is opened again at once. A second failure
//! within a minute counts as damage.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_storage::{ReadError, Storage};
use rustix::io::Errno;

/// Seconds, as counted by [`UnreadableFiles::tick`], before another failure of a file counts.
/// Readers that fail together, for example while the file is replaced, count once.
const REPEAT_SECONDS_MIN: u32 = 2;
/// Seconds after which a failure is forgotten.
const REPEAT_SECONDS_MAX: u32 = 60;

/// Whether an error says nothing about the file: memory, descriptors or space are exhausted, or the
/// whole volume takes no writes.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::OutOfMemory
            | ErrorKind::WouldBlock
            | ErrorKind::Interrupted
            | ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::ReadOnlyFilesystem
    ) || matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

/// Reports the error of a read to the volume. Returns whether the replica is damaged.
pub(crate) fn report_read_error(storage: &dyn Storage, error: &ReadError) -> bool {
    match error {
        ReadError::Damaged { path, why, .. } => {
            storage.report_unreadable(path, &io::Error::new(ErrorKind::InvalidData, *why));
            true
        }
        ReadError::Undecodable { dir, .. } => {
            let cause = io::Error::new(ErrorKind::InvalidData, "a record cannot be decoded");
            storage.report_unreadable(dir, &cause);
            true
        }
        ReadError::Io { path, source } => storage.report_unreadable(path, source),
        _ => false,
    }
}

/// The files of a volume whose reads have failed.
#[derive(Debug, Default)]
pub(crate) struct UnreadableFiles {
    /// The files that have failed once, and the seconds since then.
    suspects: BTreeMap<PathBuf, u32>,
    damaged: BTreeMap<PathBuf, FileDamage>,
}

#[derive(Debug)]
struct FileDamage {
    /// The reason, until [`UnreadableFiles::tick`] has returned it.
    why: Option<String>,
    is_missing: bool,
}

impl UnreadableFiles {
    /// Notes a failed read. Returns whether the file is damaged.
    pub(crate) fn note(&mut self, path: &Path, error: &io::Error) -> bool {
        if is_temporary(error) {
            return false;
        }
        if self.damaged.contains_key(path) {
            return true;
        }
        let why = if error.kind() == ErrorKind::InvalidData {
            format!("{} is damaged: {error}", path.display())
        } else if *self.suspects.entry(path.to_owned()).or_default() >= REPEAT_SECONDS_MIN {
            format!("cannot read {}: {error}", path.display())
        } else {
            return false;
        };
        let damage = FileDamage {
            why: Some(why),
            is_missing: error.kind() == ErrorKind::NotFound,
        };
        self.damaged.insert(path.to_owned(), damage);
        true
    }

    /// Whether readers of the file fail. A table of ids stays open, so a move can still save one
    /// that was deleted.
    pub(crate) fn is_damaged(&self, path: &Path) -> bool {
        let is_open = path.extension().is_some_and(|ending| ending == "ids");
        let damage = self.damaged.get(path);
        damage.is_some_and(|damage| !(damage.is_missing && is_open))
    }

    /// The files of a directory that have failed.
    pub(crate) fn reported_in(&self, dir: &Path) -> Vec<PathBuf> {
        let all = self.damaged.keys().chain(self.suspects.keys());
        let inside: BTreeSet<_> = all.filter(|path| path.parent() == Some(dir)).collect();
        inside.into_iter().cloned().collect()
    }

    /// Forgets a file, or all files of a directory. Their names may be used again.
    pub(crate) fn forget(&mut self, gone: &Path) {
        self.suspects.retain(|path, _| !path.starts_with(gone));
        self.damaged.retain(|path, _| !path.starts_with(gone));
    }

    /// The files to read again: the damaged ones, and those whose next failure counts.
    pub(crate) fn due(&self) -> Vec<PathBuf> {
        let suspects = self.suspects.iter();
        let due = suspects.filter(|(_, seconds)| **seconds >= REPEAT_SECONDS_MIN);
        let all = due.map(|(path, _)| path).chain(self.damaged.keys());
        all.cloned().collect()
    }

    /// Counts a second. Returns the files that were found to be damaged in it, and why.
    pub(crate) fn tick(&mut self) -> Vec<(PathBuf, String)> {
        self.suspects.retain(|_, seconds| {
            *seconds += 1;
            *seconds <= REPEAT_SECONDS_MAX
        });
        let files = self.damaged.iter_mut();
        let new =
            files.filter_map(|(path, damage)| damage.why.take().map(|why| (path.clone(), why)));
        new.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "g/7-0/1.seg";

    /// Whether a second failure after this many seconds is damage.
    fn is_damage(error: Errno, second: &str, seconds: u32) -> bool {
        let mut files = UnreadableFiles::default();
        assert!(!files.note(Path::new(FILE), &error.into()));
        (0..seconds).for_each(|_| assert!(files.tick().is_empty()));
        files.note(Path::new(second), &error.into())
    }

    #[test]
    fn file_is_damaged_when_it_fails_again_within_a_minute() {
        let damaged = [0, 1, 2, 60, 61].map(|seconds| is_damage(Errno::IO, FILE, seconds));
        assert_eq!(damaged, [false, false, true, true, false]);
        assert!(is_damage(Errno::NOENT, FILE, 2));
        assert!(!is_damage(Errno::NOENT, "g/7-0/9.seg", 2));
    }

    #[test]
    fn suspect_is_read_again_once_its_failure_would_count() {
        let mut files = UnreadableFiles::default();
        files.note(Path::new(FILE), &Errno::IO.into());
        let due = [(); 3].map(|()| {
            files.tick();
            files.due().len()
        });
        assert_eq!(due, [0, 1, 1]);
        assert_eq!(files.reported_in(Path::new("g/7-0")), [Path::new(FILE)]);
        files.forget(Path::new(FILE));
        assert!(files.due().is_empty());
    }

    #[test]
    fn exhausted_resource_is_never_damage() {
        for error in [
            Errno::MFILE,
            Errno::NFILE,
            Errno::NOMEM,
            Errno::NOSPC,
            Errno::INTR,
        ] {
            assert!(!is_damage(error, FILE, 2), "{error}");
        }
    }

    #[test]
    fn wrong_bytes_are_damage_until_the_directory_is_gone() {
        let mut files = UnreadableFiles::default();
        assert!(files.note(Path::new(FILE), &ErrorKind::InvalidData.into()));
        assert_eq!((files.tick().len(), files.tick().len()), (1, 0));
        files.forget(Path::new("g/7"));
        assert!(files.is_damaged(Path::new(FILE)));
        files.forget(Path::new("g/7-0"));
        assert!(!files.is_damaged(Path::new(FILE)));
    }
}
