//! Health and metrics of a broker, and the tasks that watch its disk, its clock and fatal failures.
//!
//! A [`Monitor`] outlives its broker: after the shutdown it returns the last metrics and reports
//! the broker as not ready.

pub(crate) mod clock_skew;
pub(crate) mod components;
pub(crate) mod deleted_files;
pub(crate) mod disk;
mod disk_activity;
pub(crate) mod disk_faults;
mod disk_meter;
pub(crate) mod failures;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod raft_groups;
pub(crate) mod thread_load;
pub(crate) mod watched_storage;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::micros;
use quorate_protocol::{
    BrokerId, BrokerState, BrokerStatus, ClusterStatusRequest, Op, PeerClients, PeerFigures,
};
use quorate_storage::OpenFiles;
use tokio_util::sync::CancellationToken;

use crate::auth::{Authorizer, IdentityRules};
use crate::clock::Clock;
use crate::metadata::{Metadata, MetadataHealth};
use crate::metrics::Metrics;
use crate::monitor::components::{Components, PEER_METRICS_TIMEOUT};
use crate::monitor::raft_groups::RaftGroups;
use crate::quotas::Quotas;
use crate::transport::Trust;

/// Time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A broker without a heartbeat for this long needs a restart.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Maximum unapplied entries of the metadata log on a ready broker.
const UNAPPLIED_MAX: u64 = 1_000;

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
    trust: Trust,
    quotas: Arc<Quotas>,
    open_files: Option<Arc<OpenFiles>>,
    metrics: Arc<Metrics>,
    /// `metrics.enabled`.
    enabled: bool,
    clock: Arc<dyn Clock>,
    /// The monotonic time of the last heartbeat, in microseconds.
    last_heartbeat: AtomicU64,
    /// All replicas have been in sync since the start.
    was_in_sync: AtomicBool,
    /// `None` after the shutdown, so that the components can be dropped.
    components: Mutex<Option<Components>>,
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
        let authorizer = components.service.authorizer();
        Self(Arc::new(MonitorState {
            authorizer: Arc::clone(authorizer),
            trust: Trust::new(Arc::clone(&components.tls), Arc::clone(authorizer)),
            quotas: Arc::clone(components.service.quotas()),
            open_files: components.metadata.registry().open_files(),
            last_heartbeat: AtomicU64::new(micros(clock.monotonic())),
            was_in_sync: AtomicBool::new(false),
            metrics,
            enabled,
            clock,
            components: Mutex::new(Some(components)),
        }))
    }

    /// The authorizer for callers of the gateway.
    #[must_use]
    pub fn authorizer(&self) -> &Arc<Authorizer> {
        &self.0.authorizer
    }

    /// The `[[identity]]` rules in use.
    #[must_use]
    pub fn identity_rules(&self) -> Arc<IdentityRules> {
        Arc::clone(&self.0.trust.tls().rules().borrow())
    }

    /// Decides on the certificates of the gateway's callers.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.0.trust
    }

    /// The metrics themselves, for the gateway to count in.
    #[must_use]
    pub fn catalogue(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Counts a socket of the gateway among the open files until the result is dropped; `None` if
    /// there is no room for it.
    #[must_use]
    pub fn admit_socket(&self) -> Option<Box<dyn Send + Sync>> {
        match &self.0.open_files {
            Some(account) => Some(Box::new(account.admit_socket()?)),
            None => Some(Box::new(())),
        }
    }

    /// The quotas that apply to callers of the gateway.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.0.quotas
    }

    /// Whether the metadata has been unconfirmed for longer than `limits.metadata_silence_ms_max`.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let components = self.0.components.lock();
        components
            .as_ref()
            .is_some_and(|components| components.service.is_cut_off())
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
            Some(components) if self.0.enabled => (
                components.own_id,
                components.request_peer_metrics(Op::PEER_FIGURES),
            ),
            _ => return Vec::new(),
        };
        let mut all = vec![(own_id, self.0.metrics.figures())];
        all.extend(self.answers(others).await);
        all
    }

    /// The clients of each broker of the cluster; `None` for a broker that has not reported them.
    /// Must be called within a tokio runtime.
    pub async fn clients(&self) -> BTreeMap<BrokerId, Option<PeerClients>> {
        let mut all = BTreeMap::new();
        let others = match &*self.0.components.lock() {
            Some(components) => {
                let topology = components.metadata.topology();
                all.extend(topology.brokers().keys().map(|broker| (*broker, None)));
                let own = self.0.metrics.principals.report(self.0.clock.monotonic());
                all.insert(components.own_id, Some(own));
                components.request_peer_metrics(Op::PEER_CLIENTS)
            }
            None => Vec::new(),
        };
        for (broker, clients) in self.answers(others).await {
            all.insert(broker, Some(clients));
        }
        all
    }

    /// The answers that arrive in time.
    async fn answers<B>(
        &self,
        asked: Vec<(BrokerId, impl Future<Output = Option<B>>)>,
    ) -> Vec<(BrokerId, B)> {
        let mut all = Vec::new();
        let deadline = self.0.clock.monotonic() + PEER_METRICS_TIMEOUT;
        for (broker, answer) in asked {
            // The requests run concurrently, so one slow broker does not shorten the time of the
            // others.
            let left = deadline.saturating_sub(self.0.clock.monotonic());
            if let Ok(Some(answer)) = tokio::time::timeout(left, answer).await {
                all.push((broker, answer));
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

    /// Whether every broker was up or drained, and every replica in sync at one moment since the
    /// start.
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
                    .is_some_and(|broker| broker.draining);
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

    /// Releases the components after the shutdown.
    pub(crate) fn close(&self) {
        *self.0.components.lock() = None;
    }

    /// Records a heartbeat each time the runtime and the shards of metadata and partitions have
    /// responded.
    pub(crate) async fn send_heartbeats(self, groups: RaftGroups, stop: CancellationToken) {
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
}
