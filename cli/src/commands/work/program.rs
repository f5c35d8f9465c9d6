//! Checks that the program of `work` can be started, before any message is consumed.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::failure::Failure;

/// Where the C library looks for programs if `PATH` is not set.
const DEFAULT_PATH: &str = "/bin:/usr/bin";
/// How much of a script Linux reads to find its interpreter.
const FIRST_LINE_BYTES_MAX: u64 = 256;

pub(super) fn check(program: &OsStr) -> Result<(), Failure> {
    let shown = program.display();
    let path = find(program).ok_or_else(|| {
        Failure::usage(format!(
            "cannot run `{shown}`: there is no executable file of this name"
        ))
        .with_help(
            "check the name, PATH and the file's mode; write ./NAME for a file in this directory",
        )
    })?;
    match interpreter(&path) {
        Some(interpreter) if !is_executable(&interpreter) => Err(Failure::usage(format!(
            "cannot run `{shown}`: its interpreter {interpreter:?} is not an executable file"
        ))
        .with_help("correct the first line of the script, which must not end with CRLF")),
        _ => Ok(()),
    }
}

fn find(program: &OsStr) -> Option<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        return Some(PathBuf::from(program)).filter(|path| is_executable(path));
    }
    let directories = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    let mut paths = env::split_paths(&directories).map(|directory| directory.join(program));
    paths.find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, Access::EXEC_OK).is_ok()
}

/// The program after `#!`. `None` if the file is not a script; a binary need not be readable.
fn interpreter(script: &Path) -> Option<PathBuf> {
    let mut start = Vec::new();
    let file = File::open(script).ok()?;
    file.take(FIRST_LINE_BYTES_MAX)
        .read_to_end(&mut start)
        .ok()?;
    let line = start
        .strip_prefix(b"#!")?
        .split(|byte| *byte == b'\n')
        .next()?;
    let name = line
        .split(|byte| b" \t".contains(byte))
        .find(|word| !word.is_empty())?;
    Some(PathBuf::from(OsStr::from_bytes(name)))
}
