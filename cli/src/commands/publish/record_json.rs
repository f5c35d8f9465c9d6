//! Parses one record in the form that `quorate sub --json` writes.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_protocol::BATCH_BYTES_MAX;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::commands::publish::draft::{Draft, HEADER_FRAMING_BYTES};

/// These say where, when and by whom the original was stored. The new record gets its own.
const IGNORED_FIELDS: [&str; 9] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "producer_timestamp",
    "broker",
    "late",
    "publisher",
    "tombstone_at_expiry",
];

/// The parts of one JSON object, or what is wrong with it.
pub(super) fn parse(text: &str) -> Result<Draft, String> {
    let fields: JsonFields<'_> = serde_json::from_str(text).map_err(|error| {
        let problem = without_position(&error);
        match (error.is_data(), error.line(), error.column()) {
            (true, ..) => problem,
            (false, 1, column) => format!("invalid JSON in column {column}: {problem}"),
            (false, line, _) => format!("invalid JSON in line {line} of this record: {problem}"),
        }
    })?;
    check_tombstone(&fields)?;
    let id = non_null(fields.id).map(|id| {
        let parsed = string(id).ok().and_then(|id| id.parse().ok());
        parsed.ok_or("`id` is not a UUID")
    });
    let mut draft = Draft {
        value: text_or_base64("value", fields.value, fields.value_base64)?,
        key: text_or_base64("key", fields.key, fields.key_base64)?,
        id: id.transpose()?,
        ..Draft::default()
    };
    if let Some(headers) = non_null(fields.headers) {
        let mut visitor = HeadersVisitor::default();
        let visited = headers.deserialize_map(&mut visitor);
        visited.map_err(|error| format!("`headers`: {}", without_position(&error)))?;
        draft.headers = visitor.headers;
    }
    Ok(draft)
}

/// Null alone must not delete a key: jq writes it for a misspelled field, and for the `value` of a
/// binary record.
fn check_tombstone(fields: &JsonFields<'_>) -> Result<(), &'static str> {
    let is_tombstone = match fields.tombstone.map(RawValue::get) {
        None | Some("null" | "false") => false,
        Some("true") => true,
        Some(_) => return Err("`tombstone` is neither true nor false"),
    };
    let has_value = non_null(fields.value).is_some() || non_null(fields.value_base64).is_some();
    match (is_tombstone, has_value) {
        (true, true) => Err("a tombstone has no value: give one or the other"),
        (false, false) => Err(
            "`value` is missing or null; keep `value_base64` for a binary value, or write \
             \"tombstone\":true to delete the key",
        ),
        _ => Ok(()),
    }
}

/// The parser counts lines from the start of a record or a field, and not of the input.
fn without_position(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().trim_end_matches(&position).to_owned()
}

/// `jq` writes null for a field that a record does not have.
fn non_null(json: Option<&RawValue>) -> Option<&RawValue> {
    json.filter(|json| json.get() != "null")
}

fn text_or_base64(
    name: &str,
    plain: Option<&RawValue>,
    encoded: Option<&RawValue>,
) -> Result<Option<Vec<u8>>, String> {
    let bytes = match (non_null(plain), non_null(encoded)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => Err(format!("give `{name}` or `{name}_base64`, not both")),
        (Some(json), None) => text(json).map_err(|why| format!("`{name}`: {why}")),
        (None, Some(json)) => decode(json).map_err(|why| format!("`{name}_base64`: {why}")),
    };
    bytes.map(Some)
}

fn string(json: &RawValue) -> Result<String, String> {
    String::deserialize(json).map_err(|error| without_position(&error))
}

/// The text of a string, or other JSON without its white space. Numbers keep their digits, and
/// objects the order of their fields.
fn text(json: &RawValue) -> Result<Vec<u8>, String> {
    if json.get().starts_with('"') {
        return string(json).map(String::into_bytes);
    }
    let mut quoting = Quoting::Outside;
    let is_kept = |byte: &u8| quoting.advance(*byte) || !byte.is_ascii_whitespace();
    Ok(json.get().bytes().filter(is_kept).collect())
}

fn decode(json: &RawValue) -> Result<Vec<u8>, String> {
    let mut encoded = string(json)?;
    // The program `base64` breaks its output into lines.
    encoded.retain(|letter| !matches!(letter, '\r' | '\n'));
    let decoded = STANDARD.decode(encoded);
    decoded.map_err(|error| format!("invalid base64: {error}"))
}

/// Whether a scan of JSON text is inside a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    Outside,
    Inside,
    AfterBackslash,
}

