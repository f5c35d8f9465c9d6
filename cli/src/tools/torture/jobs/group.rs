//! The group of one kind of worker, and the runs that its workers record for the checker.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_checker::{JobRun, RecordId};

use crate::tools::torture::call_log::ClientCalls;

/// Identifies a run in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunNumber(usize);

#[derive(Clone, Debug)]
pub(super) struct WorkerGroup {
    pub(super) name: String,
    pub(super) topic: String,
    pub(super) calls: ClientCalls,
    runs: Arc<Mutex<Vec<JobRun>>>,
}

impl WorkerGroup {
    pub(super) fn new(topic: &str, calls: ClientCalls) -> Self {
        Self {
            name: format!("{topic}-{}", calls.kind),
            topic: topic.to_owned(),
            calls,
            runs: Arc::default(),
        }
    }

    /// Records that the worker with this number starts a job now.
    pub(super) fn start(&self, worker: usize, job: RecordId) -> RunNumber {
        let worker = Arc::from(format!("worker {worker}"));
        let mut runs = self.runs();
        runs.push(JobRun::new(&worker, job, self.calls.now()));
        RunNumber(runs.len() - 1)
    }

    #[expect(clippy::indexing_slicing, reason = "no run is removed")]
    pub(super) fn update(&self, run: RunNumber, change: impl FnOnce(&mut JobRun)) {
        change(&mut self.runs()[run.0]);
    }

    /// All runs, in the order of their starts.
    pub(super) fn runs(&self) -> MutexGuard<'_, Vec<JobRun>> {
        self.runs.lock()
    }
}
