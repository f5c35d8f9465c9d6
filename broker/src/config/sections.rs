//! The typed settings of each section of the configuration.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_net::Congestion;
use quorate_protocol::{BrokerId, ByteSize};

use crate::config::merge::Settings;

/// With more threads, the one that runs sessions and Raft is the limit.
const AUTO_THREADS_MAX: usize = 8;

/// The identity of this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's name.
    pub name: String,
    /// The cluster's name.
    pub cluster: String,
    /// The zone of this broker; empty if it has none.
    pub zone: String,
    /// The directory with the broker's data.
    pub data_dir: PathBuf,
    /// The directory for state that the broker keeps outside `data_dir`.
    pub state_dir: PathBuf,
    /// Whether `serve --init` may bootstrap a cluster.
    pub bootstrap: bool,
    /// Whether a cluster that this broker bootstraps starts without access rules.
    pub bootstraps_closed: bool,
    /// Threads for network work, at least 1.
    pub threads: usize,
}

/// The addresses of this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenersConfig {
    /// The address the broker listens on for clients.
    pub client: SocketAddr,
    /// The address the broker listens on for other brokers.
    pub peer: SocketAddr,
    /// The address that clients connect to; `None`: the one the broker listens on.
    pub advertise_client: Option<String>,
    /// The address that other brokers connect to; `None`: the one the broker listens on.
    pub advertise_peer: Option<String>,
}

/// The files with this broker's certificates and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificates of the CAs that issue broker certificates.
    pub peer_ca_file: PathBuf,
    /// Certificates of the CAs that issue client certificates.
    pub client_ca_file: PathBuf,
    /// This broker's certificate.
    pub cert_file: PathBuf,
    /// This broker's private key.
    pub key_file: PathBuf,
}

/// The settings of partition logs and the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageConfig {
    /// Size at which a log begins a new segment.
    pub segment_bytes: ByteSize,
    /// Free disk space below which the broker warns.
    pub disk_warn_percent: u8,
    /// Free disk space below which the broker refuses batches.
    pub disk_stop_percent: u8,
    /// The message ids that a partition collects in memory for one table.
    pub dedup_table_ids: usize,
    /// The rate at which stored data is read back and checked.
    pub scrub_bytes_per_second: usize,
}

/// The settings of Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// The unit in which Raft counts time.
    pub tick: Duration,
    /// Interval between heartbeats of a leader; a multiple of `tick`.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout.
    pub election_max: Duration,
    /// Maximum number of bytes of entries in one replication message.
    pub append_bytes_max: ByteSize,
    /// The bytes that may be in flight to one other broker.
    pub window_bytes: ByteSize,
    /// Whether leadership returns to the first replica of a partition.
    pub preferred_leader: bool,
}

/// The limits of clients, topics and memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsConfig {
    /// Client connections to this broker.
    pub connections_max: u32,
    /// Client connections of one principal.
    pub connections_per_principal_max: u32,
    /// Client connections from one address.
    pub connections_per_address_max: u32,
    /// New connections per second.
    pub handshakes_per_second_max: u32,
    /// The maximum age of a client connection.
    pub session_age_max: Duration,
    /// Open streams of one connection.
    pub streams_per_connection_max: u32,
    /// The largest record.
    pub record_bytes_max: ByteSize,
    /// The largest batch.
    pub batch_bytes_max: ByteSize,
    /// Credit of one PRODUCE stream.
    pub producer_credit_bytes: ByteSize,
    /// Credit of all PRODUCE streams of a connection.
    pub connection_credit_bytes: ByteSize,
    /// The largest datagram that path MTU discovery tries, in bytes.
    pub datagram_bytes_max: u16,
    /// The congestion control of all connections.
    pub congestion: Congestion,
    /// Partitions of one topic.
    pub partitions_per_topic_max: u32,
    /// Partitions on this broker.
    pub partitions_max: u32,
    /// Topics of the cluster.
    pub topics_max: u32,
    /// Records that a partition with `storage = memory` keeps for later readers; `None`: all that
    /// its bytes hold.
    pub memory_topic_records_max: Option<u64>,
    /// Share of the available memory that producers may be granted credit for.
    pub memory_percent: u8,
    /// Partitions of a topic that is created when a producer first opens it; `None`: topics are not
    /// created.
    pub auto_create_partitions: Option<u32>,
    /// How long clients are served without confirmed metadata; `None`: without limit.
    pub metadata_silence_max: Option<Duration>,
    /// The longest time from the shutdown signal until the process exits.
    pub shutdown_max: Duration,
}

/// The settings of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggingConfig {
    /// The least severe event that is logged.
    pub level: LogLevel,
    /// The format of the log.
    pub format: LogFormat,
}

/// The settings of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditConfig {
    /// The file; `None`: there is no audit log.
    pub file: Option<PathBuf>,
    /// Whether it also records the streams that clients open.
    pub access: bool,
}

/// The settings of metrics and traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsConfig {
    /// Whether the broker exports metrics.
    pub enabled: bool,
    /// The OTLP endpoint that receives traces; `None`: no traces are sent.
    pub otlp_endpoint: Option<String>,
}

/// The severity of log messages. Each level includes those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Failures.
    Error,
    /// Problems that may become failures.
    Warn,
    /// Events that an operator should know.
    Info,
    /// Decisions of the broker.
    Debug,
    /// All messages.
    Trace,
}

