//! Incoming messages from other brokers: validated against their sender, bounded in bytes, then
//! queued for the shard.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{BrokerId, GroupId, PeerMessage, ReplicaId};
use tokio::sync::Notify;

use crate::peers::{BoxFuture, HeartbeatFrame, MessageReceiver};
use crate::replication::inbox::Inbox;
use crate::replication::machine::StateMachine;
use crate::replication::routes::Routes;
use crate::replication::shard::input::{Input, PeerEvent};

/// Limit on the bytes of messages that wait for the shard. Beyond it no appends are read, and
/// QUIC's flow control slows their senders.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// In a small account they may take its size divided by this: an eighth of replication's reserve.
/// So the answers between the appends wait only for the shard's next turn, not for other memory.
const ACCOUNT_SHARE: u64 = 64;
/// Broker heartbeats and replies that wait for the shard: several of each of 64 brokers. Further
/// ones are dropped.
pub(super) const HEARTBEATS_MAX: usize = 1024;

/// Receives the messages of other brokers.
pub(super) struct PeerInbox<M: StateMachine> {
    inbox: Arc<Inbox<Input<M>>>,
    routes: Arc<Routes>,
    budget: Arc<InboxBudget>,
    /// Brokers to which messages were lost.
    lost: Mutex<BTreeSet<BrokerId>>,
    heartbeats: Mutex<Vec<(BrokerId, HeartbeatFrame)>>,
}

/// Bytes of the messages that the shard has not handled.
#[derive(Debug, Default)]
struct InboxBudget {
    bytes_max: usize,
    waiting: AtomicUsize,
    freed: Notify,
}

impl InboxBudget {
    fn is_full(&self) -> bool {
        self.waiting.load(Ordering::Acquire) >= self.bytes_max
    }

    async fn wait(&self) {
        loop {
            let freed = self.freed.notified();
            if !self.is_full() {
                return;
            }
            freed.await;
        }
    }
}

impl<M: StateMachine> PeerInbox<M> {
    pub(super) fn new(
        inbox: Arc<Inbox<Input<M>>>,
        routes: Arc<Routes>,
        account: &MemoryAccount,
    ) -> Self {
        let share = usize::try_from(account.total() / ACCOUNT_SHARE).unwrap_or(usize::MAX);
        Self {
            inbox,
            routes,
            budget: Arc::new(InboxBudget {
                bytes_max: share.clamp(1, WAITING_BYTES_MAX),
                ..InboxBudget::default()
            }),
            lost: Mutex::default(),
            heartbeats: Mutex::default(),
        }
    }

    /// Bytes of the messages that wait. Must be read before the messages are taken from the inbox,
    /// so that the caller never releases more than it took.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.budget.waiting.load(Ordering::Acquire)
    }

    /// Releases the bytes of messages that the shard has handled.
    pub(super) fn release(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let before = self.budget.waiting.fetch_sub(bytes, Ordering::AcqRel);
        if before >= self.budget.bytes_max {
            self.budget.freed.notify_waiters();
        }
    }

    /// The broker heartbeats and replies that have arrived since the last call, with their senders.
    pub(super) fn take_heartbeats(&self) -> Vec<(BrokerId, HeartbeatFrame)> {
        std::mem::take(&mut *self.heartbeats.lock())
    }

    /// The replicas to which messages may have been lost since the last call.
    pub(super) fn take_lost(&self) -> Vec<(GroupId, ReplicaId)> {
        let mut replicas = Vec::new();
        while let Some(broker) = { self.lost.lock().pop_first() } {
            replicas.extend(self.routes.on(broker));
        }
        replicas
    }
}

impl<M: StateMachine> MessageReceiver for PeerInbox<M> {
    /// Queues messages. Drops those for a group that is not open here, and those of a replica that
    /// another broker holds.
    fn deliver(&self, from: BrokerId, mut messages: Vec<PeerMessage>, bytes: usize) {
        self.routes.screen(from, &mut messages);
        let inputs = messages.into_iter().map(PeerEvent::Message);
        self.inbox.put_all(inputs.map(Input::Peer));
        // Counted after the messages are queued; see `waiting_bytes`.
        self.budget.waiting.fetch_add(bytes, Ordering::AcqRel);
    }

    fn deliver_heartbeat(&self, from: BrokerId, frame: HeartbeatFrame) {
        let mut heartbeats = self.heartbeats.lock();
        if heartbeats.len() < HEARTBEATS_MAX {
            heartbeats.push((from, frame));
        }
        self.inbox.wake();
    }

    fn backpressure(&self) -> Option<BoxFuture<()>> {
        if !self.budget.is_full() {
            return None;
        }
        // The shard may have taken the last messages before they were counted.
        self.inbox.wake();
        let budget = Arc::clone(&self.budget);
        Some(Box::pin(async move { budget.wait().await }))
    }

    fn lost(&self, peer: BrokerId) {
        if self.lost.lock().insert(peer) {
            self.inbox.wake();
        }
    }
}

impl<M: StateMachine> std::fmt::Debug for PeerInbox<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerInbox")
            .field("waiting_bytes", &self.waiting_bytes())
            .finish_non_exhaustive()
    }
}
