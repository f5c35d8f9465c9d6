//! Writes a deleted file again, from its open descriptor or from a copy in memory.
//!
//! The file gets its name only when it is complete and durable, so a crash leaves it missing or
//! whole.

use std::io;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use super::handle::{NameState, RestorableFile};
use super::known::dir_of;
use crate::file::{Access, File, Storage, remove_if_exists};

/// Bytes that are copied at a time.
const CHUNK_BYTES: usize = 1 << 20;
/// One file is restored at a time, and no other code uses this name.
const TEMPORARY_NAME: &str = "restored.tmp";

/// A name that is missing in the data directory `root`.
pub(super) struct MissingFile<'a> {
    pub(super) volume: &'a dyn Storage,
    pub(super) root: &'a Path,
    pub(super) path: &'a Path,
}

impl MissingFile<'_> {
    pub(super) fn write_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        self.write(0, |file| file.write_vectored_at(&[IoSlice::new(bytes)], 0))?;
        self.sync_dirs()
    }

    /// Copies the file that these handles have open, and lets them continue with the copy. After an
    /// error they refuse writes.
    pub(super) fn write_open(&self, handles: &[Arc<RestorableFile>]) -> io::Result<()> {
        let source = handles
            .first()
            .expect("an open file has a handle")
            .current();
        let mut states: Vec<_> = handles.iter().map(|handle| handle.state.write()).collect();
        let mut failure = None;
        let mut note_failure = |error: &io::Error| failure = Some(error.to_string());
        let copied = self.check_space(source.len()).and_then(|()| {
            self.write(handles.len(), |file| {
                copy(&*source, file)?;
                // After a failed write-back, the copy may have older bytes than were written.
                source.sync_data().inspect_err(&mut note_failure)
            })
        });
        let done = copied.and_then(|descriptors| {
            for (handle, descriptor) in handles.iter().zip(descriptors) {
                // Closing a deleted file is slow, so it happens after the lock is released.
                let deleted = std::mem::replace(&mut *handle.descriptor.lock(), descriptor);
                handle.probe_identity(self.path);
                drop(deleted);
            }
            self.sync_dirs().inspect_err(&mut note_failure)
        });
        let next = match (failure, &done) {
            (Some(why), _) => NameState::FlushFailed(why),
            (None, Ok(())) => NameState::Named,
            (None, Err(_)) => NameState::Deleted,
        };
        for state in &mut states {
            if !matches!(**state, NameState::FlushFailed(_)) {
                **state = next.clone();
            }
        }
        done
    }

    /// An attempt that cannot succeed must not take the last space from other logs.
    fn check_space(&self, needed: io::Result<u64>) -> io::Result<()> {
        self.create_dirs()?;
        if self.volume.space(dir_of(self.path))?.free < needed? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Fills a new file and renames it. Returns `count` descriptors of it: the kernel reports a
    /// failed write-back once to each.
    fn write(
        &self,
        count: usize,
        fill: impl FnOnce(&dyn File) -> io::Result<()>,
    ) -> io::Result<Vec<Arc<dyn File>>> {
        self.create_dirs()?;
        let temporary = self.path.with_file_name(TEMPORARY_NAME);
        remove_if_exists(self.volume, &temporary)?;
        let file = self.volume.create_unreserved(&temporary)?;
        let written = fill(&*file).and_then(|()| {
            file.sync_all()?;
            let descriptors = (0..count).map(|_| self.volume.open(&temporary, Access::Write));
            let descriptors = descriptors.collect::<io::Result<_>>()?;
            self.volume.rename(&temporary, self.path)?;
            Ok(descriptors)
        });
        if written.is_err() {
            remove_if_exists(self.volume, &temporary)?;
        }
        written
    }

    /// The directories from that of the file up to the data directory.
    fn dirs(&self) -> Vec<&Path> {
        let above = dir_of(self.path).ancestors();
        above.take_while(|dir| dir.starts_with(self.root)).collect()
    }

    fn create_dirs(&self) -> io::Result<()> {
        for dir in self.dirs().into_iter().rev() {
            if dir != self.root && !self.volume.exists(dir)? {
                self.volume.create_dir(dir)?;
            }
        }
        Ok(())
    }

    /// An earlier attempt may have created any of them.
    fn sync_dirs(&self) -> io::Result<()> {
        let mut dirs = self.dirs().into_iter();
        dirs.try_for_each(|dir| self.volume.sync_dir(dir))
    }
}

fn copy(source: &dyn File, target: &dyn File) -> io::Result<()> {
    let (mut chunk, mut position) = (vec![0; CHUNK_BYTES], 0);
    while let count @ 1.. = source.read_at(&mut chunk, position)? {
        target.write_vectored_at(&[IoSlice::new(chunk.split_at(count).0)], position)?;
        position += count as u64;
    }
    Ok(())
}
