//! Errors of opening a replica and of deleting its directory.

use std::io;
use std::path::PathBuf;

use quorate_protocol::{GroupId, ReplicaId};
use quorate_storage::{ReadError, Storage};

use crate::replication::OpenError;

/// Why a partition could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum PartitionOpenError {
    /// The replica existed before, and its directory is missing.
    #[error(
        "{}: the directory of {partition} is missing, and with it acknowledged records: restore it, \
         or delete the topic; the broker does not create an empty one instead", folder.display()
    )]
    Lost {
        /// The label of the partition.
        partition: String,
        /// The path of the missing directory.
        folder: PathBuf,
    },
    /// The disk failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The directory holds a newer replica than the metadata that this broker has applied.
    #[error("{}: holds replica {found}, which is newer than the one in this broker's metadata", folder.display())]
    Superseded {
        /// The directory.
        folder: PathBuf,
        /// The replica in it.
        found: ReplicaId,
    },
    /// The replica's log could not be opened.
    #[error("{partition}: {source}")]
    Replica {
        /// The label of the partition.
        partition: String,
        /// The reason.
        source: OpenError,
    },
}

impl PartitionOpenError {
    /// Whether the replica is lost or damaged, so that it can be restored only from its peers.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Lost { .. } => true,
            Self::Replica { source, .. } => source.is_damage(),
            _ => false,
        }
    }

    /// Reports a file of the log that could not be read to the volume. Returns whether it is
    /// damaged.
    pub(super) fn report(&self, storage: &dyn Storage) -> bool {
        let Self::Replica {
            source: OpenError::Log { source, .. },
            ..
        } = self
        else {
            return false;
        };
        match (source.downcast_ref(), source.downcast_ref()) {
            (Some(quorate_storage::OpenError::Io { path, source }), _)
            | (_, Some(ReadError::Io { path, source })) => storage.report_unreadable(path, source),
            _ => false,
        }
    }

    pub(super) fn is_forgetful(&self) -> bool {
        let Self::Replica { source, .. } = self else {
            return false;
        };
        matches!(source, OpenError::Forgetful { .. })
    }
}

/// Why the directory of a deleted Raft group still exists.
#[derive(Debug, thiserror::Error)]
#[error("group {group}: its directory could not be removed: {source}")]
pub struct DeleteError {
    pub(super) group: GroupId,
    pub(super) source: io::Error,
}
