//! The state of one other broker: queued messages, open requests, connections, health.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::{BrokerId, Envelope, ErrorCode, PeerMessage, StorageId};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::peers::interface::{Channel, Lane, PeerError};
use crate::peers::process_history::ProcessHistory;
use crate::peers::queue::Queue;
use crate::peers::settings::Member;
use crate::peers::snapshot_slot::SnapshotSlot;
use crate::peers::states::PeerHealth;
use crate::transport::{PEER_BATCH_BYTES_MAX, WeakPeerConnection};

/// Bytes of appends that replication may have in flight on a lane, beside its stream window.
pub(crate) const LANE_APPEND_BYTES: usize = 14 * 1024 * 1024;
/// Bytes that may be queued per lane and peer: those, the largest batch as the last append, and the
/// headers and answers between them.
const LANE_BYTES_MAX: usize = LANE_APPEND_BYTES + PEER_BATCH_BYTES_MAX as usize + 2 * 1024 * 1024;
/// Bytes of requests that may be queued per peer.
const CONTROL_BYTES_MAX: usize = 4 * 1024 * 1024;

/// An item of a lane's queue.
pub(crate) enum Queued {
    /// A message for the next envelope.
    Message(Channel, PeerMessage),
    /// A whole frame.
    Frame(Bytes),
}

/// A request in its frame, for the control stream.
#[derive(Debug)]
pub(crate) struct ControlFrame {
    /// Identifies the request in [`Peer::handle_sent`] and in its response.
    pub(crate) correlation: u64,
    pub(crate) frame: Bytes,
}

/// A request without a response yet.
struct Waiting {
    response: oneshot::Sender<Result<Bytes, PeerError>>,
    sent: bool,
}

/// A connection that the peer dialled and this broker accepted.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) connection: WeakPeerConnection,
    /// Ends the tasks that read from the connection.
    pub(crate) token: CancellationToken,
}

/// The state that all tasks for one other broker share.
pub(crate) struct Peer {
    pub(crate) id: BrokerId,
    pub(crate) member: Mutex<Member>,
    pub(crate) history: Mutex<ProcessHistory>,
    pub(crate) health: Mutex<PeerHealth>,
    /// Cancelled when the peer is removed from the cluster or this broker stops; ends all its
    /// tasks.
    pub(crate) removed: CancellationToken,
    /// Notified when the peer connects or its address changes: the next attempt to dial it need not
    /// wait.
    pub(crate) redial: Notify,
    /// The connection this broker dialled.
    pub(crate) dialled: Mutex<Option<WeakPeerConnection>>,
    /// The connection that the peer dialled, except those for snapshots.
    pub(crate) admitted: Mutex<Option<Admitted>>,
    /// The data directory and the public key with which the peer was last admitted.
    pub(crate) key: Mutex<Option<(StorageId, Vec<u8>)>>,
    pub(crate) snapshots: SnapshotSlot,
    /// Ends the tasks that serve the peer's current process.
    process: Mutex<CancellationToken>,
    pub(crate) control: Queue<ControlFrame>,
    urgent: Queue<Queued>,
    append_metadata: Queue<Queued>,
    append_partitions: Queue<Queued>,
    lost_metadata: AtomicBool,
    lost_partitions: AtomicBool,
    correlation: AtomicU64,
    waiting: Mutex<BTreeMap<u64, Waiting>>,
}

impl Peer {
    pub(crate) fn new(member: Member, now: Duration, removed: CancellationToken) -> Self {
        Self {
            id: member.id,
            member: Mutex::new(member),
            history: Mutex::default(),
            health: Mutex::new(PeerHealth::new(now)),
            process: Mutex::new(removed.child_token()),
            removed,
            redial: Notify::new(),
            dialled: Mutex::default(),
            admitted: Mutex::default(),
            key: Mutex::default(),
            snapshots: SnapshotSlot::default(),
            control: Queue::closed(CONTROL_BYTES_MAX),
            urgent: Queue::closed(LANE_BYTES_MAX),
            append_metadata: Queue::closed(LANE_BYTES_MAX),
            append_partitions: Queue::closed(LANE_BYTES_MAX),
            lost_metadata: AtomicBool::new(false),
            lost_partitions: AtomicBool::new(false),
            correlation: AtomicU64::new(0),
            waiting: Mutex::default(),
        }
    }

