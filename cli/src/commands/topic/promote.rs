//! `quorate topic promote PATTERN...`: lets clients publish to the copies that a mirror or a
//! restore has written.

use std::time::SystemTime;

use futures_util::{StreamExt, stream};
use quorate::copy::{CopyOf, MarkedCopies};
use quorate::{Client, ErrorCode, Storage};
use quorate_copy::clock;
use quorate_protocol::{TopicPatterns, matches_pattern};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::topic::options::ChangeOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Topics that are promoted at the same time.
const TOPICS_MAX: usize = 16;

/// Arguments of `topic promote`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Names of copies, or patterns such as '*'
    #[arg(value_name = "PATTERN", required = true)]
    patterns: Vec<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Serialize)]
struct PromoteOutput<'a> {
    topic: &'a str,
    /// False for a dry run, and for a topic that was promoted before.
    promoted: bool,
    /// For each partition, the offset below which it has the records of its source.
    ends: Vec<u64>,
    /// The copy has what its source had at this time. Null if it never was complete, or if the
    /// cluster does not store that.
    complete_until: Option<String>,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let patterns = TopicPatterns::new(arguments.patterns.iter().map(String::as_str));
    let patterns = patterns.map_err(Failure::usage)?;
    let settings = invocation.settings(&arguments.connection)?;
    let work = async |client: &Client| {
        promote(client, &patterns, &arguments.options, &invocation.output).await
    };
    runtime::run(settings.with_client(work))
}

async fn promote(
    client: &Client,
    patterns: &TopicPatterns,
    options: &ChangeOptions,
    output: &Output,
) -> Result<Exit, Failure> {
    let listed = client.copies().list_with_marks().await?;
    let mut copies = listed.copies.clone();
    copies.retain(|copy| patterns.match_topic(&copy.name));
    let is_unused = |pattern: &&String| {
        !copies
            .iter()
            .any(|copy| matches_pattern(pattern, &copy.name))
    };
    if let Some(pattern) = patterns.as_slice().iter().find(is_unused) {
        let failure = Failure::new(
            ErrorCode::UNKNOWN_TOPIC,
            Exit::Failed,
            format!("no copy matches {pattern}"),
        );
        return Err(failure.with_help(
            "name the standby with --context; `quorate topic describe` shows `copy_of` for a copy",
        ));
    }
    let read_only: Vec<_> = copies.iter().filter(|copy| copy.read_only).collect();
    let question = warn(client, &read_only, &listed, output).await;
    if let Some(question) = question.filter(|_| !options.yes && !options.dry_run) {
        output.confirm_change(question, true)?;
    }
    let promotions = stream::iter(&copies)
        .map(|copy| async move { (copy, ends(client, copy, options.dry_run).await) });
    let mut promotions = promotions.buffered(TOPICS_MAX);
    let mut failed = 0;
    while let Some((copy, ends)) = promotions.next().await {
        match ends {
            Ok(ends) => print(
                copy,
                ends,
                complete_until(&listed, copy),
                options.dry_run,
                output,
            )?,
            Err(error) => {
                failed += 1;
                output.failure(&error.into());
            }
        }
    }
    Ok(match failed {
        0 => Exit::Done,
        all if all == copies.len() => Exit::Failed,
        _ => Exit::Partly,
    })
}

fn complete_until(listed: &MarkedCopies, copy: &CopyOf) -> Option<SystemTime> {
    let mark = listed.marks.get(&copy.id)?;
    Some(clock::time_of(mark.complete_until_us))
}

/// Prints what speaks against the promotion of these copies. Returns the question, if the operator
/// has to decide.
async fn warn(
    client: &Client,
    copies: &[&CopyOf],
    listed: &MarkedCopies,
    output: &Output,
) -> Option<&'static str> {
    if listed.fenced {
        output.remark(
            "the cluster is fenced, so the topics refuse publishers also after their promotion",
            "run `quorate cluster fence --lift`",
        );
    }
    let unmarked = copies
        .iter()
        .filter(|copy| complete_until(listed, copy).is_none());
    let mut has_unfinished = false;
    for CopyOf { name, .. } in unmarked {
        has_unfinished = true;
        output.remark(
            &format!(
                "{name} was never complete, so it may lack records and the positions of groups"
            ),
            "let its mirror or restore finish first; a promoted copy cannot be continued",
        );
    }
    let checks = stream::iter(copies).map(|copy| expiring(client, copy));
    let expiring: Vec<_> = checks.buffered(TOPICS_MAX).collect().await;
    for warning in expiring.iter().flatten() {
        output.remark(
            warning,
            "to keep them, first raise the limit with `quorate topic set NAME --retention-time TIME` or --retention-bytes",
        );
    }
    question(has_unfinished, expiring.iter().any(Option::is_some))
}

