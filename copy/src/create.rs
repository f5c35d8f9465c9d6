//! Copies a cluster into a backup, one round at a time.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_protocol::{PartitionId, RecordBatch};

use crate::backup::{BackupWriter, TopicWriter};
use crate::completeness::Completeness;
use crate::error::{Error, Result};
use crate::point::{Files, Point, TopicPoint};
use crate::source::{Sink, SourceCluster, TopicRead, keep_earlier_positions};
use crate::store::Store;

/// How many topics are copied at the same time.
const TOPICS_MAX: usize = 3;
/// A cluster in which nothing changes gets a point this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A topic is copied anew when its files are this many times its size, plus [`WASTE_BYTES`].
const WASTE_FACTOR: u64 = 3;
const WASTE_BYTES: u64 = 64 * 1024 * 1024;

/// Adds points to the backup of a cluster.
#[derive(Debug)]
pub struct BackupJob {
    source: SourceCluster,
    writer: BackupWriter,
    /// Whether the last round has failed, so that the store may hold more than the writer knows.
    failed: bool,
}

impl BackupJob {
    /// Opens the backup of `source` in `store`, or creates it.
    ///
    /// # Errors
    /// The client is no administrator, or as for [`BackupWriter::open`].
    pub async fn open(source: SourceCluster, store: Store) -> Result<Self> {
        // A client that may not copy leaves no files.
        source.client().copies().groups().await?;
        let cluster = source.client().admin().cluster().await?;
        let id = cluster.id.ok_or_else(|| {
            Error::refused(
                "the cluster has no id yet",
                "wait until `quorate cluster status` answers",
            )
        })?;
        let writer = BackupWriter::open(store, &cluster.name, id).await?;
        let complete = writer.previous().filter(|point| point.lacks().is_empty());
        let until = complete.map(|point| point.time_us);
        source
            .progress()
            .update(|counters| counters.complete_until_us = until);
        Ok(Self {
            source,
            writer,
            failed: false,
        })
    }

