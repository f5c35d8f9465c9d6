//! The open files of a process.

use std::fs;
use std::path::PathBuf;

use quorate_net::platform::is_linux;

use crate::machine::portable;

/// The number and the name of each descriptor; none if this user may not see them.
pub(super) fn list(pid: u32) -> Vec<(u32, PathBuf)> {
    if !is_linux() {
        return portable::descriptors(pid);
    }
    let open = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten();
    let describe = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.parse().ok()?;
        Some((number, fs::read_link(entry.path()).ok()?))
    };
    open.flatten().filter_map(describe).collect()
}

/// The same as the length of [`list`], without reading each name.
pub(super) fn count(pid: u32) -> usize {
    if is_linux() {
        fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count)
    } else {
        list(pid).len()
    }
}
