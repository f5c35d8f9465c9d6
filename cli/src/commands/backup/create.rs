//! `quorate backup create DEST`: adds one point to a backup, or one after the other.

use std::num::NonZeroU64;
use std::time::Duration;

use quorate::{Client, ErrorCode};
use quorate_copy::{BackupJob, CopyProgress, Error, SourceCluster, Store};
use quorate_protocol::quantity::counted;
use quorate_protocol::{TopicPatterns, matches_pattern};

use crate::client::settings::{self, PrivateKey, Target};
use crate::commands::backup::keys::Recipients;
use crate::commands::backup::point::PointOutput;
use crate::commands::backup::progress;
use crate::commands::backup::retry::{RETRY, until_started};
use crate::commands::backup::store::{S3Arguments, note_new_backup};
use crate::commands::backup::topics::patterns;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::copy_metrics::MetricsOption;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

const EVERY_MIN: Duration = Duration::from_millis(100);

/// Arguments of `backup create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DEST")]
    destination: String,
    /// Copy only these topics: names or patterns such as 'orders.*', separated by commas
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    topics: Vec<String>,
    /// Read at most this much from the cluster, such as 50MiB/s
    #[arg(long, value_name = "RATE", value_parser = rate)]
    rate: Option<NonZeroU64>,
    /// Keep adding points until the command is stopped
    #[arg(long)]
    follow: bool,
    /// Time from the start of one round of --follow to the next
    #[arg(long, value_name = "TIME", value_parser = every, default_value = "10s", requires = "follow")]
    every: Duration,
    /// Delete what is not needed to restore any moment of this last period, such as 30d
    #[arg(long, value_name = "TIME", value_parser = keep)]
    keep: Option<Duration>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    recipients: Recipients,
    #[command(flatten)]
    metrics: MetricsOption,
}

pub(crate) fn rate(text: &str) -> Result<NonZeroU64, String> {
    let bytes = values::bytes(text.strip_suffix("/s").unwrap_or(text)).ok();
    bytes
        .and_then(NonZeroU64::new)
        .ok_or_else(|| "expected a rate above 0, such as 50MiB/s".to_owned())
}

pub(crate) fn every(text: &str) -> Result<Duration, String> {
    let time = Some(values::duration(text)?).filter(|time| *time >= EVERY_MIN);
    time.ok_or_else(|| format!("expected at least {EVERY_MIN:?}"))
}

/// A number alone would be seconds, and would delete what was meant to be kept for days.
fn keep(text: &str) -> Result<Duration, String> {
    match text.ends_with(|last: char| last.is_ascii_digit()) {
        true => Err("expected a time with its unit, such as 30d or 12h".to_owned()),
        false => values::duration(text),
    }
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let topics = patterns(&arguments.topics)?;
    let store = arguments.s3.store(&arguments.destination)?;
    let store = arguments.recipients.apply(store)?;
    let settings = invocation.settings(
        arguments.target.clone(),
        Some(arguments.private_key.clone()),
    )?;
    runtime::run(async {
        let mut stop = Stop::listen()?;
        let progress = CopyProgress::default();
        let mut metrics = Box::pin(arguments.metrics.serve(
            "backup",
            arguments.every,
            &progress,
        )?);
        let start = async || -> Result<_, Failure> {
            let client = settings.connect().await?;
            let opened = open(&client, arguments, topics.clone(), store.clone(), &progress).await;
            if opened.is_err() {
                settings::disconnect(&client).await;
            }
            Ok((client, opened?))
        };
        let opening = until_started(arguments.follow, &progress, &invocation.output, start);
        let (client, mut job) = tokio::select! {
            opened = Box::pin(opening) => opened?,
            never = &mut metrics => match never {},
            () = stop.requested() => return Err(Failure::silent(Exit::Interrupted)),
        };
        if job.is_new() {
            note_new_backup(&store, &invocation.output);
        }
        let result = tokio::select! {
            result = Box::pin(rounds(&mut job, arguments, &progress, &invocation.output)) => result,
            never = &mut metrics => match never {},
            () = stop.requested() => match arguments.follow {
                true => Ok(Exit::Done),
                false => Err(Failure::silent(Exit::Interrupted)),
            },
        };
        if let Err(error) = job.close().await {
            invocation.output.warning(&error.into());
        }
        settings::disconnect(&client).await;
        result
    })
}

async fn open(
    client: &Client,
    arguments: &Arguments,
    topics: Option<TopicPatterns>,
    store: Store,
    progress: &CopyProgress,
) -> Result<BackupJob, Failure> {
    // A follower may wait for its topics; a single run would report success for a typing error.
    if !arguments.follow && topics.is_some() {
        let existing = client.copies().topics().await?;
        let matches = |pattern: &&String| {
            existing
                .iter()
                .any(|topic| matches_pattern(pattern, &topic.name))
        };
        if let Some(pattern) = arguments.topics.iter().find(|pattern| !matches(pattern)) {
            let failure = Failure::new(
                ErrorCode::UNKNOWN_TOPIC,
                Exit::Failed,
                format!("no topic matches {pattern}"),
            );
            return Err(failure.with_help("`quorate topic list` shows the topics"));
        }
    }
    let source = SourceCluster::new(client, topics, arguments.rate, progress.clone());
    Ok(BackupJob::open(source, store).await?)
}

async fn rounds(
    job: &mut BackupJob,
    arguments: &Arguments,
    progress: &CopyProgress,
    output: &Output,
) -> Result<Exit, Failure> {
    loop {
        let began = clock::now();
        let (exit, pause) =
            match progress::show(output, progress, job.round(arguments.follow)).await {
                Ok(None) => (Exit::Done, arguments.every),
                Ok(Some(point)) => {
                    let printed = PointOutput::of(&point);
                    printed.print(output)?;
                    output.flush()?;
                    // An incomplete point is no replacement for older ones.
                    let whole =
                        printed.incomplete.is_empty() && expire(job, arguments.keep, output).await;
                    let exit = if whole && printed.missed.is_empty() {
                        Exit::Done
                    } else {
                        Exit::Partly
                    };
                    (exit, arguments.every)
                }
                Err(error) if !arguments.follow || is_final(&error) => return Err(error.into()),
                Err(error) => {
                    output.warning(&error.into());
                    if let Some(lag) = progress.lag().filter(|_| !output.is_json()) {
                        output.note(format_args!(
                            "the backup is {} s behind; trying again",
                            lag.as_secs()
                        ));
                    }
                    (Exit::Failed, arguments.every.min(RETRY))
                }
            };
        if !arguments.follow {
            return Ok(exit);
        }
        tokio::time::sleep(pause.saturating_sub(clock::since(began))).await;
    }
}

/// Whether another round would fail in the same way.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Cluster(error) => !error.is_retryable(),
        Error::Store { .. } => false,
        _ => true,
    }
}

/// Returns whether it has succeeded.
async fn expire(job: &mut BackupJob, keep: Option<Duration>, output: &Output) -> bool {
    let Some(keep) = keep else {
        return true;
    };
    match job.expire(keep).await {
        Ok(points) => tracing::info!("deleted {}", counted(points, "old point")),
        Err(error) => {
            output.warning(
                &Failure::from(error).with_cause("--keep could not delete the old points"),
            );
            return false;
        }
    }
    true
}
