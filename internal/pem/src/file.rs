//! Reads the small files that are parsed as a whole: certificates, keys and settings.

use std::fs::File;
use std::io;
use std::io::Read;
use std::path::Path;

/// The largest such file. A bundle of all public CAs has a quarter of this size.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads to the end of `source`, which may be a pipe or a device without an end. `bytes_max` is a
/// whole number of MiB.
///
/// # Errors
/// Reading fails, or with [`io::ErrorKind::FileTooLarge`], there are more than `bytes_max` bytes.
pub fn read_at_most(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut limited = source.take(bytes_max + 1);
    limited.read_to_end(&mut bytes)?;

    if limited.limit() == 0 {
        let why = format!("it is larger than {} MiB", bytes_max >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// Reads a file of at most [`FILE_BYTES_MAX`].
///
/// # Errors
/// As for [`read_at_most`].
pub fn read_file(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, FILE_BYTES_MAX)
}

/// Reads a file of at most [`FILE_BYTES_MAX`] in UTF-8.
///
/// # Errors
/// As for [`read_at_most`], and [`io::ErrorKind::InvalidData`] for another encoding.
pub fn read_text_file(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(read_file(path)?.as_slice())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_is_refused_just_beyond_the_limit() {
        let read = |bytes| read_at_most(io::repeat(0).take(bytes), FILE_BYTES_MAX);

        assert!(read(FILE_BYTES_MAX).is_ok());
        for bytes in [FILE_BYTES_MAX + 1, u64::MAX] {
            assert_eq!(read(bytes).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        }
    }
}
