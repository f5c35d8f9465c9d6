//! Writes the data files of one topic. While one file is filled, the one before is compressed and
//! hashed, and the one before that is stored.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_protocol::{Offset, PartitionId, RecordBatch, TopicId};

use crate::backup::reader::read_file;
use crate::backup::writer::BackupWriter;
use crate::error::{Error, Result};
use crate::format::data_file::{DataFile, FileBody, FileHeader};
use crate::format::{data_name, topic_directory};
use crate::point::{Files, PartitionPoint, TopicPoint};
use crate::task::{Task, blocking};

/// For each topic the number of its first needed file, the size of its batches, and their ends.
pub(super) type FirstFiles = Mutex<BTreeMap<TopicId, (u64, u64, BTreeMap<PartitionId, Offset>)>>;

/// A file that has its hash, and is being stored.
#[derive(Debug)]
struct Sealed {
    sha256: String,
    bytes: u64,
    stored: Task<()>,
}

/// The data files of one topic for the next point.
#[derive(Debug)]
pub struct TopicWriter<'a> {
    writer: &'a BackupWriter,
    id: TopicId,
    round_us: u64,
    files: Files,
    held: Vec<PartitionPoint>,
    body: FileBody,
    sealing: Option<Task<Sealed>>,
    new_bytes: u64,
}

impl<'a> TopicWriter<'a> {
    /// Continues after `earlier`, and after the files of a round that was interrupted since.
    pub(super) async fn resume(
        writer: &'a BackupWriter,
        id: TopicId,
        earlier: Option<&TopicPoint>,
        round_us: u64,
    ) -> Result<Self> {
        let store = &writer.backup.store;
        let mut this = Self {
            writer,
            id,
            round_us,
            files: earlier.map(|topic| topic.files.clone()).unwrap_or_default(),
            held: earlier
                .map(|topic| topic.partitions.clone())
                .unwrap_or_default(),
            body: FileBody::default(),
            sealing: None,
            new_bytes: 0,
        };
        let mut listed_next = 0;
        if earlier.is_none()
            && let Some((lowest, highest)) = store.numbers(&topic_directory(id)).await?
        {
            listed_next = highest + 1;
            this.begin_chain(lowest);
        }
        // Whether the files so far lack nothing, so that the next one can follow them.
        let mut whole = true;
        if let Some(topic) = earlier.filter(|_| writer.inherited) {
            let needed = topic.files.first..topic.files.next;
            let mut listed = store.list(&topic_directory(id)).await?;
            listed.retain(|number| needed.contains(number));
            if (listed.len() as u64) < needed.end.saturating_sub(needed.start) {
                tracing::warn!("copying the topic {} anew: a file is missing", topic.name);
                this.begin_chain(needed.end);
                whole = false;
            }
        }
        loop {
            let number = this.files.next;
            let file = match read_file(store, id, number).await {
                Ok(None) if number >= listed_next => return Ok(this),
                Ok(file) => file.filter(|file| {
                    file.header.point == writer.next_number()
                        && file.is_written_like(store.cipher())
                }),
                Err(Error::Damaged { .. }) => None,
                Err(error) => return Err(error),
            };
            match file {
                Some(file) if file.header.previous.is_empty() => {
                    this.begin_chain(number);
                    this.adopt(file);
                    whole = true;
                }
                Some(file) if whole && file.header.previous == this.files.sha256 => {
                    this.adopt(file)
                }
                _ => {
                    this.begin_chain(number + 1);
                    whole = false;
                }
            }
        }
    }

    /// What the files hold of each partition, before this round.
    #[must_use]
    pub fn held(&self) -> &[PartitionPoint] {
        &self.held
    }

    /// The files so far.
    #[must_use]
    pub const fn files(&self) -> &Files {
        &self.files
    }

    /// Adds a batch. Those of one partition come in the order of their offsets.
    ///
    /// # Errors
    /// An earlier file could not be stored.
    pub async fn push(&mut self, partition: PartitionId, batch: &RecordBatch) -> Result<()> {
        if self.body.is_full_for(batch) {
            self.close_file().await?;
        }
        self.body.push(partition, batch);
        Ok(())
    }

