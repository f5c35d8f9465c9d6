//! `quorate acl keep` and `acl undo`: end the trial of access rules.

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `acl keep` and `acl undo`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn end(
    arguments: Arguments,
    keep: bool,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        client.admin().end_access_trial(keep).await?;
        if output.is_json() {
            output.object(&serde_json::json!({ "kept": keep }))?;
        } else {
            output.line(if keep {
                "the new rules are kept"
            } else {
                "the previous rules are restored"
            })?;
        }
        Ok(Exit::Done)
    }))
}