impl Quoting {
    /// Takes the next byte, and returns whether a string is open after it.
    pub(super) fn advance(&mut self, byte: u8) -> bool {
        *self = match (*self, byte) {
            (Self::Outside, b'"') | (Self::AfterBackslash, _) => Self::Inside,
            (Self::Inside, b'"') => Self::Outside,
            (Self::Inside, b'\\') => Self::AfterBackslash,
            (same, _) => same,
        };
        *self != Self::Outside
    }
}

/// The fields of a record. One that is null is `Some`.
#[derive(Default)]
struct JsonFields<'a> {
    value: Option<&'a RawValue>,
    value_base64: Option<&'a RawValue>,
    tombstone: Option<&'a RawValue>,
    key: Option<&'a RawValue>,
    key_base64: Option<&'a RawValue>,
    headers: Option<&'a RawValue>,
    id: Option<&'a RawValue>,
}

impl<'de> Deserialize<'de> for JsonFields<'de> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        object.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for JsonFields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some(name) = object.next_key::<String>()? {
            let field = match name.as_str() {
                "value" => &mut self.value,
                "value_base64" => &mut self.value_base64,
                "tombstone" => &mut self.tombstone,
                "key" => &mut self.key,
                "key_base64" => &mut self.key_base64,
                "headers" => &mut self.headers,
                "id" => &mut self.id,
                name if IGNORED_FIELDS.contains(&name) => {
                    object.next_value::<IgnoredAny>()?;
                    continue;
                }
                "records" => {
                    return Err(A::Error::custom(
                        "this is a page of records; split it with jq '.records[]'",
                    ));
                }
                _ => {
                    return Err(A::Error::custom(format_args!(
                        "unknown field `{name}`; a record has value, key, headers and id"
                    )));
                }
            };
            if field.replace(object.next_value()?).is_some() {
                return Err(A::Error::custom(format_args!("`{name}` is given twice")));
            }
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BinaryHeader<'a> {
    #[serde(borrow)]
    base64: &'a RawValue,
}

/// Collects headers in the order of the text. It counts their bytes meanwhile, because each value
/// of a list gets a copy of the name.
#[derive(Default)]
struct HeadersVisitor {
    headers: Vec<(String, Option<Vec<u8>>)>,
    bytes: usize,
    /// The name whose values are being read.
    name: String,
}

impl HeadersVisitor {
    fn add(&mut self, json: &RawValue) -> Result<(), String> {
        let value = match json.get() {
            "null" => None,
            list if list.starts_with('[') => return Err("a list contains a list".to_owned()),
            object if object.starts_with('{') => {
                let binary = BinaryHeader::deserialize(json);
                Some(decode(
                    binary.map_err(|error| without_position(&error))?.base64,
                )?)
            }
            _ => Some(text(json)?),
        };
        self.bytes += self.name.len() + value.as_ref().map_or(0, Vec::len) + HEADER_FRAMING_BYTES;
        if self.bytes > BATCH_BYTES_MAX {
            return Err(format!(
                "no topic accepts more than {BATCH_BYTES_MAX} bytes"
            ));
        }
        self.headers.push((self.name.clone(), value));
        Ok(())
    }
}

