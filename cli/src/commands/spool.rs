//! `quorate spool`: shows and forwards the messages that wait in a spool.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::{ErrorCode, OpenSpool, Spool, SpoolStatus};
use quorate_json::{RejectedMessageView, SpoolView};

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::output::delay_notes::size_text;
use crate::output::encoding::{counted, visible};
use crate::output::spool_notes::{exceptions, warn_of_exceptions, warn_of_waiting};
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

/// Subcommands of `spool`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show what waits and why, also while a program has the spool open; exit status 1 if it is
    /// blocked
    Status(DirectoryArgument),
    /// Forward all waiting messages; exit status 0 only if they are in the topic
    Drain(DrainArguments),
    /// Print the messages that the topic has not accepted, with the reasons
    Rejected(DirectoryArgument),
}

/// The spool that a subcommand reads.
#[derive(Debug, clap::Args)]
pub(crate) struct DirectoryArgument {
    /// Directory of the spool
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

/// Arguments of `spool drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct DrainArguments {
    /// Directory of the spool, which no other program may have open
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Stop after this time, with exit status 124
    #[arg(long, value_name = "TIME", value_parser = values::duration, default_value = "10m")]
    timeout: Duration,
    /// Forward the messages although the spool has forwarded to another cluster before
    #[arg(long)]
    to_this_cluster: bool,
    /// Topic of the spool; needed only if its state is lost
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    if let Command::Status(DirectoryArgument { directory })
    | Command::Rejected(DirectoryArgument { directory }) = &command
        && !directory.is_dir()
    {
        let message = format!("{} is not a directory", directory.display());
        return Err(Failure::local(message)
            .with_help("name the directory of the spool, as for `pub --spool`"));
    }
    match command {
        Command::Status(spool) => status(&Spool::inspect(spool.directory)?, &invocation.output),
        Command::Drain(arguments) => runtime::run(drain(arguments, invocation)),
        Command::Rejected(spool) => rejected(&spool.directory, &invocation.output),
    }
}

fn status(status: &SpoolStatus, output: &Output) -> Result<Exit, Failure> {
    let exit = if status.blocked {
        Exit::Failed
    } else {
        Exit::Done
    };
    if output.is_json() {
        return output.object(&SpoolView::from(status)).map(|()| exit);
    }
    let age = status
        .oldest
        .map(|oldest| clock::wall().duration_since(oldest).unwrap_or_default());
    let oldest = age.map_or_else(String::new, |age| format!(", oldest {}", age_text(age)));
    output.line(format_args!(
        "{}: {} waiting of {} accepted ({} of {}{oldest})",
        status.topic,
        status.waiting,
        status.accepted,
        size_text(status.bytes),
        size_text(status.bytes_max)
    ))?;
    if let Some(error) = &status.error {
        let state = if status.blocked {
            "blocked"
        } else {
            "last attempt"
        };
        output.line(format_args!(
            "{state}: {} {}",
            error.code(),
            visible(error.to_string().as_bytes())
        ))?;
        output.line(format_args!(
            "  help: {}",
            visible(error.help().unwrap_or_default().as_bytes())
        ))?;
    }
    for (count, name, meaning) in exceptions(status)
        .into_iter()
        .filter(|(count, ..)| *count > 0)
    {
        output.line(format_args!(
            "{name}: {} {meaning}",
            counted(count, "message")
        ))?;
    }
    Ok(exit)
}

fn age_text(age: Duration) -> String {
    match age.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

async fn drain(arguments: DrainArguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let (directory, output) = (&arguments.directory, &invocation.output);
    let mut settings = invocation.settings(&arguments.connection)?;
    let found = Spool::inspect(directory);
    let topic = match (arguments.topic, &found) {
        (Some(topic), _) if directory.is_dir() => topic,
        (_, Ok(status)) => status.topic.clone(),
        (_, Err(error)) => return Err(error.clone().into()),
    };
    if let Ok(status) = found.as_ref().map(|status| status.bytes_max.to_string())
        && settings.get("spool.bytes_max").is_none()
    {
        settings.flag("spool.bytes_max", status);
    }
    let mut stop = Stop::listen()?;
    let adjust = |opening: OpenSpool| {
        if arguments.to_this_cluster {
            opening.to_this_cluster()
        } else {
            opening
        }
    };
    let spool = settings.open_spool(directory, &topic, adjust).await?;
    let before = match found {
        Ok(status) => status,
        Err(_) => spool.status().await?,
    };
    let drained = tokio::select! {
        drained = spool.drain(arguments.timeout) => match drained {
            // The warnings below have the number.
            Err(error) if error.code() == ErrorCode::SPOOL_LOST => Ok(()),
            drained => drained.map_err(Failure::from),
        },
        () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
    };
    spool.close().await?;
    let now = spool.status().await?;
    let missing = warn_of_exceptions(output, directory, &before, &now);
    warn_of_waiting(output, directory, &now);
    if output.is_json() {
        output.object(&SpoolView::from(&now))?;
    }
    drained?;
    let lost = now.rejected + now.damaged - before.rejected - before.damaged;
    let forwarded = counted(before.waiting.saturating_sub(lost), "message");
    let (exit, but) = match missing {
        0 => (Exit::Done, String::new()),
        _ => (
            Exit::Partly,
            format!(", but the topic lacks {}", counted(missing, "message")),
        ),
    };
    output.note(format_args!(
        "{topic}: {forwarded} forwarded, nothing waits{but}"
    ));
    Ok(exit)
}

fn rejected(directory: &Path, output: &Output) -> Result<Exit, Failure> {
    let mut messages = Spool::rejected(directory)?.peekable();
    if messages.peek().is_none() {
        // Fails if this is not a spool.
        Spool::inspect(directory)?;
    }
    for message in messages {
        let message = message?;
        if output.is_json() {
            output.object(&RejectedMessageView::from(&message))?;
            continue;
        }
        let value = visible(message.value.as_deref().unwrap_or_default());
        let reason = visible(message.reason.as_bytes());
        output.line(format_args!(
            "message {}: {reason}\n  {value}",
            message.number
        ))?;
    }
    Ok(Exit::Done)
}
