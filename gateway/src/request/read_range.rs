//! The query parameters that choose which records to read.

use quorate::Read;
use serde::Deserialize;

use crate::problem::Problem;

/// The largest number of records in one page.
const RECORDS_MAX: u32 = 10_000;

/// The parameters of `GET /v1/topics/{name}/records`, named like the options of `quorate read`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadRange {
    pub(crate) partition: Option<u32>,
    pub(crate) from: Option<String>,
    pub(crate) until: Option<String>,
    pub(crate) limit: Option<u32>,
    pub(crate) cursor: Option<String>,
    pub(crate) last_n: Option<u64>,
    /// For event streams only.
    pub(crate) ordered_within_ms: Option<u64>,
    /// The header `Last-Event-ID`, as replacements for a browser's `EventSource` send it.
    #[serde(rename = "lastEventId")]
    pub(crate) last_event_id: Option<String>,
}

impl ReadRange {
    /// Sets these parameters on `read`.
    pub(crate) fn apply(self, mut read: Read) -> Result<Read, Problem> {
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
                "the `cursor` already names the partition: leave out `partition`",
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
