//! An established connection to a broker: sends requests on the control stream, and opens other
//! streams.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::VarInt;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    Blob, Body, BrokerId, ErrorCode, FEATURE_CERTIFICATES, ForCaller, HelloAck, Kind, Limits, Op,
    Outcome, Rpc, StreamAccept, StreamOpen, StreamReject, Text,
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::connection::failure::Remote;
use crate::connection::frames::{Frame, FrameReceiver, FrameSender, total_busy_time};
use crate::connection::identity::Identity;
use crate::connection::liveness::{Traffic, acknowledged_frames};
use crate::connection::tunnel::TunnelSocket;
use crate::error::{Error, Result};
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::clock::Clock;
use crate::stats::LinkStats;
use crate::timeouts::congested_time::CongestedTime;
use crate::timeouts::silence::SilenceTimer;

/// How many requests may wait for the control task.
pub(super) const REQUESTS_MAX: usize = 64;

/// A request for the control task.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) op: Op,
    pub(super) body: bytes::Bytes,
    pub(super) deadline_ms: u32,
    pub(super) answer: oneshot::Sender<Result<bytes::Bytes>>,
}

/// A connection to one broker, after the HelloAck.
#[derive(Debug)]
pub(crate) struct Link {
    connection: quinn::Connection,
    /// Set before the link is used, if it goes through a tunnel.
    tunnel: OnceLock<Arc<TunnelSocket>>,
    /// `host:port` as dialled.
    pub(crate) address: Arc<str>,
    pub(crate) broker: BrokerId,
    /// The broker's name.
    pub(crate) name: Arc<str>,
    pub(crate) cluster: Arc<str>,
    pub(crate) principal: Arc<str>,
    /// The hash of the identity files that the connection was opened with.
    pub(crate) identity: u64,
    remote: Arc<Remote>,
    clock: Clock,
    /// Whether the broker renews certificates.
    pub(crate) renews_certificates: bool,
    executor: ClientRuntime,
    pub(super) congested: CongestedTime,
    limits: Limits,
    slots: Arc<Semaphore>,
    calls: mpsc::Sender<Call>,
    /// Whether a request got no answer in time, and nothing was received from the broker since.
    suspect: AtomicBool,
    /// Notified when there is a reason to check whether the broker answers.
    pub(super) activity: Arc<Notify>,
    /// Whether the broker was asked to report the changes of all topics of the client on this
    /// connection.
    pub(crate) follows_topics: AtomicBool,
    /// The brokers that this one named when it asked its clients to leave, best first.
    successors: Mutex<Vec<BrokerId>>,
    /// Whether the broker ends the connection when the certificate expires, and not at its maximum
    /// age.
    pub(super) ends_with_certificate: bool,
    /// Cancelled when the broker announces that end.
    pub(crate) expiring: CancellationToken,
    /// Cancelled when the broker asks its clients to leave.
    pub(crate) draining: CancellationToken,
    /// Cancelled when the connection cannot be used any more.
    pub(crate) ended: CancellationToken,
}

/// An accepted stream. Dropping it frees its slot in the connection.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) sender: FrameSender,
    pub(crate) receiver: FrameReceiver,
    pub(crate) accept: StreamAccept,
    pub(crate) broker: BrokerId,
    /// The broker's name.
    pub(crate) name: Arc<str>,
    /// The round-trip time of the connection when the stream was accepted.
    pub(crate) rtt: Duration,
    /// The shortest one until then: that of the network, without time in queues.
    pub(crate) rtt_min: Duration,
    _slot: OwnedSemaphorePermit,
}

/// What a broker says to a new stream.
#[derive(Debug)]
pub(crate) enum StreamAnswer {
    Accepted(Box<Stream>),
    /// It has acted on no frame of the stream.
    Refused(Rejected),
}

/// Why a stream was not opened.
#[derive(Debug)]
pub(crate) struct Rejected {
    pub(crate) error: Error,
    pub(crate) leader: Option<BrokerId>,
}

impl Rejected {
    /// The error after another broker has become the leader.
    pub(crate) fn moved(leader: BrokerId) -> Self {
        let message = format!("broker {leader} leads the partition now");
        Self {
            error: Error::new(ErrorCode::NOT_LEADER, message),
            leader: Some(leader),
        }
    }

    /// The error, unless it only says that another broker leads.
    pub(crate) fn failure(&self) -> Option<Error> {
        let failed = self.error.code() != ErrorCode::NOT_LEADER;
        failed.then(|| self.error.clone())
    }

