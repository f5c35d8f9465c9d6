//! Topics and their partitions.

use std::time::{Duration, UNIX_EPOCH};

use quorate::admin::{
    AlteredTopic, CreatedTopic, DeletedRecords, PartitionDescription, TopicDescription,
    TopicSummary,
};
use quorate::{BrokerId, Flush, Storage, TopicDetails, TopicId};
use serde::Serialize;

/// All topics, in the form of `quorate topic list --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicsView {
    /// The topics, sorted by name.
    pub topics: Vec<TopicView>,
}

impl From<&[TopicSummary]> for TopicsView {
    fn from(topics: &[TopicSummary]) -> Self {
        Self {
            topics: topics.iter().map(TopicView::from).collect(),
        }
    }
}

/// A topic in a list.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicView {
    /// The name.
    pub name: String,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas per partition.
    pub replicas: u32,
    /// `file` or `memory`.
    pub storage: &'static str,
    /// `batch`, or `interval:` and the interval.
    pub flush: String,
    /// Default ack level of producers.
    pub ack: &'static str,
    /// Number of records committed since the creation.
    pub records: u64,
    /// Stored bytes.
    pub bytes: u64,
    /// Number of active subscriptions.
    pub subscribers: u64,
}

impl From<&TopicSummary> for TopicView {
    fn from(summary: &TopicSummary) -> Self {
        let settings = &summary.settings;
        Self {
            name: summary.name.clone(),
            partitions: summary.partitions,
            replicas: summary.replicas,
            storage: match settings.storage {
                Storage::File => "file",
                Storage::Memory => "memory",
                Storage::Compacted => "compacted",
                _ => "other",
            },
            flush: match settings.flush {
                Flush::Batch => "batch".to_owned(),
                Flush::Interval(interval) => format!("interval:{}us", interval.as_micros()),
                _ => "other".to_owned(),
            },
            ack: settings.ack.as_str(),
            records: summary.records,
            bytes: summary.bytes,
            subscribers: summary.subscribers,
        }
    }
}

/// A topic with the time for which it really remembers message ids, in the form of
/// `quorate topic describe --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicDetailsView {
    /// The fields of `quorate topic list --json`.
    #[serde(flatten)]
    pub summary: TopicView,
    /// Retention in bytes per partition; 0 = no limit.
    pub retention_bytes: u64,
    /// Retention in milliseconds; 0 = no limit.
    pub retention_time_ms: u64,
    /// How long message ids are remembered, in milliseconds.
    pub dedup_window_ms: u64,
    /// The cap on the message ids that a partition remembers; 4294967295 = no cap.
    pub dedup_ids_max: u32,
    /// Age in milliseconds at which a segment is closed.
    pub segment_age_ms: u64,
    /// The largest allowed record in bytes.
    pub record_bytes_max: u32,
    /// Whether new records name their publisher.
    pub store_publisher: bool,
    /// Id of the topic. A topic that is deleted and created again has a new id.
    pub id: String,
    /// The partitions.
    pub partition_list: Vec<PartitionView>,
    /// How far back all partitions remember message ids, in milliseconds. Less than
    /// `dedup_window_ms` if a cap, storage in memory or a full disk cuts the window short. Null if
    /// a leader did not answer.
    pub dedup_window_actual_ms: Option<u64>,
    /// Id of the topic of which this one was created as a copy, by a mirror or a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
    /// Of a copy: whether it refuses publishers, because it was not promoted yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Of a copy: whether its mirror or restore has ever completed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub was_complete: Option<bool>,
    /// Of a copy that was complete: it has what its source had at this time, by the clock of the
    /// source's cluster (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete_until: Option<String>,
}

