//! The query parameters that choose which records to read.

use quorate::Read;
use serde::Deserialize;

use crate::problem::Problem;
use crate::request::search_cursor::SearchCursor;

/// The largest number of records in one page.
const RECORDS_MAX: u32 = 10_000;

/// The parameters of `GET /v1/topics/{name}/records`, named like the options of `quorate read`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ReadRange {
    /// Only this partition. Without it, all are read; a page of a topic with several then takes no
    /// offset in from and until.
    pub(crate) partition: Option<u32>,
    /// earliest, latest, offset:N, time:T or last:N; T is RFC 3339 or -1h.
    pub(crate) from: Option<String>,
    /// tail, offset:N or time:T, exclusive.
    pub(crate) until: Option<String>,
    /// The maximum number of records; default 1000.
    #[cfg_attr(test, schemars(range(min = 1, max = RECORDS_MAX)))]
    pub(crate) limit: Option<u32>,
    /// The value `next` of the previous page.
    pub(crate) cursor: Option<String>,
    /// The last N records; the same as from=last:N.
    pub(crate) last_n: Option<u64>,
    /// The same as Last-Event-ID, for clients that cannot send the header. The header takes
    /// precedence.
    #[serde(rename = "lastEventId")]
    pub(crate) last_event_id: Option<String>,
    /// With text/event-stream only. Orders the events of all partitions by time, and waits at most
    /// this many milliseconds, up to 60,000, for a partition whose leader does not respond. Default
    /// 0: no order.
    pub(crate) ordered_within_ms: Option<u64>,
    /// Searches for the records with exactly this key.
    pub(crate) key: Option<String>,
    /// The same as `key`, for any bytes.
    pub(crate) key_base64: Option<String>,
    /// Searches for the records whose key, value or headers contain the bytes of this text, or
    /// whose id it is.
    pub(crate) contains: Option<String>,
    /// The same as `contains`, for any bytes.
    pub(crate) contains_base64: Option<String>,
    /// With `contains`: ignores the case of the letters A to Z.
    pub(crate) ignore_case: Option<bool>,
}

impl ReadRange {
    /// Sets these parameters on `read`.
    pub(crate) fn apply(self, mut read: Read) -> Result<Read, Problem> {
        let cursor = self.cursor.as_deref();
        if cursor.is_some_and(|cursor| SearchCursor::parse(cursor).is_ok()) {
            return Err(Problem::invalid(
                "the `cursor` belongs to a search: repeat its `key` or `contains`",
            ));
        }
        let starts = [
            self.from.is_some(),
            self.cursor.is_some(),
            self.last_n.is_some(),
        ];
        if starts.into_iter().filter(|given| *given).count() > 1 {
            let problem = "`from`, `cursor` and `last_n` each say where to start: give one";
            return Err(Problem::invalid(problem));
        }
        if self.last_event_id.is_some() {
            return Err(Problem::invalid(
                "`lastEventId` is for event streams: send `Accept: text/event-stream`",
            ));
        }
        if self.ordered_within_ms.is_some() {
            return Err(Problem::invalid(
                "`ordered_within_ms` is for event streams: send `Accept: text/event-stream`",
            ));
        }
        if self.cursor.is_some() && self.partition.is_some() {
            return Err(Problem::invalid(
                "the `cursor` already names its partitions: leave out `partition`",
            ));
        }
        if let Some(limit) = self
            .limit
            .filter(|limit| !(1..=RECORDS_MAX).contains(limit))
        {
            let problem = format!("`limit` is {limit}; it must be from 1 to {RECORDS_MAX}");
            return Err(Problem::invalid(problem));
        }
        let options = [
            ("read.partition", self.partition.map(|n| n.to_string())),
            ("read.from", self.from),
            ("read.from", self.last_n.map(|n| format!("last:{n}"))),
            ("read.until", self.until),
            ("read.limit", self.limit.map(|n| n.to_string())),
            ("read.cursor", self.cursor),
        ];
        for (name, value) in options {
            if let Some(value) = value {
                read = read.set(name, &value);
            }
        }
        Ok(read)
    }
}
