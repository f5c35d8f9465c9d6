//! Reserved disk space for when the disk is full. A broker needs some to start, to vote and to
//! delete topics.
//!
//! The reserve is a placeholder file. When a write finds no space, the file is shortened. A write
//! may take at most a quarter of what is left, so that large writes (records) cannot use up what
//! small ones need.
//!
//! A file system that copies on write frees an extent only when all of it is cut off, and may
//! compress. So the file consists of pieces that are separated by holes, and their bytes look
//! random.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use parking_lot::Mutex;

use super::fault::is_full;
use super::{Access, BootId, DirEntry, File, IoPool, OpenFiles, Space, Storage, Work};
use crate::layout::in_memory;

/// The full length of the reserve. The votes and first entries of a thousand partitions need about
/// as much.
const RESERVE_BYTES: u64 = 4 << 20;
/// The reserve is shortened by whole pieces of this size, because directories and other processes
/// need space too.
const PIECE_BYTES: u64 = 64 << 10;
/// Each piece begins with a hole of this size. It ends the extent of the piece before, so that each
/// piece can be freed by itself.
const HOLE_BYTES: u64 = 4 << 10;
/// The share of the remaining reserve that one write may take.
const SHARE: u64 = 4;
/// How often the reserve is shortened for one action. More would not help if a volume has no inodes
/// left.
const RELEASES_MAX: usize = 4;

/// Called after a set number of bytes were written, so that the free space is checked again.
pub type CheckSpace = Box<dyn Fn() + Send + Sync>;

/// A volume with a reserve.
#[derive(Clone, Debug)]
pub struct ReservedStorage {
    volume: Arc<dyn Storage>,
    reserve: Arc<Reserve>,
}

struct Reserve {
    volume: Arc<dyn Storage>,
    path: PathBuf,
    /// Whether the file is known to have its full length. Locked while the length changes.
    complete: Mutex<bool>,
    /// Bytes that may be written before `check` is called; 0 after that.
    unchecked: AtomicU64,
    check: CheckSpace,
}

impl ReservedStorage {
    /// Uses the file at `path` as the reserve of its volume. It is created by
    /// [`refill`](Self::refill).
    pub fn new(volume: Arc<dyn Storage>, path: PathBuf, check: CheckSpace) -> Self {
        let reserve = Reserve {
            volume: Arc::clone(&volume),
            path,
            complete: Mutex::new(false),
            unchecked: AtomicU64::new(0),
            check,
        };
        Self {
            volume,
            reserve: Arc::new(reserve),
        }
    }

    /// Calls the [`CheckSpace`] function once after `bytes` more bytes are written, or when a write
    /// finds no space.
    pub fn check_after(&self, bytes: u64) {
        self.reserve.unchecked.store(bytes, Ordering::Relaxed);
    }

    /// Brings the reserve to its full length again, on the background pool. Never waits.
    pub fn refill(&self) {
        let complete = self.reserve.complete.try_lock();
        if complete.is_none_or(|complete| *complete) {
            return;
        }
        let reserve = Arc::clone(&self.reserve);
        let work = move || {
            if let Err(error) = reserve.refill() {
                tracing::debug!(path = %reserve.path.display(), %error, "could not refill the disk reserve");
            }
        };
        self.volume.submit(IoPool::Background, Box::new(work));
    }
}

impl Reserve {
    fn refill(&self) -> io::Result<()> {
        let mut complete = self.complete.lock();
        let access = if self.volume.exists(&self.path)? {
            Access::Write
        } else {
            Access::CreateNew
        };
        let file = self.volume.open(&self.path, access)?;
        let mut length = file.len()?;
        if length > 0 && !has_pieces(&*file)? {
            file.set_len(0)?;
            length = 0;
        }
        let noise = noise();
        while length < RESERVE_BYTES {
            let start = length - length % PIECE_BYTES;
            file.write_vectored_at(&[IoSlice::new(&noise)], start.saturating_add(HOLE_BYTES))?;
            length = start.saturating_add(PIECE_BYTES);
        }

        // A reserve that a power cut leaves empty is missing when a full disk needs it most.
        file.sync_all()?;
        if let Some(dir) = self.path.parent() {
            self.volume.sync_dir(dir)?;
        }
        *complete = true;
        Ok(())
    }

