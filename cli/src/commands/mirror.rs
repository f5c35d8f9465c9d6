//! `quorate mirror`: keeps read-only copies of a cluster's topics in a standby cluster.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use quorate::ErrorCode;
use quorate_copy::clock::{age_of, time_of};
use quorate_copy::{CopyProgress, Error, Mirror, MirrorRound, SourceCluster, TargetCluster};
use quorate_protocol::internal::millis;
use quorate_protocol::quantity::{counted, rounded_size};
use serde::Serialize;

use crate::client::settings::{self, ConnectionOptions};
use crate::commands::backup::retry::until_started;
use crate::commands::backup::topics::patterns;
use crate::commands::backup::{create, progress};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::process::copy_metrics::MetricsOption;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

/// While nothing changes for the worse or the better, the text output has one line in this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Arguments of `mirror`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Context of the cluster that is copied; it needs the right to make backups
    #[arg(long, value_name = "CONTEXT")]
    from: String,
    /// Context of an administrator of the standby
    #[arg(long, value_name = "CONTEXT")]
    to: String,
    /// Copy only these topics and their groups: names or patterns such as 'orders.*', separated by
    /// commas
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    topics: Vec<String>,
    /// Time from the start of one round to the next
    #[arg(long, value_name = "TIME", value_parser = create::every, default_value = "1s")]
    every: Duration,
    /// Also replace the standby's access rules and quotas by those of the source. Revocations are
    /// always added
    #[arg(long)]
    rules: bool,
    /// Run one round; exit status 0 only if the standby has everything that was acknowledged before
    #[arg(long, conflicts_with_all = ["every", "metrics_listen"])]
    once: bool,
    /// Make a cluster that has topics of its own the standby. Later runs know it by its copies
    #[arg(long, requires = "once")]
    adopt: bool,
    /// Do not ask before --adopt changes the standby's groups, or widens rules or quotas
    #[arg(short, long, requires = "adopt")]
    yes: bool,
    /// Give new copies this many replicas, not as many as their source has
    #[arg(long, value_name = "N")]
    replicas: Option<NonZeroU32>,
    /// Read at most this much from the source, such as 50MiB/s
    #[arg(long, value_name = "RATE", value_parser = create::rate)]
    rate: Option<NonZeroU64>,
    #[command(flatten)]
    metrics: MetricsOption,
}

/// A round, as the command prints it. Records and bytes count from its start.
#[derive(Serialize)]
struct RoundOutput<'a> {
    began: String,
    complete: bool,
    lag_ms: Option<u64>,
    topics: usize,
    records: u64,
    bytes: u64,
    lacks: &'a [String],
    missed: &'a [String],
    ended: &'a [String],
    notes: &'a [String],
}

pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let output = &invocation.output;
    logging::start_member(invocation.verbose, output.is_json());
    let topics = patterns(&arguments.topics)?;
    let of_context = |name: &String| {
        let options = ConnectionOptions {
            context: Some(name.clone()),
            ..ConnectionOptions::default()
        };
        invocation.settings(&options)
    };
    let (from, to) = (of_context(&arguments.from)?, of_context(&arguments.to)?);
    if let Some((key, source)) = from.overriding_target()
        && to.overriding_target().is_some()
    {
        let message = format!("`{key}` would make the source and the standby the same cluster");
        let failure = Failure::usage(message).with_cause(source.to_string());
        return Err(
            failure.with_help("remove it: a mirror takes the addresses from its two contexts")
        );
    }
    runtime::run(async {
        let mut stop = Stop::listen()?;
        let progress = CopyProgress::default();
        let metrics = arguments
            .metrics
            .serve("mirror", arguments.every, &progress)?;
        let mut clients = Vec::new();
        let start = async || -> Result<_, Failure> {
            for earlier in std::mem::take(&mut clients) {
                settings::disconnect(&earlier).await;
            }
            let source = from.connect().await?;
            clients.push(source.clone());
            let target = to.connect().await?;
            clients.push(target.clone());
            let source =
                SourceCluster::new(&source, topics.clone(), arguments.rate, progress.clone());
            let target = TargetCluster::new(&target).with_replicas(arguments.replicas);
            Ok(Mirror::open(source, target, topics.clone(), arguments.rules).await?)
        };
        let work = async {
            let mirror = until_started(!arguments.once, &progress, output, start).await?;
            let mirror = mirror
                .with_contexts(&arguments.from, &arguments.to)
                .with_adoption(arguments.adopt);
            rounds(mirror, arguments, &progress, output).await
        };
        let result = tokio::select! {
            result = Box::pin(work) => result,
            never = metrics => match never {},
            () = stop.requested() => Ok(if arguments.once { Exit::Interrupted } else { Exit::Done }),
        };
        for client in &clients {
            settings::disconnect(client).await;
        }
        result
    })
}

