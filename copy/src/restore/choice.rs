//! Chooses the points of one backup, and what they offer of each topic.

use std::ops::Range;

use futures_util::TryStreamExt;

use crate::backup::Backup;
use crate::error::{Error, Result};
use crate::point::{Files, PartitionPoint, Point, TopicPoint};

/// Which state of a backup is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoreTime {
    /// The newest point.
    #[default]
    Newest,
    /// The point with this number.
    Point(u64),
    /// The newest point that had finished at this time, and the records that were appended before it.
    Until(u64),
}

/// The points of one backup from which a restore reads.
#[derive(Debug)]
pub(super) struct ChosenPoints {
    pub(super) backup: Backup,
    pub(super) base: Option<Point>,
    /// Points with records up to the time of [`RestoreTime::Until`], the best one first.
    pub(super) later: Vec<Point>,
    until_us: Option<u64>,
}

/// One backup's version of a topic.
#[derive(Clone, Debug)]
pub(super) struct Offer {
    pub(super) backup: Backup,
    pub(super) base: TopicPoint,
    pub(super) time_us: u64,
    pub(super) extension: Option<Extension>,
    pub(super) lacks: Vec<String>,
}

/// Files after those of the point, of which the records before a time are restored.
#[derive(Clone, Debug)]
pub(super) struct Extension {
    pub(super) until_us: u64,
    pub(super) files: Range<u64>,
    pub(super) later: TopicPoint,
}

impl ChosenPoints {
    pub(super) async fn of(backup: Backup, time: RestoreTime) -> Result<Self> {
        let (points, location) = (backup.points(), backup.location());
        let (oldest, newest) = (*points.start(), *points.end());
        let list = format!("`quorate backup list {location}` shows the points");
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
                let after = first_where(&backup, |point| point.finished_us > until).await?;
                (after - 1, Some(until))
            }
        };
        let mut later = Vec::new();
        if let Some(until) = until_us.filter(|_| base < newest) {
            let best = first_where(&backup, |point| point.time_us >= until).await?;
            for number in [best.clamp(base + 1, newest), base + 1] {
                later.push(backup.point(number).await?);
            }
        }
        let base = match base >= oldest {
            true => Some(backup.point(base).await?),
            false => None,
        };
        Ok(Self {
            backup,
            base,
            later,
            until_us,
        })
    }

    /// The topics whose names are `chosen`.
    pub(super) async fn offers(&self, chosen: impl Fn(&str) -> bool) -> Result<Vec<Offer>> {
        let mut offers = Vec::new();
        if let Some(point) = &self.base {
            let topics = point.topics.iter().filter(|topic| chosen(&topic.name));
            offers.extend(topics.map(|topic| self.offer(topic.clone(), point.time_us)));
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
            base,
            time_us,
            extension: None,
            lacks: Vec::new(),
        };
        let Some(until_us) = self.until_us.filter(|_| !self.later.is_empty()) else {
            return offer;
        };
        let base = &mut offer.base;
        let later = self.later.iter().find_map(|point| point.topic(base.id));
        match later.filter(|later| later.files.chain == base.files.chain) {
            Some(later) => {
                let count = later.partitions.len().max(base.partitions.len());
                base.partitions.resize_with(count, PartitionPoint::default);
                offer.extension = Some(Extension {
                    until_us,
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

/// The number of the first point from which on `holds` is true; one after the newest if there is none.
async fn first_where(backup: &Backup, holds: impl Fn(&Point) -> bool) -> Result<u64> {
    let (mut low, mut high) = (*backup.points().start(), *backup.points().end() + 1);
    while low < high {
        let middle = low.midpoint(high);
        match holds(&backup.point(middle).await?) {
            true => high = middle,
            false => low = middle + 1,
        }
    }
    Ok(low)
}
