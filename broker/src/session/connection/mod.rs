//! The state of one client connection after its Hello: identity, credit, streams and deadlines.

pub(crate) mod access;
mod confirm;
mod holder;
pub(super) mod lifetime;
mod listing;
mod memory;
pub(super) mod open;
mod throttling;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::Party;
use quorate_net::waits::ClientWaits;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    Bounded, BrokerId, ErrorCode, GoAway, GoAwayReason, MemberProcess, ProducerId, RemoteWorker,
    ReplicaId, SessionId, Text,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::{AuditedRequester, Principal, PrincipalKey, Requester};
use crate::metrics::Task;
use crate::session::connection::access::GrantedAccess;
use crate::session::connection::lifetime::Lifetime;
use crate::session::service::Service;
use crate::session::stream::credit::{CreditBudget, CreditLease};
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::transport::{Connection, ConnectionLost};

/// Maximum characters of client-supplied text in a log line.
const LOGGED_CHARACTERS_MAX: usize = 256;
/// How long the control stream may take to deliver its last frames before the connection is closed.
const FINAL_FRAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// A client whose transport acknowledges nothing for this long, and a few round trips, after the
/// notice of a shutdown has ended without closing its connection.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const SILENCE_ROUND_TRIPS: u32 = 8;

/// What the exchange of Hello and HelloAck established.
#[derive(Debug)]
pub(crate) struct SessionParams {
    /// Identifies the session in the logs of the broker and of the client.
    pub(crate) id: SessionId,
    /// The name of the client's program.
    pub(crate) program: Box<str>,
    /// That name as the client has sent it, without escapes.
    pub(crate) client_id: Box<str>,
    /// The name and version of the client's library, without escapes.
    pub(crate) library: Box<str>,
    /// The largest batch the client accepts, in bytes.
    pub(crate) batch_bytes_max: u32,
    /// When the connection ends.
    pub(crate) lifetime: Lifetime,
    /// The membership of the broker whose gateway the client is.
    pub(crate) membership: Option<ReplicaId>,
}

/// One established client connection, or the part of a gateway's connection that serves one of its
/// callers.
pub(crate) struct Session {
    service: Arc<Service>,
    connection: Arc<Connection>,
    params: Arc<SessionParams>,
    /// The principal in the certificate, which owns producer ids.
    principal: PrincipalKey,
    /// The principal that a gateway acts for.
    caller: Option<Principal>,
    /// The key of the caller, or else of the principal.
    identity_key: PrincipalKey,
    /// It stays the same when the connection moves to another address.
    party: Party,
    waits: ClientWaits,
    budget: Arc<CreditBudget>,
    /// The tasks of all streams but the control stream.
    streams: TaskTracker,
    /// Cancelled when streams must finish their work in progress.
    ending: CancellationToken,
    /// Cancelled when only the control stream is left.
    over: CancellationToken,
    go_away: watch::Sender<Option<GoAway>>,
    granted: GrantedAccess,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.params.id)
            .finish_non_exhaustive()
    }
}

/// Why a connection ends.
#[derive(Debug)]
pub(crate) enum SessionEnd {
    /// The connection is lost.
    Lost(ConnectionLost),
    /// The client closed its control stream.
    ClosedByClient,
    /// The client violated the protocol in a way that ends the connection.
    ProtocolError {
        /// The error sent to the client.
        code: ErrorCode,
        /// The description sent to the client and logged.
        detail: String,
    },
    /// The session reached its maximum age, or the broker is shutting down.
    Expired(Refusal),
}

impl Session {
    /// A session on a connection whose Hello was accepted.
    pub(crate) fn new(
        service: Arc<Service>,
        connection: Connection,
        params: SessionParams,
    ) -> Arc<Self> {
        let principal = connection.principal().key();
        Arc::new(Self {
            principal,
            identity_key: principal,
            party: Party::at(connection.remote()),
            waits: service.clients().waits().of_new_client(),
            budget: CreditBudget::new(service.limits().connection_credit_bytes.get()),
            service,
            connection: Arc::new(connection),
            params: Arc::new(params),
            caller: None,
            streams: TaskTracker::new(),
            ending: CancellationToken::new(),
            over: CancellationToken::new(),
            go_away: watch::Sender::new(None),
            granted: GrantedAccess::default(),
        })
    }

