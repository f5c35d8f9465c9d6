//! Prints the settings of a topic with their units.

use std::time::Duration;

use quorate::TopicSettings;
use quorate_protocol::quantity::{DURATIONS, SIZES};

/// The value of a setting, such as `7d`; `None` for partitions and replicas, and for settings that
/// cannot change.
fn value(settings: &TopicSettings, name: &str) -> Option<String> {
    Some(match name {
        "retention_time_ms" if settings.retention_time.is_zero() => "unlimited".to_owned(),
        "retention_bytes" if settings.retention_bytes == 0 => "unlimited".to_owned(),
        "dedup_ids_max" if settings.dedup_ids_max == TopicSettings::NO_DEDUP_CAP => {
            "none".to_owned()
        }
        "retention_time_ms" => duration(settings.retention_time),
        "retention_bytes" => size(settings.retention_bytes),
        "dedup_window_ms" => duration(settings.dedup_window),
        "dedup_ids_max" => settings.dedup_ids_max.to_string(),
        "record_bytes_max" => size(settings.record_bytes_max.into()),
        "store_publisher" => settings.store_publisher.to_string(),
        "ack" => settings.ack.as_str().to_owned(),
        _ => return None,
    })
}

/// The line for a setting. The value has a unit of its own, so the name has none.
pub(super) fn line(settings: &TopicSettings, name: &str) -> Option<String> {
    let label = name.trim_end_matches("_ms").replace('_', " ");
    value(settings, name).map(|value| format!("  {label}: {value}"))
}

pub(crate) fn duration(time: Duration) -> String {
    exact(time.as_micros(), DURATIONS.into_iter().rev())
}

pub(crate) fn size(bytes: u64) -> String {
    exact(bytes.into(), SIZES.into_iter())
}

/// The number in the first unit that divides it.
fn exact(number: u128, mut units: impl Iterator<Item = (&'static str, u64)>) -> String {
    match units.find(|(_, factor)| number.is_multiple_of((*factor).into())) {
        Some((unit, factor)) if number > 0 => format!("{}{unit}", number / u128::from(factor)),
        _ => number.to_string(),
    }
}
