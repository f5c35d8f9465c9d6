//! The body of a request that names settings of a topic or of a consumer group.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Settings by name.
pub(super) type Settings = BTreeMap<String, Setting>;

/// A number in the unit of its key, `true` or `false`, or text, which may have a unit.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Setting {
    Number(u64),
    Flag(bool),
    Text(String),
}

impl Setting {
    pub(super) fn into_text(self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => flag.to_string(),
            Self::Text(text) => text,
        }
    }
}
