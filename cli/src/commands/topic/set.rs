//! `quorate topic set NAME`: changes the given settings of a topic.

use std::time::Duration;

use quorate::admin::AlteredTopic;
use quorate::{Client, ErrorCode};
use quorate_json::AlteredView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::topic::limits;
use crate::commands::topic::options::ChangeOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::output::encoding::counted;
use crate::process::runtime;

/// Arguments of `topic set`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    options: ChangeOptions,
    /// Number of partitions; it can only grow, best to a multiple of the present one
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Add the partitions even if that is refused for a backlog, message ids or delayed jobs
    #[arg(long)]
    force: bool,
    /// Number of brokers that store each partition
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Delete the oldest records of a partition above this size, such as 10GiB; 0 = no limit
    #[arg(long, value_name = "BYTES")]
    retention_bytes: Option<String>,
    /// Delete records after this time, such as 7d; 0 = never
    #[arg(long, value_name = "DURATION", value_parser = values::lifetime_or_zero)]
    retention_time: Option<Duration>,
    /// Default ack level of producers that are opened afterwards: quorum, leader or none
    #[arg(long, value_name = "LEVEL")]
    ack: Option<String>,
    /// How long message ids are remembered to detect duplicates, such as 24h
    #[arg(long, value_name = "DURATION", value_parser = values::lifetime_or_zero)]
    dedup_window: Option<Duration>,
    /// A cap on the message ids that a partition remembers, or none
    #[arg(long, value_name = "COUNT")]
    dedup_ids_max: Option<String>,
    /// The largest record, such as 2MiB
    #[arg(long, value_name = "BYTES")]
    record_bytes: Option<String>,
    /// Whether each new record names the principal that has published it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    store_publisher: Option<bool>,
    /// Refused: it cannot change
    #[arg(long, value_name = "KIND", hide = true)]
    storage: Option<String>,
    /// Refused: it cannot change
    #[arg(long, value_name = "WHEN", hide = true)]
    flush: Option<String>,
}

impl Arguments {
    /// The named options with their values.
    fn changes(&self) -> Vec<(&'static str, String)> {
        let count = |count: Option<u32>| count.map(|count| count.to_string());
        let named = [
            ("partitions", count(self.partitions)),
            ("replicas", count(self.replicas)),
            ("retention_bytes", self.retention_bytes.clone()),
            (
                "retention_time_ms",
                self.retention_time.map(values::setting),
            ),
            ("ack", self.ack.clone()),
            ("dedup_window_ms", self.dedup_window.map(values::setting)),
            ("dedup_ids_max", self.dedup_ids_max.clone()),
            ("record_bytes_max", self.record_bytes.clone()),
            (
                "store_publisher",
                self.store_publisher.map(|on| on.to_string()),
            ),
            ("storage", self.storage.clone()),
            ("flush", self.flush.clone()),
        ];
        let named = named.into_iter();
        named
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let mut changes = arguments.changes();
    // As in `topic create`, an option wins over `--set`, and a later `--set` over an earlier one.
    for (name, value) in invocation.overrides.iter().rev() {
        if let Some(name) = name.strip_prefix("topic.")
            && changes.iter().all(|(changed, _)| *changed != name)
        {
            changes.push((name, value.clone()));
        }
    }
    if changes.is_empty() {
        return Err(Failure::usage("no setting to change was given")
            .with_help("for example --retention-time 30d; all options: quorate topic set --help"));
    }
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(set(&arguments, &changes, &settings, &invocation.output))
}

async fn set(
    arguments: &Arguments,
    changes: &[(&str, String)],
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let name = &arguments.name;
    let options = &arguments.options;
    if options.dry_run {
        let altered = alter(arguments, changes, true, settings).await?;
        return show(&altered, changes, "would change", output);
    }

    if !options.yes {
        let mut planned = alter(arguments, changes, true, settings).await?;
        if !planned.effects.is_empty() {
            let effects = planned.effects.extract_if(.., |effect| is_loss(effect));
            let losses: Vec<_> = effects.collect();
            output.warn_of_deletions(&losses);

            let lines = details(&planned, changes).join("\n");
            let question = format!("{lines}\nChange topic {name}?");
            output.confirm_change(&question, !losses.is_empty())?;
        }
    }

    let altered = alter(arguments, changes, false, settings).await?;
    show(&altered, changes, "changed", output)
}

/// Whether an effect is the loss of records, jobs or message ids.
fn is_loss(effect: &str) -> bool {
    let verb = effect.split(' ').next();
    matches!(verb, Some("deletes" | "removes" | "forgets"))
}

async fn alter(
    arguments: &Arguments,
    changes: &[(&str, String)],
    dry_run: bool,
    settings: &Settings,
) -> Result<AlteredTopic, Failure> {
    let name = &arguments.name;
    let work = async |client: &Client| {
        if changes.iter().any(|(option, _)| *option == "partitions") {
            refuse_read_only(client, name).await?;
        }
        let mut request = client.admin().alter_topic(name);
        for (option, value) in changes {
            request = request.set(option, value);
        }
        if arguments.force {
            request = request.force();
        }
        if dry_run {
            request = request.dry_run();
        }
        Ok(request.await?)
    };
    settings.with_client(work).await
}

/// With more partitions than its source, a copy would have the records of a key in another
/// partition than the key's own.
pub(crate) async fn refuse_read_only(client: &Client, name: &str) -> Result<(), Failure> {
    let copy = client.admin().copy_of(name).await?;
    if copy.is_some_and(|copy| copy.read_only) {
        let message = format!("{name} is a read-only copy, and has the partitions of its source");
        let failure = Failure::new(ErrorCode::READ_ONLY_TOPIC, Exit::Failed, message);
        return Err(
            failure.with_help("add the partitions in the source, or promote the copy first")
        );
    }
    Ok(())
}

fn show(
    altered: &AlteredTopic,
    changes: &[(&str, String)],
    what: &str,
    output: &Output,
) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(&AlteredView::from(altered))?;
        return Ok(Exit::Done);
    }
    let AlteredTopic {
        topic,
        partitions,
        replicas,
        ..
    } = altered;
    if altered.changed {
        output.line(format_args!(
            "topic {topic} {what}: {}, {}",
            counted(*partitions, "partition"),
            counted(*replicas, "replica")
        ))?;
    } else {
        output.line(format_args!("topic {topic}: nothing to change"))?;
    }
    for line in details(altered, changes) {
        output.line(line)?;
    }
    Ok(Exit::Done)
}

/// A line for each new value and for each effect.
fn details(altered: &AlteredTopic, changes: &[(&str, String)]) -> Vec<String> {
    let values = changes
        .iter()
        .filter_map(|(name, _)| limits::line(&altered.settings, name));
    let effects = altered.effects.iter().map(|effect| format!("  {effect}"));
    values.chain(effects).collect()
}
