//! [`Peers`]: the handle through which other modules use the connections to other brokers.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{Blob, BrokerId, ErrorCode, Message, Op, PeerMessage, Request, StorageId};
use tokio::sync::watch;
use tokio::time::Interval;

use crate::metrics::Task;
use crate::peers::hub::Hub;
use crate::peers::interface::{
    Channel, HeartbeatFrame, Lane, MessageReceiver, PeerError, RequestHandler, SnapshotServer,
};
use crate::peers::peer::{ControlFrame, LANE_APPEND_BYTES, Peer};
use crate::peers::settings::{Config, Environment, Member};
use crate::peers::states::PeerStates;
use crate::peers::{accept, dial, monitor, snapshots};
use crate::transport::{ConnectionStats, FrameReceiver, FrameSender, PeerEndpoint};

/// The other brokers of the cluster. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Peers(Arc<Hub>);

impl Peers {
    /// Accepts the other brokers and connects to each. Must be called within a tokio runtime.
    ///
    /// Everything runs on the environment's tracker and ends with its `stop`.
    #[must_use]
    pub fn start(config: Config, endpoint: PeerEndpoint, environment: Environment) -> Self {
        let members = config.members.clone();
        let hub = Arc::new(Hub::new(config, endpoint, environment));
        hub.start_task(
            Task::essential("acceptor of peers"),
            accept::run(hub.clone()),
        );
        hub.start_task(
            Task::essential("monitor of peers"),
            monitor::watch_reach(hub.clone()),
        );
        hub.start_task(
            Task::essential("report of losses"),
            monitor::report_losses(hub.clone()),
        );
        let peers = Self(hub);
        peers.set_members(members);
        peers
    }

    /// Ticks once per `period`, at the same time as the other tickers of this broker, so that it
    /// wakes once for all of them.
    pub(crate) fn ticker(&self, period: Duration) -> Interval {
        self.0.ticker(period)
    }

