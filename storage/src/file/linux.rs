//! What only Linux can do with the page cache: read past it, read only from it, and release it.

use std::fs::File;
use std::io;
use std::io::IoSliceMut;
use std::num::NonZeroU64;
use std::path::Path;

use rustix::fd::OwnedFd;
use rustix::fs::{Advice, AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::{Errno, ReadWriteFlags};

use crate::layout::in_memory;

/// Stops reads of a file from updating its access time, for which they would wait for the journal
/// of the file system. Returns false if that is refused: only the owner of the file may do it.
pub(super) fn keep_access_time(file: &File) -> bool {
    rustix::fs::fcntl_setfl(file, OFlags::NOATIME).is_ok()
}

/// Reads until the buffer is full or the file ends. `None` if that would wait for the device.
pub(super) fn read_cached(
    file: &File,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<Option<usize>> {
    let mut done = 0;
    while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
        let from = position.saturating_add(done as u64);
        let mut slices = [IoSliceMut::new(rest)];
        match rustix::io::preadv2(file, &mut slices, from, ReadWriteFlags::NOWAIT) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some(done))
}

/// Lets the kernel reclaim the memory of these bytes.
pub(super) fn release_cache(file: &File, position: u64, len: NonZeroU64) {
    if let Err(error) = rustix::fs::fadvise(file, position, Some(len), Advice::DontNeed) {
        tracing::debug!(%error, "could not release the page cache of a file");
    }
}

/// Reads up to `len` bytes of a file from its device.
pub(super) fn read_direct(path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::INVAL) => return Err(io::ErrorKind::Unsupported.into()),
        opened => opened?,
    };
    let block = alignment(&file).ok_or(io::ErrorKind::Unsupported)?;
    let before = in_memory(position) % block;
    let blocks = (before + len).next_multiple_of(block);
    let mut buffer = vec![0; blocks + block];
    let skipped = buffer.as_ptr().addr().wrapping_neg() % block;
    let aligned = buffer.split_at_mut(skipped).1.split_at_mut(blocks).0;
    let from = position.saturating_sub(before as u64);
    let count = rustix::io::retry_on_intr(|| rustix::io::pread(&file, &mut *aligned, from))?;
    let wanted = aligned.get(before..count.min(before + len));
    Ok(wanted.unwrap_or_default().to_vec())
}

/// What the position, the length and the address of a direct read must be multiples of. `None`
/// unless the file system says that it reads this file directly (Linux 6.1): some accept the flag
/// and use their cache anyway.
fn alignment(file: &OwnedFd) -> Option<usize> {
    let about = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok()?;
    let known = StatxFlags::from_bits_retain(about.stx_mask).contains(StatxFlags::DIOALIGN);
    let alignment = about.stx_dio_offset_align.max(about.stx_dio_mem_align);
    (known && alignment > 0).then(|| in_memory(alignment.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_from_the_cache_leaves_the_access_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        std::fs::write(&path, b"hello").unwrap();
        let file = File::open(&path).unwrap();
        let long_ago = std::time::UNIX_EPOCH;
        let times = std::fs::FileTimes::new().set_accessed(long_ago);
        file.set_times(times).unwrap();
        assert!(keep_access_time(&file));
        read_cached(&file, &mut [0; 5], 0).unwrap();
        assert_eq!(file.metadata().unwrap().accessed().unwrap(), long_ago);
    }

    #[test]
    fn any_range_is_read_exactly_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let bytes: Vec<u8> = (0..20_001u32).map(|n| (n % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let is_supported = alignment(&File::open(&path).unwrap().into()).is_some();
        for (at, len) in [(0, 4_096), (1, 1), (511, 9_000), (19_990, 100), (30_000, 5)] {
            let expected = &bytes[at.min(bytes.len())..(at + len).min(bytes.len())];
            let expected = is_supported.then(|| expected.to_vec());
            let found = read_direct(&path, at as u64, len).map_err(|error| error.kind());
            assert_eq!(found, expected.ok_or(io::ErrorKind::Unsupported));
        }
    }
}
