//! Server-sent events: follows a topic in an endless response, which `Last-Event-ID` resumes.
//!
//! A slow reader lags, but loses no records. While it is stalled, it does not count against the
//! limit on history readers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use quorate::{ErrorCode, Start};
use quorate_net::memory::MemoryPermit;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::app::App;
use crate::clock::ClusterTime;
use crate::feeds::event_format::EventFormat;
use crate::feeds::event_id::{EventId, LastEventId};
use crate::feeds::feed::FeedEnd;
use crate::feeds::follower::{EventWriter, FollowStart, Follower, MissingRange};
use crate::feeds::notifier::Notifier;
use crate::feeds::ordered_reader::order_wait;
use crate::feeds::positions::Positions;
use crate::host::Caller;
use crate::live::reply_writer::TopicGap;
use crate::memory::{CONSUMER_BYTES, FOLLOWER_BYTES, OutputGate};
use crate::problem::Problem;
use crate::request::read_range::ReadRange;
use crate::response::sse::{
    LAST_EVENT_ID, STALL_TIMEOUT, SseChunks, event_stream, send_failure, write_failure,
    write_sse_event,
};

/// How many bytes are written at a time, in addition to one event.
const OUTPUT_BYTES_MAX: usize = 32 << 10;
/// How often a stream sends a comment as a heartbeat.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// How long a stream may take to start. Common proxies wait for a response at least 30 s.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Follows a topic as server-sent events.
pub(crate) async fn events(
    app: &App,
    caller: &Caller,
    topic: &str,
    headers: &HeaderMap,
    range: ReadRange,
) -> Result<Response, Problem> {
    app.authorize_feed(caller, topic)?;
    let order = order_wait(range.ordered_within_ms).map_err(Problem::invalid)?;
    let start = follow_start(headers, range)?;
    let memory = app.memory_for(caller);
    let permit = memory.admit(order.map_or(FOLLOWER_BYTES, |_| CONSUMER_BYTES))?;
    let notifier = Arc::new(Notifier::default());
    let from_end = matches!(start, FollowStart::At(Start::Latest, _));
    let starting = Follower::start(
        app.feeds(),
        topic,
        EventFormat::Stream,
        start,
        order.map(|wait| (wait, caller.principal())),
        &notifier,
    );
    let follower = tokio::time::timeout(START_TIMEOUT, starting)
        .await
        .map_err(|_| Problem::of(ErrorCode::TIMEOUT, "the stream did not start within 20 s"))??;
    let writer = SseWriter {
        topic: Arc::from(topic),
        topic_hash: follower.topic_id().hash32(),
    };
    let (sender, receiver) = mpsc::channel(1);
    let time = app.cluster_time();
    let mut first = String::new();
    if from_end {
        // Without data this is no event, but a reader that loses the connection before the first
        // event resumes here.
        first = format!("id: {}\n\n", writer.id(follower.next()));
    }
    first += &time_comment(time);
    // The channel is empty, so sending cannot fail.
    let _ = sender.try_send(Bytes::from(first));
    let last = sender.clone();
    let task = EventStreamTask {
        gate: OutputGate::new(memory),
        _permit: permit,
        time,
        writer,
        follower,
        notifier,
        sender,
    };
    let stop = app.stop().clone();
    let watching = app.clone();
    let caller = caller.clone();
    let topics = [topic.to_owned()];
    app.tasks().start_transient("event stream", async move {
        let withdrawn = tokio::select! {
            () = task.run() => return,
            () = stop.cancelled() => return,
            withdrawn = watching.access_withdrawn(&caller, &topics) => withdrawn,
        };
        send_failure(&last, &withdrawn).await;
    });
    Ok(event_stream(SseChunks(receiver)))
}

pub(super) fn follow_start(headers: &HeaderMap, range: ReadRange) -> Result<FollowStart, Problem> {
    if range.until.is_some() || range.limit.is_some() || range.cursor.is_some() {
        let detail = "event streams do not end: `until`, `limit` and `cursor` are for pages only";
        return Err(Problem::invalid(detail));
    }
    // A browser repeats the address, which may name an older event than the header.
    let header = headers.get(LAST_EVENT_ID);
    let header = header.map(|last| String::from_utf8_lossy(last.as_bytes()));
    let last = header.as_deref().or(range.last_event_id.as_deref());
    if let Some(last) = last.filter(|last| !last.is_empty()) {
        let last = LastEventId::parse_for(last, range.partition.as_slice());
        return last.map(FollowStart::Resume).map_err(Problem::invalid);
    }
    let start = match (range.from, range.last_n) {
        (Some(_), Some(_)) => {
            return Err(Problem::invalid(
                "`from` and `last_n` each say where to start: give one",
            ));
        }
        (Some(from), None) => from.parse().map_err(Problem::invalid)?,
        (None, None | Some(0)) => Start::Latest,
        (None, Some(count)) => Start::Last(count),
    };
    Ok(FollowStart::At(
        start,
        range.partition.into_iter().collect(),
    ))
}