const fn question(has_unfinished: bool, has_expiring: bool) -> Option<&'static str> {
    match (has_unfinished, has_expiring) {
        (true, true) => {
            Some("promote copies that were never complete, and let retention delete these records?")
        }
        (true, false) => Some("promote copies that were never complete?"),
        (false, true) => Some("promote the topics, so that retention deletes these records?"),
        (false, false) => None,
    }
}

/// A warning if retention would delete records of a copy at once, or if that is unknown. A
/// partition that does not answer does not prevent a failover.
async fn expiring(client: &Client, copy: &CopyOf) -> Option<String> {
    let name = &copy.name;
    match beyond_retention(client, copy).await {
        Ok(found) => found.map(|what| format!("{name} {what}")),
        Err(error) => Some(format!(
            "{name} may have records beyond its retention, which could not be checked: {error}"
        )),
    }
}

async fn beyond_retention(client: &Client, copy: &CopyOf) -> quorate::Result<Option<String>> {
    let described = client.admin().topic(&copy.name).await?;
    let settings = &described.summary.settings;
    let (retention, bytes_max) = (settings.retention_time, settings.retention_bytes);
    if settings.storage == Storage::Compacted || (retention.is_zero() && bytes_max == 0) {
        return Ok(None);
    }
    for partition in &described.partitions {
        let number = partition.partition.get();
        if partition.leader.is_none() {
            return Ok(Some(format!(
                "may have records beyond its retention: partition {number} has no leader"
            )));
        }
        if bytes_max > 0 && partition.bytes > bytes_max {
            return Ok(Some(format!(
                "has records beyond its limit of {bytes_max} bytes in a partition"
            )));
        }
        if retention.is_zero() {
            continue;
        }
        let stored = client.copies().partition(&copy.name, copy.id, number);
        let page = stored
            .read(partition.start_offset, partition.high_watermark, 1)
            .await?;
        let age = page
            .batches
            .first()
            .map(|oldest| clock::age_of(oldest.append_time().micros()));
        if age.is_some_and(|age| age > retention) {
            return Ok(Some(format!(
                "has records that are older than its retention time of {retention:?}"
            )));
        }
    }
    Ok(None)
}

async fn ends(client: &Client, copy: &CopyOf, dry_run: bool) -> quorate::Result<Vec<u64>> {
    if dry_run {
        let mut ends = Vec::new();
        for partition in client.admin().topic(&copy.name).await?.partitions {
            let stored = client
                .copies()
                .partition(&copy.name, copy.id, partition.partition.get());
            ends.push(if copy.read_only {
                partition.high_watermark.get()
            } else {
                stored.promoted().await?.get()
            });
        }
        return Ok(ends);
    }
    // Also for a promoted topic, which waits for partitions that had no leader.
    let ends = client.copies().promote(&copy.name, copy.id).await?;
    Ok(ends.iter().map(|end| end.get()).collect())
}

fn print(
    copy: &CopyOf,
    ends: Vec<u64>,
    until: Option<SystemTime>,
    dry_run: bool,
    output: &Output,
) -> Result<(), Failure> {
    let topic = &copy.name;
    if output.is_json() {
        return output.object(&PromoteOutput {
            topic,
            promoted: copy.read_only && !dry_run,
            ends,
            complete_until: until.map(quorate_json::timestamp),
        });
    }
    let ends: Vec<_> = ends.iter().map(ToString::to_string).collect();
    let ends = ends.join(", ");
    let what = match (copy.read_only, dry_run) {
        (false, _) => "was promoted before; its partitions ended",
        (true, true) => "would be promoted; its partitions end",
        (true, false) => "promoted; its partitions end",
    };
    let until = until.map(|time| format!("; complete until {}", quorate_json::timestamp(time)));
    output.line(format_args!(
        "{topic} {what} at {ends}{}",
        until.unwrap_or_default()
    ))
}