impl From<TopicDetails> for TopicDetailsView {
    fn from(details: TopicDetails) -> Self {
        let mark = details
            .marks
            .map(|field| field.marks.first().map(|(_, mark)| *mark));
        let until = mark
            .flatten()
            .map(|mark| UNIX_EPOCH + Duration::from_micros(mark.complete_until_us));
        let described = &details.description;
        let settings = &described.summary.settings;

        Self {
            summary: TopicView::from(&described.summary),
            retention_bytes: settings.retention_bytes,
            retention_time_ms: millis(settings.retention_time),
            dedup_window_ms: millis(settings.dedup_window),
            dedup_ids_max: settings.dedup_ids_max,
            segment_age_ms: millis(settings.segment_age),
            record_bytes_max: settings.record_bytes_max,
            store_publisher: settings.store_publisher,
            id: described.summary.id.to_string(),
            partition_list: described
                .partitions
                .iter()
                .map(PartitionView::from)
                .collect(),
            dedup_window_actual_ms: details.actual_dedup_window.map(millis),
            copy_of: details.copy.as_ref().map(|copy| copy.source.to_string()),
            read_only: details.copy.as_ref().map(|copy| copy.read_only),
            was_complete: mark.map(|mark| mark.is_some()),
            complete_until: until.map(crate::timestamp),
        }
    }
}

/// A partition.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionView {
    /// Number of the partition.
    pub partition: u32,
    /// Id of the leader, if known.
    pub leader: Option<u16>,
    /// Id of the preferred leader.
    pub preferred: Option<u16>,
    /// Term of the leader. Null if unknown.
    pub term: Option<u64>,
    /// Ids of the brokers with a replica.
    pub replicas: Vec<u16>,
    /// Ids of the brokers whose replica is in sync.
    pub in_sync: Vec<u16>,
    /// The first stored offset. Null if unknown.
    pub start_offset: Option<u64>,
    /// The first offset that is not committed. Null if unknown.
    pub high_watermark: Option<u64>,
    /// Stored bytes. Null if unknown.
    pub bytes: Option<u64>,
}

impl From<&PartitionDescription> for PartitionView {
    fn from(described: &PartitionDescription) -> Self {
        let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
        // The first term is 1.
        let had_leader = described.term.get() > 0;
        Self {
            partition: described.partition.get(),
            leader: described.leader.map(BrokerId::get),
            preferred: described.preferred.map(BrokerId::get),
            term: had_leader.then_some(described.term.get()),
            replicas: numbers(&described.replicas),
            in_sync: numbers(&described.in_sync),
            start_offset: had_leader.then_some(described.start_offset.get()),
            high_watermark: had_leader.then_some(described.high_watermark.get()),
            bytes: had_leader.then_some(described.bytes),
        }
    }
}

/// The result of `quorate topic create --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreatedView {
    /// The name.
    pub topic: String,
    /// Id of the topic. It is null for a dry run, which HTTP does not offer.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub id: Option<String>,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas per partition.
    pub replicas: u32,
    /// Whether the topic is new.
    pub created: bool,
}

impl From<&CreatedTopic> for CreatedView {
    fn from(created: &CreatedTopic) -> Self {
        Self {
            topic: created.topic.clone(),
            id: (created.id != TopicId::new(0)).then(|| created.id.to_string()),
            partitions: created.partitions,
            replicas: created.replicas,
            created: created.created,
        }
    }
}

impl CreatedView {
    /// The view of a topic that existed before.
    #[must_use]
    pub fn existing(found: &TopicDescription) -> Self {
        let summary = &found.summary;
        Self {
            topic: summary.name.clone(),
            id: Some(summary.id.to_string()),
            partitions: summary.partitions,
            replicas: summary.replicas,
            created: false,
        }
    }
}

/// The result of `quorate topic set --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlteredView {
    /// The name.
    pub topic: String,
    /// Whether the topic differed from the request.
    pub changed: bool,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas per partition, once the change is complete.
    pub replicas: u32,
    /// Default ack level of producers.
    pub ack: &'static str,
    /// Retention in bytes per partition; 0 = no limit.
    pub retention_bytes: u64,
    /// Retention in milliseconds; 0 = no limit.
    pub retention_time_ms: u64,
    /// How long message ids are remembered, in milliseconds.
    pub dedup_window_ms: u64,
    /// The maximum number of remembered message ids.
    pub dedup_ids_max: u32,
    /// Age in milliseconds at which a segment is closed.
    pub segment_age_ms: u64,
    /// The largest allowed record in bytes.
    pub record_bytes_max: u32,
    /// Whether new records name their publisher.
    pub store_publisher: bool,
    /// Side effects of the change, as sentences.
    pub effects: Vec<String>,
}

