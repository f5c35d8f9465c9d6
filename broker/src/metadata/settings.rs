//! The configuration and environment of the metadata module, and its startup errors.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use quorate_protocol::BrokerId;
use quorate_storage::Storage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::config::PeerSeed;
use crate::metadata::error::MetadataError;
use crate::metadata::state::machine::MetadataMachine;
use crate::metadata::state::origin::{ClusterOrigin, OriginError};
use crate::metadata::state::topology::Registration;
use crate::metadata::topics::validate::Limits;
use crate::metrics::{Metrics, Task};
use crate::partition::Registry;
use crate::peers::Peers;
use crate::replication;
use crate::replication::{Halt, Replication};

/// Returns 128 random bits.
pub type Entropy = Arc<dyn Fn() -> u128 + Send + Sync>;

/// The configuration of the metadata on one broker.
#[derive(Debug, Clone)]
pub struct Config {
    /// The broker's data directory.
    pub data_dir: PathBuf,
    /// The cluster's name.
    pub cluster: String,
    /// The id of this broker.
    pub id: BrokerId,
    /// The addresses and name that this broker registers.
    pub registration: Registration,
    /// How many times the data directory was opened.
    pub starts: u64,
    /// The feature level in the data directory, and the newest one that this broker supports.
    pub feature_levels: RangeInclusive<u16>,
    /// The level to which a lower one is raised at the start.
    pub oldest_level: u16,
    /// The cluster's first members, from the data directory. `None`: this broker has to ask a
    /// member.
    pub origin: Option<ClusterOrigin>,
    /// The brokers to ask in that case.
    pub seeds: Vec<PeerSeed>,
    /// What this broker may do in that case.
    pub first_start: FirstStart,
    /// Whether the log of group 0 may be created: the data directory never held a complete group.
    pub fresh: bool,
    /// Whether a cluster that this broker bootstraps starts without access rules.
    pub bootstraps_closed: bool,
    /// Whether leadership returns to the first replica of a partition.
    pub preferred_leader: bool,
    /// Limits for new topics.
    pub limits: Limits,
}

/// What a broker with an empty data directory may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstStart {
    /// Join the cluster of its peers, or bootstrap one with them if none of them has one.
    MayBootstrap,
    /// Only join.
    Join,
    /// Only join, because this file says that it has been in a cluster.
    Rejoin(PathBuf),
}

/// Whether the certificate of this broker is valid.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateState {
    /// Clients accept it.
    #[default]
    Valid,
    /// It has expired.
    Expired,
    /// It is not valid yet.
    NotYetValid,
}

/// The disk, certificate and shutdown state of this broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LocalStatus {
    /// Free bytes of the data directory's volume.
    pub disk_free_bytes: u64,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub cert_not_after_s: u64,
    /// Whether the certificate is valid.
    pub certificate: CertificateState,
    /// Whether the certificate files have changed and cannot be used.
    pub certificate_files_refused: bool,
    /// The gateway's file of tokens has changed and cannot be used.
    pub token_file_refused: bool,
    /// The audit log cannot be written.
    pub audit_log_failed: bool,
    /// The thread that runs sessions and Raft has used nearly a whole core for a while.
    pub thread_busy: bool,
    /// Free space is below `storage.disk_warn_percent`.
    pub disk_low: bool,
    /// Free space is below `storage.disk_stop_percent`: publishing is refused.
    pub disk_full: bool,
    /// The broker is shutting down.
    pub draining: bool,
}

impl LocalStatus {
    /// Whether other brokers should lead instead of this one: clients cannot publish or connect to
    /// it.
    pub(in crate::metadata) fn is_unfit_to_lead(&self) -> bool {
        self.disk_full || self.certificate != CertificateState::Valid
    }
}

/// The external dependencies of the metadata module.
pub struct Environment {
    /// The replication of group 0.
    pub replication: Replication<MetadataMachine>,
    /// The partitions of this broker.
    pub registry: Registry,
    /// The connections to other brokers. `None`: this broker is the only one.
    pub peers: Option<Peers>,
    /// The disk, certificate and shutdown state of this broker.
    pub local_status: watch::Receiver<LocalStatus>,
    /// The clock for uptime and for the expiry of certificates.
    pub clock: Arc<dyn Clock>,
    /// The disk.
    pub storage: Arc<dyn Storage>,
    /// Random bits for topic ids.
    pub entropy: Entropy,
    /// The metrics that other brokers may request.
    pub metrics: Arc<Metrics>,
    /// Owns the background tasks.
    pub tracker: TaskTracker,
    /// Ends the background tasks.
    pub stop: CancellationToken,
}

impl Environment {
    /// Runs `work` until it returns or the broker stops.
    pub(super) fn start_task(&self, task: Task, work: impl Future + Send + 'static) {
        let work = self.stop.clone().run_until_cancelled_owned(work);
        self.metrics.start_task(&self.tracker, task, work);
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("registry", &self.registry)
            .finish_non_exhaustive()
    }
}

/// Why the metadata could not be started.
#[derive(Debug, thiserror::Error)]
pub enum MetadataStartError {
    /// The data directory was used before, but the log of group 0 or the bootstrap file is missing.
    #[error(
        "{} is missing, although the data directory was used before: restore the whole directory, or \
         replace this broker's storage; if the broker was never ready, remove the directory and \
         start again", .0.display()
    )]
    Lost(PathBuf),
    /// The disk returned an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path that was accessed.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The bootstrap file cannot be read or written.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// The broker has to join a cluster, but its configuration names no member.
    #[error(
        "this broker joins a cluster, but none of its brokers is configured: list them in \
     [[peers]]"
    )]
    NoPeers,
    /// The broker has been in a cluster, and no broker that it knows has that cluster's data.
    #[error(
        "this broker has been a member of a cluster, but its data directory is empty, and so are those of all other \
         members that {} names", .0.display()
    )]
    AllEmpty(PathBuf),
    /// The data directory is that of a broker that was removed or replaced.
    #[error("this broker was removed from its cluster, or its data directory was replaced")]
    Removed,
    /// The log of group 0 could not be opened.
    #[error(
        "metadata log: {0}. The other brokers have a copy: move this broker's data directory away, \
         run `quorate cluster replace` for it, and start it with --replace"
    )]
    Log(#[from] replication::OpenError),
    /// This broker's replica of group 0 has stopped.
    #[error(
        "metadata: {0}. The data directory is incomplete, or an older copy: start the broker on its newest \
         directory, or move the directory away, run `quorate cluster replace` for the broker, and start it with \
         --replace"
    )]
    Halted(Halt),
    /// Another broker has rejected this process permanently.
    #[error("{0}")]
    Fenced(String),
    /// This broker could not be registered.
    #[error("registering this broker: {0}")]
    Register(MetadataError),
    /// The broker was stopped during the start.
    #[error("stopped while starting")]
    Stopped,
}
