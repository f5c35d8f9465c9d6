//! Merges small files, so that the number of files follows the size of a backup and not its age.
//!
//! A merged file is stored before its sources are deleted, and readers take it in their place as
//! soon as it exists. So a writer may be killed at any step, and need not have the right to delete.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::backup::deletion::{Unneeded, delete};
use crate::backup::fetch::{Fetched, read_piece};
use crate::backup::layout::{Piece, PieceKind, Series, layout_from};
use crate::backup::writer::BackupWriter;
use crate::error::{Error, Result};
use crate::format::document::decode_point;
use crate::format::merged::{self, Entry, MERGED_VERSION};
use crate::point::Point;
use crate::store::Cipher;
use crate::task::blocking;

/// A file of this size is left as it is.
const SMALL_BYTES: u64 = 1024 * 1024;
/// The sources of one merged file have at most this size and number.
const MERGED_BYTES: u64 = 4 * 1024 * 1024;
const SOURCES_MAX: usize = 1024;
/// Files that further small ones may follow are merged when there are this many.
const SOURCES_MIN: usize = 16;
/// A file is copied again only into one that is this many times as large.
const GROWTH: u64 = 4;
/// The merges of one series in one call, so that the files of an older release do not delay a round
/// for long.
const MERGES_MAX: usize = 4;
/// How many series are merged, and how many files of each are read, at the same time.
const SERIES_MAX: usize = 4;
const READS_MAX: usize = 16;

impl BackupWriter {
    /// Merges small files if enough have been added.
    ///
    /// # Errors
    /// The store cannot be read or written. The backup stays valid.
    pub async fn merge(&mut self) -> Result<()> {
        let head = &self.backup.head;
        let topics = self.previous().into_iter().flat_map(|point| &point.topics);
        let topics =
            topics.map(|topic| (Series::Topic(topic.id), topic.files.chain..topic.files.next));
        // The newest point keeps its own file, by which readers find it.
        let mut due: Vec<_> = topics
            .chain([(Series::Points, head.oldest_point..head.newest_point)])
            .collect();
        due.retain(|(series, numbers)| {
            let done = self.unmerged.get(series).map_or(0, |small| small.end);
            numbers.end.saturating_sub(done.max(numbers.start)) >= SOURCES_MIN as u64
        });
        if !due.is_empty() {
            self.raise_format(MERGED_VERSION).await?;
        }
        let this = &*self;
        let merges = stream::iter(due).map(|(series, numbers)| async move {
            let end = numbers.end;
            let from = Box::pin(this.merge_series(series, numbers)).await?;
            Result::<_>::Ok(from.map(|from| (series, from..end)))
        });
        let done: Vec<_> = merges.buffer_unordered(SERIES_MAX).try_collect().await?;
        self.unmerged.extend(done.into_iter().flatten());
        Ok(())
    }

    /// If nothing is left to merge, returns the number before which no file is merged again.
    async fn merge_series(&self, series: Series, numbers: Range<u64>) -> Result<Option<u64>> {
        let from = self.unmerged.get(&series).map_or(0, |small| small.start);
        let (numbers, mut merges) = (numbers.start.max(from)..numbers.end, 0);
        'listing: loop {
            let mut pieces = layout_from(&self.backup.store, series, numbers.clone(), from).await?;
            for piece in &mut pieces {
                if self.is_damaged(series, &piece.used) {
                    piece.kind = PieceKind::Missing;
                }
            }
            for sources in groups(&pieces) {
                if merges == MERGES_MAX {
                    return Ok(None);
                }
                merges += 1;
                // The files on both sides of a damaged one are still merged.
                if !self.merge_files(series, sources).await? {
                    continue 'listing;
                }
            }
            let last_large = pieces
                .iter()
                .rfind(|piece| piece.kind != PieceKind::Missing && !is_small(piece));
            return Ok(Some(last_large.map_or(from, |piece| piece.used.end)));
        }
    }

    /// Returns `false` if a source is damaged, or has expired since it was listed.
    async fn merge_files(&self, series: Series, sources: &[Piece]) -> Result<bool> {
        let store = &self.backup.store;
        let reads: Vec<_> = sources
            .iter()
            .map(|piece| read_piece(store, series, piece))
            .collect();
        let read: Vec<_> = stream::iter(reads)
            .buffered(READS_MAX)
            .try_collect()
            .await?;
        let Some(read) = read.into_iter().collect::<Option<Vec<_>>>() else {
            return Ok(false);
        };
        let cipher = store.cipher().clone();
        let built = blocking(move || Ok(build(series, read.into_iter().flatten(), &cipher)));
        let (numbers, file) = match built.await? {
            Ok(built) => built,
            Err((number, damage @ Error::Damaged { .. })) => {
                self.note_damage(series, number, &damage);
                return Ok(false);
            }
            Err((_, error)) => return Err(error),
        };
        store.create(&series.merged_name(&numbers), file).await?;
        let replaced = sources.iter();
        let replaced = replaced.filter_map(|piece| Unneeded::of(series, piece, 0, Some(&numbers)));
        if let Err(error) = delete(store, replaced.collect()).await
            && !self.has_failed_to_delete.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                "small files stay after they are merged, until `quorate backup prune` deletes them: {error}"
            );
        }
        Ok(true)
    }
}

