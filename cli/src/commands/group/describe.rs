//! `quorate group describe NAME`: shows the members and positions of a consumer group.

use quorate_json::{GroupDescriptionView, GroupPartitionView};

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::group::incomplete::report;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(describe(&arguments.name, &settings, &invocation.output))
}

async fn describe(name: &str, settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let described = settings
        .with_client(async |client| Ok(client.admin().partial_group(name).await?))
        .await?;
    let view = GroupDescriptionView::from(&described);
    if output.is_json() {
        output.object(&view)?;
    } else {
        print(&view, output)?;
    }
    for topic in &view.unknown_topics {
        let message = format!("a member consumes `{topic}`, and there is no such topic");
        output.remark(&message, "quorate topic list");
    }
    Ok(report(output, described.missing))
}

fn print(group: &GroupDescriptionView, output: &Output) -> Result<(), Failure> {
    output.line(&group.name)?;
    for (name, value) in &group.settings {
        output.line(format_args!("  {name:<18} {value}"))?;
    }
    for member in &group.members {
        let state = if member.connected {
            ""
        } else {
            ", not connected"
        };
        let id = &member.id;
        let client = &member.client;
        output.line(format_args!("  member {id}  {client}{state}"))?;
    }
    let mut head = vec![
        "PARTITION",
        "COMMITTED",
        "END",
        "LAG",
        "LAG TIME",
        "ASIDE",
        "MEMBER",
    ];
    let is_queue = group.partitions.iter().any(|at| at.waiting.is_some());
    if is_queue {
        head.extend(["WAITING", "RUNNING", "DELAYED"]);
    }
    let rows = group.partitions.iter().map(|at| row(at, is_queue));
    output.table(&head, rows.collect())
}

fn row(at: &GroupPartitionView, is_queue: bool) -> Vec<String> {
    let mut row = vec![
        format!("{}/{}", at.topic, at.partition),
        at.committed.to_string(),
        at.tail.to_string(),
        at.lag.to_string(),
        format!("{:.1} s", at.lag_seconds),
        at.aside.to_string(),
        at.member.clone().unwrap_or_else(|| "none".to_owned()),
    ];
    if is_queue {
        let known = |count: Option<u64>| count.map_or_else(|| "-".to_owned(), |n| n.to_string());
        row.extend([at.waiting, at.running, at.delayed].map(known));
    }
    row
}
