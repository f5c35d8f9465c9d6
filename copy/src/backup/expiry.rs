//! Decides which points have expired, and deletes them and the files that no other point needs.
//!
//! This takes no lock. It deletes nothing that the newest point needs, and a writer adds only later
//! numbers.
//!
//! Times decide only which points expire. The remaining points say which files stay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::internal::micros;
use quorate_protocol::{ClusterId, TopicId};

use crate::backup::deletion::{Unneeded, delete};
use crate::backup::fetch::{fetch_from, overlap};
use crate::backup::layout::{Series, extent, layout, stored_topics};
use crate::backup::reader::Backup;
use crate::backup::sweep::Sweep;
use crate::backup::writer::{BackupWriter, check_writer, write_head};
use crate::clock;
use crate::error::{Error, Result};
use crate::format::PRUNED;
use crate::format::document::Pruned;
use crate::point::{Notes, Point, TopicPoint};
use crate::store::Store;

/// How many topics are swept at the same time.
const TOPICS_MAX: usize = 4;

/// What was deleted, or would be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// The number of points.
    pub points: u64,
    /// The number of stored files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The oldest point that stays.
    pub oldest_point: u64,
    /// Why points stay although they are old enough.
    pub held_back: Option<String>,
}

/// The time that stays, by one clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Period {
    /// The state at this time and later can be restored.
    since_us: u64,
    /// A point that has finished after this has a wrong time.
    now_us: u64,
}

impl Period {
    /// Of a clock that has no say.
    const NONE: Self = Self {
        since_us: u64::MAX,
        now_us: u64::MAX,
    };

    pub(crate) fn until(now_us: u64, keep: Duration) -> Self {
        Self {
            since_us: now_us.saturating_sub(micros(keep)),
            now_us,
        }
    }
}

/// What must stay.
#[derive(Debug, Default)]
struct Retention {
    /// By the clock of the cluster, and by that of this machine. A point is old only by both.
    periods: [Period; 2],
    /// If set, the points before this one are old, and no others.
    oldest_point: Option<u64>,
    /// What the last round knew of the topics that it lacks.
    notes: Notes,
    /// The data files that are missing or damaged.
    lost: Vec<(TopicId, Range<u64>)>,
}

/// What a point has of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TopicCopy {
    Unusable,
    Incomplete,
    Complete,
}

/// The outcome of reading the oldest points.
#[derive(Default)]
struct ExpiryPlan {
    /// The newest intact point that stays, or has expired, while all before it may go.
    oldest: Option<Point>,
    held_back: Option<String>,
}

impl BackupWriter {
    /// Deletes the points that are not needed to restore the state at `since_us` or later: all
    /// before the newest one that had finished by then. Returns their number.
    ///
    /// # Errors
    /// The store cannot be written, or the newest point is damaged.
    pub async fn expire(&mut self, since_us: u64) -> Result<u64> {
        let periods = [
            Period {
                since_us,
                ..Period::NONE
            },
            Period::NONE,
        ];
        Ok(self.expire_at(periods, None).await?.points)
    }

