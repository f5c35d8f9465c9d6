//! Adds points to a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_protocol::{ClusterId, TopicId};
use tokio::sync::OnceCell;

use crate::backup::deletion::{Unneeded, delete};
use crate::backup::layout::{PieceKind, Series, extent, layout, stored_topics};
use crate::backup::reader::Backup;
use crate::backup::topic_writer::{FirstFiles, TopicWriter};
use crate::error::{Error, Result};
use crate::format::document::{Head, Pruned};
use crate::format::{BOUND_VERSION, FIRST_VERSION, HEAD, PRUNED, large_point, point_name};
use crate::point::{Notes, Point};
use crate::store::{FILE_BYTES_MAX, Store, WriteLock};

/// The only writer of a backup. For each point, write its topics and then commit it.
#[derive(Debug)]
pub struct BackupWriter {
    pub(super) backup: Backup,
    pub(super) first_files: FirstFiles,
    previous: Option<Point>,
    previous_notes: Notes,
    /// Whether the next round lists the files of `previous`, because they may have been lost.
    pub(super) unchecked: bool,
    /// The files that were found missing or damaged, and how many of them are not reported yet.
    damaged: Mutex<BTreeSet<(Series, u64)>>,
    losses: AtomicU64,
    /// How many points were missing at the last check.
    missing_points: u64,
    /// The result of [`Self::unused_number`].
    unused: OnceCell<u64>,
    /// Whether an interrupted round may have left files that no point accounts for.
    may_have_leftovers: bool,
    /// The numbers at the end of each series that its last merge has left in small files.
    pub(super) unmerged: BTreeMap<Series, Range<u64>>,
    pub(super) has_failed_to_delete: AtomicBool,
    /// `None` if a directory has changed, and the new one is not locked yet.
    lock: Option<WriteLock>,
}

