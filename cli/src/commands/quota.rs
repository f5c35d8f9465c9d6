//! `quorate quota`: limits the rates and connections of principals, and what topics store.

use std::str::FromStr;

use quorate::admin::{Admin, Quota, QuotaReport, TopicQuota};
use quorate_json::{QuotaListView, QuotaView, TopicQuotaView};
use quorate_protocol::TOPIC_QUOTA_PREFIX;

use crate::client::settings::ConnectionOptions;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::output::delay_notes::{rate_text, size_text};
use crate::process::runtime;

/// The value that means no limit.
const NONE: &str = "none";

/// Subcommands of `quota`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create or change a quota; limits that are not given stay unchanged
    Set(SetArguments),
    /// List the quotas with their current usage; without the right monitor, your own
    List(ClusterArguments),
    /// Remove a quota
    Remove(RemoveArguments),
}

/// Arguments of `quota set`.
#[derive(Debug, clap::Args)]
pub(crate) struct SetArguments {
    /// For rates and connections: client/NAME, a prefix such as 'client/team-a/*', or '*'. For what
    /// is stored: topic:NAME, a prefix such as 'topic:team-a.*', or 'topic:*'. All that match share
    /// the quota; the longest pattern wins
    name: String,
    #[command(flatten)]
    limits: LimitOptions,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The limits to change.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
pub(super) struct LimitOptions {
    /// Publish rate limit per broker, such as 20MiB/s, or none
    #[arg(long, value_name = "RATE")]
    pub(super) publish: Option<RateLimit>,
    /// Delivery rate limit per broker, such as 100MiB/s, or none
    #[arg(long, value_name = "RATE")]
    pub(super) deliver: Option<RateLimit>,
    /// Connection limit per broker, or none
    #[arg(long, value_name = "N")]
    pub(super) connections: Option<CountLimit>,
    /// Limit on the bytes that the topics store, counting one replica, such as 100GiB, or none
    #[arg(long, value_name = "SIZE")]
    pub(super) bytes: Option<SizeLimit>,
    /// Limit on the number of topics, or none
    #[arg(long, value_name = "N")]
    pub(super) topics: Option<CountLimit>,
    /// Limit on the partitions of all the topics, or none
    #[arg(long, value_name = "N")]
    pub(super) partitions: Option<CountLimit>,
    /// Fewest replicas that a topic may be given, or none
    #[arg(long, value_name = "N")]
    pub(super) min_replicas: Option<CountLimit>,
}

/// Arguments of `quota remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArguments {
    /// The name of the quota, as `quorate quota list` shows it
    name: String,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The cluster that a subcommand uses.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ClusterArguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Bytes per second, or no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RateLimit(pub(super) Option<u64>);

impl FromStr for RateLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == NONE {
            return Ok(Self(None));
        }
        let rate = values::bytes(text.strip_suffix("/s").unwrap_or(text));
        let expected = "expected bytes per second such as 500KiB/s or 20MiB/s, or none";
        rate.map(|rate| Self(Some(rate))).map_err(|_| expected)
    }
}

/// Bytes, or no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct SizeLimit(pub(super) Option<u64>);

impl FromStr for SizeLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let size = (text != NONE).then(|| values::bytes(text));
        size.transpose()
            .map(Self)
            .map_err(|_| "expected a size such as 500MiB or 100GiB, or none")
    }
}

/// A number, or no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountLimit(pub(super) Option<u32>);

impl FromStr for CountLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let count = (text != NONE).then(|| values::number(text));
        count.transpose().map(Self)
    }
}

impl SetArguments {
    /// Refuses the limits of the other kind of quota.
    fn check(&self) -> Result<(), Failure> {
        let limits = &self.limits;
        let of_principals =
            limits.publish.is_some() || limits.deliver.is_some() || limits.connections.is_some();
        let counts = [limits.topics, limits.partitions, limits.min_replicas];
        let of_topics = limits.bytes.is_some() || counts.iter().any(Option::is_some);
        let is_topic = self.name.starts_with(TOPIC_QUOTA_PREFIX);
        let (message, example) = if is_topic && of_principals {
            (
                "--publish, --deliver and --connections limit principals, not topics",
                "client/team-a/*",
            )
        } else if !is_topic && of_topics {
            (
                "--bytes, --topics, --partitions and --min-replicas limit topics, not principals",
                "topic:team-a.*",
            )
        } else {
            return Ok(());
        };
        Err(Failure::usage(message).with_help(format!("set them for a name such as '{example}'")))
    }
}

