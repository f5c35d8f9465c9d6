//! One topic of a mirror: its settings, its records, and then its positions.

use quorate::copy::TopicDefinition;
use quorate_protocol::{Growths, StorageMode, TopicId, TopicSettings};

use crate::definitions::{changeable, differences};
use crate::destination::{TargetCluster, TargetTopic};
use crate::error::{Error, Result};
use crate::mirror::route::MirrorRoute;
use crate::point::{PartitionPoint, TopicPoint};
use crate::source::TopicRead;

/// Whether a round writes the positions of groups.
#[derive(Clone, Copy, Debug)]
pub(super) enum Positions {
    Follow,
    /// A topic lacks records, among which the results of any group may be.
    Wait,
}

/// What a mirror knows about one copy. Each round compares that with the target.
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
    growths: Growths,
}

impl MirroredTopic {
    /// Whether this knowledge is about the copy with this id.
    pub(super) fn is_of(&self, copy: TopicId) -> bool {
        let open = self.open.as_ref().map(|open| open.writer.id());
        open.or_else(|| self.stopped.as_ref().map(|(id, _)| *id)) == Some(copy)
    }

    /// The groups that have a position in the copy.
    pub(super) fn groups(&self) -> impl Iterator<Item = &String> {
        let partitions = self.open.iter().flat_map(|open| &open.written);
        partitions
            .flat_map(|partition| &partition.positions)
            .map(|position| &position.group)
    }

    /// Gives `group` the positions in `topic` that it has in the copy, so that they stay as they
    /// are. Returns whether it has a position in either.
    pub(super) fn keep_positions(&self, topic: &mut TopicPoint, group: &str) -> bool {
        let mut written = self.open.iter().flat_map(|open| &open.written);
        let mut has_position = false;
        for PartitionPoint { positions, .. } in &mut topic.partitions {
            has_position |= positions.extract_if(.., |new| new.group == group).count() > 0;
            let mut held = written.next().into_iter().flat_map(|held| &held.positions);
            if let Some(old) = held.find(|old| old.group == group) {
                let at = positions.partition_point(|other| other.group < old.group);
                positions.insert(at, old.clone());
                has_position = true;
            }
        }
        has_position
    }

    /// Creates or changes the copy, which is `present`, and writes the records that it lacks.
    /// Afterwards, `topic` says what it holds.
    pub(super) async fn copy_records(
        &mut self,
        route: &MirrorRoute,
        topic: &mut TopicPoint,
        present: Option<&TopicDefinition>,
        round_us: u64,
    ) -> Result<()> {
        let MirrorRoute {
            source,
            target,
            target_name,
            ..
        } = route;
        let cannot_continue = |reason: &str| {
            Error::refused(
                reason,
                format!("delete the copy in {target_name}, and the mirror makes a new one"),
            )
        };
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
        // A weak topic or its copy may have other records at the same offsets.
        let is_weak =
            topic.settings.storage == StorageMode::MEMORY || topic.settings.flush_interval_us > 0;
        let mut earlier = self.open.take();
        let is_current = match &mut earlier {
            Some(open) if open.held.len() == topic.partitions.len() && !is_weak => {
                open.refresh().await?
            }
            _ => false,
        };
        let mut open = match earlier {
            Some(open) if is_current => open,
            earlier => OpenCopy::of(route, topic, earlier).await?,
        };
        open.writer.require_ends(&open.written);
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

    /// Writes the positions and log starts that have changed. The log start follows only now,
    /// because it may have passed the earlier positions. Returns the id of the copy if it has all
    /// records and positions of `topic`.
    pub(super) async fn copy_positions(
        &mut self,
        topic: &TopicPoint,
        positions: Positions,
    ) -> Result<Option<TopicId>> {
        let Some(mut open) = self.open.take() else {
            return Ok(None);
        };
        let pairs = topic.partitions.iter().zip(&open.written);
        let next: Vec<_> = match positions {
            Positions::Follow => topic.partitions.clone(),
            Positions::Wait => pairs
                .map(|(wanted, written)| with_earlier_positions(wanted, written))
                .collect(),
        };
        open.writer.finish_since(&next, &open.written).await?;
        let mut pairs = topic.partitions.iter().zip(&next);
        let is_complete = pairs
            .all(|(wanted, held)| wanted.lack().is_none() && wanted.positions == held.positions);
        open.written = next;
        let id = self.open.insert(open).writer.id();
        Ok(is_complete.then_some(id))
    }
}

/// A partition that keeps the positions of `written`. It follows deletions as far as no group with
/// an outdated position needs the records.
fn with_earlier_positions(wanted: &PartitionPoint, written: &PartitionPoint) -> PartitionPoint {
    let moved = wanted
        .positions
        .iter()
        .filter(|new| !written.positions.contains(new));
    let needed = moved.map(|new| {
        let old = written.positions.iter().find(|old| old.group == new.group);
        old.map_or(written.start, |old| old.committed)
    });
    let start = match wanted.lack() {
        // Its positions may be unknown.
        Some(_) => written.start,
        None => needed.fold(wanted.start, Ord::min).max(written.start),
    };
    PartitionPoint {
        start,
        positions: written.positions.clone(),
        ..wanted.clone()
    }
}

impl OpenCopy {
    /// Reads the log starts and positions again. Returns whether each partition still ends where
    /// the last round has left it.
    async fn refresh(&mut self) -> Result<bool> {
        self.written = self.writer.states().await?;
        let mut pairs = self.held.iter().zip(&self.written);
        Ok(pairs.all(|(held, found)| held.end == found.end))
    }

