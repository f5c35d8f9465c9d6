//! The state log: term, vote and commit hint of many replicas in one file, so that one flush makes
//! a whole election durable.
//!
//! Each block records how much of the file was durable when the block was written. A new file gets
//! its name only after it was flushed as a whole, so its blocks record all of it as durable. An
//! invalid block after that position is a torn write and ends the log; an invalid block before it
//! is damage, and the broker does not start.
//!
//! The file is the magic `QRTSTAT` 02, followed by blocks:
//!
//! ```text
//!  at  field
//!   0  u32 magic "QSBK"
//!   4  u32 n, at most 4,096
//!   8  u64 how far the file was durable when this block was written
//!  16  n x {u64 replica, u64 term, u64 vote (0: none), u64 commit hint}
//! end  crc, u32 zero
//! ```
//!
//! Of several records of a replica, the highest term counts; within one term, the record with a
//! vote; and the highest commit hint. A new file has at least one block. Version 01 can still be
//! read; its new files could have no block, and their blocks did not record them as durable.

mod error;
mod hard_state;
mod location;

use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{LogIndex, ReplicaId, Term};

use crate::error::WriteError;
use crate::file::{Access, Fault, File, Staged, Storage, create_dir_durably};
use crate::layout::{FieldReader, FieldWriter, checked, field_u32, in_memory};

pub use self::error::StateLogError;
pub use self::hard_state::{HardState, HardStates};
pub use self::location::{StateLogExpectation, StateLogLocation};

const FILE_MAGIC: &[u8; 8] = b"QRTSTAT\x02";
/// Version 1: the blocks of a new file do not record it as durable.
const FILE_MAGIC_1: &[u8; 8] = b"QRTSTAT\x01";
const BLOCK_MAGIC: u32 = 0x4b42_5351;
/// The bytes of a block besides its records: 16 before them and 8 after them.
const BLOCK_HEAD: usize = 24;
/// Replica, term, vote and commit index, as u64.
const RECORD_LEN: usize = 32;
/// Maximum number of replicas per block.
const RECORDS_MAX: usize = 4096;
/// The file is rewritten when it is longer than this and than four times the length that it would
/// have after rewriting.
const REWRITE_ABOVE: u64 = 64 << 10;
/// The file is read into memory as a whole, so a longer one counts as damaged.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Appends hard states. Needs exclusive access; meant to run on
/// [`IoPool::Flush`](crate::IoPool::Flush).
#[derive(Debug)]
pub struct StateLog {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    file: Arc<dyn File>,
    end: u64,
    durable: u64,
    states: HardStates,
    /// Text of the error after which all writes are refused.
    failed: Option<String>,
}

impl StateLog {
    /// Opens a state log, or creates it with its directories. The states found are first rewritten
    /// to a new file, so all states that this returns are durable.
    /// A location of a data directory also checks that the file belongs to it, and is not an older
    /// copy.
    ///
    /// # Errors
    /// The file is missing or damaged, older than the directory or of another directory, or the
    /// operating system reports an error.
    pub fn open(
        storage: &Arc<dyn Storage>,
        location: &StateLogLocation,
    ) -> Result<(Self, HardStates), StateLogError> {
        let path = &*location.path;
        let mut states = match read_states(&**storage, path)? {
            Some(states) => states,
            None => {
                location.check_missing()?;
                HardStates::new()
            }
        };
        location.check(&mut states)?;
        if let Some(parent) = path.parent() {
            create_dir_durably(&**storage, parent)?;
        }
        let (file, end) = rewrite(&**storage, path, &states)?;
        let log = Self {
            storage: Arc::clone(storage),
            path: path.into(),
            file,
            end,
            durable: end,
            states: states.clone(),
            failed: None,
        };
        Ok((log, states))
    }

    /// Appends states. With `sync`, everything appended so far is durable when this returns.
    ///
    /// # Errors
    /// After `Temporary` the log is unchanged; after `Fatal` it refuses all further writes.
    pub fn write(
        &mut self,
        states: &[(ReplicaId, HardState)],
        sync: bool,
    ) -> Result<(), WriteError> {
        if let Some(why) = &self.failed {
            let source = io::Error::other(format!("an earlier write failed: {why}"));
            return Err(WriteError::Fatal {
                path: self.path.clone(),
                source,
            });
        }
        let done = self
            .append(states)
            .and_then(|()| if sync { self.flush() } else { Ok(()) });
        if let Err(Fault::Fatal { source, .. }) = &done {
            self.failed = Some(source.to_string());
        }
        Ok(done?)
    }

