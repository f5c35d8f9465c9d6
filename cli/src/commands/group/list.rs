//! `quorate group list`: lists all consumer groups.

use quorate_json::{GroupListView, ListedGroupView};

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::group::incomplete::report;
use crate::commands::group::status;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// The cell of a group, unless it has nothing to show there.
type OptionalCell = fn(&ListedGroupView) -> Option<String>;

/// The columns that are printed only if a group needs them.
const OPTIONAL_COLUMNS: [(&str, OptionalCell); 3] = [
    ("PARKED", |group| {
        Some(group.parked.filter(|count| *count > 0)?.to_string())
    }),
    ("DEAD LETTERS", |group| {
        Some(group.dead_letters.as_ref()?.count.to_string())
    }),
    ("PAUSED", |group| {
        group.paused.as_ref().map(status::pause_end)
    }),
];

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
    let mut columns = OPTIONAL_COLUMNS.to_vec();
    columns.retain(|(_, cell)| groups.iter().any(|group| cell(group).is_some()));
    let mut head = vec!["NAME", "MEMBERS", "LAG", "TOPICS", "LAST USED"];
    head.extend(columns.iter().map(|(title, _)| *title));

    let row = |group: ListedGroupView| {
        let mut row = vec![
            group.name.clone(),
            group.members.to_string(),
            group.lag.to_string(),
            group.topics.join(","),
        ];
        let optional = columns.iter().map(|(_, cell)| cell(&group));
        let cells = [group.last_used.clone()].into_iter().chain(optional);
        row.extend(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        row
    };
    output.table(&head, groups.into_iter().map(row).collect())
}
