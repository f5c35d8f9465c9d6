//! Names and sizes of files, which are the same in a directory and in a bucket.

use bytes::Bytes;

use crate::error::{Error, Result};

/// The file that says which backup a store holds.
pub(crate) const HEAD: &str = "backup.json";
/// The file with the lease of the writer.
pub(super) const LEASE: &str = "writer";

/// No file of a backup is larger, so a larger one is not read into memory.
pub(crate) const FILE_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// A file as it was read.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) bytes: Bytes,
    /// The ETag, with which a bucket can replace the file only if it is unchanged.
    #[cfg_attr(
        not(feature = "s3"),
        expect(dead_code, reason = "only a bucket has one")
    )]
    pub(super) version: Option<String>,
}

/// The number in the name of a data file or of a point.
pub(super) fn number_of(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_suffix(".json").unwrap_or(file_name);
    digits.parse().ok().filter(|_| digits.len() == 12)
}

pub(super) fn check_size(name: &str, bytes: u64) -> Result<()> {
    if bytes > FILE_BYTES_MAX {
        Err(Error::damaged(
            name,
            format!("has {bytes} bytes, more than a file of a backup may have"),
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_beyond_the_largest_size_is_damaged() {
        assert!(check_size("file", FILE_BYTES_MAX).is_ok());
        let beyond = check_size("file", FILE_BYTES_MAX + 1);
        assert!(matches!(beyond, Err(Error::Damaged { .. })));
    }
}
