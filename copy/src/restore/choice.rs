//! Chooses the points of one backup, and what they offer of each topic.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt};

use crate::backup::Backup;
use crate::clock;
use crate::error::{Error, Result};
use crate::point::{Files, Notes, PartitionPoint, Point, RevocationPoint, RulePoint, TopicPoint};

/// How far the time of a point may be ahead of this machine before it counts as wrong.
const CLOCK_SKEW_US: u64 = 5 * 60 * 1_000_000;

/// Which state of a backup is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoreTime {
    /// The newest point.
    #[default]
    Newest,
    /// The point with this number.
    Point(u64),
    /// The newest point that had finished at this time, and the records that were appended before
    /// it.
    Until(u64),
}

/// The points of one backup from which a restore reads.
#[derive(Debug)]
pub(super) struct ChosenPoints {
    pub(super) backup: Backup,
    pub(super) base: Option<Point>,
    /// Points with records up to the time of [`RestoreTime::Until`], the best one first.
    later: Vec<Point>,
    /// Those of `base` and `later`.
    pub(super) notes: Vec<Notes>,
    /// Those of these points, and of the newest one that can be read.
    pub(super) revocations: Vec<RevocationPoint>,
    /// The time and the access rules of the newest point that can be read.
    pub(super) newest_rules: Option<(u64, Vec<RulePoint>)>,
    /// Why the newest point cannot be read.
    pub(super) newest_damage: Option<String>,
    until_us: Option<u64>,
    /// A point with a later time was dated by a wrong clock. Version 0.3 took the time from the
    /// host of the backup.
    latest_us: u64,
}

/// One backup's version of a topic.
#[derive(Clone, Debug)]
pub(super) struct Offer {
    pub(super) backup: Backup,
    pub(super) base: TopicPoint,
    pub(super) time_us: u64,
    /// Up to when the topic was complete, if a mirror wrote it.
    pub(super) copy_us: Option<u64>,
    pub(super) has_intact_metadata: bool,
    pub(super) extension: Option<Extension>,
    pub(super) lacks: Vec<String>,
}

/// Files after those of the point, of which the records before a time are restored.
#[derive(Clone, Debug)]
pub(super) struct Extension {
    pub(super) until_us: u64,
    /// The files have all records up to this time, which is not after `until_us`.
    pub(super) reach_us: u64,
    pub(super) files: Range<u64>,
    pub(super) later: TopicPoint,
}

impl Offer {
    /// The time up to which the records are restored.
    pub(super) fn reach_us(&self) -> u64 {
        let extension = self.extension.as_ref();
        let reach_us = extension.map_or(self.time_us, |extension| extension.reach_us);
        self.copy_us
            .map_or(reach_us, |copy_us| copy_us.min(reach_us))
    }
}

impl Backup {
    /// Whether the point that a restore has chosen for `time` has expired since the backup was
    /// opened.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn has_expired(&self, time: RestoreTime) -> Result<bool> {
        let Some(now) = self.after_expiry().await? else {
            return Ok(false);
        };
        let oldest = *now.points().start();
        Ok(match time {
            RestoreTime::Newest => *self.points().end() < oldest,
            RestoreTime::Point(number) => number < oldest,
            RestoreTime::Until(until) => {
                first_where(&now, |point| is_after(point, until)).await? == oldest
            }
        })
    }
}

