//! Messages in the JSON of a publish request.
//!
//! A small body can contain many records and headers, so both are counted while they are parsed.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate::{Message, MessageId};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::problem::Problem;
use crate::request::json::{CONTENT_TYPE, JSON, compact, null_as_default, present, whole_millis};

/// The most messages of one request.
const MESSAGES_MAX: usize = 10_000;
/// The most headers of one message.
const HEADERS_MAX: usize = 256;
/// The memory of a message with its delivery and result, and of a header, without their text.
pub(super) const MESSAGE_OVERHEAD: usize = 512;
pub(super) const HEADER_OVERHEAD: usize = 96;
/// The longest time to live of a message, in milliseconds: 100 years.
const TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;

/// The headers of a W3C trace context, both of requests and of records.
pub(crate) const TRACEPARENT: &str = "traceparent";
pub(crate) const TRACESTATE: &str = "tracestate";

/// Values that the request's headers set for all its records.
#[derive(Debug, Default)]
pub(crate) struct RequestDefaults {
    /// Record i gets the UUIDv5 of this key and i, unless it has an id of its own.
    pub(crate) idempotency_key: Option<MessageId>,
    /// Added to every record that has no trace context of its own.
    pub(crate) traceparent: Option<Bytes>,
    /// Vendor data that accompanies `traceparent`. Without that header it has no meaning.
    pub(crate) tracestate: Option<Bytes>,
}

/// The messages to publish, in order.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct PublishRequest {
    #[serde(deserialize_with = "bounded_list")]
    records: Vec<RecordFields>,
    /// Stores all records next to each other in one partition, or none. Only the first record may
    /// have expect_end, which is then the condition of all.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) atomic: bool,
}

/// One message.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(extend("nullable" = true)))]
pub(crate) struct RecordFields {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    #[cfg_attr(test, schemars(with = "Option<quorate_json::HeadersView<'static>>"))]
    headers: RecordHeaders,
    #[cfg_attr(test, schemars(extend("format" = "uuid")))]
    id: Option<String>,
    partition: Option<u32>,
    /// The record is stored only if it gets this offset; otherwise its error has the status 409 and
    /// the code QRT-040E.
    expect_end: Option<u64>,
    /// Subscriptions, consumer groups and key lookups do not return the message after this many
    /// milliseconds. Stored as the header quorate-expires.
    #[serde(default, deserialize_with = "whole_millis")]
    ttl_ms: Option<u64>,
    /// Work queues deliver the message after this many milliseconds. Stored as the header
    /// quorate-deliver-at.
    #[serde(default, deserialize_with = "whole_millis")]
    delay_ms: Option<u64>,
    /// Required unless there is value_base64 or tombstone. A string is stored as its text, any
    /// other value as compact JSON. In a list of records, null publishes a tombstone.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<Box<RawValue>>>,
    #[serde(default, deserialize_with = "present")]
    value_base64: Option<Option<String>>,
    /// The same as a value of null, which generated clients leave out.
    #[serde(default, deserialize_with = "null_as_default")]
    tombstone: bool,
}

/// The new message of the key in the path.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(extend("without" = ["key", "key_base64", "partition", "expect_end", "tombstone"])))]
pub(crate) struct KeyValue(pub(crate) RecordFields);

/// Headers in the order of the text.
#[derive(Debug, Default)]
pub(crate) struct RecordHeaders(Vec<(String, RecordHeaderValues)>);

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "a header must be a string, {\"base64\":\"..\"}, null or a list of these"
)]
enum RecordHeaderValues {
    One(Option<RecordHeaderValue>),
    Many(Vec<Option<RecordHeaderValue>>),
}

#[derive(Debug, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum RecordHeaderValue {
    Text(String),
    Encoded { base64: String },
}

impl PublishRequest {
    /// The bytes that the messages take beyond the estimate from the length of the body, which
    /// includes one message.
    pub(crate) fn overhead(&self, defaults: &RequestDefaults) -> u64 {
        let traces = [&defaults.traceparent, &defaults.tracestate]
            .into_iter()
            .flatten();
        let traces: usize = traces.map(|value| HEADER_OVERHEAD + value.len()).sum();
        let headers = self.records.iter().flat_map(|record| &record.headers.0);
        let headers = headers.map(|(name, values)| match values {
            RecordHeaderValues::One(_) => HEADER_OVERHEAD,
            // Each value gets a copy of the name.
            RecordHeaderValues::Many(values) => values.len() * (HEADER_OVERHEAD + name.len()),
        });
        let further = self.records.len().saturating_sub(1);
        // A producer that waits for space holds a copy of every message of an atomic batch.
        let copies = if self.atomic { 2 } else { 1 };
        copies * (further * (MESSAGE_OVERHEAD + traces) + headers.sum::<usize>()) as u64
    }

