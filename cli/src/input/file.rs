//! Reads a text that the user names by a path, or by `-` for standard input.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::failure::Failure;
use crate::input::STDIN;
use crate::input::windows_text::Encoding;

/// What errors call the input.
pub(crate) fn name(path: &Path) -> &Path {
    if path == Path::new(STDIN) {
        Path::new("standard input")
    } else {
        path
    }
}

/// Reads at most `bytes_max` once, so the file may be a pipe.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    if path == Path::new(STDIN) {
        quorate_pem::read_at_most(io::stdin(), bytes_max)
    } else {
        quorate_pem::read_at_most(File::open(path)?, bytes_max)
    }
}

/// A text in UTF-8 or, after a byte-order mark, in UTF-16. `None` for other bytes.
pub(crate) fn decode(bytes: Vec<u8>) -> Option<String> {
    String::from_utf8(Encoding::of(&bytes).decode(bytes)?).ok()
}

/// Reads at most `bytes_max`, and [decodes](decode) them.
pub(crate) fn read_text(path: &Path, bytes_max: u64) -> Result<String, Failure> {
    let bytes = read(path, bytes_max).map_err(|error| Failure::file("read", name(path), &error))?;
    decode(bytes).ok_or_else(|| {
        let message = format!("{} is not UTF-8 or UTF-16 text", name(path).display());
        Failure::usage(message).with_help("save it as UTF-8 text")
    })
}
