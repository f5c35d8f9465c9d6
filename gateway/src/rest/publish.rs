//! Publishes one or more messages, each with its own result.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use bytes::Bytes;
use quorate::{AckLevel, MessageId, Receipt};
use quorate_json::ReceiptView;
use quorate_net::TraceContext;
use quorate_net::memory::Purpose;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::clients::producer_cache::Batching;
use crate::host::Caller;
use crate::problem::{Problem, ProblemDetails};
use crate::request::body::JsonBody;
use crate::request::message::{
    PublishRequest, RequestDefaults, TRACEPARENT, TRACESTATE, check_request_id,
};
use crate::request::parameters::{QueryParameters, TopicPath};
use crate::response::json_response::JsonResponse;
use crate::response::page;

const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Version 00 of a trace context has 55 bytes; later versions may be longer.
const TRACEPARENT_BYTES_MAX: usize = 128;
/// The length that every system should pass on, by the W3C standard.
const TRACESTATE_BYTES_MAX: usize = 512;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct PublishParameters {
    /// The ack level; default: the topic's level.
    #[cfg_attr(test, schemars(extend("enum" = ["quorum", "leader", "none"])))]
    ack: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct PublishResponse<'a> {
    results: Vec<PublishResult<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
enum PublishResult<'a> {
    Receipt(ReceiptView<'a>),
    Failed { error: ProblemDetails<'a> },
}

/// Publishes messages, in order.
///
/// If no message was published, the response is an error, so that no caller mistakes it for a
/// success: the first one with the outcome unknown, or else the first one.
///
/// * request header `Idempotency-Key`: A UUID, bare or in quotes. If the request is repeated with
///   the same key, no message is stored twice.
/// * request header `traceparent`: A W3C trace context. It is added to every message that has none
///   of its own.
/// * request header `tracestate`: Added together with traceparent.
/// * status 200: All messages were published: one receipt per message.
/// * status 207: Only some were published: one receipt or error per message. Never with `atomic`.
pub(super) async fn publish(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(parameters): QueryParameters<PublishParameters>,
    body: JsonBody<PublishRequest>,
) -> Result<(StatusCode, JsonResponse<PublishResponse<'static>>), Problem> {
    let ack = parameters.ack.map(|level| level.parse::<AckLevel>());
    let ack = ack.transpose().map_err(Problem::invalid)?;
    let defaults = RequestDefaults {
        idempotency_key: idempotency_key(body.headers())?,
        traceparent: traceparent(body.headers()),
        tracestate: tracestate(body.headers()),
    };
    let bytes_max = app.limits().body_bytes_max;
    let (publication, mut permit) = body.read_messages(bytes_max).await?;
    app.memory_for(&caller)
        .grow_body(&mut permit, publication.overhead(&defaults))?;
    let batching = if publication.atomic {
        let is_repeated_whole = publication.is_repeated_whole();
        Batching::Atomic { is_repeated_whole }
    } else {
        Batching::Independent
    };
    let messages = publication.messages(&defaults)?;
    let results = app
        .publish(caller, topic, ack, messages, batching, Arc::new(permit))
        .await?;
    let results: Vec<Result<Receipt, Problem>> = results
        .into_iter()
        .map(|result| result.map_err(Problem::from))
        .collect();
    let failures = results.iter().filter(|result| result.is_err()).count();
    if failures > 0 && failures == results.len() {
        // A message that may be stored must not be reported with another one's refusal.
        let problems = results.into_iter().filter_map(Result::err);
        let first = problems.min_by_key(|problem| problem.outcome() != "unknown");
        return Err(first
            .unwrap_or_else(|| Problem::internal("all messages failed, but no error was found")));
    }
    let status = match failures {
        0 => StatusCode::OK,
        _ => StatusCode::MULTI_STATUS,
    };
    let results = results.iter().map(publish_result).collect();
    // Receipts are never refused.
    let permit = app.account().charge(Purpose::HttpPages, 0);
    Ok((status, page::respond(permit, PublishResponse { results })?))
}

fn publish_result(result: &Result<Receipt, Problem>) -> PublishResult<'_> {
    match result {
        Ok(receipt) => PublishResult::Receipt(ReceiptView::from(receipt)),
        Err(problem) => PublishResult::Failed {
            error: problem.details(),
        },
    }
}

pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<MessageId>, Problem> {
    let Some(value) = headers.get(IDEMPOTENCY_KEY) else {
        return Ok(None);
    };
    let text = value.to_str().unwrap_or_default();
    // The header's draft standard defines a structured string, which has quotes.
    let quoted = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let key = quoted.unwrap_or(text).parse().ok();
    let key = key.ok_or_else(|| Problem::invalid("the Idempotency-Key must be a UUID"))?;
    check_request_id(IDEMPOTENCY_KEY, key).map(Some)
}

/// An invalid trace context is ignored, as the W3C standard demands.
pub(super) fn traceparent(headers: &HeaderMap) -> Option<Bytes> {
    let context = headers.get(TRACEPARENT)?.as_bytes();
    let usable = context.len() <= TRACEPARENT_BYTES_MAX && TraceContext::parse(context).is_some();
    usable.then(|| Bytes::copy_from_slice(context))
}

/// The fields of all `tracestate` headers, which together are one list.
pub(super) fn tracestate(headers: &HeaderMap) -> Option<Bytes> {
    let fields: Vec<_> = headers
        .get_all(TRACESTATE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    let state = fields.join(&b',');
    let short = (1..=TRACESTATE_BYTES_MAX).contains(&state.len());
    short.then(|| Bytes::from(state))
}
