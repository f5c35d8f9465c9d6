//! Validates a request to create a topic against this broker's limits.
//!
//! Runs before a command is proposed. The limits may differ between brokers, so they must not
//! affect how a command is applied.

use quorate_protocol::{AckLevel, StorageMode, TopicName, TopicSettings};

use crate::config::LimitsConfig;
use crate::metadata::error::MetadataError;
use crate::metadata::state::limits::{PARTITIONS_MAX, REPLICAS_MAX};

/// The configured limits of a broker.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Partitions of one topic.
    pub partitions_per_topic_max: u32,
    /// Partition replicas on this broker.
    pub partitions_max: u32,
    /// Topics in the cluster.
    pub topics_max: u32,
    /// The largest value that a topic may set for its record size.
    pub record_bytes_max: u32,
    /// Partitions of a topic that is created when a client first names it. 0 = such topics are not
    /// created.
    pub auto_create_partitions: u32,
}

impl From<&LimitsConfig> for Limits {
    fn from(limits: &LimitsConfig) -> Self {
        Self {
            partitions_per_topic_max: limits.partitions_per_topic_max,
            partitions_max: limits.partitions_max,
            topics_max: limits.topics_max,
            record_bytes_max: u32::try_from(limits.record_bytes_max.get()).unwrap_or(u32::MAX),
            auto_create_partitions: limits.auto_create_partitions.unwrap_or(0),
        }
    }
}

/// The shortest age at which a segment may be closed.
const SEGMENT_AGE_MS_MIN: u64 = 1_000;
/// The shortest interval between flushes if acks do not wait for them. The timer has no finer
/// resolution.
const FLUSH_INTERVAL_US_MIN: u64 = 50_000;

pub(crate) fn topic_name(name: &str) -> Result<TopicName, MetadataError> {
    TopicName::try_from(name)
        .map_err(|error| MetadataError::invalid(format!("topic name {name:?}: {error}")))
}