    /// `notes` are those of a round that may have written no point.
    pub(crate) async fn expire_at(
        &mut self,
        periods: [Period; 2],
        notes: Option<&Notes>,
    ) -> Result<Expiry> {
        let backup = Backup::open_for_deleting(self.backup.store.clone()).await?;
        let retention = Retention {
            periods,
            oldest_point: None,
            notes: notes.cloned().unwrap_or_default(),
            lost: self.damaged_files(),
        };
        let expiry = Box::pin(backup.expire(retention, Deleter::Writer)).await?;
        self.backup.head.oldest_point = expiry.oldest_point;
        Ok(expiry)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deleter {
    Writer,
    /// Another process, beside which a writer may run.
    Prune,
    DryRun,
}

impl Deleter {
    const fn of_prune(dry_run: bool) -> Self {
        if dry_run { Self::DryRun } else { Self::Prune }
    }
}

impl Backup {
    /// Deletes the sources of merged files, and with `keep` what is not needed to restore any
    /// moment of that period. It ends with the newest point, so that a wrong clock of this machine
    /// deletes no history.
    ///
    /// # Errors
    /// The store cannot be written, or `backup.json` or the newest point is damaged.
    pub async fn prune(store: Store, keep: Option<Duration>, dry_run: bool) -> Result<Expiry> {
        let backup = Self::open_for_deleting(store.without_decryption()).await?;
        let mut retention = Retention::default();
        if let Some(keep) = keep.filter(|_| !backup.points().is_empty()) {
            let (newest, notes) = backup.point_with_notes(backup.head.newest_point).await?;
            let ends_us = [
                newest.finished_us,
                notes.host_us(&newest).min(clock::now_us()),
            ];
            retention.periods = ends_us.map(|end_us| Period::until(end_us, keep));
        } else {
            retention.oldest_point = Some(backup.head.oldest_point);
        }
        Box::pin(backup.expire(retention, Deleter::of_prune(dry_run))).await
    }

    /// Like [`Self::prune`], for the points before this one.
    ///
    /// # Errors
    /// As for [`Self::prune`], or the point is not written yet.
    pub async fn prune_before(store: Store, point: u64, dry_run: bool) -> Result<Expiry> {
        let backup = Self::open_for_deleting(store.without_decryption()).await?;
        if point > backup.head.newest_point {
            return Err(Error::refused(
                format!("the backup has no point {point} yet"),
                format!(
                    "`quorate backup list {}` shows the points",
                    backup.arguments()
                ),
            ));
        }
        let retention = Retention {
            oldest_point: Some(point),
            ..Retention::default()
        };
        Box::pin(backup.expire(retention, Deleter::of_prune(dry_run))).await
    }

    /// Expires the backup of this cluster for a writer that cannot take its lease.
    pub(crate) async fn prune_own(
        store: Store,
        cluster: &str,
        id: ClusterId,
        periods: [Period; 2],
    ) -> Result<Expiry> {
        let Some(backup) = Self::find(store.without_decryption()).await? else {
            return Ok(Expiry::default());
        };
        check_writer(&backup, cluster, id)?;
        let retention = Retention {
            periods,
            ..Retention::default()
        };
        Box::pin(backup.expire(retention, Deleter::Prune)).await
    }

    async fn open_for_deleting(store: Store) -> Result<Self> {
        let backup = Self::open(store).await?;
        match backup.damage() {
            None => Ok(backup),
            Some(damage) => Err(Error::refused(
                format!("{damage}, so the newest points may be lost and nothing is deleted"),
                "`quorate backup verify` checks the other files",
            )),
        }
    }

    async fn expire(&self, mut retention: Retention, deleter: Deleter) -> Result<Expiry> {
        let (store, dry_run) = (&self.store, deleter == Deleter::DryRun);
        let mut expiry = Expiry {
            oldest_point: self.head.oldest_point,
            ..Expiry::default()
        };
        if self.points().is_empty() {
            return Ok(expiry);
        }
        if !dry_run {
            // Without the right to delete, nothing more is read or changed.
            delete(store, vec![Unneeded::probe()]).await?;
        }
        let (newest, notes) = self.point_with_notes(self.head.newest_point).await?;
        retention.notes.left_out.extend(notes.left_out);
        retention.notes.has_unnamed |= notes.has_unnamed;
        retention.lost.extend(self.missing_files(&newest).await?);
        let mut plan = self.plan(&retention, &newest).await?;
        let oldest = plan.oldest.take().unwrap_or_default();
        expiry.oldest_point = expiry.oldest_point.max(oldest.number);
        expiry.points = expiry.oldest_point - self.head.oldest_point;
        expiry.held_back = plan.held_back;
        // Readers ignore the points before their files go. A full store may allow that only
        // afterwards.
        let is_announced = dry_run
            || expiry.points == 0
            || self.announce(expiry.oldest_point, deleter).await.is_ok();
        let abandoned = Unneeded::abandoned(store).await?;
        expiry.files = abandoned.len() as u64;
        expiry.bytes = abandoned.iter().map(|file| file.bytes).sum();
        if !dry_run {
            delete(store, abandoned).await?;
        }
        let mut sweeps = Box::pin(self.sweep_topics(&oldest, expiry.oldest_point, dry_run)).await?;
        sweeps.push(Sweep::run(store, Series::Points, expiry.oldest_point, dry_run).await?);
        if !is_announced {
            self.announce(expiry.oldest_point, deleter).await?;
        }
        for sweep in sweeps {
            expiry.files += sweep.files;
            expiry.bytes += sweep.bytes;
            sweep.trim().await?;
        }
        Ok(expiry)
    }

    /// Deletes the data files that no point from `remaining` on names. `oldest` is that point,
    /// unless it is damaged.
    async fn sweep_topics(
        &self,
        oldest: &Point,
        remaining: u64,
        dry_run: bool,
    ) -> Result<Vec<Sweep<'_>>> {
        let mut named = BTreeMap::new();
        let visit = |point: Point, _| {
            for topic in point.topics {
                let first = named.entry(topic.id).or_insert(topic.files.first);
                *first = topic.files.first.min(*first);
            }
        };
        let is_whole = self
            .visit_points(remaining..self.head.newest_point + 1, visit)
            .await?;
        let named = &named;
        let sweeps = stream::iter(stored_topics(&self.store).await?).map(|id| async move {
            // A point that cannot be read names no file below those of an earlier one.
            let is_known = is_whole || (oldest.number == remaining && oldest.topic(id).is_some());
            let first = match named.get(&id) {
                _ if !is_known => 0,
                Some(first) => *first,
                None => Box::pin(self.first_after(id, oldest.number)).await?,
            };
            Box::pin(Sweep::run(&self.store, Series::Topic(id), first, dry_run)).await
        });
        sweeps.buffer_unordered(TOPICS_MAX).try_collect().await
    }

    async fn missing_files(&self, point: &Point) -> Result<Vec<(TopicId, Range<u64>)>> {
        let needed: Vec<_> = point
            .topics
            .iter()
            .map(|topic| (topic.id, topic.files.first..topic.files.next))
            .collect();
        let listed = stream::iter(needed).map(|(id, numbers)| async move {
            let pieces = layout(&self.store, Series::Topic(id), numbers)
                .await?
                .into_iter();
            let missing = pieces.filter(|piece| piece.data_loss().is_some());
            Result::<Vec<_>>::Ok(missing.map(|piece| (id, piece.used)).collect())
        });
        listed.buffer_unordered(TOPICS_MAX).try_concat().await
    }

    /// Reads from the oldest stored point to the first one that must stay. A damaged point expires
    /// with the next intact one.
    async fn plan(&self, retention: &Retention, newest: &Point) -> Result<ExpiryPlan> {
        let (mut plan, mut before) = (ExpiryPlan::default(), None::<Point>);
        let mut points = self.points_in(1..newest.number + 1);
        while let Some(point) = points.next().await {
            let (point, notes) = match point {
                Err(Error::Damaged { .. }) => continue,
                other => other?,
            };
            let has_expired = point.number <= self.head.oldest_point;
            let is_old = retention.is_old(&point, &notes);
            if !has_expired {
                if !is_old && !retention.is_from_the_future(&point, &notes) {
                    break;
                }
                if let Some(before) = &before
                    && let Some(topic) = retention.last_copy(before, &point, newest)
                {
                    plan.held_back = is_old.then(|| {
                        format!(
                            "point {} and the later ones stay, because the newest point has no complete copy of the topic {}, which may still exist",
                            before.number, topic.name
                        )
                    });
                    break;
                }
            }
            if has_expired || is_old {
                plan.oldest = Some(point.clone());
            }
            before = Some(point);
        }
        Ok(plan)
    }

    /// The first file of a topic that may have been written after the point `number`, which lacks
    /// that topic.
    async fn first_after(&self, id: TopicId, number: u64) -> Result<u64> {
        let (store, series) = (&self.store, Series::Topic(id));
        let Range { mut start, mut end } = extent(store, series).await?.unwrap_or_default();
        // Usually the topic was deleted, and its last file settles the question.
        let mut probed = end.saturating_sub(1);
        while start < end {
            let entry = fetch_from(store, series, probed).await?.into_iter().next();
            match entry.map(|entry| entry.into_file(id, store.cipher())) {
                Some(Ok(file)) if file.header.point <= number => start = probed + 1,
                None | Some(Ok(_) | Err(Error::Damaged { .. })) => end = probed,
                Some(Err(error)) => return Err(error),
            }
            probed = start.midpoint(end);
        }
        Ok(start)
    }

    async fn announce(&self, oldest_point: u64, deleter: Deleter) -> Result<()> {
        if deleter == Deleter::Prune {
            // A writer of version 0.4, or on a server without `If-Match`, may overwrite
            // `backup.json` with what it read a moment before.
            let raise = |stored: Option<&[u8]>| {
                let stored = stored.and_then(|bytes| Pruned::decode(bytes).ok());
                let oldest_point =
                    stored.map_or(oldest_point, |stored| stored.oldest_point.max(oldest_point));
                Pruned { oldest_point }.encode()
            };
            self.store.update(PRUNED, raise).await?;
        }
        let mut current = self.clone();
        current.head.oldest_point = oldest_point;
        write_head(&current).await
    }
}

impl Retention {
    fn is_old(&self, point: &Point, notes: &Notes) -> bool {
        let [cluster, host] = self.periods;
        match self.oldest_point {
            Some(oldest) => point.number <= oldest,
            None => point.finished_us <= cluster.since_us && notes.host_us(point) <= host.since_us,
        }
    }

