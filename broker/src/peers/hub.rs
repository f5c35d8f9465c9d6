//! The state shared by all tasks of this module: the peers, and the receivers of their messages.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_protocol::{BrokerId, ErrorCode};
use tokio::sync::{Notify, watch};
use tokio::time::Interval;
use tokio_util::sync::CancellationToken;

use crate::clock::ticker;
use crate::metrics::Task;
use crate::peers::greeting::Levels;
use crate::peers::interface::{Channel, Lane, MessageReceiver, RequestHandler, SnapshotServer};
use crate::peers::own_stall::OwnStall;
use crate::peers::peer::Peer;
use crate::peers::settings::{Config, Environment, Member};
use crate::peers::states::{PeerStates, Reach};
use crate::transport::{PeerEndpoint, Sampler};

/// The state that all tasks of this module share.
pub(crate) struct Hub {
    pub(crate) config: Config,
    /// The cluster's feature level. It only rises.
    pub(crate) feature_level: AtomicU16,
    pub(crate) endpoint: PeerEndpoint,
    pub(crate) environment: Environment,
    pub(crate) peers: RwLock<BTreeMap<BrokerId, Arc<Peer>>>,
    /// Whether `peers` is known to hold all current members.
    pub(crate) members_current: AtomicBool,
    pub(crate) states: watch::Sender<PeerStates>,
    pub(crate) request_handler: RwLock<Option<Arc<dyn RequestHandler>>>,
    /// For metadata and partitions.
    snapshot_servers: [RwLock<Option<Arc<dyn SnapshotServer>>>; 2],
    /// Notified when messages to a peer were lost.
    pub(crate) losses: Notify,
    /// Cancelled once all connections are closed, to end the tasks that use them.
    pub(crate) ended: CancellationToken,
    /// Cancelled if the endpoint fails.
    pub(crate) failed: CancellationToken,
    metadata: RwLock<Option<Arc<dyn MessageReceiver>>>,
    partitions: RwLock<Option<Arc<dyn MessageReceiver>>>,
    fault_log: Mutex<Sampler>,
    own_stall: Mutex<OwnStall>,
    /// The monotonic time from which all tickers count.
    started: Duration,
}

impl Hub {
    pub(crate) fn new(config: Config, endpoint: PeerEndpoint, environment: Environment) -> Self {
        let started = environment.clock.monotonic();
        Self {
            feature_level: AtomicU16::new(*config.feature_levels.start()),
            own_stall: Mutex::new(OwnStall::new(started, config.timings.reach_period())),
            started,
            config,
            endpoint,
            environment,
            peers: RwLock::default(),
            members_current: AtomicBool::new(true),
            states: watch::Sender::default(),
            request_handler: RwLock::default(),
            snapshot_servers: Default::default(),
            losses: Notify::new(),
            ended: CancellationToken::new(),
            failed: CancellationToken::new(),
            metadata: RwLock::default(),
            partitions: RwLock::default(),
            fault_log: Mutex::default(),
        }
    }

    /// Runs `work` on the environment's tracker.
    pub(crate) fn start_task(&self, task: Task, work: impl Future<Output = ()> + Send + 'static) {
        let metrics = self.endpoint.broker_metrics();
        metrics.start_task(&self.environment.tracker, task, work);
    }

