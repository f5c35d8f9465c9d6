//! `quorate topic partition NAME KEY`: prints the partition of a key.

use quorate_json::KeyPartitionView;
use quorate_protocol::partition_of_key;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `topic partition`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    name: String,
    /// Key of a message
    #[arg(value_name = "KEY")]
    message_key: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(print(arguments, &settings, &invocation.output))
}

async fn print(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let topic = settings
        .with_client(async |client| Ok(client.admin().topic(&arguments.name).await?))
        .await?;
    let view = KeyPartitionView {
        topic: topic.summary.name,
        partition: partition_of_key(arguments.message_key.as_bytes(), topic.summary.partitions),
    };
    if output.is_json() {
        output.object(&view)?;
    } else {
        output.line(format_args!("{}", view.partition))?;
    }
    Ok(Exit::Done)
}
