//! The list of all metrics: names, descriptions, numbers.
//!
//! Each metric is a field of [`Metrics`]. It is exported as `quorate_FIELD`, counters with the
//! suffix `_total`, and the field's doc comment is its exported description.

use std::collections::BTreeSet;
use std::sync::Arc;

use prometheus_client::encoding::text;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Metric, Registry};
use quorate_net::clients::ClientRegistry;
use quorate_protocol::{Bounded, PeerFigures};
use tokio::sync::watch;

use crate::metrics::busiest_task::BusiestTask;
use crate::metrics::groups::{FailureMeter, GroupColumn, GroupFigures, GroupMeter, GroupMeters};
use crate::metrics::histogram::Histogram;
use crate::metrics::labelled::Labelled;
use crate::metrics::number::{Counter, Gauge};
use crate::metrics::principals::PrincipalMeters;
use crate::metrics::tasks::Task;
use crate::metrics::topics::{TopicColumn, TopicMeter, Topics};
use crate::metrics::waits::WaitSeconds;

/// The first part of every metric name.
const PREFIX: &str = "quorate";

/// Name and description of one metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricDescription {
    /// The name in queries; a histogram also has the suffixes `_bucket`, `_sum` and `_count`.
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// What it measures, and its labels.
    pub meaning: &'static str,
}

/// Collects all metrics for [`Metrics`].
struct MetricsBuilder {
    registry: Registry,
    described: Vec<MetricDescription>,
}

impl MetricsBuilder {
    fn register<M: Metric + Clone>(
        &mut self,
        name: &'static str,
        meaning: &'static str,
        metric: M,
    ) -> M {
        let meaning = meaning.trim().trim_end_matches('.');
        let (kind, end) = match metric.metric_type() {
            MetricType::Counter => ("counter", "_total"),
            MetricType::Histogram => ("histogram", ""),
            _ => ("gauge", ""),
        };
        self.described.push(MetricDescription {
            name: format!("{PREFIX}_{name}{end}"),
            kind,
            meaning,
        });
        self.registry.register(name, meaning, metric.clone());
        metric
    }
}

