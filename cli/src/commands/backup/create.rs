//! `quorate backup create DEST`: adds one point to a backup, or one after the other.

use std::num::NonZeroU64;
use std::time::Duration;

use quorate::{Client, ErrorCode};
use quorate_copy::{Backup, BackupJob, CopyProgress, Error, Expiry, SourceCluster, Store};
use quorate_protocol::matches_pattern;

use crate::client::settings::{self, ConnectionOptions};
use crate::commands::backup::keys::Recipients;
use crate::commands::backup::point::PointOutput;
use crate::commands::backup::retry::{RETRY, until_started};
use crate::commands::backup::store::{S3Arguments, note_new_backup};
use crate::commands::backup::topics::patterns;
use crate::commands::backup::{progress, prune};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::copy_metrics::MetricsOption;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

const EVERY_MIN: Duration = Duration::from_millis(100);
/// `--follow` expires points twenty times within `--keep`, and at least this often.
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// While the store fails, which a full one does, points are expired this often.
const EXPIRY_RETRY: Duration = Duration::from_secs(60);

/// Arguments of `backup create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DEST")]
    destination: String,
    /// Copy only these topics and their groups: names or patterns such as 'orders.*', separated by
    /// commas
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
    #[arg(long, value_name = "TIME", value_parser = prune::keep)]
    keep: Option<Duration>,
    /// Copy these topics from their start, so that the new point needs none of their earlier files
    #[arg(
        long,
        value_name = "TOPICS",
        value_delimiter = ',',
        conflicts_with = "follow"
    )]
    anew: Vec<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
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

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let topics = patterns(&arguments.topics)?;
    let store = arguments.s3.store(&arguments.destination)?;
    let store = arguments.recipients.apply(store)?;
    let settings = invocation.settings(&arguments.connection)?;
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
            let source =
                || SourceCluster::new(&client, topics.clone(), arguments.rate, progress.clone());
            let opened = open(
                &client,
                arguments,
                source,
                store.clone(),
                &invocation.output,
            )
            .await;
            if opened.is_err() {
                settings::disconnect(&client).await;
            }
            Ok((client, opened?))
        };
        let opening = until_started(arguments.follow, &progress, &invocation.output, start);
        let (client, mut job) = tokio::select! {
            opened = Box::pin(opening) => opened?,
            never = &mut metrics => match never {},
            () = stop.requested() => return stopped(arguments),
        };
        if job.is_new() {
            note_new_backup(&store, &invocation.output);
        }
        let result = tokio::select! {
            result = Box::pin(rounds(&mut job, arguments, &progress, &invocation.output)) => result,
            never = &mut metrics => match never {},
            () = stop.requested() => stopped(arguments),
        };
        if let Err(error) = job.close().await {
            invocation.output.warning(&error.into());
        }
        settings::disconnect(&client).await;
        result
    })
}

fn stopped(arguments: &Arguments) -> Result<Exit, Failure> {
    if arguments.follow {
        Ok(Exit::Done)
    } else {
        Err(Failure::silent(Exit::Interrupted))
    }
}

async fn open(
    client: &Client,
    arguments: &Arguments,
    source: impl Fn() -> SourceCluster,
    store: Store,
    output: &Output,
) -> Result<BackupJob, Failure> {
    // A follower may wait for its topics; a single run would write an empty point. If other names
    // match, the round names this one.
    if !arguments.follow && !arguments.topics.is_empty() {
        check_any_matches(client, &arguments.topics).await?;
    }
    for pattern in &arguments.anew {
        match check_any_matches(client, std::slice::from_ref(pattern)).await {
            // `verify` has no cluster, so it also names topics that were deleted since.
            Err(failure)
                if failure.code() == ErrorCode::UNKNOWN_TOPIC
                    && Box::pin(is_in_newest_point(&store, pattern)).await =>
            {
                output.remark(
                    &format!("{pattern} is not in the cluster any more"),
                    "the new point leaves it out; only earlier points have its records",
                );
            }
            checked => checked?,
        }
    }
    let anew = patterns(&arguments.anew)?;
    let mut opened = Box::pin(BackupJob::open(source(), store.clone())).await;
    // A full bucket refuses even the lease.
    if let (Err(Error::Store { .. }), Some(keep)) = (&opened, arguments.keep) {
        let expiry = Box::pin(BackupJob::prune_unopened(&source(), store.clone(), keep)).await;
        let (_, freed_files) = report_expiry(expiry, output);
        if freed_files > 0 {
            opened = Box::pin(BackupJob::open(source(), store)).await;
        }
    }
    Ok(opened?.with_keep(arguments.keep).with_anew(anew))
}

/// Also `false` if there is no such point, or it cannot be read: the name is then refused.
async fn is_in_newest_point(store: &Store, pattern: &str) -> bool {
    let newest = async {
        let backup = Backup::open(store.clone().without_decryption()).await?;
        backup.point(*backup.points().end()).await
    };
    newest.await.is_ok_and(|point| {
        let mut topics = point.topics.iter();
        topics.any(|topic| matches_pattern(pattern, &topic.name))
    })
}

