//! Reads the points and data files of a backup.

use std::ops::{Range, RangeInclusive};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_protocol::{ClusterId, TopicId};

use crate::backup::fetch::{Fetched, PointBlock, fetch_all, fetch_from};
use crate::backup::layout::{Series, SingleFiles, extent};
use crate::error::{Error, Result};
use crate::format::data_file::DataFile;
use crate::format::document::{Head, Pruned};
use crate::format::{FIRST_VERSION, HEAD, PRUNED, data_name};
use crate::point::{Notes, Point};
use crate::store::Store;
use crate::task::{Task, blocking};

/// How many tasks check and decompress the files of one series at the same time.
const DECODERS_MAX: usize = 3;
/// A task takes small files until they have this size as they are stored. LZ4 expands that to at
/// most 16 MiB.
const DECODED_BYTES: usize = 64 * 1024;

/// A backup, with the points that it had when it was opened.
#[derive(Clone, Debug)]
pub struct Backup {
    pub(super) store: Store,
    pub(super) head: Head,
    /// What is wrong with `backup.json`. The points can be read without it.
    pub(super) head_damage: Option<String>,
}

impl Backup {
    /// Opens the backup in `store`.
    ///
    /// # Errors
    /// The store cannot be read, holds no backup, or holds one of a later release or for another
    /// key.
    pub async fn open(store: Store) -> Result<Self> {
        let absent = Error::refused(
            format!("there is no backup in {}", store.location()),
            "name the destination of `quorate backup create`",
        );
        let backup = Self::find(store).await?.ok_or(absent)?;
        if backup.head_damage.is_none() {
            let cipher = backup.store.cipher();
            cipher.check_reader(backup.location(), &backup.head.recipients)?;
        }
        Ok(backup)
    }

    pub(super) async fn find(mut store: Store) -> Result<Option<Self>> {
        let (bytes, pruned) = tokio::try_join!(store.get(HEAD), store.get(PRUNED))?;
        let head = bytes.as_deref().map(Head::decode);
        let damage = match head {
            Some(Ok(mut head)) => {
                store.cipher_mut().protection = head.protection();
                let mut later = SingleFiles::new(&store, Series::Points);
                while let Some(point) = later.first_from(head.newest_point + 1).await? {
                    head.newest_point = point.numbers.start;
                }
                // `backup.json` repeats that number, so damage of this file loses nothing.
                if let Some(Ok(pruned)) = pruned.as_deref().map(Pruned::decode) {
                    head.oldest_point = head.oldest_point.max(pruned.oldest_point);
                }
                return Ok(Some(Self {
                    store,
                    head,
                    head_damage: None,
                }));
            }
            Some(Err(damage @ Error::Damaged { .. })) => damage,
            Some(Err(error)) => return Err(error),
            None => Error::damaged(HEAD, "is missing"),
        };
        let stored = match extent(&store, Series::Points).await? {
            None if bytes.is_none() => return Ok(None),
            stored => stored.unwrap_or(1..1),
        };
        let points = stored.start..=stored.end - 1;
        Ok(Some(Self::without_head(store, points, damage.to_string())))
    }

    /// A backup of which only the numbers of its points are known.
    pub(crate) fn without_head(store: Store, points: RangeInclusive<u64>, damage: String) -> Self {
        let head = Head {
            cluster: String::new(),
            cluster_id: ClusterId::default(),
            oldest_point: *points.start(),
            newest_point: *points.end(),
            recipients: Vec::new(),
            format: FIRST_VERSION,
        };
        Self {
            store,
            head,
            head_damage: Some(damage),
        }
    }

    /// The path or URL, for messages.
    #[must_use]
    pub fn location(&self) -> &str {
        self.store.location()
    }

    /// The location and its options, as the arguments of a command.
    #[must_use]
    pub fn arguments(&self) -> String {
        self.store.arguments()
    }

    /// Whether the records are encrypted, and are read without a key.
    #[must_use]
    pub const fn is_opaque(&self) -> bool {
        !self.head.recipients.is_empty() && self.store.cipher().skips()
    }

    /// The backup as it is now, if points have expired since it was opened.
    pub(crate) async fn after_expiry(&self) -> Result<Option<Self>> {
        let now = Self::find(self.store.clone()).await?;
        Ok(now
            .filter(|now| now.damage().is_none() && now.head.oldest_point > self.head.oldest_point))
    }

    /// The name and the id of the source; `None` if `backup.json` is damaged.
    #[must_use]
    pub fn cluster(&self) -> Option<(&str, ClusterId)> {
        let known = self.head_damage.is_none();
        known.then_some((self.head.cluster.as_str(), self.head.cluster_id))
    }

    /// What is wrong with `backup.json`. Without that file, the loss of the newest points is not
    /// noticed.
    #[must_use]
    pub fn damage(&self) -> Option<&str> {
        self.head_damage.as_deref()
    }

    /// The numbers of the points.
    #[must_use]
    pub const fn points(&self) -> RangeInclusive<u64> {
        self.head.oldest_point..=self.head.newest_point
    }

    /// Reads a point.
    ///
    /// # Errors
    /// Its file cannot be read, is missing or is damaged.
    pub async fn point(&self, number: u64) -> Result<Point> {
        Ok(self.point_with_notes(number).await?.0)
    }

