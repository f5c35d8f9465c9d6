//! `quorate quota`: limits the rates and connections of principals.

use std::str::FromStr;

use quorate::{Admin, Quota, QuotaReport};
use quorate_json::{QuotaListView, QuotaView};

use crate::client::settings::{PrivateKey, Target};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::output::quota_notes::rate_text;
use crate::process::runtime;

/// The value that means no limit.
const NONE: &str = "none";

/// Subcommands of `quota`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create or change a quota; limits that are not given stay unchanged
    Set(SetArguments),
    /// List the quotas with their current usage on each broker
    List(ClusterArguments),
    /// Remove a quota
    Remove(RemoveArguments),
}

/// Arguments of `quota set`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct SetArguments {
    /// client/NAME, a prefix such as 'client/team-a/*', or '*'. All matching principals share the
    /// quota; the longest pattern wins
    principals: String,
    /// Publish rate limit per broker, such as 20MiB/s, or none
    #[arg(long, value_name = "RATE", group = "limits")]
    publish: Option<RateLimit>,
    /// Delivery rate limit per broker, such as 100MiB/s, or none
    #[arg(long, value_name = "RATE", group = "limits")]
    deliver: Option<RateLimit>,
    /// Connection limit per broker, or none
    #[arg(long, value_name = "N", group = "limits")]
    connections: Option<CountLimit>,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// Arguments of `quota remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArguments {
    /// The pattern of the quota, as `quorate quota list` shows it
    principals: String,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The cluster that a subcommand uses.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ClusterArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
}

/// Bytes per second, or no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RateLimit(Option<u64>);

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

/// A number, or no limit.
#[derive(Debug, Clone, Copy)]
struct CountLimit(Option<u32>);

impl FromStr for CountLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let count = (text != NONE).then(|| values::number(text));
        count.transpose().map(Self)
    }
}

pub(crate) fn run(mut command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    let cluster = std::mem::take(match &mut command {
        Command::Set(arguments) => &mut arguments.cluster,
        Command::List(cluster) => cluster,
        Command::Remove(arguments) => &mut arguments.cluster,
    });
    let settings = invocation.settings(cluster.target, Some(cluster.private_key))?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        match &command {
            Command::Set(arguments) => print(&set(&admin, arguments).await?, "has", output)?,
            Command::List(_) => list(&admin.quotas().await?, output)?,
            Command::Remove(arguments) => {
                let removed = admin.remove_quota(&arguments.principals).await?;
                print(&removed, "is removed; it had", output)?;
            }
        }
        Ok(Exit::Done)
    }))
}

async fn set(admin: &Admin, arguments: &SetArguments) -> quorate::Result<Quota> {
    let mut change = admin.set_quota(&arguments.principals);
    if let Some(RateLimit(rate)) = arguments.publish {
        change = change.publish(rate);
    }
    if let Some(RateLimit(rate)) = arguments.deliver {
        change = change.deliver(rate);
    }
    if let Some(CountLimit(count)) = arguments.connections {
        change = change.connections(count);
    }
    change.await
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
    if report.quotas.is_empty() {
        output.note("there are no quotas: `quorate quota set` creates one");
        return Ok(());
    }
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
