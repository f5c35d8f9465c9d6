//! The byte format of a segment file, one source file per part. No I/O.
//!
//! Page 0 is specific to this replica. From [`PAGE`] on, the bytes depend only on the log, so they
//! are the same on every replica.
//!
//! ```text
//!   at  part                                   source file
//!    0  static sector, written once            header.rs
//!  512  durable mark                           mark.rs
//! 1024  durable mark, second copy              mark.rs
//! 1536  successor mark, in a sealed segment    successor.rs
//! 2048  reuse mark, in a reused file           reuse.rs
//! 4096  frames, one per entry, without gaps    frame.rs
//!  end  footer, in a sealed segment            footer.rs
//! ```

mod cursor;
mod footer;
mod frame;
mod header;
mod mark;
mod numbered_sector;
mod reuse;
mod roller;
mod successor;

pub(crate) use cursor::LogCursor;
pub(crate) use footer::{Footer, TRAILER_LEN};
pub use frame::frame_len;
pub(crate) use frame::{BatchSummary, FRAME_LEN, Frame, PADDING, batch_is_whole, padded};
pub(crate) use header::SegmentHeader;
pub(crate) use mark::{DurableMark, MARK_SECTORS};
pub(crate) use reuse::{REUSE_SECTOR, decode_reuse, encode_reuse};
pub use roller::SegmentRoller;
pub(crate) use successor::{SUCCESSOR_SECTOR, decode_successor, encode_successor};

use std::path::{Path, PathBuf};

use quorate_protocol::LogIndex;

/// Length of page 0. The first frame follows it.
pub(crate) const PAGE: u64 = 4096;
/// Length of a sector of page 0.
pub(crate) const SECTOR: usize = 512;
const _: () = {
    let sector = SECTOR as u64;
    assert!(
        sector <= MARK_SECTORS[0]
            && MARK_SECTORS[0] + sector <= MARK_SECTORS[1]
            && MARK_SECTORS[1] + sector <= SUCCESSOR_SECTOR
            && SUCCESSOR_SECTOR + sector <= REUSE_SECTOR
            && REUSE_SECTOR + sector <= PAGE,
        "each part of page 0 has a sector of its own, so a torn write damages only one"
    );
};

const SEGMENT_SUFFIX: &str = ".seg";
const INDEX_SUFFIX: &str = ".idx";
const CHECKPOINT_SUFFIX: &str = ".ckpt";

/// The path of the segment with this base index.
pub(crate) fn segment_path(dir: &Path, base: LogIndex) -> PathBuf {
    dir.join(format!("{:020}{SEGMENT_SUFFIX}", base.get()))
}

/// The path of the index file of that segment.
pub(crate) fn index_path(dir: &Path, base: LogIndex) -> PathBuf {
    dir.join(format!("{:020}{INDEX_SUFFIX}", base.get()))
}

/// The path of the checkpoint at an index.
pub(crate) fn checkpoint_path(dir: &Path, index: LogIndex) -> PathBuf {
    dir.join(format!("{:020}{CHECKPOINT_SUFFIX}", index.get()))
}

/// The base index in the file name of a segment.
pub(crate) fn segment_base(name: &str) -> Option<LogIndex> {
    numbered(name, SEGMENT_SUFFIX)
}

/// The index in the file name of a checkpoint.
pub(crate) fn checkpoint_index(name: &str) -> Option<LogIndex> {
    numbered(name, CHECKPOINT_SUFFIX)
}

/// Whether a file name is that of a segment, an index or a checkpoint.
pub(crate) fn is_part_of_log(name: &str) -> bool {
    [SEGMENT_SUFFIX, INDEX_SUFFIX, CHECKPOINT_SUFFIX]
        .iter()
        .any(|suffix| numbered(name, suffix).is_some())
}

fn numbered(name: &str, suffix: &str) -> Option<LogIndex> {
    let digits = name.strip_suffix(suffix)?;
    // The largest u64 has 20 digits. With leading zeros, names sort like their numbers.
    let exact = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    exact.then(|| digits.parse().ok().map(LogIndex::new))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip_their_index() {
        let path = segment_path(Path::new("d"), LogIndex::new(42));
        assert_eq!(path, Path::new("d/00000000000000000042.seg"));
        assert_eq!(
            segment_base("00000000000000000042.seg"),
            Some(LogIndex::new(42))
        );
        assert_eq!(segment_base("42.seg"), None);
        assert_eq!(segment_base("00000000000000000042.seg.tmp"), None);
        assert_eq!(
            checkpoint_index("00000000000000000007.ckpt"),
            Some(LogIndex::new(7))
        );
    }
}
