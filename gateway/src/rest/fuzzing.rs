//! The fuzz targets `http` and `ingest`: the parsers of query strings, headers and bodies.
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
use quorate_net::memory::{MemoryAccount, Purpose};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::feeds::positions::Positions;
use crate::live::fuzzing::refusals;
use crate::memory::CallerMemory;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::ingest::body::IngestBody;
use crate::request::ingest::gzip;
use crate::request::ingest::head::IngestHead;
use crate::request::json::compact;
use crate::request::message::{KeyValue, PublishRequest, RequestDefaults};
use crate::request::parameters::QueryParameters;
use crate::request::read_range::ReadRange;
use crate::request::search_cursor::SearchCursor;
use crate::request::search_filter::SearchFilter;
use crate::request::settings::Settings;
use crate::request::settlement::Settle;
use crate::response::sse::{LAST_EVENT_ID, wants_events};
use crate::rest::etag::ETagList;
use crate::rest::{
    compatibility, group_effects, group_moves, groups, jobs, publish, read, topics, work,
    work_stream,
};
use crate::routes::authenticate::bearer;
use crate::routes::webhooks;

/// Parses one request.
///
/// # Panics
/// The input has found a bug.
pub fn http(input: &[u8]) {
    let Some((head, body)) = split(input) else {
        return;
    };
    check_compact(&body);
    runtime().block_on(Box::pin(async {
        let range = parse_queries(&head).await;
        let defaults = parse_headers(&head.headers, range);
        parse_bodies(&head, &body, &defaults).await;
    }));
}

/// Parses one request of the route `ingest`.
///
/// # Panics
/// The input has found a bug.
pub fn ingest(input: &[u8]) {
    if let Some((parts, body)) = split(input) {
        accepted(runtime().block_on(parse_ingest(parts, body)));
    }
}

async fn parse_ingest(mut parts: Parts, mut body: Bytes) -> Result<(), Problem> {
    webhooks::prepare(&mut parts.headers)?;
    let QueryParameters(parameters) = QueryParameters::from_request_parts(&mut parts, &()).await?;
    let head = IngestHead::parse(parameters, &parts.headers, "client/fuzzer")?;
    if gzip::is_used(&parts.headers)? {
        let memory = CallerMemory::new(&MemoryAccount::default(), "client/fuzzer");
        let mut permit = memory.take(Purpose::HttpBodies, 1).await?;
        body = gzip::decode(body, DOCUMENT_BYTES_MAX, &memory, &mut permit).await?;
        assert!(body.len() <= DOCUMENT_BYTES_MAX);
    }
    // The values are parts of the body, in order, and only separators are left out.
    let mut left_out = Vec::new();
    let mut rest = &*body;
    let mut checked = IngestBody::check(head, body.clone(), DOCUMENT_BYTES_MAX).await?;
    for message in std::iter::from_fn(|| checked.has_more().then(|| checked.take_part())).flatten()
    {
        let value = message.value_bytes();
        if !body.is_empty() {
            let (before, from_value) = rest.split_at(value.as_ptr().addr() - rest.as_ptr().addr());
            left_out.extend_from_slice(before);
            (_, rest) = from_value.split_at(value.len());
        }
    }
    let is_separator = |byte: &u8| byte.is_ascii_whitespace() || b"[,]\xef\xbb\xbf".contains(byte);
    assert!(left_out.iter().chain(rest).all(is_separator));
    Ok(())
}

fn runtime() -> tokio::runtime::Runtime {
    // Reading a body has a timeout.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let Ok(runtime) = runtime else {
        unreachable!("a runtime with only a timer needs nothing from the system");
    };
    runtime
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
    query::<jobs::JobParameters>(head).await;
    query::<publish::PublishParameters>(head).await;
    query::<read::DeleteParameters>(head).await;
    query::<topics::ChangeQuery>(head).await;
    query::<work_stream::StreamParameters>(head).await;
    let range: ReadRange = query(head).await.unwrap_or_default();
    accepted(SearchFilter::of(&range));
    accepted(range.cursor.as_deref().map(SearchCursor::parse).transpose());
    range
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
    json::<group_moves::NewPosition>(head, body).await;
    json::<group_moves::ReplayRequest>(head, body).await;
    json::<groups::RecordsToRedrive>(head, body).await;
    json::<groups::RecordsToDrop>(head, body).await;
    json::<jobs::RecordToChange>(head, body).await;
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

    #[test]
    fn fuzz_corpus_of_ingest_passes() {
        quorate_tests::replay_corpus("ingest", super::ingest);
    }
}