    /// Whether the backup has no point yet.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.writer.previous().is_none()
    }

    /// Copies what is new, and writes a point. With `skip_idle` there is no point if nothing has changed since a recent one.
    ///
    /// # Errors
    /// The cluster does not answer, or the store cannot be written. The next round continues after the last file.
    pub async fn round(&mut self, skip_idle: bool) -> Result<Option<Point>> {
        let result = Box::pin(self.try_round(skip_idle)).await;
        self.failed = result.is_err();
        self.source
            .record(result.as_ref().ok().map(|(_, result)| result));
        result.map(|(point, _)| point)
    }

    /// Deletes what is not needed to restore any time of the last `keep`. Returns the number of deleted points.
    ///
    /// # Errors
    /// As for [`BackupWriter::expire`].
    pub async fn expire(&mut self, keep: Duration) -> Result<u64> {
        let keep = u64::try_from(keep.as_micros()).unwrap_or(u64::MAX);
        let result = self
            .writer
            .expire(self.source.now_us().saturating_sub(keep))
            .await;
        self.failed |= result.is_err();
        result
    }

    /// Lets the next writer begin at once.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn close(self) -> Result<()> {
        self.writer.close().await
    }

    async fn try_round(&mut self, skip_idle: bool) -> Result<(Option<Point>, Completeness)> {
        if self.failed {
            self.writer.reload().await?;
        }
        let (mut point, census) = self.source.survey_all().await?;
        let previous = self.writer.previous();
        self.source
            .progress()
            .begin(offsets_to_read(&point, previous));
        let (this, round_us) = (&*self, point.time_us);
        let copies =
            stream::iter(&mut point.topics).map(|topic| Box::pin(this.copy_topic(topic, round_us)));
        // A failure cancels no other topic, whose file could otherwise appear during the next round.
        let mut results = copies.buffer_unordered(TOPICS_MAX);
        let mut new_bytes: Result<u64> = Ok(0);
        while let Some(result) = results.next().await {
            new_bytes = new_bytes.and_then(|sum| Ok(sum + result?));
        }
        drop(results);
        point.new_bytes = new_bytes?;
        let reasons = std::collections::BTreeMap::new();
        let result = self.source.compare(&census, &mut point, &reasons).await?;
        keep_earlier_positions(&mut point, previous);
        point.finished_us = self.source.now_us();
        let is_recent = |previous: &Point| self.source.age_of(previous.time_us) < IDLE_INTERVAL;
        if skip_idle
            && previous.is_some_and(|previous| is_recent(previous) && is_same(&point, previous))
        {
            return Ok((None, result));
        }
        Ok((Some(self.writer.commit(point).await?.clone()), result))
    }

    async fn copy_topic(&self, topic: &mut TopicPoint, round_us: u64) -> Result<u64> {
        let mut files = self.writer.topic(topic.id, round_us).await?;
        let mut outcome = match self.is_wasteful(topic, files.files()).await {
            true => TopicRead::Anew("its files hold mostly deleted records".to_owned()),
            false => self.read(topic, &mut files, round_us).await?,
        };
        // With nothing held, the next reading cannot differ from the copy.
        while let TopicRead::Anew(reason) = outcome {
            tracing::warn!("copying the topic {} anew: {reason}", topic.name);
            files.restart().await?;
            let ranges = topic.partitions.iter();
            let offsets: u64 = ranges
                .map(|range| range.end.distance_from(range.start))
                .sum();
            self.source
                .progress()
                .update(|counters| counters.total += offsets);
            outcome = self.read(topic, &mut files, self.source.now_us()).await?;
        }
        files.finish(topic).await
    }

    async fn read(
        &self,
        topic: &mut TopicPoint,
        files: &mut TopicWriter<'_>,
        round_us: u64,
    ) -> Result<TopicRead> {
        let held = files.held().to_vec();
        self.source.read_topic(topic, &held, round_us, files).await
    }

    async fn is_wasteful(&self, topic: &TopicPoint, files: &Files) -> bool {
        let complete = topic
            .partitions
            .iter()
            .all(|partition| partition.incomplete.is_none());
        if !complete || files.first_batch_bytes == 0 || !exceeds(files, files.first_batch_bytes) {
            return false;
        }
        // Without the size, the question is asked again in the next round.
        let described = self.source.client().admin().topic(&topic.name).await;
        described.is_ok_and(|described| {
            let known = described
                .partitions
                .iter()
                .all(|partition| partition.leader.is_some());
            known && exceeds(files, described.summary.bytes)
        })
    }
}

impl Sink for TopicWriter<'_> {
    async fn push(&mut self, partition: PartitionId, batch: &RecordBatch) -> Result<()> {
        Self::push(self, partition, batch).await
    }
}

const fn exceeds(files: &Files, topic_bytes: u64) -> bool {
    files.batch_bytes.saturating_sub(WASTE_BYTES) > topic_bytes.saturating_mul(WASTE_FACTOR)
}

fn offsets_to_read(point: &Point, previous: Option<&Point>) -> u64 {
    let of_topic = |topic: &TopicPoint| -> u64 {
        let before = previous.and_then(|point| point.topic(topic.id));
        let mut before = before.into_iter().flat_map(|topic| &topic.partitions);
        let counts = topic.partitions.iter().map(|partition| {
            let held = before.next().map(|held| held.end).unwrap_or_default();
            partition.end.distance_from(held.max(partition.start))
        });
        counts.sum()
    };
    point.topics.iter().map(of_topic).sum()
}

/// Whether two points differ only in their times.
fn is_same(one: &Point, other: &Point) -> bool {
    let timeless = |point: &Point| {
        let mut topics = point.topics.clone();
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.read_us = 0;
        }
        topics
    };
    (&one.groups, &one.access) == (&other.groups, &other.access) && timeless(one) == timeless(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_wasteful_just_beyond_the_limit() {
        let files = |batch_bytes| Files {
            batch_bytes,
            ..Files::default()
        };
        assert!(!exceeds(&files(WASTE_BYTES + 300), 100));
        assert!(exceeds(&files(WASTE_BYTES + 301), 100));
    }
}