    /// The queue of a lane.
    pub(crate) const fn lane(&self, channel: Channel, lane: Lane) -> &Queue<Queued> {
        match (lane, channel) {
            (Lane::Urgent, _) => &self.urgent,
            (Lane::Append, Channel::METADATA) => &self.append_metadata,
            (Lane::Append, _) => &self.append_partitions,
        }
    }

    /// Queues messages; false if some were dropped.
    pub(crate) fn send(&self, channel: Channel, lane: Lane, messages: Vec<PeerMessage>) -> bool {
        let sized = messages.into_iter().map(|message| {
            let len = Envelope::encoded_len(&message);
            (Queued::Message(channel, message), len)
        });
        let taken = self.lane(channel, lane).push_all(sized);
        if !taken {
            self.lost(channel).store(true, Ordering::Relaxed);
        }
        taken
    }

    /// Queues a frame on the urgent lane, or drops it without notice.
    pub(crate) fn send_urgent(&self, frame: Bytes) {
        let len = frame.len();
        self.urgent.push_all([(Queued::Frame(frame), len)]);
    }

    /// Whether messages of a channel may be lost and the channel's receiver was not notified yet.
    pub(crate) const fn lost(&self, channel: Channel) -> &AtomicBool {
        match channel {
            Channel::METADATA => &self.lost_metadata,
            _ => &self.lost_partitions,
        }
    }

    /// Opens the queues, for a connection that was greeted.
    pub(crate) fn open(&self) {
        self.control.open();
        self.urgent.open();
        self.append_metadata.open();
        self.append_partitions.open();
    }

    /// Closes the queues and fails the open requests, because the connection ended.
    pub(crate) fn close(&self) {
        self.control.close();
        self.urgent.close();
        self.append_metadata.close();
        self.append_partitions.close();
        for channel in Channel::ALL {
            self.lost(channel).store(true, Ordering::Relaxed);
        }
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for one in waiting.into_values() {
            let error = PeerError {
                code: ErrorCode::TIMEOUT,
                detail: format!("the connection to broker {} was lost", self.id),
                sent: one.sent,
            };
            // The caller may have dropped its request.
            drop(one.response.send(Err(error)));
        }
    }

    /// Closes every connection to and from the peer.
    pub(crate) fn disconnect(&self, code: ErrorCode, text: &str) {
        let dialled = self.dialled.lock().clone();
        let admitted = self.admitted.lock().take();
        let (admitted, token) = admitted
            .map(|admitted| (admitted.connection, admitted.token))
            .unzip();
        for connection in [dialled, admitted].into_iter().flatten() {
            if let Some(connection) = connection.upgrade() {
                connection.close(code, text);
            }
        }
        token.inspect(CancellationToken::cancel);
        self.snapshots.close(code, text);
        self.end_process();
    }

    /// Ends the tasks that serve the peer's process, because another process has replaced it.
    pub(crate) fn end_process(&self) {
        let next = self.removed.child_token();
        std::mem::replace(&mut *self.process.lock(), next).cancel();
    }

    /// A token that is cancelled when the peer's current process is replaced.
    pub(crate) fn process(&self) -> CancellationToken {
        self.process.lock().child_token()
    }

    /// A number that no other request to this peer has.
    pub(crate) fn next_correlation(&self) -> u64 {
        self.correlation.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Registers a request; its response comes from the receiver.
    pub(crate) fn expect_response(
        &self,
        correlation: u64,
    ) -> oneshot::Receiver<Result<Bytes, PeerError>> {
        let (response, receiver) = oneshot::channel();
        let one = Waiting {
            response,
            sent: false,
        };
        self.waiting.lock().insert(correlation, one);
        receiver
    }

    /// A request is about to be written to the connection.
    pub(crate) fn handle_sent(&self, correlation: u64) {
        if let Some(one) = self.waiting.lock().get_mut(&correlation) {
            one.sent = true;
        }
    }

    /// Passes a response to the caller, unless the request was dropped.
    pub(crate) fn handle_response(&self, correlation: u64, response: Result<Bytes, PeerError>) {
        if let Some(one) = self.waiting.lock().remove(&correlation) {
            // The caller may have dropped its request.
            drop(one.response.send(response));
        }
    }

    /// Drops a request; returns whether it may have been sent.
    pub(crate) fn forget(&self, correlation: u64) -> bool {
        let request = self.waiting.lock().remove(&correlation);
        request.is_some_and(|request| request.sent)
    }
}
