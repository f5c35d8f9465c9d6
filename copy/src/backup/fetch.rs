//! Reads the stored bytes of points and data files, many at once, while a writer may be merging
//! them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_protocol::TopicId;
use tokio::sync::Semaphore;

use crate::backup::layout::{Piece, PieceKind, Series, layout};
use crate::error::{Error, Result};
use crate::format::data_file::DataFile;
use crate::format::{document, merged};
use crate::point::{Notes, Point};
use crate::store::{Cipher, Store};
use crate::task::Task;

/// How many files of one series are requested at the same time, and how large they are together.
const REQUESTS_MAX: usize = 64;
const AHEAD_BYTES: u32 = 16 * 1024 * 1024;
/// How often a file is looked for. Between a listing and a read it may be merged and deleted.
const ATTEMPTS_MAX: u32 = 3;

/// A data file or some points as they are stored, or the damage in their place.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) numbers: Range<u64>,
    /// The name of the merged file that has them.
    pub(super) merged: Option<Arc<str>>,
    pub(super) bytes: Result<Bytes>,
}

/// The files of consecutive points that have the same topics and chains, and which were checked
/// before they were merged.
#[derive(Clone, Debug)]
pub(super) struct PointBlock {
    first: u64,
    merged: Option<Arc<str>>,
    files: Vec<Bytes>,
}

impl Fetched {
    fn missing(series: Series, numbers: Range<u64>) -> Self {
        let problem = match numbers.end - numbers.start {
            1 => "is missing".to_owned(),
            _ => format!("is missing, like all up to number {}", numbers.end - 1),
        };
        Self {
            bytes: Err(Error::damaged(&series.name(numbers.start), problem)),
            numbers,
            merged: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }

    pub(super) fn into_file(self, topic: TopicId, cipher: &Cipher) -> Result<DataFile> {
        DataFile::decode(topic, self.numbers.start, self.bytes?, cipher)
            .map_err(|error| within(self.merged.as_deref(), error))
    }

    pub(super) fn into_points(self) -> Result<PointBlock> {
        let files = match &self.merged {
            Some(name) => merged::decode_points(name, &self.numbers, self.bytes?)?,
            None => vec![self.bytes?],
        };
        Ok(PointBlock {
            first: self.numbers.start,
            merged: self.merged,
            files,
        })
    }

    /// Returns the bytes if their checksum is right.
    pub(super) fn into_checked(self, series: Series, cipher: &Cipher) -> Result<Bytes> {
        let bytes = self.bytes?;
        let copy = Self {
            bytes: Ok(bytes.clone()),
            ..self
        };
        match series {
            Series::Topic(id) => drop(copy.into_file(id, cipher)?),
            Series::Points => {
                let block = copy.into_points()?;
                block.point(block.first, cipher)?;
            }
        }
        Ok(bytes)
    }
}

impl PointBlock {
    pub(super) const fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.files.len() as u64
    }

    pub(super) fn point(&self, number: u64, cipher: &Cipher) -> Result<(Point, Notes)> {
        let Some((_, file)) = self
            .numbers()
            .zip(&self.files)
            .find(|(own, _)| *own == number)
        else {
            unreachable!("a block is asked only for its own points");
        };
        document::decode_point(number, file, cipher)
            .map_err(|error| within(self.merged.as_deref(), error))
    }
}

/// Names the merged file as the damaged one, because that is what an operator finds in the store.
fn within(merged: Option<&str>, error: Error) -> Error {
    match (merged, error) {
        (Some(name), Error::Damaged { file, problem }) => {
            Error::damaged(name, format!("holds {file}, which {problem}"))
        }
        (_, error) => error,
    }
}

