//! Finds the failing messages of a group, and says what waits behind them.

use quorate::{Job, JobPage, JobQuery, JobState};
use quorate_protocol::internal::CRASH_REASON;

use crate::output::{Output, encoding};

/// How many partitions or keys are named.
const NAMED_MAX: usize = 5;

/// Selects the jobs that may have failed, in pages of the largest size.
pub(super) fn failing_query() -> JobQuery {
    let mut query = JobQuery::default();
    query.states = vec![JobState::Retrying, JobState::Running];
    query.limit = JobPage::LIMIT_MAX;
    query
}

pub(super) fn failed_attempts(job: &Job) -> u32 {
    job.failures.unwrap_or(0)
}

/// Reports the failing messages on the first page of [`failing_query`].
pub(super) fn report_failing(group: &str, order: &str, page: &JobPage, output: &Output) {
    let failing: Vec<_> = page
        .jobs
        .iter()
        .filter(|job| failed_attempts(job) > 0)
        .collect();
    let Some(most) = failing.iter().map(|job| failed_attempts(job)).max() else {
        return;
    };

    let blocking = failing
        .iter()
        .filter_map(|job| Some((held_back_by(job, order)?, job)));
    for (held_back, job) in blocking.take(NAMED_MAX) {
        let attempts = encoding::counted(failed_attempts(job), "failed attempt");
        let reason = job
            .reason
            .as_ref()
            .map(|reason| format!(": {}", encoding::visible(reason.as_bytes())));
        output.note(format_args!(
            "{held_back} waits behind {}, which has {attempts}{}",
            job.address,
            reason.unwrap_or_default()
        ));
    }

    let bound = if page.next.is_some() { "at least " } else { "" };
    output.note(format_args!(
        "Group {group} has {bound}{}. List them: quorate group jobs {group}",
        encoding::counted(failing.len(), "failing message")
    ));

    // In partition order, each record that crashes a member stops its other partitions too.
    let crashing = failing
        .iter()
        .filter(|job| order == "partition" && job.reason.as_deref() == Some(CRASH_REASON));
    let (which, attempts) = match crashing.map(|job| failed_attempts(job)).min() {
        Some(fewest) => ("have crashed a member", fewest),
        None => ("have failed most often", most),
    };
    output.note(format_args!(
        "Continue without those that {which}: quorate group park {group} --attempts {attempts}"
    ));
}

fn held_back_by(job: &Job, order: &str) -> Option<String> {
    match (order, &job.key) {
        ("partition", _) => Some(format!(
            "Partition {}/{}",
            job.address.topic, job.address.partition
        )),
        ("key", Some(key)) => Some(format!("Key {}", encoding::visible(key))),
        ("key", None) if job.contents_hidden => Some("A key".to_owned()),
        _ => None,
    }
}
