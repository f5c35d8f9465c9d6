//! Copies a cluster into a backup, one round at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate::copy::CopyMark;
use quorate_protocol::internal::micros;
use quorate_protocol::{ClusterId, PartitionId, RecordBatch, TopicId, TopicPatterns};
use tokio::time::Instant;

use crate::backup::{Backup, BackupWriter, Expiry, Period, TopicWriter};
use crate::clock;
use crate::completeness::Completeness;
use crate::error::{Error, Result};
use crate::point::{Files, Notes, PartitionPoint, Point, TopicPoint};
use crate::source::{Sink, SourceCluster, TopicRead, keep_earlier_positions};
use crate::store::Store;

/// How many topics are copied at the same time.
const TOPICS_MAX: usize = 3;
/// A cluster in which nothing changes gets a point this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A topic is copied anew when its files are this many times its size, plus [`WASTE_BYTES`].
const WASTE_FACTOR: u64 = 3;
const WASTE_BYTES: u64 = 64 * 1024 * 1024;
/// The files are listed this often, and a second later for each GiB, because a listing takes longer
/// the more there are.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// However short `--keep` is, a compacted topic is copied anew at most this often.
const RENEWAL_MIN: Duration = Duration::from_secs(3600);
/// A record whose time is further ahead of the cluster does not move the time of a point.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// Adds points to the backup of a cluster.
#[derive(Debug)]
pub struct BackupJob {
    source: SourceCluster,
    writer: BackupWriter,
    /// Whether the last round has failed, so that the store may hold more than the writer knows.
    failed: bool,
    checked: Instant,
    keep: Option<Duration>,
    /// The topics that the next round copies from their log starts.
    anew: Option<TopicPatterns>,
    /// What the last survey and the last finished round have found.
    notes: Notes,
    result: Completeness,
    is_fenced: bool,
}

impl BackupJob {
    /// Opens the backup of `source` in `store`, or creates it.
    ///
    /// # Errors
    /// The client may not back up the cluster, or as for [`BackupWriter::open`].
    pub async fn open(source: SourceCluster, store: Store) -> Result<Self> {
        // A client that may not copy leaves no files.
        source.client().copies().groups().await?;
        let (cluster, id) = cluster_of(&source).await?;
        let writer = BackupWriter::open(store, &cluster, id).await?;
        if let Some(point) = writer.previous()
            && point.lacks().is_empty()
            && writer.previous_notes().lacks.is_empty()
            && point.time_us <= source.now_us()
        {
            source.set_complete_until(writer.previous_notes().complete_until_us(point));
        }
        Ok(Self {
            source,
            writer,
            failed: false,
            checked: clock::now(),
            keep: None,
            anew: None,
            notes: Notes::default(),
            result: Completeness::default(),
            is_fenced: false,
        })
    }

    /// Like [`Self::prune`], for a backup that cannot be opened. A full bucket refuses the lease.
    ///
    /// # Errors
    /// As for [`Self::open`] and [`Self::prune`].
    pub async fn prune_unopened(
        source: &SourceCluster,
        store: Store,
        keep: Duration,
    ) -> Result<Expiry> {
        let (cluster, id) = cluster_of(source).await?;
        let times_us = [source.inventory().await?.now_us, clock::now_us()];
        let periods = times_us.map(|now_us| Period::until(now_us, keep));
        Backup::prune_own(store, &cluster, id, periods).await
    }

    /// Lets the next round copy these topics from their log starts, so that its point needs none of
    /// their earlier files.
    #[must_use]
    pub fn with_anew(mut self, topics: Option<TopicPatterns>) -> Self {
        self.anew = topics;
        self
    }

