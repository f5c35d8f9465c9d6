//! The only place that deletes files of a backup. It takes a proof for each of them.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::backup::layout::{Piece, Series, stored_topics};
use crate::error::Result;
use crate::format::point_name;
use crate::store::Store;

/// How many files are deleted at the same time.
const DELETIONS_MAX: usize = 16;

/// A file that no remaining point needs.
#[derive(Debug)]
pub(super) struct Unneeded {
    name: String,
    pub(super) bytes: u64,
}

impl Unneeded {
    /// `piece`, if each of its numbers is below the `first` one that a remaining point names, or is
    /// among those of an intact `copy`.
    pub(super) fn of(
        series: Series,
        piece: &Piece,
        first: u64,
        copy: Option<&Range<u64>>,
    ) -> Option<Self> {
        let named = piece.numbers.start.max(first)..piece.numbers.end;
        let is_copied = copy.is_some_and(|copy| copy.start <= named.start && named.end <= copy.end);
        (named.is_empty() || is_copied).then(|| Self {
            name: piece.name(series),
            bytes: piece.bytes,
        })
    }

    /// A file that never exists. Deleting it shows whether the store permits that.
    pub(super) fn probe() -> Self {
        Self {
            name: point_name(0),
            bytes: 0,
        }
    }

    /// The temporary files that killed processes have left.
    pub(super) async fn abandoned(store: &Store) -> Result<Vec<Self>> {
        // A bucket has none, and would be listed in vain.
        if store.local_path().is_none() {
            return Ok(Vec::new());
        }
        let topics = stored_topics(store).await?.into_iter().map(Series::Topic);
        let directories = topics.chain([Series::Points]);
        let directories =
            directories.flat_map(|series| [series.directory(), series.merged_directory()]);
        let mut all = Vec::new();
        for directory in directories.chain([".".to_owned()]).collect::<Vec<_>>() {
            for (name, bytes) in store.abandoned_files(&directory).await? {
                all.push(Self {
                    name: format!("{directory}/{name}"),
                    bytes,
                });
            }
        }
        Ok(all)
    }
}

/// Tries one file alone first, so that a missing right costs one request.
pub(super) async fn delete(store: &Store, mut files: Vec<Unneeded>) -> Result<()> {
    if let Some(file) = files.pop() {
        store.delete(&file.name).await?;
    }
    let deletions = stream::iter(files).map(|file| async move { store.delete(&file.name).await });
    deletions
        .buffer_unordered(DELETIONS_MAX)
        .try_collect()
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::layout::PieceKind;

    #[test]
    fn file_with_one_named_number_is_needed() {
        let piece = Piece::new(PieceKind::Merged, 4..8, 1);
        for (first, copy, is_unneeded) in [
            (8, None, true),
            (7, None, false),
            (0, Some(4..8), true),
            (0, Some(5..9), false),
            (0, Some(0..7), false),
            (5, Some(5..8), true),
        ] {
            let proof = Unneeded::of(Series::Points, &piece, first, copy.as_ref());
            assert_eq!(proof.is_some(), is_unneeded, "{first}, {copy:?}");
        }
    }
}
