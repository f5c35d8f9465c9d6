//! `quorate group parked NAME`: lists the messages that a consumer group has parked.

use std::num::NonZeroUsize;

use quorate::admin::{Admin, ParkedRecords, RecordAddress};
use quorate_json::ParkedView;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::group::incomplete::report;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::{Output, encoding};
use crate::process::runtime;

/// Arguments of `group parked`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only the messages after this one
    #[arg(long, value_name = "TOPIC/PARTITION@OFFSET")]
    after: Option<RecordAddress>,
    /// At most this many messages [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    runtime::run(list(arguments, &settings, &invocation.output))
}

/// Reads page after page. Also returns the error of a page after the first.
async fn pages(
    admin: &Admin,
    arguments: &Arguments,
) -> Result<(ParkedRecords, Option<quorate::Error>), Failure> {
    let name = arguments.name.as_str();
    let topic = arguments.topic.as_deref();
    let wanted = arguments.limit.map_or(usize::MAX, NonZeroUsize::get);
    let limit = |listed: usize| (wanted - listed).min(ParkedRecords::PAGE_MAX);
    let first = admin.list_parked_page(name, topic, arguments.after.as_ref(), limit(0));
    let mut all = first.await?;
    while all.next.is_some() && all.records.len() < wanted {
        let page = admin.list_parked_page(name, topic, all.next.as_ref(), limit(all.records.len()));
        match page.await {
            Ok(page) => {
                all.records.extend(page.records);
                all.total = page.total;
                all.next = page.next;
            }
            Err(error) => return Ok((all, Some(error))),
        }
    }
    Ok((all, None))
}

async fn list(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let (parked, missing) = settings
        .with_client(async |client| pages(&client.admin(), arguments).await)
        .await?;
    let view = ParkedView::new(&arguments.name, &parked);
    if output.is_json() {
        output.object(&view)?;
    } else {
        print(&view, output)?;
    }
    Ok(report(output, missing))
}

fn print(view: &ParkedView<'_>, output: &Output) -> Result<(), Failure> {
    let Some(first) = view.records.first() else {
        let further = if view.total > 0 { "further " } else { "" };
        output.note(format_args!(
            "group {} has no {further}parked messages",
            view.name
        ));
        return Ok(());
    };
    let unknown = || "-".to_owned();
    let rows = view.records.iter().map(|at| {
        vec![
            format!("{}/{}", at.topic, at.partition),
            at.offset.to_string(),
            at.attempts.map_or_else(unknown, |count| count.to_string()),
            at.reason
                .map_or_else(unknown, |why| encoding::visible(why.as_bytes())),
        ]
    });
    output.table(
        &["PARTITION", "OFFSET", "ATTEMPTS", "REASON"],
        rows.collect(),
    )?;
    output.note(format_args!(
        "{} of {} listed. See the first: quorate sub {} --partition {} --from offset:{} --count 1",
        view.records.len(),
        view.total,
        first.topic,
        first.partition,
        first.offset
    ));
    if let Some(next) = &view.next {
        output.note(format_args!("Continue with --after {next}"));
    }
    Ok(())
}
