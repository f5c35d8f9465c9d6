//! The errors of starting a broker.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_protocol::{BrokerId, ClusterId};
use quorate_storage::{DataDirError, StateLogError};

use crate::certificates::renewal::RenewalError;
use crate::{auth, config, metadata, replication, transport};

/// Why a broker did not start. The text of each error says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory contains no broker's data.
    #[error("{} contains no broker data; to start with an empty directory, add --init", .0.display())]
    NotInitialised(PathBuf),
    /// The directory is empty, although the broker has been a member of a cluster.
    #[error("{} contains no broker data, but {} says that this is broker {id} of a cluster", directory.display(), file.display())]
    LostData {
        /// The data directory.
        directory: PathBuf,
        /// The file with the members of the cluster.
        file: PathBuf,
        /// The broker.
        id: BrokerId,
    },
    /// The data directory belongs to another cluster with the same name.
    #[error("the data directory belongs to the cluster with the id {found}, but {} names the id {expected}", file.display())]
    OtherCluster {
        /// The file with the members of the cluster.
        file: PathBuf,
        /// The id in that file.
        expected: ClusterId,
        /// The id in the metadata.
        found: ClusterId,
    },
    /// The data directory is empty, and the membership file cannot be read.
    #[error("cannot read the members of this broker's cluster in {}: {source}", path.display())]
    MembershipFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
    /// The directory already contains a broker's data.
    #[error("{} already contains broker data; nothing was changed", .0.display())]
    AlreadyInitialised(PathBuf),
    /// This broker is not among the first members of the cluster.
    #[error(
        "broker {0} is not listed in [[peers]], so it is not one of the cluster's first \
     members"
    )]
    NotListed(BrokerId),
    /// The data directory cannot be used.
    #[error("data directory: {0}")]
    DataDir(#[from] DataDirError),
    /// The disk returned an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path that was accessed.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The data directory was written by a later version.
    #[error(
        "{} has feature level {level}, but this version supports at most {newest}: install the version that \
         the other brokers run", folder.display()
    )]
    NewerLevel {
        /// The data directory.
        folder: PathBuf,
        /// Its feature level.
        level: u16,
        /// The newest one that this broker supports.
        newest: u16,
    },
    /// The threads of `node.threads` cannot be started.
    #[error(
        "could not start the threads of node.threads: {0}; raise the limits of the process, or set it to 1"
    )]
    Threads(#[source] io::Error),
    /// A task without which the broker cannot start has panicked.
    #[error("the task \"{0}\" has panicked; start the broker again")]
    TaskFailed(&'static str),
    /// The cluster's name is not a valid trust domain.
    #[error("node.cluster: {0}")]
    Cluster(#[from] auth::IdentityError),
    /// A certificate or key cannot be read.
    #[error("certificates: {0}")]
    Certificates(#[from] config::FileError),
    /// The certificate of this broker cannot be issued or renewed.
    #[error(transparent)]
    Renewal(#[from] RenewalError),
    /// The UDP socket cannot be opened.
    #[error("{listener} {address}: {source}")]
    Socket {
        /// The configuration key of the address.
        listener: &'static str,
        /// The configured address.
        address: SocketAddr,
        /// The I/O error.
        source: io::Error,
    },
    /// The listener for clients cannot be started.
    #[error("listeners.client: {0}")]
    Listen(#[from] transport::BindError),
    /// The listener for other brokers cannot be started.
    #[error("listeners.peer: {0}")]
    PeerListen(transport::BindError),
    /// The state of the Raft groups cannot be read.
    #[error("replication: {0}")]
    Replication(#[from] replication::StateLogOpenError),
    /// A state log cannot be used. Found by the check of the data directory.
    #[error(transparent)]
    StateLog(#[from] StateLogError),
    /// The disk failed during the start. Its content must be recovered by a new start.
    #[error("{} failed: {error}", path.display())]
    Storage {
        /// The path of the failed operation.
        path: PathBuf,
        /// The I/O error.
        error: String,
    },
    /// The metadata cannot be started.
    #[error(transparent)]
    Metadata(#[from] metadata::MetadataStartError),
}

impl StartError {
    /// Whether the system lacked space, quota or open files. Then nothing is wrong with the data.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        matches!(self, Self::DataDir(DataDirError::Temporary { .. }))
    }

    /// Whether another process has the data directory open.
    #[must_use]
    pub const fn is_in_use(&self) -> bool {
        matches!(self, Self::DataDir(DataDirError::Locked { .. }))
    }

    /// Whether the data directory was copied before its broker had shut down.
    #[must_use]
    pub const fn is_copied_folder(&self) -> bool {
        matches!(self, Self::DataDir(DataDirError::Copied { .. }))
    }
}
