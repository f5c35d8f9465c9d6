//! Finds the messages of a group that keep coming back, and says what waits behind them.

use std::cmp::Reverse;

use quorate::admin::{Job, JobPage, JobQuery, JobState};
use quorate_protocol::internal::CRASH_REASON;

use crate::output::{Output, encoding};

/// How many messages are named.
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

/// The attempts that have ended without finishing a job, with those that have asked for a delay.
fn ended_attempts(job: &Job) -> u32 {
    let running = u32::from(job.state == JobState::Running);
    job.attempts.unwrap_or(0).saturating_sub(running)
}

/// Such as `2 failed attempts and 5 requested delays: REASON`.
fn history(job: &Job) -> String {
    let failures = failed_attempts(job);
    let delays = ended_attempts(job).saturating_sub(failures);
    let counts = [(failures, "failed attempt"), (delays, "requested delay")];
    let counts: Vec<_> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| encoding::counted(count, what))
        .collect();

    let counts = counts.join(" and ");
    match job.reason.as_deref().filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{counts}: {}", encoding::visible(reason.as_bytes())),
        None => counts,
    }
}

/// Reports the messages on the first page of [`failing_query`] that keep coming back.
pub(super) fn report_failing(group: &str, order: &str, page: &JobPage, output: &Output) {
    let mut returning: Vec<_> = page
        .jobs
        .iter()
        .filter(|job| failed_attempts(job) > 0 || ended_attempts(job) > 1)
        .collect();
    returning.sort_by_key(|job| Reverse(ended_attempts(job)));

    for job in returning.iter().take(NAMED_MAX) {
        let (address, history) = (&job.address, history(job));
        match held_back_by(job, order) {
            Some(held_back) => output.note(format_args!(
                "{held_back} waits behind {address}, which has {history}"
            )),
            None => output.note(format_args!("Message {address} has {history}")),
        }
    }

    let (failing, waiting): (Vec<_>, Vec<_>) = returning
        .into_iter()
        .partition(|job| failed_attempts(job) > 0);
    let bound = if page.next.is_some() { "at least " } else { "" };
    if !waiting.is_empty() {
        output.note(format_args!(
            "Group {group} has {bound}{} with repeated delays. List them: quorate group jobs {group}",
            encoding::counted(waiting.len(), "message")
        ));
    }
    let Some(most) = failing.iter().map(|job| failed_attempts(job)).max() else {
        return;
    };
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