    /// Turns "unknown topic" into a retryable error: the metadata of the broker may be behind, and
    /// other brokers are asked before the topic counts as unknown.
    pub(crate) fn retry_if_topic_unknown(self) -> Self {
        let code = self.error.code();
        if code != ErrorCode::UNKNOWN_TOPIC && code != ErrorCode::UNKNOWN_PARTITION {
            return self;
        }
        let message = self.error.to_string();
        Error::new(ErrorCode::STALE_TOPOLOGY, message).into()
    }
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        Self {
            error,
            leader: None,
        }
    }
}

impl Link {
    pub(super) fn new(
        connection: quinn::Connection,
        remote: Arc<Remote>,
        identity: &Identity,
        ack: &HelloAck,
        calls: mpsc::Sender<Call>,
        congested: CongestedTime,
        executor: ClientRuntime,
    ) -> Self {
        let known = ack.brokers.iter().find(|broker| broker.id == ack.broker);
        let name = match known {
            Some(broker) if !broker.name.is_empty() => Arc::from(broker.name.as_str()),
            _ => Arc::from(format!("broker-{}", ack.broker)),
        };
        let streams = usize::try_from(ack.max_streams).unwrap_or(usize::MAX);
        // The broker's QUIC library grants new streams for closed ones only once more than an
        // eighth of all are closed, so a stream that depended on that share could wait forever. One
        // more is the control stream.
        let streams = (streams - streams / 8)
            .saturating_sub(1)
            .clamp(1, Semaphore::MAX_PERMITS);
        let end = Duration::from_micros(ack.now.micros())
            + Duration::from_millis(ack.session_deadline_ms);
        Self {
            connection,
            tunnel: OnceLock::new(),
            address: Arc::clone(&remote.address),
            remote,
            broker: ack.broker,
            name,
            cluster: Arc::from(ack.cluster.as_str()),
            principal: Arc::from(ack.principal.as_str()),
            identity: identity.fingerprint,
            // Certificates count in whole seconds.
            ends_with_certificate: end + Duration::from_secs(1) >= *identity.validity.range().end(),
            expiring: CancellationToken::new(),
            clock: executor.start_clock(None),
            renews_certificates: ack.features & FEATURE_CERTIFICATES != 0,
            executor,
            congested,
            limits: established(ack),
            slots: Arc::new(Semaphore::new(streams)),
            calls,
            suspect: AtomicBool::new(false),
            activity: Arc::default(),
            follows_topics: AtomicBool::new(false),
            successors: Mutex::default(),
            draining: CancellationToken::new(),
            ended: CancellationToken::new(),
        }
    }

    /// Whether new streams may be opened.
    pub(crate) fn is_usable(&self) -> bool {
        !self.ended.is_cancelled()
            && !self.draining.is_cancelled()
            && self.connection.close_reason().is_none()
    }

