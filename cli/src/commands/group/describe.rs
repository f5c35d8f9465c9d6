//! `quorate group describe NAME`: shows the members and positions of a consumer group.

use std::collections::BTreeMap;

use quorate::admin::Admin;
use quorate_json::{GroupDetailsView, GroupMemberView, GroupPartitionView};

use crate::client::settings::ConnectionOptions;
use crate::commands::group::failing::{failing_query, report_failing};
use crate::commands::group::incomplete::report;
use crate::commands::group::status;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding, group_settings};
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
    runtime::run(settings.with_client(async |client| {
        describe(&arguments.name, &client.admin(), &invocation.output).await
    }))
}

async fn describe(name: &str, admin: &Admin, output: &Output) -> Result<Exit, Failure> {
    let described = admin.partial_group(name).await?;
    let view = GroupDetailsView::from(&described);
    if output.is_json() {
        output.object(&view)?;
    } else {
        print(&view, output)?;
        output.flush()?;
    }

    // Without a leader, the list would wait for it a second time.
    if !output.is_json()
        && described.missing.is_none()
        && view.partitions.iter().any(|at| at.lag > 0)
    {
        let order = view
            .settings
            .get("order")
            .map_or("partition", String::as_str);
        match admin.jobs(name, &failing_query()).await {
            Ok(page) => report_failing(name, order, &page.found, output),
            Err(error) => output.warning(&error.into()),
        }
    }
    for topic in &view.unknown_topics {
        let message = format!("a member consumes `{topic}`, and there is no such topic");
        output.remark(&message, "quorate topic list");
    }
    Ok(report(output, described.missing))
}

fn print(group: &GroupDetailsView, output: &Output) -> Result<(), Failure> {
    output.line(&group.name)?;
    for line in status::lines(group.paused.as_ref(), group.dead_letters.as_ref()) {
        output.line(format_args!("  {line}"))?;
    }
    group_settings::print(&group.settings, output)?;

    let mut names = BTreeMap::new();
    for member in &group.members {
        let id = &member.id;
        output.line(format_args!("  member {id}  {}", process(member)))?;
        names.extend(member.name.as_ref().map(|name| (id, name)));
    }

    let mut head = vec![
        "PARTITION",
        "COMMITTED",
        "END",
        "LAG",
        "LAG TIME",
        "PARKED",
        "MEMBER",
    ];
    let is_queue = group.partitions.iter().any(|at| at.waiting.is_some());
    if is_queue {
        head.extend(["WAITING", "RUNNING", "DELAYED"]);
    }
    let rows = group.partitions.iter().map(|at| row(at, &names, is_queue));
    output.table(&head, rows.collect())?;

    let is_by_key = group
        .settings
        .get("order")
        .is_some_and(|order| order == "key");
    for at in group
        .partitions
        .iter()
        .filter(|at| !at.waits_for.is_empty())
    {
        output.line(describe_wait(at, is_by_key))?;
    }
    Ok(())
}

/// Says which records from before a growth of the topic a partition waits for.
fn describe_wait(at: &GroupPartitionView, is_by_key: bool) -> String {
    let topic = &at.topic;
    let ranges = at.waits_for.iter().map(|older| {
        let (partition, first, last) = (older.partition, older.from, older.until - 1);
        format!("{topic}/{partition} at offsets {first} to {last}")
    });
    let ranges = ranges.collect::<Vec<_>>().join(", ");

    if is_by_key {
        format!(
            "In {topic}/{}, a key waits for its older records in {ranges}",
            at.partition
        )
    } else {
        format!(
            "{topic}/{} waits for the older records in {ranges}",
            at.partition
        )
    }
}

/// What identifies the process of a member. Clients choose their names, with any characters.
fn process(member: &GroupMemberView) -> String {
    let labelled = |label, value: &Option<String>| Some(format!("{label} {}", value.as_ref()?));
    let parts = [
        Some(member.client.clone()),
        labelled("name", &member.name),
        labelled("client id", &member.client_id),
        labelled("address", &member.address),
        (!member.connected).then(|| "not connected".to_owned()),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    encoding::visible(parts.join(", ").as_bytes())
}

/// `names`: those of the named members, by id.
fn row(at: &GroupPartitionView, names: &BTreeMap<&String, &String>, is_queue: bool) -> Vec<String> {
    let owner = match &at.member {
        Some(id) => encoding::visible(names.get(id).unwrap_or(&id).as_bytes()),
        None => "none".to_owned(),
    };
    let mut row = vec![
        format!("{}/{}", at.topic, at.partition),
        at.position.to_string(),
        at.tail.to_string(),
        at.lag.to_string(),
        format!("{:.1} s", at.lag_seconds),
        at.parked.to_string(),
        owner,
    ];
    if is_queue {
        row.extend([at.waiting, at.running, at.delayed].map(encoding::if_known));
    }
    row
}
