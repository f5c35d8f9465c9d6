//! `quorate group delete NAME`: deletes a consumer group.

use quorate::Client;
use serde::Serialize;

use crate::client::settings::{PrivateKey, Settings, Target};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
}

#[derive(Serialize)]
struct DeletedGroup<'a> {
    group: &'a str,
    deleted: bool,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let target = arguments.target.clone();
    let settings = invocation.settings(target, Some(arguments.private_key.clone()))?;
    runtime::run(delete(arguments, &settings, &invocation.output))
}

async fn delete(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let name = arguments.name.as_str();
    let work = async |client: &Client| {
        output.warn_of_deletions(&client.admin().effects_of_group_deletion(name).await);
        let question = format!("delete group {name} and its positions? Its members are stopped");
        if !arguments.yes && !output.confirm(&question)? {
            return Err(Failure::silent(Exit::Failed));
        }
        Ok(client.admin().delete_group(name).await?)
    };
    settings.with_client(work).await?;
    if output.is_json() {
        let deleted = true;
        output.object(&DeletedGroup {
            group: name,
            deleted,
        })?;
    } else {
        output.line(format_args!("group {name} deleted"))?;
    }
    Ok(Exit::Done)
}