    /// Drops the receivers, handlers and servers. They hold a [`Peers`](crate::peers::Peers)
    /// handle, so that without this the reference cycle would keep both sides alive.
    pub(crate) fn detach_all(&self) {
        *self.request_handler.write() = None;
        for receiver in [&self.metadata, &self.partitions] {
            *receiver.write() = None;
        }
        for server in &self.snapshot_servers {
            *server.write() = None;
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.environment.clock.monotonic()
    }

    /// See [`Peers::ticker`](crate::peers::Peers::ticker).
    pub(crate) fn ticker(&self, period: Duration) -> Interval {
        ticker(self.now().saturating_sub(self.started), period)
    }

    /// The feature levels at which this broker can work now.
    pub(crate) fn feature_levels(&self) -> Levels {
        self.feature_level.load(Ordering::Relaxed)..=*self.config.feature_levels.end()
    }

    pub(crate) fn peer(&self, id: BrokerId) -> Option<Arc<Peer>> {
        self.peers.read().get(&id).cloned()
    }

    /// The member with this name in its certificate.
    pub(crate) fn named(&self, name: &str) -> Option<Arc<Peer>> {
        let peers = self.peers.read();
        let found = peers.values().find(|peer| peer.member.lock().name == name);
        found.cloned()
    }

    /// The receiver of a channel's messages.
    pub(crate) const fn receiver(
        &self,
        channel: Channel,
    ) -> &RwLock<Option<Arc<dyn MessageReceiver>>> {
        match channel {
            Channel::METADATA => &self.metadata,
            _ => &self.partitions,
        }
    }

    /// The server of a channel's snapshots.
    pub(crate) const fn snapshot_server(
        &self,
        channel: Channel,
    ) -> &RwLock<Option<Arc<dyn SnapshotServer>>> {
        let [metadata, partitions] = &self.snapshot_servers;
        match channel {
            Channel::METADATA => metadata,
            _ => partitions,
        }
    }

    /// Replaces the member list. Returns the new peers; disconnects the removed ones, and those
    /// with a new data directory.
    pub(crate) fn update_members(&self, members: Vec<Member>) -> Vec<Arc<Peer>> {
        let others = members
            .into_iter()
            .filter(|member| member.id != self.config.me);
        let mut others: BTreeMap<_, _> = others.map(|member| (member.id, member)).collect();
        let mut removed = Vec::new();
        let mut replaced = Vec::new();
        let mut new = Vec::new();
        let mut peers = self.peers.write();
        peers.retain(|id, peer| {
            let Some(member) = others.remove(id) else {
                removed.push(peer.clone());
                return false;
            };
            if update_member(peer, member) {
                replaced.push(peer.clone());
            }
            true
        });
        for (id, member) in others {
            let removed = self.ended.child_token();
            let peer = Arc::new(Peer::new(member, self.now(), removed));
            peers.insert(id, peer.clone());
            new.push(peer);
        }
        drop(peers);
        for peer in removed {
            let text = format!("broker {} was removed from this cluster", peer.id);
            peer.disconnect(ErrorCode::NOT_MEMBER, &text);
            peer.removed.cancel();
        }
        for peer in replaced {
            peer.disconnect(ErrorCode::NOT_MEMBER, "the data directory was replaced");
        }
        self.publish_states();
        new
    }

    /// Closes every connection to and from every peer.
    pub(crate) fn disconnect_all(&self, code: ErrorCode, text: &str) {
        let peers: Vec<_> = self.peers.read().values().cloned().collect();
        peers.iter().for_each(|peer| peer.disconnect(code, text));
    }

    /// Notifies each channel's receiver of the peers whose messages may be lost. Replicas then send
    /// them again, so a peer whose queue is still filled with earlier copies has to wait. Returns
    /// whether there is such a peer.
    pub(crate) fn report_losses(&self) -> bool {
        let peers: Vec<_> = self.peers.read().values().cloned().collect();
        let mut has_waiting = false;
        for channel in Channel::ALL {
            let receiver = self.receiver(channel).read().clone();
            for peer in &peers {
                if peer.lane(channel, Lane::Append).is_backed_up() {
                    has_waiting |= peer.lost(channel).load(Ordering::Relaxed);
                } else if peer.lost(channel).swap(false, Ordering::Relaxed)
                    && let Some(receiver) = &receiver
                {
                    receiver.lost(peer.id);
                }
            }
        }
        has_waiting
    }

    /// If this broker has not run for a while, logs that, and holds that time against no peer.
    pub(crate) fn discount_own_stall(&self) {
        let now = self.now();
        let Some(at_least) = self.own_stall.lock().note_look(now) else {
            return;
        };

        if at_least >= self.config.timings.suspect {
            tracing::warn!(
                ?at_least,
                "this broker was stalled: it was paused, or lacked CPU time"
            );
        } else {
            tracing::info!(?at_least, "this broker was stalled for a moment");
        }
        for peer in self.peers.read().values() {
            peer.health.lock().discount(now, at_least);
        }
    }

    /// Updates whether a peer can be reached; logs and publishes a change.
    pub(crate) fn update_reach(&self, peer: &Peer) {
        self.discount_own_stall();

        let mut health = peer.health.lock();
        if !health.update_reach(self.now(), &self.config.timings) {
            return;
        }
        let (state, reconnects) = (health.state().clone(), health.reconnects());
        drop(health);
        let reason = state.obstacle().unwrap_or("no answer");
        let was_stalled = self
            .own_stall
            .lock()
            .has_ended_within(self.config.timings.suspect);
        match state.state {
            Reach::Up => tracing::info!(broker = %peer.id, "broker is up"),
            Reach::Suspect if reconnects => {
                tracing::info!(broker = %peer.id, "reconnecting to broker with the new certificate");
            }
            Reach::Suspect if was_stalled => {
                tracing::info!(broker = %peer.id, "waiting for broker after this broker's own stall");
            }
            Reach::Suspect => tracing::warn!(broker = %peer.id, "broker does not respond"),
            Reach::Down => tracing::warn!(broker = %peer.id, "broker is down: {reason}"),
        }
        self.publish_states();
    }

    /// Publishes the peers' states; notifies watchers only if the reachability of a peer has
    /// changed.
    pub(crate) fn publish_states(&self) {
        let peers = self.peers.read();
        let states = peers.iter().map(|(id, peer)| {
            let health = peer.health.lock();
            (*id, health.state().clone())
        });
        let states: BTreeMap<_, _> = states.collect();
        drop(peers);
        self.states.send_if_modified(|current| {
            let changed = current.len() != states.len()
                || current.iter().zip(&states).any(|((a, old), (b, new))| {
                    (a, old.state, &old.refused) != (b, new.state, &new.refused)
                });
            *current = Arc::new(states);
            changed
        });
    }

    /// Logs a peer's fault, at most once per second.
    pub(crate) fn report_fault(&self, name: &str, what: &str) {
        let Some(suppressed) = self.fault_log.lock().sample(self.now()) else {
            return;
        };
        tracing::warn!(peer = name, suppressed, "{what}");
    }
}

/// Replaces a peer's member record; true if its data directory was replaced.
fn update_member(peer: &Peer, member: Member) -> bool {
    let mut current = peer.member.lock();
    if *current == member {
        return false;
    }
    let replaced = peer.history.lock().handle_record(&current, &member);
    let moved = current.address != member.address || current.name != member.name;
    *current = member;
    drop(current);
    if moved || replaced {
        peer.redial.notify_one();
    }
    replaced
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub")
            .field("me", &self.config.me)
            .field("states", &*self.states.borrow())
            .finish_non_exhaustive()
    }
}
