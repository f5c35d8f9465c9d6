//! Closes removed files on a storage thread.
//!
//! The kernel frees a removed file when its last handle is closed, which takes about a millisecond
//! per MiB, and never ends on a disk that hangs. A reader may have that handle and drop it on the
//! thread that serves the network.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};

use super::thread_pool::ThreadPool;

/// A reference to an open file. It must be dropped after all others.
#[derive(Debug)]
pub(super) struct DeferredClose {
    file: Option<Arc<fs::File>>,
    pool: Weak<ThreadPool>,
}

impl DeferredClose {
    pub(super) fn new(file: &Arc<fs::File>, pool: &Arc<ThreadPool>) -> Self {
        Self {
            file: Some(Arc::clone(file)),
            pool: Arc::downgrade(pool),
        }
    }
}

impl Drop for DeferredClose {
    fn drop(&mut self) {
        // A storage thread may block, and may need the space for its next write.
        if ThreadPool::runs_this_thread() {
            return;
        }
        let is_slow = |about: fs::Metadata| about.nlink() == 0;
        let slow = self.file.take_if(|file| file.metadata().is_ok_and(is_slow));
        if let (Some(file), Some(pool)) = (slow, self.pool.upgrade()) {
            pool.submit(Box::new(move || drop(file)));
        }
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::mpsc;

    use super::*;
    use crate::file::{Access, DiskStorage, IoPool, Storage};

    /// The names of the files in a directory that this process has open.
    fn open_files(dir: &Path) -> Vec<String> {
        let handles = fs::read_dir("/proc/self/fd").unwrap();
        let targets = handles.filter_map(|handle| fs::read_link(handle.ok()?.path()).ok());
        let dir = dir.canonicalize().unwrap();
        let names =
            targets.filter_map(|at| Some(at.strip_prefix(&dir).ok()?.display().to_string()));
        names.collect()
    }

    #[test]
    fn only_a_removed_file_is_closed_by_a_storage_thread() {
        let dir = tempfile::tempdir().unwrap();
        let storage = DiskStorage::new();
        let (proceed, waiting) = mpsc::channel();
        let block = move || waiting.recv().unwrap();
        storage.submit(IoPool::Background, Box::new(block));
        for (name, is_removed) in [("removed", true), ("kept", false)] {
            let path = dir.path().join(name);
            let file = storage.open(&path, Access::CreateNew).unwrap();
            file.set_len(1).unwrap();
            if is_removed {
                storage.remove(&path).unwrap();
            }
        }
        assert_eq!(open_files(dir.path()), ["removed (deleted)"]);
        proceed.send(()).unwrap();
        storage.wait_idle();
        assert!(open_files(dir.path()).is_empty());
    }
}
