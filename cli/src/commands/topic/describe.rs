//! `quorate topic describe NAME`: shows the settings and partitions of a topic.

use quorate_json::{DescriptionView, PartitionView};

use crate::client::settings::{PrivateKey, Settings, Target};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `topic describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(arguments.target, Some(arguments.private_key))?;
    runtime::run(describe(&arguments.name, &settings, &invocation.output))
}

async fn describe(name: &str, settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let described = settings
        .with_client(async |client| Ok(client.admin().topic(name).await?))
        .await?;
    let description = DescriptionView::from(&described);
    if output.is_json() {
        output.object(&description)?;
    } else {
        print(&description, output)?;
    }
    Ok(Exit::Done)
}

fn print(description: &DescriptionView, output: &Output) -> Result<(), Failure> {
    let summary = &description.summary;
    let settings = [
        ("id", description.id.clone()),
        ("replicas", summary.replicas.to_string()),
        ("storage", summary.storage.to_owned()),
        ("flush", summary.flush.clone()),
        ("ack", summary.ack.to_owned()),
        ("retention_bytes", description.retention_bytes.to_string()),
        (
            "retention_time_ms",
            description.retention_time_ms.to_string(),
        ),
        ("dedup_window_ms", description.dedup_window_ms.to_string()),
        ("dedup_ids_max", description.dedup_ids_max.to_string()),
        ("segment_age_ms", description.segment_age_ms.to_string()),
        ("record_bytes_max", description.record_bytes_max.to_string()),
    ];
    output.line(&summary.name)?;
    for (name, value) in settings {
        output.line(format_args!("  {name:<18} {value}"))?;
    }
    let head = [
        "PARTITION",
        "LEADER",
        "TERM",
        "REPLICAS",
        "IN SYNC",
        "START",
        "END",
        "BYTES",
    ];
    let rows = description.partition_list.iter().map(row).collect();
    output.table(&head, rows)
}

fn row(partition: &PartitionView) -> Vec<String> {
    let list = |ids: &[u16]| {
        let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
        ids.join(",")
    };
    vec![
        partition.partition.to_string(),
        partition
            .leader
            .map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
        partition.term.to_string(),
        list(&partition.replicas),
        list(&partition.in_sync),
        partition.start_offset.to_string(),
        partition.high_watermark.to_string(),
        partition.bytes.to_string(),
    ]
}
