//! One topic of a mirror: its settings, its records, and then its positions.

use quorate::copy::TopicDefinition;
use quorate_protocol::{AckLevel, StorageMode, TopicId, TopicSettings};

use crate::error::{Error, Result};
use crate::point::{PartitionPoint, TopicPoint};
use crate::source::{SourceCluster, TopicRead};
use crate::target::{TargetCluster, TargetTopic};

/// What a mirror knows about one copy. It forgets that after an error, and asks the target again.
#[derive(Debug, Default)]
pub(super) struct MirroredTopic {
    open: Option<OpenCopy>,
    /// The id of a copy that cannot be continued, and the reason.
    stopped: Option<(TopicId, String)>,
}

#[derive(Debug)]
struct OpenCopy {
    writer: TargetTopic,
    /// The records that each partition has.
    held: Vec<PartitionPoint>,
    /// The log start and the positions that each partition has.
    written: Vec<PartitionPoint>,
}

impl MirroredTopic {
    /// Whether this knowledge is about the copy with this id.
    pub(super) fn is_of(&self, copy: TopicId) -> bool {
        let open = self.open.as_ref().map(|open| open.writer.id());
        open.or_else(|| self.stopped.as_ref().map(|(id, _)| *id)) == Some(copy)
    }

    /// Creates or changes the copy, which is `present`, and writes the records that it lacks. Afterwards, `topic` says what it holds.
    pub(super) async fn copy_records(
        &mut self,
        (source, target): (&SourceCluster, &TargetCluster),
        topic: &mut TopicPoint,
        present: Option<&TopicDefinition>,
        round_us: u64,
    ) -> Result<()> {
        if let Some((_, reason)) = &self.stopped {
            return Err(cannot_continue(reason));
        }
        match present {
            Some(present) if present.partitions as usize > topic.partitions.len() => {
                return Err(cannot_continue(
                    "the copy has more partitions than its source, so keys would belong to other partitions",
                ));
            }
            Some(present) => follow_settings(target, topic, &present.settings).await?,
            None => target.check_replicas([&*topic]).await?,
        }
        // The copy of a weak topic may have lost records since the last round.
        let is_weak =
            topic.settings.storage == StorageMode::MEMORY || topic.settings.flush_interval_us > 0;
        let mut open = match self.open.take() {
            Some(open) if open.held.len() == topic.partitions.len() && !is_weak => open,
            earlier => OpenCopy::of((source, target), topic, earlier).await?,
        };
        let ranges = topic.partitions.iter().zip(&open.held);
        let offsets =
            ranges.map(|(wanted, held)| wanted.end.distance_from(held.end.max(wanted.start)));
        source
            .progress()
            .update(|counters| counters.total += offsets.sum::<u64>());
        let outcome = source
            .read_topic(topic, &open.held, round_us, &mut open.writer)
            .await?;
        if let TopicRead::Anew(reason) = outcome {
            let error = cannot_continue(&reason);
            self.stopped = Some((open.writer.id(), reason));
            return Err(error);
        }
        open.writer.flush().await?;
        open.writer.close_streams();
        open.held.clone_from(&topic.partitions);
        self.open = Some(open);
        Ok(())
    }

    /// Writes the positions and log starts that have changed. The log start follows only now, because it may have passed the
    /// earlier positions.
    pub(super) async fn copy_positions(&mut self, topic: &TopicPoint) -> Result<()> {
        if let Some(mut open) = self.open.take() {
            open.writer
                .finish_since(&topic.partitions, &open.written)
                .await?;
            open.written.clone_from(&topic.partitions);
            self.open = Some(open);
        }
        Ok(())
    }
}

impl OpenCopy {
    async fn of(
        (source, target): (&SourceCluster, &TargetCluster),
        topic: &mut TopicPoint,
        earlier: Option<Self>,
    ) -> Result<Self> {
        let (writer, before) = match earlier {
            Some(Self { writer, held, .. }) if held.len() == topic.partitions.len() => {
                (writer, held)
            }
            other => {
                let before = other.map(|earlier| earlier.held).unwrap_or_default();
                (target.open_topic(&topic.name, topic).await?, before)
            }
        };
        let written = writer.held().await?;
        let mut held = written.clone();
        let mut before = before.into_iter();
        for (number, (held, wanted)) in (0..).zip(held.iter_mut().zip(&mut topic.partitions)) {
            // Whatever the copy lacks was appended after its last record.
            let appended_us = held
                .last
                .map_or_else(|| u64::from(held.end.get() > 0), |last| last.appended_us);
            let unchanged = before.next().filter(|before| before.end == held.end);
            held.read_us = unchanged.map_or(appended_us, |before| before.read_us);
            if wanted.incomplete.is_none() && wanted.end < held.end {
                // Another mirror may have written since the survey.
                let stored = source
                    .client()
                    .copies()
                    .partition(&topic.name, topic.id, number);
                wanted.end = stored.state().await?.end;
            }
        }
        Ok(Self {
            writer,
            held,
            written,
        })
    }
}

fn cannot_continue(reason: &str) -> Error {
    Error::refused(
        reason,
        "delete the copy in the standby, and the mirror makes a new one",
    )
}

/// Gives a copy the settings of its source. It keeps its own number of replicas.
async fn follow_settings(
    target: &TargetCluster,
    topic: &TopicPoint,
    present: &TopicSettings,
) -> Result<()> {
    let changes = changeable(&topic.settings)
        .into_iter()
        .zip(changeable(present));
    let changes: Vec<_> = changes
        .filter(|(wanted, present)| wanted != present)
        .collect();
    if changes.is_empty() {
        return Ok(());
    }
    let mut request = target.client().admin().alter_topic(&topic.name);
    for ((name, value), _) in changes {
        request = request.set(name, &value);
    }
    request.await?;
    Ok(())
}

/// The settings that can be changed in an existing topic, as text.
fn changeable(settings: &TopicSettings) -> [(&'static str, String); 7] {
    let ack = match settings.ack {
        AckLevel::NONE => "none",
        AckLevel::LEADER => "leader",
        _ => "quorum",
    };
    let cap = match settings.dedup_ids_max {
        TopicSettings::NO_DEDUP_CAP => "none".to_owned(),
        cap => cap.to_string(),
    };
    [
        ("retention_bytes", settings.retention_bytes.to_string()),
        ("retention_time_ms", settings.retention_time_ms.to_string()),
        ("ack", ack.to_owned()),
        ("dedup_window_ms", settings.dedup_window_ms.to_string()),
        ("dedup_ids_max", cap),
        ("segment_age_ms", settings.segment_age_ms.to_string()),
        ("record_bytes_max", settings.record_bytes_max.to_string()),
    ]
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
        let names: Vec<_> = fields.map(|setting| setting.name).collect();
        assert_eq!(
            names,
            changeable(&TopicSettings::default()).map(|(name, _)| name)
        );
    }
}
