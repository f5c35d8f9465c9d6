//! Faults that a test can inject: a failing sync, a stopped machine, a full volume.

use std::io;
use std::path::Path;

use super::extents::VolumeExtents;

/// The faults to inject, and the number of changes so far.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    changes: u64,
    stop_after: Option<u64>,
    syncs_left: Option<u64>,
    space: Option<u64>,
    /// The next successful sync drops the cache of its file.
    pub(crate) evicts: bool,
    /// Set if the volume copies on write.
    pub(crate) extents: Option<VolumeExtents>,
    /// Files whose paths end like this cannot be renamed or removed.
    pub(crate) protected: Option<String>,
}

impl Faults {
    pub(crate) fn fail_sync_after(&mut self, count: u64) {
        self.syncs_left = Some(count);
    }

    pub(crate) fn stop_after(&mut self, count: u64) {
        self.stop_after = Some(self.changes.saturating_add(count));
    }

    pub(crate) fn limit_space(&mut self, bytes: Option<u64>) {
        self.space = bytes;
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn space(&self) -> Option<u64> {
        self.space
    }

    /// Counts a change that takes its name from a file.
    pub(crate) fn unlink(&mut self, path: &Path) -> io::Result<()> {
        let ending = self.protected.as_deref();
        if ending.is_some_and(|ending| path.to_string_lossy().ends_with(ending)) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.change()
    }

    /// Counts a change of any kind; fails if the machine is stopped.
    pub(crate) fn change(&mut self) -> io::Result<()> {
        if self.stop_after.is_some_and(|limit| self.changes >= limit) {
            return Err(io::Error::other("the simulated machine is stopped"));
        }
        self.changes += 1;
        Ok(())
    }

    /// Fails if this sync is to fail.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        match self.syncs_left {
            Some(0) => {
                self.syncs_left = None;
                Err(io::Error::other("injected I/O error"))
            }
            Some(left) => {
                self.syncs_left = Some(left - 1);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Returns the space of a truncated file.
    pub(crate) fn shrink(&mut self, bytes: u64) {
        if let Some(space) = &mut self.space {
            *space = space.saturating_add(bytes);
        }
    }

    /// Takes space for a growing file; returns how many of the bytes fit.
    pub(crate) fn grow(&mut self, bytes: usize) -> usize {
        let Some(space) = &mut self.space else {
            return bytes;
        };
        let granted = usize::try_from(*space).unwrap_or(usize::MAX).min(bytes);
        *space = space.saturating_sub(granted as u64);
        granted
    }
}
