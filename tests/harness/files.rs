//! Finds and damages the log files of a stopped broker.

use std::fs;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Position of the first frame in a segment.
const FRAMES: usize = 4096;
/// Bytes before the batch in each frame.
const FRAME_HEADER: usize = 24;

/// The directory of one partition's log.
#[derive(Debug)]
pub struct LogDir(PathBuf);

impl LogDir {
    /// The only log of a data directory that contains these bytes.
    #[must_use]
    pub fn holding(data: &Path, bytes: &[u8]) -> Self {
        let groups = fs::read_dir(data.join("g")).unwrap();
        let dirs = groups.map(|entry| Self(entry.unwrap().path()));
        let mut holding = dirs.filter(|dir| dir.place_of(bytes).is_some());
        let found = holding.next().expect("a log contains these bytes");
        assert!(holding.next().is_none(), "two logs contain these bytes");
        found
    }

    /// The segments, from the oldest to the newest.
    #[must_use]
    pub fn segments(&self) -> Vec<PathBuf> {
        // The directory of a replica that is being rebuilt may not exist yet.
        let files = fs::read_dir(&self.0).into_iter().flatten();
        let mut segments: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
        segments.retain(|path| path.extension().is_some_and(|extension| extension == "seg"));
        segments.sort();
        segments
    }

    /// The active segment.
    #[must_use]
    pub fn newest(&self) -> PathBuf {
        self.segments().pop().expect("a log has a segment")
    }

    /// The segment that contains these bytes, and their position in it.
    #[must_use]
    pub fn place_of(&self, bytes: &[u8]) -> Option<(PathBuf, usize)> {
        self.segments().into_iter().find_map(|path| {
            let held = fs::read(&path).ok()?;
            let mut windows = held.windows(bytes.len());
            let at = windows.position(|window| window == bytes)?;
            Some((path, at))
        })
    }
}

/// The end of the last frame in a segment; only zeros follow it.
#[must_use]
pub fn end_of_frames(segment: &Path) -> usize {
    let held = fs::read(segment).unwrap();
    let mut at = FRAMES;
    while let Some(header) = held.get(at..at + FRAME_HEADER) {
        let length = header.get(8..12).unwrap().try_into().unwrap();
        let length = usize::try_from(u32::from_le_bytes(length)).unwrap();
        if length == 0 {
            break;
        }
        at += (FRAME_HEADER + length).next_multiple_of(8);
    }
    at
}

/// Copies a directory with everything in it.
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Truncates a file, as a crash during a write may do.
pub fn cut(file: &Path, length: usize) {
    writable(file)
        .set_len(u64::try_from(length).unwrap())
        .unwrap();
}

/// Overwrites bytes of a file.
pub fn overwrite(file: &Path, at: usize, bytes: &[u8]) {
    let at = u64::try_from(at).unwrap();
    writable(file).write_all_at(bytes, at).unwrap();
}

/// Flips one bit of a file.
pub fn flip(file: &Path, at: usize) {
    let at = u64::try_from(at).unwrap();
    let opened = writable(file);
    let mut byte = [0];
    opened.read_exact_at(&mut byte, at).unwrap();
    opened.write_all_at(&byte.map(|byte| byte ^ 1), at).unwrap();
}

fn writable(file: &Path) -> File {
    OpenOptions::new()
        .read(true)
        .write(true)
        .open(file)
        .unwrap()
}
