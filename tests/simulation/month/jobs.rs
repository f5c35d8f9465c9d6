//! The kinds of jobs, their handler, and what it has observed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Offset, Record};
use tokio::time::sleep;

use crate::month::SECOND;
use crate::month::manual::backoff;
use crate::month::retry_delays::RetryDelays;
use crate::{clock, trace};

/// After this time, a job of the kind [`JobKind::TimesOut`] fails.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// A job of the kind [`JobKind::RateLimited`] asks for this delay so many times. It equals the
/// backoff of a third failure.
const RATE_LIMIT_DELAY: Duration = Duration::from_secs(4);
const RATE_LIMIT_WAITS: usize = 7;
/// A job of the kind [`JobKind::KeepsWaiting`] asks for this delay after each `TIMEOUT`.
const OWN_BACKOFF: Duration = Duration::from_secs(25);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    Good,
    FailsOnce,
    FailsAtOnce,
    TimesOut,
    KeepsWaiting,
    KillsItsWorker,
    /// This part of the attempts fails, after the whole work, which takes `work_ms` on average.
    MayFail {
        work_ms: u64,
        percent: u64,
    },
    /// It fails once after its waits.
    RateLimited,
    TenMinutes,
}

/// The answer for an attempt that has not finished its job.
#[derive(Clone, Copy)]
pub(super) struct Nack {
    pub(super) reason: &'static str,
    pub(super) delay: Option<Duration>,
}

impl From<&'static str> for Nack {
    fn from(reason: &'static str) -> Self {
        let delay = None;
        Self { reason, delay }
    }
}

impl JobKind {
    pub(super) const fn can_succeed(self) -> bool {
        !matches!(
            self,
            Self::FailsAtOnce | Self::TimesOut | Self::KeepsWaiting | Self::KillsItsWorker
        )
    }
}

pub(super) struct JobHistory {
    pub(super) kind: JobKind,
    /// The number and the start of each attempt outside the outage.
    pub(super) attempts: Vec<(u32, Duration)>,
    /// The attempts that have failed, which does not include those that asked for a delay.
    pub(super) failures: u32,
    pub(super) is_done: bool,
}

#[derive(Default)]
pub(super) struct Observations {
    /// The value of a record is its index here.
    pub(super) jobs: Vec<JobHistory>,
    /// The time that handlers have spent on the repeated attempts of failing jobs.
    pub(super) wasted: Duration,
    pub(super) is_outage: bool,
    /// Every job succeeds at once.
    pub(super) is_repaired: bool,
    /// The workers whose processes have to be killed.
    pub(super) crashed: BTreeSet<usize>,
    /// The last job that was done of each key.
    last_of_key: BTreeMap<Vec<u8>, Offset>,
    pub(super) overtaken: usize,
    pub(super) retries: RetryDelays,
    /// The most jobs that have waited for a WebSocket's worker.
    pub(super) most_ahead: usize,
}

pub(super) struct JobHandler {
    /// How long a good job takes.
    pub(super) work_time: Duration,
    pub(super) seen: Mutex<Observations>,
}

fn number_of(record: &Record) -> usize {
    record.text().unwrap().parse().unwrap()
}

impl JobHandler {
    /// A worker has received these jobs together, and handles them next.
    pub(super) fn receive<'a>(&self, records: impl IntoIterator<Item = &'a Record>) {
        let jobs = records.into_iter();
        let jobs: Vec<_> = jobs.map(|job| (job.partition, number_of(job))).collect();
        self.seen.lock().retries.note_received(&jobs);
    }

    /// So many jobs wait for a WebSocket's worker.
    pub(super) fn note_ahead(&self, jobs: usize) {
        let mut seen = self.seen.lock();
        seen.most_ahead = seen.most_ahead.max(jobs);
    }

    pub(super) async fn handle(
        &self,
        worker: usize,
        record: &Record,
        attempt: u32,
    ) -> Result<(), Nack> {
        let number = number_of(record);
        let result = self.work(worker, number, attempt).await;
        if result.is_ok() {
            self.finish(number, record);
        }

        let mut seen = self.seen.lock();
        let failures = &mut seen.jobs[number].failures;
        let wait = result.err().map(|nack| {
            *failures += u32::from(nack.delay.is_none());
            nack.delay.unwrap_or_else(|| backoff(*failures))
        });
        seen.retries.note_answer(number, wait);
        result
    }

    async fn work(&self, worker: usize, number: usize, attempt: u32) -> Result<(), Nack> {
        match self.begin(number, attempt)? {
            _ if self.seen.lock().is_repaired => {}
            (JobKind::FailsOnce, 1) => return Err("the row is locked".into()),
            (JobKind::Good | JobKind::FailsOnce, _) => sleep(self.work_time).await,
            (JobKind::FailsAtOnce, _) => return Err("no such customer".into()),
            (JobKind::TimesOut, _) => {
                sleep(TIMEOUT).await;
                if attempt > 1 {
                    self.seen.lock().wasted += TIMEOUT;
                }
                return Err("no answer".into());
            }
            (JobKind::KeepsWaiting, _) => {
                sleep(TIMEOUT).await;
                return Err(Nack {
                    reason: "not ready",
                    delay: Some(OWN_BACKOFF),
                });
            }
            (JobKind::KillsItsWorker, _) => {
                self.seen.lock().crashed.insert(worker);
                std::future::pending().await
            }
            (JobKind::MayFail { work_ms, percent }, starts) => {
                let dice = BuildHasherDefault::<DefaultHasher>::new().hash_one((number, starts));
                let percent_of_work = 50 + dice / 100 % 100;
                sleep(Duration::from_millis(work_ms * percent_of_work / 100)).await;
                if dice % 100 < percent {
                    return Err("the connection was reset".into());
                }
            }
            (JobKind::RateLimited, starts) => {
                sleep(3 * SECOND).await;
                let delay = (starts <= RATE_LIMIT_WAITS).then_some(RATE_LIMIT_DELAY);
                if starts <= RATE_LIMIT_WAITS + 1 {
                    let reason = "too many requests";
                    return Err(Nack { reason, delay });
                }
            }
            (JobKind::TenMinutes, _) => sleep(600 * SECOND).await,
        }
        Ok(())
    }

    /// Returns the kind of the job, and how often it has begun.
    fn begin(&self, number: usize, attempt: u32) -> Result<(JobKind, usize), &'static str> {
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
        Ok((job.kind, job.attempts.len()))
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
