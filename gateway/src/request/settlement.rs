//! The request that settles records of a consumer group: ack, nack, reject or extend.

use std::time::Duration;

use serde::Deserialize;

use crate::request::json::null_as_default;

/// The outcomes of delivered records, by their receipts.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Settle {
    /// Receipts of records that are done.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) ack: Vec<String>,
    /// Records to redeliver.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) nack: Vec<Nack>,
    /// Records to park.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) reject: Vec<Reject>,
    /// Receipts of records that the client still works on.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) extend: Vec<String>,
}

impl Settle {
    /// All receipts.
    pub(crate) fn receipts(&self) -> impl Iterator<Item = &str> {
        let nack = self.nack.iter().map(|nack| nack.receipt.as_str());
        let reject = self.reject.iter().map(|reject| reject.receipt.as_str());
        let ack = self.ack.iter().chain(&self.extend).map(String::as_str);
        ack.chain(nack).chain(reject)
    }
}

/// A record to redeliver.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Nack {
    pub(crate) receipt: String,
    /// The wait before the next attempt. Default: the group's backoff.
    delay_ms: Option<u64>,
    why: Option<String>,
}

impl Nack {
    /// The wait before the next attempt; `None`: the backoff of the group.
    pub(crate) fn delay(&self) -> Option<Duration> {
        self.delay_ms.map(Duration::from_millis)
    }

    pub(crate) fn reason(&self) -> &str {
        let why = self.why.as_deref();
        why.unwrap_or("the client asked for another attempt")
    }
}

/// A record to park.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Reject {
    pub(crate) receipt: String,
    why: Option<String>,
}

impl Reject {
    pub(crate) fn reason(&self) -> &str {
        self.why.as_deref().unwrap_or("the client gave no reason")
    }
}
