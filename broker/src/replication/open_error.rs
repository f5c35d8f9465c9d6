//! Errors of opening a replica of a Raft group.

use std::path::{Path, PathBuf};

use quorate_protocol::{GroupId, ReplicaId};
use quorate_storage::{LogConfig, LogIdentity};

/// Why a group's replica was not opened. Its files stay as they are.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log cannot be read.
    #[error("group {group} in {}: {source}", dir.display())]
    Log {
        /// The group.
        group: GroupId,
        /// Its directory.
        dir: PathBuf,
        /// The storage error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The directory holds another replica.
    #[error("{} holds replica {found:?}, not {wanted:?}; it belongs to another group or broker", dir.display())]
    Identity {
        /// The directory.
        dir: PathBuf,
        /// The replica in the directory.
        found: LogIdentity,
        /// The replica to open.
        wanted: LogIdentity,
    },
    /// The checkpoint or the log has content that this version does not understand.
    #[error("group {group} in {}: {why}; restore the replica from its peers, or use the version that wrote it", dir.display())]
    State {
        /// The group.
        group: GroupId,
        /// Its directory.
        dir: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The replica may have lost acknowledged entries and must not vote.
    #[error(
        "group {group} in {}: replica {replica} may have lost acknowledged records that were not flushed; \
         its peers have to replace it", dir.display()
    )]
    Forgetful {
        /// The group.
        group: GroupId,
        /// The replica.
        replica: ReplicaId,
        /// Its directory.
        dir: PathBuf,
    },
    /// The group is open already.
    #[error("group {group} is open already")]
    Occupied {
        /// The group.
        group: GroupId,
    },
    /// Replication has stopped.
    #[error("replication has stopped; group {group} was not opened")]
    Stopped {
        /// The group.
        group: GroupId,
    },
}

impl OpenError {
    /// Whether stored data is damaged, missing or another replica's, so that opening it again
    /// cannot help.
    pub fn is_damage(&self) -> bool {
        if matches!(self, Self::Forgetful { .. } | Self::Identity { .. }) {
            return true;
        }
        let Self::Log { source, .. } = self else {
            return false;
        };
        let opening = source.downcast_ref::<quorate_storage::OpenError>();
        let reading = source.downcast_ref::<quorate_storage::ReadError>();
        matches!(opening, Some(quorate_storage::OpenError::Damaged { .. }))
            || matches!(
                reading,
                Some(
                    quorate_storage::ReadError::Damaged { .. }
                        | quorate_storage::ReadError::Undecodable { .. }
                )
            )
    }
}

/// The replica that is being opened, for its errors.
pub(super) struct Context<'a> {
    pub(super) group: GroupId,
    pub(super) dir: &'a Path,
    pub(super) log: LogConfig,
}

impl Context<'_> {
    pub(super) fn storage(
        &self,
        source: impl std::error::Error + Send + Sync + 'static,
    ) -> OpenError {
        OpenError::Log {
            group: self.group,
            dir: self.dir.to_owned(),
            source: Box::new(source),
        }
    }

    pub(super) fn state(&self, why: impl ToString) -> OpenError {
        OpenError::State {
            group: self.group,
            dir: self.dir.to_owned(),
            why: why.to_string(),
        }
    }
}
