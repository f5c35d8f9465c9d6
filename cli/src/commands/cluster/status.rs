//! `quorate cluster status`: prints brokers, partitions and alarms once or repeatedly.

use std::time::Duration;

use quorate::Client;
use quorate_json::ClusterView;
use quorate_protocol::FEATURE_LEVELS;

use crate::client::settings;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::acl::OpenCluster;
use crate::commands::cluster::status_report::StatusReport;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;
use crate::process::signals::Stop;

/// Arguments of `cluster status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// List every partition [default: of more than 32, only those that are not healthy]
    #[arg(long)]
    all: bool,
    /// Repeat until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Time between two updates, such as 500ms or 5s
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "1s")]
    #[arg(requires = "watch")]
    interval: Duration,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    if arguments.watch {
        let show = |report: &StatusReport| report.show(output, arguments.all);
        runtime::run(watch(arguments.interval, &settings, output, fetch, show))
    } else {
        runtime::run(once(&settings, output, arguments.all))
    }
}

async fn once(settings: &Settings, output: &Output, all: bool) -> Result<Exit, Failure> {
    let report = settings.with_client(fetch).await?;
    report.show(output, all)?;
    if report.is_down() {
        Ok(Exit::Failed)
    } else {
        Ok(Exit::Done)
    }
}

async fn fetch(client: &Client) -> Result<StatusReport, Failure> {
    let admin = client.admin();
    let status = admin.cluster_status().await?;
    let partitions = admin.cluster_partitions().await?;
    // The dry run is refused while a broker is missing or runs the earlier version.
    let upgraded = status.feature_level < *FEATURE_LEVELS.end()
        && matches!(admin.finalize().dry_run().await, Ok(done) if done.changed);
    Ok(StatusReport {
        cluster: ClusterView::new(&status, &partitions),
        upgraded,
        open: OpenCluster::find(&admin).await?,
    })
}

/// A failed request is printed as a warning and repeated after the interval.
pub(super) async fn watch<R>(
    interval: Duration,
    settings: &Settings,
    output: &Output,
    fetch: impl AsyncFn(&Client) -> Result<R, Failure>,
    show: impl Fn(&R) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let client = settings.connect().await?;
    let watching = async {
        let mut updates = tokio::time::interval(interval.max(Duration::from_millis(10)));
        updates.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            updates.tick().await;
            let report = fetch(&client).await;
            if !output.is_json() && output.is_terminal() {
                output.clear()?;
            }
            match report {
                Ok(report) => show(&report)?,
                Err(failure) => output.warning(&failure),
            }
            if !output.is_json() && !output.is_terminal() {
                output.line("")?;
            }
            output.flush()?;
        }
    };
    let result: Result<Exit, Failure> = tokio::select! {
        result = watching => result,
        () = stop.requested() => Ok(Exit::Done),
        () = output.closed() => Ok(Exit::Done),
    };
    settings::disconnect(&client).await;
    result
}