    /// Such a point says nothing about the age of later ones, and expires with them.
    fn is_from_the_future(&self, point: &Point, notes: &Notes) -> bool {
        let [cluster, host] = self.periods;
        self.oldest_point.is_none()
            && (point.finished_us > cluster.now_us || notes.host_us(point) > host.now_us)
    }

    /// A topic that may still exist, of which `point` has a better copy than `next`, while the
    /// newest point has no complete one.
    fn last_copy<'a>(
        &self,
        point: &'a Point,
        next: &Point,
        newest: &Point,
    ) -> Option<&'a TopicPoint> {
        let copies = |point: &Point| -> BTreeMap<_, _> {
            let topics = point.topics.iter();
            topics
                .map(|topic| (topic.id, self.copy_in(topic)))
                .collect()
        };
        let later = copies(next);
        point.topics.iter().find(|topic| {
            let in_next = later.get(&topic.id).copied().unwrap_or(TopicCopy::Unusable);
            self.copy_in(topic) > in_next
                && match newest.topic(topic.id) {
                    Some(kept) => self.copy_in(kept) < TopicCopy::Complete,
                    None => {
                        self.notes.has_unnamed
                            || self.notes.left_out.contains(&topic.id.to_string())
                    }
                }
        })
    }

    fn copy_in(&self, topic: &TopicPoint) -> TopicCopy {
        let needed = topic.files.first..topic.files.next;
        if self
            .lost
            .iter()
            .any(|(id, lost)| *id == topic.id && overlap(lost, &needed))
        {
            return TopicCopy::Unusable;
        }
        if topic
            .partitions
            .iter()
            .any(|partition| partition.lack().is_some())
        {
            TopicCopy::Incomplete
        } else {
            TopicCopy::Complete
        }
    }
}
