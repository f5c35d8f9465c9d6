//! Details of JSON text: nesting, white space, byte-order marks and null fields.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;

/// The record header that names the type of the value, and its value for JSON.
pub(crate) const CONTENT_TYPE: &str = "content-type";
pub(crate) const JSON: &str = "application/json";

/// Some programs on Windows begin text with it. RFC 8259 §8.1 allows parsers to ignore it.
pub(crate) const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The deepest nesting that is accepted.
const DEPTH_MAX: usize = 64;

/// Whether a content type is `application/json` or ends with `+json` (RFC 6839), in any case and
/// with any parameters.
pub(crate) fn is_json_type(content_type: &[u8]) -> bool {
    let media_type = content_type.split(|byte| *byte == b';').next();
    let media_type = media_type.unwrap_or_default().trim_ascii();
    media_type.eq_ignore_ascii_case(JSON.as_bytes())
        || media_type
            .last_chunk::<5>()
            .is_some_and(|suffix| suffix.eq_ignore_ascii_case(b"+json"))
}

/// Deserializes an optional field. Many serializers write `null` for a field that is not set.
pub(crate) fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    value: D,
) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

/// Deserializes a field so that `null` differs from a missing field. Needs `#[serde(default)]`.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    value: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(value).map(Some)
}

/// The value of a number that is whole and not negative, also if it is written as `1000.0` or
/// `1e3`.
pub(crate) fn whole(number: &Number) -> Option<u64> {
    number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0)?;
        format!("{float:.0}").parse().ok()
    })
}

/// Deserializes `ttl_ms` or `delay_ms`, which programs often compute in floating point. Needs
/// `#[serde(default)]`.
pub(crate) fn whole_millis<'de, D: Deserializer<'de>>(value: D) -> Result<Option<u64>, D::Error> {
    let wrong =
        || D::Error::custom("`delay_ms` and `ttl_ms` must be whole numbers of milliseconds");
    let number = Option::<Number>::deserialize(value).map_err(|_| wrong())?;
    number
        .map(|number| whole(&number).ok_or_else(wrong))
        .transpose()
}

/// Tracks whether a scan of JSON text is inside a string.
#[derive(Clone, Copy, Default)]
struct StringScanner {
    inside: bool,
    escaped: bool,
}

impl StringScanner {
    /// Whether this byte belongs to a string, including its quotes.
    fn is_in_string(&mut self, byte: u8) -> bool {
        match (self.inside, self.escaped, byte) {
            (true, true, _) => self.escaped = false,
            (true, false, b'\\') => self.escaped = true,
            (true, false, b'"') => {
                self.inside = false;
                return true;
            }
            (false, _, b'"') => self.inside = true,
            _ => {}
        }
        self.inside
    }
}

/// Whether JSON text is nested at most [`DEPTH_MAX`] deep. Must be checked before parsing, so that
/// neither this program nor a later reader of the value overflows its stack.
pub(crate) fn is_shallow(text: &[u8]) -> bool {
    let (mut scanner, mut depth) = (StringScanner::default(), 0_usize);
    for byte in text {
        if scanner.is_in_string(*byte) {
            continue;
        }
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return false;
        }
    }
    true
}

/// Removes the white space between the tokens of valid JSON text.
pub(crate) fn compact(text: &str) -> String {
    let mut scanner = StringScanner::default();
    let kept = text.chars().filter(|c| {
        scanner.is_in_string(u8::try_from(*c).unwrap_or(b'x')) || !c.is_ascii_whitespace()
    });
    kept.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_removes_space_outside_strings_only() {
        let text = " { \"a b\" : [ 1 , \"x \\\" y\\\\\" , \"\u{e9} z\" ] } ";
        assert_eq!(compact(text), "{\"a b\":[1,\"x \\\" y\\\\\",\"\u{e9} z\"]}");
    }

    #[test]
    fn depth_ignores_brackets_inside_strings() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(is_shallow(nested(DEPTH_MAX).as_bytes()));
        assert!(!is_shallow(nested(DEPTH_MAX + 1).as_bytes()));
        let text = format!("[\"{}\", \"\\\"{}\"]", "[".repeat(200), "{".repeat(200));
        assert!(is_shallow(text.as_bytes()));
        assert!(is_shallow("[1],".repeat(1_000).as_bytes()));
    }

    #[test]
    fn usual_spellings_of_the_json_type_are_known() {
        for (content_type, is_json) in [
            ("application/json", true),
            (" Application/JSON ; charset=utf-8", true),
            ("application/cloudevents+json;charset=UTF-8", true),
            ("application/json-seq", false),
            ("application/jsonl", false),
            ("text/plain; of=application/ld+json", false),
            ("", false),
        ] {
            assert_eq!(
                is_json_type(content_type.as_bytes()),
                is_json,
                "{content_type}"
            );
        }
    }
}
