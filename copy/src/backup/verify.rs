//! Reads every byte that the points of a backup need, once.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use quorate_protocol::{Offset, PartitionId, TopicId};

use crate::backup::reader::Backup;
use crate::error::{Error, Result};
use crate::format::document::Head;
use crate::format::{HEAD, data_name, point_name};
use crate::point::{Point, TopicPoint};
use crate::progress::CopyProgress;

/// How many problems are named. The others are counted.
const NAMED_MAX: usize = 100;

/// The result of [`Backup::verify`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Verification {
    /// The number of points.
    pub points: u64,
    /// The number of intact data files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The first hundred problems, each with the name of its file.
    pub damage: Vec<String>,
    /// The number of all problems.
    pub damaged: u64,
    /// The newest point whose files are all intact.
    pub last_good: Option<Point>,
}

/// What has been read of a topic's files.
#[derive(Default)]
struct CheckedFiles {
    chain: u64,
    next: u64,
    /// The hash of the file before `next`, if that was read.
    sha256: Option<String>,
    last_damaged: Option<u64>,
    /// For each partition, the last range of offsets that has no gap.
    ranges: BTreeMap<PartitionId, (Offset, Offset)>,
}

impl Verification {
    /// Notes damage, and returns any other error.
    fn note(&mut self, error: Error) -> Result<()> {
        let Error::Damaged { .. } = error else {
            return Err(error);
        };
        self.damaged += 1;
        if self.damage.len() < NAMED_MAX {
            self.damage.push(error.to_string());
        }
        Ok(())
    }
}

impl Backup {
    /// Checks all points and their data files.
    ///
    /// # Errors
    /// The store cannot be read, or a file is of a later release. Damage is part of the result.
    pub async fn verify(&self, progress: &CopyProgress) -> Result<Verification> {
        let mut found = Verification::default();
        found.damage.extend(self.head_damage.clone());
        found.damaged = found.damage.len() as u64;
        let newest = self.point(self.head.newest_point).await.unwrap_or_default();
        progress.begin(
            newest
                .topics
                .iter()
                .map(|topic| topic.files.batch_bytes)
                .sum(),
        );
        let mut topics = BTreeMap::<TopicId, CheckedFiles>::new();
        for number in self.points() {
            let mut of_point = Verification::default();
            let point = self
                .check_point(number, &mut topics, &mut of_point, progress)
                .await?;
            // A writer with `--keep` may have deleted the point meanwhile.
            if of_point.damaged > 0 && self.has_expired(number).await? {
                topics.clear();
                continue;
            }
            let free = NAMED_MAX.saturating_sub(found.damage.len());
            found.damage.extend(of_point.damage.into_iter().take(free));
            found.damaged += of_point.damaged;
            found.files += of_point.files;
            found.bytes += of_point.bytes;
            found.points += 1;
            found.last_good = point.or(found.last_good);
        }
        Ok(found)
    }

    async fn has_expired(&self, number: u64) -> Result<bool> {
        let bytes = self.store.get(HEAD).await?;
        let head = bytes.and_then(|bytes| Head::decode(&bytes).ok());
        Ok(head.is_some_and(|head| head.oldest_point > number))
    }

    /// Returns the point if it can be restored.
    async fn check_point(
        &self,
        number: u64,
        topics: &mut BTreeMap<TopicId, CheckedFiles>,
        found: &mut Verification,
        progress: &CopyProgress,
    ) -> Result<Option<Point>> {
        let point = match self.point(number).await {
            Ok(point) => point,
            Err(error) => return found.note(error).map(|()| None),
        };
        let mut good = true;
        for topic in &point.topics {
            let checked = topics.entry(topic.id).or_default();
            self.check_files(topic, checked, found, progress).await?;
            if checked
                .last_damaged
                .is_some_and(|file| file >= topic.files.first)
            {
                good = false;
            } else if let Some(problem) = mismatch(topic, checked) {
                found.note(Error::damaged(&point_name(number), problem))?;
                good = false;
            }
        }
        Ok(good.then_some(point))
    }

    async fn check_files(
        &self,
        topic: &TopicPoint,
        checked: &mut CheckedFiles,
        found: &mut Verification,
        progress: &CopyProgress,
    ) -> Result<()> {
        if checked.chain != topic.files.chain || checked.next == 0 {
            *checked = CheckedFiles {
                chain: topic.files.chain,
                next: topic.files.first,
                ..CheckedFiles::default()
            };
        }
        let mut files = self.files(topic.id, checked.next..topic.files.next);
        while let Some(file) = files.next().await {
            let number = checked.next;
            checked.next += 1;
            let before = checked.sha256.take();
            let file = match file.and_then(|file| file.following(before.as_deref())) {
                Ok(file) => file,
                Err(error) => {
                    checked.last_damaged = Some(number);
                    found.note(error)?;
                    continue;
                }
            };
            for (partition, batch) in &file.batches {
                let (from, to) = (batch.base_offset(), batch.next_offset());
                let range = checked.ranges.entry(*partition).or_insert((from, to));
                *range = (if from > range.1 { from } else { range.0 }, to);
            }
            found.files += 1;
            found.bytes += file.stored_bytes;
            progress.update(|counters| counters.done += file.batch_bytes);
            checked.sha256 = Some(file.sha256);
        }
        Ok(())
    }
}

/// How intact files differ from what the point says about them.
fn mismatch(topic: &TopicPoint, checked: &CheckedFiles) -> Option<String> {
    if checked
        .sha256
        .as_ref()
        .is_some_and(|hash| *hash != topic.files.sha256)
    {
        let last = data_name(topic.id, topic.files.next.saturating_sub(1));
        return Some(format!("was written with another file {last}"));
    }
    if topic.settings.is_compacted() {
        return None;
    }
    (0..)
        .zip(&topic.partitions)
        .find_map(|(number, partition)| {
            let range = checked.ranges.get(&PartitionId::new(number));
            let held =
                range.is_some_and(|(from, to)| *from <= partition.start && partition.end <= *to);
            let name = &topic.name;
            (partition.start < partition.end && !held)
                .then(|| format!("names records of {name}/{number} that its files lack"))
        })
}
