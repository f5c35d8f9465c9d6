//! The control stream: requests and their replies, pings, updates of the topology, and GoAway.
//!
//! Requests run concurrently, each in its own task. Replies go through a bounded queue in the order
//! in which they are ready, and carry the correlation number of their request.

pub(super) mod admin;
mod topology_updates;

use std::sync::Arc;

use quorate_protocol::{
    Body, ErrorCode, GoAway, Kind, Message, MetadataRequest, Op, Ping, Pong, Request, TaggedReply,
};
use tokio::sync::{mpsc, watch};

use crate::metadata::{Topic, Topology};
use crate::session::connection::{Session, SessionEnd};
use crate::session::control::topology_updates::Interest;
use crate::session::requests;
use crate::session::service::leader_changes::LeaderChanges;
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::transport::ReceivedFrame;

/// Maximum concurrent requests of one connection.
const REQUESTS_MAX: usize = 64;

/// The control stream of one connection.
pub(super) struct Control {
    session: Arc<Session>,
    stream: Stream,
    /// Requests whose reply has not been sent.
    running: usize,
    /// Boxed, because a channel allocates 32 slots at once.
    replies: mpsc::Receiver<Box<TaggedReply>>,
    reply: mpsc::Sender<Box<TaggedReply>>,
    go_away: watch::Receiver<Option<GoAway>>,
    topology: watch::Receiver<Arc<Topology>>,
    leaders: watch::Receiver<Arc<LeaderChanges>>,
    /// The number of the last leader change that was sent to the client.
    leaders_seen: u64,
    interest: Interest,
    /// The topology that the client was last sent; `None` until it asks for one.
    seen: Option<Arc<Topology>>,
}

/// What the control stream handles next.
enum ControlEvent {
    Frame(Option<ReceivedFrame>),
    Reply(Box<TaggedReply>),
    Topology,
    Leaders,
    GoAway(GoAway),
    Over,
}

impl Control {
    /// `stream` is the one that carried the Hello.
    pub(super) fn new(session: Arc<Session>, stream: Stream) -> Self {
        let (reply, replies) = mpsc::channel(REQUESTS_MAX);
        let go_away = session.go_away();
        let topology = session.service().metadata().watch();
        let leaders = session.service().leader_changes();
        Self {
            session,
            stream,
            running: 0,
            replies,
            reply,
            go_away,
            topology,
            leaders,
            leaders_seen: 0,
            interest: Interest::none(),
            seen: None,
        }
    }

