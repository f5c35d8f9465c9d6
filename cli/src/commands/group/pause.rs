//! `quorate group pause NAME` and `quorate group resume NAME`.

use std::time::Duration;

use quorate_json::PauseChangeView;

use crate::client::settings::ConnectionOptions;
use crate::commands::topic::limits;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `group pause`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// End the pause after this time, such as 30m [default: at `quorate group resume`]
    #[arg(long = "for", value_name = "TIME", value_parser = values::duration)]
    time: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Arguments of `group resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResumeArguments {
    /// Name of the group
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn pause(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    let name = &arguments.name;
    runtime::run(settings.with_client(async |client| {
        client.admin().pause_group(name, arguments.time).await?;

        if output.is_json() {
            output.object(&PauseChangeView::paused(name))?;
            return Ok(Exit::Done);
        }
        let end = match arguments.time {
            Some(time) => format!("for {}", limits::duration(time)),
            None => format!("until `quorate group resume {name}`"),
        };
        output.line(format_args!("group {name} is paused {end}"))?;
        output.flush()?;
        output.note(format_args!(
            "Members finish the jobs that they hold. See which are left: quorate group jobs {name} --state running"
        ));
        Ok(Exit::Done)
    }))
}

pub(super) fn resume(
    arguments: &ResumeArguments,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    let name = &arguments.name;
    runtime::run(settings.with_client(async |client| {
        client.admin().resume_group(name).await?;

        if output.is_json() {
            output.object(&PauseChangeView::resumed(name))?;
        } else {
            output.line(format_args!("group {name} is resumed"))?;
        }
        Ok(Exit::Done)
    }))
}