    /// Whether the first id may choose the partition of an atomic batch without a key and a partition.
    ///
    /// A producer refuses such a batch if it has ids, because another batch may have the same ones
    /// in another order. But random ids, and those of an `Idempotency-Key`, only let this very
    /// request be repeated. The Node package gives random ones to all messages.
    pub(crate) fn is_repeated_whole(&self) -> bool {
        let is_free = |record: &RecordFields| {
            let is_placed =
                record.key.is_some() || record.key_base64.is_some() || record.partition.is_some();
            // A condition is about a partition that the caller knows.
            let has_condition = record.expect_end.is_some();
            !is_placed && !has_condition && record.id.as_deref().is_none_or(is_random_uuid)
        };
        self.records.iter().all(is_free)
    }

    pub(crate) fn messages(self, defaults: &RequestDefaults) -> Result<Vec<Message>, Problem> {
        if self.records.is_empty() {
            return Err(Problem::invalid(
                "`records` is empty: there is nothing to publish",
            ));
        }
        let entries = self.records.into_iter().enumerate();
        entries
            .map(|(at, entry)| {
                let message = entry.message(at, defaults);
                message.map_err(|problem| Problem::invalid(format!("records[{at}]: {problem}")))
            })
            .collect()
    }
}

impl RecordFields {
    /// The message, for a request that names its key in the path.
    pub(crate) fn value_of_key(self) -> Result<Message, String> {
        if self.key.is_some() || self.key_base64.is_some() || self.partition.is_some() {
            return Err("the path names the key, which chooses the partition".to_owned());
        }
        if self.expect_end.is_some() {
            return Err("use the header If-Match instead of `expect_end`".to_owned());
        }
        if !matches!(self.value, Some(Some(_))) && !matches!(self.value_base64, Some(Some(_))) {
            return Err("`value` is missing: use DELETE to delete the key".to_owned());
        }
        self.message(0, &RequestDefaults::default())
    }

    fn message_id(
        &self,
        at: usize,
        defaults: &RequestDefaults,
    ) -> Result<Option<MessageId>, String> {
        let Some(id) = &self.id else {
            let key = defaults.idempotency_key;
            return Ok(key.map(|key| MessageId::named(key, at.to_string().as_bytes())));
        };
        id.parse()
            .map(Some)
            .map_err(|_| format!("`id` must be a UUID, not {id:?}"))
    }

    fn message(self, at: usize, defaults: &RequestDefaults) -> Result<Message, String> {
        // JavaScript omits a field that is `undefined`, which must not delete a key.
        if self.value.is_none() && self.value_base64.is_none() && !self.tombstone {
            return Err(
                "`value` is missing; `\"value\":null` publishes a tombstone, which deletes the key"
                    .to_owned(),
            );
        }
        let id = self.message_id(at, defaults)?;
        let (value, encoded) = (self.value.flatten(), self.value_base64.flatten());
        if self.tombstone && (value.is_some() || encoded.is_some()) {
            return Err("a tombstone has no value: give one or the other".to_owned());
        }
        let message = with_value(value.as_deref(), encoded.as_deref(), &self.headers)?;
        let mut message = with_key(message, self.key, self.key_base64.as_deref())?;
        if let Some(id) = id {
            message = message.id(id);
        }
        if let Some(partition) = self.partition {
            message = message.partition(partition);
        }
        if let Some(offset) = self.expect_end {
            message = message.expect_end(offset);
        }
        if let Some(context) = &defaults.traceparent
            && !self.headers.contains(TRACEPARENT)
        {
            message = message.header(TRACEPARENT, context.clone());
            if let Some(state) = &defaults.tracestate
                && !self.headers.contains(TRACESTATE)
            {
                message = message.header(TRACESTATE, state.clone());
            }
        }
        with_times(self.headers.add_to(message)?, self.ttl_ms, self.delay_ms)
    }
}

