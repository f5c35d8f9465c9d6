//! The summary of a closed log: what a scan and a replay of its newest segment would compute.
//!
//! It is only a cache, so it is written without a flush, and used only if the segment still ends
//! with the frame that it names. Its name is that of a temporary file, so every version removes it
//! when it opens the log, before the log can change.
//!
//! ```text
//!  at  field
//!   0  magic "QRTSUMM" 01
//!   8  u64 replica
//!  16  u32 1 if the footer has the checksum of the frames, otherwise 0
//!  20  three times a u32 length and so many bytes: the footer that the segment would get, its
//!      index, and a checkpoint at the last applied entry
//! end  crc
//! ```

use std::io;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::BATCH_HEADER_LEN;

use super::LogWriter;
use super::segment_state::{Loaded, Segment};
use super::shared::SharedLog;
use crate::checkpoint::{Checkpoint, read_whole};
use crate::file::{File, Storage, remove_if_exists};
use crate::identity::LogIdentity;
use crate::index::{STRIDE, SparseIndex};
use crate::layout::{Crc, FieldReader, FieldWriter, checked, field_u32, in_memory};
use crate::segment::{FRAME_LEN, Footer, PAGE, SegmentHeader};

pub(super) const SUMMARY_FILE: &str = "summary.tmp";
const MAGIC: &[u8; 8] = b"QRTSUMM\x01";
/// A segment up to this length gets no summary: one read of the device fetches all of it.
const SCANNED_BYTES_MAX: u64 = 256 << 10;

/// Writes the summary of a log once the log is closed.
#[derive(Debug)]
pub struct SummaryWriter {
    shared: Arc<SharedLog>,
    frames_crc: Option<u32>,
}

impl LogWriter {
    /// Prepares the summary of a log that gets no more entries; `None` if a scan costs no more.
    #[must_use]
    pub fn summary(&self) -> Option<SummaryWriter> {
        let scanned_max = self
            .shared
            .storage
            .threshold("summary", PAGE, SCANNED_BYTES_MAX);
        (self.active_file.end.position > scanned_max).then(|| SummaryWriter {
            shared: Arc::clone(&self.shared),
            frames_crc: self.active_file.crc.as_ref().map(Crc::value),
        })
    }
}

impl SummaryWriter {
    /// Writes the file, with the state after the last applied entry. Blocks on disk I/O.
    ///
    /// # Errors
    /// The underlying I/O error. The log is intact, and is scanned when it is opened.
    pub fn write(self, applied: &Checkpoint) -> io::Result<()> {
        let storage = &*self.shared.storage;
        let path = self.shared.dir.join(SUMMARY_FILE);
        let bytes = self.encode(applied);

        let file = storage.create_unreserved(&path)?;
        let written = file.write_vectored_at(&[IoSlice::new(&bytes)], 0);
        if written.is_err() {
            // A full disk needs the space.
            remove_if_exists(storage, &path)?;
        }
        written
    }

    fn encode(&self, applied: &Checkpoint) -> Vec<u8> {
        let identity = self.shared.identity;
        let state = self.shared.state.read();
        let active = &state.active;
        let loaded = active.loaded.as_ref().expect("the active segment is open");
        let parts = [
            active.footer(self.frames_crc.unwrap_or(0)).encode(),
            loaded.index.encode(&active.seal()),
            applied.encode(identity),
        ];

        let mut fields = FieldWriter::default()
            .bytes(MAGIC)
            .u64(identity.replica.get())
            .u32(self.frames_crc.is_some().into());
        for part in parts {
            fields = fields.u32(field_u32(part.len())).bytes(&part);
        }
        fields.crc().done()
    }
}

/// The bytes of a summary, which are not checked yet.
pub(super) struct SummaryFile(Bytes);

/// A summary that describes the frames of its segment.
pub(super) struct LogSummary {
    pub(super) segment: Segment,
    pub(super) frames_crc: Option<Crc>,
    pub(super) applied: Checkpoint,
}

impl SummaryFile {
    /// `None` also after an error: the scan needs no summary.
    pub(super) fn read(storage: &dyn Storage, dir: &Path) -> Option<Self> {
        read_whole(storage, &dir.join(SUMMARY_FILE)).ok()?.map(Self)
    }

    /// `None` unless the summary is intact, and the file of the segment has its last frame.
    pub(super) fn decode(
        &self,
        dir: &Path,
        identity: LogIdentity,
        header: SegmentHeader,
        file: &Arc<dyn File>,
    ) -> Option<LogSummary> {
        let mut fields = FieldReader::new(checked(&self.0)?);
        if fields.bytes(MAGIC.len())? != MAGIC || fields.u64()? != identity.replica.get() {
            return None;
        }
        let has_crc = fields.u32()? == 1;
        let mut part = || {
            let len = fields.u32()?;
            fields.bytes(in_memory(len.into()))
        };

        let footer = Footer::decode(part()?)?;
        let frames_crc = has_crc.then(|| Crc::resume(footer.file_crc));
        let mut segment = Segment::sealed(dir, header, footer);
        let index = SparseIndex::decode(part()?, &segment.seal())?;
        let applied = Checkpoint::decode(self.0.slice_ref(part()?), identity).ok()?;
        if applied.index > segment.last_index() || !has_last_frame(&**file, &segment, &index)? {
            return None;
        }

        let file = Arc::clone(file);
        segment.sealed = false;
        segment.is_unread = true;
        segment.loaded = Some(Loaded { file, index });
        Some(LogSummary {
            segment,
            frames_crc,
            applied,
        })
    }
}

/// Walks over the headers from the last indexed frame on, which all begin within one stride. The
/// chain value of the last frame depends on every entry before it.
fn has_last_frame(file: &dyn File, segment: &Segment, index: &SparseIndex) -> Option<bool> {
    let mut cursor = index.since_last(|_| true).first()?.cursor();
    let from = cursor.position;
    let mut bytes = vec![0; in_memory(STRIDE) + FRAME_LEN + BATCH_HEADER_LEN];
    let count = file.read_at(&mut bytes, from).ok()?;

    while cursor.position < segment.end.position {
        let rest = bytes.get(in_memory(cursor.position - from)..count)?;
        let (frame, batch) = cursor.check(rest).ok()?;
        cursor.pass(&frame, &batch);
    }
    Some(cursor == segment.end)
}
