//! `quorate topic list`: lists all topics.

use quorate_json::{TopicView, TopicsView};

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `topic list`.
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
    let topics = settings
        .with_client(async |client| Ok(client.admin().topics().await?))
        .await?;
    let view = TopicsView::from(topics.as_slice());
    if output.is_json() {
        output.object(&view)?;
        return Ok(Exit::Done);
    }
    let TopicsView { topics } = view;
    if topics.is_empty() {
        output.note("there are no topics; `quorate topic create NAME` creates one");
        return Ok(Exit::Done);
    }
    let row = |line: TopicView| {
        let numbers = [line.records, line.bytes, line.subscribers].map(|n| n.to_string());
        let sizes = [line.partitions, line.replicas].map(|n| n.to_string());
        let mut row = vec![line.name];
        row.extend(sizes);
        row.extend(numbers);
        row
    };
    let head = [
        "NAME",
        "PARTITIONS",
        "REPLICAS",
        "PUBLISHED",
        "BYTES",
        "SUBSCRIBERS",
    ];
    output.table(&head, topics.into_iter().map(row).collect())?;
    Ok(Exit::Done)
}
