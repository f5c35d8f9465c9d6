//! Serves the streams of a connection that a peer dialled: requests, lanes, snapshots.
//!
//! A fault on the control stream or a lane ends that connection and no other.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::wake_gate::until_cancelled;
use quorate_protocol::{
    Blob, Body, BrokerId, ErrorCode, Kind, LaneOpen, Message, Op, PeerClock, PeerClockReply, Ping,
    Pong, Reply, Request, Text,
};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::metrics::Task;
use crate::peers::fault::Fault;
use crate::peers::hub::Hub;
use crate::peers::interface::{Channel, PeerError};
use crate::peers::lanes;
use crate::peers::peer::Peer;
use crate::transport::{FrameReceiver, FrameSender, PeerConnection, ReceivedFrame, SendError};

/// Requests of one peer that are served at the same time.
const REQUESTS_MAX: usize = 64;
/// Responses of one connection that may be queued; further ones are dropped.
const REPLIES_MAX: usize = 2 * REQUESTS_MAX;
/// Time for a request without a deadline.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(5);
/// The longest time for any request.
const DEADLINE_MAX: Duration = Duration::from_secs(60);

/// The state that the streams of one connection share.
pub(crate) struct Streams {
    pub(crate) hub: Arc<Hub>,
    pub(crate) peer: Arc<Peer>,
    /// Ends all streams.
    pub(crate) token: CancellationToken,
}

impl Streams {
    /// Serves the control stream and each lane that the peer opens, until one of them fails.
    pub(crate) async fn run(
        self,
        connection: &PeerConnection,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), Fault> {
        let (faults, mut fault) = mpsc::channel(1);
        let (replies, outgoing) = mpsc::channel(REPLIES_MAX);
        let streams = Arc::new(self);
        streams.start_stream(&faults, async move { Ok(write(sender, outgoing).await?) });
        let control = streams.clone().serve_control(receiver, replies);
        streams.start_stream(&faults, control);
        loop {
            let stream = tokio::select! {
                stream = connection.accept_stream() => stream,
                Some(fault) = fault.recv() => return Err(fault),
                () = streams.token.cancelled() => return Ok(()),
            };
            let (_, receiver) = stream?;
            let one = streams.clone();
            let lane = async move {
                let Self { hub, peer, token } = &*one;
                lanes::receive(hub, peer, token, receiver).await
            };
            streams.start_stream(&faults, lane);
        }
    }

    fn start_stream(
        self: &Arc<Self>,
        faults: &mpsc::Sender<Fault>,
        stream: impl Future<Output = Result<(), Fault>> + Send + 'static,
    ) {
        let token = self.token.clone();
        let faults = faults.clone();
        self.hub
            .start_task(Task::transient("stream from a peer"), async move {
                if let Some(Err(fault)) = until_cancelled(&token, pin!(stream)).await {
                    // The first fault ends the connection, so later ones are dropped.
                    drop(faults.try_send(fault));
                }
            });
    }

    async fn serve_control(
        self: Arc<Self>,
        mut receiver: FrameReceiver,
        replies: mpsc::Sender<Bytes>,
    ) -> Result<(), Fault> {
        let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
        while let Some(frame) = receiver.next().await? {
            if frame.header.kind == Kind::PING {
                let Ping { nonce } = Ping::decode_frame(&frame.header, &frame.body)?;
                // Dropped if too many responses are queued.
                drop(replies.try_send(Pong { nonce }.to_frame()));
                continue;
            }
            self.handle_request(&frame, &permits, &replies)?;
        }
        // A connection is useless without its control stream.
        Err(Fault::Gone)
    }