    /// Does something that may need `bytes` of space, with space of the reserve if the volume has
    /// none.
    fn with_space<T>(&self, bytes: u64, action: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut done = action();
        for attempt in 1..=RELEASES_MAX {
            if !done.as_ref().is_err_and(is_full) {
                break;
            }
            self.count(u64::MAX);
            if !self
                .release(bytes, attempt == RELEASES_MAX)
                .unwrap_or(false)
            {
                break;
            }
            done = action();
        }
        done
    }

    /// Shortens the reserve for a write; returns false if it has too little left.
    fn release(&self, bytes: u64, is_last: bool) -> io::Result<bool> {
        let mut complete = self.complete.lock();
        if !self.volume.exists(&self.path)? {
            return Ok(false);
        }
        let file = self.volume.open(&self.path, Access::Write)?;
        let length = file.len()?;
        if length == 0 || bytes > length / SHARE {
            return Ok(false);
        }
        *complete = false;
        let pieces = bytes.div_ceil(PIECE_BYTES - HOLE_BYTES).max(1);
        let kept = if is_last && !has_pieces(&*file)? {
            0
        } else {
            length.saturating_sub(pieces.saturating_mul(PIECE_BYTES))
        };
        file.set_len(kept)?;
        Ok(true)
    }

    fn count(&self, bytes: u64) {
        let left = |left: u64| (left > 0).then(|| left.saturating_sub(bytes));
        let before = self
            .unchecked
            .try_update(Ordering::Relaxed, Ordering::Relaxed, left);
        if before.is_ok_and(|before| before <= bytes) {
            (self.check)();
        }
    }
}

/// The bytes of a piece.
fn noise() -> Vec<u8> {
    // A file system that compresses would store a repeated byte in almost no space.
    let xorshift = |word: &u64| {
        let word = word ^ (word << 13);
        let word = word ^ (word >> 7);
        Some(word ^ (word << 17))
    };
    let words = std::iter::successors(Some(u64::MAX), xorshift).flat_map(u64::to_le_bytes);
    words.take(in_memory(PIECE_BYTES - HOLE_BYTES)).collect()
}

/// Versions up to 0.3 wrote the reserve as zeros without holes, which can be a single extent.
fn has_pieces(file: &dyn File) -> io::Result<bool> {
    let mut first = [0; 4];
    file.read_at(&mut first, HOLE_BYTES)?;
    Ok(first != [0; 4])
}

