//! Reads the records of one topic that a copy lacks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate::copy::StoredPartition;
use quorate_protocol::{GroupPosition, Offset, PartitionId, RecordBatch, TopicSettings};
use tokio::sync::mpsc;

use crate::error::Result;
use crate::point::{LastBatch, PartitionPoint, TopicPoint};
use crate::source::{PAGES_MAX, Sink, SourceCluster};

/// How often the end of a compacted partition is moved in one round.
const CATCH_UPS_MAX: u32 = 32;
/// How long brokers keep the tombstones of a topic without `retention_time_ms`.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// How the reading of a topic has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicRead {
    /// Each partition was read to its end, or is marked as incomplete.
    Done,
    /// What the copy holds cannot be continued, for this reason. It must be made again from the log
    /// start.
    Anew(String),
}

/// Why a partition was not read to its end.
enum Unfinished {
    Failed(String),
    /// The other partitions stop too.
    Topic(TopicRead),
}

impl From<quorate::Error> for Unfinished {
    fn from(error: quorate::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The reading of one partition.
struct Reading<'a> {
    source: &'a SourceCluster,
    stored: StoredPartition,
    number: PartitionId,
    settings: &'a TopicSettings,
    pages: mpsc::Sender<(PartitionId, Vec<RecordBatch>)>,
    round_us: u64,
    /// What the copy holds, with the pages that were sent.
    held: PartitionPoint,
}

impl SourceCluster {
    /// Gives `sink` the batches after `held`, up to the ends of the survey or, in a compacted
    /// topic, further. After [`TopicRead::Done`], the partitions of `topic` say what the copy
    /// holds.
    ///
    /// # Errors
    /// The sink has failed.
    pub async fn read_topic(
        &self,
        topic: &mut TopicPoint,
        held: &[PartitionPoint],
        round_us: u64,
        sink: &mut impl Sink,
    ) -> Result<TopicRead> {
        let (pages, mut received) = mpsc::channel(1);
        let surveyed = &*topic;
        let readings = (0..)
            .zip(&surveyed.partitions)
            .map(move |(number, wanted)| {
                let reading = Reading {
                    source: self,
                    stored: self
                        .client
                        .copies()
                        .partition(&surveyed.name, surveyed.id, number),
                    number: PartitionId::new(number),
                    settings: &surveyed.settings,
                    pages: pages.clone(),
                    round_us,
                    held: held.get(number as usize).cloned().unwrap_or_default(),
                };
                async move { reading.run(wanted).await.map(|point| (number, point)) }
            });
        // The senders are dropped with the stream, which ends the writing.
        let read = async move {
            let readings = stream::iter(readings).buffer_unordered(PAGES_MAX);
            readings.try_collect::<Vec<_>>().await
        };
        let write = async move {
            while let Some((partition, batches)) = received.recv().await {
                for batch in batches {
                    sink.push(partition, &batch).await?;
                }
            }
            Result::<()>::Ok(())
        };
        let (read, written) = tokio::join!(read, write);
        written?;
        Ok(match read {
            Err(outcome) => outcome,
            Ok(mut partitions) => {
                partitions.sort_by_key(|(number, _)| *number);
                topic.partitions = partitions.into_iter().map(|(_, point)| point).collect();
                TopicRead::Done
            }
        })
    }
}

impl Reading<'_> {
    async fn run(mut self, wanted: &PartitionPoint) -> Result<PartitionPoint, TopicRead> {
        self.held.missed = None;
        let result = match &wanted.incomplete {
            Some(why) => Err(Unfinished::Failed(why.clone())),
            None => Box::pin(self.read(wanted)).await,
        };
        let mut point = self.held;
        point.positions.clone_from(&wanted.positions);
        point.incomplete = match result {
            Ok(()) => {
                point.term = wanted.term;
                point.read_us = self.round_us;
                None
            }
            Err(Unfinished::Failed(why)) => Some(why),
            Err(Unfinished::Topic(outcome)) => return Err(outcome),
        };
        if point.read_us == 0 && point.last.is_some() {
            point.read_us = self.round_us;
        }
        point.absent = point.read_us == 0;
        Ok(point)
    }

    async fn read(&mut self, wanted: &PartitionPoint) -> Result<(), Unfinished> {
        let is_new = self.held.read_us == 0 && self.held.end == Offset::ZERO;
        if is_new {
            self.held.start = wanted.start;
            self.held.end = wanted.start;
        }
        self.check_history(wanted).await?;
        self.delete_below(wanted.start).await?;
        let mut until = wanted.end;
        for _ in 0..CATCH_UPS_MAX {
            if !self.read_until(until, is_new).await? {
                return Ok(());
            }
            // A record of a gap may have been removed because of one after the end.
            let end = self.stored.state().await?.end;
            let more = end.distance_from(until);
            self.source
                .progress
                .update(|counters| counters.total += more);
            until = end;
        }
        Err(Unfinished::Failed(
            "compaction removes records faster than they are read".to_owned(),
        ))
    }

