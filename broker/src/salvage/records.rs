//! The records of one surviving replica, in the order of their offsets.

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ConsumerGroupId, GroupPosition, HybridTime, LogIndex, Offset,
    RecordBatch, RecordDraft, Stamp, Term,
};
use quorate_storage::{EntryKind, Salvaged, SalvagedLog};

use crate::partition::ReplayedPartition;
use crate::salvage::replay::{LastEntry, Replayed};

/// The header of a record that takes the offset of a lost one.
pub const LOST_HEADER: &str = "quorate-lost";
/// Records in one batch of such records.
const FILLED_MAX: u64 = 1_000;
/// Damaged places that are named for one partition. Further ones are counted.
const NAMED_MAX: usize = 20;

/// What happens where records are missing in a topic that is not compacted, whose offsets have no
/// gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGap {
    /// The partition ends there.
    Stop,
    /// Each lost record is replaced by an empty one with the header [`LOST_HEADER`].
    Fill,
}

/// One replica of a [`Survivor`](super::Survivor), applied to its end.
#[derive(Debug)]
pub struct SurvivingReplica<'a> {
    pub(super) log: SalvagedLog<'a>,
    pub(super) replayed: Replayed<ReplayedPartition>,
    pub(super) is_compacted: bool,
}

/// What was read of a replica.
#[derive(Debug)]
pub struct ReplicaSummary {
    /// The first offset that is not deleted.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The term of the last entry.
    pub term: Term,
    /// The append time of the last entry.
    pub time: HybridTime,
    /// The positions of consumer groups. None reaches beyond `end`.
    pub positions: Vec<(ConsumerGroupId, GroupPosition)>,
    /// Intact records that were left out because they follow a gap.
    pub records_after_gap: u64,
    /// What is damaged, and what that costs.
    pub damage: Vec<String>,
}

impl SurvivingReplica<'_> {
    /// Passes the stored batches to `sink`, including those that were not known to be committed.
    /// The first may begin below the start of the log. Holds one batch in memory.
    ///
    /// # Errors
    /// The first error of `sink`.
    pub fn read<E>(
        &self,
        on_gap: OnGap,
        sink: &mut dyn FnMut(RecordBatch) -> Result<(), E>,
    ) -> Result<ReplicaSummary, E> {
        let mut reading = RecordScan {
            sink,
            on_gap,
            is_compacted: self.is_compacted,
            next: self.start(),
            last: LastEntry::default(),
            cause: None,
            after_gap: None,
            damage: self.replayed.damage.clone(),
            unnamed: 0,
        };
        if self.is_compacted {
            reading.compacted_parts(&self.log)?;
        }
        for found in self.log.entries(LogIndex::ZERO) {
            match found {
                Salvaged::Damage { why, .. } => reading.cause = reading.cause.take().or(Some(why)),
                Salvaged::Entry(entry) => {
                    let is_data = entry.kind == EntryKind::Data;
                    reading.entry(&entry.batch, is_data, LastEntry::of(&entry))?;
                }
            }
        }
        Ok(self.summary(reading))
    }

    /// The first offset that is not deleted.
    #[must_use]
    pub fn start(&self) -> Offset {
        let replayed = &self.replayed;
        let is_trimmed = |first: &LogIndex| first.prev() <= replayed.removable;
        if self.is_compacted {
            return self.log.compacted_range().unwrap_or_default().start;
        }
        let oldest = self.log.first_index().filter(is_trimmed);
        let oldest = oldest.and_then(|_| self.log.first_offset());
        let start = replayed.state.deleted_below.max(oldest.unwrap_or_default());
        start.max(replayed.log_start)
    }

    fn summary<E>(&self, mut reading: RecordScan<'_, E>) -> ReplicaSummary {
        let is_cut = reading.after_gap.is_some();
        if let Some(why) = reading.cause.take().filter(|_| !is_cut) {
            let from = reading.next;
            reading.note(format!("{why}; records from offset {from} on may be lost"));
        } else if !is_cut {
            // The segments may be empty after a snapshot.
            reading.last = reading.last.max(self.replayed.last);
            reading.next = reading.next.max(reading.last.next_offset);
        }
        if reading.unnamed > 0 {
            let more = format!("{} more places are damaged", reading.unnamed);
            reading.damage.push(more);
        }
        if let Some(why) = self.log.journal_damage() {
            let cost = "the newest records and positions may be missing";
            reading.damage.push(format!("the journal: {why}; {cost}"));
        }
        let mut cursors = self.replayed.state.cursors.clone();
        cursors.forget_parked(self.start());
        ReplicaSummary {
            positions: cursors
                .iter()
                .map(|(group, cursor)| (group, cursor.position().clamp(reading.next)))
                .collect(),
            start: self.start(),
            end: reading.next,
            term: reading.last.term,
            time: reading.last.time,
            records_after_gap: reading.after_gap.unwrap_or_default(),
            damage: reading.damage,
        }
    }
}