    /// Serves the stream until it ends. Returns why the connection has to end with it.
    pub(super) async fn run(mut self: Box<Self>) -> SessionEnd {
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(Some(end)) => return end,
                Err(StreamError::Fault { code, detail }) => {
                    return SessionEnd::ProtocolError { code, detail };
                }
                Err(StreamError::Gone | StreamError::Reject(_)) => {
                    return self.session.disconnect_reason().await;
                }
            }
        }
    }

    /// Handles one event. Returns why the connection ends, if it does.
    async fn step(&mut self) -> Result<Option<SessionEnd>, StreamError> {
        let subscribed = self.seen.is_some();
        let event = tokio::select! {
            biased;
            Some(go_away) = next_go_away(&mut self.go_away) => ControlEvent::GoAway(go_away),
            frame = self.stream.receiver.next() => ControlEvent::Frame(frame?),
            Some(reply) = self.replies.recv() => ControlEvent::Reply(reply),
            Ok(()) = self.topology.changed(), if subscribed => ControlEvent::Topology,
            Ok(()) = self.leaders.changed(), if subscribed => ControlEvent::Leaders,
            () = self.session.over() => ControlEvent::Over,
        };
        match event {
            ControlEvent::Frame(Some(frame)) => self.handle_frame(&frame).await?,
            ControlEvent::Frame(None) => return Ok(Some(SessionEnd::ClosedByClient)),
            ControlEvent::Reply(reply) => {
                self.running -= 1;
                self.stream.sender.send(reply.encode()).await?;
            }
            ControlEvent::Topology => self.send_topology().await?,
            ControlEvent::Leaders => self.send_leaders().await?,
            ControlEvent::GoAway(go_away) => self.stream.send(&go_away).await?,
            ControlEvent::Over => {
                self.stream.finish().await?;
                return Ok(Some(SessionEnd::Expired(self.session.expiry_reason())));
            }
        }
        Ok(None)
    }

    async fn handle_frame(&mut self, frame: &ReceivedFrame) -> Result<(), StreamError> {
        match frame.header.kind {
            Kind::REQUEST => {
                let request = Request::decode_frame(&frame.header, &frame.body)?;
                self.handle_request(request).await
            }
            Kind::PING => {
                let ping = Ping::decode_frame(&frame.header, &frame.body)?;
                self.session.handle_ping();
                self.stream.send(&Pong { nonce: ping.nonce }).await
            }
            kind => Err(StreamError::unexpected(kind, "CONTROL")),
        }
    }

    async fn handle_request(&mut self, request: Request) -> Result<(), StreamError> {
        if self.running == REQUESTS_MAX {
            let detail = format!("{REQUESTS_MAX} requests of this connection are already running");
            let refusal = Refusal::new(ErrorCode::OVERLOADED, detail).retry_after_ms(100);
            return self
                .stream
                .send(&requests::reply(request.correlation, Err(refusal)))
                .await;
        }
        if request.op == Op::METADATA {
            self.note_interest(&request);
        }
        self.running += 1;
        let session = Arc::clone(&self.session);
        let reply = self.reply.clone();
        self.session.spawn(async move {
            let answer = requests::answer(&session, &request).await;
            // The queue holds a reply for each running request, so this fails only after a
            // disconnect.
            drop(reply.send(Box::new(answer)).await);
        });
        Ok(())
    }

    /// Subscribes the client to changes of the topics in a metadata request.
    fn note_interest(&mut self, request: &Request) {
        let Ok(wanted) = MetadataRequest::from_bytes(request.body.as_bytes()) else {
            return;
        };
        self.interest.add(&wanted);
        if self.seen.is_none() {
            self.leaders_seen = self.leaders.borrow_and_update().number();
        }
        // The reply is made from this snapshot or a later one, so the client misses no change.
        let topology = &mut self.topology;
        self.seen
            .get_or_insert_with(|| Arc::clone(&topology.borrow_and_update()));
    }

    async fn send_topology(&mut self) -> Result<(), StreamError> {
        let now = Arc::clone(&self.topology.borrow_and_update());
        let Some(seen) = self.seen.replace(Arc::clone(&now)) else {
            return Ok(());
        };
        let leaders = self.session.service().metadata().leaders();
        let may_see = |at: &Topology, topic: &Topic| self.session.may_see(at, topic);
        for update in topology_updates::updates(&self.interest, leaders, (&seen, &now), may_see) {
            self.stream.send(&update).await?;
        }
        Ok(())
    }

    async fn send_leaders(&mut self) -> Result<(), StreamError> {
        let changes = Arc::clone(&self.leaders.borrow_and_update());
        let before = std::mem::replace(&mut self.leaders_seen, changes.number());
        let Some(seen) = self.seen.as_ref() else {
            return Ok(());
        };
        let leaders = self.session.service().metadata().leaders();
        let changed = changes.since(before);
        let may_see = |topic: &Topic| self.session.may_see(seen, topic);
        for update in
            topology_updates::leader_updates(&self.interest, leaders, seen, changed, may_see)
        {
            self.stream.send(&update).await?;
        }
        Ok(())
    }
}

/// Waits for a GoAway to send to the client. Cancel-safe.
async fn next_go_away(go_away: &mut watch::Receiver<Option<GoAway>>) -> Option<GoAway> {
    go_away.changed().await.ok()?;
    go_away.borrow_and_update().clone()
}
