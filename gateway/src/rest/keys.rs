//! The newest message of a key in a compacted topic, with conditional requests by ETag.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use quorate::{ErrorCode, Message, Receipt, Record};
use quorate_json::{ReceiptView, RecordView};
use quorate_net::memory::{MemoryPermit, Purpose};
use quorate_protocol::{Permission, rpc};

use crate::app::App;
use crate::clients::producer_cache::Batching;
use crate::host::Caller;
use crate::memory::BATCH_BYTES;
use crate::memory::arrival::body_cost;
use crate::problem::Problem;
use crate::request::body::JsonBody;
use crate::request::message::KeyValue;
use crate::response::json_response::JsonResponse;
use crate::response::page;
use crate::rest::etag::{ETag, ETagList};
use crate::routes::{Guard, Routes};

/// An offset that no message has, so that a condition on it fails.
const UNREACHED: u64 = u64::MAX / 2;
/// How often a conditional write is attempted while other writers keep replacing the message that
/// matched.
const ATTEMPTS_MAX: u32 = 32;

pub(super) fn routes() -> Routes {
    Routes::default()
        .get(
            "/v1/topics/{name}/keys/{key}",
            Guard::request(rpc::FIND_NEWEST).delivering(),
            newest,
        )
        .put(
            "/v1/topics/{name}/keys/{key}",
            Guard::stream(Permission::Publish),
            change,
        )
        .delete(
            "/v1/topics/{name}/keys/{key}",
            Guard::stream(Permission::Publish),
            remove,
        )
}

type KeyPath = Result<Path<(String, String)>, PathRejection>;

fn topic_and_key(path: KeyPath) -> Result<(String, String), Problem> {
    let Path(names) = path.map_err(|error| Problem::invalid(error.body_text()))?;
    Ok(names)
}

/// Reads the newest message of a key in a compacted topic.
///
/// * request header `If-None-Match`: ETags, also weak ones, or `*`: if the newest message matches,
///   the response is 304, without a body.
/// * status 200: The message.
/// * status 304: The message is the one that If-None-Match names.
/// * response header `ETag`: Identifies the message, also among topics of the same name.
async fn newest(
    State(app): State<App>,
    caller: Caller,
    path: KeyPath,
    headers: HeaderMap,
) -> Result<JsonResponse<RecordView<'static>>, Problem> {
    let (topic, key) = topic_and_key(path)?;
    let permit = app
        .memory_for(&caller)
        .take(Purpose::HttpPages, BATCH_BYTES)
        .await?;
    let Some(record) = app.client_for(&caller).get(&topic, key).await? else {
        return Err(Problem::not_found(format!(
            "{topic} has no message with this key"
        )));
    };
    let tag = ETag::new(record.offset, record.timestamp);
    let known = ETagList::of(&headers, &header::IF_NONE_MATCH);
    let is_known = known.is_some_and(|known| known.matches_weakly(tag));
    let etag = [(header::ETAG, tag.to_string())];
    if is_known {
        return Ok(JsonResponse::raw((StatusCode::NOT_MODIFIED, etag)));
    }
    Ok(page::respond(permit, RecordView(&record))?.with_headers(etag))
}

/// Publishes a new message of a key.
///
/// * request header `If-Match`: ETags or offsets in quotes, of which the newest message of the key
///   must have one, or `*` for any message; otherwise the status is 412.
/// * request header `If-None-Match`: `*`: the key must have no message; otherwise the status is
///   412.
/// * status 200: The receipt of the message.
/// * response header `ETag`: Identifies the message, also among topics of the same name.
async fn change(
    State(app): State<App>,
    caller: Caller,
    path: KeyPath,
    body: JsonBody<KeyValue>,
) -> Result<JsonResponse<ReceiptView<'static>>, Problem> {
    let (topic, key) = topic_and_key(path)?;
    let expected = expected(body.headers())?;
    let bytes_max = app.limits().body_bytes_max;
    let (KeyValue(fields), permit) = body.read_messages(bytes_max).await?;
    let message = fields.value_of_key().map_err(Problem::invalid)?;
    publish(&app, &caller, &topic, &key, message, &expected, permit)
        .await
        .map(with_etag)
}