    /// Reads a point, and what is stored with it.
    ///
    /// # Errors
    /// As for [`Self::point`].
    pub async fn point_with_notes(&self, number: u64) -> Result<(Point, Notes)> {
        let entry = fetch_from(&self.store, Series::Points, number)
            .await?
            .into_iter()
            .next();
        let Some(entry) = entry else {
            unreachable!("a number that no file has is reported as missing");
        };
        entry.into_points()?.point(number, self.store.cipher())
    }

    /// Reads all points, oldest first.
    pub fn all_points(&self) -> impl Stream<Item = Result<Point>> + Unpin {
        let all = self.head.oldest_point..self.head.newest_point + 1;
        self.points_in(all).map_ok(|(point, _)| point)
    }

    /// Reads these points with their notes, oldest first. One error may stand for several points.
    pub fn points_in(
        &self,
        wanted: Range<u64>,
    ) -> impl Stream<Item = Result<(Point, Notes)>> + Unpin + use<> {
        let cipher = self.store.cipher().clone();
        self.point_blocks(wanted.clone())
            .flat_map(move |block| match block {
                Ok((numbers, Ok(block))) => {
                    let numbers = numbers.start.max(wanted.start)..numbers.end.min(wanted.end);
                    let cipher = cipher.clone();
                    stream::iter(numbers.map(move |number| block.point(number, &cipher)))
                        .left_stream()
                }
                Ok((_, Err(error))) | Err(error) => stream::iter([Err(error)]).right_stream(),
            })
    }

    /// Visits the first and the last point of each block, between whose files lie those of the
    /// others. Returns whether all could be read.
    pub(super) async fn visit_points(
        &self,
        wanted: Range<u64>,
        mut visit: impl FnMut(Point, Notes),
    ) -> Result<bool> {
        let (mut blocks, mut is_whole) = (self.point_blocks(wanted.clone()), true);
        while let Some((numbers, block)) = blocks.try_next().await? {
            let (first, last) = (
                numbers.start.max(wanted.start),
                numbers.end.min(wanted.end) - 1,
            );
            let visited = block.and_then(|block| {
                for number in [first].into_iter().chain((last > first).then_some(last)) {
                    let (point, notes) = block.point(number, self.store.cipher())?;
                    visit(point, notes);
                }
                Ok(())
            });
            match visited {
                Err(Error::Damaged { .. }) => is_whole = false,
                other => other?,
            }
        }
        Ok(is_whole)
    }

    /// The blocks with these points. The inner error is damage.
    pub(super) fn point_blocks(
        &self,
        wanted: Range<u64>,
    ) -> impl Stream<Item = Result<(Range<u64>, Result<PointBlock>)>> + Unpin + use<> {
        decoded(
            self.store.clone(),
            Series::Points,
            wanted,
            Fetched::into_points,
        )
    }

    /// Reads the data files with these numbers, in order.
    pub(crate) fn files(
        &self,
        topic: TopicId,
        numbers: Range<u64>,
    ) -> impl Stream<Item = Result<DataFile>> + Unpin {
        self.numbered_files(topic, numbers).map(|file| file?.1)
    }

    /// The inner error is the damage of the files with the numbers beside it.
    pub(super) fn numbered_files(
        &self,
        topic: TopicId,
        numbers: Range<u64>,
    ) -> impl Stream<Item = Result<(Range<u64>, Result<DataFile>)>> + Unpin + use<> {
        let cipher = self.store.cipher().clone();
        let decode = move |entry: Fetched| entry.into_file(topic, &cipher);
        decoded(self.store.clone(), Series::Topic(topic), numbers, decode)
    }
}

fn decoded<T, F>(
    store: Store,
    series: Series,
    wanted: Range<u64>,
    decode: F,
) -> stream::BoxStream<'static, Result<(Range<u64>, Result<T>)>>
where
    T: Send + 'static,
    F: Fn(Fetched) -> Result<T> + Clone + Send + 'static,
{
    let portions = fetch_all(store, series, wanted).map_ok(|entries| {
        let mut entries = entries.into_iter();
        stream::iter(std::iter::from_fn(move || {
            let (mut portion, mut bytes) = (Vec::new(), 0);
            while bytes < DECODED_BYTES
                && let Some(entry) = entries.next()
            {
                bytes += entry.len();
                portion.push(entry);
            }
            (!portion.is_empty()).then_some(Ok::<_, Error>(portion))
        }))
    });
    let tasks = portions.try_flatten().map_ok(move |portion: Vec<Fetched>| {
        let decode = decode.clone();
        let work = move || {
            let all = portion
                .into_iter()
                .map(|entry| (entry.numbers.clone(), decode(entry)));
            Ok(all.collect::<Vec<_>>())
        };
        Task::spawn(blocking(work)).join()
    });
    let portions = tasks.try_buffered(DECODERS_MAX);
    let items = portions.map_ok(|portion| stream::iter(portion).map(Ok::<_, Error>));
    items.try_flatten().boxed()
}

/// Reads a data file that is not merged.
pub(super) async fn read_file(
    store: &Store,
    topic: TopicId,
    number: u64,
) -> Result<Option<DataFile>> {
    let Some(bytes) = store.get(&data_name(topic, number)).await? else {
        return Ok(None);
    };
    let cipher = store.cipher().clone();
    blocking(move || DataFile::decode(topic, number, bytes, &cipher).map(Some)).await
}
