//! Bodies of requests about the history of the cluster.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// Asks for the newest changes of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListHistory {
    /// Only changes of this topic, broker or principal, or by this principal; empty = all.
    pub about: Text<160>,
}

/// One change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntryText {
    /// When it was requested, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The principal that requested it, such as `admin/alice`.
    pub principal: Text<160>,
    /// What was done, such as `topic.delete`.
    pub action: Text<32>,
    /// The topic, broker or principal; empty = the cluster.
    pub on: Text<160>,
    /// Human-readable details.
    pub detail: Text<256>,
}

/// The reply to [`ListHistory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryList {
    /// The changes, the newest last.
    pub entries: Bounded<HistoryEntryText, 1000>,
}

bodies! {
    ListHistory,
    HistoryList,
}
