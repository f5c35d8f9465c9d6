//! Measures how long retries wait after they are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::PartitionId;

use crate::clock;

/// A backoff begins when the answer reaches the leader, so it ends a little later there.
const ANSWER_TIME: Duration = Duration::from_millis(100);
/// Half of the shortest time for which the jobs of a killed worker stay reserved.
const WATCHED_TIME: Duration = Duration::from_secs(5);

struct PendingRetry {
    due: Duration,
    /// When a worker first received a new job in its place.
    overtaken: Option<Duration>,
    /// Its worker was killed, which need not count as an attempt. It then keeps its place among the
    /// jobs that have not failed, so only a later one overtakes it.
    is_interrupted: bool,
}

/// Recognizes the jobs that killed workers had prefetched, which are interrupted too: their
/// successors get later jobs while those are still reserved.
struct Deploy {
    watched_until: Duration,
    /// The newest job of each partition until then.
    newest: BTreeMap<PartitionId, usize>,
}

impl Deploy {
    fn has_interrupted(&mut self, partition: PartitionId, job: usize) -> bool {
        let newest = self.newest.entry(partition).or_default();
        if clock::now() < self.watched_until {
            *newest = job.max(*newest);
            return false;
        }
        job < *newest
    }
}

/// The longest times that retries have waited.
#[derive(Default)]
pub(super) struct LongestDelays {
    /// Since they were due. `None` without any retry.
    pub(super) late: Option<Duration>,
    /// Since a handler was free for them.
    pub(super) overtaken: Duration,
    /// From their due time until a worker last received a new job in their place.
    pub(super) passed_over: Duration,
}

impl LongestDelays {
    fn add(&mut self, retry: &PendingRetry) {
        let now = clock::now();
        self.late = self.late.max(Some(now.saturating_sub(retry.due)));
        self.overtaken = self.overtaken.max(now - retry.overtaken.unwrap_or(now));
    }
}

#[derive(Default)]
pub(super) struct RetryDelays {
    pending: BTreeMap<usize, PendingRetry>,
    /// The jobs that workers have received, and not answered.
    held: BTreeSet<usize>,
    /// How many deploys have killed the worker of each job.
    kills: BTreeMap<usize, u32>,
    last_deploy: Option<Deploy>,
    longest: LongestDelays,
}

impl RetryDelays {
    /// A worker has received these jobs together.
    pub(super) fn note_received(&mut self, jobs: &[(PartitionId, usize)]) {
        let now = clock::now();
        self.held.extend(jobs.iter().map(|(_, job)| job));

        let has_retry = jobs.iter().any(|(_, job)| self.pending.contains_key(job));
        let mut last_new_job = None;
        for (partition, job) in jobs {
            match self.pending.remove(job) {
                Some(retry) => self.longest.add(&retry),
                None if self.was_prefetched_at_deploy(*partition, *job) => {}
                None => last_new_job = last_new_job.max(Some(*job)),
            }
        }
        let Some(new_job) = last_new_job else { return };

        for (job, retry) in &mut self.pending {
            let goes_first = !retry.is_interrupted || *job < new_job;
            // The suspect of two crashes comes alone, so it cannot join another retry's batch.
            let may_join = !has_retry || self.kills.get(job).is_none_or(|kills| *kills < 2);
            if goes_first && may_join && now >= retry.due + ANSWER_TIME {
                retry.overtaken.get_or_insert(now);
                self.longest.passed_over = self.longest.passed_over.max(now - retry.due);
            }
        }
    }

    fn was_prefetched_at_deploy(&mut self, partition: PartitionId, job: usize) -> bool {
        let deploy = self.last_deploy.as_mut();
        deploy.is_some_and(|deploy| deploy.has_interrupted(partition, job))
    }

    /// `wait` is the time until the next attempt, if there is one.
    pub(super) fn note_answer(&mut self, job: usize, wait: Option<Duration>) {
        self.held.remove(&job);
        if let Some(wait) = wait {
            self.expect(job, clock::now() + wait, false);
        }
    }

    /// All workers are killed. The jobs that they held or had prefetched are back at `due`.
    pub(super) fn note_deploy(&mut self, due: Duration) {
        self.last_deploy = Some(Deploy {
            watched_until: clock::now() + WATCHED_TIME,
            newest: BTreeMap::new(),
        });
        for retry in self.pending.values_mut() {
            retry.due = due.max(retry.due);
            retry.overtaken = None;
        }

        for job in std::mem::take(&mut self.held) {
            *self.kills.entry(job).or_default() += 1;
            self.expect(job, due, true);
        }
    }

    fn expect(&mut self, job: usize, due: Duration, is_interrupted: bool) {
        let retry = PendingRetry {
            due,
            overtaken: None,
            is_interrupted,
        };
        self.pending.insert(job, retry);
    }

    /// Returns the delays so far, with those of the retries that still wait, and measures anew.
    pub(super) fn take_longest(&mut self) -> LongestDelays {
        let mut longest = std::mem::take(&mut self.longest);
        self.pending.values().for_each(|retry| longest.add(retry));
        longest
    }
}
