//! One WebSocket connection: reads requests, writes replies and events.
//!
//! Memory is bounded: one request is started at a time, and nothing is read or written while the
//! client accepts no data.

use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate::QuotaLimit;
use quorate_net::memory::{MemoryPermit, Purpose};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Sleep, sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::app::App;
use crate::feeds::notifier::Notifier;
use crate::host::{AccessChange, Caller};
use crate::live::close_reason::CloseReason;
use crate::live::frame::Opcode;
use crate::live::large_message::LargeMessage;
use crate::live::message_assembler::ClientMessage;
use crate::live::pending_requests::{MessageMemory, PendingRequests};
use crate::live::reply_writer::ReplyWriter;
use crate::live::request::{Request, RequestId};
use crate::live::socket_stream::{SocketInput, SocketStream};
use crate::live::socket_timer::{SocketTimer, TimerEvent};
use crate::live::subscribers::Subscribers;
use crate::live::{close_reason, frame, request};
use crate::memory::OutputGate;
use crate::problem::Problem;
use crate::request::worker::CallerAddress;
use crate::routes::quota::StreamPace;

/// How many bytes may wait for the client, in addition to one event.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// How long a shutdown waits for the answers of a worker that has records ahead.
const LAST_ANSWERS_WAIT: Duration = Duration::from_millis(500);

/// A WebSocket, its subscriptions and its pending requests.
#[derive(Debug)]
pub(super) struct Session<S> {
    app: App,
    caller: Caller,
    replies: ReplyWriter,
    socket: SocketStream<S>,
    notifier: Arc<Notifier>,
    subscribers: Subscribers,
    requests: PendingRequests,
    timer: SocketTimer,
    /// A request that was read and not started. A publish waits here until the quota admits it.
    held: Option<(RequestId, Result<Request, String>, MessageMemory)>,
    published: StreamPace,
    /// No event is written until the quota has admitted the earlier ones.
    delivered: StreamPace,
    access_changed: AccessChange,
    /// Cancelled when the gateway shuts down.
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Runs from then on, if the client may owe answers.
    last_answers: Option<Pin<Box<Sleep>>>,
    large: LargeMessage,
    gate: OutputGate,
    /// Counts the output that the client has not accepted.
    unsent: MemoryPermit,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    pub(super) fn new(app: App, caller: Caller, address: CallerAddress, stream: S) -> Self {
        let replies = ReplyWriter(app.cluster_time());
        let mut delivered = StreamPace::new(&app, &caller, QuotaLimit::Deliver);
        // The first events wait for those of the caller's earlier connections.
        delivered.add(1);
        Self {
            socket: SocketStream::new(stream, app.limits().body_bytes_max),
            notifier: Arc::default(),
            subscribers: Subscribers::new(app.limits(), replies, app.account().clone()),
            requests: PendingRequests::new(address),
            timer: SocketTimer::new(app.clock()),
            published: StreamPace::new(&app, &caller, QuotaLimit::Publish),
            delivered,
            held: None,
            access_changed: app.access_changed(&caller),
            stop: Box::pin(app.stop().clone().cancelled_owned()),
            last_answers: None,
            large: LargeMessage::None,
            gate: OutputGate::new(app.memory_for(&caller)),
            unsent: app.memory_for(&caller).charge_output(0),
            replies,
            caller,
            app,
        }
    }

