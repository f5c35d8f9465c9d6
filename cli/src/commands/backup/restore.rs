//! `quorate backup restore SOURCE...`: creates topics from backups.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate::{Client, ErrorCode};
use quorate_broker::auth::{Credential, Principal, Revocation, Revocations};
use quorate_copy::clock::{micros_of, time_of};
use quorate_copy::{
    Backup, CopyProgress, PlannedTopic, RestoreOptions, RestorePlan, RestoreTime, Store,
    with_cluster_options,
};
use quorate_protocol::quantity::counted;
use serde::Serialize;

use crate::client::principal::own_principal;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::backup::keys::Identities;
use crate::commands::backup::progress;
use crate::commands::backup::store::S3Arguments;
use crate::commands::backup::topics::patterns;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// How often a restore begins, if the newest point expires before it ends.
const ATTEMPTS_MAX: u32 = 3;
const NOT_PROMOTED: &str = "the topics were not promoted, because retention would delete restored \
    records; --yes confirms that";

/// Arguments of `backup restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Directories or s3://BUCKET/PREFIX; each partition comes from the one that has the most of it
    #[arg(value_name = "SOURCE", required = true)]
    sources: Vec<String>,
    /// Restore only these topics and their groups: names or patterns, separated by commas
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    topics: Vec<String>,
    /// Leave out the topics that the cluster has, such as those of an earlier restore with --topics
    #[arg(long)]
    skip_existing: bool,
    /// Leave out the groups and their positions, as for a copy that no group will read
    #[arg(long)]
    skip_groups: bool,
    /// Give the only topic this name
    #[arg(long = "as", value_name = "NAME")]
    rename: Option<String>,
    /// Restore the records that were appended before this time, such as 2027-01-05T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    until: Option<SystemTime>,
    /// Restore this point, not the newest
    #[arg(long, value_name = "N", conflicts_with = "until")]
    point: Option<u64>,
    /// Give the topics this many replicas, not as many as they had
    #[arg(long, value_name = "N")]
    replicas: Option<NonZeroU32>,
    /// Restore a partition that no source has as an empty one
    #[arg(long)]
    allow_empty: bool,
    /// Replace the access rules and quotas even with --topics, or in a cluster that has other
    /// topics
    #[arg(long)]
    rules: bool,
    /// Leave the topics read-only and without retention, until `quorate topic promote`
    #[arg(long)]
    read_only: bool,
    /// Let retention delete restored records that are too old, without asking
    #[arg(short, long)]
    yes: bool,
    /// Show what would be restored, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    identities: Identities,
}

#[derive(Serialize)]
struct RestoreOutput<'a> {
    topics: Vec<RestoredTopic<'a>>,
    skipped: &'a [String],
    rules_replaced: bool,
    revocations_added: usize,
    read_only: bool,
    dry_run: bool,
    lacks: &'a [String],
}

#[derive(Serialize)]
struct RestoredTopic<'a> {
    topic: &'a str,
    partitions: Vec<RestoredPartition<'a>>,
    groups: BTreeMap<&'a str, RestoredGroup>,
}

#[derive(Serialize)]
struct RestoredPartition<'a> {
    partition: usize,
    start: u64,
    end: u64,
    term: u64,
    source: Option<&'a str>,
    time: Option<String>,
}

#[derive(Default, Serialize)]
struct RestoredGroup {
    lag: u64,
    parked: u64,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    if arguments.point.is_some() && arguments.sources.len() > 1 {
        let failure = Failure::usage("--point names a point of one backup");
        return Err(failure.with_help("with several sources, use --until"));
    }
    let mut options = RestoreOptions {
        topics: patterns(&arguments.topics)?,
        ..RestoreOptions::default()
    };
    options.rename.clone_from(&arguments.rename);
    options.allow_empty = arguments.allow_empty;
    options.rules = arguments.rules;
    options.skip_existing = arguments.skip_existing;
    options.skip_groups = arguments.skip_groups;
    options.time = match (arguments.point, arguments.until) {
        (Some(number), _) => RestoreTime::Point(number),
        (None, Some(time)) => RestoreTime::Until(micros_of(time)),
        (None, None) => RestoreTime::Newest,
    };
    let stores = arguments
        .sources
        .iter()
        .map(|source| arguments.s3.store(source));
    let stores = arguments
        .identities
        .apply_to_all(stores.collect::<Result<_, _>>()?)?;
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    let connection = invocation.connection_options(&arguments.connection);
    let result = runtime::run(async {
        let mut begun = BTreeSet::new();
        for _ in 0..ATTEMPTS_MAX {
            let backups = open_all(&stores).await?;
            let restored = Box::pin(async {
                let mut plan = RestorePlan::new(backups.clone(), &options).await?;
                note_left_behind(&mut plan, &mut begun);
                let work = async |client: &Client| {
                    Box::pin(restore(
                        plan,
                        client,
                        &settings,
                        arguments,
                        &connection,
                        output,
                    ))
                    .await
                };
                settings.with_client(work).await
            });
            let restored = restored.await;
            let is_damage = restored
                .as_ref()
                .is_err_and(|failure| failure.code() == ErrorCode::CORRUPT_BATCH);
            if !is_damage || !has_expired(&backups, options.time).await? {
                return restored;
            }
            if options.time != RestoreTime::Newest {
                break;
            }
            output.note("the point has expired during the restore; going on with the newest one");
        }
        let help = "repeat the command with a later point; stop the writer, or give --keep a longer period than a restore takes";
        Err(quorate_copy::Error::refused("the point has expired during the restore", help).into())
    });
    result.map_err(|failure| match failure.help() {
        Some(help) => {
            let help = with_cluster_options(help, &connection);
            failure.with_help(help)
        }
        None => failure,
    })
}

