//! Checks the runs of a work queue's jobs, whichever way the workers get them: the rules of
//! [`GroupChecker`], that leases last for their time, and that planned work repeats no job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::check::KeptOffsets;
use crate::group::{GroupChecker, GroupPromises, MemberRecord, RecordId, RecordLease};

/// How long after a gateway has given up the jobs of a connection its worker may notice the end.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(5);

/// One time that a worker has started a job. All times are by one clock.
#[derive(Clone, Debug)]
pub struct JobRun {
    /// The job.
    pub job: RecordId,
    /// When the worker started it.
    pub started: Duration,
    /// The time up to which the brokers' answers say that only this worker has the job.
    pub held_until: Duration,
    /// Whether the worker has finished the job, and has tried to acknowledge it.
    pub finished: bool,
    /// When the worker learned that its acknowledgement is stored.
    pub confirmed: Option<Duration>,
    /// When the worker learned that its lease cannot be extended.
    pub lost: Option<Duration>,
    /// When its connection ended before the confirmation, if the job was bound to that.
    pub disconnected: Option<Duration>,
    worker: Arc<str>,
}

impl JobRun {
    /// A run about whose lease nothing is known yet.
    #[must_use]
    pub fn new(worker: &Arc<str>, job: RecordId, started: Duration) -> Self {
        Self {
            job,
            started,
            held_until: started,
            finished: false,
            confirmed: None,
            lost: None,
            disconnected: None,
            worker: Arc::clone(worker),
        }
    }

    /// Whether the end of its connection may have freed the job by this time.
    fn may_be_released(&self, time: Duration) -> bool {
        let has_ended = |end| end <= time + NOTICE_TIME_MAX;
        self.confirmed.is_none() && self.disconnected.is_some_and(has_ended)
    }
}

impl RecordLease for &JobRun {
    fn is_valid(&self, time: Duration) -> bool {
        time < self.held_until
    }

    fn has_ended(&self) -> bool {
        false
    }
}

/// The result of [`check_jobs`].
#[derive(Debug, Default)]
pub struct JobVerdict {
    /// The jobs that a worker has finished.
    pub finished: u64,
    /// The starts after the first one of each job, whether they are allowed or not.
    pub repeated: u64,
    /// Each begins with the label of its guarantee.
    pub violations: Vec<String>,
}

/// Checks all runs of one group, once it has no lag. `kept` has its jobs. If brokers were disturbed
/// by `planned` work only, a job may start again only after a connection that it was bound to.
#[must_use]
pub fn check_jobs(runs: &[JobRun], kept: &KeptOffsets, planned: bool) -> JobVerdict {
    let mut by_job = BTreeMap::<_, Vec<_>>::new();
    for run in runs {
        by_job.entry(run.job).or_default().push(run);
    }

    let mut checker = GroupChecker::new(GroupPromises::default());
    let mut verdict = JobVerdict::default();
    for runs in by_job.values_mut() {
        runs.sort_by_key(|run| run.started);
        verdict.finished += u64::from(runs.iter().any(|run| run.finished));
        verdict.repeated += runs.len() as u64 - 1;

        let lost = runs.iter().filter_map(|run| lost_early(run));
        verdict.violations.extend(lost);
        let replayed = replay(&mut checker, runs, planned);
        verdict.violations.extend(replayed);
    }

    for (partition, (start, end)) in kept {
        let missing = checker.check_end(*partition, *start..*end, 0, |_| false);
        verdict.violations.extend(missing);
    }
    verdict
}

fn lost_early(run: &JobRun) -> Option<String> {
    let lost = run.lost.filter(|lost| *lost < run.held_until)?;
    let (partition, offset) = run.job;
    Some(format!(
        "G11 {} lost {partition}@{offset} at {lost:.1?}, with a lease until {:.1?}",
        run.worker, run.held_until
    ))
}

