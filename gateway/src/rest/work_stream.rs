//! Records of a work queue as server-sent events. Each stream is a separate member of the consumer
//! group, and leaves the group when it ends.

use std::future::poll_fn;
use std::pin::pin;
use std::task::ready;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use bytes::Bytes;
use quorate::{BatchWait, Error, Group};
use quorate_json::InheritedView;
use quorate_protocol::{HoldMode, MemberWorker, RemoteWorker};
use serde::Deserialize;
use tokio::sync::mpsc;

use crate::app::App;
use crate::clients::queue_members::{TakenRecord, may_store_later, next_or_gap};
use crate::host::Caller;
use crate::live::reply_writer::TopicGap;
use crate::memory::{CONSUMER_BYTES, OutputGate};
use crate::problem::Problem;
use crate::request::parameters::{GroupPath, QueryParameters};
use crate::request::worker::CallerAddress;
use crate::response::sse;
use crate::response::sse::SseChunks;
use crate::rest::work::{Take, TakenView};

/// How often an idle stream sends a comment as a heartbeat.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// The query of an event stream of a work queue. A query string has no lists, so commas separate
/// the topics.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct StreamParameters {
    /// Names and patterns, separated by commas.
    #[cfg_attr(test, schemars(required))]
    topics: Option<String>,
    /// The maximum number of unsettled records.
    #[cfg_attr(test, schemars(extend("default" = super::work::RECORDS_DEFAULT), range(min = 1, max = super::work::RECORDS_MAX)))]
    max: Option<usize>,
    /// The lease time: a record that is not settled within it is redelivered.
    #[cfg_attr(test, schemars(extend("default" = super::work::HOLD_DEFAULT_MS), range(min = super::work::HOLD_MIN_MS, max = super::work::HOLD_MAX_MS)))]
    hold_ms: Option<u64>,
    /// `key` keeps the records of each key in order. Default: the order of the group; `none` for a
    /// new one.
    #[cfg_attr(test, schemars(extend("enum" = ["none", "key"])))]
    order: Option<String>,
    /// The name of the worker in the list of jobs, at most 128 bytes.
    name: Option<String>,
}

impl From<StreamParameters> for Take {
    fn from(params: StreamParameters) -> Self {
        let topics = params.topics.unwrap_or_default();
        let topics = topics.split(',').filter(|topic| !topic.is_empty());
        Self {
            topics: topics.map(str::to_owned).collect(),
            max: params.max,
            wait_ms: None,
            hold_ms: params.hold_ms,
            order: params.order,
            name: params.name,
        }
    }
}

/// Takes records of a work queue as server-sent events, with `Accept: text/event-stream`.
///
/// * status 200: One event for each record, until the connection ends. Its unsettled records are
///   then redelivered, unless the gateway has ended: then their receipts stay valid for hold_ms.
/// * content `text/event-stream`: Unnamed events hold a TakenRecord each. Other events are named
///   inherited, gap or failed. The last event of a failed stream holds a Problem; it is sent as
///   failed and again as error.
pub(super) async fn stream(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    address: CallerAddress,
    headers: HeaderMap,
    QueryParameters(params): QueryParameters<StreamParameters>,
) -> Result<Response, Problem> {
    if sse::accepted_before_events(&headers).is_none() {
        let detail = format!(
            "GET sends records as server-sent events: add the header `{}: text/event-stream`, or take records with POST",
            header::ACCEPT
        );
        return Err(Problem::invalid(detail));
    }

    let worker = address.worker(params.name.as_deref())?;
    let (member, max) = Take::from(params).check(&app, &caller, group)?;
    let memory = app.memory_for(&caller);
    let counted = (
        app.queue_members().count_stream()?,
        memory.admit(CONSUMER_BYTES)?,
    );
    let gate = OutputGate::new(memory);

    let only_worker = MemberWorker {
        worker: worker.clone(),
        resumes: false,
    };
    let mut joined = app
        .queue_members()
        .join(&member, max, Some(only_worker))
        .await?;

    let (sender, receiver) = mpsc::channel(1);
    let watching = app.clone();
    let stop = app.stop().clone();
    app.tasks().start_transient("stream of jobs", async move {
        let _counted = counted;
        let withdrawn = tokio::select! {
            // A disconnect cannot be distinguished from a crash of the caller, so it counts as one.
            () = send_all(&mut joined, max, member.hold, &worker, sender.clone(), gate) => {
                return joined.abort();
            }
            () = stop.cancelled() => return,
            withdrawn = watching.access_withdrawn(&caller, &member.topics) => withdrawn,
        };
        sse::send_failure(&sender, &withdrawn).await;
    });
    Ok(sse::event_stream(SseChunks(receiver)))
}

async fn send_all(
    group: &mut Group,
    max: usize,
    hold: Duration,
    worker: &RemoteWorker,
    sender: mpsc::Sender<Bytes>,
    mut gate: OutputGate,
) {
    let inherited: Vec<_> = group.inherited().iter().map(InheritedView::from).collect();
    if !inherited.is_empty() {
        let mut out = Vec::new();
        sse::write_sse_event(&mut out, Some("inherited"), &inherited);
        if sender.send(Bytes::from(out)).await.is_err() {
            return;
        }
    }
    // Takes nothing before the caller has received the previous chunk.
    while let Ok(slot) = sender.reserve().await {
        let taking = poll_fn(|cx| {
            ready!(gate.poll_room(cx));
            pin!(next_or_gap(group, max, BatchWait::ForRecords)).poll(cx)
        });
        let next = tokio::select! {
            next = taking => next,
            () = tokio::time::sleep(PING_INTERVAL) => {
                slot.send(Bytes::from_static(b": ping\n\n"));
                continue;
            }
            () = sender.closed() => return,
        };
        let mut out = Vec::new();
        let ended = match next {
            Some(Ok(records)) => match group
                .store_leases(records, HoldMode::KEEP, hold, worker)
                .await
            {
                Ok(leased) => {
                    for taken in leased.into_iter().map(TakenRecord::from) {
                        sse::write_sse_event(&mut out, None, &TakenView::from(&taken));
                    }
                    false
                }
                // The records have gone back, and come again once their partition has a leader.
                Err(error) if may_store_later(&error) => continue,
                Err(error) => write_error(&mut out, error),
            },
            Some(Err(error)) => write_error(&mut out, error),
            None => true,
        };
        slot.send(gate.counted(out));
        if ended {
            return;
        }
    }
}

/// Returns whether the stream ends with the error.
fn write_error(out: &mut Vec<u8>, error: Error) -> bool {
    let Some(gap) = error.gap() else {
        sse::write_failure(out, &Problem::from(error));
        return true;
    };
    sse::write_sse_event(out, Some("gap"), &TopicGap::from(gap));
    false
}
