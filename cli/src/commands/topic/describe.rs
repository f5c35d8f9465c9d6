//! `quorate topic describe NAME`: shows the settings and partitions of a topic.

use futures_util::{StreamExt, stream};
use quorate::{Client, TopicDetails, TopicSettings};
use quorate_json::{PartitionView, TopicDetailsView};
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Partitions that are asked for the end at their promotion at the same time.
const ASKED_MAX: usize = 16;

#[derive(Serialize)]
struct DescribeOutput {
    #[serde(flatten)]
    details: TopicDetailsView,
    /// Of a promoted copy: for each partition, the offset below which it has the records of its
    /// source. Null if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    promoted_ends: Option<Vec<Option<u64>>>,
}

/// Arguments of `topic describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(describe(&arguments.name, &settings, &invocation.output))
}

async fn describe(name: &str, settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let description = settings
        .with_client(async |client| {
            let details = client.admin().topic_details(name).await?;
            Ok(DescribeOutput {
                promoted_ends: promoted_ends(client, &details).await?,
                details: TopicDetailsView::from(details),
            })
        })
        .await?;
    if output.is_json() {
        output.object(&description)?;
    } else {
        print(&description, output)?;
    }
    Ok(Exit::Done)
}

/// Only the leader of a partition reports its end, and only to an administrator.
async fn promoted_ends(
    client: &Client,
    details: &TopicDetails,
) -> Result<Option<Vec<Option<u64>>>, Failure> {
    let Some(copy) = details.copy.as_ref().filter(|copy| !copy.read_only) else {
        return Ok(None);
    };
    let principal = client.admin().cluster().await?.principal;
    // A principal is `spiffe://CLUSTER/ROLE/NAME`.
    let role = principal.split('/').nth(3);
    let ends = details
        .description
        .partitions
        .iter()
        .map(|partition| async move {
            partition.leader.filter(|_| role == Some("admin"))?;
            let stored = client
                .copies()
                .partition(&copy.name, copy.id, partition.partition.get());
            let end = stored.promoted().await;
            let end = end.inspect_err(
                |error| tracing::warn!(%error, "cannot ask for the end at the promotion"),
            );
            Some(end.ok()?.get())
        });
    Ok(Some(stream::iter(ends).buffered(ASKED_MAX).collect().await))
}

/// The lines that only a copy has.
fn copy_lines(described: &DescribeOutput) -> Vec<(&'static str, String)> {
    let details = &described.details;
    let Some(source) = &details.copy_of else {
        return Vec::new();
    };
    let state = match details.read_only {
        Some(true) => "read-only until `quorate topic promote`",
        _ => "promoted",
    };
    let until = match (&details.complete_until, details.was_complete) {
        (Some(time), _) => time.as_str(),
        (None, Some(_)) => "never (no mirror or restore has reported the copy as complete)",
        (None, None) => "unknown",
    };
    let mut lines = vec![
        ("copy_of", format!("{source} ({state})")),
        ("complete_until", until.to_owned()),
    ];
    if let Some(ends) = &described.promoted_ends {
        let text =
            |end: &Option<u64>| end.map_or_else(|| "unknown".to_owned(), |end| end.to_string());
        let mut text = ends.iter().map(text).collect::<Vec<_>>().join(", ");
        if ends.contains(&None) {
            text.push_str(" (an end needs a leader, and the rights of an administrator)");
        }
        lines.push(("promoted_ends", text));
    }
    lines
}

fn print(described: &DescribeOutput, output: &Output) -> Result<(), Failure> {
    let details = &described.details;
    let window = match (details.dedup_window_ms, details.dedup_window_actual_ms) {
        (set, Some(actual)) if actual < set => {
            format!("{set} (cut short: ids are remembered for {actual} ms)")
        }
        (set, Some(_)) => set.to_string(),
        (set, None) => format!("{set} (a leader did not say whether it is cut short)"),
    };
    let cap = match details.dedup_ids_max {
        TopicSettings::NO_DEDUP_CAP => "none".to_owned(),
        cap => cap.to_string(),
    };
    let summary = &details.summary;
    let settings = [
        ("id", details.id.clone()),
        ("replicas", summary.replicas.to_string()),
        ("storage", summary.storage.to_owned()),
        ("flush", summary.flush.clone()),
        ("ack", summary.ack.to_owned()),
        ("retention_bytes", details.retention_bytes.to_string()),
        ("retention_time_ms", details.retention_time_ms.to_string()),
        ("dedup_window_ms", window),
        ("dedup_ids_max", cap),
        ("segment_age_ms", details.segment_age_ms.to_string()),
        ("record_bytes_max", details.record_bytes_max.to_string()),
        ("store_publisher", details.store_publisher.to_string()),
    ];
    output.line(&summary.name)?;
    for (name, value) in settings.into_iter().chain(copy_lines(described)) {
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
    let rows = details.partition_list.iter().map(row).collect();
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
        encoding::if_known(partition.term),
        list(&partition.replicas),
        list(&partition.in_sync),
        encoding::if_known(partition.start_offset),
        encoding::if_known(partition.high_watermark),
        encoding::if_known(partition.bytes),
    ]
}