    /// The round trip above which a link raises an alarm.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.0.endpoint.links().round_trip_max
    }

    /// The bytes of appends that may be in flight on a lane without overflowing its queue, if the
    /// other broker has the same stream window as this one.
    pub(crate) fn lane_bytes(&self) -> usize {
        LANE_APPEND_BYTES + self.0.endpoint.links().peer_window as usize
    }

    /// The statistics of the connection on which this broker sends to `to`, if it is open.
    pub(crate) fn stats(&self, to: BrokerId) -> Option<ConnectionStats> {
        let connection = self.0.peer(to)?.dialled.lock().as_ref()?.upgrade()?;
        Some(connection.stats())
    }

    /// Replaces the member list: brokers that are not on it are disconnected and refused.
    pub fn set_members(&self, members: Vec<Member>) {
        for peer in self.0.update_members(members) {
            let hub = self.0.clone();
            self.0
                .start_task(Task::essential("dialler of a peer"), dial::run(hub, peer));
        }
    }

    /// Sets whether the member list is known to be up to date. While it is not, a broker that is
    /// missing from it is refused with a code that does not imply that it was removed.
    pub fn set_members_current(&self, current: bool) {
        self.0.members_current.store(current, Ordering::Relaxed);
    }

    /// Whether the metadata has a broker as a member that has not registered its data directory
    /// yet.
    pub(crate) fn is_unstarted(&self, broker: BrokerId) -> bool {
        self.0.peer(broker).is_some_and(|peer| {
            let member = peer.member.lock();
            member.replica.is_some() && member.storage.is_none()
        })
    }

    /// The data directory and the public key of the process that acts as a broker, which may be
    /// this one; `None` until it has connected.
    pub(crate) fn key_of(&self, broker: BrokerId) -> Option<(StorageId, Vec<u8>)> {
        let hub = &self.0;
        if broker == hub.config.me {
            return Some((hub.config.storage, hub.endpoint.public_key()?));
        }
        hub.peer(broker)?.key.lock().clone()
    }

    /// Sets the cluster's feature level: brokers that do not support it are refused from now on.
    pub fn set_feature_level(&self, level: u16) {
        self.0.feature_level.fetch_max(level, Ordering::Relaxed);
    }

    /// Sets the receiver of a channel's messages. Until then they are dropped.
    pub fn attach(&self, channel: Channel, receiver: Arc<dyn MessageReceiver>) {
        *self.0.receiver(channel).write() = Some(receiver);
    }

    /// Queues messages for a peer. Never blocks.
    ///
    /// Messages that wait in one queue are sent in one envelope. Without a connection, or with the
    /// lane's queue full, messages are dropped and [`MessageReceiver::lost`] is called soon after.
    pub fn send(&self, to: BrokerId, channel: Channel, lane: Lane, messages: Vec<PeerMessage>) {
        let peers = self.0.peers.read();
        let Some(peer) = peers.get(&to) else {
            return;
        };
        if !peer.send(channel, lane, messages) {
            self.0.losses.notify_one();
        }
    }

    /// Queues a broker heartbeat or its reply. A loss is not reported: the checksum of the next one
    /// shows it.
    pub(crate) fn send_heartbeat(&self, to: BrokerId, frame: &HeartbeatFrame) {
        if let Some(peer) = self.0.peer(to) {
            peer.send_urgent(match frame {
                HeartbeatFrame::Heartbeat(heartbeat) => heartbeat.to_frame(),
                HeartbeatFrame::Reply(reply) => reply.to_frame(),
            });
        }
    }

    /// Sends a request to a peer and waits for the response. Dropping the future stops waiting, not
    /// the peer.
    ///
    /// # Errors
    /// The peer refused, is not connected, or did not respond within `deadline`.
    pub fn request(
        &self,
        to: BrokerId,
        op: Op,
        body: Bytes,
        deadline: Duration,
    ) -> impl Future<Output = Result<Bytes, PeerError>> + Send + use<> {
        let pending = self.send_request(to, op, body, deadline);
        async move { pending?.response(deadline).await }
    }

    /// Sets the handler for the requests of other brokers. Until then they are refused.
    pub fn set_request_handler(&self, handler: Arc<dyn RequestHandler>) {
        *self.0.request_handler.write() = Some(handler);
    }

    /// Whether each peer can be reached. The receiver is notified when that changes, but not of new
    /// clock offsets and round trip times.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<PeerStates> {
        self.0.states.subscribe()
    }

    /// Opens a stream on which a peer serves a snapshot of one of the channel's groups. The caller
    /// sends first. Snapshots have a connection of their own.
    ///
    /// # Errors
    /// The peer cannot be reached, or refuses.
    pub async fn open_snapshot(
        &self,
        from: BrokerId,
        channel: Channel,
    ) -> Result<(FrameSender, FrameReceiver), PeerError> {
        let peer = self.0.peer(from).ok_or_else(|| no_member(from))?;
        snapshots::open(&self.0, &peer, channel).await
    }

    /// Sets the server of the snapshots that other brokers request. Until then they are refused.
    pub fn serve_snapshots(&self, channel: Channel, server: Arc<dyn SnapshotServer>) {
        *self.0.snapshot_server(channel).write() = Some(server);
    }

    /// Resolves if the endpoint fails; the broker cannot continue without it. Cancel-safe.
    pub async fn failed(&self) {
        self.0.failed.cancelled().await;
    }

    fn send_request(
        &self,
        to: BrokerId,
        op: Op,
        body: Bytes,
        deadline: Duration,
    ) -> Result<PendingRequest, PeerError> {
        let peer = self.0.peer(to).ok_or_else(|| no_member(to))?;
        let correlation = peer.next_correlation();
        let body = Blob::new(body.to_vec()).map_err(|error| PeerError {
            code: ErrorCode::INVALID_ARGUMENT,
            detail: error.to_string(),
            sent: false,
        })?;
        let request = Request {
            correlation,
            deadline_ms: millis_u32(deadline),
            op,
            body,
        };
        let response = peer.expect_response(correlation);
        let pending = PendingRequest {
            peer,
            correlation,
            response,
        };
        let frame = request.to_frame();
        let len = frame.len();
        let request = ControlFrame { correlation, frame };
        if pending.peer.control.push_all([(request, len)]) {
            Ok(pending)
        } else {
            Err(PeerError {
                code: ErrorCode::OVERLOADED,
                detail: format!("broker {to} is not connected, or its request queue is full"),
                sent: false,
            })
        }
    }
}

/// A request without a response yet; dropping it discards the response.
struct PendingRequest {
    peer: Arc<Peer>,
    correlation: u64,
    response: tokio::sync::oneshot::Receiver<Result<Bytes, PeerError>>,
}

impl PendingRequest {
    async fn response(mut self, deadline: Duration) -> Result<Bytes, PeerError> {
        match tokio::time::timeout(deadline, &mut self.response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) | Err(_) => Err(PeerError {
                code: ErrorCode::TIMEOUT,
                detail: format!("broker {} did not answer within {deadline:?}", self.peer.id),
                sent: self.peer.forget(self.correlation),
            }),
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.peer.forget(self.correlation);
    }
}

fn no_member(id: BrokerId) -> PeerError {
    PeerError {
        code: ErrorCode::NOT_MEMBER,
        detail: format!("broker {id} is not a member of this cluster"),
        sent: false,
    }
}
