//! Cuts a body into the values of its messages, one at a time.

use bytes::{Buf, Bytes};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::problem::Problem;
use crate::request::body::not_utf_8;
use crate::request::json::BYTE_ORDER_MARK;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum BodySplit {
    None,
    Lines,
    Array,
}

/// The values of a body, in order.
#[derive(Clone, Debug)]
pub(super) struct BodyValues {
    split: BodySplit,
    /// Of an array, valid JSON values with commas between them.
    rest: Bytes,
    /// The number of the last line or element. Blank lines give no value, but count here.
    number: usize,
}

impl BodyValues {
    pub(super) fn new(split: BodySplit, body: Bytes) -> Result<Self, Problem> {
        let rest = match (split, &*body) {
            // Lines may have any bytes, but after this mark a newline has two.
            (BodySplit::Lines | BodySplit::Array, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => {
                return Err(not_utf_8(0));
            }
            (BodySplit::Lines | BodySplit::Array, [0x1f, 0x8b, ..]) => {
                return Err(Problem::invalid(
                    "the body is compressed: send it with the header `Content-Encoding: gzip`",
                ));
            }
            (BodySplit::Array, text) => body.slice_ref(between_brackets(text)?),
            (BodySplit::None | BodySplit::Lines, _) => body,
        };
        Ok(Self {
            split,
            rest,
            number: 0,
        })
    }

    /// The problem for a fault in the last value, which says where that is.
    pub(super) fn invalid(&self, reason: String) -> Problem {
        Problem::invalid(match self.split {
            BodySplit::None => reason,
            BodySplit::Lines => format!("line {}: {reason}", self.number),
            BodySplit::Array => format!("element {}: {reason}", self.number),
        })
    }
}

impl Iterator for BodyValues {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let cut = match self.split {
            BodySplit::None => {
                self.number += 1;
                return (self.number == 1).then(|| self.rest.clone());
            }
            BodySplit::Lines => first_line,
            BodySplit::Array => first_element,
        };

        while !self.rest.is_empty() {
            let (value, rest) = cut(&self.rest);
            let is_blank = value.trim_ascii_start().is_empty();
            let value = (!is_blank).then(|| self.rest.slice_ref(value));
            let used = self.rest.len() - rest.len();

            self.rest.advance(used);
            self.number += 1;
            if value.is_some() {
                return value;
            }
        }
        None
    }
}

pub(super) fn without_mark(text: &[u8]) -> &[u8] {
    let mark = BYTE_ORDER_MARK.as_bytes();
    text.strip_prefix(mark).unwrap_or(text)
}

/// The first line and the rest. Concatenated files have a byte-order mark in later lines too.
fn first_line(text: &[u8]) -> (&[u8], &[u8]) {
    let end = memchr::memchr(b'\n', text).map_or(text.len(), |at| at + 1);
    let (line, rest) = text.split_at(end);
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    (without_mark(line.strip_suffix(b"\r").unwrap_or(line)), rest)
}

fn between_brackets(body: &[u8]) -> Result<&[u8], Problem> {
    let array = serde_json::from_slice::<&RawValue>(without_mark(body))
        .map_err(|error| Problem::invalid(format!("the body is not a JSON array: {error}")))?;
    match array.get().as_bytes() {
        [b'[', elements @ .., b']'] => Ok(elements.trim_ascii()),
        _ => Err(Problem::invalid(
            "the body is not a JSON array: send one, or use `split=none`",
        )),
    }
}

/// The first element, and the rest from the start of the next one.
fn first_element(elements: &[u8]) -> (&[u8], &[u8]) {
    let mut parser = serde_json::Deserializer::from_slice(elements);
    let Ok(element) = <&RawValue>::deserialize(&mut parser) else {
        unreachable!("the same parser has accepted the whole array");
    };

    let (element, rest) = elements.split_at(element.get().len());
    let rest = rest.trim_ascii_start();
    (
        element,
        rest.strip_prefix(b",").unwrap_or(rest).trim_ascii_start(),
    )
}