async fn rounds(
    mut mirror: Mirror,
    arguments: &Arguments,
    progress: &CopyProgress,
    output: &Output,
) -> Result<Exit, Failure> {
    let mut reported: Option<([Vec<String>; 3], _)> = None;
    loop {
        let began = clock::now();
        match progress::show(output, progress, mirror.round()).await {
            Ok(round) if round.is_promoted => {
                let Arguments { from, to, .. } = arguments;
                let message = format!("the copies in `{to}` were promoted, so the mirror stops");
                return Err(Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Partly, message).with_help(
                    format!(
                        "if `{from}` still runs, run `quorate cluster fence --context {from}`; to mirror it again, delete these topics in `{to}`"
                    ),
                ));
            }
            Ok(round) if round.needs_confirmation => {
                confirm_adoption(&round.lacks, arguments, output)?;
                mirror.confirm();
                continue;
            }
            Ok(round) => {
                let state = [
                    round.lacks.clone(),
                    round.ended.clone(),
                    round.notes.clone(),
                ];
                let is_known = reported.as_ref().is_some_and(|(known, when)| {
                    *known == state && clock::since(*when) < REPORT_INTERVAL
                });
                if output.is_json() || !is_known || !round.missed.is_empty() {
                    print(&round, progress, output)?;
                    reported = Some((state, began));
                }
                if arguments.once {
                    return exit_of(&round, arguments);
                }
            }
            // With this status, the service of the package is not started again.
            Err(Error::Refused { message, help }) => {
                return Err(
                    Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Usage, message)
                        .with_help(help),
                );
            }
            Err(error) if arguments.once => return Err(error.into()),
            Err(error) => {
                output.warning(&error.into());
                reported = None;
            }
        }
        tokio::time::sleep(arguments.every.saturating_sub(clock::since(began))).await;
    }
}

/// Without a terminal, only `--yes` accepts: these changes can delete records or admit clients.
fn confirm_adoption(
    changes: &[String],
    arguments: &Arguments,
    output: &Output,
) -> Result<(), Failure> {
    for change in changes {
        output.remark(change, "this affects the cluster's own clients");
    }
    let to = &arguments.to;
    if arguments.yes
        || (Output::can_ask() && output.confirm(&format!("make these changes in `{to}`?"))?)
    {
        return Ok(());
    }
    let message = format!(
        "--adopt would change groups, or widen rules or quotas of `{to}`; nothing was changed"
    );
    let failure = Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Usage, message);
    Err(failure.with_help("check --from and --to; to accept the changes, add --yes"))
}

fn exit_of(round: &MirrorRound, arguments: &Arguments) -> Result<Exit, Failure> {
    if !round.has_chosen && !arguments.topics.is_empty() {
        let failure = Failure::new(
            ErrorCode::UNKNOWN_TOPIC,
            Exit::Failed,
            "no topic matches --topics",
        );
        return Err(failure.with_help(format!("quorate topic list --context {}", arguments.from)));
    }
    Ok(if round.lacks.is_empty() && round.missed.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

fn print(round: &MirrorRound, progress: &CopyProgress, output: &Output) -> Result<(), Failure> {
    let counters = progress.get();
    let lag = counters.complete_until_us.map(age_of);
    if output.is_json() {
        output.object(&RoundOutput {
            began: quorate_json::timestamp(time_of(round.began_us)),
            complete: round.lacks.is_empty(),
            lag_ms: lag.map(millis),
            topics: round.topics,
            records: counters.records,
            bytes: counters.bytes,
            lacks: &round.lacks,
            missed: &round.missed,
            ended: &round.ended,
            notes: &round.notes,
        })?;
        return output.flush();
    }
    output.line(format_args!(
        "{}: {}, {} and {} copied so far, {}",
        quorate_json::seconds(time_of(round.began_us)),
        counted(round.topics, "topic"),
        counted(counters.records, "record"),
        rounded_size(counters.bytes),
        lag.map_or_else(
            || "not complete yet".to_owned(),
            |lag| format!("{:.1} s behind", lag.as_secs_f64())
        ),
    ))?;
    for line in round
        .lacks
        .iter()
        .chain(&round.missed)
        .chain(&round.ended)
        .chain(&round.notes)
    {
        output.line(format_args!("  {line}"))?;
    }
    output.flush()
}