impl fmt::Debug for Reserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reserve")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl Storage for ReservedStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let file = self
            .reserve
            .with_space(0, || self.volume.open(path, access))?;
        let reserve = Arc::clone(&self.reserve);
        Ok(Arc::new(ReservedFile {
            file,
            reserve,
            takes_reserve: true,
        }))
    }

    fn create_unreserved(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ReservedFile {
            file: self.volume.create_unreserved(path)?,
            reserve: Arc::clone(&self.reserve),
            takes_reserve: false,
        }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.reserve.with_space(0, || self.volume.create_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.volume.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.reserve.with_space(0, || self.volume.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.volume.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.volume.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.volume.sync_dir(path)
    }

    fn inode(&self, path: &Path) -> Option<(u64, u64)> {
        self.volume.inode(path)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.volume.created(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.volume.exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.reserve.with_space(0, || self.volume.lock(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.volume.space(path)
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.volume.read_from_device(path, position, len)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.volume.boot_id()
    }

    fn threshold(&self, name: &str, least: u64, usual: u64) -> u64 {
        self.volume.threshold(name, least, usual)
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.volume.open_files()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        self.volume.submit(lane, work);
    }
}

#[derive(Debug)]
struct ReservedFile {
    file: Arc<dyn File>,
    reserve: Arc<Reserve>,
    takes_reserve: bool,
}

impl File for ReservedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.file.read_at_nowait(buffer, position)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes = slices.iter().map(|slice| slice.len() as u64).sum();
        let write = || self.file.write_vectored_at(slices, position);
        if self.takes_reserve {
            self.reserve.with_space(bytes, write)?;
        } else {
            write()?;
        }
        self.reserve.count(bytes);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn release_cache(&self, range: Range<u64>) {
        self.file.release_cache(range);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        // Cutting a block in two writes it again.
        if self.takes_reserve {
            self.reserve.with_space(0, || self.file.set_len(len))
        } else {
            self.file.set_len(len)
        }
    }

    fn is_linked(&self) -> bool {
        self.file.is_linked()
    }

    fn differs_from(&self, path: &Path) -> bool {
        self.file.differs_from(path)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;
    use crate::file::SimulatedStorage;

    /// A volume with a complete reserve and this much free space, and the number of requested
    /// checks.
    fn volume(free: u64) -> (Arc<SimulatedStorage>, ReservedStorage, Arc<AtomicUsize>) {
        let memory = Arc::new(SimulatedStorage::inline());
        let checks = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&checks);
        let check = Box::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let volume = ReservedStorage::new(memory.clone(), PathBuf::from("reserve"), check);
        volume.refill();
        memory.limit_space(Some(free));
        (memory, volume, checks)
    }

    #[test]
    fn small_writes_use_the_reserve_of_a_full_disk() {
        let (memory, volume, _) = volume(1000);
        let file = volume.open(Path::new("a"), Access::CreateNew).unwrap();
        let write = |bytes: usize, position| {
            file.write_vectored_at(&[IoSlice::new(&vec![1; bytes])], position)
        };
        write(4096, 0).unwrap();
        let large = write(2 << 20, 4096).unwrap_err();
        assert!(is_full(&large));
        let mut position = 4096;
        while write(4096, position).is_ok() {
            position += 4096;
        }
        assert!(position > RESERVE_BYTES / 2, "{position}");
        memory.limit_space(None);
        volume.refill();
        let reserve = memory.contents(Path::new("reserve")).unwrap();
        assert_eq!(reserve.len() as u64, RESERVE_BYTES);
    }

    /// A full volume that copies on write, with a reserve as version 0.3 wrote it.
    fn copying_volume(refills: bool) -> (Arc<SimulatedStorage>, ReservedStorage) {
        let memory = Arc::new(SimulatedStorage::inline());
        memory.plant(Path::new("reserve"), &vec![0; in_memory(RESERVE_BYTES)]);
        memory.copy_on_write();
        let volume = ReservedStorage::new(memory.clone(), "reserve".into(), Box::new(|| ()));
        if refills {
            volume.refill();
        }
        memory.limit_space(Some(0));
        (memory, volume)
    }

    #[test]
    fn reserve_is_freed_in_pieces_where_writes_are_copied() {
        let (memory, volume) = copying_volume(true);
        for round in 1..=32 {
            crate::write_file(&volume, Path::new("a"), &[1; 4096]).unwrap();
            let left = memory.contents(Path::new("reserve")).unwrap().len() as u64;
            assert_eq!(left, RESERVE_BYTES - round * PIECE_BYTES);
            // Another program takes the rest of the piece.
            memory.limit_space(Some(0));
        }
    }

    #[test]
    fn reserve_of_one_extent_is_freed_at_once() {
        let (memory, volume) = copying_volume(false);
        crate::write_file(&volume, Path::new("a"), &[1; 4096]).unwrap();
        assert_eq!(memory.contents(Path::new("reserve")).unwrap(), b"");
    }

    #[test]
    fn reserve_does_not_compress() {
        let noise = noise();
        let words: std::collections::BTreeSet<_> = noise.chunks(8).collect();
        assert_eq!(words.len() * 8, noise.len());
    }

    #[test]
    fn space_is_checked_after_the_agreed_number_of_bytes() {
        let (_, volume, checks) = volume(1 << 20);
        let file = volume.open(Path::new("a"), Access::CreateNew).unwrap();
        let checks_after = |bytes: usize| {
            let written = file.write_vectored_at(&[IoSlice::new(&vec![1; bytes])], 0);
            (written.is_ok(), checks.load(Ordering::Relaxed))
        };
        assert_eq!(checks_after(100), (true, 0));
        volume.check_after(150);
        assert_eq!(checks_after(100), (true, 0));
        assert_eq!(checks_after(100), (true, 1));
        assert_eq!(checks_after(100), (true, 1));
        volume.check_after(u64::MAX);
        assert_eq!(checks_after(4 << 20), (false, 2));
    }
}
