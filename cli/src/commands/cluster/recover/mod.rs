//! `quorate cluster recover`: writes what the data directory of a stopped broker has to a backup.

mod metadata;
mod partitions;

use std::path::{PathBuf, absolute};
use std::sync::Arc;

use quorate_broker::salvage::{LOST_HEADER, OnGap, SalvageError, Survivor};
use quorate_copy::{BackupWriter, Notes, Point, Store};
use quorate_protocol::internal::shell_word;
use quorate_protocol::quantity::counted;
use serde::Serialize;

use self::partitions::{RecoveredPartition, Recovery};
use crate::commands::backup::keys::Recipients;
use crate::commands::backup::store::{S3Arguments, note_new_backup};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cluster recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Data directory of a stopped broker. It is only read
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// New directory or s3://BUCKET/PREFIX for the backup, which `quorate backup restore` reads
    #[arg(long, value_name = "DEST")]
    into: PathBuf,
    /// Keep the records after damaged ones: replace each lost record by an empty one with the
    /// header `quorate-lost` [default: a partition ends before its first lost record]
    #[arg(long)]
    fill_gaps: bool,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    recipients: Recipients,
}

#[derive(Debug, Serialize)]
struct RecoverOutput {
    into: String,
    topics: usize,
    groups: usize,
    bytes: u64,
    /// Whether the directory has every partition, and no damage.
    complete: bool,
    metadata_damage: Vec<String>,
    /// The access rules from before the damage of the metadata. A restore does not use them.
    rules_left_out: Vec<String>,
    partitions: Vec<RecoveredPartition>,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let store = match arguments.into.to_str() {
        Some(location) => arguments.s3.store(location)?,
        None => Store::directory(&arguments.into),
    };
    let store = arguments.recipients.apply(store)?;
    let survivor = Survivor::open(&arguments.data).map_err(|error| match error {
        SalvageError::DataDir(_) => Failure::local(error.to_string()),
        _ => Failure::usage(error.to_string()),
    })?;
    if store
        .local_path()
        .is_some_and(|path| is_within(&path, &arguments.data))
    {
        return Err(Failure::usage("--into is inside the data directory")
            .with_help("choose a directory on another disk"));
    }
    let output = &invocation.output;
    runtime::run(async {
        let cluster = survivor.cluster().unwrap_or("unknown");
        let id = survivor.topology().cluster_id().unwrap_or_default();
        let mut writer = BackupWriter::open(store.clone(), cluster, id).await?;
        if writer.previous().is_none() {
            note_new_backup(&store, output);
        }
        let written = write(Arc::new(survivor), &mut writer, arguments, output).await;
        let closed = writer.close().await;
        let result = written?;
        closed?;
        print(&result, output)?;
        Ok(if result.complete {
            Exit::Done
        } else {
            Exit::Partly
        })
    })
}

/// Whether a path, which need not exist, leads into a directory.
fn is_within(path: &std::path::Path, dir: &std::path::Path) -> bool {
    let path = absolute(path).unwrap_or_default();
    let existing = path
        .ancestors()
        .find_map(|ancestor| ancestor.canonicalize().ok());
    let both = existing.zip(dir.canonicalize().ok());
    both.is_some_and(|(path, dir)| path.starts_with(dir))
}

async fn write(
    survivor: Arc<Survivor>,
    writer: &mut BackupWriter,
    arguments: &Arguments,
    output: &Output,
) -> Result<RecoverOutput, Failure> {
    let into = arguments.into.display().to_string();
    if writer.previous().is_some() {
        return Err(Failure::usage(format!("{into} already has a backup"))
            .with_help("use a new directory for each data directory; `quorate backup restore` takes several"));
    }
    writer.bind_blocks().await?;
    let topics = metadata::topics(&survivor);
    let mut recovery = Recovery {
        on_gap: if arguments.fill_gaps {
            OnGap::Fill
        } else {
            OnGap::Stop
        },
        progress: output.progress(survivor.bytes()),
        partitions: Vec::new(),
        survivor: Arc::clone(&survivor),
    };
    let mut point = Point {
        groups: metadata::groups(survivor.topology()),
        access: (survivor.topology().epoch() > 0).then(|| metadata::access(survivor.topology())),
        ..Point::default()
    };
    let mut notes = Notes::default();
    notes.topic_quotas = metadata::topic_quotas(survivor.topology());
    let mut rules_left_out = Vec::new();
    if !survivor.has_all_metadata() {
        notes.metadata_damage = Some("its metadata is damaged".to_owned());
        // A lost change may have removed one of them. Without rules, a restore opens no
        // cluster.
        let rules = point
            .access
            .iter_mut()
            .flat_map(|access| access.rules.drain(..));
        rules_left_out = rules.map(|rule| metadata::rule_text(&rule)).collect();
    }
    for (mut topic, groups) in topics {
        point.new_bytes += recovery.write_topic(writer, &mut topic, &groups).await?;
        point.topics.push(topic);
    }
    recovery.progress.finish_and_clear();
    let partitions = recovery.partitions;
    // The state is as old as the directory, so a later point of another backup must count as newer.
    let appended = partitions.iter().map(|partition| partition.appended_us);
    point.time_us = appended.fold(survivor.metadata_time().micros(), u64::max);
    point.finished_us = point.time_us;
    let point = writer.commit(point, notes).await?;
    Ok(RecoverOutput {
        into,
        topics: point.topics.len(),
        groups: point.groups.len(),
        bytes: point.new_bytes,
        complete: survivor.damage().is_empty()
            && partitions
                .iter()
                .all(|partition| partition.lacks.is_empty()),
        metadata_damage: survivor.damage().to_vec(),
        rules_left_out,
        partitions,
    })
}

fn print(result: &RecoverOutput, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(result);
    }
    for damage in &result.metadata_damage {
        output.line(format_args!("metadata: {damage}"))?;
    }
    for rule in &result.rules_left_out {
        output.line(format_args!(
            "metadata: this rule is left out, because a lost change may have removed it: {rule}"
        ))?;
    }
    for partition in &result.partitions {
        let name = format!("{}/{}", partition.topic, partition.partition);
        if let (Some(end), Some(term)) = (partition.end, partition.term) {
            let appended = partition.appended.as_deref().unwrap_or("never");
            output.line(format_args!(
                "{name}: ends at {end}, term {term}, last written {appended}; later receipts may be lost"
            ))?;
        }
        for lack in &partition.lacks {
            output.line(format_args!("{name}: {lack}"))?;
        }
        if partition.records_after_gap > 0 {
            output.line(format_args!(
                "{name}: {} intact records after the gap are left out; --fill-gaps keeps them, and marks the lost ones with the header {LOST_HEADER}",
                partition.records_after_gap
            ))?;
        }
    }
    let RecoverOutput {
        into,
        topics,
        groups,
        ..
    } = result;
    let (topics, groups) = (counted(*topics, "topic"), counted(*groups, "group"));
    output.line(format_args!("{into}: {topics}, {groups}"))?;
    output.flush()?;
    output.note(format_args!(
        "keep the old brokers off, recover the other surviving directories, then in a new cluster: quorate backup restore {}",
 shell_word(into)
    ));
    Ok(())
}
