//! `quorate group reset NAME --to START`: resets a consumer group to another position.

use quorate::{Client, Start};
use quorate_json::ResetView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `group reset`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// New position: earliest, latest, offset:N, time:T or last:N. T is a time such as
    /// 2026-01-31T12:00:00Z, or a relative time such as -1h
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::start)]
    to: Start,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Show the positions, change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(reset(arguments, &settings, &invocation.output))
}

async fn reset(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let work = async |client: &Client| {
        let mut reset = client.admin().reset_group(&arguments.name, arguments.to);
        if let Some(topic) = &arguments.topic {
            reset = reset.topic(topic);
        }
        let planned = reset.clone().dry_run().await?;
        let effects = client
            .admin()
            .effects_of_reset(&arguments.name, &planned)
            .await;
        let question = format!("reset group {}?", arguments.name);
        output.confirm_effects(&effects, &question, arguments.yes || arguments.dry_run)?;
        Ok(if arguments.dry_run {
            planned
        } else {
            reset.await?
        })
    };
    let positions = settings.with_client(work).await?;
    let view = ResetView::new(&arguments.name, !arguments.dry_run, &positions);
    if output.is_json() {
        output.object(&view)?;
        return Ok(Exit::Done);
    }
    let rows = view.positions.iter().map(|moved| {
        vec![
            format!("{}/{}", moved.topic, moved.partition),
            moved.from.to_string(),
            moved.to.to_string(),
        ]
    });
    output.table(&["PARTITION", "FROM", "TO"], rows.collect())?;
    if arguments.dry_run {
        output.note("nothing was changed (--dry-run)");
    }
    Ok(Exit::Done)
}
