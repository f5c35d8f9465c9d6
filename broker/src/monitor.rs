//! Metrics and health of a broker.
//!
//! A monitor outlives its broker: after the shutdown it returns the last metrics and reports the
//! broker as not ready.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::Body;
use quorate_protocol::BrokerId;
use quorate_protocol::BrokerState;
use quorate_protocol::BrokerStatus;
use quorate_protocol::ClusterStatus;
use quorate_protocol::ClusterStatusRequest;
use quorate_protocol::Op;
use quorate_protocol::PeerFigures;
use tokio_util::sync::CancellationToken;

use crate::auth::Authorizer;
use crate::clock::Clock;
use crate::clock::offset_of;
use crate::groups::Groups;
use crate::metadata::Metadata;
use crate::metadata::MetadataHealth;
use crate::metrics::Metrics;
use crate::metrics::float;
use crate::partition::Partition;
use crate::peers::PeerState;
use crate::peers::Peers;
use crate::peers::Reach;
use crate::quotas::Quotas;
use crate::session::Service;
use crate::transport::dropped_packets;

/// Time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A broker without a heartbeat for this long needs a restart.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Entries of group 0 that a ready broker may still have to apply.
const UNAPPLIED_MAX: u64 = 1_000;
/// How long other brokers may take to return their metrics.
const FIGURES_TIME_MAX: Duration = Duration::from_millis(500);

/// The health of a broker, for supervisors and load balancers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether the broker still makes progress. If not, only a restart helps. A failed disk, a
    /// missing majority or an expired certificate do not count: a restart would not help.
    pub live: bool,
    /// Whether clients should use this broker.
    pub ready: bool,
    /// Why the broker is not ready; empty if it is.
    pub reasons: Vec<String>,
}

/// Returns the metrics and health of one broker. Clones share the same state.
#[derive(Clone)]
pub struct Monitor(Arc<MonitorState>);

struct MonitorState {
    authorizer: Arc<Authorizer>,
    quotas: Arc<Quotas>,
    metrics: Arc<Metrics>,
    /// `metrics.enabled`.
    enabled: bool,
    clock: Arc<dyn Clock>,
    /// The monotonic time of the last heartbeat, in microseconds.
    last_heartbeat: AtomicU64,
    /// All replicas have been in sync since the start.
    was_in_sync: AtomicBool,
    /// `None` after the shutdown: the parts could not end otherwise.
    components: Mutex<Option<Components>>,
}

/// The parts that metrics and health are read from.
pub(crate) struct Components {
    pub(crate) own_id: BrokerId,
    pub(crate) metadata: Metadata,
    pub(crate) peers: Peers,
    pub(crate) service: Arc<Service>,
    pub(crate) groups: Groups,
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor")
            .field("enabled", &self.0.enabled)
            .finish_non_exhaustive()
    }
}

impl Monitor {
    pub(crate) fn new(
        metrics: Arc<Metrics>,
        enabled: bool,
        clock: Arc<dyn Clock>,
        components: Components,
    ) -> Self {
        Self(Arc::new(MonitorState {
            authorizer: Arc::clone(components.service.authorizer()),
            quotas: Arc::clone(components.service.quotas()),
            last_heartbeat: AtomicU64::new(micros(clock.monotonic())),
            was_in_sync: AtomicBool::new(false),
            metrics,
            enabled,
            clock,
            components: Mutex::new(Some(components)),
        }))
    }

    /// Decides what the callers of the gateway may do.
    #[must_use]
    pub fn authorizer(&self) -> &Arc<Authorizer> {
        &self.0.authorizer
    }

