//! The rules of a partition that is a copy of another one: what may be written while it is
//! read-only, and how that ends.
//!
//! The metadata says that a topic is a copy and that it was promoted. Each partition then records
//! its promotion in its own log, and accepts publishers only behind that entry. So a leader whose
//! metadata is late cannot append copied records after published ones.
//!
//! - Batches keep the offsets and times of their source. Each item states the end that it follows,
//!   and the leader compares that with its log, uncommitted entries included. A repeated item or a
//!   second writer therefore appends nothing twice, and the copy needs no state besides its log.
//! - A gap is an entry, the skip record, so replication and storage can still require that each
//!   entry begins where the last one ends.
//! - While the copy is read-only, blank, membership and control entries take the time of the entry
//!   before them. Otherwise the blank entry of the first leader would be later than every record to
//!   come. The entry that orders a compaction pass carries the present time in its record, so
//!   tombstones are retained as long as in any topic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_protocol::{
    ControlRecord, DraftBatch, ErrorCode, HybridTime, Offset, RecordBatch, Stamp, TopicId,
    control_batch,
};
use quorate_storage::CompactionOrder;

use crate::partition::receipt::Refusal;

/// Copies end below this offset, so that no sum of an offset and a length overflows.
const OFFSET_LIMIT: Offset = Offset::new(1 << 62);

/// What the metadata knows about a topic that was created as a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicCopy {
    pub(crate) source: TopicId,
    pub(crate) promoted: bool,
}

/// By the id of the copy.
pub(crate) type TopicCopies = BTreeMap<TopicId, TopicCopy>;

/// How far a replica is on the way from a copy to an ordinary partition. It never goes back.
#[derive(Debug, Default)]
pub(crate) struct CopyStatus {
    is_copy: AtomicBool,
    /// The metadata has promoted the topic.
    promoting: AtomicBool,
    /// The end of the log at its applied promotion.
    promoted_at: OnceLock<Offset>,
}

impl CopyStatus {
    pub(crate) fn follow(&self, copy: Option<&TopicCopy>) {
        if let Some(copy) = copy {
            self.promoting.fetch_or(copy.promoted, Ordering::Relaxed);
            self.is_copy.store(true, Ordering::Relaxed);
        }
    }

    fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Relaxed)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.is_copy() && self.promoted_at().is_none()
    }

    /// Whether the log still has to record the promotion.
    pub(crate) fn is_promoting(&self) -> bool {
        self.is_read_only() && self.promoting.load(Ordering::Relaxed)
    }

    pub(crate) fn promoted_at(&self) -> Option<Offset> {
        self.promoted_at.get().copied()
    }

    /// Applies a promotion. Only the first one counts.
    pub(crate) fn promote(&self, end: Offset) {
        self.promoted_at.get_or_init(|| end);
    }

    /// Refuses what only an ordinary partition accepts.
    pub(crate) fn check_writable(&self) -> Result<(), Refusal> {
        match (self.is_read_only(), self.is_promoting()) {
            (false, _) => Ok(()),
            (true, true) => Err(Refusal::new(
                ErrorCode::LEADER_NOT_READY,
                "the copy is being promoted",
            )),
            (true, false) => Err(Refusal::new(
                ErrorCode::READ_ONLY_TOPIC,
                "the topic is a read-only copy until its restore ends, or until `quorate topic promote`",
            )),
        }
    }

    /// Refuses what only a read-only copy accepts.
    pub(crate) fn check_copying(&self) -> Result<(), Refusal> {
        let detail = if !self.is_copy() {
            "the topic was not created as a copy"
        } else if self.is_read_only() && !self.is_promoting() {
            return Ok(());
        } else {
            "the copy was promoted, and takes no more records from its source"
        };
        Err(Refusal::new(ErrorCode::PRECONDITION_FAILED, detail))
    }
}

/// Whether the cluster is fenced. The metadata sets it before it shows the change, and the
/// partitions of the broker share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fence(Arc<AtomicBool>);

impl Fence {
    pub(crate) const REFUSAL: &str = "the cluster is fenced: use the cluster that has taken over, or run `quorate cluster fence --lift`";

