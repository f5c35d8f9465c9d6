//! The definition of a topic, a consumer group or a quota: its settings and their text forms.

use std::fmt;
use std::time::{Duration, SystemTime};

use quorate::Start;
use quorate_copy::clock;
use quorate_copy::definitions::{SettingTexts, changeable};
use quorate_protocol::{
    GroupSettings, GroupStart, SettingKind, TopicSetting, TopicSettings, quantity, similar_names,
};

use crate::commands::apply::group_topics;
use crate::commands::topic::limits;
use crate::input::values;

/// The value of a quota's limit that means no limit.
pub(super) const NO_LIMIT: &str = "none";

/// What a definition describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DefinitionKind {
    Topic,
    Group,
    PrincipalQuota,
    TopicQuota,
}

/// One table of a file, or what the cluster has under its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(super) kind: DefinitionKind,
    pub(super) name: String,
    /// In the form of [`DefinitionKind::canonical`].
    pub(super) settings: SettingTexts,
}

impl Definition {
    /// The settings in the order of the documentation.
    pub(super) fn ordered(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let names = self.kind.setting_names().into_iter();
        names.filter_map(|name| Some((name, self.settings.get(name)?.as_str())))
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.table(), self.name)
    }
}

impl DefinitionKind {
    /// The name of its tables in a file.
    pub(super) const fn table(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::PrincipalQuota | Self::TopicQuota => "quota",
        }
    }

    pub(super) const fn is_quota(self) -> bool {
        matches!(self, Self::PrincipalQuota | Self::TopicQuota)
    }

    pub(super) fn setting_names(self) -> Vec<&'static str> {
        match self {
            Self::Topic => TopicSetting::ALL
                .iter()
                .map(|setting| setting.name)
                .collect(),
            Self::Group => [&[group_topics::SETTING], GroupSettings::NAMES.as_slice()].concat(),
            Self::PrincipalQuota => vec!["publish", "deliver", "connections"],
            Self::TopicQuota => vec!["bytes", "topics", "partitions", "min_replicas"],
        }
    }

    /// Checks a value, and returns the one text that all its spellings share.
    pub(super) fn canonical(self, name: &str, text: &str) -> Result<String, String> {
        let names = self.setting_names();
        if !names.contains(&name) {
            return Err(match similar_names(name, names.iter().copied()).first() {
                Some(similar) => format!("there is no such setting; did you mean `{similar}`?"),
                None => format!("there is no such setting; use one of {}", names.join(", ")),
            });
        }
        match self {
            Self::Topic => topic_value(name, text),
            Self::Group if name == "from" => group_start(text),
            Self::Group => {
                let mut settings = GroupSettings::default();
                settings
                    .set(name, text)
                    .map_err(|error| error.why().to_owned())?;
                Ok(group_value(&settings, name))
            }
            Self::PrincipalQuota | Self::TopicQuota => quota_limit(name, text),
        }
    }
}

/// A canonical value with its unit, as it is written in a file.
pub(super) fn readable(kind: DefinitionKind, name: &str, value: &str) -> toml::Value {
    if kind == DefinitionKind::Group && name == group_topics::SETTING {
        return Vec::from_iter(value.split_terminator(',')).into();
    }

    let text = match value.parse::<u64>() {
        // The name of a topic may look like a number or a boolean.
        _ if name == "dead_letter" => return value.into(),
        Ok(millis) if name.ends_with("_ms") => limits::duration(Duration::from_millis(millis)),
        Ok(bytes) if name.contains("bytes") => limits::size(bytes),
        Ok(rate) if matches!(name, "publish" | "deliver") => format!("{}/s", limits::size(rate)),
        _ => value.to_owned(),
    };
    match (text.parse(), text.parse()) {
        (Ok(number), _) => toml::Value::Integer(number),
        (_, Ok(flag)) => toml::Value::Boolean(flag),
        _ => toml::Value::String(text),
    }
}

fn topic_value(name: &str, text: &str) -> Result<String, String> {
    let Some(setting) = TopicSetting::named(name) else {
        unreachable!("the name is one of the table");
    };
    let value = match setting.kind {
        SettingKind::Storage => ["file", "memory", "compacted"]
            .contains(&text)
            .then(|| text.to_owned()),
        SettingKind::Flush if text == "batch" => Some(flush_text(0)),
        SettingKind::Flush => text
            .strip_prefix("interval:")
            .and_then(|interval| quantity::micros(interval, 1_000))
            .filter(|micros| *micros > 0)
            .map(flush_text),
        _ if setting.tag().is_none() => match values::number::<u32>(text)? {
            0 => return Err("it is at least 1; leave it out to get the default".to_owned()),
            count => Some(count.to_string()),
        },
        _ => {
            let mut settings = TopicSettings::default();
            setting
                .number(text)
                .and_then(|number| setting.apply(&mut settings, number))
                .and_then(|()| changeable(&settings).remove(name))
        }
    };
    value.ok_or_else(|| {
        format!(
            "`{text}` is out of range, or not {}",
            setting.kind.expected()
        )
    })
}

pub(super) fn flush_text(interval_us: u64) -> String {
    match interval_us {
        0 => "batch".to_owned(),
        micros => format!(
            "interval:{}",
            limits::duration(Duration::from_micros(micros))
        ),
    }
}

/// The canonical value of a group's setting.
pub(super) fn group_value(settings: &GroupSettings, name: &str) -> String {
    match (name, settings.from, settings.get(name)) {
        ("from", GroupStart::Time(micros), _) => start_text(clock::time_of(micros)),
        (_, _, Some(value)) => value,
        (_, _, None) => unreachable!("a group has the setting {name}"),
    }
}

/// A relative time is refused, because it would differ in each run.
fn group_start(text: &str) -> Result<String, String> {
    match text.parse() {
        Ok(Start::Earliest | Start::Latest) => Ok(text.to_owned()),
        Ok(Start::Time(time)) => Ok(start_text(time)),
        _ => Err(format!(
            "`{text}` is not earliest, latest, or a time such as time:2026-11-20T08:00:00Z"
        )),
    }
}

fn start_text(time: SystemTime) -> String {
    format!("time:{}", quorate_json::timestamp(time))
}

fn quota_limit(name: &str, text: &str) -> Result<String, String> {
    let limit: u64 = match name {
        _ if text == NO_LIMIT => return Ok(NO_LIMIT.to_owned()),
        "publish" | "deliver" => values::bytes(text.strip_suffix("/s").unwrap_or(text))?,
        "bytes" => values::bytes(text)?,
        _ => values::number::<u32>(text)?.into(),
    };
    match limit {
        0 => Err("a limit cannot be 0; write \"none\" for no limit".to_owned()),
        limit => Ok(limit.to_string()),
    }
}
