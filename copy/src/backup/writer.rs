//! Adds points to a backup.

use quorate_protocol::{ClusterId, TopicId};

use crate::backup::reader::Backup;
use crate::backup::topic_writer::{FirstFiles, TopicWriter};
use crate::error::{Error, Result};
use crate::format::document::{self, Head};
use crate::format::{FIRST_VERSION, HEAD, POINTS, point_name};
use crate::point::{Notes, Point};
use crate::store::{Store, WriteLock};

/// The only writer of a backup. For each point, write its topics and then commit it.
#[derive(Debug)]
pub struct BackupWriter {
    pub(super) backup: Backup,
    /// The oldest point whose file may exist, which is an expired one if a writer was killed.
    pub(super) oldest_stored: u64,
    pub(super) first_files: FirstFiles,
    previous: Option<Point>,
    /// Whether `previous` was found in the store, where its files may have been lost since.
    pub(super) inherited: bool,
    lock: WriteLock,
}

impl BackupWriter {
    /// Opens the backup of this cluster in `store`, or creates it.
    ///
    /// # Errors
    /// The store cannot be written, has another writer, or holds a damaged backup or that of another cluster.
    pub async fn open(store: Store, cluster: &str, cluster_id: ClusterId) -> Result<Self> {
        let mut store = store.without_decryption();
        let lock = WriteLock::take(&mut store).await?;
        match load(store, cluster, cluster_id).await {
            Ok((backup, previous, oldest_stored)) => Ok(Self {
                backup,
                oldest_stored,
                first_files: FirstFiles::default(),
                previous,
                inherited: true,
                lock,
            }),
            Err(error) => lock.release().await.and(Err(error)),
        }
    }

    /// The newest point.
    #[must_use]
    pub const fn previous(&self) -> Option<&Point> {
        self.previous.as_ref()
    }

    /// Continues the files of a topic, for the round that began at `round_us`.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn topic(&self, id: TopicId, round_us: u64) -> Result<TopicWriter<'_>> {
        let earlier = self.previous.as_ref().and_then(|point| point.topic(id));
        TopicWriter::resume(self, id, earlier, round_us).await
    }

    /// Numbers a point whose topics are written, and stores it.
    ///
    /// # Errors
    /// The store cannot be written. [`Self::reload`] finds out whether the point exists.
    pub async fn commit(&mut self, point: Point) -> Result<&Point> {
        self.commit_with(point, Notes::default()).await
    }

    /// Like [`Self::commit`], with what is stored beside the point.
    ///
    /// # Errors
    /// As for [`Self::commit`].
    #[doc(hidden)]
    pub async fn commit_with(&mut self, mut point: Point, notes: Notes) -> Result<&Point> {
        point.number = self.next_number();
        let name = point_name(point.number);
        let bytes = document::encode_point(&point, &notes, self.backup.store.cipher())?;
        self.backup.store.create(&name, bytes).await?;
        self.backup.head.newest_point = point.number;
        self.first_files
            .lock()
            .retain(|id, _| point.topic(*id).is_some());
        self.inherited = false;
        let point = self.previous.insert(point);
        write_head(&self.backup).await?;
        Ok(point)
    }

    /// Reads the state of the backup again, after a write with an unknown outcome.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn reload(&mut self) -> Result<()> {
        let Backup { store, head, .. } = &self.backup;
        (self.backup, self.previous, self.oldest_stored) =
            load(store.clone(), &head.cluster, head.cluster_id).await?;
        Ok(())
    }

    /// Lets the next writer begin at once.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn close(self) -> Result<()> {
        self.lock.release().await
    }

    pub(super) const fn next_number(&self) -> u64 {
        self.backup.head.newest_point + 1
    }
}

pub(super) async fn write_head(backup: &Backup) -> Result<()> {
    let bytes = backup.head.encode()?;
    backup.store.replace(HEAD, bytes).await
}

/// The backup, its newest point, and the number of its oldest point file.
async fn load(
    store: Store,
    cluster: &str,
    cluster_id: ClusterId,
) -> Result<(Backup, Option<Point>, u64)> {
    let Some(backup) = Backup::find(store.clone()).await? else {
        store.check_unused().await?;
        let head = Head {
            cluster: cluster.to_owned(),
            cluster_id,
            oldest_point: 1,
            newest_point: 0,
            recipients: store.cipher().recipients().to_vec(),
            format: FIRST_VERSION,
        };
        store.create(HEAD, head.encode()?).await?;
        let backup = Backup {
            store,
            head,
            head_damage: None,
        };
        return Ok((backup, None, 1));
    };
    let location = store.location();
    let refused = |why: String| {
        let message = format!("cannot continue the backup in {location}: {why}");
        Error::refused(message, "keep it, and choose an empty destination")
    };
    if let Some(damage) = &backup.head_damage {
        return Err(refused(damage.clone()));
    }
    let head = &backup.head;
    if head.cluster_id != cluster_id {
        return Err(refused(format!(
            "it is of the cluster {} ({}), not of {cluster} ({cluster_id})",
            head.cluster, head.cluster_id
        )));
    }
    store.cipher().check_writer(location, &head.recipients)?;
    let previous = match head.newest_point {
        0 => None,
        newest => match backup.point(newest).await {
            Err(damage @ Error::Damaged { .. }) => return Err(refused(damage.to_string())),
            other => Some(other?),
        },
    };
    let oldest_stored = store.numbers(POINTS).await?.map_or(1, |(oldest, _)| oldest);
    Ok((backup, previous, oldest_stored))
}
