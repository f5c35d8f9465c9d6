//! Configuration of the connections to other brokers: identities, members, timeouts.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, HybridTime, ReplicaId, StorageId};
use quorate_storage::{KnownStarts, StartHistory};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;

/// The default of [`Timings::greeting`].
pub(super) const GREETING_TIME_MAX: Duration = Duration::from_secs(5);

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: BrokerId,
    /// Its name; its certificate must contain it.
    pub name: String,
    /// Host and port on which it accepts other brokers.
    pub address: String,
    /// The id of its data directory; `None`: the first one that the broker presents is accepted.
    pub storage: Option<StorageId>,
    /// Its replica of group 0, if known. It changes whenever the broker's data directory is
    /// replaced.
    pub replica: Option<ReplicaId>,
}

/// The identity of this broker, and the initial member list.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster's name.
    pub cluster: String,
    /// This broker's id.
    pub me: BrokerId,
    /// This broker's name.
    pub name: String,
    /// The id of this broker's data directory.
    pub storage: StorageId,
    /// The starts of that directory; the last one is that of this process.
    pub starts: StartHistory,
    /// The feature level of the cluster, as far as it is known, and the newest one that this broker
    /// supports.
    pub feature_levels: RangeInclusive<u16>,
    /// A broker that does not support this level is refused.
    pub oldest_level: u16,
    /// The initial members; this broker may be among them.
    pub members: Vec<Member>,
    /// The addresses in this broker's configuration, by broker. A member that does not answer at
    /// its recorded address is dialled there as well: its address may have changed while this
    /// broker was stopped.
    pub addresses: BTreeMap<BrokerId, String>,
    /// Timeouts and intervals.
    pub timings: Timings,
}

/// Clocks, entropy and tasks that the caller provides.
#[derive(Clone)]
pub struct Environment {
    /// Wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Hybrid time, for greetings.
    pub now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    /// The persisted starts of the other brokers' data directories.
    pub known: Arc<KnownStarts>,
    /// Random bits, for the jitter between attempts to connect.
    pub entropy: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Runs all tasks.
    pub tracker: TaskTracker,
    /// Ends all tasks.
    pub stop: CancellationToken,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

/// Timeouts and intervals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timings {
    /// Timeout of the QUIC handshake with one address when this broker dials, after the lookup.
    pub dial: Duration,
    /// Timeout of the greeting that follows the handshake.
    pub greeting: Duration,
    /// Initial backoff between two attempts to connect; it doubles with each failure.
    pub retry_min: Duration,
    /// Maximum backoff between two attempts to connect.
    pub retry_max: Duration,
    /// Interval between two probes of a connected peer.
    pub probe: Duration,
    /// Time without a response after which a peer is [`Reach::Suspect`](crate::peers::Reach).
    pub suspect: Duration,
    /// Time without a response after which a peer is [`Reach::Down`](crate::peers::Reach).
    pub down: Duration,
    /// How long an unused connection for snapshots is kept after its last transfer began.
    pub snapshot_idle: Duration,
    /// Minimum time between two reports that messages to a peer may be lost.
    pub lost: Duration,
}

impl Timings {
    /// Time between two looks for peers that have stopped responding.
    pub(super) fn reach_period(&self) -> Duration {
        self.suspect / 4
    }
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            dial: Duration::from_secs(2),
            greeting: GREETING_TIME_MAX,
            retry_min: Duration::from_millis(50),
            retry_max: Duration::from_secs(1),
            probe: Duration::from_millis(500),
            suspect: Duration::from_secs(1),
            down: Duration::from_secs(5),
            snapshot_idle: Duration::from_secs(10),
            lost: Duration::from_millis(100),
        }
    }
}