    /// Whether the broker is late with an answer.
    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed)
    }

    /// Notes that the broker is late with an answer: other brokers are preferred until something is
    /// received from it.
    pub(crate) fn mark_suspect(&self) {
        self.suspect.store(true, Ordering::Relaxed);
        self.activity.notify_one();
    }

    /// Called when something was received from the broker.
    pub(super) fn clear_suspect(&self) {
        self.suspect.store(false, Ordering::Relaxed);
    }

    /// The brokers that this one named when it asked its clients to leave, best first.
    pub(crate) fn successors(&self) -> Vec<BrokerId> {
        self.successors.lock().clone()
    }

    /// Notes that the broker asks its clients to leave.
    pub(crate) fn drain(&self, successors: Vec<BrokerId>) {
        *self.successors.lock() = successors;
        self.draining.cancel();
    }

    /// The largest batch that the broker accepts, in bytes.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        usize::try_from(self.limits.batch_bytes_max).unwrap_or(usize::MAX)
    }

    /// What was sent and received so far.
    pub(super) fn traffic(&self) -> Traffic {
        let stats = self.connection.stats();
        Traffic {
            sent: acknowledged_frames(&stats.frame_tx),
            received: stats.udp_rx.datagrams,
            bytes: stats.udp_rx.bytes + stats.udp_tx.bytes,
            queue_delay: stats.path.rtt.saturating_sub(stats.path.min_rtt),
            blocked: self.tunnel.get().is_some_and(|tunnel| tunnel.is_blocked()),
        }
    }

    pub(crate) fn has_free_slot(&self) -> bool {
        self.slots.available_permits() > 0
    }

    /// Reserves a stream, if the connection allows another one.
    pub(crate) fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    /// Sends a request on the control stream and waits for the reply. The outcome of an error is
    /// `Unknown` if the broker may have carried out the request.
    pub(crate) async fn request<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        request: &Question,
        timeout: Duration,
    ) -> Result<Answer> {
        self.request_for(None, op, request, timeout).await
    }

    /// Sends a request for a caller of the gateway.
    pub(crate) async fn request_for<Question: Body, Answer: Body>(
        &self,
        caller: Option<&Text<256>>,
        op: Rpc<Question, Answer>,
        request: &Question,
        timeout: Duration,
    ) -> Result<Answer> {
        let mut op = op.op();
        let mut body = request.to_bytes();
        if let Some(caller) = caller.cloned() {
            let inner = Blob::new(body)
                .map_err(|error| Error::invalid(format!("the request is too large: {error}")))?;
            (op, body) = (
                Op::FOR_CALLER,
                ForCaller {
                    caller,
                    op,
                    body: inner,
                }
                .to_bytes(),
            );
        }
        let (answer, answered) = oneshot::channel();
        let call = Call {
            op,
            body,
            deadline_ms: millis_u32(timeout),
            answer,
        };
        let exchange = async {
            let gone = || self.end_error();
            self.calls.send(call).await.map_err(|_| gone())?;
            let unanswered = |_| gone().with_outcome(Outcome::Unknown);
            answered.await.map_err(unanswered)?
        };

        // A large reply on a narrow link counts as congestion, which extends the limit.
        let silence = SilenceTimer::start(self.clock, self.congested.clone());
        let Some(reply) = silence.within(&self.executor, timeout, exchange).await else {
            let message = format!("{} did not answer within {timeout:?}", self.address);
            return Err(Error::new(ErrorCode::TIMEOUT, message).with_outcome(Outcome::Unknown));
        };
        Answer::from_bytes(&reply?)
            .map_err(|error| Error::new(error.code(), error.to_string()).at(&self.address))
    }

    /// The recent round trip, including the queues of both sides.
    pub(crate) fn round_trip(&self) -> Duration {
        self.connection.rtt()
    }

    /// For how long this client has saturated the link with bytes that the broker has received.
    pub(crate) fn busy_time(&self) -> Duration {
        total_busy_time(&self.connection)
    }

    /// What QUIC has measured on this connection.
    pub(crate) fn stats(&self) -> LinkStats {
        let path = self.connection.stats().path;
        LinkStats {
            broker: self.broker,
            rtt_min: path.min_rtt,
            packets_sent: path.sent_packets,
            packets_lost: path.lost_packets,
            tunnelled: self.tunnel.get().is_some(),
        }
    }

    /// The address of the broker, and the largest datagram that is known to arrive, in bytes.
    pub(crate) fn path(&self) -> (std::net::SocketAddr, u16) {
        let connection = &self.connection;
        (
            connection.remote_address(),
            connection.stats().path.current_mtu,
        )
    }

    /// How many probes path MTU discovery has sent.
    pub(crate) fn mtu_probes(&self) -> u64 {
        self.connection.stats().path.sent_plpmtud_probes
    }

    /// Opens a stream and waits until the broker accepts it.
    pub(crate) async fn open(
        &self,
        slot: OwnedSemaphorePermit,
        open: &StreamOpen,
        priority: i32,
    ) -> Result<Stream, Rejected> {
        let (sender, receiver) = self.open_raw(open, priority).await?;
        match self.answer(slot, sender, receiver).await? {
            StreamAnswer::Accepted(stream) => Ok(*stream),
            StreamAnswer::Refused(rejected) => Err(rejected),
        }
    }

    /// Waits for the broker's answer to a stream from [`Self::open_raw`].
    pub(crate) async fn answer(
        &self,
        slot: OwnedSemaphorePermit,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<StreamAnswer> {
        let Some(frame) = receiver.next().await? else {
            let message = format!("{} ended a new stream without an answer", self.address);
            return Err(Error::new(ErrorCode::LEADER_UNKNOWN, message));
        };

        match frame.header.kind {
            Kind::STREAM_ACCEPT => Ok(StreamAnswer::Accepted(Box::new(Stream {
                accept: frame.decode()?,
                sender,
                receiver,
                broker: self.broker,
                name: Arc::clone(&self.name),
                rtt: self.connection.rtt(),
                rtt_min: self.connection.min_rtt(),
                _slot: slot,
            }))),
            Kind::STREAM_REJECT => {
                sender.finish();
                Ok(StreamAnswer::Refused(self.rejection(&frame)))
            }
            kind => {
                receiver.stop();
                let message = format!("unexpected frame {kind:?} in answer to a new stream");
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message).at(&self.address))
            }
        }
    }

    /// The error in a broker's refusal of a stream.
    pub(crate) fn rejection(&self, frame: &Frame) -> Rejected {
        rejected(frame, &self.address)
    }

    /// Opens a stream without waiting for the broker's answer.
    pub(crate) async fn open_raw(
        &self,
        open: &StreamOpen,
        priority: i32,
    ) -> Result<(FrameSender, FrameReceiver)> {
        let (send, receive) = self
            .connection
            .open_bi()
            .await
            .map_err(|reason| self.remote.end_error(&reason))?;
        let activity = Some(Arc::clone(&self.activity));
        let mut sender = FrameSender::new(
            self.connection.clone(),
            send,
            Arc::clone(&self.remote),
            activity,
        );
        let receiver = FrameReceiver::new(
            receive,
            Arc::clone(&self.remote),
            RECEIVED,
            self.congested.clone(),
        );
        sender.set_priority(priority);
        sender.send(open).await?;
        Ok((sender, receiver))
    }

    /// Notes that the connection goes through this tunnel.
    pub(super) fn set_tunnel(&self, tunnel: Arc<TunnelSocket>) {
        self.tunnel.get_or_init(|| tunnel).set_established();
    }

    /// The error that has ended the connection, or its cause if that lies in the tunnel.
    pub(super) fn explain(&self, error: Error) -> Error {
        match self.tunnel.get() {
            Some(tunnel) => tunnel.explain(error),
            None => error,
        }
    }

    /// Why the connection ended or is ending.
    pub(crate) fn end_error(&self) -> Error {
        match self.connection.close_reason() {
            Some(reason) => self.remote.end_error(&reason),
            None => Error::new(ErrorCode::CONNECT, "the connection is ending").at(&self.address),
        }
    }

    /// Waits for the end of the connection. Returns why it ended.
    pub(super) async fn closed(&self) -> Error {
        let reason = self.connection.closed().await;
        self.remote.end_error(&reason)
    }

    /// Closes the connection. The result says whether the close frame has left.
    pub(crate) fn close_watched(&self, why: &str) -> impl Fn() -> bool + use<> {
        let connection = self.connection.clone();
        let was_closed = connection.close_reason().is_some();
        let before = connection.stats().udp_tx.datagrams;

        self.close(why);
        move || was_closed || connection.stats().udp_tx.datagrams > before
    }

    /// Closes a connection that has failed. Its streams report the cause, unless a caller would
    /// then not try another connection.
    pub(super) fn fail(&self, cause: &Error) {
        if cause.code() == ErrorCode::CONNECT {
            self.remote.failure.get_or_init(|| cause.clone());
        }
        self.close("control stream ended");
    }

    /// Closes the connection and all its streams.
    pub(crate) fn close(&self, why: &str) {
        self.ended.cancel();

        // Closing it again would replace the broker's reason before the other streams have seen it.
        if self.connection.close_reason().is_none() {
            self.connection.close(VarInt::from_u32(0), why.as_bytes());
        }
    }
}

fn rejected(frame: &Frame, address: &str) -> Rejected {
    let reject: StreamReject = match frame.decode() {
        Ok(reject) => reject,
        Err(error) => return error.at(address).into(),
    };
    let detail = reject.detail.as_str();
    let detail = if detail.is_empty() {
        reject.code.name()
    } else {
        detail
    };
    Rejected {
        error: Error::new(reject.code, detail)
            .with_retry_after_ms(reject.retry_after_ms)
            .with_range(reject.range),
        leader: reject.leader,
    }
}

/// The largest batch in a log.
pub(super) const BATCH_BYTES_MAX: u32 = 8 << 20;

/// What a broker may send. Its own limit is for what it accepts: the log may have larger batches
/// from the time before a limit was lowered.
pub(super) const RECEIVED: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    established: true,
};

fn established(ack: &HelloAck) -> Limits {
    Limits {
        batch_bytes_max: ack.max_frame,
        established: true,
    }
}