pub(crate) fn run(mut command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    if let Command::Set(arguments) = &command {
        arguments.check()?;
    }
    let cluster = std::mem::take(match &mut command {
        Command::Set(arguments) => &mut arguments.cluster,
        Command::List(cluster) => cluster,
        Command::Remove(arguments) => &mut arguments.cluster,
    });
    let settings = invocation.settings(&cluster.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        match &command {
            Command::Set(arguments) => match arguments.name.strip_prefix(TOPIC_QUOTA_PREFIX) {
                Some(pattern) => {
                    let quota = set_of_topics(&admin, pattern, &arguments.limits).await?;
                    print_of_topics(&quota, "has", output)?;
                    warn_if_reached(&quota, output);
                }
                None => {
                    let quota =
                        set_of_principals(&admin, &arguments.name, &arguments.limits).await?;
                    print(&quota, "has", output)?;
                }
            },
            Command::List(_) => {
                let report = admin.quotas().await?;
                list(&report, output)?;
                if !report.unanswered.is_empty() {
                    return Ok(Exit::Partly);
                }
            }
            Command::Remove(RemoveArguments { name, .. }) => {
                let verb = "is removed; it had";
                match name.strip_prefix(TOPIC_QUOTA_PREFIX) {
                    Some(pattern) => {
                        print_of_topics(&admin.remove_topic_quota(pattern).await?, verb, output)?
                    }
                    None => print(&admin.remove_quota(name).await?, verb, output)?,
                }
            }
        }
        Ok(Exit::Done)
    }))
}

pub(super) async fn set_of_principals(
    admin: &Admin,
    principals: &str,
    limits: &LimitOptions,
) -> quorate::Result<Quota> {
    let mut change = admin.set_quota(principals);
    if let Some(RateLimit(rate)) = limits.publish {
        change = change.publish(rate);
    }
    if let Some(RateLimit(rate)) = limits.deliver {
        change = change.deliver(rate);
    }
    if let Some(CountLimit(count)) = limits.connections {
        change = change.connections(count);
    }
    change.await
}

pub(super) async fn set_of_topics(
    admin: &Admin,
    pattern: &str,
    limits: &LimitOptions,
) -> quorate::Result<TopicQuota> {
    let mut change = admin.set_topic_quota(pattern);
    if let Some(SizeLimit(bytes)) = limits.bytes {
        change = change.bytes(bytes);
    }
    if let Some(CountLimit(count)) = limits.topics {
        change = change.topics(count);
    }
    if let Some(CountLimit(count)) = limits.partitions {
        change = change.partitions(count);
    }
    if let Some(CountLimit(count)) = limits.min_replicas {
        change = change.min_replicas(count);
    }
    change.await
}

fn topic_limits(quota: &TopicQuota) -> [String; 4] {
    let count = |count: Option<u32>| count.map(|count| count.to_string());
    let limits = [
        quota.bytes.map(size_text),
        count(quota.topics),
        count(quota.partitions),
        count(quota.min_replicas),
    ];
    limits.map(|limit| limit.unwrap_or_else(|| NONE.to_owned()))
}

fn print_of_topics(quota: &TopicQuota, verb: &str, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&TopicQuotaView::from(quota));
    }
    let (pattern, [bytes, topics, partitions, replicas]) = (&quota.pattern, topic_limits(quota));
    output.line(format_args!(
        "quota {TOPIC_QUOTA_PREFIX}{pattern} {verb} these limits: bytes {bytes}, topics {topics}, partitions {partitions}, min-replicas {replicas}"
    ))
}

