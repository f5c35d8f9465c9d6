//! Reads committed batches of a partition, and resolves start and end positions to offsets.

use std::sync::Arc;

use bytes::Bytes;
use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, PendingPermit, Purpose};
use quorate_protocol::{EXPIRES_HEADER, ErrorCode, Offset, RecordBatch, Start, Until, records};
use quorate_storage::{IoPool, LogReader, PassError, ReadError, ReadMode, ReadOutcome, Storage};
use tokio::sync::oneshot;

use crate::partition::batch_cache::BatchCache;
use crate::partition::batch_pieces::BatchPieces;
use crate::partition::decompressed::DecompressedBatches;
use crate::partition::health::ReplicaHealth;
use crate::partition::progress::Progress;
use crate::replication::unreadable::is_temporary;

/// Why a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartitionReadError {
    /// The offset is not in the log.
    #[error(
        "offset {asked} is not in the log, which has the offsets from {start} up to {end} (exclusive)"
    )]
    OutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The first offset kept.
        start: Offset,
        /// The first offset that is not committed.
        end: Offset,
    },
    /// Stored records are damaged.
    #[error("{0}")]
    Damaged(String),
    /// The disk failed.
    #[error("{0}")]
    Unavailable(String),
    /// This replica does not serve reads now.
    #[error("this broker does not lead the partition, or is not ready to serve it: ask the leader")]
    NotServing,
    /// The partition was closed on this broker.
    #[error("the partition was closed")]
    Closed,
}

impl PartitionReadError {
    /// The code a client gets.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::Damaged(_) | Self::Unavailable(_) => ErrorCode::DATA_UNAVAILABLE,
            Self::NotServing => ErrorCode::LEADER_NOT_READY,
            Self::Closed => ErrorCode::STALE_TOPOLOGY,
        }
    }
}

/// Where a read ends, as far as it is known now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadEnd {
    /// Before this offset, which may be above the high watermark.
    Offset(Offset),
    /// Before the first record that is appended at this time or later, in microseconds since the
    /// Unix epoch. No such record is committed yet.
    Time(u64),
    /// The read has no end.
    Never,
}

/// Reads one partition's log, never beyond the high watermark.
#[derive(Debug, Clone)]
pub(crate) struct CommittedReader {
    pub(crate) log: LogReader,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) cache: Arc<BatchCache>,
    pub(crate) decompressed: Arc<DecompressedBatches>,
    pub(crate) pieces: Arc<BatchPieces>,
    pub(crate) health: Arc<ReplicaHealth>,
    /// How many of the newest records a new reader gets; `None`: all. A reader that continues from
    /// an offset gets every record that is still stored.
    pub(crate) history: Option<u64>,
    pub(crate) memory: MemoryAccount,
    pub(crate) batch_bytes_max: u64,
}

impl CommittedReader {
    /// The newest committed record of a key, unless it is a tombstone or has expired; and the end
    /// of what was searched.
    pub(crate) async fn newest(
        &self,
        key: Bytes,
        now_micros: u64,
    ) -> Result<(Option<RecordBatch>, Offset), PartitionReadError> {
        let (_, end) = self.progress.range();
        let log = self.log.clone();
        let find = move || {
            let entry = log.find_key(&key, end)?;
            Ok(log.record_of_key(&key, entry)?)
        };
        let found: Result<_, PassError> = self.on_read_lane(find).await?;
        let found = found.map_err(|error| match error {
            PassError::Unreadable(error) => self.read_error(Offset::ZERO, error),
            error => PartitionReadError::Unavailable(error.to_string()),
        })?;
        Ok((found.filter(|batch| !is_expired(batch, now_micros)), end))
    }

