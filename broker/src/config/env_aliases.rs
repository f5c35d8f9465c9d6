//! Compatibility with the environment variables of small in-memory pub/sub servers, and the keys
//! that they map to.
//!
//! They override only defaults, so that a `PORT` meant for another program does not override a
//! configuration file.

use crate::config::error::ConfigError;
use crate::config::raw::{RawSetting, RawValue};
use crate::config::source::SettingSource;

/// (variable, the keys it sets with their values; `{}` stands for the variable's text)
const ALIASES: [(&str, &[(&str, &str)]); 5] = [
    ("PORT", &[("gateway.listen", "0.0.0.0:{}")]),
    ("MAX_TOPICS", &[("limits.topics_max", "{}")]),
    (
        "MAX_SUBSCRIBERS_PER_TOPIC",
        &[("gateway.subscribers_per_topic_max", "{}")],
    ),
    (
        "TOPIC_HISTORY_SIZE",
        &[
            ("limits.memory_topic_records_max", "{}"),
            ("gateway.topic_storage", "memory"),
        ],
    ),
    (
        "SUBSCRIBER_QUEUE_SIZE",
        &[("gateway.subscriber_queue_messages_max", "{}")],
    ),
];

/// The settings in these variables that the higher-precedence `stronger` does not set. An empty
/// variable is an error if it would be used.
pub(crate) fn settings(
    variables: &[(String, String)],
    stronger: &[RawSetting],
    errors: &mut Vec<ConfigError>,
) -> Vec<RawSetting> {
    let from_alias = |(name, keys): &(&str, &'static [(&'static str, &'static str)])| {
        let (name, value) = variables.iter().find(|(known, _)| known == name)?;
        let is_unset = |(key, _): &&(&str, &str)| stronger.iter().all(|set| set.key != *key);
        let mut keys = keys.iter().filter(is_unset).peekable();
        keys.peek()?;
        if value.trim().is_empty() {
            errors.push(ConfigError::EmptyVariable { name: name.clone() });
            return None;
        }
        let setting = |(key, form): &(&str, &str)| RawSetting {
            key: (*key).to_owned(),
            value: RawValue::Text(form.replace("{}", value.trim())),
            source: SettingSource::Env { name: name.clone() },
        };
        Some(keys.map(setting).collect::<Vec<_>>())
    };
    ALIASES.iter().filter_map(from_alias).flatten().collect()
}

/// Whether an environment variable of this name may change a broker's configuration.
#[must_use]
pub fn is_setting(variable: &str) -> bool {
    variable.starts_with("QUORATE_") || ALIASES.iter().any(|(name, _)| *name == variable)
}