    /// Leaves a removed replica out of the next rewrite.
    pub fn forget(&mut self, replica: ReplicaId) {
        self.states.remove(&replica);
    }

    fn append(&mut self, states: &[(ReplicaId, HardState)]) -> Result<(), Fault> {
        if states.is_empty() {
            return Ok(());
        }
        let bytes: Vec<u8> = states
            .chunks(RECORDS_MAX)
            .flat_map(|part| block(part, self.durable))
            .collect();
        let written = self
            .file
            .write_vectored_at(&[IoSlice::new(&bytes)], self.end);
        if let Err(error) = written {
            let fault = Fault::of(&self.path, error);
            if matches!(fault, Fault::Temporary { .. }) {
                self.file
                    .set_len(self.end)
                    .map_err(|error| Fault::fatal(&self.path, error))?;
            }
            return Err(fault);
        }
        self.end = self.end.saturating_add(bytes.len() as u64);
        self.states.extend(states.iter().copied());
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Fault> {
        if self.durable == self.end {
            return Ok(());
        }
        let compact = (self.states.len() as u64).saturating_mul(RECORD_LEN as u64);
        let long = (self.storage).threshold("state log", 256, REWRITE_ABOVE);
        // At four times the length, a rewrite adds a third to the bytes that were appended since
        // the last one.
        if self.end > long.max(compact.saturating_mul(4)) {
            match rewrite(&*self.storage, &self.path, &self.states) {
                Ok((file, end)) => {
                    self.file = file;
                    self.end = end;
                    self.durable = end;
                    return Ok(());
                }
                Err(Fault::Temporary { .. }) => {}
                Err(fatal) => return Err(fatal),
            }
        }
        self.file
            .sync_data()
            .map_err(|error| Fault::fatal(&self.path, error))?;
        self.durable = self.end;
        Ok(())
    }
}

/// Replaces the file by a new one with these states.
fn rewrite(
    storage: &dyn Storage,
    path: &Path,
    states: &HardStates,
) -> Result<(Arc<dyn File>, u64), Fault> {
    let records: Vec<(ReplicaId, HardState)> = states
        .iter()
        .map(|(replica, state)| (*replica, *state))
        .collect();
    let per_block = in_memory(storage.threshold("state block", 1, RECORDS_MAX as u64));
    let (first, others) = records.split_at(records.len().min(per_block));
    let parts = || std::iter::once(first).chain(others.chunks(per_block));
    let len: usize = parts().map(|part| block_len(part.len())).sum();
    let mut bytes = FILE_MAGIC.to_vec();
    for part in parts() {
        bytes.extend(block(part, (FILE_MAGIC.len() + len) as u64));
    }
    let staged = Staged::create(storage, path)?;
    if let Err(fault) = staged.write(&bytes, 0) {
        if matches!(fault, Fault::Temporary { .. }) {
            staged.discard(storage)?;
        }
        return Err(fault);
    }
    staged.flush()?;
    Ok((staged.publish(storage)?, bytes.len() as u64))
}

/// Encodes one block: header, records, checksum, padding to eight bytes.
fn block(records: &[(ReplicaId, HardState)], durable: u64) -> Vec<u8> {
    assert!(records.len() <= RECORDS_MAX, "a reader accepts the block");
    let len = block_len(records.len());
    let mut fields = FieldWriter::new(len)
        .u32(BLOCK_MAGIC)
        .u32(field_u32(records.len()))
        .u64(durable);
    for (replica, state) in records {
        fields = fields
            .u64(replica.get())
            .u64(state.term.get())
            .u64(state.vote.get())
            .u64(state.commit.get());
    }
    fields.crc().padded(len)
}

const fn block_len(records: usize) -> usize {
    BLOCK_HEAD + records * RECORD_LEN
}

/// A decoded block and its length.
struct Block {
    durable: u64,
    records: Vec<(ReplicaId, HardState)>,
    len: usize,
}

fn decode_block(bytes: &[u8]) -> Option<Block> {
    let mut head = FieldReader::new(bytes);
    if head.u32()? != BLOCK_MAGIC {
        return None;
    }
    let count = in_memory(u64::from(head.u32()?));
    if count > RECORDS_MAX {
        return None;
    }
    let len = block_len(count);
    let (whole, padding) = bytes.get(..len)?.split_at_checked(len - 4)?;
    if padding != [0; 4] {
        return None;
    }
    let mut fields = FieldReader::new(checked(whole)?);
    fields.u64()?;
    let durable = fields.u64()?;
    let mut records = Vec::with_capacity(count);
    while !fields.is_empty() {
        let replica = ReplicaId::new(fields.u64()?);
        let term = Term::new(fields.u64()?);
        let vote = ReplicaId::new(fields.u64()?);
        let commit = LogIndex::new(fields.u64()?);
        records.push((replica, HardState { term, vote, commit }));
    }
    Some(Block {
        durable,
        records,
        len,
    })
}

/// The states in the file; `None` if the file does not exist.
pub(crate) fn read_states(
    storage: &dyn Storage,
    path: &Path,
) -> Result<Option<HardStates>, StateLogError> {
    let io = |source| StateLogError::Io {
        path: path.into(),
        source,
    };
    let damaged = |position, why| StateLogError::Damaged {
        path: path.into(),
        position,
        why,
    };
    if !storage.exists(path).map_err(io)? {
        return Ok(None);
    }
    let file = storage.open(path, Access::Read).map_err(io)?;
    let len = file.len().map_err(io)?;
    if len > FILE_BYTES_MAX {
        return Err(damaged(0, "it is larger than a state log can be"));
    }
    let mut bytes = vec![0; in_memory(len)];
    let count = file.read_at(&mut bytes, 0).map_err(io)?;
    bytes.truncate(count);
    let Some(mut durable) = durable_at_creation(&bytes) else {
        return Err(damaged(
            0,
            "it is not a state log, or this release does not support its version",
        ));
    };
    let mut states = HardStates::new();
    let mut at = FILE_MAGIC.len();
    while let Some(block) = decode_block(bytes.get(at..).unwrap_or_default()) {
        durable = durable.max(block.durable);
        for (replica, state) in block.records {
            let merged = states
                .get(&replica)
                .map_or(state, |known| known.merge(state));
            states.insert(replica, merged);
        }
        at += block.len;
    }
    if durable > at as u64 || is_durable_by_a_later_block(&bytes, at) {
        return Err(damaged(
            at as u64,
            "a record that was durable fails its checksum",
        ));
    }
    if at < bytes.len() {
        tracing::warn!(path = %path.display(), position = at, "dropped a torn write at the end of the state log");
    }
    Ok(Some(states))
}

/// The smallest length that a file of this version had when it was created.
fn durable_at_creation(bytes: &[u8]) -> Option<u64> {
    match bytes.first_chunk()? {
        FILE_MAGIC => Some((FILE_MAGIC.len() + BLOCK_HEAD) as u64),
        FILE_MAGIC_1 => Some(FILE_MAGIC_1.len() as u64),
        _ => None,
    }
}

/// Whether a valid block after the invalid one at `bad` was written when the invalid one was
/// durable.
fn is_durable_by_a_later_block(bytes: &[u8], bad: usize) -> bool {
    // The length of the invalid block is not known, but every block begins at a multiple of 8.
    let starts = (bad..bytes.len()).step_by(8).skip(1);
    starts
        .filter_map(|at| decode_block(bytes.get(at..)?))
        .any(|block| block.durable > bad as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::{Crash, SimulatedStorage};

    const PATH: &str = "state/0.log";

    fn state(term: u64, vote: u64, commit: u64) -> HardState {
        HardState {
            term: Term::new(term),
            vote: ReplicaId::new(vote),
            commit: LogIndex::new(commit),
        }
    }

    fn storage() -> (Arc<SimulatedStorage>, Arc<dyn Storage>) {
        let memory = Arc::new(SimulatedStorage::inline());
        (Arc::clone(&memory), memory)
    }

    fn reopen(storage: &Arc<dyn Storage>) -> (StateLog, HardStates) {
        StateLog::open(storage, &PathBuf::from(PATH).into()).unwrap()
    }

    #[test]
    fn merge_takes_the_higher_term_and_keeps_its_vote() {
        assert_eq!(state(3, 1, 5).merge(state(4, 0, 2)), state(4, 0, 5));
        assert_eq!(state(3, 1, 5).merge(state(3, 0, 9)), state(3, 1, 9));
        assert_eq!(state(3, 0, 5).merge(state(3, 2, 1)), state(3, 2, 5));
    }

    #[test]
    fn synced_state_survives_a_crash() {
        let (memory, storage) = storage();
        let (mut log, found) = reopen(&storage);
        assert!(found.is_empty());
        log.write(&[(ReplicaId::new(1), state(1, 1, 0))], true)
            .unwrap();
        log.write(&[(ReplicaId::new(2), state(9, 9, 0))], false)
            .unwrap();
        memory.crash(Crash::Synced);
        let (_, found) = reopen(&storage);
        assert_eq!(
            found,
            HardStates::from([(ReplicaId::new(1), state(1, 1, 0))])
        );
    }

    #[test]
    fn torn_end_is_dropped_and_earlier_damage_is_refused() {
        let (memory, storage) = storage();
        let (mut log, _) = reopen(&storage);
        for term in 1..4 {
            log.write(&[(ReplicaId::new(1), state(term, 1, 0))], true)
                .unwrap();
        }
        let bytes = memory.contents(Path::new(PATH)).unwrap();
        let last = bytes.len() - block_len(1);
        for at in 8..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            memory.plant(Path::new(PATH), &flipped);
            let found = StateLog::open(&storage, &PathBuf::from(PATH).into());
            if at < last {
                assert!(
                    matches!(found, Err(StateLogError::Damaged { .. })),
                    "byte {at}"
                );
            } else {
                let term = found.unwrap().1[&ReplicaId::new(1)].term;
                assert_eq!(term, Term::new(2), "byte {at}");
            }
        }
        for len in last..bytes.len() {
            memory.plant(Path::new(PATH), &bytes[..len]);
            let (_, found) = reopen(&storage);
            assert_eq!(found[&ReplicaId::new(1)].term, Term::new(2));
        }
    }

    #[test]
    fn log_shorter_than_at_its_creation_is_refused() {
        let (memory, storage) = storage();
        for states in [vec![], vec![(ReplicaId::new(1), state(3, 1, 0))]] {
            reopen(&storage).0.write(&states, true).unwrap();
            drop(reopen(&storage));
            let bytes = memory.contents(Path::new(PATH)).unwrap();
            let refused = |bytes: &[u8]| {
                memory.plant(Path::new(PATH), bytes);
                let found = StateLog::open(&storage, &PathBuf::from(PATH).into());
                matches!(found, Err(StateLogError::Damaged { .. }))
            };
            for at in 0..bytes.len() {
                assert!(refused(&bytes[..at]), "cut at {at}");
                let mut flipped = bytes.clone();
                flipped[at] ^= 0x10;
                assert!(refused(&flipped), "byte {at}");
            }
            memory.plant(Path::new(PATH), &bytes);
        }
    }

    #[test]
    fn long_log_is_compacted() {
        let (memory, storage) = storage();
        let (mut log, _) = reopen(&storage);
        for term in 1..3000 {
            log.write(&[(ReplicaId::new(1), state(term, 1, term))], true)
                .unwrap();
        }
        let len = memory.contents(Path::new(PATH)).unwrap().len() as u64;
        assert!(len <= REWRITE_ABOVE + 100);
        let (_, found) = reopen(&storage);
        assert_eq!(found[&ReplicaId::new(1)], state(2999, 1, 2999));
    }

    #[test]
    fn log_refuses_writes_after_a_failed_flush() {
        let (memory, storage) = storage();
        let (mut log, _) = reopen(&storage);
        memory.fail_sync_after(0);
        let states = [(ReplicaId::new(1), state(1, 1, 0))];
        assert!(matches!(
            log.write(&states, true),
            Err(WriteError::Fatal { .. })
        ));
        assert!(matches!(
            log.write(&states, true),
            Err(WriteError::Fatal { .. })
        ));
    }

    #[test]
    fn log_stays_usable_after_a_full_disk() {
        let (memory, storage) = storage();
        let (mut log, _) = reopen(&storage);
        memory.limit_space(Some(10));
        let states = [(ReplicaId::new(1), state(1, 1, 0))];
        assert!(matches!(
            log.write(&states, true),
            Err(WriteError::Temporary { .. })
        ));
        memory.limit_space(None);
        log.write(&states, true).unwrap();
        assert_eq!(reopen(&storage).1[&ReplicaId::new(1)], state(1, 1, 0));
    }

    #[test]
    #[should_panic(expected = "a reader accepts the block")]
    fn block_beyond_the_largest_panics() {
        let state = HardState {
            term: Term::new(1),
            vote: ReplicaId::new(0),
            commit: LogIndex::ZERO,
        };
        block(&vec![(ReplicaId::new(1), state); RECORDS_MAX + 1], 0);
    }
}
