//! The pause and the dead letters of a consumer group.

use quorate::admin::{DeadLetterSummary, GroupPause};
use serde::Serialize;

use crate::time::timestamp;

/// The pause of a consumer group.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PauseView {
    /// When it began.
    pub since: String,
    /// When it ends; null if it lasts until the group is resumed.
    pub until: Option<String>,
}

/// The dead letters of a consumer group. A redrive lowers neither number.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLettersView {
    /// The dead-letter topic.
    pub topic: String,
    /// The dead letters of this group that the brokers have counted since they started.
    pub count: u64,
    /// All records of the topic; null if the caller may neither consume nor monitor it.
    pub topic_records: Option<u64>,
}

/// The output of `quorate group pause --json` and `quorate group resume --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PauseChangeView {
    /// The group.
    pub name: String,
    /// What was done with it.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["pause", "resume"])))]
    pub action: &'static str,
}

impl From<GroupPause> for PauseView {
    fn from(pause: GroupPause) -> Self {
        Self {
            since: timestamp(pause.since),
            until: pause.until.map(timestamp),
        }
    }
}

impl From<&DeadLetterSummary> for DeadLettersView {
    fn from(letters: &DeadLetterSummary) -> Self {
        Self {
            topic: letters.topic.clone(),
            count: letters.count,
            topic_records: letters.topic_records,
        }
    }
}

impl PauseChangeView {
    /// A group that was paused.
    #[must_use]
    pub fn paused(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            action: "pause",
        }
    }

    /// A group that was resumed.
    #[must_use]
    pub fn resumed(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            action: "resume",
        }
    }
}
