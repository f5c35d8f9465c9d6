//! Encodes records as JSON events, once for all followers of a topic.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate::Record;
use quorate_json::{HeadersView, RecordView, timestamp};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::json_text::json_text;
use crate::request::json::{CONTENT_TYPE, JSON, is_json_type};

/// The format of encoded records. A topic has a separate feed for each format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EventFormat {
    /// Events of a WebSocket.
    Socket,
    /// Events of a WebSocket with values and headers exactly as they are stored.
    RawSocket,
    /// Server-sent events.
    Stream,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct EventObject<'a> {
    r#type: &'static str,
    topic: &'a str,
    message: EventMessage<'a>,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    ts: String,
    partition: u32,
    offset: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<quorate_json::HeadersView<'static>>"))]
    headers: Option<Value>,
    /// Only with `ordered_within_ms`, and only if true: a later record of another partition was
    /// sent before this one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    late: bool,
    /// Only if true: the record has no value. Its payload is null, like that of the JSON `null`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tombstone: bool,
    /// Only if true: from the time in its header quorate-expires on, the record counts as a
    /// tombstone. Any other record is to be left out then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tombstone_at_expiry: bool,
    /// The verified principal that has published it, if the topic had the setting store_publisher.
    #[serde(skip_serializing_if = "Option::is_none")]
    publisher: Option<&'a str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct EventMessage<'a> {
    id: Option<String>,
    #[serde(flatten)]
    payload: Payload<'a>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
enum Payload<'a> {
    #[serde(rename = "payload")]
    Json(Option<&'a RawValue>),
    #[serde(rename = "payload")]
    #[cfg_attr(test, schemars(skip))]
    Text(&'a str),
    #[serde(rename = "payload_base64")]
    Bytes(String),
}

impl EventFormat {
    pub(crate) const ALL: [Self; 3] = [Self::Socket, Self::RawSocket, Self::Stream];

    /// Encodes a record. For a WebSocket the JSON object lacks its closing brace, so that each
    /// subscriber can append its own fields.
    pub(crate) fn encode(self, record: &Record) -> Vec<u8> {
        match self {
            Self::Stream => json_text(&RecordView(record)).into_bytes(),
            Self::Socket | Self::RawSocket => {
                let event = event(record, self == Self::RawSocket);
                let mut text = json_text(&event).into_bytes();
                text.pop();
                text
            }
        }
    }
}

fn event(record: &Record, is_raw: bool) -> EventObject<'_> {
    let payload = payload(record, is_raw);
    // Another spelling stays among the headers, because it may say more than "JSON".
    let omits_type = match payload {
        _ if is_raw => false,
        Payload::Json(None) => true,
        Payload::Json(Some(_)) => record.headers.get(CONTENT_TYPE) == Some(JSON.as_bytes()),
        Payload::Text(_) | Payload::Bytes(_) => false,
    };
    let key = record.key.as_deref();
    let text = key.and_then(|key| std::str::from_utf8(key).ok());
    EventObject {
        r#type: "event",
        topic: &record.topic,
        ts: timestamp(record.timestamp),
        partition: record.partition.get(),
        offset: record.offset.get(),
        key: text,
        key_base64: key
            .filter(|_| text.is_none())
            .map(|key| STANDARD.encode(key)),
        headers: headers(record, omits_type),
        late: record.late,
        tombstone: record.value.is_none(),
        tombstone_at_expiry: record.tombstone_at_expiry,
        publisher: record.publisher.as_deref(),
        message: EventMessage {
            id: record.id.map(|id| id.to_string()),
            payload,
        },
    }
}

/// The value as JSON if its content type says so and it is valid; otherwise as a string, or as
/// base64 if it is not UTF-8. A raw value is never JSON.
fn payload(record: &Record, is_raw: bool) -> Payload<'_> {
    let Some(value) = record.value.as_deref() else {
        return Payload::Json(None);
    };
    let says_json = !is_raw
        && record.headers.iter().any(|(name, value)| {
            name.eq_ignore_ascii_case(CONTENT_TYPE) && value.is_some_and(|kind| is_json_type(kind))
        });
    let json = || serde_json::from_slice::<&RawValue>(value).ok();
    match (says_json.then(json).flatten(), std::str::from_utf8(value)) {
        (Some(json), _) => Payload::Json(Some(json)),
        (None, Ok(text)) => Payload::Text(text),
        (None, Err(_)) => Payload::Bytes(STANDARD.encode(value)),
    }
}

/// The publisher's headers.
fn headers(record: &Record, omits_type: bool) -> Option<Value> {
    if record.headers.is_empty() {
        return None;
    }
    let mut headers = serde_json::to_value(HeadersView(&record.headers)).ok()?;
    let members = headers.as_object_mut()?;
    if omits_type {
        members.remove(CONTENT_TYPE);
    }
    (!members.is_empty()).then_some(headers)
}
