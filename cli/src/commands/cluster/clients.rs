//! `quorate cluster clients`: lists the connections of all brokers.

use std::time::Duration;

use quorate::BrokerId;
use quorate::admin::{ClientQuery, ClientReport};
use quorate_json::ClientListView;
use quorate_protocol::ListedClient;

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::delay_notes::rate_text;
use crate::output::{Output, encoding};
use crate::process::runtime;

const HEAD: [&str; 11] = [
    "PRINCIPAL",
    "CLIENT ID",
    "VERSION",
    "ADDRESS",
    "BROKER",
    "VIA",
    "AGE",
    "RTT",
    "IN",
    "OUT",
    "WAITS FOR",
];

/// Arguments of `cluster clients`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Only connections with this text in their principal, client id, version or address
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// Only connections with unusual waits, the longest first
    #[arg(long)]
    waiting: bool,
    /// The most connections to list, up to 1000. Those with the most traffic come first
    #[arg(long, value_name = "N", default_value_t = ClientQuery::LIMIT_DEFAULT)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(ClientQuery::LIMIT_MAX)))]
    limit: u16,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    let query = ClientQuery {
        filter: arguments.filter.unwrap_or_default(),
        waiting: arguments.waiting,
        limit: arguments.limit,
    };

    runtime::run(settings.with_client(async |client| {
        let report = client.admin().clients(&query).await?;
        if output.is_json() {
            output.object(&ClientListView::from(&report))?;
        } else {
            print(&report, output)?;
        }

        for (broker, error) in &report.unanswered {
            let message = format!("the clients of broker {broker} are missing: {error}");
            output.remark(
                &message,
                "see `quorate cluster status`; on a slow link, lower --limit",
            );
        }
        Ok(if report.unanswered.is_empty() {
            Exit::Done
        } else {
            Exit::Partly
        })
    }))
}

fn print(report: &ClientReport, output: &Output) -> Result<(), Failure> {
    if report.clients.is_empty() {
        output.note("no connection matches");
        return Ok(());
    }

    output.table(&HEAD, report.clients.iter().map(row).collect())?;
    output.flush()?;

    let shown = report.clients.len() as u64;
    if report.matching > shown {
        output.note(format_args!(
            "The list has {shown} of {} matching connections. Narrow the search, or raise --limit",
            report.matching
        ));
    }
    Ok(())
}

fn row((broker, client, mean_wait_us): &(BrokerId, ListedClient, Option<u64>)) -> Vec<String> {
    let millis = |micros| format!("{:.1}ms", Duration::from_micros(micros).as_secs_f64() * 1e3);
    let waits_for = client.waits_for.as_ref().map(|cause| match mean_wait_us {
        Some(micros) => format!("{cause} {}ms", micros.div_ceil(1_000)),
        None => cause.to_string(),
    });

    let cells = [
        client.principal.to_string(),
        client.client_id.to_string(),
        client.version.to_string(),
        client.address.to_string(),
        broker.to_string(),
        client.transport.to_string(),
        encoding::rounded_time(client.age_ms / 1_000),
        client.round_trip_us.map(millis).unwrap_or_default(),
        rate_text(client.received),
        rate_text(client.sent),
        waits_for.unwrap_or_default(),
    ];
    let shown = |cell: String| {
        encoding::visible(if cell.is_empty() {
            b"-"
        } else {
            cell.as_bytes()
        })
    };
    cells.map(shown).into()
}
