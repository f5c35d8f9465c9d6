//! `quorate group retry` and `group done`: change one unfinished message of a consumer group.

use quorate::admin::{JobState, RecordAddress};
use quorate_json::JobChangeView;

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group retry`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// The message, as `quorate group jobs` lists it, such as jobs/0@17
    #[arg(value_name = "TOPIC/PARTITION@OFFSET")]
    record: RecordAddress,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Arguments of `group done`.
#[derive(Debug, clap::Args)]
pub(crate) struct DoneArguments {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    job: Arguments,
}

pub(super) fn retry(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let Arguments { name, record, .. } = arguments;
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(settings.with_client(async |client| {
        let was = client.admin().retry_job(name, record).await?;
        let change = JobChangeView::retried(name, record, was);
        print(
            &change,
            "is queued; in an ordered group it waits for earlier messages",
            &invocation.output,
        )
    }))
}

pub(super) fn finish(arguments: &DoneArguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let Arguments { name, record, .. } = &arguments.job;
    let settings = invocation.settings(&arguments.job.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        let deletions = admin.effects_of_finish(name, record).await;
        output.warn_of_deletions(&deletions);
        if !arguments.yes {
            let question = format!("mark {record} as done? Group {name} makes no further attempt");
            output.confirm_change(&question, !deletions.is_empty())?;
        }

        let was = admin.finish_job(name, record).await?;
        let change = JobChangeView::finished(name, record, was);
        print(&change, "is marked as done", output)
    }))
}

fn print(change: &JobChangeView, result: &str, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(change)?;
    } else {
        output.line(format_args!(
            "{} of group {} was {}, and {result}",
            change.record, change.name, change.was
        ))?;
        output.flush()?;
    }
    if change.was == JobState::Running.as_str() {
        output.note("Its handler is not interrupted. If that hangs, restart its program");
    }
    Ok(Exit::Done)
}