macro_rules! catalogue {
    ($($(#[doc = $meaning:literal])+ $name:ident: $kind:ty = $new:expr,)+) => {
        /// All metrics of one broker.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            described: Vec<MetricDescription>,
            topics: Arc<Topics>,
            groups: Arc<GroupMeters>,
            pub(crate) principals: PrincipalMeters,
            /// The connections of the broker and of its gateway.
            pub clients: ClientRegistry,
            /// The tasks that have panicked, and that nothing replaces.
            pub(crate) panicked: watch::Sender<BTreeSet<Task>>,
            $($(#[doc = $meaning])+ pub $name: $kind,)+
        }

        impl Default for Metrics {
            fn default() -> Self {
                let registry = Registry::with_prefix(PREFIX);
                let mut builder = MetricsBuilder { registry, described: Vec::new() };
                let clients = ClientRegistry::default();
                let waits = WaitSeconds(clients.waits().clone());
                builder.register(WaitSeconds::NAME, WaitSeconds::MEANING, waits);
                $(let $name = builder.register(stringify!($name), concat!($($meaning),+), $new);)+
                let topics = Arc::default();
                for (name, meaning, column) in TopicColumn::all(&topics) {
                    builder.register(name, meaning, column);
                }
                let groups = Arc::default();
                for (name, meaning, column) in GroupColumn::all(&groups) {
                    builder.register(name, meaning, column);
                }
                let MetricsBuilder { registry, described } = builder;
                let principals = PrincipalMeters::default();
                let panicked = watch::Sender::default();
                Self { registry, described, topics, groups, principals, clients, panicked, $($name,)+ }
            }
        }
    };
}

catalogue! {
    /// Published batches with an outcome, by `result`: ok, duplicate, refused, unknown.
    produce_requests: Labelled<Counter> = Labelled::default(),
    /// Time from a batch's arrival to its outcome, for all acknowledgement levels.
    produce_latency_seconds: Histogram = Histogram::of_times(),
    /// Records that were received again and not stored again.
    produce_dedup_hits: Counter = Counter::default(),
    /// Time from a record's append to the leader's log until it is sent, for subscribers without a
    /// backlog.
    end_to_end_latency_seconds: Histogram = Histogram::of_times(),
    /// Requests for a range of stored records.
    history_reads: Counter = Counter::default(),
    /// Bytes of records that this broker has sent as a follower to clients in its zone.
    /// `quorate_deliver_bytes_total` includes them.
    follower_deliver_bytes: Counter = Counter::default(),
    /// Actions against subscriptions that were too slow, by `policy`: skip_to_latest, disconnect.
    slow_consumer_events: Labelled<Counter> = Labelled::default(),
    /// Live subscriptions and members of work queues, summed over the partitions that this broker
    /// serves, by `topic`.
    subscriptions: Labelled<Gauge> = Labelled::default(),
    /// Committed records that the slowest subscription was not sent, by `topic`.
    subscription_lag_records: Labelled<Gauge> = Labelled::default(),
    /// Upper bound of the age of the oldest record that the slowest subscription was not sent, by
    /// `topic`.
    subscription_lag_seconds: Labelled<Gauge> = Labelled::default(),

    /// Streams opened by clients, by `type`: produce, subscribe, read, admin.
    stream_opens: Labelled<Counter> = Labelled::default(),
    /// Client streams and connections that the broker closed because of an error, by `code`.
    frame_errors: Labelled<Counter> = Labelled::default(),
    /// Requests and streams that a role or the access rules refuse, over QUIC or HTTP, by `op`.
    authz_denied: Labelled<Counter> = Labelled::default(),
    /// Bytes that counted against a quota, by `quota` and `limit`: publish, deliver.
    quota_bytes: Labelled<Counter> = Labelled::default(),
    /// Batches and pages that waited for a quota, and HTTP requests, connections and batches that
    /// it refused, by `quota` and `limit`: publish, deliver, connections, bytes.
    quota_throttled: Labelled<Counter> = Labelled::default(),
    /// Bytes of one replica that the topics of a `quota` store in the whole cluster.
    quota_stored_bytes: Labelled<Gauge> = Labelled::default(),
    /// The use of a topic quota divided by its limit, by `quota` and `limit`: bytes, topics,
    /// partitions.
    quota_used_ratio: Labelled<Gauge> = Labelled::default(),
    /// Batches of heavy identities that waited, because the acks of an identity with little traffic
    /// were slow.
    fairness_paced: Counter = Counter::default(),
    /// Memory in use, by `pool`: connections, requests, producers, readers, http_bodies,
    /// http_pages, replication, partitions, memory_topics, message_ids, caches.
    memory_bytes: Labelled<Gauge> = Labelled::default(),
    /// The size of the account of memory, which all pools share.
    memory_limit_bytes: Gauge = Gauge::default(),
    /// Connections, streams, batches and requests that were refused for lack of memory, by `pool`.
    memory_refusals: Labelled<Counter> = Labelled::default(),

    /// Steps that the balancer has proposed on this broker, by `reason`: repair, zones, disk,
    /// replicas, leaders, cancelled.
    balancer_steps: Labelled<Counter> = Labelled::default(),
    /// Partitions that are moving. 0 except on the leader of the metadata, like the next two.
    balancer_moves: Gauge = Gauge::default(),
    /// Moves that have made no progress for five times the balancer's `settle`.
    balancer_stalled_moves: Gauge = Gauge::default(),
    /// Brokers whose disk is nearly full, and whose replicas no other broker can take.
    balancer_full_brokers: Gauge = Gauge::default(),

    /// Partitions that this broker leads.
    raft_groups_led: Gauge = Gauge::default(),
    /// Partitions whose leadership this broker took over from another one.
    raft_leader_changes: Counter = Counter::default(),
    /// Partition elections in which this broker was a candidate, by `result`: won, lost.
    raft_elections: Labelled<Counter> = Labelled::default(),
    /// Time from an entry's append to the leader's log until its commit.
    raft_commit_latency_seconds: Histogram = Histogram::of_times(),
    /// Largest number of entries that a replica on another broker lacks, over all partitions led
    /// here, by `peer`.
    raft_follower_lag_entries: Labelled<Gauge> = Labelled::default(),
    /// Bytes of snapshots transferred between brokers, by `dir`: in, out.
    raft_snapshot_bytes: Labelled<Counter> = Labelled::default(),
    /// Round trip time to another broker, by `peer`.
    raft_heartbeat_rtt_seconds: Labelled<Gauge> = Labelled::default(),
    /// Partitions of the cluster with fewer replicas in sync than configured, as seen by this
    /// broker.
    under_replicated_partitions: Gauge = Gauge::default(),
    /// 1 if one zone has had too many replicas of a partition or of the metadata for ten minutes:
    /// the alarm `zone_violation`.
    zone_violation: Gauge = Gauge::default(),
    /// Brokers that have no zone although others have one: the alarm `zone_missing`.
    zone_missing_brokers: Gauge = Gauge::default(),
    /// Entries of a table with a limit, as a share of that limit, by `table`. At 0.8 the alarm
    /// `table_filling` begins.
    table_used_ratio: Labelled<Gauge> = Labelled::default(),
    /// Partitions of the cluster without a leader, as seen by this broker.
    offline_partitions: Gauge = Gauge::default(),
    /// Index of the last entry of the metadata log that this broker has applied.
    metadata_applied_index: Gauge = Gauge::default(),
    /// 1 if this broker has not been able to confirm its metadata for ten seconds: the alarm
    /// `metadata_behind`.
    metadata_behind: Gauge = Gauge::default(),
    /// The feature level that is active in the cluster.
    feature_level: Gauge = Gauge::default(),

    /// Duration of one flush (fdatasync or fsync).
    fsync_latency_seconds: Histogram = Histogram::of_times(),
    /// Writes of partitions that shared a flush of the journal.
    journal_writes: Counter = Counter::default(),
    /// Records per write to a partition's log.
    group_commit_records: Histogram = Histogram::of_counts(),
    /// Size of the logs on this broker, by `topic`.
    log_size_bytes: Labelled<Gauge> = Labelled::default(),
    /// How far back the partitions led here remember message ids, by `topic`. Present only while
    /// that is less than `dedup_window_ms`.
    dedup_window_short_seconds: Labelled<Gauge> = Labelled::default(),
    /// Segment files of the logs on this broker.
    segments: Gauge = Gauge::default(),
    /// Free space on the volume of the data directory.
    disk_free_bytes: Gauge = Gauge::default(),
    /// Share of a core that the thread with sessions and Raft used in the last 5 seconds. Near 1 it
    /// limits the broker.
    main_thread_busy_ratio: Gauge = Gauge::default(),
    /// Share of the last 5 seconds in which the gateway's threads were busy, on average. Near 1 it
    /// limits HTTP.
    gateway_busy_ratio: Gauge = Gauge::default(),
    /// Running time of the busiest task, such as one connection, by `pool` of threads: client,
    /// peer, gateway. At a rate near 1 that task uses a whole core. It stays 0 without a pool.
    busiest_task_seconds: Labelled<BusiestTask> = Labelled::default(),
    /// Size of the volume of the data directory.
    disk_total_bytes: Gauge = Gauge::default(),
    /// Space on the volume of the data directory: 0 enough, 1 low, 2 full, so that publishing is
    /// refused.
    disk_state: Gauge = Gauge::default(),
    /// 1 while the disk of the data directory does not respond, otherwise 0.
    disk_stalled: Gauge = Gauge::default(),
    /// Checksum failures, by `where`: produce (received batches), disk (stored records).
    crc_failures: Labelled<Counter> = Labelled::default(),
    /// Time from the start of this broker until it was ready.
    recovery_seconds: Gauge = Gauge::default(),
    /// Bytes that retention removed from logs.
    retention_deleted_bytes: Counter = Counter::default(),
    /// Finished records that `group.release` cannot delete, in the partitions led here that have
    /// the alarm `release_blocked`.
    release_blocked_records: Gauge = Gauge::default(),

    /// Open connections, by `plane`: client, peer.
    connections: Labelled<Gauge> = Labelled::default(),
    /// Handshakes of connections to this broker, by `plane` and `result`: accepted, refused,
    /// failed.
    handshakes: Labelled<Counter> = Labelled::default(),
    /// Handshakes in progress.
    handshakes_in_flight: Gauge = Gauge::default(),
    /// QUIC retries: handshakes that had to prove the client's address first.
    retries: Counter = Counter::default(),
    /// First packets of connections that were refused or ignored, by `reason`: busy, rate.
    initials_dropped: Labelled<Counter> = Labelled::default(),
    /// Open tunnels at this broker's gateway.
    tunnels: Gauge = Gauge::default(),
    /// Tunnels that the gateway has refused, by `reason`: source_rate, tls, certificate,
    /// unknown_broker, principal_limit, unreachable, broker_limit, broker_rate, memory.
    tunnels_refused: Labelled<Counter> = Labelled::default(),
    /// Tunnels that have ended, by `reason`: ended, certificate, protocol, timeout, shutdown.
    tunnels_closed: Labelled<Counter> = Labelled::default(),
    /// Bytes from brokers that were dropped because the client of a tunnel was slower. QUIC sends
    /// them again.
    tunnel_dropped_bytes: Counter = Counter::default(),
    /// Rejected credentials, by `reason`: tls, certificate, identity, role, token.
    auth_failures: Labelled<Counter> = Labelled::default(),
    /// HTTP requests that were refused or have failed, by `status`.
    http_errors: Labelled<Counter> = Labelled::default(),
    /// HTTP requests to publish that were refused or have failed, by `status`. An unmet condition
    /// does not count, and a 401 only for `ingest` with credentials.
    http_publish_errors: Labelled<Counter> = Labelled::default(),
    /// Start of the validity of this broker's certificate in seconds since the Unix epoch, by
    /// `role`.
    tls_not_before_seconds: Labelled<Gauge> = Labelled::default(),
    /// Expiry of this broker's certificate in seconds since the Unix epoch, by `role`.
    tls_not_after_seconds: Labelled<Gauge> = Labelled::default(),
    /// Start of the validity of the trusted CA that expires first, in seconds since the Unix epoch,
    /// by `ca`: peer, client.
    tls_ca_not_before_seconds: Labelled<Gauge> = Labelled::default(),
    /// Expiry of the trusted CA that expires first, in seconds since the Unix epoch, by `ca`: peer,
    /// client.
    tls_ca_not_after_seconds: Labelled<Gauge> = Labelled::default(),
    /// QUIC packets that were sent and lost.
    quic_lost_packets: Counter = Counter::default(),
    /// Packets sent on the current connection to another broker, by `peer`.
    peer_packets_sent: Labelled<Gauge> = Labelled::default(),
    /// Those of them that were lost, by `peer`.
    peer_packets_lost: Labelled<Gauge> = Labelled::default(),
    /// The largest datagram that is known to reach another broker, by `peer`.
    peer_datagram_bytes: Labelled<Gauge> = Labelled::default(),
    /// Round trip time of client connections, measured with each ping.
    quic_rtt_seconds: Histogram = Histogram::of_times(),
    /// Size of the UDP socket's receive buffer, by `plane`.
    udp_rcvbuf_bytes: Labelled<Gauge> = Labelled::default(),
    /// Packets that the kernel dropped because the UDP receive buffer was full, by `plane`.
    udp_rcvbuf_errors: Labelled<Counter> = Labelled::default(),

    /// How far the clock of another broker is ahead of this broker's, by `peer`.
    clock_offset_seconds: Labelled<Gauge> = Labelled::default(),
    /// Delay with which a periodic task of the broker runs, measured once per second.
    task_stall_seconds: Histogram = Histogram::of_times(),
    /// Tasks and replicas that ended with a panic.
    panics: Counter = Counter::default(),
    /// Tasks that have panicked, and stay stopped until the broker is restarted.
    failed_tasks: Gauge = Gauge::default(),
    /// Always 1; the label `version` is that of the program.
    build_info: Labelled<Gauge> = Labelled::default(),
}

impl Metrics {
    /// The counters of a topic. They are exported as long as the caller keeps them.
    #[must_use]
    pub fn topic(&self, name: &str) -> Arc<TopicMeter> {
        self.topics.open(name)
    }

    /// The counters of a consumer group in a topic.
    #[must_use]
    pub fn group(&self, group: &str, topic: &str) -> GroupMeter {
        self.groups.open(group, topic)
    }

    /// The counters of a consumer group's failures in a topic.
    pub(crate) fn group_failures(&self, group: &str, topic: &str) -> FailureMeter {
        self.groups.failures(group, topic)
    }

    pub(crate) fn group_meters(&self) -> &GroupMeters {
        &self.groups
    }

    /// Replaces the gauges of all consumer groups, by group and topic. `exists` says which pairs
    /// keep their counters.
    pub fn set_groups<'a>(
        &self,
        gauges: impl IntoIterator<Item = ((&'a str, &'a str), GroupFigures)>,
        exists: impl Fn(&str, &str) -> bool,
    ) {
        self.groups.replace(gauges, exists);
    }

    /// The metrics that other brokers request to show the whole cluster.
    #[must_use]
    pub fn figures(&self) -> PeerFigures {
        PeerFigures {
            delivered: self.topics.delivered(),
            ack: Bounded::clipped(self.produce_latency_seconds.totals()),
        }
    }

    /// Every metric, in the order of the export.
    #[must_use]
    pub fn described(&self) -> &[MetricDescription] {
        &self.described
    }

    /// All metrics in the OpenMetrics text format.
    #[must_use]
    pub fn expose(&self) -> String {
        let mut text = String::new();
        let written = text::encode(&mut text, &self.registry);
        // Writing to a string cannot fail, and no metric returns an error.
        debug_assert!(written.is_ok(), "metrics are written without an error");
        text
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn document(name: &str) -> std::path::PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../docs")
            .join(name)
    }

    fn table(metrics: &Metrics) -> String {
        let rows = metrics.described().iter();
        let rows = rows.map(|metric| {
            format!(
                "| `{}` | {} | {} |\n",
                metric.name, metric.kind, metric.meaning
            )
        });
        let head = "| name | kind | what it says |\n|---|---|---|\n";
        head.to_owned() + &rows.collect::<String>()
    }

    #[test]
    fn metrics_table_is_fresh() {
        let (path, table) = (document("reference/metrics.md"), table(&Metrics::default()));
        let text = std::fs::read_to_string(&path).unwrap();
        let (before, current) = text.split_once("-->\n\n").unwrap();
        if std::env::var_os("QUORATE_GENERATE").is_some() {
            std::fs::write(&path, format!("{before}-->\n\n{table}")).unwrap();
        } else {
            assert!(
                current == table,
                "the table is stale: run cargo xtask generate metrics"
            );
        }
    }

    /// All words that begin like a metric of the broker.
    fn named(text: &str) -> BTreeSet<&str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(|word| word.starts_with("quorate_")).collect()
    }

    #[test]
    fn dashboard_and_alerts_name_metrics_that_exist() {
        let metrics = Metrics::default();
        let mut known = BTreeSet::new();
        for one in metrics.described() {
            known.insert(one.name.clone());
            if one.kind == "histogram" {
                known.extend(["_bucket", "_sum", "_count"].map(|end| one.name.clone() + end));
            }
        }
        for file in [
            "operations/monitoring/alerts.yml",
            "operations/monitoring/grafana.json",
            "operations/monitoring/README.md",
            "reference/metrics.md",
            "reference/runbooks.md",
        ] {
            let text = std::fs::read_to_string(document(file)).unwrap();
            let named = named(&text);
            assert!(named.len() > 5, "{file} names hardly any metric");
            let unknown: Vec<_> = named
                .iter()
                // The command has the metrics of mirrors and backups, and a test of them.
                .filter(|name| !known.contains(**name) && !name.starts_with("quorate_copy_"))
                .collect();
            assert!(unknown.is_empty(), "{file} names {unknown:?}");
        }
    }

    #[test]
    fn metrics_are_exported_as_open_metrics_text() {
        let metrics = Metrics::default();
        metrics.produce_requests.of("result", "ok").add(3);
        let topic = metrics.topic("a.b-c");
        topic.produced.add(2, 20);
        metrics.produce_latency_seconds.observe(70);
        let text = metrics.expose();
        for line in [
            "# TYPE quorate_produce_requests counter",
            "quorate_produce_requests_total{result=\"ok\"} 3",
            "quorate_produce_records_total{topic=\"a.b-c\"} 2",
            "quorate_produce_latency_seconds_bucket{le=\"0.0001\"} 1",
            "quorate_produce_latency_seconds_bucket{le=\"+Inf\"} 1",
            "quorate_panics_total 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }
}
