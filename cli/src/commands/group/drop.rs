//! `quorate group drop NAME RECORD...`: marks a consumer group's parked messages as done.

use quorate::{Client, RecordAddress};
use quorate_json::DropView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Arguments of `group drop`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Messages that `quorate group parked` lists, such as jobs/0@17. They stay in their topic, and
    /// a redrive does not deliver them
    #[arg(required = true, value_name = "TOPIC/PARTITION@OFFSET")]
    records: Vec<RecordAddress>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(drop_records(arguments, &settings, &invocation.output))
}

async fn drop_records(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let name = arguments.name.as_str();
    let work = async |client: &Client| {
        let admin = client.admin();
        let effects = admin.effects_of_drop(name, &arguments.records).await;
        output.confirm_effects(&effects, "drop the messages?", arguments.yes)?;
        Ok(admin.drop_parked(name, &arguments.records).await?)
    };
    let records = settings.with_client(work).await?;
    if output.is_json() {
        output.object(&DropView { name, records })?;
    } else {
        let counted = encoding::counted(records, "message");
        output.line(format_args!("{counted} of group {name} dropped"))?;
    }
    Ok(Exit::Done)
}
