//! The broker's access to the outside world: sockets, disk, cryptography, time, randomness, memory.
//!
//! No other module opens any of these itself, so that tests and the simulator can replace them.

mod memory_limit;

use std::fmt;
use std::net::UdpSocket;
use std::sync::Arc;

use quorate_protocol::{ByteSize, FEATURE_LEVELS, LEVEL_MIN};
use quorate_storage::{DiskStorage, OpenFiles, Storage};

use crate::audit::AuditLog;
use crate::clock::{Clock, SystemClock};
use crate::config::ConfigSource;
use crate::metadata::Entropy;
use crate::metrics::{Metrics, SpanSink, TimedStorage};
use crate::transport::{BindSocket, Crypto, Socket};

/// Tests set this environment variable for the brokers that they start as processes. It turns off
/// every protection of the disk, so only builds with debug assertions read it. See
/// [`DiskStorage::with_fixed_space`].
const FIXED_SPACE_VARIABLE: &str = "QRT_FIXED_SPACE";

/// The resources that a broker runs on.
#[derive(Clone)]
pub struct Environment {
    /// Opens its sockets.
    pub sockets: BindSocket,
    /// The disk with its data.
    pub storage: Arc<dyn Storage>,
    /// The provider of TLS cryptography.
    pub crypto: Crypto,
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
    /// Returns 128 random bits.
    pub entropy: Entropy,
    /// The memory that this process may use.
    pub memory: ByteSize,
    /// The level to which the broker raises a lower one at its start. Tests of an upgrade lower it,
    /// because a version need not have two levels.
    pub oldest_level: u16,
    /// The newest feature level to support. A level below this version's makes the broker behave
    /// like an earlier version.
    pub newest_level: u16,
    /// Receives the trace spans of batches. `None`: no batch is traced.
    pub spans: Option<Arc<dyn SpanSink>>,
    /// Writes the audit log. `None`: there is none.
    pub audit: Option<Arc<dyn AuditLog>>,
    /// Reloads the configuration while the broker runs. `None`: the broker keeps its initial one.
    pub configuration: Option<Arc<dyn ConfigSource>>,
}

impl Environment {
    /// The machine that this process runs on.
    #[must_use]
    pub fn machine() -> Self {
        let disk = if cfg!(debug_assertions) && std::env::var_os(FIXED_SPACE_VARIABLE).is_some() {
            DiskStorage::with_fixed_space()
        } else {
            DiskStorage::new()
        };
        Self {
            sockets: Arc::new(|address| UdpSocket::bind(address).map(Socket::from)),
            storage: Arc::new(disk.counted_in(OpenFiles::of_process())),
            crypto: Crypto::aws_lc(),
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(random),
            memory: memory(),
            oldest_level: LEVEL_MIN,
            newest_level: *FEATURE_LEVELS.end(),
            spans: None,
            audit: None,
            configuration: None,
        }
    }

    /// 64 random bits.
    pub(crate) fn random_u64(&self) -> u64 {
        ((self.entropy)() >> 64) as u64
    }

    /// The same environment, with the flushes of its disk measured.
    pub(crate) fn timed(self, metrics: &Metrics) -> Self {
        let flushes = metrics.fsync_latency_seconds.clone();
        let clock = Arc::clone(&self.clock);
        let now = Arc::new(move || clock.monotonic());
        Self {
            storage: Arc::new(TimedStorage::new(self.storage, flushes, now)),
            ..self
        }
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("memory", &self.memory)
            .finish_non_exhaustive()
    }
}

fn random() -> u128 {
    let mut bytes = [0; 16];
    let filled = getrandom::fill(&mut bytes);
    assert!(
        filled.is_ok(),
        "the system returns no random bytes: identities cannot be created"
    );
    u128::from_le_bytes(bytes)
}

/// The machine's memory, or the limit of the container if that is lower.
fn memory() -> ByteSize {
    let machine = crate::platform::memory_bytes();
    ByteSize::new(memory_limit::lowest().map_or(machine, |limit| limit.min(machine)))
}
