//! The disk of a broker: a file system in a sparse image, on a loop device. All functions block.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::failure::Failure;
use crate::tools::random::Random;
use crate::tools::torture::arguments::FileSystem;
use crate::tools::torture::power::host;
use crate::tools::torture::power::host::MountNamespace;

/// A broker uses its journal only while 1 GiB is free.
const IMAGE_BYTES: u64 = 4 << 30;
const PAGE_BYTES: u64 = 4096;
/// The most files that one call of `xfs_io` writes back, which bounds its arguments.
const FILES_PER_CALL: usize = 200;

/// An image, and the directory at which it is mounted.
#[derive(Clone, Debug)]
pub(super) struct LoopDisk {
    file_system: FileSystem,
    image: PathBuf,
    dir: PathBuf,
}

impl LoopDisk {
    /// A disk for this data directory, with its image beside it. Nothing is created yet.
    pub(super) fn new(_private: &MountNamespace, file_system: FileSystem, dir: PathBuf) -> Self {
        Self {
            file_system,
            image: dir.with_extension("img"),
            dir,
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Creates the image and an empty file system, and mounts it.
    pub(super) fn create(&self) -> Result<(), Failure> {
        let image = File::create_new(&self.image).and_then(|file| file.set_len(IMAGE_BYTES));
        image.map_err(|error| Failure::file("create", &self.image, &error))?;
        let mut mkfs = host::tool(self.file_system.mkfs().0);
        if self.file_system == FileSystem::Ext4 {
            // A sparse image reads as zeros, so none need to be written.
            mkfs.args(["-b", "4096", "-E", "lazy_itable_init=1,lazy_journal_init=1"]);
        }
        host::run(mkfs.arg("-q").arg(&self.image))?;
        let mounted = self.mount().and_then(|()| self.open_own());
        let root = mounted.map_err(|failure| host::without_loop_devices(failure.message()))?;
        let failed = |error| Failure::file("prepare", &self.dir, &error);
        if self.file_system == FileSystem::Ext4 {
            // A new broker needs an empty directory.
            fs::remove_dir(self.dir.join("lost+found")).map_err(failed)?;
        }
        root.sync_all().map_err(failed)
    }

    /// `mount` lets the kernel detach the loop device when the file system is unmounted.
    fn mount(&self) -> Result<(), Failure> {
        let options = match self.file_system {
            FileSystem::Ext4 => ["-t", "ext4", "-o", "loop,noinit_itable"],
            FileSystem::Xfs => ["-t", "xfs", "-o", "loop"],
        };
        host::run(host::mount().args(options).arg(&self.image).arg(&self.dir))
    }

    /// Unmounts the file system, if it is mounted.
    pub(super) fn unmount(&self) -> Result<(), Failure> {
        let device = |path: &Path| fs::metadata(path).map(|file| file.dev()).ok();
        // A file system that is shut down may answer with an error.
        if !self.image.exists() || device(&self.dir) == device(&self.image) {
            return Ok(());
        }
        host::run(host::tool("umount").arg("--no-mtab").arg(&self.dir))
    }

    /// Drops what the kernel has cached, and lets the file system recover from what is in the
    /// image.
    pub(super) fn power_on(&self) -> Result<(), Failure> {
        self.unmount()?;
        self.mount()
    }

    /// Shuts the file system down without a flush: no further write reaches the image.
    pub(super) fn power_off(&self) -> Result<(), Failure> {
        // The tool gets the verified descriptor. A path could lead to another file system by the
        // time it is opened.
        let mut xfs_io = host::tool("xfs_io");
        let xfs_io = xfs_io.args(["-x", "-r", "-c", "shutdown", "/proc/self/fd/0"]);
        host::run(xfs_io.stdin(self.open_own()?))
    }

    /// Opens the directory, and fails unless its device is a loop device that is attached to the
    /// image.
    fn open_own(&self) -> Result<File, Failure> {
        let verified = || {
            let root = File::open(&self.dir)?;
            let device = rustix::fs::fstat(&root)?.st_dev;
            let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
            let attached =
                fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/loop/backing_file"))?;
            let attached = fs::metadata(attached.trim_end_matches('\n'))?;
            let image = fs::metadata(&self.image)?;
            if (attached.dev(), attached.ino()) == (image.dev(), image.ino()) {
                Ok(root)
            } else {
                Err(io::Error::other("its loop device has another file"))
            }
        };
        verified().map_err(|error| {
            let (dir, image) = (self.dir.display(), self.image.display());
            Failure::local(format!("{dir} is not the file system in {image}: {error}"))
        })
    }

    /// Writes a part of the dirty pages of `percent` of the files to the image, as the kernel may
    /// do at any time.
    pub(super) fn write_back(&self, percent: u8, mut random: Random) -> Result<(), Failure> {
        let failed = |error| Failure::file("write back", &self.dir, &error);
        let mut files = Vec::new();
        list_files(&self.dir, Path::new("."), &mut files).map_err(failed)?;
        files.retain(|_| random.percent(percent));
        for some in files.chunks(FILES_PER_CALL) {
            let mut xfs_io = host::tool("xfs_io");
            for file in some {
                let used = used_pages(&self.dir.join(file)).map_err(failed)?;
                let end = page_near_end(used, &mut random) + 1;
                let start = if random.percent(50) {
                    0
                } else {
                    page_near_end(end, &mut random)
                };
                let (offset, length) = (start * PAGE_BYTES, (end - start) * PAGE_BYTES);
                let open = format!("open -r {}", file.display());
                let write = format!("sync_range -b -w -a {offset} {length}");
                xfs_io.args(["-C", &open, "-C", &write, "-C", "close"]);
            }
            host::run(xfs_io.args(["-r", "."]).current_dir(&self.dir))?;
        }
        // A flush of any new file commits the file system's own journal, and so the lengths of the
        // other files.
        let other = self.dir.join("written-back");
        let committed = File::create(&other).and_then(|file| {
            fs::remove_file(&other)?;
            file.sync_all()
        });
        committed.map_err(failed)
    }
}

/// Adds the files below `root/dir`, with paths relative to `root`.
fn list_files(root: &Path, dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(dir))? {
        let entry = entry?;
        let (path, kind) = (dir.join(entry.file_name()), entry.file_type()?);
        if kind.is_dir() {
            list_files(root, &path, files)?;
        } else if kind.is_file() {
            files.push(path);
        }
    }
    Ok(())
}

/// The pages of a file before the zeros that a broker writes ahead of the end of a log.
fn used_pages(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    let (mut low, mut high) = (0, file.metadata()?.len().div_ceil(PAGE_BYTES));
    while low < high {
        let middle = low.midpoint(high);
        let mut start = [0; 512];
        let read = file.read_at(&mut start, middle * PAGE_BYTES)?;
        if start.iter().take(read).any(|byte| *byte != 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// One of so many pages; 0 if there is none. Half of the draws prefer the last pages, which are the
/// dirty ones of a log.
fn page_near_end(pages: u64, random: &mut Random) -> u64 {
    let among = if random.percent(50) {
        pages
    } else {
        pages.min(2 << random.below(6))
    };
    pages.saturating_sub(1 + random.below(among))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_another_file_system_is_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let disk = LoopDisk {
            file_system: FileSystem::Ext4,
            image: dir.path().join("data.img"),
            dir: dir.path().to_owned(),
        };
        fs::write(&disk.image, "").unwrap();
        let refused = disk.open_own().unwrap_err();
        assert!(refused.message().contains("is not the file system in"));
    }

    #[test]
    fn zeros_after_the_end_of_a_log_are_not_used_pages() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        for (bytes, pages) in [(0, 0), (1, 1), (4096, 1), (4097, 2), (40_000, 10)] {
            for zeros in [0, 100_000] {
                fs::write(&path, [vec![1; bytes], vec![0; zeros]].concat()).unwrap();
                assert_eq!(used_pages(&path).unwrap(), pages, "{bytes} {zeros}");
            }
        }
    }
}