/// Writes the body of a response in chunks.
struct EventStreamTask {
    gate: OutputGate,
    _permit: MemoryPermit,
    time: ClusterTime,
    writer: SseWriter,
    follower: Follower,
    notifier: Arc<Notifier>,
    sender: mpsc::Sender<Bytes>,
}

impl EventStreamTask {
    async fn run(mut self) {
        let mut heartbeat = pin!(sleep(PING_INTERVAL));
        loop {
            // Writes nothing before the reader has taken the previous chunk.
            let slot = loop {
                match tokio::time::timeout(STALL_TIMEOUT, self.sender.reserve()).await {
                    Ok(Ok(slot)) => break slot,
                    Ok(Err(_gone)) => return,
                    Err(_) => self.follower.pause(),
                }
            };
            let gate = &mut self.gate;
            let follower = &mut self.follower;
            let writer = &self.writer;
            let notifier = &self.notifier;
            let writing = poll_fn(|cx| {
                if gate.poll_room(cx).is_pending() {
                    follower.pause();
                    return Poll::Pending;
                }
                poll_chunk(cx, follower, writer, notifier)
            });
            let (chunk, ended) = tokio::select! {
                biased;
                () = &mut heartbeat => {
                    heartbeat.set(sleep(PING_INTERVAL));
                    (time_comment(self.time).into_bytes(), false)
                }
                chunk = writing => chunk,
                () = self.sender.closed() => return,
            };
            slot.send(self.gate.counted(chunk));
            if ended {
                return;
            }
        }
    }
}

/// The cluster's time in milliseconds, by which a reader can leave out the records that have
/// expired in its buffers.
fn time_comment(time: ClusterTime) -> String {
    format!(": {}\n\n", time.since_epoch().as_millis())
}

/// The next chunk, and whether it is the last one.
fn poll_chunk(
    cx: &mut Context<'_>,
    follower: &mut Follower,
    writer: &SseWriter,
    notifier: &Notifier,
) -> Poll<(Vec<u8>, bool)> {
    // Registers the waker; whether a notification was pending does not matter here.
    let _ = notifier.poll_notified(cx);
    let mut out = Vec::new();
    let ended = follower.poll_write(cx, writer, &mut out, OUTPUT_BYTES_MAX);
    let ended = match ended {
        Poll::Ready(end) => {
            if let FeedEnd::Failed(error) = end {
                write_failure(&mut out, &Problem::from(error));
            }
            true
        }
        Poll::Pending if out.is_empty() => return Poll::Pending,
        Poll::Pending => false,
    };
    Poll::Ready((out, ended))
}

/// Writes a topic's events in the format of `text/event-stream`.
struct SseWriter {
    topic: Arc<str>,
    topic_hash: u32,
}

impl SseWriter {
    const fn id<'a>(&self, next: &'a Positions) -> EventId<'a> {
        let topic_hash = self.topic_hash;
        EventId { topic_hash, next }
    }
}

#[derive(Serialize)]
struct CaughtUpEvent<'a> {
    topic: &'a str,
}

impl EventWriter for SseWriter {
    fn write_event(&self, out: &mut Vec<u8>, event: &[u8], next: &Positions) {
        out.extend_from_slice(format!("id: {}\ndata: ", self.id(next)).as_bytes());
        out.extend_from_slice(event);
        out.extend_from_slice(b"\n\n");
    }

    fn write_gap(&self, out: &mut Vec<u8>, missing: MissingRange, next: &Positions) {
        let gap = TopicGap::new(&self.topic, missing);
        write_event_at(out, "gap", &self.id(next), &gap);
    }

    fn write_caught_up(&self, out: &mut Vec<u8>, next: &Positions) {
        write_event_at(
            out,
            "caught_up",
            &self.id(next),
            &CaughtUpEvent { topic: &self.topic },
        );
    }
}

/// Writes an event after which a reader can resume.
fn write_event_at(out: &mut Vec<u8>, event: &str, id: &EventId<'_>, data: &impl Serialize) {
    out.extend_from_slice(format!("event: {event}\nid: {id}\n").as_bytes());
    write_sse_event(out, None, data);
}
