//! `quorate group park NAME --attempts N`: parks all messages that have failed so often.

use std::collections::BTreeMap;

use quorate::admin::{Admin, Job, JobState, RecordAddress};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::group::failing::{failed_attempts, failing_query};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// The preview counts this many different reasons, and all others together.
const REASONS_MAX: usize = 20;

/// Arguments of `group park`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Park the messages with at least this many failed attempts
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Count the messages by their reasons, change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Debug, Serialize)]
struct ParkView<'a> {
    name: &'a str,
    dry_run: bool,
    /// The messages that have failed so often, without the running ones.
    records: usize,
    /// Fewer if some were done or have begun to run meanwhile.
    parked: u64,
    /// The running jobs of a work queue that have failed as often. They may still succeed.
    running: usize,
    reasons: &'a BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
struct FailingJobs {
    records: Vec<RecordAddress>,
    running: usize,
    reasons: BTreeMap<String, u64>,
}

impl FailingJobs {
    fn add(&mut self, job: Job) {
        self.records.push(job.address);
        self.count_reason(job.reason);
    }

    fn count_reason(&mut self, reason: Option<String>) {
        let has_room =
            |reason: &String| self.reasons.len() < REASONS_MAX || self.reasons.contains_key(reason);
        let reason = reason
            .filter(has_room)
            .unwrap_or_else(|| "(other or unknown)".to_owned());
        *self.reasons.entry(reason).or_default() += 1;
    }
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(
        settings
            .with_client(async |client| park(arguments, &client.admin(), &invocation.output).await),
    )
}

async fn park(arguments: &Arguments, admin: &Admin, output: &Output) -> Result<Exit, Failure> {
    let name = arguments.name.as_str();
    let found = find(arguments, admin).await?;
    if !output.is_json() {
        preview(arguments, &found, output)?;
    }

    let mut parked = 0;
    if !arguments.dry_run && !found.records.is_empty() {
        let counted = encoding::counted(found.records.len(), "message");
        let question = format!(
            "park {counted}? Later messages of their keys and partitions then overtake them"
        );
        if !arguments.yes && !output.confirm(&question)? {
            return Err(Failure::silent(Exit::Failed));
        }
        parked = admin.park_jobs(name, &found.records).await?;
    }

    if output.is_json() {
        output.object(&ParkView {
            name,
            dry_run: arguments.dry_run,
            records: found.records.len(),
            parked,
            running: found.running,
            reasons: &found.reasons,
        })?;
    } else if arguments.dry_run {
        output.note("nothing was changed (--dry-run)");
    } else if !found.records.is_empty() {
        output.line(format_args!(
            "{} parked",
            encoding::counted(parked, "message")
        ))?;
        output.flush()?;
        let skipped = found.records.len() as u64 - parked;
        if skipped > 0 {
            output.note(format_args!(
                "{skipped} not parked: done or running by now. If they fail again, repeat this command"
            ));
        }
        output.note(format_args!(
            "Deliver them again: quorate group redrive {name}"
        ));
    }
    Ok(Exit::Done)
}

async fn find(arguments: &Arguments, admin: &Admin) -> quorate::Result<FailingJobs> {
    // In partition order, nearly all failing records are listed as running. Their owner finishes
    // the attempt before it continues, and an ack still counts.
    let settings = admin.group_settings(&arguments.name).await?;
    let is_queue = settings
        .get("order")
        .is_some_and(|order| order != "partition");

    let mut query = failing_query();
    query.topic.clone_from(&arguments.topic);
    let mut found = FailingJobs::default();

    loop {
        let page = admin.jobs(&arguments.name, &query).await?;
        if let Some(missing) = page.missing {
            return Err(missing);
        }

        let jobs = page.found.jobs.into_iter();
        for job in jobs.filter(|job| failed_attempts(job) >= arguments.attempts) {
            if is_queue && job.state == JobState::Running {
                found.running += 1;
            } else {
                found.add(job);
            }
        }

        query.after = page.found.next;
        if query.after.is_none() {
            return Ok(found);
        }
    }
}

fn preview(arguments: &Arguments, found: &FailingJobs, output: &Output) -> Result<(), Failure> {
    output.line(format_args!(
        "group {} has {} with at least {}",
        arguments.name,
        encoding::counted(found.records.len() + found.running, "message"),
        encoding::counted(arguments.attempts, "failed attempt"),
    ))?;

    if !found.reasons.is_empty() {
        let rows = found
            .reasons
            .iter()
            .map(|(reason, count)| vec![count.to_string(), encoding::visible(reason.as_bytes())]);
        output.table(&["MESSAGES", "LAST REASON"], rows.collect())?;
    }
    if found.running > 0 {
        output.line(format_args!(
            "left alone because they are running: {} of them; repeat this command if they fail again",
            found.running
        ))?;
    }
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_beyond_the_limit_are_counted_together() {
        let mut found = FailingJobs::default();

        for number in (0..REASONS_MAX + 2).chain([0]) {
            found.count_reason(Some(number.to_string()));
        }

        assert_eq!(found.reasons.len(), REASONS_MAX + 1);
        assert_eq!(
            [found.reasons["0"], found.reasons["(other or unknown)"]],
            [2, 2]
        );
    }
}