    /// The same connection for a stream or a request that is authorized and audited for a caller of
    /// the gateway.
    pub(crate) fn with_caller(&self, caller: Principal) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(&self.service),
            connection: Arc::clone(&self.connection),
            params: Arc::clone(&self.params),
            principal: self.principal,
            identity_key: caller.key(),
            party: self.party,
            caller: Some(caller),
            waits: self.waits.clone(),
            budget: Arc::clone(&self.budget),
            streams: self.streams.clone(),
            ending: self.ending.clone(),
            over: self.over.clone(),
            go_away: self.go_away.clone(),
            granted: GrantedAccess::default(),
        })
    }

    /// What identifies the process of a group member with this name on this connection.
    pub(crate) fn member_process(&self, name: &str) -> MemberProcess {
        MemberProcess {
            name: Text::clipped(&printable(name)),
            client_id: Text::clipped(&self.params.program),
            address: Text::clipped(&self.connection.remote().to_string()),
        }
    }

    /// A worker as operators see it. Only the gateway in a broker may name another address than
    /// its own.
    pub(crate) fn checked_worker(&self, named: &RemoteWorker) -> RemoteWorker {
        let own = self.member_process(named.name.as_str());
        let address = match self.caller {
            Some(_) => named.address.clone(),
            None => own.address,
        };
        RemoteWorker {
            name: own.name,
            address,
        }
    }

    /// Resolves if the client is the gateway of another broker, and that stops responding.
    pub(crate) async fn gateway_lost(&self) {
        match self.params.membership {
            Some(_) => {
                self.service
                    .metadata()
                    .peer_lost(self.connection.principal().name())
                    .await
            }
            None => std::future::pending().await,
        }
    }

    /// Waits for the next stream that the client opens. Cancel-safe.
    pub(crate) async fn accept_stream(&self) -> Result<Stream, ConnectionLost> {
        let (sender, mut receiver) = self.connection.accept_stream().await?;
        receiver.set_account(self.service.memory().clone(), self.holder());
        Ok(Stream { sender, receiver })
    }

    /// Passes on the result of a stream that carries one request. With an answer or a refusal, the
    /// stream has cost no more than a request on the control stream, whose rate has no limit.
    pub(crate) fn answered(&self, served: Result<(), StreamError>) -> Result<(), StreamError> {
        if matches!(served, Ok(()) | Err(StreamError::Reject(_))) {
            self.connection.handle_answered_stream();
        }
        served
    }

    /// Runs a task for the client. The session ends only after all of its tasks have. A panic in
    /// the task closes this connection and no other one.
    pub(crate) fn start_task(self: &Arc<Self>, work: impl Future<Output = ()> + Send + 'static) {
        let session = Arc::clone(self);
        // Without the box, the task would have the memory of `work` twice: as a capture and as an
        // awaited future.
        let work = Box::pin(work);
        let metrics = self.service.metrics().catalogue();
        metrics.start_task(
            &self.streams,
            Task::transient("stream or request").for_client(true),
            async move {
                let _guard = PanicGuard(&session);
                work.await;
            },
        );
    }

    /// A guard for the connection's own task: closes the connection when the task panics.
    pub(crate) fn panic_guard(&self) -> PanicGuard<'_> {
        PanicGuard(self)
    }

    /// Waits until the session has to end: because of its age, the broker's shutdown, or because
    /// another broker has newer metadata. Announces the end to the client, gives its streams time
    /// to finish, then lets the control stream end.
    pub(crate) async fn wait_for_expiry(&self) {
        let Lifetime { notice_after, .. } = self.params.lifetime;
        let deadline = tokio::select! {
            deadline = self.service.drained() => {
                self.send_go_away(GoAwayReason::DRAINING, deadline);
                deadline
            }
            // Only once: a client that returns needs a partition that no other broker can lead.
            () = self.service.metadata().becomes_overtaken() => {
                self.send_go_away(GoAwayReason::DRAINING, FINAL_FRAMES_TIMEOUT);
                FINAL_FRAMES_TIMEOUT
            }
            () = self.abandoned() => FINAL_FRAMES_TIMEOUT,
            () = tokio::time::sleep(notice_after) => {
                let notice = self.params.lifetime.notice();
                self.send_go_away(GoAwayReason::SESSION_DEADLINE, notice);
                tokio::time::sleep(notice).await;
                FINAL_FRAMES_TIMEOUT
            }
        };
        // Streams that are unfinished at the deadline end with the connection.
        tokio::select! {
            biased;
            _ = tokio::time::timeout(deadline, self.finish_streams()) => {}
            () = self.stays_silent() => return,
        }
        self.over.cancel();
        tokio::time::sleep(FINAL_FRAMES_TIMEOUT).await;
    }

    /// Resolves when the client was [sent elsewhere](Self::send_elsewhere) and its last stream has
    /// ended. Clients leave it to the broker to close such a connection.
    async fn abandoned(&self) {
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(self.go_away().wait_for(Option::is_some).await);
        self.streams.close();
        self.streams.wait().await;
    }

    /// Resolves if nothing arrives from the client in the next moments, and otherwise never. A
    /// client that waits for a slow acknowledgement may be silent later.
    async fn stays_silent(&self) {
        let before = self.connection.stats();
        tokio::time::sleep(SILENCE_MAX + before.rtt * SILENCE_ROUND_TRIPS).await;
        if self.connection.stats().received_bytes != before.received_bytes {
            std::future::pending::<()>().await;
        }
    }

    /// Asks all streams to finish, and waits until they have.
    pub(crate) async fn finish_streams(&self) {
        self.ending.cancel();
        self.streams.close();
        self.streams.wait().await;
    }

    /// Asks the client to use another broker. Its streams are not ended.
    pub(crate) fn send_elsewhere(&self) {
        if self.go_away.borrow().is_none() {
            self.send_go_away(GoAwayReason::DRAINING, self.service.limits().shutdown_max);
        }
    }

    fn send_go_away(&self, reason: GoAwayReason, deadline: Duration) {
        let deadline_ms = millis_u32(deadline);
        self.go_away.send_replace(Some(GoAway {
            reason,
            deadline_ms,
            prefer: Bounded::clipped(self.successors()),
        }));
    }

    /// The brokers the client should connect to next. The order depends on the session id, so that
    /// the clients of this broker spread over the others.
    fn successors(&self) -> Vec<BrokerId> {
        let mut others = self.service.successors();
        let turn = (self.params.id.get() & 0xffff) as usize;
        let start = turn % others.len().max(1);
        others.rotate_left(start);
        others
    }

    /// Closes the connection and logs why.
    pub(crate) fn close(&self, end: SessionEnd) {
        match end {
            SessionEnd::Lost(lost) => self.log_disconnected(&lost.to_string()),
            SessionEnd::ClosedByClient => {
                self.connection.close(ErrorCode::OK, "");
                self.log_disconnected("closed by the client");
            }
            SessionEnd::ProtocolError { code, detail } => {
                self.service.metrics().handle_fault(code);
                self.connection.close(code, &detail);
                let limit = &self.service.log_limits().protocol_errors;
                if let Some(suppressed) = limit.due(self.monotonic()) {
                    let session = self.params.id;
                    let detail = printable(&detail);
                    let event = "client disconnected: protocol error";
                    tracing::warn!(%session, %code, detail, suppressed, "{event}");
                }
            }
            SessionEnd::Expired(Refusal { code, detail, .. }) => {
                // An orderly shutdown of the broker is no error for the client.
                let close = if code == ErrorCode::DRAINING {
                    ErrorCode::OK
                } else {
                    code
                };
                self.connection.close(close, &detail);
                self.log_disconnected(&detail);
            }
        }
    }

    fn log_disconnected(&self, reason: &str) {
        if let Some(suppressed) = self.service.log_limits().disconnected.due(self.monotonic()) {
            let session = self.params.id;
            let reason = printable(reason);
            tracing::info!(%session, reason, suppressed, "client disconnected");
        }
    }

    /// The state that all client connections of this broker share.
    pub(crate) fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// What the streams of this session were allowed to do.
    pub(crate) fn granted(&self) -> &GrantedAccess {
        &self.granted
    }

    /// Identifies the session in logs.
    pub(crate) fn id(&self) -> SessionId {
        self.params.id
    }

    /// The client's principal.
    pub(crate) fn principal(&self) -> PrincipalKey {
        self.principal
    }

    /// The GoAway to send to the client, once there is one.
    pub(crate) fn go_away(&self) -> watch::Receiver<Option<GoAway>> {
        self.go_away.subscribe()
    }

    /// Why the control stream ended: the connection was lost, or the client closed the stream.
    pub(crate) async fn disconnect_reason(&self) -> SessionEnd {
        match tokio::time::timeout(Duration::ZERO, self.connection.closed()).await {
            Ok(lost) => SessionEnd::Lost(lost),
            Err(_) => SessionEnd::ClosedByClient,
        }
    }

    /// Resolves when streams must finish their work in progress.
    pub(crate) async fn ending(&self) {
        self.ending.cancelled().await;
    }

    /// Whether streams must finish their work in progress.
    pub(crate) fn is_ending(&self) -> bool {
        self.ending.is_cancelled()
    }

    /// Resolves when all streams are finished and only the control stream is left.
    pub(crate) async fn over(&self) {
        self.over.cancelled().await;
    }

    /// Why this session ends: the shutdown of the broker, its metadata, or the age of the session.
    pub(crate) fn expiry_reason(&self) -> Refusal {
        if self.service.is_draining() {
            Refusal::new(ErrorCode::DRAINING, "the broker is shutting down")
        } else if let Some(detail) = self.service.metadata().why_behind() {
            Refusal::new(ErrorCode::SESSION_EXPIRED, detail)
        } else {
            let detail = "the session has reached its maximum age: connect again";
            Refusal::new(ErrorCode::SESSION_EXPIRED, detail)
        }
    }

    /// Records the round trip of the connection. Called for each Ping of the client.
    pub(crate) fn handle_ping(&self) {
        let round_trip = self.connection.stats().rtt;
        self.service.metrics().handle_ping(round_trip);
    }

    /// The client as the audit log names it.
    pub(crate) fn requester(&self) -> AuditedRequester<'_> {
        let session = Some(self.id());
        let authorizer = self.service.authorizer();
        if let Some(caller) = &self.caller {
            let who = Requester {
                session,
                ..Requester::over_http(caller)
            };
            return authorizer.about(who, None);
        }
        let who = Requester {
            principal: self.connection.principal(),
            from: Some(self.connection.remote()),
            via: &self.params.program,
            session,
        };
        authorizer.about(who, self.connection.origin())
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The identity that is authorized: the one in the client's certificate, or the caller of a
    /// gateway.
    pub(crate) fn identity(&self) -> &Principal {
        self.caller
            .as_ref()
            .unwrap_or_else(|| self.connection.principal())
    }

    /// The client's certificate, as DER.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        self.connection.certificate()
    }

    /// The monotonic time.
    pub(crate) fn monotonic(&self) -> Duration {
        self.service.clock().monotonic()
    }

    /// Microseconds since the Unix epoch.
    pub(crate) fn now_micros(&self) -> u64 {
        self.service.clock().now_micros()
    }

    /// Credit for one more stream of batches.
    pub(crate) fn lease(&self) -> CreditLease {
        let window_max = self.service.limits().producer_credit_bytes.get();
        CreditLease::open(&self.budget, self.service.memory(), window_max)
    }

    /// Widens the connection's window, so that streams with a lease can wait without being read.
    pub(crate) fn allow_unread_batches(&self) {
        let (streams, bytes) = self.budget.unread_max(self.params.batch_bytes_max.into());
        self.connection.allow_producers(streams, bytes);
    }

    /// How much to read at once for a client with `bytes` of credit: never more than its largest
    /// batch.
    pub(crate) fn page_bytes(&self, bytes: u64) -> usize {
        let bytes = bytes.min(u64::from(self.params.batch_bytes_max));
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Refuses a producer id that was not assigned to this client's principal.
    pub(crate) async fn check_owner(&self, producer: ProducerId) -> Result<(), Refusal> {
        let foreign = || {
            let detail = format!("producer id {producer} was not assigned to this principal");
            Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail)
        };
        let is_dropped = || self.service.metadata().has_dropped(producer);
        // The id may have been assigned through another broker a moment ago.
        if self.service.owner_of(producer).is_none() && !is_dropped() {
            self.catch_up_before(&foreign()).await?;
        }
        match self.service.owner_of(producer) {
            Some(owner) if owner == self.principal => Ok(()),
            None if is_dropped() => {
                let detail =
                    format!("producer id {producer} has expired: continue under a new one");
                Err(Refusal::new(ErrorCode::UNKNOWN_PRODUCER, detail))
            }
            _ => Err(foreign()),
        }
    }

    /// Checks that this principal may publish under a producer id: it was assigned to it, or is
    /// that of one of its spools.
    pub(crate) async fn check_producer(&self, producer: ProducerId) -> Result<(), Refusal> {
        let Some(owner) = producer.spool_owner() else {
            return self.check_owner(producer).await;
        };
        if ProducerId::of_spool(self.principal.get(), 0).spool_owner() != Some(owner) {
            let detail = format!("producer id {producer} belongs to a spool of another principal");
            return Err(Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail));
        }
        Ok(())
    }
}

/// A text that may come from a client, escaped and shortened for the log.
pub(crate) fn printable(text: &str) -> String {
    text.escape_debug().take(LOGGED_CHARACTERS_MAX).collect()
}

/// Closes the connection when a task that holds the guard panics.
#[derive(Debug)]
pub(crate) struct PanicGuard<'a>(&'a Session);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let session = self.0.params.id;
            tracing::error!(%session, "a task of this connection panicked; closing the connection");
            let text = "internal error, see the broker's log";
            self.0.connection.close(ErrorCode::INTERNAL, text);
        }
    }
}