    async fn check_history(&self, wanted: &PartitionPoint) -> Result<(), Unfinished> {
        let (number, end) = (self.number, self.held.end);
        if wanted.end < end {
            return Err(anew(format!(
                "partition {number} ends at offset {}, and its copy at {end}",
                wanted.end
            )));
        }
        let unchanged = (wanted.end, wanted.term) == (end, self.held.term)
            && self.held.incomplete.is_none()
            && self.source.trusts_ends.load(Ordering::Relaxed);
        let Some(last) = self
            .held
            .last
            .filter(|last| !unchanged && last.offset >= wanted.start)
        else {
            return Ok(());
        };
        let _page = self.source.pages.acquire().await;
        let page = self.stored.read(last.offset, last.offset.next(), 1).await?;
        match page.batches.first().map(LastBatch::of) {
            Some(found) if found != last => Err(anew(format!(
                "partition {number} has another record at offset {} than its copy",
                last.offset
            ))),
            _ => Ok(()),
        }
    }

    /// A gap may have held the tombstone of a key that the copy has, if the tombstone had time to
    /// expire.
    fn check_tombstones(&self, is_new: bool) -> Result<(), Unfinished> {
        let retention = match self.settings.retention_time_ms {
            0 => TOMBSTONE_RETENTION,
            millis => Duration::from_millis(millis),
        };
        let since = if is_new {
            self.round_us
        } else {
            self.held.read_us
        };
        if self.source.age_of(since) < retention {
            return Ok(());
        }
        Err(if is_new {
            Unfinished::Failed(
                "reading took longer than tombstones are kept, so deletions of keys may be missing"
                    .to_owned(),
            )
        } else {
            anew(format!(
                "partition {} was not read for longer than tombstones are kept (retention_time_ms, or a day), so deletions of keys may be missing",
                self.number
            ))
        })
    }

    /// Returns whether compaction has left a gap.
    async fn read_until(&mut self, until: Offset, is_new: bool) -> Result<bool, Unfinished> {
        let (source, mut has_gap) = (self.source, false);
        while self.held.end < until {
            let _page = source.pages.acquire().await;
            let from = self.held.end;
            let page = self.stored.read(from, until, source.page_bytes).await?;
            if page.from > from {
                self.delete_below(page.from).await?;
            }
            if page.gaps().next().is_some() {
                // Before the page is passed on: a copy that has it would not show the gap again.
                self.check_tombstones(is_new)?;
                has_gap = true;
            }
            let bytes: usize = page.batches.iter().map(|batch| batch.len()).sum();
            let records = page
                .batches
                .iter()
                .map(|batch| u64::from(batch.record_count()));
            let records: u64 = records.sum();
            source.rate.pass(bytes).await;
            self.held.last = page.batches.last().map(LastBatch::of).or(self.held.last);
            self.held.end = page.next;
            if self.pages.send((self.number, page.batches)).await.is_err() {
                // The sink has failed, and its error is the result.
                return Err(Unfinished::Topic(TopicRead::Done));
            }
            source.progress.update(|counters| {
                counters.done += page.next.distance_from(from);
                counters.records += records;
                counters.bytes += bytes as u64;
            });
        }
        Ok(has_gap)
    }

    async fn delete_below(&mut self, start: Offset) -> Result<(), Unfinished> {
        let end = self.held.end;
        if start > end {
            let missed_from = self.released_below().await?.clamp(end, start);
            self.source.progress.update(|counters| {
                counters.released_records += missed_from.distance_from(end);
                counters.missed_records += start.distance_from(missed_from);
            });
            if missed_from < start {
                let earlier = self.held.missed.map(|(from, _)| from);
                self.held.missed = Some((earlier.unwrap_or(missed_from), start));
            }
            self.held.end = start;
        }
        self.held.start = self.held.start.max(start);
        Ok(())
    }

    /// The offset below which `group.release` may have deleted records. The positions of the survey
    /// are older than the deletion.
    async fn released_below(&self) -> Result<Offset, Unfinished> {
        let positions = self.stored.state_with_positions().await?.positions;
        let Some(finished) = positions.values().map(GroupPosition::next).min() else {
            return Ok(Offset::ZERO);
        };
        let groups = self.source.client.copies().groups().await?;
        let releases = groups.iter().any(|group| {
            positions.contains_key(&group.name)
                && group
                    .settings
                    .get("release")
                    .is_some_and(|value| value == "true")
        });
        Ok(if releases { finished } else { Offset::ZERO })
    }
}

const fn anew(reason: String) -> Unfinished {
    Unfinished::Topic(TopicRead::Anew(reason))
}
