//! Records and pages of records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate::Headers;
use quorate::Page;
use quorate::Record;
use serde::Serialize;
use serde::Serializer;
use serde::ser::SerializeMap;

use crate::time::timestamp;

/// A record, in the form of `quorate sub --json`. A key or value that is not UTF-8 is written in base64 as `key_base64`
/// or `value_base64`.
#[derive(Debug)]
pub struct RecordView<'a>(pub &'a Record);

impl Serialize for RecordView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("topic", &*record.topic)?;
        map.serialize_entry("partition", &record.partition.get())?;
        map.serialize_entry("offset", &record.offset.get())?;
        map.serialize_entry("timestamp", &timestamp(record.timestamp))?;
        bytes(&mut map, ("key", "key_base64"), record.key.as_deref())?;
        map.serialize_entry("headers", &HeadersView(&record.headers))?;
        map.serialize_entry("id", &record.id.map(|id| id.to_string()))?;
        bytes(&mut map, ("value", "value_base64"), record.value.as_deref())?;
        map.serialize_entry("broker", &*record.broker)?;
        if record.late {
            map.serialize_entry("late", &true)?;
        }
        map.end()
    }
}

/// Writes UTF-8 text as member `text`, other bytes in base64 as member `coded`, and `None` as null.
fn bytes<M: SerializeMap>(
    map: &mut M,
    (text, coded): (&str, &str),
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => map.serialize_entry(text, &()),
        Some((_, Ok(value))) => map.serialize_entry(text, value),
        Some((bytes, Err(_))) => map.serialize_entry(coded, &STANDARD.encode(bytes)),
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

struct HeaderView<'a>(Option<&'a [u8]>);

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
pub struct PageView<'a> {
    records: Vec<RecordView<'a>>,
    next: Option<String>,
    tail: u64,
}

impl<'a> From<&'a Page> for PageView<'a> {
    fn from(page: &'a Page) -> Self {
        Self {
            records: page.records.iter().map(RecordView).collect(),
            next: page.next.as_ref().map(ToString::to_string),
            tail: page.tail.get(),
        }
    }
}