    pub(crate) fn set(&self, fenced: bool) {
        self.0.store(fenced, Ordering::SeqCst);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// A request to the leader of a copy.
#[derive(Debug)]
pub struct CopyProposal(pub(crate) CopyEntry);

#[derive(Debug)]
pub(crate) enum CopyEntry {
    /// A batch with the offset and the time that it has in the source.
    Batch {
        draft: DraftBatch,
        offset: Offset,
        time: HybridTime,
    },
    /// Moves the log start, the end, or both.
    Step {
        expected: Offset,
        to: Offset,
        deletes: bool,
    },
    Cursors {
        expected: Offset,
        changes: Bytes,
    },
    /// A pass with the time of its order, in microseconds since the Unix epoch. Tombstones expire
    /// by that time, not by the log's.
    Compact {
        order: CompactionOrder,
        micros: u64,
    },
    Promote,
}

impl CopyEntry {
    pub(crate) fn of_batch(batch: RecordBatch, topic: TopicId) -> Self {
        let (offset, time) = (batch.base_offset(), batch.append_time());
        let draft = batch.into_copy(topic.hash32());
        Self::Batch {
            draft,
            offset,
            time,
        }
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Batch { draft, .. } => draft.len(),
            Self::Cursors { changes, .. } => changes.len(),
            Self::Step { .. } | Self::Compact { .. } | Self::Promote => 0,
        }
    }

    /// The batch of the entry that follows the log. `stamp` has the log's end and, while the
    /// partition is read-only, its last time.
    pub(crate) fn into_batch(
        self,
        status: &CopyStatus,
        compacted: bool,
        stamp: Stamp,
    ) -> Result<RecordBatch, Refusal> {
        let invalid = |detail: String| Refusal::new(ErrorCode::INVALID_ARGUMENT, detail);
        let control = |record, stamp| {
            control_batch(&record, stamp).map_err(|error| invalid(error.to_string()))
        };
        let end = stamp.base_offset;
        if let Self::Batch {
            offset: expected, ..
        }
        | Self::Step { expected, .. }
        | Self::Cursors { expected, .. } = &self
        {
            status.check_copying()?;
            if *expected != end {
                let detail = format!("the copy ends at offset {end}, not at {expected}");
                return Err(Refusal::new(ErrorCode::PRECONDITION_FAILED, detail));
            }
        }
        match self {
            Self::Batch { time, .. } if time < stamp.append_time => Err(invalid(format!(
                "the batch at offset {end} is older than the one before it, so it belongs to another history: delete the copy"
            ))),
            Self::Batch { draft, time, .. } => Ok(draft.stamp(Stamp {
                append_time: time,
                ..stamp
            })),
            Self::Step { to, .. } if to >= OFFSET_LIMIT => {
                Err(invalid(format!("a copy ends below offset {OFFSET_LIMIT}")))
            }
            Self::Step { deletes, to, .. } if deletes == compacted => Err(invalid(if compacted {
                "the topic is compacted, so its log start does not move".to_owned()
            } else {
                format!(
                    "the records from offset {end} to {to} are missing, and the topic is not compacted"
                )
            })),
            Self::Step { to, .. } if to > end => control(ControlRecord::Skip { to }, stamp),
            Self::Step { to, .. } if !compacted => {
                control(ControlRecord::DeleteBelow { start: to }, stamp)
            }
            Self::Step { to, .. } => Err(invalid(format!(
                "the copy ends at offset {end}, behind {to}"
            ))),
            Self::Cursors { changes, .. } => control(ControlRecord::Cursors(changes), stamp),
            Self::Compact {
                order:
                    CompactionOrder {
                        pass,
                        until,
                        drop_below,
                    },
                micros,
            } => {
                let append_time = HybridTime::from_parts(micros, 0);
                let dated = control(
                    ControlRecord::Compact {
                        pass,
                        until,
                        drop_below,
                    },
                    Stamp {
                        append_time,
                        ..stamp
                    },
                )?;
                Ok(dated.into_copy(0).stamp(stamp))
            }
            Self::Promote => control(ControlRecord::Promote, stamp),
        }
    }
}