/// The format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text on a terminal, otherwise JSON.
    Auto,
    /// Text.
    Text,
    /// JSON lines.
    Json,
}

impl NodeConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        let beside_certificate = || Path::new(settings.text("tls.cert_file")).with_file_name("");
        let state_dir = settings.optional_text("node.state_dir");
        Self {
            state_dir: state_dir.map_or_else(beside_certificate, PathBuf::from),
            id: BrokerId::new(settings.narrow("node.id")),
            name: settings.text("node.name").to_owned(),
            cluster: settings.text("node.cluster").to_owned(),
            zone: settings.text("node.zone").to_owned(),
            data_dir: settings.text("node.data_dir").into(),
            bootstrap: settings.text("node.bootstrap") == "true",
            bootstraps_closed: settings.text("node.initial_access") == "closed",
            threads: match settings.text("node.threads") {
                "auto" => {
                    available_parallelism().map_or(1, |cores| cores.get().min(AUTO_THREADS_MAX))
                }
                // Only `Config::with_default_threads` fills in a default.
                _ => settings.narrow::<usize>("node.threads").max(1),
            },
        }
    }
}

impl ListenersConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        let optional = |path: &str| settings.optional_text(path).map(ToOwned::to_owned);
        Self {
            client: settings.socket("listeners.client"),
            peer: settings.socket("listeners.peer"),
            advertise_client: optional("listeners.advertise_client"),
            advertise_peer: optional("listeners.advertise_peer"),
        }
    }
}

impl TlsFiles {
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        Self {
            peer_ca_file: settings.text("tls.peer_ca_file").into(),
            client_ca_file: settings.text("tls.client_ca_file").into(),
            cert_file: settings.text("tls.cert_file").into(),
            key_file: settings.text("tls.key_file").into(),
        }
    }
}

impl StorageConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        Self {
            segment_bytes: settings.size("storage.segment_bytes"),
            scrub_bytes_per_second: settings.narrow("storage.scrub_bytes_per_second"),
            dedup_table_ids: settings.narrow("storage.dedup_table_ids"),
            disk_warn_percent: settings.narrow("storage.disk_warn_percent"),
            disk_stop_percent: settings.narrow("storage.disk_stop_percent"),
        }
    }
}

impl RaftConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        Self {
            tick: settings.duration("raft.tick_ms"),
            heartbeat: settings.duration("raft.heartbeat_ms"),
            election_min: settings.duration("raft.election_ms_min"),
            election_max: settings.duration("raft.election_ms_max"),
            append_bytes_max: settings.size("raft.append_bytes_max"),
            window_bytes: settings.size("raft.window_bytes"),
            preferred_leader: settings.text("raft.preferred_leader") == "true",
        }
    }
}

impl LimitsConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        Self {
            connections_max: settings.narrow("limits.connections_max"),
            connections_per_principal_max: settings.narrow("limits.connections_per_principal_max"),
            handshakes_per_second_max: settings.narrow("limits.handshakes_per_second_max"),
            connections_per_address_max: settings.narrow("limits.connections_per_address_max"),
            session_age_max: settings.duration("limits.session_age_h_max"),
            streams_per_connection_max: settings.narrow("limits.streams_per_connection_max"),
            record_bytes_max: settings.size("limits.record_bytes_max"),
            batch_bytes_max: settings.size("limits.batch_bytes_max"),
            producer_credit_bytes: settings.size("limits.producer_credit_bytes"),
            connection_credit_bytes: settings.size("limits.connection_credit_bytes"),
            datagram_bytes_max: settings.narrow("limits.datagram_bytes_max"),
            congestion: Congestion::named(settings.text("limits.congestion")).unwrap_or_default(),
            partitions_per_topic_max: settings.narrow("limits.partitions_per_topic_max"),
            partitions_max: settings.narrow("limits.partitions_max"),
            topics_max: settings.narrow("limits.topics_max"),
            memory_topic_records_max: settings
                .nonzero("limits.memory_topic_records_max")
                .map(u64::from),
            memory_percent: settings.narrow("limits.memory_percent"),
            auto_create_partitions: settings.nonzero("limits.auto_create_partitions"),
            metadata_silence_max: Some(settings.duration("limits.metadata_silence_ms_max"))
                .filter(|silence| !silence.is_zero()),
            shutdown_max: settings.duration("limits.shutdown_ms_max"),
        }
    }
}

impl LoggingConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        let level = match settings.text("logging.level") {
            "error" => LogLevel::Error,
            "warn" => LogLevel::Warn,
            "debug" => LogLevel::Debug,
            "trace" => LogLevel::Trace,
            _ => LogLevel::Info,
        };
        let format = match settings.text("logging.format") {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            _ => LogFormat::Auto,
        };
        Self { level, format }
    }
}

impl AuditConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        Self {
            file: settings
                .optional_text("logging.audit_file")
                .map(PathBuf::from),
            access: settings.text("logging.audit") == "access",
        }
    }
}

impl MetricsConfig {
    pub(crate) fn read(settings: &Settings) -> Self {
        let endpoint = settings.optional_text("metrics.otlp_endpoint");
        Self {
            enabled: settings.text("metrics.enabled") == "true",
            otlp_endpoint: endpoint.map(ToOwned::to_owned),
        }
    }
}
