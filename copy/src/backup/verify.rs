//! Reads every byte that the points of a backup need.
//!
//! The points are read in windows. For each window the files of several topics are read at once,
//! and compared with each single point and with the last point of each merged block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::{Offset, PartitionId, TopicId};

use crate::backup::fetch::{PointBlock, overlap};
use crate::backup::layout::Series;
use crate::backup::merge::has_same_chains;
use crate::backup::reader::Backup;
use crate::error::{Error, Result};
use crate::format::data_file::DataFile;
use crate::format::{data_name, point_name};
use crate::point::{Files, Notes, Point, TopicPoint};
use crate::progress::CopyProgress;

/// How many problems are named. The others are counted.
const NAMED_MAX: usize = 100;
/// How many points and partitions a window holds together: about 40 MiB.
const WINDOW_MAX: usize = 65_536;
/// How many topics are read at the same time.
const TOPICS_MAX: usize = 4;
/// How often the check begins, if all of its points expire before it ends.
const ATTEMPTS_MAX: u32 = 3;

/// The result of [`Backup::verify`].
#[derive(Clone, Debug, Default)]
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
    /// The time from which on all points are intact; `None` if the newest one is not.
    pub good_since_us: Option<u64>,
    /// What is stored with `last_good`.
    pub notes: Notes,
    /// Set if there is damage, all points before this one are damaged, and all others intact.
    pub first_good: Option<u64>,
    /// The topics that only points before `first_good` have, by the last point that has them
    /// intact.
    pub last_copies: BTreeMap<u64, Vec<String>>,
    /// The topics of which the newest point needs a damaged file.
    pub damaged_topics: Vec<String>,
}

/// Points whose files are not read yet.
#[derive(Default)]
struct PointWindow {
    /// The numbers of the points, and when they finished.
    points: Vec<(u64, u64)>,
    topics: BTreeMap<TopicId, Vec<(u64, TopicPoint)>>,
    size: usize,
    findings: Findings,
}

#[derive(Default)]
struct Findings {
    files: u64,
    bytes: u64,
    problems: Vec<Problem>,
    bad_points: BTreeSet<u64>,
}

struct Problem {
    series: Series,
    numbers: Range<u64>,
    /// The point for which the files were read.
    point: u64,
    /// `None` if each of the files is missing.
    text: Option<String>,
}

/// What has been read of a topic's files.
#[derive(Default)]
struct CheckedFiles {
    /// The files of the last state that was compared.
    last: Option<Files>,
    next: u64,
    /// The hash of the file before `next`, if that was read.
    sha256: Option<String>,
    last_damaged: Option<u64>,
    /// For each partition, the last range of offsets that has no gap.
    ranges: BTreeMap<PartitionId, (Offset, Offset)>,
}

struct Verifier<'a> {
    backup: &'a Backup,
    progress: &'a CopyProgress,
    found: Verification,
    window: PointWindow,
    topics: BTreeMap<TopicId, CheckedFiles>,
    /// The point that was added to the window last.
    last: Option<(Point, Notes)>,
    last_good: Option<u64>,
    /// The first point after `last_good` that is known to be bad.
    next_bad: Option<u64>,
    /// The numbers of all damaged files.
    damaged: Vec<(Series, Range<u64>)>,
    /// A writer with `--keep` may have deleted the points before this one meanwhile.
    oldest: u64,
}

impl Findings {
    /// Notes damage, and returns any other error.
    fn note(
        &mut self,
        series: Series,
        numbers: Range<u64>,
        point: u64,
        error: Error,
    ) -> Result<()> {
        let Error::Damaged { problem, .. } = &error else {
            return Err(error);
        };
        let text = (!problem.starts_with("is missing")).then(|| error.to_string());
        if series == Series::Points {
            self.bad_points.insert(point);
        }
        self.problems.push(Problem {
            series,
            numbers,
            point,
            text,
        });
        Ok(())
    }
}