    /// Whether the backup has no point yet.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.writer.next_number() == 1
    }

    /// Copies each compacted topic anew after this time, so that the values of deleted keys can
    /// expire.
    #[must_use]
    pub const fn with_keep(mut self, keep: Option<Duration>) -> Self {
        self.keep = keep;
        self
    }

    /// Copies what is new, and writes a point. With `skip_idle` there is no point if nothing has
    /// changed since a recent one.
    ///
    /// # Errors
    /// The cluster does not answer, or the store cannot be written. The next round continues after
    /// the last file.
    pub async fn round(&mut self, skip_idle: bool) -> Result<Option<Point>> {
        let written = Box::pin(self.try_round(skip_idle)).await;
        self.failed = written.is_err();
        self.anew.take_if(|_| written.is_ok());
        self.source.record(written.is_ok().then_some(&self.result));
        self.count_losses();
        written
    }

    /// The result of the last finished round, and the notes of its point.
    #[must_use]
    pub const fn last_round(&self) -> (&Completeness, &Notes) {
        (&self.result, &self.notes)
    }

    /// Whether the cluster was fenced when the last round began.
    #[must_use]
    pub const fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Merges small files.
    ///
    /// # Errors
    /// As for [`BackupWriter::merge`]; or [`Error::Damaged`] if the newest point needs a damaged
    /// file, which the next round replaces.
    pub async fn merge(&mut self) -> Result<()> {
        let result = Box::pin(self.writer.merge()).await;
        self.count_losses();
        if self.writer.needs_damaged_file() {
            Err(Error::damaged("the newest point", "needs a damaged file"))
        } else {
            result
        }
    }

    /// Deletes what is not needed to restore any time of the last `keep`. Returns the number of
    /// deleted points.
    ///
    /// # Errors
    /// As for [`BackupWriter::expire`].
    pub async fn expire(&mut self, keep: Duration) -> Result<u64> {
        Ok(self.prune(keep).await?.points)
    }

    /// Like [`Self::expire`], with all of its outcome.
    ///
    /// # Errors
    /// As for [`BackupWriter::expire`].
    pub async fn prune(&mut self, keep: Duration) -> Result<Expiry> {
        let previous = self.writer.previous();
        let host_us = previous.map_or(0, |point| self.writer.previous_notes().host_us(point));
        let finished_us = previous.map_or(0, |point| point.finished_us);
        // The point of the last round is not from the future, even if the clocks differ a little.
        let period = |finished_us: u64, now_us: u64| {
            Period::until(
                finished_us.clamp(now_us, now_us + micros(CLOCK_SKEW_MAX)),
                keep,
            )
        };
        let periods = [
            period(finished_us, self.source.now_us()),
            period(host_us, clock::now_us()),
        ];
        self.writer.expire_at(periods, Some(&self.notes)).await
    }

    /// Lets the next writer begin at once.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn close(self) -> Result<()> {
        self.writer.close().await
    }

    fn count_losses(&self) {
        let losses = self.writer.take_losses();
        self.source
            .progress()
            .update(|counters| counters.lost_files += losses);
    }

    async fn try_round(&mut self, skip_idle: bool) -> Result<Option<Point>> {
        if self.failed {
            self.writer.reload().await?;
        }
        if clock::now().duration_since(self.checked) >= check_interval(self.writer.previous()) {
            self.writer.check().await?;
            self.source.distrust_ends();
            self.checked = clock::now();
        }
        // Before the ends are read, so that the point has all that a mark stands for.
        let listed = self.source.client().copies().list_with_marks().await?;
        self.is_fenced = listed.fenced;
        let (mut point, census) = self.source.survey_all().await?;
        self.writer.bind_blocks().await?;
        let reasons = BTreeMap::new();
        self.notes = self.notes_of(&point, &Completeness::of(&census, &point, &reasons));
        point.new_bytes = self.copy_topics(&mut point).await?;
        self.result = self.source.compare(&census, &mut point, &reasons).await?;
        let copies_us = self.judge_copies(&point, listed.marks).await?;
        self.notes = self.notes_of(&point, &self.result);
        self.notes.topic_quotas = census.topic_quotas;
        // A mirror renews its marks even if nothing changes, and the other two follow from a point.
        let earlier_notes = Notes {
            copies_us: BTreeMap::new(),
            host_us: None,
            unused_file: None,
            ..self.writer.previous_notes().clone()
        };
        let has_same_notes = self.notes == earlier_notes;
        self.notes.copies_us = copies_us;
        self.result.time_us = self.notes.complete_until_us(&point);
        let previous = self.writer.previous();
        warn_of_lifted_bans(&point, previous);
        keep_earlier_positions(&mut point, previous);
        self.source.drop_unrelated_groups(&mut point);
        let appended = point.topics.iter().flat_map(|topic| &topic.partitions);
        let appended = appended.filter_map(|partition| Some(partition.last?.appended_us));
        // The leader of a partition may be a little ahead of the broker that has told the time.
        let now_us = self.source.now_us();
        point.finished_us = appended
            .fold(now_us, u64::max)
            .min(now_us + micros(CLOCK_SKEW_MAX));
        let differs = |host_us: &u64| host_us.abs_diff(point.finished_us) > micros(CLOCK_SKEW_MAX);
        self.notes.host_us = Some(clock::now_us()).filter(differs);
        let is_recent = |previous: &Point| {
            previous.time_us <= now_us && self.source.age_of(previous.time_us) < IDLE_INTERVAL
        };
        if skip_idle
            && has_same_notes
            && previous.is_some_and(|previous| is_recent(previous) && is_same(&point, previous))
        {
            self.writer.mark_checked();
            return Ok(None);
        }
        let point = self.writer.commit(point, self.notes.clone()).await?;
        Ok(Some(point.clone()))
    }

    /// Returns up to when each mirrored topic is complete, and counts a copy that never was as a
    /// lack.
    async fn judge_copies(
        &mut self,
        point: &Point,
        marks: BTreeMap<TopicId, CopyMark>,
    ) -> Result<BTreeMap<String, u64>> {
        let mut times = BTreeMap::new();
        for copy in self.source.client().copies().list().await? {
            match marks.get(&copy.id) {
                _ if !copy.read_only || point.topic(copy.id).is_none() => {}
                Some(mark) if mark.mirrored_from.is_some() => {
                    times.insert(copy.id.to_string(), mark.complete_until_us);
                }
                // A finished restore has left it, and no mirror is behind.
                Some(_) => {}
                None => self.result.add(format!(
                    "{} is a read-only copy that never was complete; let its mirror or restore finish",
                    copy.name
                )),
            }
        }
        Ok(times)
    }

    fn notes_of(&self, point: &Point, result: &Completeness) -> Notes {
        let of_partitions = point.lacks();
        let lacks = result
            .lacks
            .iter()
            .filter(|lack| !of_partitions.contains(lack));
        let compacted = point
            .topics
            .iter()
            .filter(|topic| topic.settings.is_compacted());
        let chains = compacted.map(|topic| {
            let began_us = self.chain_began_us(topic, &topic.files);
            (topic.id.to_string(), began_us.unwrap_or(point.time_us))
        });
        Notes {
            lacks: lacks.cloned().collect(),
            left_out: result.left_out.iter().map(ToString::to_string).collect(),
            has_unnamed: result.has_unnamed,
            chains_us: chains.collect(),
            ..Notes::default()
        }
    }

    /// When the chain of a compacted topic began, if the last point has the same one.
    fn chain_began_us(&self, topic: &TopicPoint, files: &Files) -> Option<u64> {
        let before = self.writer.previous()?.topic(topic.id)?;
        let began_us = self
            .writer
            .previous_notes()
            .chains_us
            .get(&topic.id.to_string());
        began_us
            .copied()
            .filter(|_| before.files.chain == files.chain)
    }

    /// Returns the size of the new files.
    async fn copy_topics(&self, point: &mut Point) -> Result<u64> {
        let previous = self.writer.previous();
        self.source
            .progress()
            .begin(offsets_to_read(point, previous));
        for before in previous.into_iter().flat_map(|point| &point.topics) {
            let at = point
                .topics
                .binary_search_by(|topic| topic.name.cmp(&before.name));
            if at.is_ok_and(|at| {
                point
                    .topics
                    .get(at)
                    .is_some_and(|topic| topic.id != before.id)
            }) {
                tracing::warn!(
                    "the topic {} was deleted and created again; only earlier points have the old one",
                    before.name
                );
            }
        }
        let round_us = point.time_us;
        let copies = stream::iter(&mut point.topics).map(|topic| {
            Box::pin(async move {
                let surveyed = topic.partitions.clone();
                match self.copy_topic(topic, round_us).await {
                    // The writer has noted the damage, and begins a new chain.
                    Err(Error::Damaged { .. }) => {
                        topic.partitions = surveyed;
                        self.copy_topic(topic, round_us).await
                    }
                    other => other,
                }
            })
        });
        // A failure cancels no other topic, whose file could otherwise appear during the next
        // round.
        let results: Vec<_> = copies.buffer_unordered(TOPICS_MAX).collect().await;
        results.into_iter().sum()
    }

    async fn copy_topic(&self, topic: &mut TopicPoint, round_us: u64) -> Result<u64> {
        let mut files = self.writer.topic(topic.id, round_us).await?;
        let mut outcome = match self.reason_for_new_chain(topic, files.files()).await {
            Some(reason) => TopicRead::Anew(reason.to_owned()),
            None => self.read(topic, &mut files, round_us).await?,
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

    async fn reason_for_new_chain(
        &self,
        topic: &TopicPoint,
        files: &Files,
    ) -> Option<&'static str> {
        if topic
            .partitions
            .iter()
            .any(|partition| partition.incomplete.is_some())
        {
            return None;
        }
        if self.anew.iter().any(|anew| anew.match_topic(&topic.name)) {
            return Some("--anew names it");
        }
        let age = self
            .chain_began_us(topic, files)
            .map(|began_us| self.source.age_of(began_us));
        if files.chain < files.next && age.is_some_and(|age| is_due_for_renewal(age, self.keep)) {
            return Some(
                "its files are older than --keep, and may hold the values of deleted keys",
            );
        }
        let is_wasteful = self.is_wasteful(topic, files).await;
        is_wasteful.then_some("its files hold mostly deleted records")
    }

    async fn read(
        &self,
        topic: &mut TopicPoint,
        files: &mut TopicWriter<'_>,
        round_us: u64,
    ) -> Result<TopicRead> {
        let mut held = files.held().to_vec();
        let now_us = self.source.now_us();
        held.iter_mut()
            .for_each(|held| distrust_future(held, now_us));
        self.source.read_topic(topic, &held, round_us, files).await
    }

    async fn is_wasteful(&self, topic: &TopicPoint, files: &Files) -> bool {
        if files.first_batch_bytes == 0 || !exceeds(files, files.first_batch_bytes) {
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

/// The name and the id of the source.
async fn cluster_of(source: &SourceCluster) -> Result<(String, ClusterId)> {
    let cluster = source.client().admin().cluster().await?;
    let id = cluster.id.ok_or_else(|| {
        Error::refused(
            "the cluster has no id yet",
            "wait until `quorate cluster status` answers",
        )
    })?;
    Ok((cluster.name, id))
}

/// A cluster that starts from an older disk loses bans, and nothing else would show it.
fn warn_of_lifted_bans(point: &Point, previous: Option<&Point>) {
    let bans = |point: &Point| -> BTreeSet<String> {
        let all = point.access.iter().flat_map(|access| &access.revocations);
        all.filter(|ban| ban.banned)
            .map(|ban| ban.principal.clone())
            .collect()
    };
    for principal in previous
        .map(bans)
        .unwrap_or_default()
        .difference(&bans(point))
    {
        tracing::warn!(
            "{principal} is banned in the last point, but not in the cluster; unless that is intended, run `quorate cert revoke {principal} --ban`"
        );
    }
}

/// A time from the future would hide that tombstones have expired since the partition was read.
fn distrust_future(held: &mut PartitionPoint, now_us: u64) {
    if held.read_us > now_us + micros(CLOCK_SKEW_MAX) {
        held.read_us = held.last.map_or(1, |last| last.appended_us);
    }
}

fn check_interval(newest: Option<&Point>) -> Duration {
    let topics = newest.into_iter().flat_map(|point| &point.topics);
    let bytes: u64 = topics.map(|topic| topic.files.batch_bytes).sum();
    (CHECK_INTERVAL + Duration::from_secs(bytes >> 30)).min(CHECK_INTERVAL_MAX)
}

fn is_due_for_renewal(age: Duration, keep: Option<Duration>) -> bool {
    keep.is_some_and(|keep| age > keep.max(RENEWAL_MIN))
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
    fn compacted_topic_is_renewed_just_beyond_keep() {
        let (day, tick) = (24 * RENEWAL_MIN, Duration::from_micros(1));
        for (keep, limit) in [(day, day), (Duration::ZERO, RENEWAL_MIN)] {
            assert!(!is_due_for_renewal(limit, Some(keep)));
            assert!(is_due_for_renewal(limit + tick, Some(keep)));
        }
        assert!(!is_due_for_renewal(Duration::MAX, None));
    }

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