impl RecordHeaders {
    fn contains(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|(given, _)| given.eq_ignore_ascii_case(name))
    }

    pub(crate) fn add_to(self, mut message: Message) -> Result<Message, String> {
        for (name, values) in self.0 {
            let values = match values {
                RecordHeaderValues::One(value) => vec![value],
                RecordHeaderValues::Many(values) => values,
            };
            for value in values {
                message = match value {
                    Some(value) => message.header(name.clone(), value.bytes()?),
                    None => message.header_without_value(name.clone()),
                };
            }
        }
        Ok(message)
    }
}

impl RecordHeaderValue {
    fn bytes(self) -> Result<Bytes, String> {
        match self {
            Self::Text(text) => Ok(Bytes::from(text)),
            Self::Encoded { base64 } => decode(&base64),
        }
    }
}

/// The message of `value` or `value_base64`, and a tombstone without either. A string is stored as
/// its text. Other JSON gets its content type, unless `headers` has one.
pub(crate) fn with_value(
    value: Option<&RawValue>,
    encoded: Option<&str>,
    headers: &RecordHeaders,
) -> Result<Message, String> {
    Ok(match (value.map(RawValue::get), encoded) {
        (Some(_), Some(_)) => return Err("give `value` or `value_base64`, not both".to_owned()),
        (Some(text), None) if text.starts_with('"') => {
            Message::new(serde_json::from_str::<String>(text).map_err(|error| error.to_string())?)
        }
        (Some(json), None) if headers.contains(CONTENT_TYPE) => Message::new(compact(json)),
        (Some(json), None) => Message::new(compact(json)).header(CONTENT_TYPE, JSON),
        (None, Some(encoded)) => Message::new(decode(encoded)?),
        (None, None) => Message::empty(),
    })
}

/// Whether a text is a UUID of version 4.
fn is_random_uuid(text: &str) -> bool {
    text.parse::<MessageId>()
        .is_ok_and(|id| (id.get() >> 76) & 0xf == 4)
}

/// Checks the id in a header, from which those of a request's messages are derived. The producer
/// sees only these, so it cannot recognise the id of an empty name.
pub(crate) fn check_request_id(header: &str, id: MessageId) -> Result<MessageId, Problem> {
    if id == MessageId::hash("") {
        return Err(Problem::invalid(format!(
            "the header {header} has the id of an empty name, so all such requests would be duplicates: give each request its own id"
        )));
    }
    Ok(id)
}

/// Gives a message its `key` or `key_base64`, if there is one.
pub(crate) fn with_key(
    message: Message,
    key: Option<String>,
    encoded: Option<&str>,
) -> Result<Message, String> {
    match (key, encoded) {
        (Some(_), Some(_)) => Err("give `key` or `key_base64`, not both".to_owned()),
        (Some(key), None) => Ok(message.key(key)),
        (None, Some(encoded)) => Ok(message.key(decode(encoded)?)),
        (None, None) => Ok(message),
    }
}

/// Gives a message a time to live and a delay, whatever its headers have said.
pub(crate) fn with_times(
    mut message: Message,
    ttl_ms: Option<u64>,
    delay_ms: Option<u64>,
) -> Result<Message, String> {
    if let Some(millis) = delay_ms {
        message = message.delay(Duration::from_millis(millis));
    }

    match ttl_ms {
        None => Ok(message),
        Some(millis @ 1..=TTL_MS_MAX) => Ok(message.ttl(Duration::from_millis(millis))),
        Some(millis) => Err(format!(
            "`ttl_ms` is {millis}; it must be from 1 to {TTL_MS_MAX}, or left out for a message that does not expire"
        )),
    }
}

pub(crate) fn decode(text: &str) -> Result<Bytes, String> {
    let bytes = STANDARD.decode(text);
    bytes
        .map(Bytes::from)
        .map_err(|error| format!("invalid base64: {error}"))
}

/// Deserializes a list of at most [`MESSAGES_MAX`] items.
fn bounded_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    list: D,
) -> Result<Vec<T>, D::Error> {
    list.deserialize_seq(BoundedListVisitor(PhantomData))
}

struct BoundedListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MESSAGES_MAX} messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let mut found = Vec::new();
        while let Some(item) = list.next_element()? {
            if found.len() == MESSAGES_MAX {
                return Err(A::Error::invalid_length(MESSAGES_MAX + 1, &self));
            }
            found.push(item);
        }
        Ok(found)
    }
}

impl<'de> Deserialize<'de> for RecordHeaders {
    fn deserialize<D: Deserializer<'de>>(map: D) -> Result<Self, D::Error> {
        map.deserialize_map(RecordHeadersVisitor)
    }
}

struct RecordHeadersVisitor;

