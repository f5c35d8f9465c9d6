//! `quorate cluster history`: shows recent changes and their authors.

use quorate_json::{ChangeView, HistoryView};

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `cluster history`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Only changes of this topic, broker or principal, or by this principal
    #[arg(value_name = "NAME", default_value = "")]
    about: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let about = arguments.about;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let history = HistoryView::from(client.admin().history(&about).await?);
        if output.is_json() {
            output.object(&history)?;
            return Ok(Exit::Done);
        }
        if history.changes.is_empty() {
            output.note("no change is known");
            return Ok(Exit::Done);
        }
        let row = |change: ChangeView| {
            vec![
                change.time,
                change.principal,
                change.action,
                change.on,
                change.detail,
            ]
        };
        let rows = history.changes.into_iter().map(row).collect();
        output.table(&["TIME", "WHO", "DID", "ON", "DETAIL"], rows)?;
        Ok(Exit::Done)
    }))
}
