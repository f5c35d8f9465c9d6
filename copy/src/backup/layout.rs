//! Finds out which stored file has each point or data file: its own, or a merged one.
//!
//! Invariant: of two merged files that both have a number, the one of higher [`Piece::rank`] has
//! all later numbers of the other. Only the lower one is ever deleted in favour of the other, so
//! two processes that delete at the same time leave a copy.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use quorate_protocol::TopicId;

use crate::error::Result;
use crate::format::data_file::FIELDS_BYTES;
use crate::format::{MERGED, POINTS, TOPICS, data_name, point_name, topic_directory};
use crate::store::Store;

/// Files that are numbered consecutively.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Series {
    Points,
    Topic(TopicId),
}

/// A stored file, or a range of numbers that no file has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) kind: PieceKind,
    /// The numbers that it has.
    pub(super) numbers: Range<u64>,
    /// Those of them that are read from it.
    pub(super) used: Range<u64>,
    pub(super) bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PieceKind {
    Single,
    Merged,
    Missing,
}

/// Lists the files that are not merged, in the order of their numbers.
pub(super) struct SingleFiles<'a> {
    store: &'a Store,
    series: Series,
    page: VecDeque<Piece>,
    /// The name after which the next page begins; `None` after the last page.
    after: Option<String>,
}

impl Series {
    pub(super) fn name(self, number: u64) -> String {
        match self {
            Self::Points => point_name(number),
            Self::Topic(id) => data_name(id, number),
        }
    }

    pub(super) fn merged_name(self, numbers: &Range<u64>) -> String {
        let directory = self.merged_directory();
        format!("{directory}/{:012}-{:012}", numbers.start, numbers.end)
    }

    pub(super) fn directory(self) -> String {
        match self {
            Self::Points => POINTS.to_owned(),
            Self::Topic(id) => topic_directory(id),
        }
    }

    pub(super) fn merged_directory(self) -> String {
        match self {
            Self::Points => format!("{MERGED}/{POINTS}"),
            Self::Topic(id) => format!("{MERGED}/{id}"),
        }
    }

    const fn suffix(self) -> &'static str {
        match self {
            Self::Points => ".json",
            Self::Topic(_) => "",
        }
    }
}

impl Piece {
    pub(super) fn new(kind: PieceKind, numbers: Range<u64>, bytes: u64) -> Self {
        Self {
            kind,
            used: numbers.clone(),
            numbers,
            bytes,
        }
    }

    pub(super) fn name(&self, series: Series) -> String {
        match self.kind {
            PieceKind::Merged => series.merged_name(&self.numbers),
            _ => series.name(self.numbers.start),
        }
    }

    /// What a listing shows to be wrong with a piece of a topic.
    pub(super) const fn data_loss(&self) -> Option<&'static str> {
        match self.kind {
            PieceKind::Missing => Some("is missing"),
            _ if self.bytes < FIELDS_BYTES => Some("is too short to be a data file"),
            _ => None,
        }
    }

    /// A merge always raises the end, and only the removal of expired entries raises the start
    /// alone.
    pub(super) const fn rank(&self) -> (u64, u64) {
        (self.numbers.end, self.numbers.start)
    }
}

impl<'a> SingleFiles<'a> {
    pub(super) const fn new(store: &'a Store, series: Series) -> Self {
        Self {
            store,
            series,
            page: VecDeque::new(),
            after: Some(String::new()),
        }
    }

