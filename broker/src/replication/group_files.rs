//! The open files of one Raft group, and their I/O queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_protocol::{GroupId, LogIndex};
use quorate_storage::{
    Checkpoint, CheckpointStore, Entry, LogReader, LogWriter, ReadError, TrimError, WriteError,
    mark_flushed, mark_unflushed,
};
use tokio::sync::oneshot;

use crate::replication::config::{Durability, GroupSpec};
use crate::replication::final_state::FinalState;
use crate::replication::poison::Poison;
use crate::replication::recovered::ReplicaFiles;
use crate::replication::shard::action::{CheckpointJob, WriteJob};
use crate::replication::shard::halt::Halt;
use crate::replication::unreadable::report_read_error;

/// Why I/O on a group's files stopped.
pub(super) enum IoFailure {
    /// The disk is full. The work is retried later.
    Full,
    /// The volume has failed.
    Fatal(Poison),
}

/// One group's files and its queue.
#[derive(Debug)]
pub(super) struct GroupFiles {
    pub(super) group: GroupId,
    pub(super) dir: PathBuf,
    pub(super) queue: Mutex<WriteQueue>,
    /// Locked for each step. None once the group is closed.
    pub(super) writer: Mutex<Option<LogWriter>>,
    pub(super) reader: LogReader,
    pub(super) checkpoints: CheckpointStore,
    pub(super) durability: Durability,
    /// The directory has the marker file which says that the log may have unflushed writes.
    marked_unflushed: AtomicBool,
    /// The next rotation of the journal flushes this log. Changed only while the writer is locked.
    pub(super) in_journal: AtomicBool,
    /// The bytes that went through the journal since the log was flushed. Decides only how the next
    /// write is made durable.
    pub(super) backlog: AtomicU64,
}

/// Work on one group's files.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    pub(super) writes: VecDeque<WriteJob>,
    /// Remove the segments up to here.
    pub(super) trim: Option<LogIndex>,
    /// Advance the age of the spare files, and remove those that have expired.
    pub(super) expire_spares: bool,
    /// Flush the log.
    pub(super) flush: bool,
    /// Close the files, then notify the sender.
    pub(super) close: Option<oneshot::Sender<()>>,
    /// What the replica had applied when it was closed.
    pub(super) final_state: Option<FinalState>,
    /// Checkpoints that the disk had no space for.
    pub(super) checkpoints: Vec<CheckpointJob>,
    /// A thread is draining the queue.
    pub(super) running: bool,
    /// The disk had no space for the first write.
    pub(super) full: bool,
}

/// The next piece of work.
pub(super) enum IoStep {
    Trim(LogIndex),
    ExpireSpares,
    Write(WriteJob),
    Flush,
    Close(oneshot::Sender<()>),
}

impl GroupFiles {
    pub(super) fn new(spec: &GroupSpec, files: ReplicaFiles) -> Self {
        Self {
            group: spec.group,
            dir: spec.dir.clone(),
            queue: Mutex::default(),
            writer: Mutex::new(Some(files.writer)),
            reader: files.reader,
            checkpoints: files.checkpoints,
            durability: spec.durability,
            marked_unflushed: AtomicBool::new(false),
            in_journal: AtomicBool::new(false),
            backlog: AtomicU64::new(0),
        }
    }

