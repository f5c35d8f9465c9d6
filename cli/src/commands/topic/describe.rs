//! `quorate topic describe NAME`: shows the settings and partitions of a topic.

use quorate::TopicSettings;
use quorate_json::{PartitionView, TopicDetailsView};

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
    let description = settings
        .with_client(async |client| {
            let details = client.admin().topic_details(name).await?;
            Ok(TopicDetailsView::from(details))
        })
        .await?;
    if output.is_json() {
        output.object(&description)?;
    } else {
        print(&description, output)?;
    }
    Ok(Exit::Done)
}

fn print(details: &TopicDetailsView, output: &Output) -> Result<(), Failure> {
    let description = &details.description;
    let window = match (description.dedup_window_ms, details.dedup_window_actual_ms) {
        (set, Some(actual)) if actual < set => {
            format!("{set} (cut short: ids are remembered for {actual} ms)")
        }
        (set, Some(_)) => set.to_string(),
        (set, None) => format!("{set} (a leader did not say whether it is cut short)"),
    };
    let cap = match description.dedup_ids_max {
        TopicSettings::NO_DEDUP_CAP => "none".to_owned(),
        cap => cap.to_string(),
    };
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
        ("dedup_window_ms", window),
        ("dedup_ids_max", cap),
        ("segment_age_ms", description.segment_age_ms.to_string()),
        ("record_bytes_max", description.record_bytes_max.to_string()),
    ];
    output.line(&summary.name)?;
    let copy = details.copy_of.as_ref().map(|source| {
        let state = if details.read_only == Some(true) {
            "read-only until `quorate topic promote`"
        } else {
            "promoted"
        };
        ("copy_of", format!("{source} ({state})"))
    });
    for (name, value) in settings.into_iter().chain(copy) {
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
