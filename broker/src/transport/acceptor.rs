//! Admits or rejects each connection attempt, and completes the handshakes of the admitted ones.

use std::sync::Arc;

use futures_util::FutureExt;
use quinn::{Endpoint, Incoming};
use quorate_net::connecting::{DialRank, backs_off};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::Task;
use crate::transport::Plane;
use crate::transport::admission::{
    Admission, HandshakeGuard, HandshakeLimiter, RefusedAttempts, ShedReason, WaitingAttempts,
};
use crate::transport::endpoint::AcceptConfigs;
use crate::transport::handshake::Handshaker;
use crate::transport::handshake_error::HandshakeError;
use crate::transport::shared_connection::AuthenticatedConnection;

/// Connections that wait for `accept`. Until then their handshakes count as in flight.
pub(crate) const ACCEPTED_MAX: usize = 64;
/// How often the other tasks run between two handshakes. On an idle broker that takes no time.
const ROUNDS_PER_HANDSHAKE: usize = 2;

/// The task that decides about each connection attempt. Each handshake runs in a task of its own,
/// so that none delays the next decision.
pub(crate) struct Acceptor {
    pub(crate) endpoint: Endpoint,
    pub(crate) configs: AcceptConfigs,
    pub(crate) limiter: HandshakeLimiter,
    pub(crate) refused: RefusedAttempts,
    pub(crate) handshaker: Arc<Handshaker>,
    pub(crate) sender: mpsc::Sender<AuthenticatedConnection>,
    pub(crate) tracker: TaskTracker,
    /// Cancelled when the broker begins to refuse new sessions.
    pub(crate) draining: CancellationToken,
}

impl Acceptor {
    /// Starts the task, which runs until the endpoint is closed.
    pub(crate) fn start(self) {
        let metrics = Arc::clone(&self.handshaker.metrics.metrics);
        let tracker = self.tracker.clone();
        // It does not wait behind the tasks of clients, so new ones connect however many those are.
        metrics.start_task(&tracker, Task::essential("acceptor"), self.run());
    }

    async fn run(mut self) {
        let mut waiting = WaitingAttempts::new();
        while let Some(first) = self.endpoint.accept().await {
            self.enqueue(first, &mut waiting);
            while let Some(next) = self.next_attempt(&mut waiting) {
                self.handle(next).await;
            }
        }
    }

    fn next_attempt(&mut self, waiting: &mut WaitingAttempts<Incoming>) -> Option<Incoming> {
        while let Some(arrived) = self.endpoint.accept().now_or_never() {
            self.enqueue(arrived?, waiting);
        }

        let now = self.handshaker.clock.monotonic();
        while let Some(surplus) = waiting.pop_surplus(now) {
            self.shed(surplus, ShedReason::Busy);
        }
        waiting.pop_next()
    }

    fn enqueue(&self, incoming: Incoming, waiting: &mut WaitingAttempts<Incoming>) {
        let id = incoming.orig_dst_cid();
        // The clients that are asked to leave try to return at once. Their handshakes would be
        // wasted, and would prolong the shutdown.
        if self.draining.is_cancelled() || self.refused.contains(id) {
            incoming.refuse();
        } else {
            let now = self.handshaker.clock.monotonic();
            waiting.push(now, DialRank::of(&id), incoming);
        }
    }

    async fn handle(&mut self, incoming: Incoming) {
        let source = incoming.remote_address().ip();
        let validated = incoming.remote_address_validated();
        let now = self.handshaker.clock.monotonic();
        match self.limiter.check(source, validated, now) {
            Admission::Accept(guard) => {
                self.begin_handshake(incoming, guard);

                // A handshake costs as much as dozens of requests. If a fleet could begin them all
                // at once, the packets of open connections would wait in the socket for seconds.
                for _ in 0..ROUNDS_PER_HANDSHAKE {
                    tokio::task::yield_now().await;
                }
            }
            Admission::Retry => {
                self.handshaker.metrics.handle_retry();
                if let Err(error) = incoming.retry() {
                    error.into_incoming().ignore();
                }
            }
            Admission::Shed(reason) => {
                // A refusal carries no text, so only the log can tell the limits apart.
                if reason == ShedReason::Rate {
                    let (log, plane) = (&self.handshaker.refusals, self.handshaker.plane);
                    log.log(now, plane, incoming.remote_address(), &HandshakeError::Rate);
                }
                self.shed(incoming, reason);
            }
        }
    }

    fn shed(&mut self, incoming: Incoming, reason: ShedReason) {
        self.handshaker.metrics.handle_shed(reason);

        let id = incoming.orig_dst_cid();
        if backs_off(&id) {
            self.refused.insert(id);
            incoming.refuse();
        } else {
            incoming.ignore();
        }
    }

    fn begin_handshake(&mut self, incoming: Incoming, guard: HandshakeGuard) {
        let remote = incoming.remote_address();
        let config = self.configs.of(remote);
        let handshaker = self.handshaker.clone();
        let sender = self.sender.clone();
        let counted = handshaker.metrics.handshake_begins();
        let metrics = &self.handshaker.metrics.metrics;
        let task = Task::transient("handshake").for_client(handshaker.plane == Plane::Client);
        metrics.start_task(&self.tracker, task, async move {
            match handshaker.complete(incoming, config).await {
                // Fails only after the listener was dropped.
                Ok(connection) => drop(sender.send(connection).await),
                Err(error) => handshaker.handle_refusal(remote, &error),
            }
            drop((guard, counted));
        });
    }
}
