//! `quorate cluster reload`: reloads the configuration and certificates of brokers.

use quorate::{BrokerId, Client, ErrorCode};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::cluster::change::find;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cluster reload`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Id or name of the broker [default: all brokers]
    broker: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct Reloaded {
    broker: u16,
    changed: bool,
    detail: String,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let named = arguments.broker;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let brokers = match &named {
            Some(named) => vec![find(client, named).await?],
            None => {
                let status = client.admin().cluster_status().await?;
                status.brokers.iter().map(|broker| broker.id).collect()
            }
        };
        reload(client, &brokers, output).await
    }))
}

/// Reloads every broker, and continues after one fails.
async fn reload(client: &Client, brokers: &[BrokerId], output: &Output) -> Result<Exit, Failure> {
    let mut failed = false;
    let mut reloaded = false;
    for broker in brokers {
        let result = client.admin().reload_broker(*broker).await;
        // With this code, the reload succeeded, but the settings that need a restart would prevent
        // the next start.
        reloaded |= result
            .as_ref()
            .err()
            .is_none_or(|error| error.code() == ErrorCode::PRECONDITION_FAILED);
        match result {
            Ok(done) if output.is_json() => output.object(&Reloaded {
                broker: broker.get(),
                changed: done.changed,
                detail: done.detail,
            })?,
            Ok(done) => output.line(format_args!("broker {broker}: {}", done.detail))?,
            Err(error) => {
                failed = true;
                output.failure(&Failure::from(error));
            }
        }
    }
    Ok(match (failed, reloaded) {
        (false, _) => Exit::Done,
        (true, false) => Exit::Failed,
        (true, true) => Exit::Partly,
    })
}
