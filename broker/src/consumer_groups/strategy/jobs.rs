//! What a strategy reports about single unsettled records, and what an operator can do with one.

use std::ops::Range;
use std::time::Duration;

use quorate_protocol::{JobHolder, JobState, MemberId, Offset};

use crate::consumer_groups::strategy::events::PartitionKey;
use crate::partition::cursors::{CursorChange, GroupCursor};

/// How many jobs of a partition are looked up at once. A list keeps as many of each partition.
pub(crate) const JOBS_AT_ONCE: usize = 32;

/// What the log of a partition has at the moment.
#[derive(Debug)]
pub(crate) struct StoredPosition<'a> {
    pub(crate) partition: PartitionKey,
    pub(crate) cursor: &'a GroupCursor,
    /// From the log start to the high watermark.
    pub(crate) records: Range<Offset>,
}

impl StoredPosition<'_> {
    /// The change with which an operator parks a record. It keeps the reason of the last failure.
    pub(crate) fn parking(&self, offset: Offset, attempts: u32) -> CursorChange {
        let last = self.cursor.park_reason(offset);
        let reason = last.map_or("an operator has parked it", |last| &last.reason);
        CursorChange::Park {
            offset,
            attempts,
            reason: reason.to_owned(),
        }
    }
}

/// Selects jobs of one partition.
#[derive(Debug, Clone)]
pub(crate) struct JobFilter {
    pub(crate) from: Offset,
    pub(crate) states: Vec<JobState>,
}

impl JobFilter {
    pub(crate) fn wants(&self, state: JobState) -> bool {
        self.states.contains(&state)
    }
}

/// What is known about an unfinished record without reading it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownJob {
    pub(crate) offset: Offset,
    pub(crate) state: JobState,
    /// The attempts that have begun, unless it is parked.
    pub(crate) attempts: u32,
    /// The Unix time at which its backoff or its receipt lease ends.
    pub(crate) due: Option<Duration>,
    pub(crate) holder: Option<JobHolder>,
    /// The Unix time since which this leader knows that its attempt runs.
    pub(crate) started: Option<Duration>,
}

impl KnownJob {
    pub(crate) const fn new(offset: Offset, state: JobState) -> Self {
        Self {
            offset,
            state,
            attempts: 0,
            due: None,
            holder: None,
            started: None,
        }
    }

    pub(crate) fn with_holder(mut self, id: MemberId, by_receipt: bool) -> Self {
        self.holder = Some(JobHolder {
            id,
            by_receipt,
            process: None,
        });
        self
    }
}

/// The first jobs of a partition that pass a filter.
#[derive(Debug, Default)]
pub(crate) struct FirstJobs {
    /// In offset order, and at most [`JOBS_AT_ONCE`].
    pub(crate) jobs: Vec<KnownJob>,
    /// Whether the leader may still find others.
    pub(crate) is_loading: bool,
    /// Whether delayed records behind a backlog stay unknown until that is shorter.
    pub(crate) has_unread: bool,
}

impl FirstJobs {
    /// The result for a partition that is not loaded.
    pub(crate) const LOADING: Self = Self {
        jobs: Vec::new(),
        is_loading: true,
        has_unread: false,
    };

    /// Merges jobs that are in offset order.
    pub(crate) fn add(&mut self, jobs: impl Iterator<Item = KnownJob>) {
        self.jobs.extend(jobs.take(JOBS_AT_ONCE));
        self.jobs.sort_by_key(|job| job.offset);
        self.jobs.dedup_by_key(|job| job.offset);
        self.jobs.truncate(JOBS_AT_ONCE);
    }
}

/// What an operator does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobAction {
    Retry,
    Finish,
    Park,
}

/// An action on one record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobChange {
    pub(crate) offset: Offset,
    pub(crate) action: JobAction,
}

/// Why a record was not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobRefusal {
    /// Its state is not certain at the moment.
    Undecided,
    Done,
    /// It is to be parked, but its running attempt may still succeed.
    Running,
}
