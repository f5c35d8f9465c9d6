//! Section `subscribe`: start, end, filter, buffer size, and what happens when the subscription
//! falls behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{Blob, Bounded, Offset, PartitionId, RecordFilter, Text};

use crate::config::option_key::OptionKey;
use crate::position::{End, Start};
use crate::text::parse;
use crate::text::parse::MILLISECOND;

/// What a subscription does if its start is no longer in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnTruncated {
    /// Fails with `OffsetOutOfRange`.
    #[default]
    Error,
    /// Reports the gap and continues at the first record in the log.
    Earliest,
    /// Reports the gap and continues at the end of the log.
    Latest,
    /// Like `Earliest` if the start was removed, and like `Error` if it is beyond the end.
    #[doc(hidden)]
    SkipRemoved,
}

/// What the broker does if this subscription does not keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum WhenSlow {
    /// Waits. Records are lost only if retention removes them meanwhile.
    #[default]
    Pause,
    /// Reports the gap and continues at the end of the log.
    SkipToLatest,
    /// Ends the subscription with `SlowConsumer`.
    Disconnect,
}

#[derive(Debug, Clone)]
pub(crate) struct SubscribeOptions {
    pub(crate) from: Start,
    /// The text of a position to resume at, instead of `from`.
    pub(crate) position: Option<String>,
    /// The start of single partitions, instead of `from`.
    pub(crate) positions: BTreeMap<PartitionId, Offset>,
    pub(crate) until: End,
    /// Empty: all partitions.
    pub(crate) partitions: Vec<u32>,
    /// Which records the application gets.
    pub(crate) filter: RecordFilter,
    pub(crate) prefetch_bytes: usize,
    pub(crate) on_truncated: OnTruncated,
    pub(crate) when_slow: WhenSlow,
    pub(crate) ordered_within: Duration,
    /// How many subscribers the cluster counts for the subscription.
    pub(crate) audience: u32,
    /// Whose memory its pages take in a gateway, if not that of the client's caller.
    pub(crate) counted_for: Option<Arc<str>>,
}

impl Default for SubscribeOptions {
    fn default() -> Self {
        Self {
            from: Start::Latest,
            position: None,
            positions: BTreeMap::new(),
            until: End::Never,
            partitions: Vec::new(),
            filter: RecordFilter::default(),
            prefetch_bytes: 4 << 20,
            on_truncated: OnTruncated::Error,
            when_slow: WhenSlow::Pause,
            ordered_within: Duration::ZERO,
            audience: 1,
            counted_for: None,
        }
    }
}

