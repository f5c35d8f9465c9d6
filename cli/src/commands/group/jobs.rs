//! `quorate group jobs NAME`: lists a page of the unfinished messages of a consumer group.

use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use quorate::admin::{Job, JobCursor, JobHolder, JobPage, JobQuery, JobState, Partial};
use quorate_json::JobsView;

use crate::client::settings::ConnectionOptions;
use crate::commands::group::incomplete::report;
use crate::commands::group::status;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Arguments of `group jobs`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Only the messages in these states, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = listed_state())]
    state: Vec<JobState>,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Continue after an earlier page, which has printed this value
    #[arg(long, value_name = "CURSOR")]
    after: Option<JobCursor>,
    /// The most messages on the page, up to 500
    #[arg(long, value_name = "N", default_value_t = JobQuery::default().limit)]
    #[arg(value_parser = RangedU64ValueParser::<usize>::from(1..=JobPage::LIMIT_MAX as u64))]
    limit: usize,
    #[command(flatten)]
    connection: ConnectionOptions,
}

fn listed_state() -> impl TypedValueParser<Value = JobState> {
    PossibleValuesParser::new(JobState::LISTED.map(JobState::as_str))
        .try_map(|name| name.parse::<JobState>())
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;

    let mut query = JobQuery::default();
    query.topic.clone_from(&arguments.topic);
    query.states.clone_from(&arguments.state);
    query.after.clone_from(&arguments.after);
    query.limit = arguments.limit;

    runtime::run(settings.with_client(async |client| {
        let page = client.admin().jobs(&arguments.name, &query).await?;
        let view = JobsView::new(&arguments.name, &page);
        if output.is_json() {
            output.object(&view)?;
        } else {
            print(arguments, &page, output)?;
            let status = status::lines(view.paused.as_ref(), view.dead_letters.as_ref());
            for line in status.chain(view.note.map(str::to_owned)) {
                output.note(format_args!("Group {}: {line}", arguments.name));
            }
        }
        Ok(report(output, page.missing))
    }))
}

fn print(arguments: &Arguments, page: &Partial<JobPage>, output: &Output) -> Result<(), Failure> {
    let jobs = &page.found.jobs;
    let Some(first) = jobs.first().map(|job| &job.address) else {
        // The partitions that were not read may have some.
        if page.missing.is_none() {
            output.note(format_args!(
                "no message matches. Those that wait for their first attempt are only counted: quorate group describe {}",
                arguments.name
            ));
        }
        return Ok(());
    };
    let head = [
        "MESSAGE", "KEY", "STATE", "AGE", "ATTEMPTS", "RUNNING", "DUE", "HOLDER", "REASON",
    ];
    output.table(&head, jobs.iter().map(row).collect())?;
    output.flush()?;
    if jobs.iter().any(|job| job.contents_hidden) {
        output.note("Keys and reasons are hidden in topics that this client may not read");
    } else {
        output.note(format_args!(
            "See the first: quorate sub {} --partition {} --from offset:{} --count 1",
            first.topic, first.partition, first.offset
        ));
    }
    if let Some(next) = &page.found.next {
        output.note(format_args!("There are more. Continue with --after {next}"));
    }
    Ok(())
}

fn row(job: &Job) -> Vec<String> {
    let hidden = || job.contents_hidden.then(|| "(hidden)".to_owned());
    let rest = if job.key_truncated { "..." } else { "" };
    let key = job.key.as_ref().map(|key| encoding::visible(key) + rest);
    let cells = [
        Some(job.address.to_string()),
        key.or_else(hidden),
        Some(job.state.to_string()),
        Some(encoding::rounded_time(job.age.as_secs())),
        job.attempts.map(|count| count.to_string()),
        job.running_time
            .map(|time| encoding::rounded_time(time.as_secs())),
        due(job),
        job.holder.as_ref().map(holder),
        job.reason.clone().or_else(hidden),
    ];
    cells
        .map(|cell| encoding::visible(cell.as_deref().unwrap_or("-").as_bytes()))
        .into()
}

fn due(job: &Job) -> Option<String> {
    if job.waits_for_turn {
        return Some("in its turn".to_owned());
    }

    // The broker's clock decides when a message is due.
    match job
        .due
        .map(|due| due.duration_since(job.appended + job.age))
    {
        Some(Ok(left)) => Some(format!("in {}", encoding::rounded_time(left.as_secs()))),
        None if job.state != JobState::Retrying => None,
        _ => Some("now".to_owned()),
    }
}

/// The most specific name of a member, and its address. `group describe` has its other names.
fn holder(holder: &JobHolder) -> String {
    let names = [&holder.name, &holder.client_id, &holder.client];
    let name = names.into_iter().find_map(Clone::clone);
    let words = [
        holder.by_receipt.then(|| "a receipt of".to_owned()),
        name.or_else(|| Some(holder.id.to_string())),
        holder
            .address
            .as_ref()
            .map(|address| format!("at {address}")),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