    /// The first file from `number` on. Numbers that are skipped are not listed, so that files
    /// which nobody may delete cost no requests.
    pub(super) async fn first_from(&mut self, number: u64) -> Result<Option<Piece>> {
        loop {
            while let Some(piece) = self.page.front() {
                if piece.numbers.start >= number {
                    return Ok(Some(piece.clone()));
                }
                self.page.pop_front();
            }
            let Some(after) = self.after.take() else {
                return Ok(None);
            };
            let suffix = self.series.suffix();
            let before = number.checked_sub(1);
            let before =
                before.map_or_else(|| "0".to_owned(), |last| format!("{last:012}{suffix}"));
            let directory = self.series.directory();
            let (files, more) = self
                .store
                .list_after(&directory, &after.max(before))
                .await?;
            self.after = files.last().filter(|_| more).map(|(name, _)| name.clone());
            self.page.extend(files.iter().filter_map(|(name, bytes)| {
                let number = number_of(name.strip_suffix(suffix)?)?;
                Some(Piece::new(PieceKind::Single, number..number + 1, *bytes))
            }));
        }
    }
}

/// The topics that have a directory in the store.
pub(super) async fn stored_topics(store: &Store) -> Result<BTreeSet<TopicId>> {
    let (single, merged) =
        tokio::try_join!(store.subdirectories(TOPICS), store.subdirectories(MERGED))?;
    let names = single.into_iter().chain(merged);
    Ok(names.filter_map(|name| name.parse().ok()).collect())
}

/// The merged files that begin at `from` or later, ordered by their first number.
pub(super) async fn merged_files(store: &Store, series: Series, from: u64) -> Result<Vec<Piece>> {
    let (directory, mut after, mut pieces) =
        (series.merged_directory(), format!("{from:012}"), Vec::new());
    loop {
        let (mut files, more) = store.list_after(&directory, &after).await?;
        pieces.extend(files.iter().filter_map(|(name, bytes)| {
            let (first, next) = name.split_once('-')?;
            let numbers = number_of(first)?..number_of(next)?;
            (!numbers.is_empty()).then(|| Piece::new(PieceKind::Merged, numbers, *bytes))
        }));
        match files.pop().filter(|_| more) {
            Some((last, _)) => after = last,
            None => return Ok(pieces),
        }
    }
}

/// The pieces whose used numbers together are `wanted`, in order.
pub(super) async fn layout(
    store: &Store,
    series: Series,
    wanted: Range<u64>,
) -> Result<Vec<Piece>> {
    layout_from(store, series, wanted, 0).await
}

/// Like [`layout`], for a caller that knows that no wanted number is in a file that begins before
/// `from`.
pub(super) async fn layout_from(
    store: &Store,
    series: Series,
    wanted: Range<u64>,
    from: u64,
) -> Result<Vec<Piece>> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let mut singles = SingleFiles::new(store, series);
    let (merged, _) = tokio::try_join!(
        merged_files(store, series, from),
        singles.first_from(wanted.start)
    )?;
    let mut merged = VecDeque::from(merged);
    let (mut pieces, mut number) = (Vec::new(), wanted.start);
    while number < wanted.end {
        let begun = merged.partition_point(|piece| piece.numbers.start <= number);
        let best = merged.drain(..begun).max_by_key(Piece::rank);
        let mut piece = match best.filter(|piece| piece.numbers.end > number) {
            Some(piece) => piece,
            None => match singles.first_from(number).await? {
                Some(piece) if piece.numbers.start == number => piece,
                later => {
                    let later = later.iter().chain(merged.front());
                    let end = later.fold(wanted.end, |end, piece| end.min(piece.numbers.start));
                    Piece::new(PieceKind::Missing, number..end, 0)
                }
            },
        };
        piece.used = number..piece.numbers.end.min(wanted.end);
        number = piece.used.end;
        pieces.push(piece);
    }
    Ok(pieces)
}

/// From the lowest to the highest stored number.
pub(super) async fn extent(store: &Store, series: Series) -> Result<Option<Range<u64>>> {
    let singles = store.numbers(&series.directory()).await?;
    let singles = singles.map(|(lowest, highest)| lowest..highest + 1);
    let merged = merged_files(store, series, 0).await?.into_iter();
    let ranges = merged.map(|piece| piece.numbers).chain(singles);
    Ok(ranges.reduce(|all, more| all.start.min(more.start)..all.end.max(more.end)))
}

fn number_of(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| digits.len() == 12)
}