/// Passes the runs of one job to the checker, in the order of their starts.
fn replay<'a>(
    checker: &mut GroupChecker<&'a JobRun>,
    runs: &[&'a JobRun],
    planned: bool,
) -> Vec<String> {
    let mut violations = Vec::new();
    let mut stored_acks = Vec::new();
    let mut previous = None;
    for run in runs {
        let time = run.started;
        for (_, acked) in stored_acks.extract_if(.., |(stored, _)| *stored < time) {
            violations.extend(checker.confirm(acked));
        }

        let record = MemberRecord::new(&run.worker, run.job);
        // The last jobs of a connection can arrive after their next delivery.
        if !run.may_be_released(time) || run.held_until > time {
            let repeat = previous.replace(*run).filter(|_| planned);
            let violation = checker.deliver(record, time, run);
            let violation = violation.or_else(|| started_twice(repeat?, run));
            violations.extend(violation.map(|text| format!("{text}, at {time:.1?}")));
        }

        if run.finished {
            let acked = checker.acknowledge(record, false);
            stored_acks.extend(run.confirmed.map(|stored| (stored, acked)));
        }
    }
    violations
}

fn started_twice(first: &JobRun, second: &JobRun) -> Option<String> {
    let (partition, offset) = first.job;
    (!first.may_be_released(second.started)).then(|| {
        format!(
            "G4 {partition}@{offset}, which {} started at {:.1?}, is started again by {}",
            first.worker, first.started, second.worker
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    fn started(second: u64) -> JobRun {
        JobRun::new(&Arc::from("a"), (0, 0), at(second))
    }

    fn confirmed(second: u64) -> JobRun {
        JobRun {
            finished: true,
            confirmed: Some(at(second + 1)),
            ..started(second)
        }
    }

    /// The labels of the violations with faults, and with planned work.
    fn labels(runs: &[JobRun]) -> [String; 2] {
        [false, true].map(|planned| {
            let verdict = check_jobs(runs, &KeptOffsets::from([(0, (0, 1))]), planned);
            let texts = verdict.violations.iter();
            texts.map(|text| text.split(' ').next().unwrap()).collect()
        })
    }

    #[test]
    fn job_that_no_worker_finished_is_a_violation() {
        assert_eq!(labels(&[confirmed(0)]), ["", ""]);
        assert_eq!(labels(&[]), ["G1", "G1"]);
        assert_eq!(labels(&[started(0)]), ["G6", "G6"]);
    }

    #[test]
    fn second_start_needs_a_fault_and_the_end_of_the_lease() {
        let leased = || JobRun {
            held_until: at(10),
            ..started(0)
        };

        assert_eq!(labels(&[leased(), confirmed(9)]), ["G2", "G2"]);
        assert_eq!(labels(&[confirmed(10), leased()]), ["", "G4"]);
        assert_eq!(labels(&[confirmed(0), confirmed(20)]), ["G3", "G3"]);
    }

    #[test]
    fn job_of_a_connection_starts_again_only_at_its_end() {
        let until_20 = |run| JobRun {
            disconnected: Some(at(20)),
            ..run
        };

        assert_eq!(labels(&[until_20(started(0)), confirmed(19)]), ["", ""]);
        assert_eq!(labels(&[confirmed(17), until_20(started(19))]), ["", ""]);
        assert_eq!(labels(&[until_20(started(0)), confirmed(9)]), ["", "G4"]);
        let answered = until_20(confirmed(19));
        assert_eq!(labels(&[answered, confirmed(21)]), ["G3", "G3"]);
    }

    #[test]
    fn lease_that_is_lost_within_its_time_is_a_violation() {
        for (second, expected) in [(9, "G11"), (10, "")] {
            let lost = JobRun {
                held_until: at(10),
                lost: Some(at(second)),
                ..started(0)
            };

            assert_eq!(labels(&[lost, confirmed(20)])[0], expected);
        }
    }
}
