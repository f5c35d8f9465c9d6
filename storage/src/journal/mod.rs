//! The journal: makes small appends to many logs durable with one flush.
//!
//! An entry is written to its log without a flush, and a copy of it is appended to the journal,
//! which is flushed. After a crash, opening a log restores from the journal what the log lacks.
//!
//! The journal consists of numbered *generations*, each a log in a directory of its own. Its
//! *record* in the state log names the first and the last one, so that the loss of one is noticed.
//! Only the *current* generation takes appends. There is none after a start, or while the journal
//! is not used.
//!
//! # Invariants
//!
//! - Every entry that was reported durable is flushed in its log, or has a copy in a generation
//!   that the saved record names.
//! - The record names a generation only after the copies that are carried over to it are durable,
//!   and before its first append. It stops naming one only after the logs are flushed, and the
//!   files are removed or reused after that.
//! - The copies in `unrestored` were read at the start, for logs that have not been opened since.
//!   No flush of a log covers them, so each rotation carries them over to its new generation. They
//!   are dropped when the replica is opened or deleted.
//!
//! # Threads
//!
//! One thread stages and appends, another rotates, and others open logs, all at the same time. The
//! locks are taken in the order `generations`, `unrestored`, `current`. An append holds only
//! `current`, so it does not wait while a rotation flushes the logs.

mod generation;
mod record;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{LogIndex, ReplicaId, Term};

pub(crate) use generation::{GROUP as JOURNAL_GROUP, used_after};
pub use record::JournalWrite;
pub(crate) use record::decode as decode_copies;

use self::generation::{Generation, GenerationId};
use crate::entry::Entry;
use crate::error::{OpenError, WriteError};
use crate::file::Storage;
use crate::identity::LogIdentity;
use crate::log::{
    ChainedEntry, LogConfig, LogWriter, OpenContext, OpenObserver, OpenedLog, RetiredLog, open_with,
};
use crate::state_log::HardState;

/// Saves the journal's record in the state log, durably. Only the journal interprets its fields.
pub type SaveRecord<'a> = &'a dyn Fn(HardState) -> Result<(), WriteError>;

/// The journal of the logs that share a state log. Its calls block on disk I/O.
#[derive(Debug)]
pub struct Journal {
    storage: Arc<dyn Storage>,
    root: PathBuf,
    /// Locked for a whole rotation. It may name a newer last generation than the saved record.
    generations: Mutex<JournalRecord>,
    /// Copies from before the start whose logs have not been opened since.
    unrestored: Mutex<BTreeMap<ReplicaId, Vec<ChainedEntry>>>,
    /// The generation that takes appends. Locked for a whole append, with its flush.
    current: Mutex<Option<Generation>>,
    /// The generation before the first one, if its file waits for reuse. Only rotations lock it.
    spare: Mutex<Option<RetiredLog>>,
}

/// The journal's record in the state log: the generations that may have entries which their logs
/// have not flushed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalRecord {
    /// Distinguishes this journal from those of other data directories.
    pub(crate) journal: u64,
    first: u64,
    /// Below `first` if there are none.
    last: u64,
}

// The state log stores only hard states. It merges two of them by keeping the higher term and the
// higher commit index, so these hold the two numbers that only grow.
impl From<JournalRecord> for HardState {
    fn from(record: JournalRecord) -> Self {
        Self {
            term: Term::new(record.last),
            vote: ReplicaId::new(record.journal),
            commit: LogIndex::new(record.first),
        }
    }
}

impl From<HardState> for JournalRecord {
    fn from(saved: HardState) -> Self {
        Self {
            journal: saved.vote.get(),
            first: saved.commit.get(),
            last: saved.term.get(),
        }
    }
}

impl JournalRecord {
    /// A journal without generations.
    fn new(unique: u64) -> Self {
        Self {
            // The state log takes a vote of 0 for none.
            journal: unique.max(1),
            first: 1,
            last: 0,
        }
    }

    pub(crate) const fn numbers(self) -> RangeInclusive<u64> {
        self.first..=self.last
    }

    const fn id(self, number: u64) -> GenerationId {
        let journal = self.journal;
        GenerationId { journal, number }
    }
}

/// Adds the next copy to those of its log, and returns whether it is new. Another entry at a known
/// index shows that the log was truncated there. The same entry shows nothing: it was carried over
/// from an older generation, and version 0.3 may have crashed before it had carried over the
/// entries after it.
pub(crate) fn add_copy(copies: &mut Vec<ChainedEntry>, copy: ChainedEntry) -> bool {
    let kept = copies.partition_point(|older| older.entry.index < copy.entry.index);
    if copies.get(kept).is_some_and(|older| older.is_same(&copy)) {
        return false;
    }
    copies.truncate(kept);
    copies.push(copy);
    true
}

impl Journal {
    /// The pseudo-replica under whose id the state log has the journal's record. No real replica
    /// has this id.
    pub const RECORD: ReplicaId = ReplicaId::new(u64::MAX - 1);

