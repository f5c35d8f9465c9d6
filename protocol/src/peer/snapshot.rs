//! Snapshot transfer: sends a replica's files to a replica that needs entries which the log no
//! longer has.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bounded::Bounded;
use crate::checksum::crc32c;
use crate::frame::{FRAME_HEADER_LEN, Flags, FrameHeader};
use crate::ids::{GroupId, GroupTag, LogIndex, ReplicaId, Term};
use crate::kind::Kind;
use crate::message::{DecodeError, messages};
use crate::peer::cursor::Cursor;
use crate::wire_code::wire_code;

/// Bytes of a chunk's body before the piece of the file.
pub const SNAPSHOT_CHUNK_HEADER_LEN: usize = 16;

/// Bytes of a chunk's frame before the piece of the file.
pub const SNAPSHOT_CHUNK_PREFIX_LEN: usize = FRAME_HEADER_LEN + SNAPSHOT_CHUNK_HEADER_LEN;

/// The largest piece of a file in one chunk.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 1024 * 1024;

wire_code! {
    /// The content of a snapshot's file.
    SnapshotFileKind(u16) {
        /// The state after the last removed entry.
        CHECKPOINT = 1,
        /// A closed segment.
        SEGMENT = 2,
        /// The list of the compacted files.
        COMPACTED = 3,
        /// The keys of the compacted records. `base` and `last` are the number of the pass.
        KEYS = 4,
        /// Compacted records. `base` is the first offset, `last` the number of the pass.
        PART = 5,
        /// The offset from which on message ids are in tables.
        ID_START = 6,
        /// A table of message ids. `base` is its first offset, `last` the one after its last.
        ID_TABLE = 7,
    }
}

/// First frame of a snapshot stream: the request for a replica's files. A refusal is a
/// [`StreamReject`](crate::StreamReject).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOpen {
    /// The Raft group.
    pub group: GroupId,
    /// The Raft group's incarnation.
    pub tag: GroupTag,
    /// The replica that needs the files.
    pub from: ReplicaId,
    /// The retention point that the leader has sent.
    pub index: LogIndex,
    /// The term of the entry there.
    pub term: Term,
}

/// The list of files, in the order in which they are sent: a checkpoint, the segments after it,
/// then compacted files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotManifest {
    /// The files.
    pub files: Bounded<SnapshotFile, 65_536>,
    /// The last entry of the last file that has entries. It is committed.
    pub commit: LogIndex,
}

/// One file of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its content.
    pub kind: SnapshotFileKind,
    /// The first entry of a segment. For a checkpoint, the same as `last`.
    pub base: LogIndex,
    /// The last entry it covers.
    pub last: LogIndex,
    /// Its length in bytes.
    pub len: u64,
    /// CRC32C of all its bytes.
    pub crc: u32,
}

impl SnapshotFile {
    /// Whether it has entries of the log, or the state after them. Compacted files and message ids
    /// have neither.
    pub fn has_entries(&self) -> bool {
        [SnapshotFileKind::CHECKPOINT, SnapshotFileKind::SEGMENT].contains(&self.kind)
    }
}

/// The receiver's reply to the list of files: where to begin in each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotResume {
    /// For each file, how many of its first bytes the receiver has already.
    pub have: Bounded<u64, 65_536>,
}

/// Last frame: all files are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotDone {
    /// Bytes of files that were sent on this stream.
    pub bytes: u64,
}

/// A piece of a file. Fixed layout: file, checksum, position, bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The file's number in the manifest.
    pub file: u32,
    /// The position of the piece in the file.
    pub at: u64,
    /// The bytes, at least one. Decoding checks their checksum.
    pub bytes: Bytes,
}

messages! {
    SnapshotOpen: SNAPSHOT_OPEN v 1,
    SnapshotManifest: SNAPSHOT_MANIFEST v 1,
    SnapshotResume: SNAPSHOT_RESUME v 1,
    SnapshotDone: SNAPSHOT_DONE v 1,
}

impl SnapshotChunk {
    /// The kind of its frame.
    pub const KIND: Kind = Kind::SNAPSHOT_CHUNK;
    /// The version of the body's layout.
    pub const VERSION: u16 = 1;

    /// The frame up to the bytes of the piece, which must follow. There are at most
    /// [`SNAPSHOT_CHUNK_BYTES_MAX`] of them.
    pub fn frame_prefix(&self) -> [u8; SNAPSHOT_CHUNK_PREFIX_LEN] {
        let len = self.bytes.len() + SNAPSHOT_CHUNK_HEADER_LEN;
        let header = FrameHeader {
            body_len: u32::try_from(len).unwrap_or(u32::MAX),
            kind: Self::KIND,
            flags: Flags::CRITICAL,
            version: Self::VERSION,
        };
        let mut prefix = [0; SNAPSHOT_CHUNK_PREFIX_LEN];
        let fields = header
            .encode()
            .into_iter()
            .chain(self.file.to_le_bytes())
            .chain(crc32c(&self.bytes).to_le_bytes());
        for (slot, byte) in prefix.iter_mut().zip(fields.chain(self.at.to_le_bytes())) {
            *slot = byte;
        }
        prefix
    }

    /// Decodes the body of a chunk. The piece shares its bytes.
    ///
    /// # Errors
    /// If the body is not a chunk, the piece is empty, or its checksum is wrong.
    pub fn decode(body: Bytes) -> Result<Self, DecodeError> {
        let mut fields = Cursor::new("SnapshotChunk", body);
        let file = fields.u32()?;
        let crc = fields.u32()?;
        let at = fields.u64()?;
        if fields.len() == 0 {
            return Err(fields.malformed("it holds no piece of a file"));
        }
        if fields.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(fields.malformed("it holds more than 1 MiB"));
        }
        let bytes = std::mem::take(fields.left());
        if crc32c(&bytes) != crc {
            return Err(fields.malformed("its checksum is wrong"));
        }
        Ok(Self { file, at, bytes })
    }
}