impl<'de> Visitor<'de> for &mut HeadersVisitor {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of names and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some((name, json)) = object.next_entry::<String, &RawValue>()? {
            self.name = name;
            let added = if json.get().starts_with('[') {
                let visited = json.deserialize_seq(&mut *self);
                visited.map_err(|error| without_position(&error))
            } else {
                self.add(json)
            };
            added.map_err(|why| A::Error::custom(format_args!("{}: {why}", self.name)))?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<(), A::Error> {
        while let Some(json) = values.next_element()? {
            self.add(json).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_text_json_binary_or_a_tombstone() {
        let cases: [(&str, Option<&[u8]>); 7] = [
            (r#"{"value":"a\n\u00e9"}"#, Some("a\né".as_bytes())),
            (r#"{"value":""}"#, Some(b"")),
            (r#"{"value":"null"}"#, Some(b"null")),
            (r#"{"value": null ,"tombstone":true}"#, None),
            (r#"{"value":null,"value_base64":"/w\nA="}"#, Some(b"\xff\0")),
            (
                r#"{"value":100000000000000000001.10}"#,
                Some(b"100000000000000000001.10"),
            ),
            (
                r#"{"value":{"z": "\" \\", "a": [1, 2]}}"#,
                Some(br#"{"z":"\" \\","a":[1,2]}"#),
            ),
        ];
        for (text, value) in cases {
            assert_eq!(parse(text).unwrap().value.as_deref(), value, "{text}");
        }
    }

    #[test]
    fn headers_keep_their_order() {
        let text = r#"{"value":1,"key":7,"headers":{"z":["1",null,{"base64":"/w=="}],"a":2}}"#;
        let draft = parse(text).unwrap();
        let expected = [
            ("z", Some(b'1')),
            ("z", None),
            ("z", Some(255)),
            ("a", Some(b'2')),
        ];
        let expected = expected.map(|(name, byte)| (name.to_owned(), byte.map(|byte| vec![byte])));
        assert_eq!(draft.headers, expected);
        assert_eq!(draft.key.unwrap(), b"7");
    }

    #[test]
    fn mistake_is_refused_with_its_field() {
        for (text, problem) in [
            (r#"{"key":"a"}"#, "`value` is missing"),
            (r#"{"key":"a","value_base64":null}"#, "`value` is missing"),
            (r#"{"key":"a","value":null}"#, "keep `value_base64`"),
            (r#"{"value":null,"tombstone":null}"#, "missing or null"),
            (r#"{"value":1,"tombstone":true}"#, "has no value"),
            (r#"{"tombstone":"false"}"#, "neither true nor false"),
            (r#"{"Key":"a","value":1}"#, "unknown field `Key`"),
            (r#"{"value":1,"value":2}"#, "`value` is given twice"),
            (r#"{"value":1,"value_base64":"/w=="}"#, "not both"),
            (r#"{"value":1,"key_base64":"?"}"#, "`key_base64`: invalid"),
            (r#"{"value":"\ud800"}"#, "`value`: "),
            (r#"{"value":1,"id":7}"#, "`id` is not a UUID"),
            (r#"{"value":1,"headers":["a"]}"#, "names and values"),
            (
                r#"{"value":1,"headers":{"a":[[]]}}"#,
                "`headers`: a: a list",
            ),
            (r#"{"value":1,"headers":{"a":{"b":1}}}"#, "`base64`"),
            (r#"{"records":[]}"#, "jq '.records[]'"),
            (r#"{"value":1}{"value":2}"#, "column 12: trailing"),
            ("{\n\"value\":1,\n}", "line 3 of this record"),
        ] {
            let refused = parse(text).unwrap_err();
            assert!(refused.contains(problem), "{text}: {refused}");
            assert!(!refused.contains(" at line"), "{text}: {refused}");
        }
    }

    #[test]
    fn headers_just_beyond_the_largest_batch_are_refused() {
        let name = "n".repeat(BATCH_BYTES_MAX / 1024 - HEADER_FRAMING_BYTES);
        let empty = "null,".repeat(1023);
        let record = |last| format!(r#"{{"value":1,"headers":{{"{name}":[{empty}"{last}"]}}}}"#);
        assert_eq!(parse(&record("")).unwrap().headers.len(), 1024);
        assert!(
            parse(&record("x"))
                .unwrap_err()
                .contains("no topic accepts")
        );
    }
}
