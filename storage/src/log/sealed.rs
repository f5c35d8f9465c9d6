//! Loads the file handle and the index of a sealed segment when a reader needs them. The index is
//! rebuilt from the log if its file is missing or does not fit.

use std::sync::Arc;

use quorate_protocol::{BATCH_HEADER_LEN, LogIndex};

use super::segment_state::Loaded;
use super::shared::SharedLog;
use crate::error::ReadError;
use crate::file::{Access, File};
use crate::index::{IndexSeal, SparseIndex};
use crate::layout::in_memory;
use crate::segment::{FRAME_LEN, LogCursor, SegmentHeader, index_path, segment_path};

/// Bytes read at a time during a walk over frames.
const WALK_BYTES: usize = 256 << 10;

/// Where an index is loaded from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IndexSource {
    /// The index file, if it fits the segment.
    File,
    /// The log, because the index file was found to be wrong.
    Log,
}

impl SharedLog {
    /// Loads a sealed segment. Does nothing if the segment was removed or is active again.
    pub(crate) fn load(
        self: &Arc<Self>,
        base: LogIndex,
        source: IndexSource,
    ) -> Result<(), ReadError> {
        let (header, seal, epoch) = {
            let mut state = self.state.write();
            let epoch = state.epoch;
            let Some(segment) = state.sealed_at(base) else {
                return Ok(());
            };
            (segment.header, segment.seal(), epoch)
        };
        let loaded = self.load_files(&header, &seal, source);
        let mut state = self.state.write();
        if state.epoch != epoch {
            return Ok(());
        }
        state.keep_loaded(base, loaded?);
        drop(state);
        self.note_loaded();
        Ok(())
    }

    /// Opens the segment file and loads or rebuilds its index, which must match `seal`.
    pub(crate) fn load_files(
        &self,
        header: &SegmentHeader,
        seal: &IndexSeal,
        source: IndexSource,
    ) -> Result<Loaded, ReadError> {
        let path = segment_path(&self.dir, header.base_index);
        let file = self
            .storage
            .open(&path, Access::Read)
            .map_err(|error| ReadError::io(&path, error))?;
        let stored = match source {
            IndexSource::File => self.read_index(header.base_index, seal),
            IndexSource::Log => None,
        };
        let index = match stored {
            Some(index) => index,
            None => self.rebuild_index(header, seal, &file)?,
        };
        Ok(Loaded { file, index })
    }

    fn read_index(&self, base: LogIndex, seal: &IndexSeal) -> Option<SparseIndex> {
        let path = index_path(&self.dir, base);
        let file = self.storage.open(&path, Access::Read).ok()?;
        let len = file.len().ok()?;
        if len > SparseIndex::file_len_max(seal.frames_end) {
            return None;
        }
        let mut bytes = vec![0; in_memory(len)];
        let count = file.read_at(&mut bytes, 0).ok()?;
        SparseIndex::decode(bytes.get(..count)?, seal)
    }

    fn rebuild_index(
        &self,
        header: &SegmentHeader,
        seal: &IndexSeal,
        file: &Arc<dyn File>,
    ) -> Result<SparseIndex, ReadError> {
        let path = segment_path(&self.dir, header.base_index);
        let start = LogCursor::start(header, quorate_protocol::HybridTime::new(0));
        let mut index = SparseIndex::default();
        let mut walk = FrameWalker::new(Arc::clone(file), start);
        while walk.cursor.position < seal.frames_end {
            let before = walk.cursor;
            match walk.step().map_err(|error| ReadError::io(&path, error))? {
                Ok(time) => index.note(&before, time),
                Err(why) => return Err(ReadError::damaged(&path, before.position, why)),
            }
        }
        if walk.cursor.chain != seal.chain {
            let why = "the frames do not match the footer";
            return Err(ReadError::damaged(&path, walk.cursor.position, why));
        }
        tracing::debug!(path = %path.display(), "rebuilt an index from the log");
        self.store_index(index_path(&self.dir, header.base_index), index.encode(seal));
        Ok(index)
    }
}

/// Walks over frames and checks their headers. The bodies of the batches are not checked.
#[derive(Debug)]
pub(crate) struct FrameWalker {
    file: Arc<dyn File>,
    pub(crate) cursor: LogCursor,
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl FrameWalker {
    pub(crate) fn new(file: Arc<dyn File>, cursor: LogCursor) -> Self {
        Self {
            file,
            cursor,
            buffer: Vec::new(),
            buffer_at: 0,
        }
    }

    /// Moves past the next frame; returns its time, or what is wrong with it.
    pub(crate) fn step(
        &mut self,
    ) -> std::io::Result<Result<quorate_protocol::HybridTime, &'static str>> {
        const NEEDED: usize = FRAME_LEN + BATCH_HEADER_LEN;
        if self.buffered().len() < NEEDED {
            self.buffer.resize(WALK_BYTES, 0);
            let count = self.file.read_at(&mut self.buffer, self.cursor.position)?;
            self.buffer.truncate(count);
            self.buffer_at = self.cursor.position;
        }
        let checked = self.cursor.check(self.buffered());
        Ok(checked.map(|(frame, batch)| {
            self.cursor.pass(&frame, &batch);
            batch.time
        }))
    }

    fn buffered(&self) -> &[u8] {
        let skip = self.cursor.position.saturating_sub(self.buffer_at);
        self.buffer.get(in_memory(skip)..).unwrap_or_default()
    }
}
