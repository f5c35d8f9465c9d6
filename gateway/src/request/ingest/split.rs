//! Cuts a body into the values of its messages, and checks all of them.

use std::fmt;

use quorate::MessageId;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::problem::Problem;
use crate::request::ingest::cloud_event;
use crate::request::json::{BYTE_ORDER_MARK, is_shallow};
use crate::request::message::MESSAGES_MAX;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum BodySplit {
    None,
    Lines,
    Array,
}

/// What each value must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueSyntax {
    Any,
    Json,
    CloudEvent,
}

#[derive(Debug)]
pub(crate) struct BodyValue<'a> {
    pub(super) bytes: &'a [u8],
    /// The message id, if the value is a CloudEvent.
    pub(super) event_id: Option<MessageId>,
}

impl ValueSyntax {
    fn check(self, bytes: &[u8]) -> Result<BodyValue<'_>, String> {
        let mut event_id = None;
        if self != Self::Any {
            let text = without_mark(bytes);
            if !is_shallow(text) {
                return Err("the JSON is nested too deeply".to_owned());
            }
            serde_json::from_slice::<&RawValue>(text).map_err(|error| {
                // The caller names the line of the body.
                format!("invalid JSON: {error}").replace(" at line 1 column", " at column")
            })?;
            if self == Self::CloudEvent {
                event_id = Some(cloud_event::id_in_json(text)?);
            }
        }
        Ok(BodyValue { bytes, event_id })
    }
}

impl BodySplit {
    pub(super) fn values(
        self,
        body: &[u8],
        syntax: ValueSyntax,
    ) -> Result<Vec<BodyValue<'_>>, Problem> {
        match (self, body) {
            (Self::None, _) => Ok(vec![syntax.check(body).map_err(Problem::invalid)?]),
            (_, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => {
                Err(Problem::invalid("the body is UTF-16: send it as UTF-8"))
            }
            (_, [0x1f, 0x8b, ..]) => Err(Problem::invalid(
                "the body is compressed: send it with the header `Content-Encoding: gzip`",
            )),
            (Self::Lines, _) => check_all(lines(body), "line", syntax),
            (Self::Array, _) => check_all(elements(body)?, "element", syntax),
        }
    }
}

/// Blank parts give no value, but count in the numbers of errors.
fn check_all<'a>(
    parts: impl IntoIterator<Item = &'a [u8]>,
    unit: &str,
    syntax: ValueSyntax,
) -> Result<Vec<BodyValue<'a>>, Problem> {
    let mut values = Vec::new();
    for (number, part) in (1_usize..).zip(parts) {
        if part.trim_ascii_start().is_empty() {
            continue;
        }
        if values.len() == MESSAGES_MAX {
            return Err(Problem::too_large(format!(
                "the body has more than {MESSAGES_MAX} {unit}s: send them in several requests"
            )));
        }
        let invalid = |reason| Problem::invalid(format!("{unit} {number}: {reason}"));
        values.push(syntax.check(part).map_err(invalid)?);
    }
    Ok(values)
}

fn without_mark(text: &[u8]) -> &[u8] {
    let mark = BYTE_ORDER_MARK.as_bytes();
    text.strip_prefix(mark).unwrap_or(text)
}

/// Concatenated files have a byte-order mark in later lines too.
fn lines(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    body.split(|byte| *byte == b'\n')
        .map(|line| without_mark(line.strip_suffix(b"\r").unwrap_or(line)))
}

fn elements(body: &[u8]) -> Result<Vec<&[u8]>, Problem> {
    let invalid = |error| Problem::invalid(format!("the body is not a JSON array: {error}"));
    let mut parser = serde_json::Deserializer::from_slice(without_mark(body));
    let elements = parser.deserialize_seq(ElementsVisitor).map_err(invalid)?;
    parser.end().map_err(invalid)?;
    Ok(elements)
}

/// Keeps at most one element beyond the limit, which is enough to refuse the body.
struct ElementsVisitor;

impl<'de> Visitor<'de> for ElementsVisitor {
    type Value = Vec<&'de [u8]>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = array.next_element::<&RawValue>()? {
            if elements.len() <= MESSAGES_MAX {
                elements.push(element.get().as_bytes());
            }
        }
        Ok(elements)
    }
}
