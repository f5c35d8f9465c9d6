//! `quorate group redrive NAME`: redelivers a consumer group's parked messages or its dead letters.

use quorate::{Client, ErrorKind};
use quorate_json::RedriveView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Arguments of `group redrive`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Publish each of the group's dead letters once to its original topic, with its original
    /// result id. Other groups skip the copy, but plain subscribers and all
    /// groups of a compacted topic get it too. The topic quorate.redrives.DEAD_LETTER_TOPIC records
    /// which dead letters were moved. One whose key has changed in a compacted topic is skipped
    #[arg(long, conflicts_with = "topic")]
    dead_letters: bool,
    /// Count the messages, change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(redrive(arguments, &settings, &invocation.output))
}

async fn redrive(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let name = arguments.name.as_str();
    let topic = arguments.topic.as_deref();
    let work = async |client: &Client| {
        let admin = client.admin();
        let letters = admin.redrive_dead_letters(name);
        let records = match (arguments.dead_letters, arguments.dry_run) {
            (true, true) => return Ok(letters.dry_run().await?),
            (true, false) => return Ok(letters.await?),
            (false, true) => admin.count_parked(name, topic).await?,
            (false, false) => admin.redrive_group(name, topic).await?,
        };

        match admin.dead_letter_topic(name).await {
            Ok(Some(topic)) => output.remark(
                &format!("this does not move the dead letters in {topic}"),
                &format!("quorate group redrive {name} --dead-letters"),
            ),
            // Permission to change a group does not imply permission to see its settings.
            Err(error) if error.kind() != ErrorKind::AuthorizationFailed => {
                output.warning(&error.into());
            }
            _ => {}
        }
        Ok(records)
    };
    let records = settings.with_client(work).await?;
    if arguments.dead_letters && records > 0 {
        output.remark(
            "other groups skip the copies, but plain subscribers and all groups of a compacted topic get them too",
            "such a reader can recognise a copy by its header quorate-redrive",
        );
    }

    if output.is_json() {
        output.object(&RedriveView::new(name, arguments.dry_run, records))?;
        return Ok(Exit::Done);
    }

    let (what, done) = if arguments.dead_letters {
        ("dead letter", "moved back")
    } else {
        ("message", "delivered again")
    };
    let counted = encoding::counted(records, what);
    let mood = if arguments.dry_run { "would be " } else { "" };
    output.line(format_args!("{counted} of group {name} {mood}{done}"))?;
    if arguments.dry_run {
        output.note("nothing was changed (--dry-run)");
    }
    Ok(Exit::Done)
}