    /// Leaves the files so far to earlier points, so that the topic can be copied anew.
    ///
    /// # Errors
    /// An earlier file could not be stored.
    pub async fn restart(&mut self) -> Result<()> {
        self.body = FileBody::default();
        self.flush().await?;
        self.begin_chain(self.files.next);
        Ok(())
    }

    /// Stores the last file, and sets `topic.files`. Returns the size of the new files.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn finish(mut self, topic: &mut TopicPoint) -> Result<u64> {
        self.flush().await?;
        self.skip_deleted(&topic.partitions).await?;
        if self.files.first_batch_bytes == 0 {
            self.files.first_batch_bytes = self.files.batch_bytes;
        }
        topic.files = self.files;
        Ok(self.new_bytes)
    }

    async fn flush(&mut self) -> Result<()> {
        if self.body.len() > 0 {
            self.close_file().await?;
        }
        match self.sealed().await? {
            Some(stored) => stored.join().await,
            None => Ok(()),
        }
    }

    async fn sealed(&mut self) -> Result<Option<Task<()>>> {
        let Some(sealing) = self.sealing.take() else {
            return Ok(None);
        };
        let sealed = sealing.join().await?;
        self.files.sha256 = sealed.sha256;
        self.new_bytes += sealed.bytes;
        Ok(Some(sealed.stored))
    }

    async fn close_file(&mut self) -> Result<()> {
        let before = self.sealed().await?;
        let body = std::mem::take(&mut self.body);
        let header = FileHeader {
            topic: self.id,
            number: self.files.next,
            point: self.writer.next_number(),
            round_us: self.round_us,
            previous: self.files.sha256.clone(),
        };
        self.files.next += 1;
        self.files.batch_bytes += body.len() as u64;
        let store = self.writer.backup.store.clone();
        let name = data_name(self.id, header.number);
        self.sealing = Some(Task::spawn(async move {
            let cipher = store.cipher().clone();
            let (file, sha256) = blocking(move || body.seal(&header, &cipher)).await?;
            // Files are stored in order, so a killed writer leaves no hole.
            if let Some(before) = before {
                before.join().await?;
            }
            Ok(Sealed {
                sha256,
                bytes: file.len() as u64,
                stored: Task::spawn(async move { store.create(&name, file).await }),
            })
        }));
        Ok(())
    }

    fn begin_chain(&mut self, number: u64) {
        self.held.clear();
        self.files = Files {
            chain: number,
            first: number,
            next: number,
            ..Files::default()
        };
    }

    fn adopt(&mut self, file: DataFile) {
        for (partition, span) in &file.spans {
            let index = partition.get() as usize;
            if self.held.len() <= index {
                self.held.resize_with(index + 1, PartitionPoint::default);
            }
            let Some(held) = self.held.get_mut(index) else {
                continue;
            };
            if held.read_us == 0 {
                (held.start, held.read_us) = (span.start, file.header.round_us);
            }
            held.end = span.end;
            held.last = Some(span.last());
        }
        self.files.next += 1;
        self.files.sha256 = file.sha256;
        self.files.batch_bytes += file.batch_bytes;
        self.new_bytes += file.stored_bytes;
    }

    /// Moves `first` past the files whose records are all before the log start.
    async fn skip_deleted(&mut self, partitions: &[PartitionPoint]) -> Result<()> {
        let any_deleted = partitions.iter().any(|point| point.start > Offset::ZERO);
        while any_deleted && self.files.first < self.files.next {
            let first = self.files.first;
            let cached = self.writer.first_files.lock().remove(&self.id);
            let (bytes, ends) = match cached {
                Some((number, bytes, ends)) if number == first => (bytes, ends),
                _ => match read_file(&self.writer.backup.store, self.id, first).await? {
                    Some(file) => (file.batch_bytes, file.ends()),
                    None => return Err(Error::damaged(&data_name(self.id, first), "is missing")),
                },
            };
            let needed = ends.iter().any(|(partition, end)| {
                let point = partitions.get(partition.get() as usize);
                point.is_none_or(|point| *end > point.start)
            });
            if needed {
                let mut cache = self.writer.first_files.lock();
                cache.insert(self.id, (first, bytes, ends));
                break;
            }
            self.files.first += 1;
            self.files.batch_bytes = self.files.batch_bytes.saturating_sub(bytes);
        }
        Ok(())
    }
}
