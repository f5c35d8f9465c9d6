//! The table of topic settings: the name, type, default and description of each, and whether it can
//! be changed later.
//!
//! Clients take their `topic.*` options and help texts from it, brokers the settings that they can
//! change, and `docs/reference/topic-settings.md` is generated from it.

use std::time::Duration;

use crate::produce::AckLevel;
use crate::quantity;
use crate::topology::TopicSettings;

/// One setting of a topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicSetting {
    /// The name, without the prefix `topic.`.
    pub name: &'static str,
    /// The type of its value.
    pub kind: SettingKind,
    /// The default, as text.
    pub default: &'static str,
    /// What it does, in Markdown.
    pub about: &'static str,
    /// How it is changed in an existing topic.
    pub update: SettingUpdate,
}

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// A whole number.
    Count,
    /// A number of bytes.
    Size,
    /// A duration, in milliseconds unless it has a unit.
    Duration,
    /// An acknowledgement level.
    Level,
    /// A storage mode.
    Storage,
    /// A flush policy.
    Flush,
    /// `true` or `false`.
    Flag,
}

/// How a setting is changed in an existing topic.
#[derive(Clone, Copy, Debug)]
pub enum SettingUpdate {
    /// It cannot be changed.
    Never,
    /// Partitions are added.
    Partitions,
    /// Replicas are added or removed.
    Replicas,
    /// A field of [`TopicSettings`] is replaced.
    Field {
        /// Identifies the setting in the metadata log. Never changed or reused.
        tag: u8,
        /// Sets the field. Returns `None` if the value is out of range.
        set: fn(&mut TopicSettings, u64) -> Option<()>,
    },
}

/// The update of a field that is an integer or a flag.
macro_rules! field {
    ($tag:literal, $field:ident) => {
        SettingUpdate::Field {
            tag: $tag,
            set: |settings, value| {
                settings.$field = value.try_into().ok()?;
                Some(())
            },
        }
    };
}

impl TopicSetting {
    /// All settings, in the order of the documentation.
    pub const ALL: &[Self] = &[
        Self {
            name: "partitions",
            kind: SettingKind::Count,
            default: "1",
            about: "how many partitions the topic has",
            update: SettingUpdate::Partitions,
        },
        Self {
            name: "replicas",
            kind: SettingKind::Count,
            default: "0",
            about: "brokers that store each partition; 0: three, or as many as there are",
            update: SettingUpdate::Replicas,
        },
        Self {
            name: "retention_bytes",
            kind: SettingKind::Size,
            default: "0",
            about: "the oldest records are removed when a partition is larger; 0: never",
            update: field!(1, retention_bytes),
        },
        Self {
            name: "retention_time_ms",
            kind: SettingKind::Duration,
            default: "0",
            about: "the time to live of records: older ones are removed; 0: forever",
            update: field!(2, retention_time_ms),
        },
        Self {
            name: "storage",
            kind: SettingKind::Storage,
            default: "file",
            about: "`file`, `memory` (needs `retention_bytes`), or `compacted`: in files, only the newest record of each key",
            update: SettingUpdate::Never,
        },
        Self {
            name: "flush",
            kind: SettingKind::Flush,
            default: "batch",
            about: "`batch`: the disk has a record before it is acknowledged; `interval:D`: it is flushed at this interval",
            update: SettingUpdate::Never,
        },
        Self {
            name: "ack",
            kind: SettingKind::Level,
            default: "quorum",
            about: "the acknowledgement level of producers that do not set one",
            update: SettingUpdate::Field {
                tag: 3,
                set: |settings, value| {
                    settings.ack = AckLevel::new(value.try_into().ok()?);
                    Some(())
                },
            },
        },
        Self {
            name: "dedup_window_ms",
            kind: SettingKind::Duration,
            default: "1h",
            about: "how long the topic remembers message ids",
            update: field!(4, dedup_window_ms),
        },
        Self {
            name: "dedup_ids_max",
            kind: SettingKind::Count,
            default: "none",
            about: "a cap on the message ids that a partition remembers, or `none`; 0: it remembers no ids",
            update: field!(5, dedup_ids_max),
        },
        Self {
            name: "segment_age_ms",
            kind: SettingKind::Duration,
            default: "7d",
            about: "a new segment of the log is started after this time",
            update: field!(6, segment_age_ms),
        },
        Self {
            name: "record_bytes_max",
            kind: SettingKind::Size,
            default: "1MiB",
            about: "the largest record: 1 KiB to 8 MiB",
            update: field!(7, record_bytes_max),
        },
        Self {
            name: "store_publisher",
            kind: SettingKind::Flag,
            default: "false",
            about: "each new record names the principal that has published it",
            update: field!(8, store_publisher),
        },
    ];

