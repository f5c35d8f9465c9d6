//! `quorate topic create NAME`: creates a topic.

use std::time::Duration;

use quorate::Client;
use quorate::admin::BrokerState;
use quorate_broker::auth::Role;
use quorate_json::CreatedView;

use crate::client::principal::own_principal;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::topic::limits;
use crate::commands::topic::options::ChangeOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Arguments of `topic create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the new topic
    name: String,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    options: ChangeOptions,
    /// Number of partitions [default: 1]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    partitions: Option<u32>,
    /// Number of brokers that store each partition [default: 3, or all brokers if fewer]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    replicas: Option<u32>,
    /// Delete the oldest records of a partition above this size, such as 10GiB; 0 = no limit
    /// [default: 0]
    #[arg(long, value_name = "BYTES")]
    retention_bytes: Option<String>,
    /// Delete records after this time, such as 7d; 0 = never [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = values::lifetime_or_zero)]
    retention_time: Option<Duration>,
    /// Where records are stored: file, memory, or compacted = in files, only the newest record of
    /// each key [default: file]
    #[arg(long, value_name = "KIND")]
    storage: Option<String>,
    /// When records are flushed to disk: batch = before the ack; interval:D = every D, such as
    /// interval:100ms [default: batch]
    #[arg(long, value_name = "WHEN")]
    flush: Option<String>,
    /// Default ack level of producers: quorum, leader or none [default: quorum]
    #[arg(long, value_name = "LEVEL")]
    ack: Option<String>,
    /// How long message ids are remembered to detect duplicates, such as 24h [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = values::lifetime_or_zero)]
    dedup_window: Option<Duration>,
    /// A cap on the message ids that a partition remembers, or none [default: none]
    #[arg(long, value_name = "COUNT")]
    dedup_ids_max: Option<String>,
    /// Each record names the principal that has published it
    #[arg(long)]
    store_publisher: bool,
    /// Succeed if the topic exists
    #[arg(long)]
    if_not_exists: bool,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let mut settings = invocation.settings(&arguments.connection)?;
    settings.flag_if(
        "topic.partitions",
        arguments.partitions.map(|n| n.to_string()),
    );
    settings.flag_if("topic.replicas", arguments.replicas.map(|n| n.to_string()));
    settings.flag_if("topic.retention_bytes", arguments.retention_bytes.clone());
    settings.flag_if(
        "topic.retention_time_ms",
        arguments.retention_time.map(values::setting),
    );
    settings.flag_if("topic.storage", arguments.storage.clone());
    settings.flag_if("topic.flush", arguments.flush.clone());
    settings.flag_if("topic.ack", arguments.ack.clone());
    settings.flag_if(
        "topic.dedup_window_ms",
        arguments.dedup_window.map(values::setting),
    );
    settings.flag_if("topic.dedup_ids_max", arguments.dedup_ids_max.clone());
    if arguments.store_publisher {
        settings.flag("topic.store_publisher", "true");
    }
    runtime::run(create(&arguments, &settings, &invocation.output))
}

async fn create(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let work = async |client: &Client| {
        let mut creation = client.admin().create_topic(&arguments.name);
        if arguments.if_not_exists {
            creation = creation.if_not_exists();
        }
        if arguments.options.dry_run {
            creation = creation.dry_run();
        }
        let wanted = creation.settings();
        let created = creation.await.map_err(|error| match error.code() {
            quorate::ErrorCode::ALREADY_EXISTS => Failure::from(error)
                .with_help("choose another name; --if-not-exists accepts the topic as it is"),
            _ => Failure::from(error),
        })?;
        if created.created && !output.is_quiet() && is_administrator(client).await {
            let warned = warn_about_brokers_down(client, &arguments.name, output).await;
            warned.unwrap_or_else(|failure| output.warning(&failure));
        }
        Ok((created, wanted))
    };
    let (created, wanted) = settings.with_client(work).await?;
    let line = CreatedView::from(&created);
    if output.is_json() {
        output.object(&line)?;
        return Ok(Exit::Done);
    }
    let what = match (arguments.options.dry_run, line.created) {
        (true, _) if line.id.is_none() => "would be created",
        (false, true) => "created",
        _ => "exists already",
    };
    output.line(format_args!(
        "topic {} {what}: {}, {}",
        line.topic,
        encoding::counted(line.partitions, "partition"),
        encoding::counted(line.replicas, "replica"),
    ))?;
    let is_new = line.created || line.id.is_none();
    let retention = [
        ("retention_time_ms", !wanted.retention_time.is_zero()),
        ("retention_bytes", wanted.retention_bytes > 0),
    ];
    let limited = retention
        .into_iter()
        .filter(|(_, limited)| is_new && *limited);
    for limit in limited.filter_map(|(name, _)| limits::line(&wanted, name)) {
        output.line(limit)?;
    }
    Ok(Exit::Done)
}

/// Other principals may be denied the cluster status, and the denial would be audited.
async fn is_administrator(client: &Client) -> bool {
    let principal = own_principal(client).await;
    principal.is_ok_and(|principal| principal.role() == Role::Admin)
}

/// A broker that is down gets replicas only if too few others are up.
async fn warn_about_brokers_down(
    client: &Client,
    topic: &str,
    output: &Output,
) -> Result<(), Failure> {
    let mut down = client.admin().cluster_status().await?.brokers;
    down.retain(|broker| matches!(broker.state, BrokerState::Down | BrokerState::Suspect));
    if down.is_empty() {
        return Ok(());
    }
    let partitions = client.admin().topic(topic).await?.partitions;
    down.retain(|broker| {
        partitions
            .iter()
            .any(|partition| partition.replicas.contains(&broker.id))
    });
    let names: Vec<_> = down.iter().map(|broker| broker.name.as_str()).collect();
    if !names.is_empty() {
        let names = names.join(", ");
        let message =
            format!("too few brokers are up, so topic {topic} lacks its replicas on {names}");
        output.remark(
            &message,
            "the topic can be used; a broker fills its replicas when it is up again",
        );
    }
    Ok(())
}