    /// The memory for a read, or a request that waits for it. Where memory is short, the index says
    /// how much is needed, so that a reader of a few new records overtakes those of a backlog.
    pub(crate) fn page_memory(
        &self,
        holder: Holder,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<MemoryPermit, PendingPermit> {
        let most = self
            .batch_bytes_max
            .max(bytes_max as u64)
            .min(u32::MAX.into());
        if let Some(memory) = self.memory.try_take(Purpose::Readers, holder, most) {
            return Ok(memory);
        }
        let bytes = self.log.read_len(from, until, bytes_max).unwrap_or(most);
        self.memory.take(Purpose::Readers, holder, bytes).now()
    }

    pub(crate) async fn read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, PartitionReadError> {
        let (start, end) = self.progress.range();
        if from < start || from > end {
            return Err(PartitionReadError::OutOfRange {
                asked: from,
                start,
                end,
            });
        }
        if from == end {
            return Ok(Vec::new());
        }
        if let Some(batches) = self.cache.read(from, end, bytes_max) {
            return Ok(batches);
        }
        // Even a read from the page cache may start to read ahead, and then wait for the device.
        self.check_disk()?;
        let end = end.min(until);
        match self.log.read(from, end, bytes_max, ReadMode::NoWait) {
            Ok(ReadOutcome::Batches(batches)) => return Ok(batches),
            Ok(ReadOutcome::WouldBlock) => {}
            Err(error) => return Err(self.read_error(from, error)),
        }
        let log = self.log.clone();
        let outcome = self
            .on_read_lane(move || log.read(from, end, bytes_max, ReadMode::Blocking))
            .await?;
        match outcome {
            Ok(ReadOutcome::Batches(batches)) => Ok(batches),
            Ok(ReadOutcome::WouldBlock) => Err(PartitionReadError::Unavailable(
                "a blocking read returned no records".into(),
            )),
            Err(error) => Err(self.read_error(from, error)),
        }
    }

    /// Whether the position can be resolved without confirming the end of the log with a majority.
    pub(crate) fn knows_start(&self, start: Start) -> bool {
        let (log_start, end) = self.progress.range();
        match start {
            Start::Earliest => true,
            Start::Offset(asked) => asked >= log_start && asked <= end,
            _ => false,
        }
    }

    pub(crate) async fn resolve_start(&self, start: Start) -> Result<Offset, PartitionReadError> {
        let (log_start, end) = self.progress.range();
        let first_shown = |history: u64| Offset::new(end.get().saturating_sub(history));
        let earliest = self.history.map_or(log_start, first_shown).max(log_start);
        match start {
            Start::Earliest => Ok(earliest),
            Start::Offset(asked) if asked < log_start || asked > end => {
                Err(PartitionReadError::OutOfRange {
                    asked,
                    start: log_start,
                    end,
                })
            }
            Start::Offset(asked) => Ok(asked),
            Start::Time(micros) => Ok(self.offset_at(micros).await?.clamp(earliest, end)),
            Start::Last(count) => {
                Ok(Offset::new(end.get().saturating_sub(count)).clamp(earliest, end))
            }
            _ => Ok(end),
        }
    }

    pub(crate) async fn resolve_end(&self, until: Until) -> Result<ReadEnd, PartitionReadError> {
        let (_, end) = self.progress.range();
        match until {
            Until::Offset(offset) => Ok(ReadEnd::Offset(offset)),
            Until::Never => Ok(ReadEnd::Never),
            Until::Time(micros) => match self.offset_at(micros).await? {
                offset if offset < end => Ok(ReadEnd::Offset(offset)),
                _ => Ok(ReadEnd::Time(micros)),
            },
            _ => Ok(ReadEnd::Offset(end)),
        }
    }

    async fn offset_at(&self, micros: u64) -> Result<Offset, PartitionReadError> {
        let log = self.log.clone();
        let found = self
            .on_read_lane(move || log.offset_at_time(micros))
            .await?;
        found.map_err(|error| self.read_error(Offset::ZERO, error))
    }

    async fn on_read_lane<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PartitionReadError> {
        self.check_disk()?;
        let (sender, receiver) = oneshot::channel();
        // The reader may have stopped waiting.
        self.storage
            .submit(IoPool::Read, Box::new(move || drop(sender.send(work()))));
        let done = self.health.unless_stalled(receiver).await;
        let done = done.ok_or_else(|| self.stalled())?;
        done.map_err(|_| PartitionReadError::Closed)
    }

    fn check_disk(&self) -> Result<(), PartitionReadError> {
        if self.health.are_reads_stalled() {
            Err(self.stalled())
        } else {
            Ok(())
        }
    }

    /// The answer to a reader that would wait for a stalled disk.
    pub(crate) fn stalled(&self) -> PartitionReadError {
        let why = "the disk of this broker does not respond, and no other replica can take over";
        self.redirected(PartitionReadError::Unavailable(why.to_owned()))
    }

    /// Passes an error on to the repair, and returns the answer to the reader.
    fn read_error(&self, asked: Offset, error: ReadError) -> PartitionReadError {
        let why = error.to_string();
        match error {
            ReadError::OutOfRange { .. } => {
                let (start, end) = self.progress.range();
                PartitionReadError::OutOfRange { asked, start, end }
            }
            _ if self.health.note_read_error(&error) => {
                self.health.note_stopped_reader(&error);
                self.redirected(PartitionReadError::Damaged(why))
            }
            // The reader's next attempts succeed, or show that the file is damaged.
            ReadError::Io { source, .. } if !is_temporary(&source) => {
                self.redirected(PartitionReadError::Unavailable(why))
            }
            _ => PartitionReadError::Unavailable(why),
        }
    }

    /// If another replica can take over, the reader only has to ask again.
    fn redirected(&self, error: PartitionReadError) -> PartitionReadError {
        if self.health.can_redirect() {
            PartitionReadError::NotServing
        } else {
            error
        }
    }
}

/// Whether the only record of a batch has expired.
fn is_expired(batch: &RecordBatch, now_micros: u64) -> bool {
    let payload = batch.payload();
    let mut all = records(&payload, batch.record_count(), batch.base_timestamp_us());
    let record = all.next().and_then(Result::ok);
    let time = record.and_then(|record| {
        let mut headers = record.headers();
        let (_, time) = headers.find(|(name, _)| *name == EXPIRES_HEADER)?;
        std::str::from_utf8(time?).ok()?.parse::<u64>().ok()
    });
    time.is_some_and(|time| time <= now_micros)
}