fn warn_if_reached(quota: &TopicQuota, output: &Output) {
    let (used, limits) = (quota.used, [quota.topics, quota.partitions]);
    let [topics, partitions] = limits.map(|limit| limit.map(u64::from));
    let uses = [
        ("records", used.bytes, quota.bytes),
        ("topics", used.topics.into(), topics),
        ("partitions", used.partitions.into(), partitions),
    ];
    for (what, used, limit) in uses {
        if limit.is_some_and(|limit| used >= limit) {
            output.note(format_args!(
                "quota {TOPIC_QUOTA_PREFIX}{} refuses new {what}, because it is used up",
                quota.pattern
            ));
        }
    }
}

fn limits(quota: &Quota) -> [String; 3] {
    let limits = [
        quota.publish.map(rate_text),
        quota.deliver.map(rate_text),
        quota.connections.map(|count| count.to_string()),
    ];
    limits.map(|limit| limit.unwrap_or_else(|| NONE.to_owned()))
}

fn print(quota: &Quota, verb: &str, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&QuotaView::from(quota));
    }
    let (name, [publish, deliver, connections]) = (&quota.principals, limits(quota));
    output.line(format_args!(
        "quota {name} {verb} these limits on each broker: publish {publish}, deliver {deliver}, connections {connections}"
    ))
}

fn list(report: &QuotaReport, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&QuotaListView::from(report));
    }
    match (report.quotas.is_empty(), report.topic_quotas.is_empty()) {
        (true, true) => {
            output.note("there are no quotas that you may see: `quorate quota set` creates one");
            Ok(())
        }
        (false, true) => list_of_principals(report, output),
        (true, false) => list_of_topics(&report.topic_quotas, output),
        (false, false) => {
            list_of_principals(report, output)?;
            output.line("")?;
            list_of_topics(&report.topic_quotas, output)
        }
    }
}

fn list_of_topics(quotas: &[TopicQuota], output: &Output) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for quota in quotas {
        let (name, used) = (format!("{TOPIC_QUOTA_PREFIX}{}", quota.pattern), quota.used);
        rows.push(
            [
                &[name.clone(), "limit".to_owned()][..],
                &topic_limits(quota),
            ]
            .concat(),
        );
        rows.push(vec![
            name,
            "used".to_owned(),
            size_text(used.bytes),
            used.topics.to_string(),
            used.partitions.to_string(),
            String::new(),
        ]);
    }
    output.table(
        &[
            "QUOTA",
            "OF",
            "BYTES",
            "TOPICS",
            "PARTITIONS",
            "MIN-REPLICAS",
        ],
        rows,
    )?;
    quotas
        .iter()
        .for_each(|quota| warn_if_reached(quota, output));
    Ok(())
}

fn list_of_principals(report: &QuotaReport, output: &Output) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for quota in &report.quotas {
        let name = [quota.principals.clone(), "limit".to_owned()];
        rows.push([&name[..], &limits(quota), &[String::new()]].concat());
        rows.extend(quota.used.iter().map(|used| {
            vec![
                quota.principals.clone(),
                format!("broker {}", used.broker),
                rate_text(used.publish),
                rate_text(used.deliver),
                used.connections.to_string(),
                used.waiting.to_string(),
            ]
        }));
    }
    let head = [
        "QUOTA",
        "OF",
        "PUBLISH",
        "DELIVER",
        "CONNECTIONS",
        "WAITING",
    ];
    output.table(&head, rows)?;
    for broker in &report.unanswered {
        let message = format!("broker {broker} did not answer, so its usage is missing");
        output.remark(&message, "see `quorate cluster status`");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_bytes_per_second_or_none() {
        assert_eq!("20MiB/s".parse(), Ok(RateLimit(Some(20 << 20))));
        assert_eq!("500kB".parse(), Ok(RateLimit(Some(500_000))));
        assert_eq!("none".parse(), Ok(RateLimit(None)));
        for wrong in ["", "20MiB/m", "-1", "20Mbit/s"] {
            assert!(wrong.parse::<RateLimit>().is_err(), "{wrong}");
        }
    }
}