impl Backup {
    /// Checks all points and their data files.
    ///
    /// # Errors
    /// The store cannot be read, a file is of a later release, or points expire faster than they
    /// are read. Damage is part of the result.
    pub async fn verify(&self, progress: &CopyProgress) -> Result<Verification> {
        let mut backup = self.clone();
        for _ in 0..ATTEMPTS_MAX {
            if let Some(found) = Box::pin(backup.verify_once(progress)).await? {
                return Ok(found);
            }
            tracing::warn!(
                "the points have expired while they were checked; checking the later ones"
            );
            backup = Self::open(backup.store).await?;
        }
        Err(Error::refused(
            format!("all points have expired during each of {ATTEMPTS_MAX} checks"),
            "give --keep a longer period than a check takes",
        ))
    }

    /// `None` if all points have expired meanwhile.
    async fn verify_once(&self, progress: &CopyProgress) -> Result<Option<Verification>> {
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
        let mut verifier = Verifier {
            backup: self,
            progress,
            found,
            window: PointWindow::default(),
            topics: BTreeMap::new(),
            last: None,
            last_good: None,
            next_bad: None,
            damaged: Vec::new(),
            oldest: self.head.oldest_point,
        };
        let wanted = self.head.oldest_point..self.head.newest_point + 1;
        let mut blocks = self.point_blocks(wanted.clone());
        while let Some((numbers, block)) = blocks.try_next().await? {
            let numbers = numbers.start.max(wanted.start)..numbers.end.min(wanted.end);
            if let Err(error) = block.and_then(|block| verifier.add_block(&block, &numbers)) {
                let first = numbers.start;
                verifier.window.points.push((first, 0));
                verifier
                    .window
                    .findings
                    .note(Series::Points, numbers, first, error)?;
            }
            if verifier.window.size >= WINDOW_MAX {
                Box::pin(verifier.check_window()).await?;
            }
        }
        Box::pin(verifier.check_window()).await?;
        Box::pin(verifier.finish()).await
    }

    /// Reads the files that these states of one chain need, and compares each state with them.
    async fn check_chain(
        &self,
        states: &[(u64, TopicPoint)],
        checked: &mut CheckedFiles,
        findings: &mut Findings,
        progress: &CopyProgress,
    ) -> Result<()> {
        let Some(((_, first), (_, last))) = states.first().zip(states.last()) else {
            return Ok(());
        };
        let is_continued = checked
            .last
            .as_ref()
            .is_some_and(|before| continues(before, &first.files));
        if !is_continued || checked.next == 0 {
            *checked = CheckedFiles {
                next: first.files.first,
                ..CheckedFiles::default()
            };
        }
        checked.last = Some(last.files.clone());
        let mut files = self.numbered_files(first.id, checked.next..last.files.next);
        for (point, topic) in states {
            while checked.next < topic.files.next
                && let Some((numbers, file)) = files.try_next().await?
            {
                checked.next = numbers.end;
                let before = checked.sha256.take();
                match file.and_then(|file| file.following(before.as_deref())) {
                    Ok(file) => {
                        findings.files += 1;
                        findings.bytes += file.stored_bytes;
                        progress.update(|counters| counters.done += file.batch_bytes);
                        checked.add(file);
                    }
                    Err(error) => {
                        checked.last_damaged = Some(numbers.end - 1);
                        findings.note(Series::Topic(topic.id), numbers, *point, error)?;
                    }
                }
            }
            if checked
                .last_damaged
                .is_some_and(|file| file >= topic.files.first)
            {
                findings.bad_points.insert(*point);
            } else if let Some(problem) = mismatch(topic, checked) {
                let error = Error::damaged(&point_name(*point), problem);
                findings.note(Series::Points, *point..*point + 1, *point, error)?;
            }
        }
        Ok(())
    }
}

impl CheckedFiles {
    fn add(&mut self, file: DataFile) {
        let batches = file.batches.iter();
        let batches =
            batches.map(|(partition, batch)| (partition, batch.base_offset(), batch.next_offset()));
        // Without a key, only the first and the last offset of each partition are known.
        let spans = file.spans.iter().filter(|_| file.batches.is_empty());
        let spans = spans.map(|(partition, span)| (partition, span.start, span.end));
        for (partition, from, to) in batches.chain(spans) {
            let range = self.ranges.entry(*partition).or_insert((from, to));
            *range = (if from > range.1 { from } else { range.0 }, to);
        }
        self.sha256 = Some(file.sha256);
    }
}

