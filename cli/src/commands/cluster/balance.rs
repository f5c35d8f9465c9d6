//! `quorate cluster balance`: shows what the balancer does, pauses it, and changes its settings.

use std::time::Duration;

use quorate::Client;
use quorate::admin::{Admin, BalanceSettings, SetBalancing};
use quorate_json::BalanceSettingsView;

use crate::client::settings::ConnectionOptions;
use crate::commands::cluster::{balance_report, status};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cluster balance`.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<BalanceAction>,
    /// Repeat until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Time between two updates, such as 500ms or 5s
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "2s")]
    #[arg(requires = "watch")]
    interval: Duration,
    /// List the steps that would balance the cluster, also while the balancer is paused or off
    #[arg(long, conflicts_with = "watch")]
    dry_run: bool,
    #[command(flatten)]
    cluster: BalancedCluster,
}

#[derive(Debug, clap::Args)]
struct BalancedCluster {
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Debug, clap::Subcommand)]
enum BalanceAction {
    /// Start no further steps, not even repairs; running moves finish
    Pause(BalancedCluster),
    /// End a pause
    Resume(BalancedCluster),
    /// Change settings of the balancer; the others stay
    Set {
        /// replicas=on|off, leaders=on|off, replace_after=15m|never, settle=1m, rate=100MiB|none,
        /// leader_zones=a,b|all
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
        settings: Vec<BalancerSetting>,
        #[command(flatten)]
        cluster: BalancedCluster,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum BalancerSetting {
    Paused(bool),
    Replicas(bool),
    Leaders(bool),
    ReplaceAfter(Option<Duration>),
    Settle(Duration),
    Rate(Option<u64>),
    LeaderZones(Vec<String>),
}

fn setting(text: &str) -> Result<BalancerSetting, String> {
    let (key, value) = values::pair(text)?;
    let switch = || match value.as_str() {
        "on" | "true" => Ok(true),
        "off" | "false" => Ok(false),
        _ => Err("expected on or off".to_owned()),
    };
    Ok(match (key.as_str(), value.as_str()) {
        ("replicas", _) => BalancerSetting::Replicas(switch()?),
        ("leaders", _) => BalancerSetting::Leaders(switch()?),
        ("replace_after", "never") => BalancerSetting::ReplaceAfter(None),
        ("replace_after", time) => BalancerSetting::ReplaceAfter(Some(values::duration(time)?)),
        ("settle", time) => BalancerSetting::Settle(values::duration(time)?),
        ("rate", "none") => BalancerSetting::Rate(None),
        ("rate", rate) => BalancerSetting::Rate(Some(values::bytes(
            rate.strip_suffix("/s").unwrap_or(rate),
        )?)),
        ("leader_zones", "" | "all") => BalancerSetting::LeaderZones(Vec::new()),
        ("leader_zones", zones) => {
            BalancerSetting::LeaderZones(zones.split(',').map(str::to_owned).collect())
        }
        _ => {
            return Err(
                "the settings are replicas, leaders, replace_after, settle, rate and leader_zones"
                    .to_owned(),
            );
        }
    })
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let (changes, cluster) = match arguments.command {
        None => (Vec::new(), arguments.cluster),
        Some(BalanceAction::Pause(cluster)) => (vec![BalancerSetting::Paused(true)], cluster),
        Some(BalanceAction::Resume(cluster)) => (vec![BalancerSetting::Paused(false)], cluster),
        Some(BalanceAction::Set { settings, cluster }) => (settings, cluster),
    };
    let settings = invocation.settings(&cluster.connection)?;
    let output = &invocation.output;
    let fetch = async |client: &Client| {
        if arguments.dry_run {
            Ok(client.admin().balance_dry_run().await?)
        } else {
            Ok(client.admin().balance().await?)
        }
    };
    let show = |report: &_| balance_report::show(report, arguments.dry_run, output);
    if arguments.watch {
        return runtime::run(status::watch(
            arguments.interval,
            &settings,
            output,
            fetch,
            show,
        ));
    }
    runtime::run(settings.with_client(async |client| {
        if changes.is_empty() {
            show(&fetch(client).await?)?;
        } else {
            print(&change(&client.admin(), &changes).await?, output)?;
        }
        Ok(Exit::Done)
    }))
}

fn change(admin: &Admin, changes: &[BalancerSetting]) -> SetBalancing {
    changes
        .iter()
        .fold(admin.set_balancing(), |all, setting| match setting {
            BalancerSetting::Paused(paused) => all.paused(*paused),
            BalancerSetting::Replicas(on) => all.replicas(*on),
            BalancerSetting::Leaders(on) => all.leaders(*on),
            BalancerSetting::ReplaceAfter(time) => all.replace_after(*time),
            BalancerSetting::Settle(time) => all.settle(*time),
            BalancerSetting::Rate(rate) => all.rate(*rate),
            BalancerSetting::LeaderZones(zones) => all.leader_zones(zones),
        })
}

fn print(settings: &BalanceSettings, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        output.object(&BalanceSettingsView::from(settings))
    } else {
        output.line(balance_report::settings_line(settings))
    }
}