/// The numbers and the bytes of the merged file; or a number that cannot be read, and why.
fn build(
    series: Series,
    sources: impl Iterator<Item = Fetched>,
    cipher: &Cipher,
) -> Result<(Range<u64>, Bytes), (u64, Error)> {
    let (mut entries, mut singles) = (Vec::<Entry>::new(), Vec::new());
    for source in sources {
        let (numbers, is_single) = (source.numbers.clone(), source.merged.is_none());
        let last = numbers.end - 1;
        let bytes = source
            .into_checked(series, cipher)
            .map_err(|error| (last, error))?;
        if series == Series::Points && is_single {
            let (point, _) = decode_point(last, &bytes, cipher).map_err(|error| (last, error))?;
            singles.push((point, bytes));
        } else {
            entries.extend(point_blocks(&std::mem::take(&mut singles)));
            entries.push((numbers, bytes));
        }
    }
    entries.extend(point_blocks(&singles));
    Ok((span(&entries), merged::encode(&entries)))
}

/// The numbers of consecutive entries.
pub(super) fn span(entries: &[Entry]) -> Range<u64> {
    let ends = entries.first().zip(entries.last());
    ends.map_or(0..0, |((first, _), (last, _))| first.start..last.end)
}

/// The first and the last point of a block tell which files all of its points need.
fn point_blocks(points: &[(Point, Bytes)]) -> Vec<Entry> {
    let blocks = points.chunk_by(|(one, _), (next, _)| has_same_chains(one, next));
    let blocks = blocks.filter_map(|block| {
        let files: Vec<_> = block.iter().map(|(_, file)| file.clone()).collect();
        let first = block.first()?.0.number;
        Some((
            first..first + files.len() as u64,
            merged::encode_points(&files),
        ))
    });
    blocks.collect()
}

pub(super) fn has_same_chains(one: &Point, other: &Point) -> bool {
    let mut pairs = one.topics.iter().zip(&other.topics);
    one.topics.len() == other.topics.len()
        && pairs.all(|(one, other)| (one.id, one.files.chain) == (other.id, other.files.chain))
}

fn is_small(piece: &Piece) -> bool {
    piece.kind != PieceKind::Missing && piece.bytes < SMALL_BYTES
}

/// The runs of pieces that are each worth merging into one file.
fn groups(pieces: &[Piece]) -> Vec<&[Piece]> {
    let (mut groups, mut rest) = (Vec::new(), pieces);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest
            .iter()
            .take(SOURCES_MAX)
            .enumerate()
            .take_while(|(index, piece)| {
                bytes += piece.bytes;
                let overlaps = *index > 0 && piece.used.start > piece.numbers.start;
                is_small(piece) && bytes <= MERGED_BYTES && !overlaps
            });
        let (run, later) = rest.split_at(fitting.count().max(1));
        rest = later;
        let mut run = if rest.is_empty() { ripe_end(run) } else { run };
        // With a single file at its end, the result ranks above each of its sources.
        while let [earlier @ .., last] = run
            && last.kind != PieceKind::Single
        {
            run = earlier;
        }
        if run.len() > 1 {
            groups.push(run);
        }
    }
    groups
}

/// The part of the newest small files that is merged now. The rest waits for more, so that each
/// byte is copied only a few times.
fn ripe_end(mut run: &[Piece]) -> &[Piece] {
    let mut bytes: u64 = run.iter().map(|piece| piece.bytes).sum();
    while let [first, rest @ ..] = run
        && run.len() >= SOURCES_MIN
    {
        if first.bytes * GROWTH <= bytes {
            return run;
        }
        bytes -= first.bytes;
        run = rest;
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn single(number: u64, bytes: u64) -> Piece {
        Piece::new(PieceKind::Single, number..number + 1, bytes)
    }

    fn lengths(sizes: &[u64]) -> Vec<usize> {
        let pieces: Vec<_> = (0..)
            .zip(sizes)
            .map(|(number, bytes)| single(number, *bytes))
            .collect();
        groups(&pieces).iter().map(|group| group.len()).collect()
    }

    #[test]
    fn each_limit_ends_a_group() {
        assert_eq!(lengths(&[1; SOURCES_MIN - 1]), [0; 0]);
        assert_eq!(lengths(&[1; SOURCES_MIN]), [SOURCES_MIN]);
        assert_eq!(lengths(&[1; SOURCES_MAX + 1]), [SOURCES_MAX]);
        assert_eq!(lengths(&[1, 1, SMALL_BYTES, 1]), [2]);
        assert_eq!(lengths(&[MERGED_BYTES / 8; 9]), [8]);
    }

    #[test]
    fn month_of_rounds_leaves_few_files_and_copies_little() {
        const ROUNDS: u64 = 259_200;
        for bytes in [300, 20_000] {
            let (mut pieces, mut finished, mut copied) = (Vec::new(), 0, 0);
            for number in 0..ROUNDS {
                pieces.push(single(number, bytes));
                if number % SOURCES_MIN as u64 > 0 {
                    continue;
                }
                let merged = groups(&pieces).into_iter().map(|group| {
                    let numbers = group[0].numbers.start..group[group.len() - 1].numbers.end;
                    Piece::new(
                        PieceKind::Merged,
                        numbers,
                        group.iter().map(|piece| piece.bytes).sum(),
                    )
                });
                for new in merged.collect::<Vec<_>>() {
                    copied += new.bytes;
                    pieces.retain(|piece| !new.numbers.contains(&piece.numbers.start));
                    pieces.push(new);
                    pieces.sort_by_key(|piece| piece.numbers.start);
                }
                // What stands before a large file is never merged again.
                let large = pieces.iter().rposition(|piece| piece.bytes >= SMALL_BYTES);
                finished += pieces.drain(..large.map_or(0, |at| at + 1)).count() as u64;
                assert!(pieces.len() <= 3 * SOURCES_MIN, "{}", pieces.len());
            }
            assert!(finished <= ROUNDS * bytes / SMALL_BYTES, "{finished}");
            assert!(copied <= 6 * ROUNDS * bytes, "{}", copied / ROUNDS / bytes);
        }
    }
}
