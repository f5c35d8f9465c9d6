//! `quorate read`: prints one page of stored records.

use quorate::Page;
use quorate_json::PageView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::delay_notes::noting_delays;
use crate::output::record_line::Details;
use crate::output::{Output, record_line};
use crate::process::runtime;

/// Arguments of `read`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Read only this partition, as offset:N needs it [default: all, one after the other]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// First record of each partition: earliest, latest, offset:N, time:T, last:N, or a relative
    /// time such as -1h [default: earliest]
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::position)]
    from: Option<String>,
    /// End of the range (exclusive): tail, offset:N, time:T, or a relative time such as -1h
    /// [default: tail]
    #[arg(long, value_name = "END", allow_hyphen_values = true, value_parser = values::position)]
    until: Option<String>,
    /// Maximum number of records on the page [default: 1000]
    #[arg(long, value_name = "N", value_parser = values::number::<u32>)]
    limit: Option<u32>,
    /// Continue after an earlier page: the value of its `next`. It replaces --from, but not --until
    #[arg(long, value_name = "CURSOR", conflicts_with = "from")]
    cursor: Option<String>,
}

/// Prints one page, and the cursor of the next one.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let mut settings = invocation.settings(&arguments.connection)?;
    settings.flag_if("read.partition", arguments.partition.map(|p| p.to_string()));
    settings.flag_if("read.from", arguments.from);
    settings.flag_if("read.until", arguments.until.clone());
    settings.flag_if("read.limit", arguments.limit.map(|limit| limit.to_string()));
    settings.flag_if("read.cursor", arguments.cursor);

    let output = &invocation.output;
    runtime::run(async {
        let page = read(&arguments.topic, &settings, output).await?;
        print(&page, arguments.until.as_deref(), output)?;
        Ok(Exit::Done)
    })
}

async fn read(topic: &str, settings: &Settings, output: &Output) -> Result<Page, Failure> {
    settings
        .with_client(async |client| {
            Ok(noting_delays(client, output, client.read(topic).into_future()).await?)
        })
        .await
}

fn print(page: &Page, until: Option<&str>, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&PageView::from(page));
    }
    for record in &page.records {
        record_line::print(output, record, Details::default())?;
    }
    if let Some(next) = &page.next {
        // A cursor says where the next page begins, and not where the read ends.
        let until = until.map(|end| format!(" --until {end}"));
        let until = until.unwrap_or_default();
        output.note(format_args!("next page: --cursor {next}{until}"));
    }
    Ok(())
}
