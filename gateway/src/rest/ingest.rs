//! Publishes any body, for senders that know nothing about this API.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use axum::extract::State;
use axum::http::header;
use quorate::{AckLevel, QuotaLimit};
use quorate_protocol::Permission;
use serde::Serialize;

use crate::app::App;
use crate::clients::producer_cache::Batching;
use crate::clients::publication::Publication;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::RawBody;
use crate::request::ingest::body::IngestBody;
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
    let mut head = IngestHead::parse(parameters, headers, caller.principal())?;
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
    let expansion = body.len().saturating_sub(received);
    let body = IngestBody::check(head, body, bytes_max).await?;
    memory.grow_body(&mut permit, body.overhead())?;
    // The guard has charged the bytes that were received.
    let uncharged = expansion + body.copied_bytes();
    app.host()
        .charge_quota(&caller, QuotaLimit::Publish, uncharged as u64);

    let turn = app.enter_backlog(&caller, &topic, permit.bytes()).await?;
    let tasks = app.tasks().clone();
    let is_accepted = Arc::<AtomicBool>::default();
    let publication = Publication::new(tasks, Arc::clone(&is_accepted), async move {
        let _held = (turn, permit);
        publish_parts(&app, &caller, &topic, body, &is_accepted).await
    });
    let ingested = publication.await?;

    Ok(if is_protobuf {
        JsonResponse::raw([(header::CONTENT_TYPE, PROTOBUF)])
    } else {
        JsonResponse::new(ingested)
    })
}

/// Stops after a part with a failure. A body without messages has one empty part, so that its
/// sender learns of a wrong topic too.
async fn publish_parts(
    app: &App,
    caller: &Caller,
    topic: &str,
    mut body: IngestBody,
    is_accepted: &AtomicBool,
) -> Result<Ingested, Problem> {
    let producers = app.producers();
    let ack = Some(AckLevel::Quorum);
    if let Some(largest) = body.largest_of_parts() {
        producers.check(caller, topic, ack, &[largest]).await?;
    }

    let mut outcomes = IngestOutcomes::default();
    loop {
        let part = body.take_part();
        let results = producers
            .publish(caller, topic, ack, &part, Batching::Checked, is_accepted)
            .await;
        for result in results.unwrap_or_else(|error| vec![Err(error)]) {
            outcomes.add(
                result
                    .map(|receipt| receipt.duplicate)
                    .map_err(Problem::from),
            );
        }

        if outcomes.failure.is_some() || !body.has_more() {
            return outcomes.summary(body.count());
        }
    }
}

#[derive(Debug, Default)]
struct IngestOutcomes {
    ingested: Ingested,
    failure: Option<Problem>,
    may_be_stored: bool,
}

impl IngestOutcomes {
    /// `Ok(true)` is a duplicate.
    fn add(&mut self, result: Result<bool, Problem>) {
        match result {
            Ok(true) => self.ingested.duplicates += 1,
            Ok(false) => self.ingested.stored += 1,
            Err(problem) => {
                self.may_be_stored |= problem.outcome() != "not_applied";
                // The sender is to retry if that can store any further message.
                if !self.failure.as_ref().is_some_and(Problem::is_temporary) {
                    self.failure = Some(problem);
                }
            }
        }
    }

    /// Senders take any 2xx for complete success, so one failed message fails the request.
    fn summary(self, count: usize) -> Result<Ingested, Problem> {
        match self.failure {
            None => Ok(self.ingested),
            Some(problem) if self.ingested.stored == 0 && !self.may_be_stored => Err(problem),
            Some(problem) => Err(problem.partly_applied(&format!(
                "{} of {count} messages are known to be stored",
                self.ingested.stored + self.ingested.duplicates
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partly_stored_request_fails_and_says_so() {
        let lasting = Err(Problem::forbidden("denied"));
        let temporary = Err(Problem::overloaded("busy"));
        let mut outcomes = IngestOutcomes::default();
        for result in [Ok(false), lasting.clone(), temporary, lasting, Ok(true)] {
            outcomes.add(result);
        }

        let problem = outcomes.summary(5).unwrap_err();
        assert_eq!(
            problem.detail(),
            "2 of 5 messages are known to be stored: busy"
        );
        assert_eq!(problem.outcome(), "unknown");
        assert!(problem.is_temporary());
    }
}