impl ChosenPoints {
    pub(super) async fn of(backup: Backup, time: RestoreTime) -> Result<Self> {
        let (points, location) = (backup.points(), backup.location());
        let (oldest, newest) = (*points.start(), *points.end());
        let list = format!(
            "`quorate backup list {}` shows the points",
            backup.arguments()
        );
        let (base, until_us) = match time {
            _ if points.is_empty() => {
                let help = "let `quorate backup create` finish once";
                return Err(Error::refused(
                    format!("the backup in {location} has no point yet"),
                    help,
                ));
            }
            RestoreTime::Point(number) if !points.contains(&number) => {
                let message =
                    format!("the backup has the points {oldest} to {newest}, not {number}");
                return Err(Error::refused(message, list));
            }
            RestoreTime::Point(number) => (number, None),
            RestoreTime::Newest => (newest, None),
            RestoreTime::Until(until) => {
                let after = first_where(&backup, |point| is_after(point, until)).await?;
                (after - 1, Some(until))
            }
        };
        let mut notes = Vec::new();
        let mut base_point = None;
        if base >= oldest {
            let (point, noted) = backup.point_with_notes(base).await?;
            base_point = Some(point);
            notes.push(noted);
        }
        let (last, newest_damage) = newest_after(&backup, base).await?;
        let last_us = last.as_ref().or(base_point.as_ref());
        let now_us = clock::now_us().saturating_add(CLOCK_SKEW_US);
        let latest_us = last_us.map_or(now_us, |point| point.time_us.min(now_us));
        let newest_rules =
            last_us.and_then(|point| Some((point.time_us, point.access.as_ref()?.rules.clone())));
        let mut later = Vec::new();
        if let Some(until) = until_us.filter(|_| base < newest) {
            let best = first_where(&backup, |point| reach_us(point, latest_us) >= until).await?;
            for number in [best.clamp(base + 1, newest), base + 1] {
                let (point, noted) = backup.point_with_notes(number).await?;
                later.push(point);
                notes.push(noted);
            }
        }
        let read = base_point.iter().chain(&later).chain(&last);
        let accesses = read.filter_map(|point| point.access.as_ref());
        let revocations = accesses.flat_map(|access| access.revocations.clone());
        Ok(Self {
            revocations: revocations.collect(),
            newest_rules,
            backup,
            base: base_point,
            later,
            notes,
            newest_damage,
            until_us,
            latest_us,
        })
    }

    /// The point whose groups and rules are restored.
    pub(super) fn state(&self) -> Option<&Point> {
        self.base.as_ref().or_else(|| self.later.last())
    }

    /// The notes of [`Self::state`].
    pub(super) fn state_notes(&self) -> Option<&Notes> {
        match self.base {
            Some(_) => self.notes.first(),
            None => self.notes.last(),
        }
    }

    /// The time of the chosen point; `None` if all are later than wanted.
    pub(super) fn time_us(&self) -> Option<u64> {
        Some(reach_us(self.base.as_ref()?, self.latest_us))
    }

    /// Why the data directory from which this backup was made has lost changes of its metadata.
    pub(super) fn metadata_damage(&self) -> Option<&str> {
        let mut notes = self.notes.iter();
        notes.find_map(|notes| notes.metadata_damage.as_deref())
    }

    pub(super) fn has_intact_metadata(&self) -> bool {
        self.metadata_damage().is_none() && self.state().is_some_and(|point| point.access.is_some())
    }

    /// The topics whose names are `chosen`.
    pub(super) async fn offers(&self, chosen: impl Fn(&str) -> bool) -> Result<Vec<Offer>> {
        let mut offers = Vec::new();
        if let Some(point) = &self.base {
            let topics = point.topics.iter().filter(|topic| chosen(&topic.name));
            let time_us = reach_us(point, self.latest_us);
            offers.extend(topics.map(|topic| self.offer(topic.clone(), time_us)));
        }
        for topic in self.later.iter().flat_map(|point| &point.topics) {
            let known = offers.iter().any(|offer| offer.base.name == topic.name);
            if known || !chosen(&topic.name) || !self.has_earlier_record(topic).await? {
                continue;
            }
            let mut offer = self.offer(before_first_record(topic), 0);
            if topic
                .partitions
                .iter()
                .any(|partition| !partition.positions.is_empty())
            {
                offer.lacks.push(format!(
                    "{} is in no point before that time, so its groups have no positions and begin anew",
                    topic.name
                ));
            }
            offers.push(offer);
        }
        Ok(offers)
    }

