//! Compares the definitions of topics and groups, setting by setting.

use std::collections::BTreeMap;

use quorate_protocol::{AckLevel, TopicSettings};

/// Settings by name. Equal values have equal texts.
pub type SettingTexts = BTreeMap<String, String>;

/// The settings of `wanted` that `present` lacks, or has with another value.
#[must_use]
pub fn differences(wanted: &SettingTexts, present: &SettingTexts) -> SettingTexts {
    let mut changed = wanted.clone();
    changed.retain(|name, value| present.get(name) != Some(value));
    changed
}

/// The settings that can be changed in an existing topic.
#[must_use]
pub fn changeable(settings: &TopicSettings) -> SettingTexts {
    let ack = match settings.ack {
        AckLevel::NONE => "none",
        AckLevel::LEADER => "leader",
        _ => "quorum",
    };
    let cap = match settings.dedup_ids_max {
        TopicSettings::NO_DEDUP_CAP => "none".to_owned(),
        cap => cap.to_string(),
    };
    let texts = [
        ("retention_bytes", settings.retention_bytes.to_string()),
        ("retention_time_ms", settings.retention_time_ms.to_string()),
        ("ack", ack.to_owned()),
        ("dedup_window_ms", settings.dedup_window_ms.to_string()),
        ("dedup_ids_max", cap),
        ("segment_age_ms", settings.segment_age_ms.to_string()),
        ("record_bytes_max", settings.record_bytes_max.to_string()),
        ("store_publisher", settings.store_publisher.to_string()),
    ];
    texts.map(|(name, value)| (name.to_owned(), value)).into()
}

#[cfg(test)]
mod tests {
    use quorate_protocol::TopicSetting;

    use super::*;

    #[test]
    fn every_setting_that_can_change_is_followed() {
        let fields = TopicSetting::ALL
            .iter()
            .filter(|setting| setting.tag().is_some());
        let mut names: Vec<_> = fields.map(|setting| setting.name).collect();
        names.sort_unstable();
        let followed: Vec<_> = changeable(&TopicSettings::default()).into_keys().collect();
        assert_eq!(followed, names);
    }
}
