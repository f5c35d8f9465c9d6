//! Checkpoints: the state of a replica after exactly one log entry. Each is one file, replaced
//! atomically.
//!
//! ```text
//!  at  field
//!   0  magic "QRTCKPT" 01
//!   8  u16 version 1, u16 zero, u32 group, u64 tag
//!  24  u64 index, u64 term, u64 next offset, u64 time, u64 log start
//!  64  u32 chain value at that entry, u32 zero
//!  72  u32 m, u32 s
//!  80  m bytes of membership and s bytes of state, which the broker encodes
//! end  crc
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{HybridTime, LogIndex, Offset, Term};

use crate::error::{OpenError, WriteError};
use crate::file::{Access, Fault, Storage, replace};
use crate::identity::LogIdentity;
use crate::layout::{FieldReader, FieldWriter, checked, field_u32, in_memory};
use crate::segment::{checkpoint_index, checkpoint_path};

const MAGIC: &[u8; 8] = b"QRTCKPT\x01";
const VERSION: u16 = 1;
/// The fields before the membership and the state.
const FIXED_LEN: usize = 80;
/// Largest file that is read. The largest states of a partition and of the metadata are smaller.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 20;
/// Leaves space for the fixed fields and the checksum, so that no file is written that is too long
/// to be read.
const CONTENT_BYTES_MAX: u64 = FILE_BYTES_MAX - 4096;

/// The state of a replica after one log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// Index of that entry.
    pub index: LogIndex,
    /// Term of that entry.
    pub term: Term,
    /// Members of the group, encoded by the owner of the log.
    pub membership: Bytes,
    /// Offset of the next record.
    pub next_offset: Offset,
    /// Time of that entry.
    pub last_time: HybridTime,
    /// First offset that the log kept at that entry.
    pub log_start: Offset,
    /// The log's chain value at that entry.
    pub chain: u32,
    /// All other state derived from the log, encoded by the owner of the log.
    pub state: Bytes,
}

/// Why a checkpoint was not read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The checkpoint does not exist.
    #[error("there is no checkpoint at entry {index}")]
    Absent {
        /// The entry asked for.
        index: LogIndex,
    },
    /// The file is damaged. An older checkpoint can be used instead.
    #[error("{} is damaged: {why}; an older checkpoint can be used instead", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The operating system reported an error.
    #[error("cannot read {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl CheckpointError {
    /// The same error for a log in `dir` that cannot be opened without this checkpoint.
    pub(crate) fn into_open_error(self, dir: &Path) -> OpenError {
        match self {
            Self::Io { path, source } => OpenError::io(&path, source),
            Self::Damaged { path, why } => OpenError::Damaged {
                path,
                position: 0,
                why,
            },
            Self::Absent { .. } => OpenError::Absent { path: dir.into() },
        }
    }
}

/// The checkpoints of one log.
#[derive(Clone, Debug)]
pub struct CheckpointStore {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    identity: LogIdentity,
}

impl CheckpointStore {
    /// The most bytes of membership and state together.
    pub const CONTENT_BYTES_MAX: u64 = CONTENT_BYTES_MAX;

    /// The checkpoints in the directory of a log.
    #[must_use]
    pub fn new(storage: Arc<dyn Storage>, dir: &Path, identity: LogIdentity) -> Self {
        Self {
            storage,
            dir: dir.into(),
            identity,
        }
    }

    /// Writes a checkpoint; durable when this returns.
    ///
    /// # Errors
    /// `Temporary` and `Invalid` (the checkpoint is longer than the format allows) change nothing.
    /// After `Fatal` the volume must not be used until the broker has restarted.
    pub fn write(&self, checkpoint: &Checkpoint) -> Result<(), WriteError> {
        let len = checkpoint
            .membership
            .len()
            .saturating_add(checkpoint.state.len());
        if len as u64 > CONTENT_BYTES_MAX {
            let why = "its checkpoint is longer than the format allows";
            return Err(WriteError::Invalid {
                index: checkpoint.index,
                why,
            });
        }
        Ok(self.write_file(checkpoint)?)
    }

    pub(crate) fn write_file(&self, checkpoint: &Checkpoint) -> Result<(), Fault> {
        let path = checkpoint_path(&self.dir, checkpoint.index);
        replace(&*self.storage, &path, &checkpoint.encode(self.identity))
    }

    /// Indices of all checkpoint files, ascending. The contents of the files are not checked.
    ///
    /// # Errors
    /// The operating system reports an error.
    pub fn indices(&self) -> Result<Vec<LogIndex>, CheckpointError> {
        let entries = self
            .storage
            .list(&self.dir)
            .map_err(|source| CheckpointError::Io {
                path: self.dir.clone(),
                source,
            })?;
        let mut indices: Vec<_> = entries
            .iter()
            .filter_map(|entry| checkpoint_index(&entry.name))
            .collect();
        indices.sort_unstable();
        Ok(indices)
    }

    /// Reads the checkpoint at an index.
    ///
    /// # Errors
    /// The checkpoint does not exist or is damaged, or the operating system reports an error.
    pub fn load(&self, index: LogIndex) -> Result<Checkpoint, CheckpointError> {
        self.load_with_bytes(index)
            .map(|(checkpoint, _)| checkpoint)
    }