    fn offer(&self, base: TopicPoint, time_us: u64) -> Offer {
        let mut offer = Offer {
            backup: self.backup.clone(),
            copy_us: self.notes.first().and_then(|notes| notes.copy_us(base.id)),
            base,
            time_us,
            has_intact_metadata: self.has_intact_metadata(),
            extension: None,
            lacks: Vec::new(),
        };
        let Some(until_us) = self.until_us.filter(|_| !self.later.is_empty()) else {
            return offer;
        };
        let base = &mut offer.base;
        let notes = self.notes.iter().skip(usize::from(self.base.is_some()));
        let mut points = self.later.iter().zip(notes);
        let later = points.find_map(|(point, notes)| Some((point, notes, point.topic(base.id)?)));
        match later.filter(|(.., later)| later.files.chain == base.files.chain) {
            Some((point, notes, later)) => {
                offer.copy_us = notes.copy_us(base.id);
                let count = later.partitions.len().max(base.partitions.len());
                base.partitions.resize_with(count, PartitionPoint::default);
                base.growths = later.growths.clone();
                offer.extension = Some(Extension {
                    until_us,
                    reach_us: reach_us(point, self.latest_us).min(until_us),
                    files: base.files.next..later.files.next,
                    later: later.clone(),
                });
            }
            None => offer.lacks.push(format!(
                "{} ends with its last point before that time: afterwards it was {}",
                base.name,
                if later.is_some() {
                    "copied anew"
                } else {
                    "deleted, or not copied"
                }
            )),
        }
        offer
    }