impl From<&AlteredTopic> for AlteredView {
    fn from(altered: &AlteredTopic) -> Self {
        let settings = &altered.settings;
        Self {
            topic: altered.topic.clone(),
            changed: altered.changed,
            partitions: altered.partitions,
            replicas: altered.replicas,
            ack: settings.ack.as_str(),
            retention_bytes: settings.retention_bytes,
            retention_time_ms: millis(settings.retention_time),
            dedup_window_ms: millis(settings.dedup_window),
            dedup_ids_max: settings.dedup_ids_max,
            segment_age_ms: millis(settings.segment_age),
            record_bytes_max: settings.record_bytes_max,
            store_publisher: settings.store_publisher,
            effects: altered.effects.clone(),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The output of `quorate topic partition --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyPartitionView {
    /// The topic.
    pub topic: String,
    /// The partition of the key, until the topic gets more partitions.
    pub partition: u32,
}

/// The output of `quorate topic delete-records --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeletedRecordsView<'a> {
    /// The topic.
    pub topic: &'a str,
    /// Whether the records were deleted, not only counted.
    pub changed: bool,
    /// The deleted offsets of each partition.
    pub partitions: Vec<DeletedRangeView>,
}

/// Offsets of a partition whose records were deleted.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeletedRangeView {
    /// The partition.
    pub partition: u32,
    /// The first deleted offset.
    pub from: u64,
    /// The first offset that is kept.
    pub to: u64,
}

impl<'a> DeletedRecordsView<'a> {
    /// What was deleted of a topic, or would be.
    #[must_use]
    pub fn new(topic: &'a str, changed: bool, deleted: &[DeletedRecords]) -> Self {
        let ranges = deleted.iter().map(|range| DeletedRangeView {
            partition: range.partition.get(),
            from: range.from.get(),
            to: range.to.get(),
        });
        Self {
            topic,
            changed,
            partitions: ranges.collect(),
        }
    }
}

/// The records of a topic that were deleted, or would be.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecordDeletionView<'a> {
    /// The other fields.
    #[serde(flatten)]
    pub deleted: DeletedRecordsView<'a>,
    /// Only in a dry run: how many of the records are delayed or parked jobs, as sentences.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effects: Option<Vec<String>>,
}

impl<'a> RecordDeletionView<'a> {
    /// The result of a dry run.
    #[must_use]
    pub fn planned(topic: &'a str, records: &[DeletedRecords], effects: Vec<String>) -> Self {
        Self {
            deleted: DeletedRecordsView::new(topic, false, records),
            effects: Some(effects),
        }
    }

    /// The result of a deletion.
    #[must_use]
    pub fn done(topic: &'a str, records: &[DeletedRecords]) -> Self {
        Self {
            deleted: DeletedRecordsView::new(topic, true, records),
            effects: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Bounded, Offset, PartitionId, Term};
    use serde_json::json;

    use super::*;

    #[test]
    fn offsets_are_null_until_a_leader_has_reported() {
        let view = |term| {
            let described = quorate_protocol::PartitionDescription {
                partition: PartitionId::new(0),
                leader: None,
                preferred: None,
                term: Term::new(term),
                replicas: Bounded::empty(),
                in_sync: Bounded::empty(),
                log_start: Offset::ZERO,
                high_watermark: Offset::ZERO,
                bytes: 0,
            };
            json!(PartitionView::from(&PartitionDescription::from(&described)))
        };

        let (unknown, empty) = (view(0), view(1));
        for field in ["term", "start_offset", "high_watermark", "bytes"] {
            assert!(unknown[field].is_null() && empty[field].is_u64(), "{field}");
        }
    }
}