    fn handle_request(
        &self,
        frame: &ReceivedFrame,
        permits: &Arc<Semaphore>,
        replies: &mpsc::Sender<Bytes>,
    ) -> Result<(), Fault> {
        let request = Request::decode_frame(&frame.header, &frame.body)?;
        let correlation = request.correlation;
        if request.op == Op::PEER_CLOCK {
            let clock = self.clock_reply(request.body.as_bytes())?;
            drop(replies.try_send(reply(correlation, Ok(clock))));
            return Ok(());
        }
        let handler = self.hub.request_handler.read().clone();
        let (Some(handler), Ok(permit)) = (handler, permits.clone().try_acquire_owned()) else {
            let busy = PeerError {
                code: ErrorCode::OVERLOADED,
                detail: format!(
                    "broker {} is starting, or serves too many requests",
                    self.hub.config.me
                ),
                sent: true,
            };
            drop(replies.try_send(reply(correlation, Err(busy))));
            return Ok(());
        };
        let deadline = deadline(request.deadline_ms);
        let answer = handler.answer(self.peer.id, request.op, request.body.into_bytes());
        let token = self.token.clone();
        let replies = replies.clone();
        self.hub
            .start_task(Task::transient("request of a peer"), async move {
                let answering = tokio::time::timeout(deadline, answer);
                let Some(answer) = token.run_until_cancelled(answering).await else {
                    return;
                };
                // After its deadline the caller has stopped waiting, so there is no response.
                if let Ok(answer) = answer {
                    drop(replies.try_send(reply(correlation, answer)));
                }
                drop(permit);
            });
        Ok(())
    }

    fn clock_reply(&self, request: &[u8]) -> Result<Bytes, Fault> {
        PeerClock::from_bytes(request)?;
        let now = self.hub.environment.clock.now_micros();
        let answer = PeerClockReply {
            received_us: now,
            replied_us: now,
        };
        Ok(answer.to_bytes())
    }
}

async fn write(
    mut sender: FrameSender,
    mut outgoing: mpsc::Receiver<Bytes>,
) -> Result<(), SendError> {
    while let Some(frame) = outgoing.recv().await {
        sender.send(frame).await?;
    }
    Ok(())
}

/// Serves each stream of a connection for snapshots in a task of its own.
pub(crate) async fn snapshots(
    hub: &Arc<Hub>,
    peer: &Arc<Peer>,
    connection: &PeerConnection,
    token: &CancellationToken,
) -> Result<(), Fault> {
    loop {
        let stream = tokio::select! {
            stream = connection.accept_stream() => stream,
            () = token.cancelled() => return Ok(()),
        };
        let (sender, receiver) = stream?;
        let serving = serve_snapshot(Arc::clone(hub), peer.id, sender, receiver);
        let token = token.clone();
        hub.start_task(Task::transient("snapshot for a peer"), async move {
            token.run_until_cancelled(serving).await;
        });
    }
}

/// Passes one stream to the snapshot server of its channel. A fault ends only this stream.
async fn serve_snapshot(
    hub: Arc<Hub>,
    from: BrokerId,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) {
    let lane = match receiver.next().await {
        Ok(Some(frame)) => LaneOpen::decode_frame(&frame.header, &frame.body).ok(),
        _ => None,
    };
    let channel = lane.and_then(|LaneOpen { lane }| Channel::of_appends(lane));
    let Some(channel) = channel else {
        sender.reset(ErrorCode::PROTOCOL_VIOLATION);
        return;
    };
    let server = hub.snapshot_server(channel).read().clone();
    match server {
        Some(server) => server.serve(from, sender, receiver).await,
        None => sender.reset(ErrorCode::LEADER_NOT_READY),
    }
}

fn reply(correlation: u64, answer: Result<Bytes, PeerError>) -> Bytes {
    let refused = |code, detail: &str| Reply {
        correlation,
        code,
        detail: Text::clipped(detail),
        retry_after_ms: 0,
        body: Blob::empty(),
    };
    let reply = match answer {
        Err(error) => refused(error.code, &error.detail),
        Ok(body) => match Blob::new(body) {
            Err(error) => refused(ErrorCode::INTERNAL, &error.to_string()),
            Ok(body) => Reply {
                body,
                ..refused(ErrorCode::OK, "")
            },
        },
    };
    reply.to_frame()
}

fn deadline(millis: u32) -> Duration {
    match millis {
        0 => DEADLINE_DEFAULT,
        millis => Duration::from_millis(millis.into()).min(DEADLINE_MAX),
    }
}