    /// What the callers of the gateway count against.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.0.quotas
    }

    /// The cluster's metadata, which has the tokens of the gateway; `None` after the shutdown.
    #[must_use]
    pub fn metadata(&self) -> Option<Metadata> {
        let components = self.0.components.lock();
        components
            .as_ref()
            .map(|components| components.metadata.clone())
    }

    /// All metrics as OpenMetrics text. Empty if `metrics.enabled` is false.
    #[must_use]
    pub fn metrics(&self) -> String {
        if !self.0.enabled {
            return "# EOF\n".to_owned();
        }
        // Locked until the text is complete, so that no other caller sees half-updated metrics.
        let components = self.0.components.lock();
        if let Some(components) = &*components {
            components.update_gauges(&self.0.metrics, self.0.clock.as_ref());
        }
        self.0.metrics.expose()
    }

    /// The metrics of all brokers that respond. Empty if `metrics.enabled` is false on this broker.
    /// Must be called within a tokio runtime.
    pub async fn figures(&self) -> Vec<(BrokerId, PeerFigures)> {
        let (own_id, others) = match &*self.0.components.lock() {
            Some(components) if self.0.enabled => (components.own_id, components.request_figures()),
            _ => return Vec::new(),
        };
        let mut all = vec![(own_id, self.0.metrics.figures())];
        let deadline = self.0.clock.monotonic() + FIGURES_TIME_MAX;
        for (broker, answer) in others {
            // The requests run concurrently, so one slow broker does not shorten the time of the
            // others.
            let left = deadline.saturating_sub(self.0.clock.monotonic());
            if let Ok(Some(figures)) = tokio::time::timeout(left, answer).await {
                all.push((broker, figures));
            }
        }
        all
    }

    /// The health of the broker now.
    #[must_use]
    pub fn health(&self) -> Health {
        let Some(metadata) = self.metadata_health() else {
            return Health {
                live: true,
                ready: false,
                reasons: vec!["the broker has shut down".to_owned()],
            };
        };
        let since_heartbeat = self.since_heartbeat();
        // A shutdown has its own deadline, and ends the heartbeat before it is complete.
        let live = metadata.draining || since_heartbeat < STALLED_AFTER;
        let stalled = || {
            format!(
                "no heartbeat for {} s: restart the broker",
                since_heartbeat.as_secs()
            )
        };
        let mut reasons: Vec<_> = (!live).then(stalled).into_iter().collect();
        reasons.extend(reasons_not_ready(&metadata));
        Health {
            live,
            ready: reasons.is_empty(),
            reasons,
        }
    }

    /// Whether every broker was up or drained, and every replica in sync at one moment since the start.
    #[must_use]
    pub fn was_in_sync(&self) -> bool {
        if self.0.was_in_sync.load(Ordering::Relaxed) {
            return true;
        }
        let components = self.0.components.lock();
        let in_sync = components.as_ref().is_some_and(|components| {
            let request = ClusterStatusRequest {
                partitions: false,
                after: None,
            };
            let status = components.metadata.cluster_status(&request);
            let topology = components.metadata.topology();
            let up = |broker: &BrokerStatus| {
                let drained = topology
                    .brokers()
                    .get(&broker.id)
                    .is_some_and(|one| one.draining);
                broker.state == BrokerState::UP
                    || (drained && broker.state == BrokerState::DRAINING)
            };
            status.leaderless == 0 && status.under_replicated == 0 && status.brokers.iter().all(up)
        });
        self.0.was_in_sync.store(in_sync, Ordering::Relaxed);
        in_sync
    }

    fn metadata_health(&self) -> Option<MetadataHealth> {
        let components = self.0.components.lock();
        components
            .as_ref()
            .map(|components| components.metadata.health())
    }

    fn since_heartbeat(&self) -> Duration {
        let last_heartbeat = Duration::from_micros(self.0.last_heartbeat.load(Ordering::Relaxed));
        self.0.clock.monotonic().saturating_sub(last_heartbeat)
    }

    /// Releases the parts of the broker after the shutdown.
    pub(crate) fn close(&self) {
        *self.0.components.lock() = None;
    }

    /// Records a heartbeat each time the runtime and both groups of shards have responded.
    pub(crate) async fn send_heartbeats(self, groups: Groups, stop: CancellationToken) {
        let heartbeats = async {
            loop {
                let began = self.0.clock.monotonic();
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                let late = self
                    .0
                    .clock
                    .monotonic()
                    .saturating_sub(began + HEARTBEAT_INTERVAL);
                self.0.metrics.task_stall_seconds.observe_duration(late);
                groups.metadata.answers().await;
                groups.partitions.answers().await;
                let now = micros(self.0.clock.monotonic());
                self.0.last_heartbeat.store(now, Ordering::Relaxed);
            }
        };
        stop.run_until_cancelled(heartbeats).await;
    }
}

