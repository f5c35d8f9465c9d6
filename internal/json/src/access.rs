//! Access rules, and the history of changes.

use quorate::admin::{AccessRule, HistoryEntry};
use serde::Serialize;

use crate::time::timestamp;

/// One access rule.
#[derive(Debug, Serialize)]
pub struct RuleView<'a> {
    id: u32,
    effect: &'static str,
    principals: &'a str,
    actions: Vec<&'a str>,
    on: &'a str,
    note: &'a str,
}

impl<'a> From<&'a AccessRule> for RuleView<'a> {
    fn from(rule: &'a AccessRule) -> Self {
        Self {
            id: rule.id,
            effect: if rule.denies { "deny" } else { "allow" },
            principals: &rule.principals,
            actions: rule.actions.split(',').collect(),
            on: &rule.on,
            note: &rule.note,
        }
    }
}

/// The output of `quorate cluster history --json`.
#[derive(Debug, Serialize)]
pub struct HistoryView {
    /// The oldest first.
    pub changes: Vec<ChangeView>,
}

/// One change of the cluster.
#[derive(Debug, Serialize)]
pub struct ChangeView {
    /// When it was requested.
    pub time: String,
    /// Its author.
    pub principal: String,
    /// What was done, such as `topic.delete`.
    #[serde(rename = "do")]
    pub action: String,
    /// The topic, broker or principal; empty: the cluster.
    pub on: String,
    /// Human-readable details.
    pub detail: String,
}

impl From<Vec<HistoryEntry>> for HistoryView {
    fn from(entries: Vec<HistoryEntry>) -> Self {
        let changes = entries.into_iter().map(|entry| ChangeView {
            time: timestamp(entry.time),
            principal: entry.principal,
            action: entry.action,
            on: entry.on,
            detail: entry.detail,
        });
        Self {
            changes: changes.collect(),
        }
    }
}
