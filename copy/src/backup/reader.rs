//! Reads the points and data files of a backup.

use std::ops::{Range, RangeInclusive};

use futures_util::{Stream, StreamExt, stream};
use quorate_protocol::{ClusterId, TopicId};

use crate::error::{Error, Result};
use crate::format::data_file::DataFile;
use crate::format::document::{self, Head};
use crate::format::{FIRST_VERSION, HEAD, POINTS, data_name, point_name};
use crate::point::{Notes, Point};
use crate::store::Store;
use crate::task::{Task, blocking};

/// How many data files are fetched and checked at the same time.
const READ_AHEAD: usize = 3;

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
    /// The store cannot be read, holds no backup, or holds one of a later release or for another key.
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

    pub(super) async fn find(store: Store) -> Result<Option<Self>> {
        let bytes = store.get(HEAD).await?;
        let listed = store.numbers(POINTS).await?;
        let head = match bytes {
            Some(bytes) => Head::decode(&bytes),
            None if listed.is_none() => return Ok(None),
            None => Err(Error::damaged(HEAD, "is missing")),
        };
        let (oldest, newest) = listed.unwrap_or((1, 0));
        match head {
            Ok(mut head) => {
                head.newest_point = head.newest_point.max(newest);
                Ok(Some(Self {
                    store,
                    head,
                    head_damage: None,
                }))
            }
            Err(damage @ Error::Damaged { .. }) => Ok(Some(Self::without_head(
                store,
                oldest..=newest,
                damage.to_string(),
            ))),
            Err(error) => Err(error),
        }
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

    /// The name and the id of the source; `None` if `backup.json` is damaged.
    #[must_use]
    pub fn cluster(&self) -> Option<(&str, ClusterId)> {
        let known = self.head_damage.is_none();
        known.then_some((self.head.cluster.as_str(), self.head.cluster_id))
    }

    /// What is wrong with `backup.json`. Without that file, the loss of the newest points is not noticed.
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
    #[doc(hidden)]
    pub async fn point_with_notes(&self, number: u64) -> Result<(Point, Notes)> {
        let name = point_name(number);
        let bytes = self.store.get(&name).await?;
        let bytes = bytes.ok_or_else(|| Error::damaged(&name, "is missing"))?;
        document::decode_point(number, &bytes, self.store.cipher())
    }

    /// Reads all points, oldest first.
    pub fn all_points(&self) -> impl Stream<Item = Result<Point>> + Unpin {
        let points = stream::iter(self.points()).map(|number| self.point(number));
        points.buffered(8)
    }

    /// Reads the data files with these numbers, in order.
    pub(crate) fn files(
        &self,
        topic: TopicId,
        numbers: Range<u64>,
    ) -> impl Stream<Item = Result<DataFile>> + Unpin {
        // Tasks go on while the caller works on an earlier file.
        let tasks = stream::iter(numbers).map(move |number| {
            let store = self.store.clone();
            let task = Task::spawn(async move { read_file(&store, topic, number).await });
            async move {
                let missing = || Error::damaged(&data_name(topic, number), "is missing");
                task.join().await?.ok_or_else(missing)
            }
        });
        tasks.buffered(READ_AHEAD)
    }
}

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
