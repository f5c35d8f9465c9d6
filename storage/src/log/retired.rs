//! Makes a new, empty log from the directory and the newest segment file of one that has ended.
//! Small flushes into that file need neither new blocks nor zeros.
//!
//! # Invariants
//!
//! - The indices of the new log continue those of the old one, and the name of the file has the
//!   first of them. So no old frame or header passes for a new one, whichever writes are lost.
//! - The directory gets its new name when the new log is complete and durable. After a crash, the
//!   old name may hold any part of either log, and the caller removes it unread.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::LogIndex;

use super::open::{OpenContext, open_with};
use super::replica_file::write_replica;
use super::segment_file::{first_header, stage_reused};
use super::{LogConfig, LogWriter};
use crate::checkpoint::{Checkpoint, CheckpointStore};
use crate::error::WriteError;
use crate::file::{Fault, Staged, Storage, TEMPORARY};
use crate::identity::LogIdentity;
use crate::segment::segment_path;

/// A log that takes no more entries. It is intact until it is recycled.
#[derive(Debug)]
pub(crate) struct RetiredLog {
    dir: PathBuf,
    segment: PathBuf,
    config: LogConfig,
    last_index: LogIndex,
}

impl RetiredLog {
    /// Cuts off what the file has left of an earlier log, which could otherwise stay for ever.
    pub(crate) fn new(mut writer: LogWriter) -> Result<Self, Fault> {
        writer.active_file.cut_stale_bytes()?;
        Ok(Self {
            dir: writer.shared.dir.clone(),
            segment: writer.active_file.path.clone(),
            config: writer.config,
            last_index: writer.active_file.end.last_index(),
        })
    }

    /// Creates a log in `dir`, an unused name beside the old directory. It begins with the state
    /// `initial`, but at the old log's last index. `None` if the old file is not available.
    pub(crate) fn recycle(
        self,
        storage: &Arc<dyn Storage>,
        dir: &Path,
        identity: LogIdentity,
        initial: Checkpoint,
    ) -> Result<Option<LogWriter>, WriteError> {
        let initial = Checkpoint {
            index: self.last_index,
            ..initial
        };
        let header = first_header(identity, &initial);
        let staged = match self.take_segment(&**storage, header.base_index) {
            Ok(staged) => staged,
            Err(error) => {
                tracing::warn!(%error, "could not reuse an old file; creating a new one");
                return Ok(None);
            }
        };

        let (staged, stale) = stage_reused(&**storage, staged, &header)?;
        staged.publish(&**storage)?;
        CheckpointStore::new(Arc::clone(storage), &self.dir, identity).write_file(&initial)?;
        write_replica(&**storage, &self.dir, identity)?;
        self.rename_to(&**storage, dir)?;

        let known = OpenContext {
            is_recycled: true,
            ..OpenContext::default()
        };
        let opened = open_with(storage, dir, self.config, known, None);
        let mut writer = opened.map_err(|error| error.into_temporary(dir))?.writer;
        let file = &mut writer.active_file;
        file.has_stale_bytes(stale);
        file.preallocation = file.preallocation.restarted(stale.max(file.end.position));
        Ok(Some(writer))
    }

    /// Leaves only the segment file in the directory, under a temporary name.
    fn take_segment(&self, storage: &dyn Storage, base: LogIndex) -> Result<Staged, Fault> {
        let failed = |error: io::Error| Fault::of(&self.dir, error);
        for entry in storage.list(&self.dir).map_err(failed)? {
            let path = self.dir.join(entry.name);
            if path != self.segment {
                storage.remove(&path).map_err(failed)?;
            }
        }

        let temporary = self.segment.with_extension(TEMPORARY);
        storage.rename(&self.segment, &temporary).map_err(failed)?;
        Staged::reuse(storage, &temporary, &segment_path(&self.dir, base))
    }

    fn rename_to(&self, storage: &dyn Storage, dir: &Path) -> Result<(), Fault> {
        // Nothing depends on either name yet, so the caller may try again with new files.
        storage
            .rename(&self.dir, dir)
            .map_err(|source| Fault::Temporary {
                path: dir.into(),
                source,
            })?;

        let parent = dir.parent().expect("both logs are in one directory");
        storage
            .sync_dir(parent)
            .map_err(|error| Fault::fatal(parent, error))
    }
}