async fn open_all(stores: &[Store]) -> Result<Vec<Backup>, Failure> {
    let mut backups = Vec::new();
    for store in stores {
        backups.push(Backup::open(store.clone()).await?);
    }
    Ok(backups)
}

async fn has_expired(backups: &[Backup], time: RestoreTime) -> Result<bool, Failure> {
    for backup in backups {
        if backup.has_expired(time).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Names the topics that an earlier attempt has `begun`, and that the later point lacks.
fn note_left_behind(plan: &mut RestorePlan, begun: &mut BTreeSet<String>) {
    let planned: BTreeSet<_> = plan.topics.iter().map(|topic| topic.name.clone()).collect();
    plan.lacks.extend(begun.difference(&planned).map(|name| {
        format!(
            "{name} is only in a point that has expired; what was restored of it stays read-only"
        )
    }));
    begun.extend(planned);
}

async fn restore(
    mut plan: RestorePlan,
    client: &Client,
    settings: &Settings,
    arguments: &Arguments,
    connection: &str,
    output: &Output,
) -> Result<Exit, Failure> {
    let target = quorate_copy::TargetCluster::new(client).with_replicas(arguments.replicas);
    plan.check(&target).await?;
    for lack in &mut plan.lacks {
        *lack = with_cluster_options(lack, connection);
    }
    if let Some(name) = own_revoked_name(&plan, settings, &own_principal(client).await?) {
        let message = format!(
            "the backup revokes the certificate of {name}, with which this restore runs; nothing was changed"
        );
        return Err(quorate_copy::Error::refused(
            message,
            "restore as another administrator: `quorate cert token --role admin --name NAME` prints the token for `quorate join`",
        )
        .into());
    }

    let mut read_only = arguments.read_only;
    if !arguments.dry_run {
        let progress = CopyProgress::default();
        let written = progress::show(output, &progress, plan.write(&target, &progress)).await;
        written.map_err(|error| {
            for lack in &plan.lacks {
                output.note(format_args!("incomplete: {lack}"));
            }
            if plan.replaces_rules() {
                output.note("the cluster may already have the access rules and quotas of the backup");
            }
            output.note(if plan.has_begun() {
                "the restore has stopped: any topic that it has created stays read-only, and the same command continues"
            } else {
                "the restore has stopped before it created a topic"
            });
            Failure::from(error)
        })?;

        if !read_only && !accepts_retention(&plan.expiring(&target).await?, arguments.yes, output)?
        {
            plan.lacks.push(NOT_PROMOTED.to_owned());
            read_only = true;
        }
        if !read_only {
            plan.promote(&target).await?;
        }
    }

    let restored = RestoreOutput {
        topics: plan
            .topics
            .iter()
            .map(RestoredTopic::of)
            .collect::<Result<_, _>>()?,
        skipped: &plan.skipped,
        rules_replaced: plan.replaces_rules(),
        revocations_added: plan.revocations().len(),
        read_only,
        dry_run: arguments.dry_run,
        lacks: &plan.lacks,
    };
    warn_of_idle_groups(&restored, arguments, output);
    if let Some(name) = &arguments.rename {
        output.remark(
            &format!("result ids include the topic's name, so the records of {name} get new ones, and a group that handles a record again stores its results twice"),
            "to keep the result ids, restore the topic under its own name",
        );
    }

    if output.is_json() {
        output.object(&restored)?;
    } else {
        print(&restored, &plan, arguments, output)?;
    }
    Ok(if plan.lacks.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

/// The members of a group go on reading the original, so its lag on a renamed topic stays.
fn warn_of_idle_groups(restored: &RestoreOutput<'_>, arguments: &Arguments, output: &Output) {
    let groups = restored.topics.iter().flat_map(|topic| topic.groups.keys());
    let groups: Vec<_> = groups.copied().collect();
    if let Some(name) = &arguments.rename
        && !groups.is_empty()
    {
        output.remark(
            &format!("these groups get positions in {name}, and their lag there raises alerts: {}", groups.join(", ")),
            "if they will not read that topic, delete it after use, or restore it with --skip-groups",
        );
    }
}

/// The principal of this command, if the revocations of the plan would lock it out. It may be the
/// only administrator.
fn own_revoked_name(
    plan: &RestorePlan,
    settings: &Settings,
    principal: &Principal,
) -> Option<String> {
    let certificate = settings.certificate()?;
    let name = principal.short_name();
    let own = plan.revocations().iter();
    let own = own.filter(|revocation| revocation.principal == name);
    let list = own.map(|revocation| Revocation {
        principal: name.clone(),
        serial: revocation.serial.clone().unwrap_or_default(),
        issued_until_us: revocation.issued_until_us,
        banned: revocation.banned,
    });
    let revocations = Revocations {
        version: 1,
        list: list.collect(),
    };
    let checked = revocations.check(Credential {
        principal,
        issued: certificate.issued.duration_since(UNIX_EPOCH).ok(),
        serial: &certificate.serial,
    });
    checked.is_err().then_some(name)
}

fn accepts_retention(expiring: &[String], yes: bool, output: &Output) -> Result<bool, Failure> {
    for topic in expiring {
        let help = "to keep them, leave the topics read-only, raise the retention with `quorate topic set`, then run `quorate topic promote`";
        output.remark(topic, help);
    }

    let question = "promote the topics, so that retention deletes these records?";
    Ok(expiring.is_empty() || yes || (Output::can_ask() && output.confirm(question)?))
}

impl<'a> RestoredTopic<'a> {
    fn of(topic: &'a PlannedTopic) -> Result<Self, Failure> {
        let mut groups = BTreeMap::<_, RestoredGroup>::new();
        let mut partitions = Vec::new();
        for (number, partition) in topic.point.partitions.iter().enumerate() {
            for stored in &partition.positions {
                let position = stored.decode()?.clamp(partition.end);
                let group = groups.entry(stored.group.as_str()).or_default();
                group.lag += position.lag(partition.end);
                group.parked += position.parked_count();
            }
            let origin = topic.origin(number);
            partitions.push(RestoredPartition {
                partition: number,
                start: partition.start.get(),
                end: partition.end.get(),
                term: partition.term.get(),
                source: origin.map(|(source, _)| source),
                time: origin.map(|(_, time)| quorate_json::timestamp(time_of(time))),
            });
        }
        Ok(Self {
            topic: &topic.name,
            partitions,
            groups,
        })
    }
}

fn print(
    restored: &RestoreOutput<'_>,
    plan: &RestorePlan,
    arguments: &Arguments,
    output: &Output,
) -> Result<(), Failure> {
    for (topic, planned) in restored.topics.iter().zip(&plan.topics) {
        let times =
            (0..topic.partitions.len()).filter_map(|number| Some(planned.origin(number)?.1));
        let time = times
            .min()
            .map(|time| format!(" up to {}", quorate_json::seconds(time_of(time))));
        let partitions = counted(topic.partitions.len(), "partition");
        output.line(format_args!(
            "{}: {partitions}{}",
            topic.topic,
            time.unwrap_or_default()
        ))?;
        for RestoredPartition {
            partition,
            start,
            end,
            term,
            source,
            ..
        } in &topic.partitions
        {
            let source = source.filter(|_| arguments.sources.len() > 1);
            let source = source.map(|source| format!(", term {term}, from {source}"));
            output.line(format_args!(
                "  partition {partition}: log start {start}, end {end}{}",
                source.unwrap_or_default()
            ))?;
        }
        for (name, RestoredGroup { lag, parked }) in &topic.groups {
            let parked = (*parked > 0).then(|| format!(", with {parked} parked"));
            let lag = counted(*lag, "record");
            output.line(format_args!(
                "  group {name} continues {lag} before the end{}",
                parked.unwrap_or_default()
            ))?;
        }
    }
    print_summary(restored, arguments, output)
}

fn print_summary(
    restored: &RestoreOutput<'_>,
    arguments: &Arguments,
    output: &Output,
) -> Result<(), Failure> {
    for topic in restored.skipped {
        output.line(format_args!("{topic}: skipped, because it exists"))?;
    }
    for lack in restored.lacks {
        output.line(format_args!("incomplete: {lack}"))?;
    }
    let topics = counted(restored.topics.len(), "topic");
    let rules = match (restored.rules_replaced, restored.revocations_added) {
        (true, _) => ", with the access rules, quotas and revocations".to_owned(),
        (false, 0) => String::new(),
        (false, added) => format!(", with {}", counted(added, "revocation")),
    };
    output.line(match (restored.dry_run, restored.read_only) {
        (true, _) if arguments.until.is_some() => {
            format!(
                "would restore {topics}{rules}, and add the records between these ends and --until"
            )
        }
        (true, _) => format!("would restore {topics}{rules}"),
        (false, true) => {
            format!("restored {topics}{rules}; read-only until `quorate topic promote`")
        }
        (false, false) => format!("restored {topics}{rules}"),
    })
}