async fn check_any_matches(client: &Client, patterns: &[String]) -> Result<(), Failure> {
    let all = client.admin().inventory().await?;
    let hidden = all.hidden.iter().map(|(_, name, _)| name);
    let mut names = all.topics.iter().map(|topic| &topic.name).chain(hidden);
    if names.any(|name| {
        patterns
            .iter()
            .any(|pattern| matches_pattern(pattern, name))
    }) {
        return Ok(());
    }
    let message = format!("no topic matches {}", patterns.join(","));
    let failure = Failure::new(ErrorCode::UNKNOWN_TOPIC, Exit::Failed, message);
    Err(failure.with_help("`quorate topic list` shows the topics"))
}

async fn rounds(
    job: &mut BackupJob,
    arguments: &Arguments,
    progress: &CopyProgress,
    output: &Output,
) -> Result<Exit, Failure> {
    let (mut expired, mut may_repeat) = (None, true);
    loop {
        let began = clock::now();
        let was_fenced = job.is_fenced();
        let result = progress::show(output, progress, job.round(arguments.follow)).await;
        if job.is_fenced() && !was_fenced {
            output.remark(
                "the cluster is fenced, so this backup lacks what programs write to its standby",
                "if the standby has taken over, back it up into a new destination",
            );
        }
        if let Ok(Some(point)) = &result {
            PointOutput::of(point, job.last_round().1).print(output)?;
            output.flush()?;
        }
        // First, so that points with intact files do not expire if this finds a damaged one.
        let merged = match &result {
            Ok(_) => job.merge().await,
            Err(_) => Ok(()),
        };
        let since_expiry = expired.filter(|_| arguments.follow).map(clock::since);
        let keep = arguments
            .keep
            .filter(|keep| is_expiry_due(*keep, since_expiry, result.as_ref().err()));
        expired = keep.map_or(expired, |_| Some(began));
        let (has_expired, freed_files) = match keep {
            Some(keep) => report_expiry(Box::pin(job.prune(keep)).await, output),
            None => (true, 0),
        };
        let pause = match result {
            Ok(_) => match merged {
                // The writer has named the file, and the next round copies its topic anew.
                Err(Error::Damaged { .. })
                    if arguments.follow || std::mem::take(&mut may_repeat) =>
                {
                    Duration::ZERO
                }
                merged => {
                    let is_done = job.last_round().0.is_lossless() && has_expired && merged.is_ok();
                    if let Err(error) = merged {
                        output.warning(
                            &Failure::from(error).with_cause("small files could not be merged"),
                        );
                    }
                    if !arguments.follow {
                        return Ok(if is_done { Exit::Done } else { Exit::Partly });
                    }
                    arguments.every
                }
            },
            // The store may have been full.
            Err(error)
                if !arguments.follow && freed_files > 0 && std::mem::take(&mut may_repeat) =>
            {
                output.warning(&error.into());
                output.note("trying again with the space of the deleted points");
                Duration::ZERO
            }
            Err(error) if !arguments.follow || is_final(&error) => return Err(error.into()),
            Err(error) => {
                output.warning(&error.into());
                if let Some(lag) = progress.lag() {
                    output.note(format_args!(
                        "the backup is {} s behind; trying again",
                        lag.as_secs()
                    ));
                }
                arguments.every.min(RETRY)
            }
        };
        tokio::time::sleep(pause.saturating_sub(clock::since(began))).await;
    }
}

/// `since` is the time since the last expiry of a follower.
fn is_expiry_due(keep: Duration, since: Option<Duration>, error: Option<&Error>) -> bool {
    let interval = match error {
        None => EXPIRY_INTERVAL_MAX,
        Some(Error::Store { .. }) => EXPIRY_RETRY,
        Some(_) => return false,
    };
    since.is_none_or(|since| since >= interval.min(keep / 20))
}

/// Whether another round would fail in the same way.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Cluster(error) => !error.is_retryable(),
        Error::Store { .. } | Error::Damaged { .. } => false,
        _ => true,
    }
}

/// Returns whether all old points are gone, and the number of deleted files.
fn report_expiry(expiry: Result<Expiry, Error>, output: &Output) -> (bool, u64) {
    match expiry {
        Ok(expiry) => {
            if expiry.points + expiry.files > 0 {
                output.note(format_args!("--keep deleted {}", prune::describe(&expiry)));
            }
            (prune::exit_of(&expiry, output) == Exit::Done, expiry.files)
        }
        Err(error) => {
            let cause = "--keep could not delete the old points; without the right to delete, leave that to `quorate backup prune`";
            output.warning(&Failure::from(error).with_cause(cause));
            (false, 0)
        }
    }
}