    /// The setting with this name, which has no prefix `topic.`.
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|setting| setting.name == name)
    }

    /// The setting with this tag in the metadata log.
    pub fn tagged(tag: u8) -> Option<&'static Self> {
        Self::ALL.iter().find(|setting| setting.tag() == Some(tag))
    }

    /// Its tag in the metadata log, if it is a field that can be changed.
    pub const fn tag(&self) -> Option<u8> {
        match self.update {
            SettingUpdate::Field { tag, .. } => Some(tag),
            SettingUpdate::Never | SettingUpdate::Partitions | SettingUpdate::Replicas => None,
        }
    }

    /// Parses a value of this setting, as [`SettingKind::number`] does. A cap can also be `none`.
    pub fn number(&self, text: &str) -> Option<u64> {
        match (self.name, text) {
            ("dedup_ids_max", "none") => Some(TopicSettings::NO_DEDUP_CAP.into()),
            _ => self.kind.number(text),
        }
    }

    /// Stores a value from [`SettingKind::number`]. Returns `None` if it is out of range, or if the
    /// setting has no tag.
    pub fn apply(&self, settings: &mut TopicSettings, value: u64) -> Option<()> {
        match self.update {
            SettingUpdate::Field { set, .. } => set(settings, value),
            SettingUpdate::Never | SettingUpdate::Partitions | SettingUpdate::Replicas => None,
        }
    }
}

impl SettingKind {
    /// What a valid value looks like, for errors and the documentation.
    pub const fn expected(self) -> &'static str {
        match self {
            Self::Count => "a number",
            Self::Size => "a size such as 10GiB",
            Self::Duration => "a duration such as 30d",
            Self::Level => "one of quorum, leader, none",
            Self::Storage => "one of file, memory, compacted",
            Self::Flush => "batch, or an interval such as interval:100ms",
            Self::Flag => "true or false",
        }
    }

    /// Parses a value into the number that the metadata log stores. Returns `None` for invalid
    /// text, and for storage modes and flush policies, which are never changed.
    pub fn number(self, text: &str) -> Option<u64> {
        match (self, text) {
            (Self::Count, _) => quantity::scaled(text, 1, &[]),
            (Self::Size, _) => quantity::size(text),
            (Self::Duration, _) => quantity::duration(text, Duration::from_millis(1))
                .and_then(|time| u64::try_from(time.as_millis()).ok()),
            (Self::Level, "quorum") => Some(AckLevel::QUORUM.get().into()),
            (Self::Level, "leader") => Some(AckLevel::LEADER.get().into()),
            (Self::Level, "none") => Some(AckLevel::NONE.get().into()),
            (Self::Flag, _) => text.parse::<bool>().ok().map(u64::from),
            (Self::Level | Self::Storage | Self::Flush, _) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;
    use std::fs;

    use super::*;

    const PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/topic-settings.md"
    );
    const HEAD: &str = "\
# Topic settings

A topic gets its settings when it is created, and most of them can be changed later:

```sh
quorate topic create orders --partitions 6 --set topic.dedup_ids_max=50000
quorate topic set orders --retention-time 30d
```

Each setting is also a [client option](client-options.md), which applies to the topics that the client
creates. A number without a unit is in bytes, or in milliseconds if the name ends in `_ms`.
[Manage topics](../operations/manage-topics.md) describes the effects of a change.

| setting | value | default | can be changed | meaning |
|---|---|---|---|---|
";

    fn page() -> String {
        let mut page = HEAD.to_owned();
        for setting in TopicSetting::ALL {
            let changeable = match setting.update {
                SettingUpdate::Never => "no",
                SettingUpdate::Partitions => "only increased",
                SettingUpdate::Replicas | SettingUpdate::Field { .. } => "yes",
            };
            writeln!(
                page,
                "| `topic.{}` | {} | `{}` | {changeable} | {} |",
                setting.name,
                setting.kind.expected(),
                setting.default,
                setting.about
            )
            .unwrap();
        }
        page
    }

    #[test]
    fn topic_settings_page_is_fresh() {
        if std::env::var_os("QUORATE_GENERATE").is_some() {
            fs::write(PAGE, page()).unwrap();
        }
        assert!(
            fs::read_to_string(PAGE).unwrap_or_default() == page(),
            "docs/reference/topic-settings.md is stale: run cargo xtask generate topic-settings"
        );
    }

    #[test]
    fn each_tag_sets_the_field_that_stored_logs_mean() {
        let mut settings = TopicSettings::default();
        for tag in 1..=7 {
            let setting = TopicSetting::tagged(tag).unwrap();
            setting.apply(&mut settings, tag.into()).unwrap();
        }
        let flag = TopicSetting::tagged(8).unwrap();
        flag.apply(&mut settings, 1).unwrap();
        let expected = TopicSettings {
            store_publisher: true,
            retention_bytes: 1,
            retention_time_ms: 2,
            ack: AckLevel::new(3),
            dedup_window_ms: 4,
            dedup_ids_max: 5,
            segment_age_ms: 6,
            record_bytes_max: 7,
            ..TopicSettings::default()
        };
        assert_eq!(settings, expected);
    }

    #[test]
    fn defaults_in_the_table_are_those_of_the_wire_type() {
        for setting in TopicSetting::ALL
            .iter()
            .filter(|setting| setting.tag().is_some())
        {
            let mut settings = TopicSettings::default();
            let value = setting.number(setting.default).unwrap();
            setting.apply(&mut settings, value).unwrap();
            assert_eq!(settings, TopicSettings::default(), "{}", setting.name);
        }
    }
}