/// Deletes a key by publishing a tombstone.
///
/// * request header `If-Match`: ETags or offsets in quotes, of which the newest message of the key
///   must have one, or `*` for any message; otherwise the status is 412.
/// * request header `If-None-Match`: `*`: the key must have no message; otherwise the status is
///   412.
/// * status 200: The receipt of the tombstone.
/// * response header `ETag`: Identifies the message, also among topics of the same name.
async fn remove(
    State(app): State<App>,
    caller: Caller,
    path: KeyPath,
    headers: HeaderMap,
) -> Result<JsonResponse<ReceiptView<'static>>, Problem> {
    let (topic, key) = topic_and_key(path)?;
    let expected = expected(&headers)?;
    let permit = app
        .memory_for(&caller)
        .take(Purpose::HttpBodies, body_cost(key.len()))
        .await?;
    publish(
        &app,
        &caller,
        &topic,
        &key,
        Message::empty(),
        &expected,
        permit,
    )
    .await
    .map(with_etag)
}

/// Publishes the message if its key has the expected newest message.
async fn publish(
    app: &App,
    caller: &Caller,
    topic: &str,
    key: &str,
    message: Message,
    expected: &Expected,
    permit: MemoryPermit,
) -> Result<Receipt, Problem> {
    let permit = Arc::new(permit);
    for _ in 0..ATTEMPTS_MAX {
        let met_at = {
            let _permit = app
                .memory_for(caller)
                .take(Purpose::HttpPages, BATCH_BYTES)
                .await?;
            // This also refuses a topic that is not compacted. A caller that may only publish
            // learns whether its condition holds, as it does over QUIC, and nothing else.
            let newest = app.unrestricted_client().get(topic, key.to_owned()).await?;
            newest.and_then(|newest| expected.offset_if_met(&newest))
        };
        let message = message.clone().key_from(key);
        let message = match expected {
            Expected::Anything => message,
            Expected::NoMessage => message.expect_newest(None),
            // Sent also if the condition is not met, so that a retry with the id of a stored
            // message gets its receipt.
            Expected::OneOf(_) => message.expect_newest(Some(met_at.unwrap_or(UNREACHED))),
        };
        let mut results = app
            .publish(
                caller.clone(),
                topic.to_owned(),
                None,
                vec![message],
                Batching::Independent,
                Arc::clone(&permit),
            )
            .await?;
        let result = results.pop();
        let error = match result.ok_or_else(|| Problem::internal("the message has no result"))? {
            Err(error) if error.code() == ErrorCode::PRECONDITION_FAILED => error,
            result => return Ok(result?),
        };
        let unmet = match expected {
            // The message of another writer may meet the condition too.
            Expected::OneOf(_) if met_at.is_some() => continue,
            Expected::OneOf(_) => Problem::of(
                error.code(),
                "the key has no message with this ETag: read it again, and send its ETag without W/",
            ),
            Expected::Anything | Expected::NoMessage => Problem::from(error),
        };
        return Err(unmet.with_status(StatusCode::PRECONDITION_FAILED));
    }
    Err(Problem::overloaded("other writers keep changing this key"))
}

fn with_etag(receipt: Receipt) -> JsonResponse<ReceiptView<'static>> {
    let stored = receipt.offset.zip(receipt.timestamp);
    let tag = stored.map(|(offset, time)| [(header::ETAG, ETag::new(offset, time).to_string())]);
    JsonResponse::new(ReceiptView::from(&receipt)).with_headers(tag)
}

/// What a change expects as the newest message of its key.
enum Expected {
    Anything,
    NoMessage,
    OneOf(ETagList),
}

impl Expected {
    /// The offset of the newest message, if `If-Match` names it.
    fn offset_if_met(&self, newest: &Record) -> Option<u64> {
        let tag = ETag::new(newest.offset, newest.timestamp);
        let is_met = matches!(self, Self::OneOf(tags) if tags.matches(tag));
        is_met.then_some(newest.offset.get())
    }
}

fn expected(headers: &HeaderMap) -> Result<Expected, Problem> {
    let list = |name| ETagList::of(headers, &name);
    match (list(header::IF_MATCH), list(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Expected::Anything),
        (Some(tags), None) if tags.is_well_formed() => Ok(Expected::OneOf(tags)),
        (Some(_), None) => Err(Problem::invalid(
            "If-Match must be *, ETags of this key with their quotes, or an offset such as \"41\"",
        )),
        (None, Some(tags)) if tags.is_any() => Ok(Expected::NoMessage),
        (None, Some(_)) => Err(Problem::invalid(
            "If-None-Match must be *: the key must have no message",
        )),
        (Some(_), Some(_)) => Err(Problem::invalid("give If-Match or If-None-Match, not both")),
    }
}
