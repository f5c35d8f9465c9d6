//! `quorate topic delete NAME`: deletes a topic.

use quorate::Client;
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::topic::options::ChangeOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `topic delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Serialize)]
struct DeleteOutput<'a> {
    topic: &'a str,
    deleted: bool,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let question = format!("delete topic {} and all its records?", arguments.name);
    let options = &arguments.options;
    if !options.yes && !options.dry_run && !invocation.output.confirm(&question)? {
        return Err(Failure::silent(Exit::Failed));
    }
    runtime::run(delete(&arguments, &settings, &invocation.output))
}

async fn delete(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let work = async |client: &Client| {
        let mut deletion = client.admin().delete_topic(&arguments.name);
        if arguments.options.dry_run {
            deletion = deletion.dry_run();
        }
        Ok(deletion.await?)
    };
    settings.with_client(work).await?;
    let deleted = !arguments.options.dry_run;
    if output.is_json() {
        output.object(&DeleteOutput {
            topic: &arguments.name,
            deleted,
        })?;
    } else {
        let what = if deleted {
            "deleted"
        } else {
            "would be deleted"
        };
        output.line(format_args!("topic {} {what}", arguments.name))?;
    }
    Ok(Exit::Done)
}