    /// As [`load`](Self::load), with the bytes of the file.
    pub(crate) fn load_with_bytes(
        &self,
        index: LogIndex,
    ) -> Result<(Checkpoint, Bytes), CheckpointError> {
        let path = checkpoint_path(&self.dir, index);
        let damaged = |why| CheckpointError::Damaged {
            path: path.clone(),
            why,
        };
        let bytes = match read_whole(&*self.storage, &path) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Err(damaged("it is larger than a checkpoint can be")),
            Err(source) if source.kind() == io::ErrorKind::NotFound => {
                return Err(CheckpointError::Absent { index });
            }
            Err(source) => return Err(CheckpointError::Io { path, source }),
        };
        let checkpoint = Checkpoint::decode(bytes.clone(), self.identity).map_err(damaged)?;
        if checkpoint.index == index {
            Ok((checkpoint, bytes))
        } else {
            Err(damaged(
                "its content and its file name give different entries",
            ))
        }
    }

    /// Removes the checkpoints below an index.
    ///
    /// # Errors
    /// `Temporary`: some of them stay, which does no harm.
    /// `Fatal`: the volume must not be used until the broker has restarted.
    pub fn remove_below(&self, index: LogIndex) -> Result<(), WriteError> {
        let fatal = |path: &Path, source| WriteError::Fatal {
            path: path.into(),
            source,
        };
        let temporary = |path: &Path, source| WriteError::Temporary {
            path: path.into(),
            source,
        };
        let listed = self.storage.list(&self.dir);
        let listed = listed.map_err(|error| temporary(&self.dir, error))?;
        let old: Vec<LogIndex> = listed
            .iter()
            .filter_map(|entry| checkpoint_index(&entry.name))
            .filter(|old| *old < index)
            .collect();
        for old in &old {
            let path = checkpoint_path(&self.dir, *old);
            self.storage
                .remove(&path)
                .map_err(|error| temporary(&path, error))?;
        }
        if old.is_empty() {
            return Ok(());
        }
        self.storage
            .sync_dir(&self.dir)
            .map_err(|error| fatal(&self.dir, error))
    }
}

/// Reads a whole file; `None` if it is larger than a checkpoint can be.
pub(crate) fn read_whole(storage: &dyn Storage, path: &Path) -> io::Result<Option<Bytes>> {
    let file = storage.open(path, Access::Read)?;
    let len = file.len()?;
    if len > FILE_BYTES_MAX {
        return Ok(None);
    }
    let mut bytes = vec![0; in_memory(len)];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    Ok(Some(Bytes::from(bytes)))
}

impl Checkpoint {
    pub(crate) fn encode(&self, identity: LogIdentity) -> Vec<u8> {
        let len = |part: &Bytes| field_u32(part.len());
        FieldWriter::new(FIXED_LEN + self.membership.len() + self.state.len() + 4)
            .bytes(MAGIC)
            .u16(VERSION)
            .u16(0)
            .u32(identity.group.get())
            .u64(identity.tag.get())
            .u64(self.index.get())
            .u64(self.term.get())
            .u64(self.next_offset.get())
            .u64(self.last_time.get())
            .u64(self.log_start.get())
            .u32(self.chain)
            .u32(0)
            .u32(len(&self.membership))
            .u32(len(&self.state))
            .bytes(&self.membership)
            .bytes(&self.state)
            .crc()
            .done()
    }

    pub(crate) fn decode(bytes: Bytes, identity: LogIdentity) -> Result<Self, &'static str> {
        const SHORT: &str = "it is shorter than its header says";
        let body = checked(&bytes).ok_or("it fails its checksum")?;
        let mut fields = FieldReader::new(body);
        if fields.bytes(MAGIC.len()) != Some(MAGIC) {
            return Err("it is not a checkpoint");
        }
        if fields.u16() != Some(VERSION) {
            return Err("this release does not support its format version");
        }
        let group = (fields.u16(), fields.u32(), fields.u64());
        if group
            != (
                Some(0),
                Some(identity.group.get()),
                Some(identity.tag.get()),
            )
        {
            return Err("it belongs to another group");
        }
        Self::decode_fields(&mut fields, &bytes).ok_or(SHORT)
    }

    fn decode_fields(fields: &mut FieldReader<'_>, bytes: &Bytes) -> Option<Self> {
        let mut checkpoint = Self {
            index: LogIndex::new(fields.u64()?),
            term: Term::new(fields.u64()?),
            membership: Bytes::new(),
            next_offset: Offset::new(fields.u64()?),
            last_time: HybridTime::new(fields.u64()?),
            log_start: Offset::new(fields.u64()?),
            chain: fields.u32()?,
            state: Bytes::new(),
        };
        fields.u32()?;
        let membership = in_memory(u64::from(fields.u32()?));
        let state = in_memory(u64::from(fields.u32()?));
        checkpoint.membership = bytes.slice_ref(fields.bytes(membership)?);
        checkpoint.state = bytes.slice_ref(fields.bytes(state)?);
        fields.is_empty().then_some(checkpoint)
    }
}