impl BackupWriter {
    /// Opens the backup of this cluster in `store`, or creates it.
    ///
    /// # Errors
    /// The store cannot be written, has another writer, or holds a damaged backup or that of
    /// another cluster.
    pub async fn open(store: Store, cluster: &str, cluster_id: ClusterId) -> Result<Self> {
        let mut store = store.without_decryption();
        let lock = WriteLock::take(&mut store).await?;
        let loaded = async {
            let backup = load(store, cluster, cluster_id).await?;
            delete(&backup.store, Unneeded::abandoned(&backup.store).await?).await?;
            Result::<_>::Ok((newest_of(&backup).await?, backup))
        };
        match Box::pin(loaded).await {
            Ok(((previous, previous_notes), backup)) => Ok(Self {
                backup,
                first_files: FirstFiles::default(),
                previous,
                previous_notes,
                unchecked: true,
                damaged: Mutex::default(),
                losses: AtomicU64::new(0),
                missing_points: 0,
                unused: OnceCell::new(),
                may_have_leftovers: true,
                unmerged: BTreeMap::new(),
                has_failed_to_delete: AtomicBool::new(false),
                lock: Some(lock),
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

    /// From now on, binds each encrypted block to its place.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn bind_blocks(&mut self) -> Result<()> {
        if self.backup.store.cipher().encrypts() {
            self.raise_format(BOUND_VERSION).await?;
        }
        Ok(())
    }

    /// Comes before the first file that needs this format.
    pub(super) async fn raise_format(&mut self, format: u32) -> Result<()> {
        if self.backup.head.format < format {
            let mut raised = self.backup.clone();
            raised.head.format = format;
            write_head(&raised).await?;
            raised.store.cipher_mut().protection = raised.head.protection();
            self.backup = raised;
        }
        Ok(())
    }

    /// The number at which a topic begins that the newest point lacks. It may have had files
    /// before, whose names are not used again.
    pub(super) async fn unused_number(&self) -> Result<u64> {
        let find = async || {
            if let Some(number) = self.previous_notes.unused_file {
                return Ok(number);
            }
            // Version 0.4 has stored no such number, and the newest point may be damaged.
            let mut number = 0;
            let visit = |point: Point, notes: Notes| {
                let left = next_of_others(&point, self.previous.as_ref());
                number = left.max(notes.unused_file.unwrap_or_default()).max(number);
            };
            let all = self.backup.head.oldest_point..self.next_number();
            Box::pin(self.backup.visit_points(all, visit)).await?;
            Ok(number)
        };
        self.unused.get_or_try_init(find).await.copied()
    }

    /// What [`Self::unused_number`] is after `point`, unless no topic has left files.
    async fn unused_after(&self, point: &Point) -> Result<Option<u64>> {
        let previous = self.previous.as_ref();
        let mut left = previous.map_or(0, |previous| next_of_others(previous, Some(point)));
        if self.may_have_leftovers {
            for id in stored_topics(&self.backup.store).await? {
                if point.topic(id).is_none() {
                    let stored = extent(&self.backup.store, Series::Topic(id)).await?;
                    left = left.max(stored.unwrap_or_default().end);
                }
            }
        }
        if left == 0 && self.previous_notes.unused_file.is_none() && !self.unused.initialized() {
            return Ok(None);
        }
        let number = self.unused_number().await?.max(left);
        Ok((number > 0).then_some(number))
    }

    /// Numbers a point whose topics are written, and stores it with its notes.
    ///
    /// # Errors
    /// The store cannot be written. [`Self::reload`] finds out whether the point exists.
    pub async fn commit(&mut self, mut point: Point, mut notes: Notes) -> Result<&Point> {
        notes.unused_file = Box::pin(self.unused_after(&point)).await?;
        let stored = self.backup.store.get(HEAD).await?;
        self.follow(stored.and_then(|bytes| Head::decode(&bytes).ok()).as_ref())?;
        point.number = self.next_number();
        let name = point_name(point.number);
        let bytes = large_point::encode(
            &mut point,
            &notes,
            self.backup.store.cipher(),
            FILE_BYTES_MAX,
        )?;
        self.backup.store.create(&name, bytes).await?;
        self.backup.head.newest_point = point.number;
        self.first_files
            .lock()
            .retain(|id, _| point.topic(*id).is_some());
        let is_current = |series: &Series, number: u64| match series {
            Series::Points => number >= self.backup.head.oldest_point,
            Series::Topic(id) => point
                .topic(*id)
                .is_some_and(|topic| number >= topic.files.chain),
        };
        self.damaged
            .lock()
            .retain(|(series, number)| is_current(series, *number));
        self.unmerged
            .retain(|series, small| is_current(series, small.end));
        self.unchecked = false;
        self.may_have_leftovers = false;
        if notes.unused_file.is_some() {
            self.unused = OnceCell::new();
        }
        self.previous_notes = notes;
        let point = self.previous.insert(point);
        write_head(&self.backup).await?;
        Ok(point)
    }

    /// Reads the state of the backup again, after a write with an unknown outcome.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn reload(&mut self) -> Result<()> {
        self.unchecked = true;
        self.may_have_leftovers = true;
        let found = Backup::find(self.backup.store.clone()).await?;
        let known = self.backup.head.newest_point;
        // The kernel locks a directory and not its path, where a file system may have been mounted
        // or unmounted.
        let has_moved = self.backup.store.has_moved().await?;
        let is_other = has_moved && found.as_ref().is_some_and(|found| found.damage().is_none());
        if has_moved {
            self.lock = None;
        }
        if self.lock.is_none() {
            self.lock = Some(WriteLock::take(&mut self.backup.store).await?);
        }
        match &found {
            Some(found) if found.damage().is_none() => {}
            _ => {
                self.replace_lost_head(found.map(|found| found.head))
                    .await?
            }
        }
        let Backup { store, head, .. } = &self.backup;
        let backup = load(store.clone(), &head.cluster, head.cluster_id).await?;
        if backup.head.newest_point != known || is_other {
            self.unused = OnceCell::new();
            self.unmerged = BTreeMap::new();
            (self.previous, self.previous_notes) = newest_of(&backup).await?;
            self.first_files.lock().clear();
            self.damaged.lock().clear();
        }
        self.backup = backup;
        Ok(())
    }

    /// `listed` has the numbers of the points that are left.
    async fn replace_lost_head(&mut self, listed: Option<Head>) -> Result<()> {
        tracing::warn!(
            "{} has lost {HEAD}; writing it again",
            self.backup.location()
        );
        *self.losses.get_mut() += 1;
        let mut repaired = self.backup.clone();
        let head = &mut repaired.head;
        match listed {
            Some(listed) => head.newest_point = head.newest_point.max(listed.newest_point),
            None => head.oldest_point = head.newest_point + 1,
        }
        write_head(&repaired).await
    }

    /// Looks for lost points, and lets the next round look for lost data files.
    ///
    /// # Errors
    /// The store cannot be read, or has lost `backup.json`. [`Self::reload`] repairs that.
    pub async fn check(&mut self) -> Result<()> {
        self.unchecked = true;
        let found = Backup::find(self.backup.store.clone()).await?;
        let found = found.filter(|found| found.damage().is_none());
        self.follow(found.as_ref().map(|found| &found.head))?;
        let all = self.backup.head.oldest_point..self.next_number();
        let pieces = layout(&self.backup.store, Series::Points, all)
            .await?
            .into_iter();
        // The oldest points may just have been pruned.
        let pieces = pieces.skip_while(|piece| {
            piece.kind == PieceKind::Missing && piece.used.end < self.next_number()
        });
        let missing = pieces.filter(|piece| piece.kind == PieceKind::Missing);
        let missing: u64 = missing.map(|piece| piece.used.end - piece.used.start).sum();
        if missing > self.missing_points {
            tracing::warn!(
                missing,
                "points of the backup are lost; `quorate backup verify` names them"
            );
            *self.losses.get_mut() += missing - self.missing_points;
        }
        self.missing_points = missing;
        Ok(())
    }

    /// Ends the listing that [`Self::check`] has asked for, after a round that has found everything
    /// and writes no point.
    pub(crate) const fn mark_checked(&mut self) {
        self.unchecked = false;
    }

    /// Takes over what `backup prune` has expired. Fails if `stored` is not what this writer has
    /// left.
    fn follow(&mut self, stored: Option<&Head>) -> Result<()> {
        let own = &mut self.backup.head;
        // `backup prune` of version 0.4 may have written back the state before the last point.
        let is_own = |stored: &&Head| {
            stored.is_like(own) && own.newest_point.abs_diff(stored.newest_point) <= 1
        };
        let Some(stored) = stored.filter(is_own) else {
            let action = format!("continue the backup in {}", self.backup.store.location());
            return Err(Error::store(
                action,
                format!("{HEAD} is missing or has changed"),
            ));
        };
        own.oldest_point = own.oldest_point.max(stored.oldest_point);
        Ok(())
    }

    pub(super) fn note_damage(&self, series: Series, number: u64, damage: &Error) {
        if self.damaged.lock().insert((series, number)) {
            tracing::warn!("{damage}");
            self.losses.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn is_damaged(&self, series: Series, numbers: &Range<u64>) -> bool {
        let keys = (series, numbers.start)..(series, numbers.end.max(numbers.start));
        self.damaged.lock().range(keys).next().is_some()
    }

    /// Whether the newest point needs a file that was found damaged.
    pub(crate) fn needs_damaged_file(&self) -> bool {
        let mut topics = self.previous.iter().flat_map(|point| &point.topics);
        topics.any(|topic| {
            self.is_damaged(
                Series::Topic(topic.id),
                &(topic.files.first..topic.files.next),
            )
        })
    }

    pub(super) fn damaged_files(&self) -> Vec<(TopicId, Range<u64>)> {
        let damaged = self.damaged.lock();
        let files = damaged.iter().filter_map(|(series, number)| match series {
            Series::Topic(id) => Some((*id, *number..number + 1)),
            Series::Points => None,
        });
        files.collect()
    }

    /// How many files were found missing or damaged since the last call.
    pub(crate) fn take_losses(&self) -> u64 {
        self.losses.swap(0, Ordering::Relaxed)
    }

    pub(crate) const fn previous_notes(&self) -> &Notes {
        &self.previous_notes
    }

    /// Lets the next writer begin at once.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn close(self) -> Result<()> {
        match self.lock {
            Some(lock) => lock.release().await,
            None => Ok(()),
        }
    }

    pub(crate) const fn next_number(&self) -> u64 {
        self.backup.head.newest_point + 1
    }
}

/// The highest end of the files of those topics of `point` that `later` lacks.
fn next_of_others(point: &Point, later: Option<&Point>) -> u64 {
    let kept: BTreeSet<_> = later
        .iter()
        .flat_map(|point| &point.topics)
        .map(|topic| topic.id)
        .collect();
    let others = point
        .topics
        .iter()
        .filter(|topic| !kept.contains(&topic.id));
    others
        .map(|topic| topic.files.next)
        .max()
        .unwrap_or_default()
}

/// Sets no number back: a writer and `backup prune` both write this file.
pub(super) async fn write_head(backup: &Backup) -> Result<()> {
    let merge = |stored: Option<&[u8]>| {
        let mut head = backup.head.clone();
        match stored.map(Head::decode) {
            Some(Ok(stored)) if stored.is_like(&head) => {
                head.oldest_point = head.oldest_point.max(stored.oldest_point);
                head.newest_point = head.newest_point.max(stored.newest_point);
                head.format = head.format.max(stored.format);
            }
            Some(Ok(_)) => {
                return Err(cannot_continue(
                    backup.location(),
                    "another backup has replaced it",
                ));
            }
            None | Some(Err(Error::Damaged { .. })) => {}
            Some(Err(error)) => return Err(error),
        }
        head.encode()
    };
    backup.store.update(HEAD, merge).await
}

/// Opens the backup of this cluster, or creates it.
async fn load(mut store: Store, cluster: &str, cluster_id: ClusterId) -> Result<Backup> {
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
        // A bucket may have kept it from an earlier backup, and it would hide the new points.
        if store.get(PRUNED).await?.is_some() {
            store
                .update(PRUNED, |_| Pruned { oldest_point: 1 }.encode())
                .await?;
        }
        store.create(HEAD, head.encode()?).await?;
        store.cipher_mut().protection = head.protection();
        let backup = Backup {
            store,
            head,
            head_damage: None,
        };
        return Ok(backup);
    };
    check_writer(&backup, cluster, cluster_id)?;
    Ok(backup)
}

/// Refuses a backup that is damaged, of another cluster, or for other keys.
pub(super) fn check_writer(backup: &Backup, cluster: &str, cluster_id: ClusterId) -> Result<()> {
    let location = backup.location();
    let refused = |why: String| cannot_continue(location, &why);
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
    backup
        .store
        .cipher()
        .check_writer(location, &head.recipients)
}

async fn newest_of(backup: &Backup) -> Result<(Option<Point>, Notes)> {
    if backup.points().is_empty() {
        return Ok((None, Notes::default()));
    }
    match backup.point_with_notes(backup.head.newest_point).await {
        Ok((point, notes)) => Ok((Some(point), notes)),
        Err(damage @ Error::Damaged { .. }) => {
            tracing::warn!("copying all topics anew: {damage}");
            Ok((None, Notes::default()))
        }
        Err(error) => Err(error),
    }
}

fn cannot_continue(location: &str, why: &str) -> Error {
    let message = format!("cannot continue the backup in {location}: {why}");
    Error::refused(message, "keep it, and choose an empty destination")
}