    async fn has_earlier_record(&self, topic: &TopicPoint) -> Result<bool> {
        let mut files = self
            .backup
            .files(topic.id, topic.files.first..topic.files.next);
        while let Some(file) = files.try_next().await? {
            let mut times = file
                .batches
                .iter()
                .map(|(_, batch)| batch.append_time().micros());
            if times.any(|time| Some(time) < self.until_us) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// When the newest record of a point was appended, by the clock of the cluster.
fn last_append_us(point: &Point) -> u64 {
    let partitions = point.topics.iter().flat_map(|topic| &topic.partitions);
    let times = partitions.filter_map(|partition| Some(partition.last?.appended_us));
    times.max().unwrap_or(0)
}

/// Whether a point may have something from `time_us` or later. Its records tell even if its own
/// time is wrong.
fn is_after(point: &Point, time_us: u64) -> bool {
    point.finished_us > time_us || last_append_us(point) >= time_us
}

/// The time up to which a point has all records. A time after `latest_us` is wrong.
fn reach_us(point: &Point, latest_us: u64) -> u64 {
    if point.time_us <= latest_us {
        point.time_us
    } else {
        last_append_us(point)
    }
}

/// The newest point after `base` that can be read, and why the newest of all cannot.
async fn newest_after(backup: &Backup, base: u64) -> Result<(Option<Point>, Option<String>)> {
    let mut damage = None;
    for number in (base + 1..=*backup.points().end()).rev() {
        match backup.point(number).await {
            Err(error @ Error::Damaged { .. }) => {
                damage = damage.or_else(|| Some(error.to_string()))
            }
            point => return Ok((Some(point?), damage)),
        }
    }
    Ok((None, damage))
}

/// The topic with empty partitions at its log starts.
fn before_first_record(topic: &TopicPoint) -> TopicPoint {
    let empty = topic.partitions.iter().map(|partition| PartitionPoint {
        start: partition.start,
        end: partition.start,
        absent: partition.absent,
        ..PartitionPoint::default()
    });
    TopicPoint {
        partitions: empty.collect(),
        files: Files {
            chain: topic.files.chain,
            first: topic.files.first,
            next: topic.files.first,
            ..Files::default()
        },
        ..topic.clone()
    }
}

/// The number of the first point from which on `holds` is true; one after the newest if there is
/// none. Damaged points count as the next intact one.
async fn first_where(backup: &Backup, holds: impl Fn(&Point) -> bool) -> Result<u64> {
    let (mut low, mut high) = (*backup.points().start(), *backup.points().end() + 1);
    while low < high {
        let middle = low.midpoint(high);
        match first_intact(backup, middle..high).await? {
            Some(point) if !holds(&point) => low = point.number + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}

async fn first_intact(backup: &Backup, numbers: Range<u64>) -> Result<Option<Point>> {
    match backup.point(numbers.start).await {
        Err(Error::Damaged { .. }) => {}
        other => return other.map(Some),
    }
    let mut points = backup.points_in(numbers);
    while let Some(point) = points.next().await {
        if !matches!(point, Err(Error::Damaged { .. })) {
            return Ok(Some(point?.0));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ClusterId, Offset, TopicId, TopicSettings};

    use super::*;
    use crate::backup::BackupWriter;
    use crate::point::LastBatch;
    use crate::store::Store;

    /// A backup with points of these times, and with these append times of their last records.
    async fn backup(dir: &tempfile::TempDir, points: &[(u64, u64)]) -> Backup {
        let store = Store::directory(dir.path());
        let opened = BackupWriter::open(store.clone(), "prod", ClusterId::new(1));
        let mut writer = opened.await.unwrap();
        for &(time_us, appended_us) in points {
            let offset = Offset::ZERO;
            let partition = PartitionPoint {
                last: Some(LastBatch {
                    offset,
                    appended_us,
                }),
                ..PartitionPoint::default()
            };
            let topic = TopicPoint {
                name: "orders".to_owned(),
                growths: quorate_protocol::Growths::default(),
                id: TopicId::new(1),
                replicas: 1,
                settings: TopicSettings::default(),
                partitions: vec![partition],
                files: Files::default(),
            };
            let point = Point {
                time_us,
                finished_us: time_us,
                topics: vec![topic],
                ..Point::default()
            };
            writer.commit(point, Notes::default()).await.unwrap();
        }
        writer.close().await.unwrap();
        Backup::open(store).await.unwrap()
    }

    /// The number of the chosen point, that of the point which extends it, and up to when the
    /// records are restored.
    async fn until(points: &[(u64, u64)], until_us: u64) -> (u64, Option<u64>, u64) {
        let dir = tempfile::tempdir().unwrap();
        let chosen = ChosenPoints::of(backup(&dir, points).await, RestoreTime::Until(until_us));
        let chosen = chosen.await.unwrap();
        let offers = chosen.offers(|_| true).await.unwrap();
        let later = chosen.later.first().map(|point| point.number);
        (chosen.base.unwrap().number, later, offers[0].reach_us())
    }

    #[tokio::test]
    async fn search_for_a_time_passes_over_damaged_points() {
        let dir = tempfile::tempdir().unwrap();
        let times: Vec<_> = (1..=9)
            .map(|number| (number * 10, number * 10 - 1))
            .collect();
        let backup = backup(&dir, &times).await;
        std::fs::write(dir.path().join("points/000000000005.json"), "torn").unwrap();
        for (until_us, base) in [(15, 1), (35, 3), (65, 6), (85, 8)] {
            let chosen = ChosenPoints::of(backup.clone(), RestoreTime::Until(until_us)).await;
            assert_eq!(chosen.unwrap().base.unwrap().number, base);
        }
    }

    #[tokio::test]
    async fn point_of_a_slow_clock_is_judged_by_its_records() {
        let points = [(10, 100), (20, 300)];
        assert_eq!(until(&points, 200).await, (1, Some(2), 20));
    }

    #[tokio::test]
    async fn point_of_a_fast_clock_vouches_only_for_its_records() {
        let points = [(100, 90), (900, 150), (300, 290)];
        assert_eq!(until(&points, 200).await, (1, Some(3), 200));
        let now_us = clock::now_us();
        let points = [(100, 90), (now_us + CLOCK_SKEW_US, 150)];
        assert_eq!(until(&points, 200).await, (1, Some(2), 200));
        let points = [(100, 90), (now_us + 2 * CLOCK_SKEW_US, 150)];
        assert_eq!(until(&points, 200).await, (1, Some(2), 150));
    }
}
