//! Decides whether descriptor 2 is still standard error.
//!
//! A program that closes it gets the same number for its next file or socket, and a warning that
//! the program has not asked for would damage that.

use std::io::{stderr, stdout};
use std::sync::LazyLock;

use rustix::fs::{Stat, fstat};
use rustix::io::{FdFlags, fcntl_getfd};

/// The file of descriptor 2 when the library was loaded.
static FIRST_FILE: LazyLock<Option<Stat>> = LazyLock::new(|| fstat(stderr()).ok());

#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
static AT_LOAD: extern "C" fn() = note_first_file;

extern "C" fn note_first_file() {
    LazyLock::force(&FIRST_FILE);
}

/// Whether descriptor 2 is what it was at first, or was redirected together with standard output.
pub(crate) fn is_intact() -> bool {
    let Ok(file) = fstat(stderr()) else {
        return false;
    };
    let is_same = |other: Stat| (other.st_dev, other.st_ino) == (file.st_dev, file.st_ino);

    is_inheritable() && (FIRST_FILE.is_some_and(is_same) || fstat(stdout()).is_ok_and(is_same))
}

/// Standard error is. The files of this library are not, nor those of Python, which may load the
/// library after it has opened one.
pub(crate) fn is_inheritable() -> bool {
    fcntl_getfd(stderr()).is_ok_and(|flags| !flags.contains(FdFlags::CLOEXEC))
}
