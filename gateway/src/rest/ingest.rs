//! Publishes any body, for senders that know nothing about this API.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header;
use quorate::{AckLevel, QuotaLimit};
use quorate_protocol::Permission;
use serde::Serialize;

use crate::app::App;
use crate::clients::producer_cache::Batching;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::RawBody;
use crate::request::ingest::gzip;
use crate::request::ingest::head::{IngestHead, IngestParameters, media_type};
use crate::request::message::{TRACEPARENT, TRACESTATE};
use crate::request::parameters::{QueryParameters, TopicPath};
use crate::response::json_response::JsonResponse;
use crate::rest::publish::{traceparent, tracestate};
use crate::routes::{Guard, Routes};

const PROTOBUF: &str = "application/x-protobuf";

pub(super) fn routes() -> Routes {
    Routes::default()
        .post(
            "/v1/topics/{name}/ingest",
            Guard::stream(Permission::Publish),
            ingest,
        )
        .for_webhooks()
}

#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Ingested {
    /// How many messages this request has stored.
    stored: u64,
    /// How many messages the topic had already, by their ids.
    duplicates: u64,
}

/// Publishes any body as one message, or as one for each line or element.
///
/// NDJSON gives a message for each line, and a batch of CloudEvents one for each event. A malformed
/// body stores nothing. Every error after which the request should be repeated has the status 503.
///
/// * request header `Idempotency-Key`: Any text. If the request is repeated with the same key, no
///   message is stored twice.
/// * request header `Content-Encoding`: `gzip`, if the body is compressed.
/// * status 200: A majority of the replicas has flushed all messages.
/// * content `application/x-protobuf`: Empty, for a request of this type, as OTLP demands.
async fn ingest(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(parameters): QueryParameters<IngestParameters>,
    request: RawBody,
) -> Result<JsonResponse<Ingested>, Problem> {
    let headers = request.headers();
    let is_gzipped = gzip::is_used(headers)?;
    let is_protobuf = media_type(headers) == PROTOBUF;
    let mut head = IngestHead::parse(parameters, headers)?;
    if let Some(context) = traceparent(headers) {
        head.set_header(TRACEPARENT, Some(context));
        head.set_header(TRACESTATE, tracestate(headers));
    }

    let bytes_max = app.limits().body_bytes_max;
    let memory = app.memory_for(&caller);
    let (mut body, mut permit) = request.read(&memory, bytes_max).await?;
    let received = body.len();
    if is_gzipped {
        body = gzip::decode(body, bytes_max, &memory, &mut permit).await?;
    }
    let values = head.values(&body, bytes_max)?;
    memory.grow_body(&mut permit, head.overhead(values.len()))?;
    // The guard has charged the bytes that were received.
    let uncharged = body.len().saturating_sub(received) + head.copied_bytes(values.len());
    app.host()
        .charge_quota(&caller, QuotaLimit::Publish, uncharged as u64);

    let messages = head.messages(&body, values);
    let ack = Some(AckLevel::Quorum);
    let results = app
        .publish(
            caller,
            topic,
            ack,
            messages,
            Batching::Checked,
            Arc::new(permit),
        )
        .await?;
    let ingested = summary(results.into_iter().map(|result| Ok(result?.duplicate)))?;
    Ok(if is_protobuf {
        JsonResponse::raw([(header::CONTENT_TYPE, PROTOBUF)])
    } else {
        JsonResponse::new(ingested)
    })
}

/// Senders take any 2xx for complete success, so one failed message fails the request.
/// `Ok(true)` is a duplicate.
fn summary(
    results: impl ExactSizeIterator<Item = Result<bool, Problem>>,
) -> Result<Ingested, Problem> {
    let count = results.len();
    let mut ingested = Ingested::default();
    let mut failure: Option<Problem> = None;
    let mut may_be_stored = false;
    for result in results {
        match result {
            Ok(true) => ingested.duplicates += 1,
            Ok(false) => ingested.stored += 1,
            Err(problem) => {
                may_be_stored |= problem.outcome() != "not_applied";
                // The sender is to retry if that can store any further message.
                if !failure.as_ref().is_some_and(Problem::is_temporary) {
                    failure = Some(problem);
                }
            }
        }
    }
    match failure {
        None => Ok(ingested),
        Some(problem) if ingested.stored == 0 && !may_be_stored => Err(problem),
        Some(problem) => Err(problem.partly_applied(&format!(
            "{} of {count} messages are known to be stored",
            ingested.stored + ingested.duplicates
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partly_stored_request_fails_and_says_so() {
        let lasting = Err(Problem::forbidden("denied"));
        let temporary = Err(Problem::overloaded("busy"));
        let results = [Ok(false), lasting.clone(), temporary, lasting, Ok(true)];
        let problem = summary(results.into_iter()).unwrap_err();
        assert_eq!(
            problem.detail(),
            "2 of 5 messages are known to be stored: busy"
        );
        assert_eq!(problem.outcome(), "unknown");
        assert!(problem.is_temporary());
    }
}