    /// The caller must stop appending to a generation before it has this length.
    pub const GENERATION_BYTES_MAX: u64 = generation::BYTES_MAX;

    /// Reads the generations that the `saved` record names. Without a record there are none,
    /// nothing is created yet, and the journal gets the id `unique`. Appends need a
    /// [`rotate`](Self::rotate) first.
    ///
    /// # Errors
    /// A generation is missing, damaged or of another data directory, so that acknowledged entries
    /// may be lost; the record is older than a generation that was in use; or the operating system
    /// reports an error.
    pub fn open(
        storage: &Arc<dyn Storage>,
        root: &Path,
        saved: Option<HardState>,
        unique: u64,
    ) -> Result<Self, OpenError> {
        let generations = saved.map_or_else(|| JournalRecord::new(unique), JournalRecord::from);
        // The next generation would come before the first one, and no start would read it.
        if generations.first > generations.last.saturating_add(1) {
            let why = "its record in the state log begins after the next generation";
            return Err(OpenError::damaged(root, 0, why));
        }
        let mut unrestored = BTreeMap::<_, Vec<ChainedEntry>>::new();
        for number in generations.numbers() {
            generation::read(storage, root, generations.id(number), |replica, copy| {
                add_copy(unrestored.entry(replica).or_default(), copy);
            })?;
        }
        let unnamed = used_after(&**storage, root, generations.last);
        if let Some(number) = unnamed.map_err(|error| OpenError::io(root, error))?.first() {
            let why = "it was in use, but the state log has lost the record that names it";
            return Err(OpenError::damaged(&root.join(number.to_string()), 0, why));
        }
        // A crash may have left generations that had ended, or that the record did not name yet.
        generation::remove_except(&**storage, root, generations.numbers())?;
        Ok(Self {
            storage: Arc::clone(storage),
            root: root.into(),
            generations: Mutex::new(generations),
            unrestored: Mutex::new(unrestored),
            current: Mutex::new(None),
            spare: Mutex::new(None),
        })
    }

    /// As [`open_committed_log`](crate::open_committed_log), but first restores the entries that
    /// the log of this replica has lost in a crash. Every log that may have used the journal must
    /// be opened through it.
    ///
    /// `saved` is the replica's record in the state log. Its term tells which copies cannot have
    /// been replaced, so that a log which ends before them is damaged.
    ///
    /// # Errors
    /// As [`open_log`](crate::open_log). The journal then keeps the entries.
    pub fn open_log(
        &self,
        dir: &Path,
        identity: LogIdentity,
        config: LogConfig,
        saved: Option<HardState>,
        observer: Option<&mut dyn OpenObserver>,
    ) -> Result<OpenedLog, OpenError> {
        // Cloned, because they must stay in the journal until the log has flushed them.
        let copies = self.unrestored.lock().get(&identity.replica).cloned();
        let known = OpenContext {
            committed: saved.map_or(LogIndex::ZERO, |saved| saved.commit),
            term: saved.map(|saved| saved.term),
            shared: None,
            is_recycled: false,
            copies: copies.as_deref().map(|copies| (identity, copies)),
        };
        let opened = open_with(&self.storage, dir, config, known, observer)?;
        if opened.recovery.identity == identity {
            // A broker has one replica of a group, so those before this one are gone.
            self.unrestored.lock().retain(|replica, copies| {
                let of_group = |copy: &ChainedEntry| copy.entry.batch.group() == identity.group;
                *replica > identity.replica || !copies.first().is_some_and(of_group)
            });
        }
        Ok(opened)
    }

    /// Drops the entries of a replica that was deleted without being opened.
    pub fn forget(&self, replica: ReplicaId) {
        self.unrestored.lock().remove(&replica);
    }

    /// Drops the entries of all replicas that `exists` denies. The next rotation removes them from
    /// the disk.
    pub fn retain(&self, exists: impl Fn(ReplicaId) -> bool) {
        self.unrestored.lock().retain(|replica, _| exists(*replica));
    }

    /// Appends entries to a log without a flush, and adds their copies to `write`. They are durable
    /// once that is [appended](Self::append), or the log is flushed. Returns false if the caller
    /// must write them with [`LogWriter::write`] instead: they replace entries, begin a segment, or
    /// could not be written.
    pub fn stage(write: &mut JournalWrite, writer: &mut LogWriter, entries: &[Entry]) -> bool {
        let Some(chains) = writer.chains_of_append(entries) else {
            return false;
        };
        let replica = writer.shared.identity.replica;
        // The next flush without entries then raises the durable mark too, before the copies go.
        writer.is_journaled = true;
        // A second attempt gets the error again, or succeeds and replaces the entries.
        writer.write(entries, false).is_ok()
            && (entries.iter().zip(chains))
                .all(|(entry, chain)| write.push(&*writer.shared.storage, replica, chain, entry))
    }