/// Refuses `.` and `..` for a new topic or consumer group. Those that exist stay usable.
pub(crate) fn new_name(name: &str) -> Result<(), MetadataError> {
    match name {
        "." | ".." => Err(MetadataError::invalid(format!(
            "`{name}` cannot be a name, because HTTP clients remove it from paths: choose another"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn counts(partitions: u32, replicas: u32, limits: &Limits) -> Result<(), MetadataError> {
    let most = limits.partitions_per_topic_max.min(PARTITIONS_MAX);
    if partitions == 0 || partitions > most {
        return Err(MetadataError::invalid(format!(
            "a topic has 1 to {most} partitions, not {partitions} \
             (limits.partitions_per_topic_max)"
        )));
    }
    if replicas > REPLICAS_MAX {
        return Err(MetadataError::invalid(format!(
            "a partition has at most {REPLICAS_MAX} replicas, not {replicas}"
        )));
    }
    Ok(())
}

/// Checks the settings of a new topic. A client that sets no record size sends the default, which
/// may be above this broker's limit: it is lowered to the limit.
pub(crate) fn settings(
    asked: &TopicSettings,
    limits: &Limits,
) -> Result<TopicSettings, MetadataError> {
    let mut settings = *asked;
    let largest = limits.record_bytes_max;
    if settings.record_bytes_max == TopicSettings::default().record_bytes_max {
        settings.record_bytes_max = settings.record_bytes_max.min(largest);
    }
    weak_storage(&settings)?;
    if ![AckLevel::NONE, AckLevel::LEADER, AckLevel::QUORUM].contains(&settings.ack) {
        return Err(MetadataError::invalid("ack is one of quorum, leader, none"));
    }
    if settings.segment_age_ms < SEGMENT_AGE_MS_MIN {
        return Err(MetadataError::invalid(format!(
            "segment_age_ms is at least {SEGMENT_AGE_MS_MIN}, not {}",
            settings.segment_age_ms
        )));
    }
    if settings.record_bytes_max == 0 || settings.record_bytes_max > largest {
        return Err(MetadataError::invalid(format!(
            "record_bytes_max is 1 to {largest}, not {} (limits.record_bytes_max)",
            settings.record_bytes_max
        )));
    }
    Ok(settings)
}

/// Checks the settings of topics that acknowledge records before the flush, or never flush.
fn weak_storage(settings: &TopicSettings) -> Result<(), MetadataError> {
    let memory = settings.storage == StorageMode::MEMORY;
    let known = [
        StorageMode::FILE,
        StorageMode::MEMORY,
        StorageMode::COMPACTED,
    ];
    if !known.contains(&settings.storage) {
        return Err(MetadataError::invalid(
            "storage is one of file, memory, compacted",
        ));
    }
    if settings.is_compacted() && settings.retention_bytes > 0 {
        return Err(MetadataError::invalid(
            "a topic with storage = \"compacted\" keeps the newest record of each key, so it has no retention_bytes",
        ));
    }
    if settings.is_compacted() && settings.flush_interval_us > 0 {
        return Err(MetadataError::invalid(
            "a topic with storage = \"compacted\" has flush = \"batch\": compaction cannot undo what it did with lost records",
        ));
    }
    if memory && settings.retention_bytes == 0 {
        return Err(MetadataError::invalid(
            "a topic with storage = \"memory\" needs retention_bytes: its memory is limited",
        ));
    }
    let interval = settings.flush_interval_us;
    if interval != 0 && interval < FLUSH_INTERVAL_US_MIN {
        return Err(MetadataError::invalid(format!(
            "flush_interval_us is at least {FLUSH_INTERVAL_US_MIN}, or 0 for a flush before each \
             ack, not {interval}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        partitions_per_topic_max: 8,
        partitions_max: 100,
        topics_max: 100,
        record_bytes_max: 1 << 20,
        auto_create_partitions: 0,
    };

    fn refusal(edit: impl FnOnce(&mut TopicSettings)) -> String {
        let mut changed = TopicSettings::default();
        edit(&mut changed);
        settings(&changed, &LIMITS).unwrap_err().detail
    }

    #[test]
    fn default_settings_are_accepted() {
        let default = TopicSettings::default();
        assert_eq!(settings(&default, &LIMITS), Ok(default));
    }

    #[test]
    fn lowered_record_limit_lowers_the_default_of_new_topics() {
        let limits = Limits {
            record_bytes_max: 1 << 19,
            ..LIMITS
        };
        let accepted = settings(&TopicSettings::default(), &limits).unwrap();
        assert_eq!(accepted.record_bytes_max, 1 << 19);
        let larger = TopicSettings {
            record_bytes_max: (1 << 19) + 1,
            ..TopicSettings::default()
        };
        assert!(settings(&larger, &limits).is_err());
    }

    #[test]
    fn weak_storage_settings_have_limits() {
        let memory = refusal(|settings| settings.storage = StorageMode::MEMORY);
        assert!(memory.contains("needs retention_bytes"), "{memory}");
        let interval = refusal(|settings| settings.flush_interval_us = 1_000);
        assert!(interval.contains("at least 50000"), "{interval}");
        let weak = TopicSettings {
            storage: StorageMode::MEMORY,
            retention_bytes: 1 << 20,
            flush_interval_us: 1_000_000,
            ..TopicSettings::default()
        };
        assert_eq!(settings(&weak, &LIMITS), Ok(weak));
    }

    #[test]
    fn refusal_names_the_configuration_key() {
        assert!(
            refusal(|settings| settings.record_bytes_max = 2 << 20)
                .contains("limits.record_bytes_max")
        );
        let error = counts(9, 1, &LIMITS).unwrap_err();
        assert!(
            error.detail.contains("1 to 8 partitions, not 9"),
            "{}",
            error.detail
        );
        assert!(counts(0, 1, &LIMITS).is_err());
        assert!(counts(8, 17, &LIMITS).is_err());
        assert_eq!(counts(8, 16, &LIMITS), Ok(()));
    }

    #[test]
    fn reserved_and_invalid_names_are_refused() {
        for name in ["", "__offsets", "a b", "ä", &"x".repeat(129)] {
            assert!(topic_name(name).is_err(), "{name}");
        }
        assert!(topic_name("orders.v2_test-1").is_ok());
    }

    #[test]
    fn compacted_topics_are_flushed_before_each_acknowledgement() {
        let refused = refusal(|settings| {
            settings.storage = StorageMode::COMPACTED;
            settings.flush_interval_us = 1_000_000;
        });
        assert!(refused.contains("has flush ="), "{refused}");
    }
}