impl<'de> Visitor<'de> for RecordHeadersVisitor {
    type Value = RecordHeaders;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object of at most {HEADERS_MAX} headers")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RecordHeaders, A::Error> {
        let mut found = Vec::new();
        let mut count = 0;
        while let Some((name, values)) = map.next_entry::<String, RecordHeaderValues>()? {
            count += match &values {
                RecordHeaderValues::One(_) => 1,
                RecordHeaderValues::Many(values) => values.len(),
            };
            if count > HEADERS_MAX {
                return Err(A::Error::invalid_length(count, &self));
            }
            found.push((name, values));
        }
        Ok(RecordHeaders(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(text: &str) -> Result<Vec<Message>, String> {
        let publication: PublishRequest =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        let messages = publication.messages(&RequestDefaults::default());
        messages.map_err(|problem| problem.detail().to_owned())
    }

    fn value(text: &str) -> Vec<u8> {
        let messages = messages(&format!("{{\"records\":[{{\"value\":{text}}}]}}")).unwrap();
        messages[0].value_bytes().to_vec()
    }

    #[test]
    fn string_value_is_stored_as_text_and_others_as_json() {
        assert_eq!(value(r#""3 \"apples\"""#), b"3 \"apples\"");
        assert_eq!(value(r#"{ "a" : [1, 2.50] }"#), br#"{"a":[1,2.50]}"#);
        assert_eq!(value("1e400"), b"1e400");
        assert_eq!(value("true"), b"true");
        assert_eq!(value("null"), b"");
        assert!(messages(r#"{"records":[{"tombstone":true}]}"#).is_ok());
    }

    #[test]
    fn invalid_record_is_refused_with_its_index() {
        for (text, part) in [
            ("{}", "missing field `records`"),
            (r#"{"records":[]}"#, "nothing to publish"),
            (r#"{"records":[{"vale":1}]}"#, "unknown field `vale`"),
            (
                r#"{"records":[{"value":1},{"value":1,"id":"7"}]}"#,
                "records[1]: `id` must be a UUID",
            ),
            (r#"{"records":[{"value_base64":"?"}]}"#, "invalid base64"),
            (r#"{"records":[{"key":"ann"}]}"#, "`value` is missing"),
            (r#"{"records":[{"tombstone":false}]}"#, "`value` is missing"),
            (r#"{"records":[{"tombstone":true,"value":1}]}"#, "no value"),
            (r#"{"records":[{"value":1,"ttl_ms":0}]}"#, "`ttl_ms` is 0"),
            (r#"{"records":[{"value":1,"ttl_ms":1.5}]}"#, "`ttl_ms` must"),
            (
                r#"{"records":[{"value":1,"ttl_ms":18446744073709551615}]}"#,
                "must be from 1",
            ),
            (r#"{"records":[{"partition":-1}]}"#, "invalid value"),
            (r#"{"records":[{"partition":4294967296}]}"#, "invalid value"),
            (
                r#"{"records":[{"value":1,"value_base64":""}]}"#,
                "give `value` or",
            ),
        ] {
            let problem = messages(text).unwrap_err();
            assert!(problem.contains(part), "{text}: {problem}");
        }
    }

    #[test]
    fn atomic_batch_is_charged_for_its_copy() {
        let overhead = |atomic: &str| {
            let text = format!(r#"{{"atomic":{atomic},"records":[{{"value":1}},{{"value":2}}]}}"#);
            let request: PublishRequest = serde_json::from_str(&text).unwrap();
            request.overhead(&RequestDefaults::default())
        };
        assert_eq!(overhead("null"), MESSAGE_OVERHEAD as u64);
        assert_eq!(overhead("true"), 2 * overhead("false"));
    }

    #[test]
    fn parser_refuses_too_many_messages_or_headers() {
        let many = |count: usize| {
            format!(
                "{{\"records\":[{}]}}",
                vec![r#"{"value":1}"#; count].join(",")
            )
        };
        assert_eq!(messages(&many(MESSAGES_MAX)).unwrap().len(), MESSAGES_MAX);
        let problem = messages(&many(MESSAGES_MAX + 1)).unwrap_err();
        assert!(problem.contains("at most 10000 messages"), "{problem}");
        let headers = vec!["\"a\":\"\""; HEADERS_MAX + 1].join(",");
        let problem = messages(&format!("{{\"records\":[{{\"headers\":{{{headers}}}}}]}}"));
        let problem = problem.unwrap_err();
        assert!(problem.contains("at most 256 headers"), "{problem}");
    }
}