/// Reads the numbers `wanted` in order. An item is the content of one stored file; a block of
/// points may begin earlier or end later.
pub(super) fn fetch_all(
    store: Store,
    series: Series,
    wanted: Range<u64>,
) -> impl Stream<Item = Result<Vec<Fetched>>> + Send + Unpin {
    let listing = store.clone();
    let pieces = stream::once(async move { layout(&listing, series, wanted).await });
    let pieces = pieces.map_ok(|pieces| stream::iter(pieces).map(Ok::<Piece, Error>));
    let budget = Arc::new(Semaphore::new(AHEAD_BYTES as usize));
    let started = pieces.try_flatten().and_then(move |piece| {
        let (store, budget) = (store.clone(), Arc::clone(&budget));
        async move {
            let share =
                u32::try_from(piece.bytes).map_or(AHEAD_BYTES, |bytes| bytes.min(AHEAD_BYTES));
            let permit = budget.acquire_many_owned(share).await;
            // Tasks go on while the caller works on an earlier file.
            let task = Task::spawn(async move { fetch(&store, series, piece).await });
            Ok(async move { Ok::<_, Error>((task.join().await?, permit)) })
        }
    });
    let fetched = started.try_buffered(REQUESTS_MAX);
    fetched.map_ok(|(entries, _permit)| entries).boxed()
}

/// Reads the stored file that has `number`, and returns its content from there on.
pub(super) async fn fetch_from(store: &Store, series: Series, number: u64) -> Result<Vec<Fetched>> {
    let own = Piece::new(PieceKind::Single, number..number + 1, 0);
    if let Some(entries) = read_piece(store, series, &own).await? {
        return Ok(entries);
    }
    let mut piece = layout(store, series, own.used.clone())
        .await?
        .pop()
        .unwrap_or(own);
    piece.used.end = piece.numbers.end;
    fetch(store, series, piece).await
}

/// Reads the used numbers of a piece, wherever they are by now.
async fn fetch(store: &Store, series: Series, piece: Piece) -> Result<Vec<Fetched>> {
    if let Some(entries) = read_piece(store, series, &piece).await? {
        return Ok(entries);
    }
    let mut entries = Vec::new();
    for _ in 1..ATTEMPTS_MAX {
        entries.clear();
        let mut has_all = true;
        for found in layout(store, series, piece.used.clone()).await? {
            let read = read_piece(store, series, &found).await?;
            has_all &= read.is_some();
            entries.extend(read.unwrap_or_else(|| vec![Fetched::missing(series, found.used)]));
        }
        if has_all {
            break;
        }
    }
    Ok(entries)
}

/// The entries with the used numbers of a piece; `None` if there is no such file.
pub(super) async fn read_piece(
    store: &Store,
    series: Series,
    piece: &Piece,
) -> Result<Option<Vec<Fetched>>> {
    if piece.kind == PieceKind::Missing {
        return Ok(None);
    }
    let name = piece.name(series);
    let bytes = match store.get(&name).await {
        Ok(None) => return Ok(None),
        Ok(Some(bytes)) => Ok(bytes),
        Err(damage @ Error::Damaged { .. }) => Err(damage),
        Err(error) => return Err(error),
    };
    let merged: Option<Arc<str>> = (piece.kind == PieceKind::Merged).then(|| name.as_str().into());
    let fetched = |numbers, bytes| Fetched {
        numbers,
        merged: merged.clone(),
        bytes,
    };
    if merged.is_none() {
        return Ok(Some(vec![fetched(piece.used.clone(), bytes)]));
    }
    let entries = match bytes.and_then(|bytes| merged::decode(&name, &piece.numbers, bytes)) {
        Ok(entries) => entries.into_iter(),
        Err(error) => return Ok(Some(vec![fetched(piece.used.clone(), Err(error))])),
    };
    let used = entries.filter(|(numbers, _)| overlap(numbers, &piece.used));
    let used = used.map(|(numbers, bytes)| {
        if piece.used == piece.numbers {
            fetched(numbers, Ok(bytes))
        } else {
            // A slice would keep the whole file in memory.
            fetched(numbers, Ok(Bytes::copy_from_slice(&bytes)))
        }
    });
    Ok(Some(used.collect()))
}

pub(super) fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}