    /// Makes staged entries durable with one flush. Returns the length of the current generation,
    /// or `None` if there is no such generation or no space; the caller must then flush the logs.
    ///
    /// # Errors
    /// The volume has failed.
    pub fn append(&self, write: JournalWrite) -> Result<Option<u64>, WriteError> {
        let mut current = self.current.lock();
        let Some(current) = current.as_mut() else {
            return Ok(None);
        };
        match current.append(write) {
            Ok(()) => Ok(Some(current.bytes())),
            Err(WriteError::Temporary { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the journal has no generation. Waits for a rotation.
    pub fn is_empty(&self) -> bool {
        let generations = self.generations.lock();
        generations.first > generations.last
    }

    /// Ends the current generation and, with `begin`, begins the next. Then calls `flush_logs`,
    /// which must flush every log that had entries staged before that call, by a
    /// [`write`](LogWriter::write) without entries, and removes the generations that have ended.
    /// Entries of logs that are not opened yet are copied to a new generation. Appends go on
    /// meanwhile.
    ///
    /// # Errors
    /// After `Temporary` the journal is usable, and still has its older generations.
    pub fn rotate(
        &self,
        begin: bool,
        save: SaveRecord<'_>,
        flush_logs: impl FnOnce() -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut generations = self.generations.lock();
        // The first generation that stays. If none is begun, the range becomes empty.
        let first = generations.last.saturating_add(1);
        *self.spare.lock() = None;
        if begin || !self.unrestored.lock().is_empty() {
            self.begin_generation(&mut generations, save, None)?;
        } else {
            let ended = self.current.lock().take();
            ended.map(Generation::end).transpose()?;
        }

        flush_logs()?;
        self.release_generations_before(first, &mut generations, save, None)
    }

    /// As [`Self::rotate`] with `begin`, but keeps the file of the generation that ends, and begins
    /// the next one in the file that the previous rotation has kept. So the copies of a generation
    /// stay on the disk for up to two more rotations.
    ///
    /// # Errors
    /// As [`Self::rotate`].
    pub fn rotate_reusing(
        &self,
        save: SaveRecord<'_>,
        flush_logs: impl FnOnce() -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut generations = self.generations.lock();
        let spare = self.spare.lock().take();
        let ended = self.begin_generation(&mut generations, save, spare)?;

        flush_logs()?;
        self.release_generations_before(generations.last, &mut generations, save, ended)
    }

    /// Removes their files, except those of `spare`, which is the newest of them.
    fn release_generations_before(
        &self,
        first: u64,
        generations: &mut JournalRecord,
        save: SaveRecord<'_>,
        spare: Option<RetiredLog>,
    ) -> Result<(), WriteError> {
        assert!(
            first <= generations.last || self.unrestored.lock().is_empty(),
            "copies that no log has taken are in a generation that stays"
        );

        // Only after the logs are flushed may the record stop naming their copies. The files are
        // removed last, because a start that misses a named generation fails.
        if generations.first < first {
            let newer = JournalRecord {
                first,
                ..*generations
            };
            save(newer.into())?;
            *generations = newer;
        }

        let kept = first - u64::from(spare.is_some())..=generations.last;
        *self.spare.lock() = spare;
        // No start reads what stays, and the next rotation removes it.
        let removed = generation::remove_except(&*self.storage, &self.root, kept);
        if let Err(error) = removed {
            tracing::warn!(%error, "could not remove an old file; will retry");
        }
        Ok(())
    }

    /// The record names a generation only when its copies are durable, so no start reads a part of
    /// them. Returns the generation that has ended.
    fn begin_generation(
        &self,
        generations: &mut JournalRecord,
        save: SaveRecord<'_>,
        spare: Option<RetiredLog>,
    ) -> Result<Option<RetiredLog>, WriteError> {
        let newer = JournalRecord {
            last: generations.last.saturating_add(1),
            ..*generations
        };
        let mut next = Generation::create(&self.storage, &self.root, newer.id(newer.last), spare)?;

        // Locked until the new generation is the current one. Otherwise a log could be opened and
        // append to the old one, and the copies made here would count as its newer entries.
        let unrestored = self.unrestored.lock();
        let mut write = JournalWrite::default();
        for (replica, copies) in unrestored.iter() {
            for copy in copies {
                let fits = write.push(&*self.storage, *replica, copy.chain, &copy.entry);
                assert!(fits, "an entry of the journal fits into it again");
            }
        }
        next.append(write)?;

        // A record that found no space may still be saved with a later one. So its generation must
        // stay, and neither generation may take appends: this one may never be read, and the old
        // one may be read before these copies.
        *generations = newer;
        let saved = save(newer.into());
        let successor = saved.is_ok().then_some(next);
        let ended = std::mem::replace(&mut *self.current.lock(), successor);
        drop(unrestored);
        saved?;
        ended.map(Generation::end).transpose()
    }
}
