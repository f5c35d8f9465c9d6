//! `quorate group list`: lists all consumer groups.

use quorate_json::{GroupView, GroupsView};

use crate::client::settings::{PrivateKey, Settings, Target};
use crate::commands::group::incomplete::report;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group list`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(arguments.target, Some(arguments.private_key))?;
    runtime::run(list(&settings, &invocation.output))
}

async fn list(settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let groups = settings
        .with_client(async |client| Ok(client.admin().partial_groups().await?))
        .await?;
    let view = GroupsView::from(&groups);
    if output.is_json() {
        output.object(&view)?;
        return Ok(report(output, groups.missing));
    }
    if view.groups.is_empty() {
        output.note("there are no groups; `quorate sub TOPIC --group NAME` creates one");
        return Ok(Exit::Done);
    }
    let row = |group: GroupView| {
        let topics = group.topics.join(",");
        vec![
            group.name,
            group.members.to_string(),
            group.lag.to_string(),
            topics,
        ]
    };
    let rows = view.groups.into_iter().map(row).collect();
    output.table(&["NAME", "MEMBERS", "LAG", "TOPICS"], rows)?;
    Ok(report(output, groups.missing))
}
