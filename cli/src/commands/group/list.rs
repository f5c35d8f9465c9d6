//! `quorate group list`: lists all consumer groups.

use quorate_json::{GroupListView, ListedGroupView};

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::group::incomplete::report;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group list`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(list(&settings, &invocation.output))
}

async fn list(settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let groups = settings
        .with_client(async |client| Ok(client.admin().partial_groups().await?))
        .await?;
    let view = GroupListView::from(&groups);
    if output.is_json() {
        output.object(&view)?;
        return Ok(report(output, groups.missing));
    }
    if view.groups.is_empty() {
        output.note("there are no groups; `quorate sub TOPIC --group NAME` creates one");
        return Ok(Exit::Done);
    }
    print_table(view.groups, output)?;
    Ok(report(output, groups.missing))
}

pub(super) fn print_table(groups: Vec<ListedGroupView>, output: &Output) -> Result<(), Failure> {
    let row = |listed: ListedGroupView| {
        let group = listed.group;
        vec![
            group.name,
            group.members.to_string(),
            group.lag.to_string(),
            group.topics.join(","),
            listed.last_used.unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let rows = groups.into_iter().map(row).collect();
    output.table(&["NAME", "MEMBERS", "LAG", "TOPICS", "LAST USED"], rows)
}
