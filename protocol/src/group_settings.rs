//! The settings that all members of a consumer group share, and their text form.

use std::fmt;
use std::time::Duration;

use crate::bounded::{Bounded, Text};
use crate::consumer_group::GroupSetting;
use crate::name::TopicName;
use crate::quantity;
use crate::spelling::similar_names;

/// The ordering guarantee of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum GroupOrder {
    /// Partition order: one member at a time owns a partition.
    #[default]
    Partition,
    /// Key order: one member at a time holds the records of a key.
    Key,
    /// No order: the group is a work queue, whose records go to any member, several at a time.
    None,
}

/// Where a consumer group begins in partitions from which it has not consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum GroupStart {
    /// At the first record in the log.
    #[default]
    Earliest,
    /// At the first record that is appended after the group was created.
    Latest,
    /// At the first record appended at this time or later, in microseconds since the Unix epoch.
    Time(u64),
}

/// The settings of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// The ordering guarantee.
    pub order: GroupOrder,
    /// Where the group begins.
    pub from: GroupStart,
    /// After how many failed attempts a record is parked; 0 = never.
    pub retry_attempts_max: u32,
    /// The wait before the second attempt, in milliseconds. It doubles with each further one.
    pub retry_backoff_ms: u64,
    /// The topic that gets a copy of each record that would be parked. Empty: none.
    pub dead_letter: Text<{ TopicName::LEN_MAX }>,
    /// Delete records from the topic once all groups that have a position there are done with them.
    pub release: bool,
    /// Whether each member prefers its topics in the order in which it has named them.
    pub priority: bool,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            order: GroupOrder::Partition,
            from: GroupStart::Earliest,
            retry_attempts_max: 0,
            retry_backoff_ms: 1_000,
            dead_letter: Text::clipped(""),
            release: false,
            priority: false,
        }
    }
}

/// Why a setting of a consumer group was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("group.{name}: {why}")]
pub struct GroupSettingError {
    name: String,
    why: String,
}

impl GroupSettingError {
    /// The cause, without the name of the setting.
    pub fn why(&self) -> &str {
        &self.why
    }
}

const NAMES: [&str; 7] = [
    "order",
    "from",
    "retry_attempts_max",
    "retry_backoff_ms",
    "dead_letter",
    "release",
    "priority",
];
/// Settings that never change, because the group's positions were stored with them.
const FIXED: [&str; 2] = ["order", "from"];
const ATTEMPTS_MAX: u32 = 1_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

impl GroupSettings {
    /// The names of all settings.
    #[doc(hidden)]
    pub const NAMES: [&str; 7] = NAMES;

    /// Whether a consumer group has a setting of this name.
    pub fn has(name: &str) -> bool {
        NAMES.contains(&name)
    }

    /// Sets one setting by its name, without the prefix `group.`.
    ///
    /// # Errors
    /// There is no such setting, or the value is not valid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), GroupSettingError> {
        let value = value.trim();
        let refused = |why: String| GroupSettingError {
            name: name.to_owned(),
            why,
        };
        match name {
            "order" => {
                self.order = match value {
                    "partition" => GroupOrder::Partition,
                    "key" => GroupOrder::Key,
                    "none" => GroupOrder::None,
                    _ => {
                        return Err(refused(format!(
                            "`{value}` is not an order: use `partition`, `key` or `none`"
                        )));
                    }
                }
            }
            "from" => self.from = GroupStart::parse(value).map_err(refused)?,
            "retry_attempts_max" => {
                self.retry_attempts_max = number(value, 0, ATTEMPTS_MAX).map_err(refused)?;
            }
            "retry_backoff_ms" => {
                self.retry_backoff_ms = duration(value, 0, DAY_MS).map_err(refused)?;
            }
            "dead_letter" => {
                self.dead_letter = match value {
                    "" => Text::clipped(""),
                    topic => TopicName::try_from(topic)
                        .map_err(|error| refused(error.to_string()))?
                        .to_text(),
                };
            }
            "release" => self.release = flag(value).map_err(refused)?,
            "priority" => self.priority = flag(value).map_err(refused)?,
            _ => {
                let similar = similar_names(name, NAMES);
                let hint = match similar.first() {
                    Some(similar) => format!("there is no such setting; did you mean `{similar}`?"),
                    None => format!("there is no such setting; use one of {}", NAMES.join(", ")),
                };
                return Err(refused(hint));
            }
        }
        Ok(())
    }

    /// The value of a setting as text; `None` if there is no such setting.
    pub fn get(&self, name: &str) -> Option<String> {
        Some(match name {
            "order" => self.order.to_string(),
            "from" => self.from.to_string(),
            "retry_attempts_max" => self.retry_attempts_max.to_string(),
            "retry_backoff_ms" => self.retry_backoff_ms.to_string(),
            "dead_letter" => self.dead_letter.to_string(),
            "release" => self.release.to_string(),
            "priority" => self.priority.to_string(),
            _ => return None,
        })
    }

    /// All settings as texts, but `dead_letter`, `release` and `priority` only if they are set.
    pub fn to_texts(&self) -> Bounded<GroupSetting, 16> {
        let texts = NAMES.iter().filter_map(|name| {
            // A dead-letter topic may have the name `false`.
            let is_set =
                |value: &String| !value.is_empty() && (*name == "dead_letter" || value != "false");
            let value = self.get(name).filter(is_set)?;
            Some(GroupSetting {
                name: Text::clipped(name),
                value: Text::clipped(&value),
            })
        });
        Bounded::clipped(texts)
    }

    /// Applies settings in their text form.
    ///
    /// # Errors
    /// One of them is unknown or not valid.
    pub fn apply(&mut self, texts: &[GroupSetting]) -> Result<(), GroupSettingError> {
        for GroupSetting { name, value } in texts {
            self.set(name.as_str(), value.as_str())?;
        }
        Ok(())
    }

    /// Whether `quorate group set` can change the setting of this name.
    pub fn can_change(name: &str) -> bool {
        !FIXED.contains(&name)
    }

    /// The settings of an existing group after these changes.
    ///
    /// # Errors
    /// One of them is unknown or not valid, or cannot change.
    pub fn changed(&self, changes: &[GroupSetting]) -> Result<Self, GroupSettingError> {
        let mut changed = self.clone();
        changed.apply(changes)?;
        let differs = |name: &&str| changed.get(name) != self.get(name);
        let Some(name) = FIXED.into_iter().find(differs) else {
            return Ok(changed);
        };
        let why = match name {
            "from" => {
                "it matters only when a group is created; `quorate group reset` moves the group"
            }
            _ => "it cannot change; delete the group, or use another name",
        };
        Err(GroupSettingError {
            name: name.to_owned(),
            why: why.to_owned(),
        })
    }
}