/// The state of one [`SurvivingReplica::read`].
struct RecordScan<'a, E> {
    sink: &'a mut dyn FnMut(RecordBatch) -> Result<(), E>,
    on_gap: OnGap,
    is_compacted: bool,
    /// The offset that the next batch should have.
    next: Offset,
    last: LastEntry,
    /// The damage since the last intact entry.
    cause: Option<String>,
    /// The records that were left out since the partition has ended at a gap.
    after_gap: Option<u64>,
    damage: Vec<String>,
    unnamed: usize,
}

impl<E> RecordScan<'_, E> {
    fn compacted_parts(&mut self, log: &SalvagedLog<'_>) -> Result<(), E> {
        const COST: &str = "keys may be missing, or have an older value";
        for batch in log.compacted() {
            match batch {
                Ok(batch) => self.pass(&batch)?,
                Err(why) => self.note(format!("{why}; after offset {}, {COST}", self.next)),
            }
        }
        match log.compacted_range() {
            Some(range) => self.next = self.next.max(range.end),
            None if log.is_compacted() => {
                self.note(format!("the list of compacted files is damaged; {COST}"));
            }
            None => {}
        }
        Ok(())
    }

    fn entry(&mut self, batch: &RecordBatch, is_data: bool, last: LastEntry) -> Result<(), E> {
        let (from, until) = (self.next, batch.base_offset());
        let cause = self.cause.take();
        if until > from && self.after_gap.is_none() {
            let why = cause.as_deref().unwrap_or("a segment is missing");
            self.note(format!(
                "{why}; offsets {from} to {} are lost",
                until.get() - 1
            ));
            match self.on_gap {
                _ if self.is_compacted => {}
                OnGap::Stop => self.after_gap = Some(0),
                OnGap::Fill => self.fill(batch)?,
            }
        }
        if let Some(count) = &mut self.after_gap {
            *count += u64::from(if is_data { batch.record_count() } else { 0 });
            return Ok(());
        }
        self.last = last;
        if is_data {
            self.pass(batch)?;
        }
        self.next = self.next.max(last.next_offset);
        Ok(())
    }

    /// Passes on what a batch has from the next offset on. Only the parts of a compacted log
    /// overlap.
    fn pass(&mut self, batch: &RecordBatch) -> Result<(), E> {
        let (from, until) = (self.next, batch.next_offset());
        if until <= from {
            return Ok(());
        }
        self.next = until;
        let overlaps = self.is_compacted && batch.base_offset() < from;
        let rest = overlaps.then(|| batch.runs(&[(from, until)]));
        let rest = rest.and_then(|runs| Some(runs.first()?.to_batch(batch.origin())));
        (self.sink)(rest.unwrap_or_else(|| batch.clone()))
    }

    /// Fills the offsets before an intact batch.
    fn fill(&mut self, intact: &RecordBatch) -> Result<(), E> {
        let record = RecordDraft {
            key: None,
            value: Some(&[]),
            headers: &[(LOST_HEADER, None)],
            timestamp_us: intact.append_time().micros(),
            id: None,
        };
        while self.next < intact.base_offset() {
            let count = (intact.base_offset().get() - self.next.get()).min(FILLED_MAX);
            let mut builder = BatchBuilder::new(0);
            for _ in 0..count {
                let pushed = builder.push(&record);
                assert!(pushed.is_ok(), "the batch is far below its limit");
            }
            let batch = builder.finish(BatchIdentity::default()).stamp(Stamp {
                base_offset: self.next,
                term: intact.term(),
                append_time: intact.append_time(),
                group: intact.group(),
            });
            self.pass(&batch)?;
        }
        Ok(())
    }

    fn note(&mut self, damage: String) {
        if self.damage.len() < NAMED_MAX {
            self.damage.push(damage);
        } else {
            self.unnamed += 1;
        }
    }
}