    async fn of(
        MirrorRoute { source, target, .. }: &MirrorRoute,
        topic: &mut TopicPoint,
        earlier: Option<Self>,
    ) -> Result<Self> {
        let (writer, before) = match earlier {
            Some(Self {
                writer,
                held,
                growths,
                ..
            }) if held.len() == topic.partitions.len() && growths == topic.growths => {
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
            growths: topic.growths.clone(),
        })
    }
}

/// Gives a copy the settings of its source. It keeps its own number of replicas.
async fn follow_settings(
    target: &TargetCluster,
    topic: &TopicPoint,
    present: &TopicSettings,
) -> Result<()> {
    let changes = differences(&changeable(&topic.settings), &changeable(present));
    if changes.is_empty() {
        return Ok(());
    }
    let mut request = target.client().admin().alter_topic(&topic.name);
    for (name, value) in &changes {
        request = request.set(name, value);
    }
    request.await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Offset;

    use super::*;
    use crate::point::PositionPoint;

    fn partition(start: u64, committed: &[u64]) -> PartitionPoint {
        let positions = committed
            .iter()
            .enumerate()
            .map(|(group, committed)| PositionPoint {
                group: group.to_string(),
                committed: Offset::new(*committed),
                cursor: Vec::new(),
            });
        PartitionPoint {
            start: Offset::new(start),
            positions: positions.collect(),
            ..PartitionPoint::default()
        }
    }

    #[test]
    fn deletions_stop_at_a_position_that_waits() {
        let cases: [(&[u64], &[u64], u64); 5] = [
            (&[], &[], 50),
            (&[20], &[20], 50),
            (&[20], &[60], 20),
            (&[55], &[60], 50),
            (&[], &[60], 10),
        ];
        for (written, wanted, start) in cases {
            let next = with_earlier_positions(&partition(50, wanted), &partition(10, written));
            assert_eq!(next, partition(start, written), "{written:?} to {wanted:?}");
        }
        let unknown = PartitionPoint {
            incomplete: Some("no leader".to_owned()),
            ..partition(50, &[])
        };
        assert_eq!(
            with_earlier_positions(&unknown, &partition(10, &[20]))
                .start
                .get(),
            10
        );
    }
}