    /// Reads entries; none if they have been removed. The replica waits for a result, also after a
    /// panic.
    pub(super) fn read(
        &self,
        from: LogIndex,
        until: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, Halt> {
        let read = AssertUnwindSafe(|| self.reader.entries(from, until, bytes_max));
        match catch_unwind(read) {
            Ok(Err(ReadError::NoEntry { .. })) => Ok(Vec::new()),
            Ok(Err(error @ ReadError::Io { .. })) => Err(Halt::ReadFailed(error.to_string())),
            Ok(read) => read.map_err(|error| {
                report_read_error(&**self.reader.storage(), &error);
                Halt::Broken(error.to_string())
            }),
            Err(_) => Err(Halt::Broken(
                "a read of the log panicked; see standard error".to_owned(),
            )),
        }
    }

    /// Flushes the log, so that it needs none of the journal's entries.
    pub(super) fn flush_log(&self) -> Result<(), WriteError> {
        let mut writer = self.writer.lock();
        self.in_journal.store(false, Ordering::Relaxed);
        self.backlog.store(0, Ordering::Relaxed);
        writer
            .as_mut()
            .map_or(Ok(()), |writer| writer.write(&[], true))
    }

    /// Marks the directory before the first write that a power cut may undo although it is
    /// acknowledged.
    pub(super) fn mark_unflushed(&self) -> Result<(), WriteError> {
        let weak = matches!(self.durability, Durability::Interval(_));
        if weak && !self.marked_unflushed.load(Ordering::Relaxed) {
            mark_unflushed(self.reader.storage(), &self.dir)?;
            self.marked_unflushed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn trim(
        &self,
        writer: Option<&mut LogWriter>,
        point: LogIndex,
    ) -> Result<(), IoFailure> {
        let Some(writer) = writer else { return Ok(()) };
        match writer.trim(point) {
            Ok(()) => {}
            Err(TrimError::NoCheckpoint { index, path }) => {
                tracing::warn!(
                    group = %self.group, %index, path = %path.display(),
                    "old segments are kept: the checkpoint that replaces them is missing"
                );
                return Ok(());
            }
            Err(TrimError::Fatal { path, source }) => {
                return Err(IoFailure::Fatal(Poison {
                    path,
                    error: source.to_string(),
                }));
            }
        }
        match self.checkpoints.remove_below(point) {
            // The next trim removes them.
            Ok(()) | Err(WriteError::Temporary { .. }) => Ok(()),
            Err(error) => Err(IoFailure::Fatal(Poison::of_write(&error))),
        }
    }

    /// Writes the final marks and closes the log. With a state, it then writes the log's summary.
    pub(super) fn close(
        &self,
        writer: Option<LogWriter>,
        state: Option<FinalState>,
    ) -> Result<(), IoFailure> {
        let summary = state.filter(|_| self.may_skip_scan()).and_then(|state| {
            let summary = writer.as_ref()?.summary()?;
            Some((summary, state.into_checkpoint()))
        });

        let closed = writer.map_or(Ok(()), LogWriter::close);
        let marked = match (&closed, self.durability) {
            (Ok(()), Durability::Interval(_)) => mark_flushed(self.reader.storage(), &self.dir),
            _ => Ok(()),
        };
        marked.map_err(|error| self.failed(&error))?;

        match closed {
            Ok(()) => {
                if let Some((summary, applied)) = summary
                    && let Err(error) = summary.write(&applied)
                {
                    tracing::warn!(group = %self.group, %error, "could not write the summary of a log; the next start scans it");
                }
                Ok(())
            }
            Err(WriteError::Temporary { path, source }) => {
                tracing::warn!(
                    group = %self.group, path = %path.display(), error = %source,
                    "log closed without its final mark"
                );
                Ok(())
            }
            Err(error) => Err(IoFailure::Fatal(Poison::of_write(&error))),
        }
    }

    /// Whether the log outlives the process, and none of its files is suspected of damage.
    fn may_skip_scan(&self) -> bool {
        self.durability != Durability::Memory
            && self.reader.storage().reported_files(&self.dir).is_empty()
    }

    fn failed(&self, error: &impl ToString) -> IoFailure {
        IoFailure::Fatal(Poison {
            path: self.dir.clone(),
            error: error.to_string(),
        })
    }
}

impl WriteQueue {
    /// Whether there is no work for a thread.
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && !self.has_upkeep()
    }

    fn has_upkeep(&self) -> bool {
        self.trim.is_some() || self.expire_spares || self.flush || self.close.is_some()
    }

    /// Whether all work is appends, of at most `bytes_max` together.
    pub(super) fn has_only_appends_within(&self, bytes_max: usize) -> bool {
        let bytes: usize = self.writes.iter().map(WriteJob::bytes).sum();
        let appends = self.writes.iter().all(|job| job.hard.is_none());
        appends && (1..=bytes_max).contains(&bytes) && !self.has_upkeep() && !self.full
    }

    /// The oldest write, merged with those after it up to `bytes_max`.
    pub(super) fn next_write(&mut self, bytes_max: usize) -> Option<WriteJob> {
        let mut job = self.writes.pop_front()?;
        let mut taken = job.bytes();
        while let Some(next) = self.writes.front() {
            taken = taken.saturating_add(next.bytes());
            if taken > bytes_max || next.epoch != job.epoch {
                break;
            }
            if let Some(next) = self.writes.pop_front() {
                job.absorb(next);
            }
        }
        Some(job)
    }
}

/// Flushes the log. If the disk is full, the next write reports it.
pub(super) fn flush(writer: Option<&mut LogWriter>) -> Result<(), IoFailure> {
    match writer.map_or(Ok(()), |writer| writer.write(&[], true)) {
        Ok(()) | Err(WriteError::Temporary { .. }) => Ok(()),
        Err(error) => Err(IoFailure::Fatal(Poison::of_write(&error))),
    }
}

/// A checkpoint as it is stored. `chain` is the checksum of the log up to there.
pub(super) fn checkpoint_of(job: &CheckpointJob, chain: u32) -> Checkpoint {
    Checkpoint {
        index: job.index,
        term: job.term,
        membership: job.membership.clone(),
        next_offset: job.next_offset,
        last_time: job.last_time,
        log_start: job.log_start,
        chain,
        state: job.state.clone(),
    }
}
