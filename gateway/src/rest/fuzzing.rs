//! The fuzz target `http`: the parsers of query strings, headers and JSON bodies.
//!
//! The input is a query string, then a line for each header, an empty line and the body. Each part
//! goes to the parsers of all routes. Whatever they refuse must get a status from 400 to 499.

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use quorate::LoanReceipt;
use quorate_net::memory::MemoryAccount;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::feeds::positions::Positions;
use crate::live::fuzzing::refusals;
use crate::memory::CallerMemory;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::json::compact;
use crate::request::message::{KeyValue, PublishRequest, RequestDefaults};
use crate::request::parameters::QueryParameters;
use crate::request::read_range::ReadRange;
use crate::request::settings::Settings;
use crate::request::settlement::Settle;
use crate::response::sse::{LAST_EVENT_ID, wants_events};
use crate::rest::etag::ETagList;
use crate::rest::{compatibility, group_effects, groups, publish, read, topics, work, work_stream};
use crate::routes::authenticate::bearer;

/// Parses one request.
///
/// # Panics
/// The input has found a bug.
pub fn http(input: &[u8]) {
    let Some((head, body)) = split(input) else {
        return;
    };
    check_compact(&body);
    // Reading a body has a timeout.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let Ok(runtime) = runtime else {
        unreachable!("a runtime with only a timer needs nothing from the system");
    };
    runtime.block_on(Box::pin(async {
        let range = parse_queries(&head).await;
        let defaults = parse_headers(&head.headers, range);
        parse_bodies(&head, &body, &defaults).await;
    }));
}

/// `None` if the HTTP library would refuse the request.
fn split(input: &[u8]) -> Option<(Parts, Bytes)> {
    let head_len = input.windows(2).position(|pair| pair == b"\n\n")?;
    let (head, rest) = input.split_at(head_len);
    let mut lines = head.split(|byte| *byte == b'\n');
    let mut request = Request::builder().uri([b"/?", lines.next()?].concat());
    for line in lines {
        let mut halves = line.splitn(2, |byte| *byte == b':');
        request = request.header(halves.next()?, halves.next()?.trim_ascii());
    }
    let (head, ()) = request.body(()).ok()?.into_parts();
    Some((head, Bytes::copy_from_slice(rest.get(2..)?)))
}

fn check_refusal(problem: Problem) {
    let status = problem.into_response().status();
    assert!(status.is_client_error(), "{status}");
}

fn accepted<T>(result: Result<T, Problem>) -> Option<T> {
    result.map_err(check_refusal).ok()
}

async fn query<T: DeserializeOwned>(head: &Parts) -> Option<T> {
    let parsed = QueryParameters::from_request_parts(&mut head.clone(), &()).await;
    accepted(parsed).map(|QueryParameters(parameters)| parameters)
}

async fn json<T: DeserializeOwned>(head: &Parts, body: &Bytes) -> Option<T> {
    let mut request = Request::from_parts(head.clone(), Body::from(body.clone()));
    request.extensions_mut().insert(CallerMemory::new(
        &MemoryAccount::default(),
        "client/fuzzer",
    ));
    let Ok(body) = JsonBody::<T>::from_request(request, &()).await;
    accepted(body.read(DOCUMENT_BYTES_MAX).await).map(|(parsed, _)| parsed)
}

async fn parse_queries(head: &Parts) -> ReadRange {
    query::<group_effects::EffectsQuery>(head).await;
    query::<groups::DescriptionQuery>(head).await;
    query::<groups::ParkedQuery>(head).await;
    query::<publish::PublishParameters>(head).await;
    query::<read::DeleteParameters>(head).await;
    query::<topics::ChangeQuery>(head).await;
    query::<work_stream::StreamParameters>(head).await;
    query(head).await.unwrap_or_default()
}

fn parse_headers(headers: &HeaderMap, range: ReadRange) -> RequestDefaults {
    let refused = refusals(headers, range).into_iter().flatten();
    refused.for_each(check_refusal);
    accepted(bearer(headers));
    assert!(!wants_events(headers) || headers.contains_key(header::ACCEPT));
    if let Some(tags) = ETagList::of(headers, &header::IF_MATCH) {
        assert!(tags.is_well_formed() || !tags.is_any());
    }
    let last_id = headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    if let Some(Ok(positions)) = last_id.map(str::parse::<Positions>) {
        assert_eq!(positions.to_string().parse(), Ok(positions));
    }
    RequestDefaults {
        idempotency_key: accepted(publish::idempotency_key(headers)).flatten(),
        traceparent: publish::traceparent(headers),
        tracestate: publish::tracestate(headers),
    }
}

async fn parse_bodies(head: &Parts, body: &Bytes, defaults: &RequestDefaults) {
    json::<compatibility::NewTopic>(head, body).await;
    json::<groups::NewPosition>(head, body).await;
    json::<groups::RecordsAside>(head, body).await;
    json::<groups::RecordsToDrop>(head, body).await;
    json::<work::Take>(head, body).await;
    json::<Settings>(head, body).await;
    if let Some(settle) = json::<Settle>(head, body).await {
        for receipt in settle.receipts().flat_map(str::parse::<LoanReceipt>) {
            assert_eq!(receipt.to_string().parse(), Ok(receipt));
        }
    }
    if let Some(KeyValue(fields)) = json(head, body).await {
        drop(fields.value_of_key());
    }
    if let Some(request) = json::<PublishRequest>(head, body).await {
        accepted(request.messages(defaults));
    }
}

/// Values are stored without white space, which must not change them.
fn check_compact(body: &[u8]) {
    if let Ok(text) = str::from_utf8(body)
        && let Ok(value) = serde_json::from_str::<Value>(text)
    {
        assert_eq!(serde_json::from_str(&compact(text)).ok(), Some(value));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_corpus_of_http_passes() {
        quorate_tests::replay_corpus("http", super::http);
    }
}
