//! `quorate acl list`: lists the access rules.

use quorate::admin::AccessRule;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::change;
use crate::commands::acl::rule::rules_as_toml;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `acl list`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Print the rules as a file for `acl apply`
    #[arg(long)]
    toml: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(async {
        let listed = settings.with_client(async |client| {
            let rules = client.admin().access_rules().await?.rules;
            Ok((rules, client.admin().access_trial().await?))
        });
        let (rules, trial): (Vec<AccessRule>, _) = listed.await?;
        if arguments.toml {
            output.line(rules_as_toml(&rules)?)?;
            return Ok(Exit::Done);
        }
        if rules.is_empty() && !output.is_json() {
            output.note("there are no access rules: only administrators can use topics");
        }
        change::print(&rules, output)?;
        if let Some(until) = trial {
            output.note(format_args!(
                "on trial until {}: quorate acl keep, or quorate acl undo",
                quorate_json::seconds(until)
            ));
        }
        Ok(Exit::Done)
    })
}