impl Verifier<'_> {
    fn add_block(&mut self, block: &PointBlock, numbers: &Range<u64>) -> Result<()> {
        let cipher = self.backup.store.cipher();
        let (last, notes) = block.point(numbers.end - 1, cipher)?;
        let is_continued = self.last.as_ref().is_some_and(|(before, _)| {
            before.number + 1 == numbers.start && has_same_chains(before, &last)
        });
        if !is_continued && numbers.start < last.number {
            self.add_point(&block.point(numbers.start, cipher)?.0);
        }
        self.add_point(&last);
        self.last = Some((last, notes));
        Ok(())
    }

    fn add_point(&mut self, point: &Point) {
        let window = &mut self.window;
        window.points.push((point.number, point.finished_us));
        window.size += 1;
        for mut topic in point.topics.iter().cloned() {
            window.size += topic.partitions.len();
            for partition in &mut topic.partitions {
                partition.positions = Vec::new();
            }
            let states = window.topics.entry(topic.id).or_default();
            states.push((point.number, topic));
        }
    }

    async fn check_window(&mut self) -> Result<()> {
        let PointWindow {
            points,
            topics,
            findings: mut all,
            ..
        } = std::mem::take(&mut self.window);
        let (backup, progress) = (self.backup, self.progress);
        let mut known = std::mem::take(&mut self.topics);
        let checks = stream::iter(topics).map(|(id, states)| {
            let mut checked = known.remove(&id).unwrap_or_default();
            Box::pin(async move {
                let mut findings = Findings::default();
                for chain in
                    states.chunk_by(|(_, one), (_, next)| continues(&one.files, &next.files))
                {
                    backup
                        .check_chain(chain, &mut checked, &mut findings, progress)
                        .await?;
                }
                Result::<_>::Ok((id, checked, findings))
            })
        });
        let results: Vec<_> = checks.buffer_unordered(TOPICS_MAX).try_collect().await?;
        for (id, checked, findings) in results {
            self.topics.insert(id, checked);
            self.found.files += findings.files;
            self.found.bytes += findings.bytes;
            all.problems.extend(findings.problems);
            all.bad_points.extend(findings.bad_points);
        }
        self.drop_expired(&mut all.problems).await?;
        for (number, finished_us) in points {
            if all.bad_points.contains(&number) {
                self.next_bad = self.next_bad.or(Some(number));
                self.found.good_since_us = None;
            } else {
                self.last_good = Some(number);
                self.next_bad = None;
                self.found.good_since_us = self.found.good_since_us.or(Some(finished_us));
            }
        }
        all.problems
            .sort_by_key(|problem| (problem.point, problem.series));
        for problem in all.problems {
            self.report(problem);
        }
        Ok(())
    }

    /// Forgets the files that have gone because their points have expired since the backup was
    /// opened.
    async fn drop_expired(&mut self, problems: &mut Vec<Problem>) -> Result<()> {
        if problems.is_empty() {
            return Ok(());
        }
        let (mut seen, mut oldest) = (self.backup.clone(), Point::default());
        while oldest.number == 0
            && seen.head.oldest_point <= self.backup.head.newest_point
            && let Some(now) = seen.after_expiry().await?
        {
            oldest = match now.point(now.head.oldest_point).await {
                // It may have expired too.
                Err(Error::Damaged { .. }) => Point::default(),
                other => other?,
            };
            self.oldest = now.head.oldest_point;
            seen = now;
        }
        problems.retain_mut(|problem| {
            let first = match problem.series {
                Series::Points => self.oldest,
                Series::Topic(id) => match oldest.topic(id) {
                    Some(topic) => topic.files.first,
                    None => return problem.point >= self.oldest,
                },
            };
            problem.numbers.start = problem.numbers.start.max(first);
            !problem.numbers.is_empty()
        });
        Ok(())
    }

    fn report(&mut self, problem: Problem) {
        let Problem {
            series,
            numbers,
            text,
            ..
        } = problem;
        let free = NAMED_MAX.saturating_sub(self.found.damage.len());
        if text.is_some() {
            self.found.damaged += 1;
            self.found.damage.extend(text.into_iter().take(free));
        } else {
            self.found.damaged += numbers.end - numbers.start;
            let missing = numbers
                .clone()
                .map(|number| format!("{} is missing", series.name(number)));
            self.found.damage.extend(missing.take(free));
        }
        self.damaged.push((series, numbers));
    }

    /// `None` if all points have expired.
    async fn finish(mut self) -> Result<Option<Verification>> {
        let head = &self.backup.head;
        let end = head.newest_point + 1;
        if self.oldest >= end && self.oldest > head.oldest_point {
            return Ok(None);
        }
        self.found.points = end.saturating_sub(self.oldest);
        let mut last_good = self.last.take();
        if let Some(next_bad) = self.next_bad {
            let newest = last_good.filter(|(point, _)| point.number == head.newest_point);
            let topics = newest.into_iter().flat_map(|(point, _)| point.topics);
            let damaged = topics.filter(|topic| self.needs_damaged_file(topic));
            self.found.damaged_topics = damaged.map(|topic| topic.name).collect();
            last_good = self.last_good_before(next_bad).await?;
        } else if !self.damaged.is_empty() {
            self.find_first_good().await?;
        }
        if let Some((point, notes)) = last_good {
            self.found.last_good = Some(point);
            self.found.notes = notes;
        }
        Ok(Some(self.found))
    }

    /// Finds that point exactly. It may be in the middle of a block.
    async fn last_good_before(&self, next_bad: u64) -> Result<Option<(Point, Notes)>> {
        let first = self.last_good.unwrap_or_default().max(self.oldest);
        let (mut points, mut last_good) = (self.backup.points_in(first..next_bad), None);
        while let Some(point) = points.next().await {
            match point {
                Err(Error::Damaged { .. }) => break,
                other => {
                    last_good = Some(other?)
                        .filter(|(point, _)| self.is_good(point))
                        .or(last_good)
                }
            }
        }
        Ok(last_good)
    }

    /// Notes the first good point and what only earlier ones have, unless a later one is damaged.
    async fn find_first_good(&mut self) -> Result<()> {
        let all = self.oldest..self.backup.head.newest_point + 1;
        let (mut points, mut first_good) = (self.backup.points_in(all), None);
        let mut last_copies = BTreeMap::new();
        while let Some(point) = points.next().await {
            match point {
                Ok((point, _)) if self.is_good(&point) => {
                    first_good = first_good.or(Some(point.number));
                    for topic in &point.topics {
                        last_copies.remove(&topic.id);
                    }
                }
                Ok(_) | Err(Error::Damaged { .. }) if first_good.is_some() => return Ok(()),
                Ok((point, _)) => {
                    let topics = point.topics.into_iter();
                    let intact = topics.filter(|topic| !self.needs_damaged_file(topic));
                    last_copies.extend(intact.map(|topic| (topic.id, (point.number, topic.name))));
                }
                Err(Error::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.found.first_good = first_good.filter(|first| *first > self.oldest);
        for (point, name) in last_copies.into_values() {
            self.found.last_copies.entry(point).or_default().push(name);
        }
        Ok(())
    }

    fn is_good(&self, point: &Point) -> bool {
        !self.is_damaged(Series::Points, &(point.number..point.number + 1))
            && !point
                .topics
                .iter()
                .any(|topic| self.needs_damaged_file(topic))
    }

    fn needs_damaged_file(&self, topic: &TopicPoint) -> bool {
        self.is_damaged(
            Series::Topic(topic.id),
            &(topic.files.first..topic.files.next),
        )
    }

    fn is_damaged(&self, series: Series, needed: &Range<u64>) -> bool {
        let mut damaged = self.damaged.iter();
        damaged.any(|(own, numbers)| *own == series && overlap(numbers, needed))
    }
}

/// Version 0.4 could begin a second chain with the number of an earlier one.
const fn continues(before: &Files, files: &Files) -> bool {
    before.chain == files.chain && before.first <= files.first && before.next <= files.next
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
