//! The ETag of a key's message, and the headers `If-Match` and `If-None-Match` (RFC 9110 §13.1).

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, HeaderName};
use quorate::Offset;

/// Identifies one message of a key. The time distinguishes it from the message at the same offset
/// of a deleted topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ETag {
    offset: u64,
    appended_us: u128,
}

impl ETag {
    pub(super) fn new(offset: Offset, appended: SystemTime) -> Self {
        let unix_time = appended.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            offset: offset.get(),
            appended_us: unix_time.as_micros(),
        }
    }
}

impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}-{}\"", self.offset, self.appended_us)
    }
}

/// The entries of a conditional header: `*`, or ETags in their quotes.
#[derive(Debug)]
pub(super) struct ETagList(Vec<String>);

impl ETagList {
    /// `None` if the request does not have the header.
    pub(super) fn of(headers: &HeaderMap, name: &HeaderName) -> Option<Self> {
        headers.get(name)?;
        let lines = headers.get_all(name).iter();
        let entries = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
        let entries = entries.map(|entry| entry.trim().to_owned());
        Some(Self(entries.filter(|entry| !entry.is_empty()).collect()))
    }

    pub(super) fn is_any(&self) -> bool {
        self.0 == ["*"]
    }

    pub(super) fn is_well_formed(&self) -> bool {
        let is_quoted = |entry: &String| {
            strong(entry)
                .strip_prefix('"')
                .is_some_and(|rest| rest.ends_with('"'))
        };
        self.is_any() || (!self.0.is_empty() && self.0.iter().all(is_quoted))
    }

    /// The comparison of `If-None-Match`. Proxies weaken the tag of a response that they compress.
    pub(super) fn matches_weakly(&self, tag: ETag) -> bool {
        let tag = tag.to_string();
        self.is_any() || self.0.iter().any(|entry| strong(entry) == tag)
    }

    /// The comparison of `If-Match`. An offset alone matches too.
    pub(super) fn matches(&self, tag: ETag) -> bool {
        let forms = [tag.to_string(), format!("\"{}\"", tag.offset)];
        self.is_any() || self.0.iter().any(|entry| forms.contains(entry))
    }
}

fn strong(entry: &str) -> &str {
    entry.strip_prefix("W/").unwrap_or(entry)
}
