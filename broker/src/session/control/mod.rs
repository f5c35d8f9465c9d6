//! The control stream: requests and their replies, pings, updates of the topology, and GoAway.
//!
//! Requests run concurrently, each in its own task. Replies go through a bounded queue in the order
//! in which they are ready, and carry the correlation number of their request.

pub(super) mod admin;
mod topology_updates;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::internal::CONNECTION_REQUESTS_MAX;
use quorate_protocol::{
    Body, ErrorCode, GoAway, HybridTime, Kind, Message, MetadataRequest, Op, Ping, Pong, Request,
    TimeMark, TopicId,
};
use tokio::sync::{mpsc, watch};

use crate::auth::{AccessRules, RuleChange};
use crate::metadata::Watch;
use crate::session::connection::{Session, SessionEnd};
use crate::session::requests;
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::transport::ReceivedFrame;

/// The control stream of one connection.
pub(super) struct Control {
    session: Arc<Session>,
    stream: Stream,
    /// Requests whose reply has not been sent.
    running: usize,
    /// Boxed, because a channel allocates 32 slots at once.
    replies: mpsc::Receiver<Box<Bytes>>,
    reply: mpsc::Sender<Box<Bytes>>,
    go_away: watch::Receiver<Option<GoAway>>,
    /// The topics that the client has asked for.
    interest: Watch,
    policy: watch::Receiver<RuleChange>,
    /// The access rules by which the client knows topics; `None` until it asks for some.
    rules: Option<Arc<AccessRules>>,
}

/// What the control stream handles next.
enum ControlEvent {
    Frame(Option<ReceivedFrame>),
    Reply(Box<Bytes>),
    Topics(BTreeSet<TopicId>),
    Policy,
    GoAway(GoAway),
    Over,
}

impl Control {
    /// `stream` is the one that carried the Hello.
    pub(super) fn new(session: Arc<Session>, mut stream: Stream) -> Self {
        let account = session.service().memory().clone();
        stream.receiver.set_account(account, session.holder());
        let (reply, replies) = mpsc::channel(CONNECTION_REQUESTS_MAX);
        let go_away = session.go_away();
        let metadata = session.service().metadata();
        let interest = metadata.client_watchers().watch(None);
        let policy = metadata.watch_policy();
        Self {
            session,
            stream,
            running: 0,
            replies,
            reply,
            go_away,
            interest,
            policy,
            rules: None,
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
                Err(StreamError::Gone | StreamError::StillSending | StreamError::Reject(_)) => {
                    return self.session.disconnect_reason().await;
                }
            }
        }
    }

    /// Handles one event. Returns why the connection ends, if it does.
    async fn step(&mut self) -> Result<Option<SessionEnd>, StreamError> {
        let subscribed = self.rules.is_some();
        let event = tokio::select! {
            biased;
            Some(go_away) = next_go_away(&mut self.go_away) => ControlEvent::GoAway(go_away),
            frame = self.stream.receiver.next() => ControlEvent::Frame(frame?),
            Some(reply) = self.replies.recv() => ControlEvent::Reply(reply),
            Ok(()) = self.policy.changed(), if subscribed => ControlEvent::Policy,
            topics = self.interest.changed(), if subscribed => ControlEvent::Topics(topics),
            () = self.session.over() => ControlEvent::Over,
        };
        match event {
            ControlEvent::Frame(Some(frame)) => self.handle_frame(&frame).await?,
            ControlEvent::Frame(None) => return Ok(Some(SessionEnd::ClosedByClient)),
            ControlEvent::Reply(reply) => {
                self.running -= 1;
                self.stream.sender.send(*reply).await?;
            }
            ControlEvent::Topics(topics) => self.send_topics(&topics).await?,
            ControlEvent::Policy => {
                let topics = self.follow_rules();
                self.send_topics(&topics).await?;
            }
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
                let time = HybridTime::from_parts(self.session.now_micros(), 0);
                self.stream.send(&TimeMark { time }).await?;
                self.stream.send(&Pong { nonce: ping.nonce }).await
            }
            kind => Err(StreamError::unexpected(kind, "CONTROL")),
        }
    }

    async fn handle_request(&mut self, request: Request) -> Result<(), StreamError> {
        if self.running == CONNECTION_REQUESTS_MAX {
            let detail = format!(
                "{CONNECTION_REQUESTS_MAX} requests of this connection are already running"
            );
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
        self.session.start_task(async move {
            let answer = || requests::answer(&session, &request);
            let answer = session.counted_reply(answer).await;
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
        // The reply is made after this, so the client misses no change.
        topology_updates::add_interest(&mut self.interest, &wanted);
        let metadata = self.session.service().metadata();
        self.rules.get_or_insert_with(|| metadata.access_rules());
    }

    /// Adopts the present access rules. Returns the topics of interest that the earlier ones have
    /// hidden.
    fn follow_rules(&mut self) -> BTreeSet<TopicId> {
        let topology = self.session.service().topology();
        let now = topology.access_rules();
        let earlier = self.rules.replace(Arc::clone(now)).filter(|earlier| {
            let change = self.policy.borrow();
            change.concerns(self.session.identity(), earlier.version, now.version)
        });
        let Some(earlier) = earlier else {
            return BTreeSet::new();
        };
        let was_visible = self.session.visibility(&earlier);
        let topics = topology.topics_matching(self.interest.texts().iter().map(String::as_str));
        let hidden = topics.into_iter().filter(|topic| !was_visible(topic));
        hidden.map(|topic| topic.id).collect()
    }

    /// Sends the present state of these topics, or that they were deleted.
    async fn send_topics(&mut self, topics: &BTreeSet<TopicId>) -> Result<(), StreamError> {
        if topics.is_empty() {
            return Ok(());
        }
        let metadata = self.session.service().metadata();
        let now = metadata.topology();
        let may_see = self.session.visibility(now.access_rules());
        let updates = topology_updates::updates(metadata.leaders(), &now, topics, may_see);
        for update in updates {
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
