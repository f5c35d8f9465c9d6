//! The jobs that one worker behind a gateway runs: which answers are due, and what the replies say
//! about their leases.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::tools::torture::http::error::{AttemptError, fields};
use crate::tools::torture::http::subscribers::value_of;
use crate::tools::torture::jobs::group::{RunNumber, WorkerGroup};
use crate::tools::torture::jobs::job::TestJob;

/// The lease time. It outlasts one attempt that gets no answer.
pub(super) const HOLD_MS: u64 = 15_000;
/// How long after its request a worker relies on a lease. Brokers use another clock.
const RELIED_ON: Duration = Duration::from_millis(HOLD_MS - 1_000);
const EXTEND_INTERVAL: Duration = Duration::from_secs(2);

/// What keeps a job from other workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobHold {
    /// A stored lease, which has not begun before this time.
    Lease { since: Duration },
    /// A lease that the gateway extends, and that the next WebSocket can resume.
    Resumable,
    /// Such a lease after the end of the WebSocket that has delivered it.
    Resumed,
    /// The connection that has delivered it.
    Connection,
}

#[derive(Deserialize)]
struct JobFields {
    partition: u32,
    offset: u64,
    receipt: String,
}

#[derive(Debug)]
struct RunningJob {
    job: TestJob,
    receipt: String,
    hold: JobHold,
    started: Duration,
    extended: Duration,
    /// Since when an answer waits for its reply.
    waits_since: Option<Duration>,
}

/// The content of one `settle`.
#[derive(Debug)]
pub(super) struct DueAnswers {
    /// No attempt is sent before this time.
    time: Duration,
    ack: BTreeMap<RunNumber, String>,
    extend: BTreeMap<RunNumber, String>,
}

impl DueAnswers {
    pub(super) fn receipts(&self) -> Vec<String> {
        self.ack
            .values()
            .chain(self.extend.values())
            .cloned()
            .collect()
    }

    pub(super) fn request(&self) -> Map<String, Value> {
        let lists = [("ack", &self.ack), ("extend", &self.extend)].into_iter();
        lists
            .map(|(name, receipts)| (name.to_owned(), receipts.values().cloned().collect()))
            .collect()
    }
}

#[derive(Debug)]
pub(super) struct RunningJobs {
    pub(super) group: WorkerGroup,
    worker: usize,
    jobs: BTreeMap<RunNumber, RunningJob>,
    /// The runs that were bound to the present connection, also those that have ended.
    of_connection: Vec<RunNumber>,
}

impl RunningJobs {
    pub(super) const fn new(group: WorkerGroup, worker: usize) -> Self {
        Self {
            group,
            worker,
            jobs: BTreeMap::new(),
            of_connection: Vec::new(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn receipts(&self) -> Vec<&str> {
        self.jobs
            .values()
            .map(|running| &*running.receipt)
            .collect()
    }

    /// Starts a job that a gateway has delivered.
    pub(super) fn start(&mut self, record: &Value, hold: JobHold) -> Result<(), AttemptError> {
        let JobFields {
            partition,
            offset,
            receipt,
        } = fields(record)?;
        let job = serde_json::from_slice(&value_of(record)?).map_err(AttemptError::unexpected)?;

        let run = self.group.start(self.worker, (partition, offset));
        match hold {
            JobHold::Lease { since } => self.hold_until(run, since + RELIED_ON),
            JobHold::Resumable | JobHold::Resumed => {}
            JobHold::Connection => self.of_connection.push(run),
        }

        let now = self.group.calls.now();
        let running = RunningJob {
            job,
            receipt,
            hold,
            started: now,
            extended: now,
            waits_since: None,
        };
        self.jobs.insert(run, running);
        Ok(())
    }

    /// Collects the answers that are due. They stay due until they have a reply.
    pub(super) fn collect_answers(&mut self) -> Option<DueAnswers> {
        let time = self.group.calls.now();
        let mut ack = BTreeMap::new();
        let mut extend = BTreeMap::new();
        for (run, running) in &mut self.jobs {
            let is_kept_alive = matches!(running.hold, JobHold::Resumable | JobHold::Resumed);
            if running.job.is_over(time - running.started) {
                self.group.update(*run, |run| run.finished = true);
                ack.insert(*run, running.receipt.clone());
            } else if !is_kept_alive && time >= running.extended + EXTEND_INTERVAL {
                extend.insert(*run, running.receipt.clone());
            } else {
                continue;
            }

            let since = running.waits_since.get_or_insert(time);
            self.group.calls.note_wait(*since, time);

            // Each resumed job needs a `settle` of its own. Resumed jobs are the oldest ones.
            if running.hold == JobHold::Resumed {
                break;
            }
        }

        (ack.len() + extend.len() > 0).then_some(DueAnswers { time, ack, extend })
    }

    /// `lost` has the receipts whose answers have had no effect.
    pub(super) fn apply_reply(&mut self, answers: &DueAnswers, lost: &[String]) {
        let now = self.group.calls.now();
        for since in self
            .jobs
            .values_mut()
            .filter_map(|job| job.waits_since.take())
        {
            self.group.calls.note_wait(since, now);
        }

        for (run, receipt) in &answers.ack {
            let hold = self.jobs.remove(run).map(|running| running.hold);
            // An earlier attempt may have stored the ack. If none has, the job starts again.
            if lost.contains(receipt) {
                continue;
            }

            self.group.update(*run, |run| run.confirmed = Some(now));
            // After a resume, the reply says only that the job is done.
            if hold != Some(JobHold::Resumed) {
                self.hold_until(*run, answers.time);
            }
        }

        for (run, receipt) in &answers.extend {
            if lost.contains(receipt) {
                self.jobs.remove(run);
                self.group.update(*run, |run| run.lost = Some(now));
            } else if let Some(running) = self.jobs.get_mut(run) {
                running.extended = answers.time;
                let until = match running.hold {
                    JobHold::Lease { .. } => answers.time + RELIED_ON,
                    _ => answers.time,
                };
                self.hold_until(*run, until);
            }
        }
    }

    /// Gives up the jobs that were bound to the connection, which has ended.
    pub(super) fn end_connection(&mut self) {
        let now = self.group.calls.now();
        for run in self.of_connection.drain(..) {
            self.jobs.remove(&run);
            self.group.update(run, |run| run.disconnected = Some(now));
        }

        for running in self.jobs.values_mut() {
            if running.hold == JobHold::Resumable {
                running.hold = JobHold::Resumed;
            }
        }
    }

    fn hold_until(&self, run: RunNumber, time: Duration) {
        self.group
            .update(run, |run| run.held_until = time.max(run.held_until));
    }
}