impl fmt::Display for GroupOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Partition => "partition",
            Self::Key => "key",
            Self::None => "none",
        })
    }
}

impl fmt::Display for GroupStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Time(micros) => write!(f, "time:{micros}us"),
        }
    }
}

impl GroupStart {
    /// A start in its text form; a time is in microseconds since the Unix epoch, as in
    /// `time:1700000000000000us`.
    ///
    /// # Errors
    /// The text is none of these.
    pub fn parse(value: &str) -> Result<Self, String> {
        match value {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        let micros = value
            .strip_prefix("time:")
            .and_then(|time| time.strip_suffix("us"));
        let micros = micros.and_then(|micros| micros.parse().ok());
        micros.map(Self::Time).ok_or_else(|| {
            format!("`{value}` is not a start of a group: use `earliest`, `latest` or `time:T`")
        })
    }
}

fn flag(value: &str) -> Result<bool, String> {
    let refused = |_| format!("`{value}` is neither `true` nor `false`");
    value.parse().map_err(refused)
}

fn number(value: &str, min: u32, max: u32) -> Result<u32, String> {
    let parsed: Option<u32> = value.parse().ok();
    parsed
        .filter(|number| (min..=max).contains(number))
        .ok_or_else(|| format!("`{value}` is not a number from {min} to {max}"))
}

/// Milliseconds, as a number or with a unit.
fn duration(value: &str, min: u64, max: u64) -> Result<u64, String> {
    let duration = quantity::duration(value, Duration::from_millis(1));
    let millis = duration.and_then(|duration| u64::try_from(duration.as_millis()).ok());
    millis
        .filter(|millis| (min..=max).contains(millis))
        .ok_or_else(|| format!("`{value}` is not a time from {min} to {max} ms"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_survive_their_text_form() {
        let mut settings = GroupSettings::default();
        for (name, value) in [
            ("order", "none"),
            ("from", "time:1700000000000000us"),
            ("retry_attempts_max", "3"),
            ("retry_backoff_ms", "2s"),
            ("release", "true"),
            ("priority", "true"),
        ] {
            settings.set(name, value).unwrap();
        }
        assert_eq!(settings.retry_backoff_ms, 2_000);
        let mut again = GroupSettings::default();
        again.apply(&settings.to_texts()).unwrap();
        assert_eq!(again, settings);
    }

    #[test]
    fn order_and_start_of_a_group_do_not_change() {
        let changed = |name, value| {
            let name = Text::clipped(name);
            let value = Text::clipped(value);
            let changed = GroupSettings::default().changed(&[GroupSetting { name, value }]);
            changed.map_err(|error| error.to_string())
        };
        assert!(changed("priority", "true").unwrap().priority);
        assert_eq!(changed("order", "partition"), Ok(GroupSettings::default()));
        assert!(changed("order", "key").unwrap_err().contains("cannot"));
        assert!(changed("from", "latest").unwrap_err().contains("reset"));
    }

    #[test]
    fn refused_setting_is_named_with_the_cause() {
        let refused = |name: &str, value: &str| {
            let refused = GroupSettings::default().set(name, value);
            refused.unwrap_err().to_string()
        };
        assert_eq!(
            refused("ordr", "partition"),
            "group.ordr: there is no such setting; did you mean `order`?"
        );
        assert_eq!(
            refused("retry_attempts_max", "1001"),
            "group.retry_attempts_max: `1001` is not a number from 0 to 1000"
        );
        assert!(refused("from", "last:5").contains("use `earliest`"));
    }
}
