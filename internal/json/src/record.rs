//! Records and pages of records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate::{Headers, Page, Record};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::time::timestamp;

/// A record, in the form of `quorate sub --json`. A key or value that is not UTF-8 is written in
/// base64 as `key_base64` or `value_base64`.
#[derive(Debug)]
pub struct RecordView<'a>(pub &'a Record);

/// A record. A key or value that is not UTF-8 is in `key_base64` or `value_base64` instead.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct RecordObject<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("nullable" = true)))]
    key: Option<Option<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    headers: HeadersView<'a>,
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("nullable" = true)))]
    value: Option<Option<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// Only if true: the record has no value, and deletes its key in a compacted topic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tombstone: bool,
    /// Only if true: from the time in its header quorate-expires on, the record counts as a
    /// tombstone. Any other record is to be left out then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tombstone_at_expiry: bool,
    /// The verified principal that has published it, if the topic had the setting store_publisher.
    #[serde(skip_serializing_if = "Option::is_none")]
    publisher: Option<&'a str>,
    broker: &'a str,
    /// Only with `ordered_within_ms`, and only if true: a later record of another partition was
    /// sent before this one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    late: bool,
}

impl Serialize for RecordView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.0;
        let (key, key_base64) = text_or_base64(record.key.as_deref());
        let (value, value_base64) = text_or_base64(record.value.as_deref());
        let object = RecordObject {
            topic: &record.topic,
            partition: record.partition.get(),
            offset: record.offset.get(),
            timestamp: timestamp(record.timestamp),
            key,
            key_base64,
            headers: HeadersView(&record.headers),
            id: record.id.map(|id| id.to_string()),
            value,
            value_base64,
            tombstone: record.value.is_none(),
            tombstone_at_expiry: record.tombstone_at_expiry,
            publisher: record.publisher.as_deref(),
            broker: &record.broker,
            late: record.late,
        };
        object.serialize(serializer)
    }
}

/// Exactly one of the two is `Some`: the text or null, or base64 for bytes that are not UTF-8.
pub(crate) fn text_or_base64(bytes: Option<&[u8]>) -> (Option<Option<&str>>, Option<String>) {
    match bytes.map(std::str::from_utf8).transpose() {
        Ok(text) => (Some(text), None),
        Err(_) => (None, bytes.map(|bytes| STANDARD.encode(bytes))),
    }
}

/// Headers as an object. The values of a repeated name are an array.
#[derive(Debug)]
pub struct HeadersView<'a>(pub &'a Headers);

impl Serialize for HeadersView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        let headers: Vec<_> = self.0.iter().collect();
        for (at, (name, value)) in headers.iter().enumerate() {
            if headers.iter().take(at).any(|(before, _)| before == name) {
                continue;
            }
            let after = headers.iter().skip(at + 1);
            let mut same = after.filter(|(other, _)| other == name).peekable();
            let first = HeaderView(value.map(AsRef::as_ref));
            if same.peek().is_none() {
                map.serialize_entry(name, &first)?;
                continue;
            }
            let others = same.map(|(_, value)| HeaderView(value.map(AsRef::as_ref)));
            let values: Vec<_> = [first].into_iter().chain(others).collect();
            map.serialize_entry(name, &values)?;
        }
        map.end()
    }
}

#[derive(Debug)]
pub(crate) struct HeaderView<'a>(pub(crate) Option<&'a [u8]>);

impl Serialize for HeaderView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
            None => serializer.serialize_none(),
            Some((_, Ok(text))) => serializer.serialize_str(text),
            Some((bytes, Err(_))) => {
                let mut map = serializer.serialize_map(Some(1))?;
                map.serialize_entry("base64", &STANDARD.encode(bytes))?;
                map.end()
            }
        }
    }
}

/// A page, in the form of `quorate read --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PageView<'a> {
    records: Vec<RecordView<'a>>,
    /// The cursor of the next page.
    next: Option<String>,
    /// The first offset that is not committed.
    tail: u64,
    /// Only in a search: how many records this request has compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    searched: Option<u64>,
}

impl PageView<'_> {
    /// The page of a search through `searched` records, without its matches.
    #[must_use]
    pub fn of_search(next: Option<String>, tail: u64, searched: u64) -> Self {
        Self {
            records: Vec::new(),
            next,
            tail,
            searched: Some(searched),
        }
    }
}

impl<'a> From<&'a Page> for PageView<'a> {
    fn from(page: &'a Page) -> Self {
        Self {
            records: page.records.iter().map(RecordView).collect(),
            next: page.next.as_ref().map(ToString::to_string),
            tail: page.tail.get(),
            searched: None,
        }
    }
}

/// The schemas of the types that implement `Serialize` by hand.
#[cfg(feature = "schema")]
mod schema {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

    impl JsonSchema for super::RecordView<'_> {
        fn schema_name() -> Cow<'static, str> {
            "RecordView".into()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            super::RecordObject::json_schema(generator)
        }
    }

    impl JsonSchema for super::HeadersView<'_> {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            "HeadersView".into()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            // Only beside a reference does null become a pointer in a generated Go client.
            let value = generator.subschema_for::<super::HeaderView<'_>>();
            json_schema!({
                "type": "object",
                "description": "A header without a value is null.",
                "additionalProperties": {"oneOf": [value, {"type": "null"}]},
            })
        }
    }

    impl JsonSchema for super::HeaderView<'_> {
        fn schema_name() -> Cow<'static, str> {
            "HeaderView".into()
        }

        fn json_schema(_: &mut SchemaGenerator) -> Schema {
            let text = json_schema!({"type": "string"});
            let binary = json_schema!({
                "type": "object",
                "properties": {"base64": text},
                "required": ["base64"],
            });
            // With typed items that may be null, a generated Go client does not compile.
            let list = json_schema!({
                "type": "array",
                "description": "The values of a repeated name: text, base64 objects or null.",
                "items": {},
            });
            json_schema!({"oneOf": [text, binary, list]})
        }
    }
}
