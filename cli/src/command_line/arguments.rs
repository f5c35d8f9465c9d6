//! The command line: global options and the list of commands.

use clap::{ArgAction, Args, Parser, Subcommand};

use crate::client::settings::ConnectionOptions;
use crate::commands::{
    acl, apply, audit, backup, cert, cluster, completions, ctx, debug, dev, doctor, explain,
    gateway, get, group, join, manifests, manual, mirror, producer, publish, quota, read, spool,
    sub, topic, work,
};
use crate::input::values;
use crate::server::serve;
#[cfg(feature = "tools")]
use crate::tools::bench;
#[cfg(feature = "tools")]
use crate::tools::demo;
#[cfg(feature = "tools")]
use crate::tools::torture;

/// Quorate, a replicated message broker: an acknowledged message is on the disks of a majority of
/// brokers
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options of every command. Repeatable options are not `global` in clap's sense: `command_line`
/// merges their occurrences.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Print results as JSON, one object per line; errors as JSON on standard error
    #[arg(long, global = true, help_heading = "Global options")]
    pub(crate) json: bool,
    /// Print only results and errors
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub(crate) quiet: bool,
    /// Log to standard error: -v info, -vv debug, -vvv trace
    #[arg(short, long, action = ArgAction::Count, help_heading = "Global options")]
    pub(crate) verbose: u8,
    /// Override a setting, such as `producer.linger_us=500`; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = values::pair)]
    #[arg(help_heading = "Global options")]
    pub(crate) set: Vec<(String, String)>,
}

/// The commands, in the order of the headings in `overview`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a development cluster on this machine, with certificates and a context
    Dev(dev::Arguments),
    /// Publish messages
    Pub(publish::Arguments),
    /// Print new or stored messages of topics
    Sub(sub::Arguments),
    /// Run a command for each message of a work queue
    Work(work::Arguments),
    /// Kill the child commands of `work` when it exits
    #[command(hide = true)]
    WorkWatchdog,
    /// Create, list, describe and delete topics
    #[command(subcommand)]
    Topic(topic::Command),
    /// Show and change consumer groups, work queues and their jobs
    #[command(subcommand)]
    Group(group::Command),
    /// Create and change the topics, groups, quotas and access rules that a file describes
    Apply(apply::Arguments),
    /// Print one page of a topic's stored messages
    Read(read::Arguments),
    /// Print the newest message of a key in a compacted topic, or exit with status 1
    Get(get::Arguments),
    /// Show and forward the messages that wait in a spool
    #[command(subcommand)]
    Spool(spool::Command),
    /// List and delete the names of producers
    #[command(subcommand)]
    Producer(producer::Command),
    /// Redeem a join token for a certificate and a context
    Join(join::Arguments),
    /// Select the cluster that commands use
    #[command(subcommand)]
    Ctx(ctx::Command),
    /// Print a completion script for a shell
    Completions(completions::Arguments),
    /// Print the command reference, or write the man pages
    #[command(hide = true)]
    Manual(manual::Arguments),
    /// Run a broker
    Serve(serve::Arguments),
    /// Initialize, show and change a cluster
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Print Kubernetes manifests for a cluster
    #[command(subcommand)]
    Manifests(manifests::Command),
    /// Back up a cluster to a directory or to S3, and restore it
    #[command(subcommand)]
    Backup(backup::Command),
    /// Copy topics and the positions of groups into a standby cluster, continuously
    Mirror(mirror::Arguments),
    /// Issue, renew, revoke and show certificates
    #[command(subcommand)]
    Cert(cert::Command),
    /// Manage the access rules for topics and consumer groups
    #[command(subcommand)]
    Acl(acl::Command),
    /// Limit the rates and connections of clients, and what topics store
    #[command(subcommand)]
    Quota(quota::Command),
    /// Create credentials for the HTTP gateway and the dashboard
    #[command(subcommand)]
    Gateway(gateway::Command),
    /// Verify that no line of an audit log is missing or was modified
    Audit(audit::Arguments),
    /// Check settings, certificates and connections, and suggest fixes
    Doctor(doctor::Arguments),
    /// Explain an error code
    Explain(explain::Arguments),
    /// Collect diagnostics from a cluster
    #[command(subcommand)]
    Debug(debug::Command),
    /// Show a failover: kill the leader of three brokers under load, and count lost messages
    #[cfg(feature = "tools")]
    Demo(demo::Arguments),
    /// Run the processing step of `demo --work`
    #[command(hide = true)]
    #[cfg(feature = "tools")]
    DemoStep(demo::processing_step::Arguments),
    /// Measure throughput and latency of a cluster
    #[cfg(feature = "tools")]
    Bench(bench::Arguments),
    /// Generate load for `bench`
    #[command(hide = true)]
    #[cfg(feature = "tools")]
    BenchLoad,
    /// Run a process of the bare path for `bench --skeleton`
    #[command(hide = true)]
    #[cfg(feature = "tools")]
    BenchSkeleton,
    /// Test the guarantees: kill, pause, isolate and slow brokers under load
    #[cfg(feature = "tools")]
    Torture(torture::Arguments),
    /// Run a member of the consumer group of `torture`
    #[command(hide = true)]
    #[cfg(feature = "tools")]
    TortureMember(torture::member_process::Arguments),
}