    /// Serves the client until one side closes the connection.
    pub(super) async fn run(mut self) {
        let ended = std::future::poll_fn(|cx| self.poll(cx)).await;
        match ended {
            SessionEnd::Disconnected => self.subscribers.groups.abort(),
            SessionEnd::ByClient(_) => self.subscribers.groups.leave_all(),
            SessionEnd::ByGateway(_) => {}
        }
        self.subscribers.clear();
        // Closing can take a minute, for which only the output keeps its memory.
        self.requests.clear();
        self.large = LargeMessage::None;
        self.held = None;
        let unpaid = self.delivered.cancel();
        self.app
            .host()
            .charge_quota(&self.caller, QuotaLimit::Deliver, unpaid);
        let (CloseReason { code, text }, wait) = match ended {
            SessionEnd::Disconnected => return,
            SessionEnd::ByGateway(reason) => (reason, true),
            SessionEnd::ByClient(reason) => (reason, false),
        };
        self.socket.close(code, &text);
        if let Err(error) = self.socket.end(wait).await {
            tracing::debug!(caller = %self.caller, %error, "WebSocket ended with an error");
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<SessionEnd> {
        loop {
            // Registers the waker; the code below finds out what is new.
            let _ = self.notifier.poll_notified(cx);
            let out = &mut self.socket.out;
            let subscribers = &mut self.subscribers;
            if let Some(renewed) = self.requests.poll(cx, subscribers, self.replies, out) {
                self.caller = renewed.on_connection_of(&self.caller);
                // Repeats the check below, and takes the new time of expiry.
                self.access_changed = AccessChange::new(async {});
            }
            let has_room = self.gate.poll_room(cx).is_ready();
            if self.delivered.poll_turn(cx).is_ready() && has_room {
                let before = out.len();
                self.subscribers.poll_write(cx, out, OUTPUT_BYTES_MAX);
                self.delivered.add(out.len() - before);
                // Counts them, and sets the timer if they have used up the quota.
                let _ = self.delivered.poll_turn(cx);
            }
            self.subscribers.groups.poll_leases(cx, out);
            let full = out.len() >= OUTPUT_BYTES_MAX;
            self.unsent.resize(out.capacity() as u64);
            let sent = match self.socket.poll_send(cx) {
                Poll::Ready(Err(_)) => return Poll::Ready(SessionEnd::Disconnected),
                Poll::Ready(Ok(())) => true,
                Poll::Pending => false,
            };
            self.count_output(has_room);
            if self.poll_shutdown(cx).is_ready() {
                return Poll::Ready(SessionEnd::by_gateway(
                    close_reason::GOING_AWAY,
                    "this broker is shutting down",
                ));
            }
            while Pin::new(&mut self.access_changed).poll(cx).is_ready() {
                // Created before the check, so that no change is missed.
                self.access_changed = self.app.access_changed(&self.caller);
                if let Err(problem) = self.check_access() {
                    let end = SessionEnd::by_gateway(close_reason::POLICY, problem.detail());
                    return Poll::Ready(end);
                }
                if let Err(problem) = self.app.check_staying(self.subscribers.topics()) {
                    let code = close_reason::TRY_AGAIN_LATER;
                    return Poll::Ready(SessionEnd::by_gateway(code, problem.detail()));
                }
            }
            let received = match self.poll_requests(cx) {
                Poll::Ready(ControlFlow::Break(end)) => return Poll::Ready(end),
                received => received.is_ready(),
            };
            let timer_fired = match self.poll_timer(cx, sent) {
                Poll::Ready(ControlFlow::Break(end)) => return Poll::Ready(end),
                timer_fired => timer_fired.is_ready(),
            };

            if full && sent {
                // Other connections get a turn before the next part of a backlog.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if !received && !timer_fired {
                return Poll::Pending;
            }
        }
    }

    /// Ready when the gateway shuts down and the connection may end. Records without a lease run
    /// again unless their answers arrive here, and a fast worker has many of those on their way.
    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(deadline) = &mut self.last_answers {
            let is_answered = !self.subscribers.groups.has_unleased_records()
                && self.requests.unconfirmed_answers() == 0;
            if is_answered {
                return Poll::Ready(());
            }
            return deadline.as_mut().poll(cx);
        }

        ready!(self.stop.as_mut().poll(cx));
        self.subscribers.notify_shutdown(&mut self.socket.out);
        if !self.subscribers.groups.sends_unleased_ahead() {
            return Poll::Ready(());
        }

        self.subscribers.groups.stop_all();
        self.last_answers = Some(Box::pin(sleep(LAST_ANSWERS_WAIT)));
        // The next turn sends the notice.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns the memory of output that is sent, and of readers of history that cannot write.
    fn count_output(&mut self, has_room: bool) {
        let account = self.app.account();
        if self.socket.out.is_empty() {
            self.unsent.release();
        }

        if !has_room || (self.delivered.is_delayed() && account.is_awaited(Purpose::HttpPages)) {
            self.subscribers.pause();
        }
    }

    /// Checks whether the caller may still follow its topics.
    fn check_access(&self) -> Result<(), Problem> {
        self.app.check_credentials(&self.caller)?;
        let mut topics = self.subscribers.topics().chain(self.requests.topics());
        topics.try_for_each(|topic| self.app.check_following(&self.caller, topic))
    }

    fn is_open_for_requests(&self) -> bool {
        self.requests.can_start() && self.held.is_none() && self.socket.out.len() < OUTPUT_BYTES_MAX
    }

    /// Receives one request, or a run of answers. The jobs that replace those then share one write.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Poll<ControlFlow<SessionEnd>> {
        let mut received = Poll::Pending;
        loop {
            let answers = self.requests.unconfirmed_answers();
            let Poll::Ready(flow) = self.poll_receive(cx) else {
                return received;
            };
            if flow.is_break() || self.requests.unconfirmed_answers() == answers {
                return Poll::Ready(flow);
            }
            received = Poll::Ready(flow);
        }
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<ControlFlow<SessionEnd>> {
        if self.held.is_some() {
            return self.poll_start(cx).map(ControlFlow::Continue);
        }
        if let Err(problem) = ready!(self.large.poll_reserved(cx)) {
            let end = SessionEnd::by_gateway(close_reason::TRY_AGAIN_LATER, problem.detail());
            return Poll::Ready(ControlFlow::Break(end));
        }
        if !self.is_open_for_requests() {
            return Poll::Pending;
        }
        let received = ready!(self.socket.poll_receive(cx));
        self.timer.received();
        Poll::Ready(match received {
            SocketInput::Message(ClientMessage::Text(text)) => {
                let (id, request) = request::parse(&text);
                if matches!(request, Ok(Request::Publish(_))) {
                    self.published.add(text.len());
                }
                let memory = self
                    .large
                    .finish(text.len())
                    .map_or(MessageMemory::Needed(text.len()), MessageMemory::Taken);
                self.held = Some((id, request, memory));
                return self.poll_start(cx).map(ControlFlow::Continue);
            }
            SocketInput::Large(length_max) => {
                self.large = LargeMessage::begin(self.app.memory_for(&self.caller), length_max);
                ControlFlow::Continue(())
            }
            SocketInput::Message(ClientMessage::Binary) => {
                self.large = LargeMessage::None;
                let problem = Problem::invalid("send JSON in text messages, not in binary ones");
                self.replies
                    .error(&mut self.socket.out, &None, &problem, None);
                ControlFlow::Continue(())
            }
            SocketInput::Message(ClientMessage::Ping(payload)) => {
                frame::begin(&mut self.socket.out, Opcode::Pong, payload.len());
                self.socket.out.extend_from_slice(&payload);
                ControlFlow::Continue(())
            }
            SocketInput::Message(ClientMessage::Pong) => ControlFlow::Continue(()),
            SocketInput::Message(ClientMessage::Close) => {
                ControlFlow::Break(SessionEnd::ByClient(CloseReason::normal()))
            }
            SocketInput::Invalid(reason) => ControlFlow::Break(SessionEnd::ByClient(reason)),
            SocketInput::End => ControlFlow::Break(SessionEnd::Disconnected),
        })
    }

    fn poll_start(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.published.poll_turn(cx));
        if let Some((id, request, memory)) = self.held.take() {
            self.handle_request(id, request, memory);
        }
        Poll::Ready(())
    }

    fn handle_request(
        &mut self,
        id: RequestId,
        request: Result<Request, String>,
        memory: MessageMemory,
    ) {
        let now = self.app.clock().monotonic();
        let counted = self.app.rate_limiter().count(&self.caller, now);
        let started = counted.and_then(|()| {
            let request = request.map_err(Problem::invalid)?;
            let subscribers = &mut self.subscribers;
            let out = &mut self.socket.out;
            let request = (&id, request, memory);
            self.requests.start(
                &self.app,
                &self.caller,
                &self.notifier,
                request,
                subscribers,
                out,
            )
        });
        match started {
            Ok(()) => {}
            Err(denied) if denied.denied_by.is_some() => {
                self.requests.deny(&self.app, id, denied);
            }
            Err(problem) => self
                .replies
                .error(&mut self.socket.out, &id, &problem, None),
        }
    }

    /// `sent`: the client has accepted all data.
    fn poll_timer(&mut self, cx: &mut Context<'_>, sent: bool) -> Poll<ControlFlow<SessionEnd>> {
        let event = match self.timer.poll(cx, !sent) {
            Poll::Ready(event) => event,
            Poll::Pending => return Poll::Pending,
        };
        let out = &mut self.socket.out;
        match event {
            // A subscriber that waits for its quota is not slow.
            TimerEvent::CheckLag if sent && self.delivered.is_delayed() => self.subscribers.pause(),
            TimerEvent::CheckLag => {
                if self.subscribers.check_lag(out, !sent).is_break() {
                    let end = SessionEnd::by_gateway(
                        close_reason::TRY_AGAIN_LATER,
                        "this subscriber is too slow",
                    );
                    return Poll::Ready(ControlFlow::Break(end));
                }
            }
            TimerEvent::Ping => frame::begin(out, Opcode::Ping, 0),
            // While the gateway does not read requests, it cannot see whether the client is alive.
            TimerEvent::Unresponsive if !self.is_open_for_requests() => self.timer.received(),
            TimerEvent::Unresponsive => {
                return Poll::Ready(ControlFlow::Break(SessionEnd::Disconnected));
            }
        }
        Poll::Ready(ControlFlow::Continue(()))
    }
}

/// Why the session ends.
enum SessionEnd {
    /// The connection is lost.
    Disconnected,
    /// The gateway closes the connection. The client receives the reason and may confirm it.
    ByGateway(CloseReason),
    /// The client has closed the connection or has sent an invalid frame; it will send nothing
    /// more.
    ByClient(CloseReason),
}

impl SessionEnd {
    fn by_gateway(code: u16, text: &str) -> Self {
        let text = text.to_owned().into();
        Self::ByGateway(CloseReason { code, text })
    }
}
