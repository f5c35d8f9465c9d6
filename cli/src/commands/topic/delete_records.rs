//! `quorate topic delete-records NAME --before START`: deletes the oldest records of a topic.

use quorate::admin::DeletedRecords;
use quorate::{Client, Start};
use quorate_json::RecordDeletionView;
use quorate_protocol::quantity::counted;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::topic::options::ChangeOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `topic delete-records`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    /// The first record to keep: latest (delete all), offset:N, time:T or last:N. T is a time such
    /// as 2026-01-31T12:00:00Z, or a relative time such as -30d
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::start)]
    before: Start,
    /// Only this partition [default: all]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    options: ChangeOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(ask_and_delete(arguments, &settings, &invocation.output))
}

async fn ask_and_delete(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let name = &arguments.name;
    let options = &arguments.options;
    if !options.yes && !options.dry_run {
        let (planned, effects) = delete(arguments, true, settings).await?;
        output.warn_of_deletions(&effects);
        let count = count(&planned);
        let question = format!("delete {count} records of topic {name}?");
        if count > 0 {
            output.confirm_change(&question, !effects.is_empty())?;
        }
    }

    let (deleted, effects) = delete(arguments, options.dry_run, settings).await?;
    if output.is_json() {
        output.object(&if options.dry_run {
            RecordDeletionView::planned(name, &deleted, effects)
        } else {
            RecordDeletionView::done(name, &deleted)
        })?;
        return Ok(Exit::Done);
    }

    let rows = deleted.iter().map(|range| {
        vec![
            format!("{name}/{}", range.partition),
            range.from.to_string(),
            range.to.to_string(),
        ]
    });
    output.table(&["PARTITION", "FROM", "TO"], rows.collect())?;
    let what = if options.dry_run {
        "would be deleted"
    } else {
        "deleted"
    };
    let records = counted(count(&deleted), "record");
    output.note(format_args!("{records} {what}"));
    output.warn_of_deletions(&effects);
    Ok(Exit::Done)
}

fn count(deleted: &[DeletedRecords]) -> u64 {
    let ranges = deleted.iter();
    ranges.map(|range| range.to.get() - range.from.get()).sum()
}

/// A dry run also returns its effects on jobs.
async fn delete(
    arguments: &Arguments,
    dry_run: bool,
    settings: &Settings,
) -> Result<(Vec<DeletedRecords>, Vec<String>), Failure> {
    let work = async |client: &Client| {
        let admin = client.admin();
        let mut request = admin.delete_records(&arguments.name, arguments.before);
        if let Some(partition) = arguments.partition {
            request = request.partition(partition);
        }
        if !dry_run {
            return Ok((request.await?, Vec::new()));
        }

        let planned = request.dry_run().await?;
        let effects = admin
            .effects_of_record_deletion(&arguments.name, &planned)
            .await?;
        Ok((planned, effects))
    };
    settings.with_client(work).await
}