/// Why clients should not use this broker.
fn reasons_not_ready(metadata: &MetadataHealth) -> Vec<String> {
    let mut found = Vec::new();
    if metadata.draining {
        found.push("the broker is shutting down".to_owned());
    }
    if metadata.leader.is_none() {
        found.push("the metadata group has no known leader".to_owned());
    }
    if metadata.behind > UNAPPLIED_MAX {
        found.push(format!(
            "{} metadata entries are not applied yet",
            metadata.behind
        ));
    }
    found
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// How far the clock of another broker is ahead of the time of records.
fn clock_offset_seconds(peer: &PeerState, clock: &dyn Clock) -> f64 {
    let ahead = offset_of(peer.clock_origin_us, clock);
    let seconds = Duration::from_micros(ahead.unsigned_abs()).as_secs_f64();
    if ahead < 0 { -seconds } else { seconds }
}

/// The metrics of a topic, summed over its partitions on this broker.
#[derive(Default)]
struct TopicTotals {
    bytes: u64,
    subscriptions: u64,
    lag_records: u64,
    lag_micros: u64,
}

impl Components {
    /// Requests the metrics of all connected brokers. An output is `None` if a broker does not
    /// return them.
    fn request_figures(
        &self,
    ) -> Vec<(BrokerId, impl Future<Output = Option<PeerFigures>> + use<>)> {
        let states = self.peers.states();
        let states = states.borrow();
        let up = states.iter().filter(|(_, state)| state.state == Reach::Up);
        let ask = |broker| {
            let (op, nothing) = (Op::PEER_FIGURES, Bytes::new());
            let asked = self.peers.request(broker, op, nothing, FIGURES_TIME_MAX);
            async { PeerFigures::from_bytes(&asked.await.ok()?).ok() }
        };
        up.map(|(broker, _)| (*broker, ask(*broker))).collect()
    }

    /// Updates the metrics that are not counted as events occur.
    fn update_gauges(&self, metrics: &Metrics, clock: &dyn Clock) {
        let request = ClusterStatusRequest {
            partitions: false,
            after: None,
        };
        self.update_cluster_gauges(metrics, &self.metadata.cluster_status(&request));
        self.update_peer_gauges(metrics, clock);
        self.update_partition_gauges(metrics, clock.now_micros());
        let memory = |pool, bytes| metrics.memory_bytes.of("pool", pool).set(float(bytes));
        memory("producers", self.service.promised_bytes());
        memory("memory_topics", self.groups.partitions.memory_bytes());
        for (plane, address) in [("client", self.client), ("peer", self.peer)] {
            if let Some(dropped) = dropped_packets(address) {
                let errors = metrics.udp_rcvbuf_errors.of("plane", plane);
                errors.raise_to(dropped);
            }
        }
    }

    fn update_cluster_gauges(&self, metrics: &Metrics, status: &ClusterStatus) {
        let set = |gauge: &crate::metrics::Gauge, value: u32| gauge.set(f64::from(value));
        set(&metrics.offline_partitions, status.leaderless);
        set(
            &metrics.under_replicated_partitions,
            status.under_replicated,
        );
        set(&metrics.feature_level, status.feature_level.into());
        let applied = status.metadata_applied.get();
        metrics.metadata_applied_index.set(float(applied));
    }

    fn update_peer_gauges(&self, metrics: &Metrics, clock: &dyn Clock) {
        let (offsets, trips) = (
            &metrics.clock_offset_seconds,
            &metrics.raft_heartbeat_rtt_seconds,
        );
        offsets.clear();
        trips.clear();
        for (peer, state) in self.peers.states().borrow().iter() {
            // The clock of a broker is unknown until the first probe.
            if state.clock_error_us < u64::MAX {
                let peer = peer.to_string();
                let offset = clock_offset_seconds(state, clock);
                offsets.of("peer", &peer).set(offset);
                trips.of("peer", &peer).set(state.rtt.as_secs_f64());
            }
        }
        let lags = &metrics.raft_follower_lag_entries;
        lags.clear();
        for (peer, lag) in self.metadata.follower_lags() {
            if peer != self.own_id {
                lags.of("peer", &peer.to_string()).set(float(lag));
            }
        }
    }

    fn update_partition_gauges(&self, metrics: &Metrics, now_micros: u64) {
        let partitions = self.metadata.registry().all();
        let mut topics: BTreeMap<&str, TopicTotals> = BTreeMap::new();
        let (mut led, mut segments) = (0_u64, 0);
        for partition in &partitions {
            let topic = topics.entry(partition.meter().label()).or_default();
            topic.add(partition, now_micros);
            led += u64::from(partition.is_ready_leader());
            segments += partition.segment_count();
        }
        metrics.raft_groups_led.set(float(led));
        let segments = u64::try_from(segments).unwrap_or(u64::MAX);
        metrics.segments.set(float(segments));
        let per_topic = [
            &metrics.log_size_bytes,
            &metrics.subscriptions,
            &metrics.subscription_lag_records,
            &metrics.subscription_lag_seconds,
        ];
        per_topic.iter().for_each(|gauges| gauges.clear());
        for (label, figures) in topics {
            for (gauges, value) in per_topic.iter().zip(figures.values()) {
                gauges.of("topic", label).set(value);
            }
        }
    }
}

impl TopicTotals {
    fn add(&mut self, partition: &Partition, now_micros: u64) {
        let (status, lag) = (partition.describe(), partition.lag(now_micros));
        self.bytes = self.bytes.saturating_add(status.bytes.get());
        self.subscriptions = self.subscriptions.saturating_add(status.subscribers);
        self.lag_records = self.lag_records.max(lag.records);
        self.lag_micros = self.lag_micros.max(lag.micros);
    }

    /// In the order of their gauges.
    fn values(&self) -> [f64; 4] {
        [
            float(self.bytes),
            float(self.subscriptions),
            float(self.lag_records),
            Duration::from_micros(self.lag_micros).as_secs_f64(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_is_not_ready_while_draining_or_leaderless() {
        let healthy = MetadataHealth {
            leader: Some(BrokerId::new(1)),
            behind: 3,
            draining: false,
        };
        assert!(reasons_not_ready(&healthy).is_empty());
        let leaving = MetadataHealth {
            draining: true,
            ..healthy
        };
        assert_eq!(reasons_not_ready(&leaving).len(), 1);
        let lost = MetadataHealth {
            leader: None,
            behind: 5_000,
            ..healthy
        };
        let all = reasons_not_ready(&lost).join("; ");
        assert!(all.contains("lead") && all.contains("5000"), "{all}");
    }

    /// The checked clock of a broker whose machine was just set an hour ahead.
    #[derive(Debug)]
    struct SetAhead;

    impl Clock for SetAhead {
        fn now_micros(&self) -> u64 {
            1_767_225_600_000_000
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(60)
        }

        fn machine_ahead_micros(&self) -> i64 {
            3_600_000_000
        }
    }

    #[test]
    fn peer_clock_offset_is_correct_when_own_clock_was_set() {
        let peer = PeerState {
            state: Reach::Up,
            since: Duration::ZERO,
            rtt: Duration::from_millis(1),
            // Measured against this machine's clock after it was set.
            clock_offset_us: -3_600_000_000,
            clock_error_us: 500,
            clock_origin_us: SetAhead.now_micros() - 60_250_000,
            refused: None,
            lost: None,
            feature_level_max: 1,
            denies_membership: false,
            fences: false,
        };
        let offset = clock_offset_seconds(&peer, &SetAhead);
        assert!((offset + 0.25).abs() < 1e-9, "{offset}");
    }
}
