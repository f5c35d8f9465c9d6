//! `quorate get`: prints the newest record of a key.

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::delay_notes::noting_delays;
use crate::output::record_line;
use crate::output::record_line::Details;
use crate::process::runtime;

/// Arguments of `get`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic, which must be compacted
    topic: String,
    /// The key
    #[arg(value_name = "KEY")]
    message_key: String,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Prints the record; exit status 1 if there is none.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    answer(arguments, invocation).map_err(Failure::without_answer)
}

fn answer(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let settings = invocation.settings(&arguments.connection)?;
    let topic = arguments.topic;
    let key = arguments.message_key;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let getting = client.get(&topic, key.clone()).into_future();
        let Some(record) = noting_delays(client, output, getting).await? else {
            output.note(format_args!("{topic} has no message with this key"));
            return Ok(Exit::Failed);
        };
        record_line::print(output, &record, Details::default())?;
        Ok(Exit::Done)
    }))
}