impl SubscribeOptions {
    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new(
            "from",
            "latest",
            "`earliest`, `latest`, `offset:N`, `last:N`, `time:T`: T is a time as `2026-01-31T12:00:00Z` or `-1h`",
        ),
        OptionKey::new(
            "until",
            "",
            "`tail` (the end at the start of the subscription), `offset:N` or `time:T`; without it, there is no end",
        ),
        OptionKey::new(
            "position",
            "",
            "continues at a stored `Position`, instead of `from`",
        ),
        OptionKey::new("partitions", "all", "`all`, or numbers: `0,2`"),
        OptionKey::new("only_key", "", "only the records with this key"),
        OptionKey::new(
            "only_header",
            "",
            "only the records with all of these headers: `name=value,name=value`; a comma in a value is written twice",
        ),
        OptionKey::new(
            "prefetch_bytes",
            "4MiB",
            "bytes that are received before the program asks for them, from 64KiB to 1GiB",
        ),
        OptionKey::new(
            "on_truncated",
            "error",
            "if the start is no longer in the log: `error`, or report a gap and continue at `earliest` or `latest`",
        ),
        OptionKey::new(
            "when_slow",
            "pause",
            "if the program does not keep up: `pause`, `skip_to_latest` or `disconnect`",
        ),
        OptionKey::new(
            "ordered_within_ms",
            "0",
            "orders the records of several partitions by time, and waits at most this long for late ones; 0: no order",
        ),
    ];
    const TRUNCATED: &[(&str, OnTruncated)] = &[
        ("error", OnTruncated::Error),
        ("earliest", OnTruncated::Earliest),
        ("latest", OnTruncated::Latest),
    ];
    const SLOW: &[(&str, WhenSlow)] = &[
        ("pause", WhenSlow::Pause),
        ("skip_to_latest", WhenSlow::SkipToLatest),
        ("disconnect", WhenSlow::Disconnect),
    ];

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        match key {
            "from" => self.from = text.parse()?,
            "until" => self.until = text.parse()?,
            "position" => self.position = Some(text.to_owned()),
            "partitions" => self.partitions = partitions(text)?,
            "only_key" if text.is_empty() => {
                return Err("the key is empty; write the key of the records to receive".to_owned());
            }
            "only_key" => self.only_key(text.to_owned().into())?,
            "only_header" => self.only_headers(text)?,
            "prefetch_bytes" => {
                self.prefetch_bytes = parse::bytes_between(text, 1 << 16, 1 << 30)?;
            }
            "on_truncated" => self.on_truncated = parse::word(text, Self::TRUNCATED)?,
            "when_slow" => self.when_slow = parse::word(text, Self::SLOW)?,
            "ordered_within_ms" => {
                self.ordered_within = parse::duration(text, MILLISECOND)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Limits the subscription to the records with this key.
    pub(crate) fn only_key(&mut self, key: Bytes) -> Result<(), String> {
        let key = Blob::new(key).map_err(|error| format!("the key is too long: {error}"))?;
        self.filter.key = Some(key);
        Ok(())
    }

    /// Limits the subscription to the records that have this header too.
    pub(crate) fn only_header(&mut self, name: &str, value: Bytes) -> Result<(), String> {
        if name.is_empty() {
            return Err("the name of the header is empty".to_owned());
        }
        let name = Text::try_from(name)
            .map_err(|error| format!("the name of the header is too long: {error}"))?;
        let value = Blob::new(value)
            .map_err(|error| format!("the value of header `{name}` is too long: {error}"))?;
        let mut headers = self.filter.headers.to_vec();
        headers.push((name, value));
        self.filter.headers = Bounded::new(headers)
            .map_err(|error| format!("there are too many headers: {error}"))?;
        Ok(())
    }

    /// Reads `name=value,name=value`, and replaces the headers that were set before.
    fn only_headers(&mut self, text: &str) -> Result<(), String> {
        let mut read = Self::default();
        for part in split_at_single_commas(text) {
            let Some((name, value)) = part.split_once('=').filter(|(name, _)| !name.is_empty())
            else {
                return Err(format!(
                    "`{part}` is not a header; write name=value, or name=value,name=value for several"
                ));
            };
            read.only_header(name, value.to_owned().into())?;
        }
        self.filter.headers = read.filter.headers;
        Ok(())
    }
}

/// The parts of a list. Two commas in a row are one comma in a part.
fn split_at_single_commas(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        if character == ',' && characters.next_if_eq(&',').is_none() {
            parts.push(String::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(character);
        }
    }
    parts
}

fn partitions(text: &str) -> Result<Vec<u32>, String> {
    if text == "all" {
        return Ok(Vec::new());
    }
    text.split(',')
        .map(|part| parse::count(part.trim()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(options: &SubscribeOptions) -> Vec<(&str, &[u8])> {
        let headers = options.filter.headers.iter();
        headers
            .map(|(name, value)| (name.as_str(), value.as_bytes()))
            .collect()
    }

    #[test]
    fn header_list_is_split_at_single_commas() {
        let mut options = SubscribeOptions::default();
        assert_eq!(options.set("only_header", "a=1"), Ok(true));
        assert_eq!(headers(&options), [("a", b"1".as_slice())]);
        assert_eq!(options.set("only_header", "a=x,,y=z,b="), Ok(true));
        let expected = [("a", b"x,y=z".as_slice()), ("b", b"".as_slice())];
        assert_eq!(headers(&options), expected);
        assert_eq!(options.only_header("a", Bytes::from_static(b"2")), Ok(()));
        assert_eq!(headers(&options).len(), 3);
    }

    #[test]
    fn wrong_filter_is_refused_and_changes_nothing() {
        let mut options = SubscribeOptions::default();
        options.set("only_header", "a=1").unwrap();
        let many = vec!["a=1"; 17].join(",");
        let long = "x".repeat(5000);
        for (text, reason) in [
            ("", "write name=value"),
            ("refund", "`refund` is not a header; write name=value"),
            ("=refund", "write name=value"),
            ("a=1,", "write name=value"),
            (&many, "17 items exceed the maximum of 16"),
            (&format!("{long}=1"), "5000 bytes of text exceed"),
            (&format!("a={long}"), "5000 bytes exceed"),
        ] {
            let error = options.set("only_header", text).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        assert_eq!(headers(&options), [("a", b"1".as_slice())]);
        assert!(options.set("only_key", &long).is_err());
        assert!(options.set("only_key", "").is_err());
        assert_eq!(options.filter.key, None);
    }
}
