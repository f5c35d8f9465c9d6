//! The kinds of jobs, their handler, and what it has observed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Offset, Record};
use tokio::time::sleep;

use crate::{clock, trace};

/// After this time, a job of the kind [`JobKind::TimesOut`] fails.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    Good,
    FailsOnce,
    FailsAtOnce,
    TimesOut,
    KillsItsWorker,
}

impl JobKind {
    pub(super) const fn can_succeed(self) -> bool {
        matches!(self, Self::Good | Self::FailsOnce)
    }
}

pub(super) struct JobHistory {
    pub(super) kind: JobKind,
    /// The number and the start of each attempt outside the outage.
    pub(super) attempts: Vec<(u32, Duration)>,
    pub(super) is_done: bool,
}

#[derive(Default)]
pub(super) struct Observations {
    /// The value of a record is its index here.
    pub(super) jobs: Vec<JobHistory>,
    /// The time that handlers have spent on retries that failed.
    pub(super) wasted: Duration,
    pub(super) is_outage: bool,
    /// The workers whose processes have to be killed.
    pub(super) crashed: BTreeSet<usize>,
    /// The last job that was done of each key.
    last_of_key: BTreeMap<Vec<u8>, Offset>,
    pub(super) overtaken: usize,
}

pub(super) struct JobHandler {
    /// How long a good job takes.
    pub(super) work_time: Duration,
    pub(super) seen: Mutex<Observations>,
}

impl JobHandler {
    pub(super) async fn handle(
        &self,
        worker: usize,
        record: &Record,
        attempt: u32,
    ) -> Result<(), &'static str> {
        let number = record.text().unwrap().parse().unwrap();

        match self.begin(number, attempt)? {
            (JobKind::FailsOnce, true) => Err("the row is locked"),
            (JobKind::Good | JobKind::FailsOnce, _) => {
                sleep(self.work_time).await;
                self.finish(number, record);
                Ok(())
            }
            (JobKind::FailsAtOnce, _) => Err("no such customer"),
            (JobKind::TimesOut, _) => {
                sleep(TIMEOUT).await;
                if attempt > 1 {
                    self.seen.lock().wasted += TIMEOUT;
                }
                Err("no answer")
            }
            (JobKind::KillsItsWorker, _) => {
                self.seen.lock().crashed.insert(worker);
                std::future::pending().await
            }
        }
    }

    /// Returns the kind of the job, and whether it begins for the first time.
    fn begin(&self, number: usize, attempt: u32) -> Result<(JobKind, bool), &'static str> {
        let mut seen = self.seen.lock();
        if seen.is_outage {
            return Err("the database is down");
        }

        let job = &mut seen.jobs[number];
        trace::log(
            "handler",
            &format!("{:?} {number}, attempt {attempt}", job.kind),
        );
        job.attempts.push((attempt, clock::now()));
        Ok((job.kind, job.attempts.len() == 1))
    }

    fn finish(&self, number: usize, record: &Record) {
        let mut seen = self.seen.lock();
        // A crash repeats the jobs whose acks were not stored.
        if std::mem::replace(&mut seen.jobs[number].is_done, true) {
            return;
        }

        let key = record.key.as_deref().unwrap().to_vec();
        if seen.last_of_key.insert(key, record.offset) > Some(record.offset) {
            seen.overtaken += 1;
        }
    }
}
