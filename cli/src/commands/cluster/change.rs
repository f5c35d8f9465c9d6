//! The subcommands that change a cluster.

use quorate::admin::ChangeCluster;
use quorate::{BrokerId, Client, PartitionId};
use quorate_protocol::FEATURE_LEVELS;
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::cluster::{drain_wait, drain_zone};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Options of all changes.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A broker of the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct BrokerArguments {
    /// Id or name of the broker
    broker: String,
    #[command(flatten)]
    options: Options,
}

/// A broker to remove, or to keep after all.
#[derive(Debug, clap::Args)]
pub(crate) struct Remove {
    /// Id or name of the broker
    broker: String,
    /// Cancel its running removal; it stays a member, with the replicas that have not moved yet
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    options: Options,
}

/// A broker, or all brokers of a zone.
#[derive(Debug, clap::Args)]
pub(crate) struct BrokerOrZone {
    /// Id or name of the broker
    #[arg(required_unless_present = "zone")]
    broker: Option<String>,
    /// All brokers of this zone instead of one
    #[arg(long, value_name = "NAME", value_parser = values::zone, conflicts_with = "broker")]
    zone: Option<String>,
    #[command(flatten)]
    options: Options,
}

/// A new broker.
#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Id of the new broker, as in its `node.id`
    id: u16,
    /// Name of the new broker, as in its `node.name` [default: broker-ID]
    #[arg(long)]
    name: Option<String>,
    /// Address for other brokers, as in its `listeners.advertise_peer`
    #[arg(long, value_name = "HOST:PORT")]
    peer: String,
    #[command(flatten)]
    options: Options,
}

/// A partition and its new leader.
#[derive(Debug, clap::Args)]
pub(crate) struct Transfer {
    /// The topic
    topic: String,
    /// The partition
    partition: u32,
    /// Id or name of the new leader; it must have a replica
    broker: String,
    #[command(flatten)]
    options: Options,
}

/// A partition and its new replicas.
#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    /// The topic
    topic: String,
    /// The partition
    partition: u32,
    /// Ids or names of the brokers for the replicas, the preferred leader first
    #[arg(value_delimiter = ',', value_name = "BROKER,..")]
    #[arg(required_unless_present_any = ["cancel", "unpin"], conflicts_with_all = ["cancel", "unpin"])]
    brokers: Vec<String>,
    /// Move it even if one zone then has too many of its replicas, or into the disk space that is
    /// reserved for repairs
    #[arg(long, conflicts_with_all = ["cancel", "unpin"])]
    force: bool,
    /// Cancel the running move; the partition keeps its present replicas, and is pinned
    #[arg(long, conflicts_with = "unpin")]
    cancel: bool,
    /// Let the balancer change the partition again after `move`, `move --cancel` or `transfer`
    #[arg(long)]
    unpin: bool,
    #[command(flatten)]
    options: Options,
}

/// Has only the common options.
#[derive(Debug, clap::Args)]
pub(crate) struct Finalize {
    #[command(flatten)]
    options: Options,
}

/// A change of the cluster.
#[derive(Debug)]
pub(super) enum Change {
    Drain(BrokerOrZone),
    Undrain(BrokerOrZone),
    Cordon(BrokerArguments),
    Uncordon(BrokerArguments),
    Add(Add),
    Remove(Remove),
    Replace(BrokerArguments),
    Transfer(Transfer),
    Move(Move),
    Finalize(Finalize),
}

#[derive(Serialize)]
struct ChangeOutput {
    ok: bool,
    changed: bool,
    detail: String,
}

/// Asks for confirmation if necessary, sends the change and prints its result.
pub(super) fn run(change: Change, invocation: &Invocation) -> Result<Exit, Failure> {
    let options = change.options();
    let settings = invocation.settings(&options.connection)?;
    if let Some(question) = change.question() {
        let decided = options.yes || options.dry_run;
        if !decided && !invocation.output.confirm(&question)? {
            return Err(Failure::silent(Exit::Failed));
        }
    }
    runtime::run(make(&change, &settings, &invocation.output))
}

async fn make(change: &Change, settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let dry_run = change.options().dry_run;
    let work = async |client: &Client| {
        if let Change::Drain(of) | Change::Undrain(of) = change
            && let Some(zone) = &of.zone
        {
            let drains = matches!(change, Change::Drain(_));
            return drain_zone::change(&client.admin(), zone, drains, dry_run).await;
        }
        let mut request = change.request(client).await?;
        if dry_run {
            request = request.dry_run();
        }
        let done = request.await?;
        if let Change::Drain(of) = change
            && let Some(named) = of.broker.as_deref().filter(|_| !dry_run)
        {
            let id = find(client, named).await?;
            let subject = format!("broker {id}");
            drain_wait::until_nothing_is_led(&client.admin(), &[id], &subject).await?;
        }
        if matches!(change, Change::Finalize(_)) && !done.changed {
            check_older_brokers(client, output).await?;
        }
        Ok((done.changed, done.detail))
    };
    let (changed, detail) = settings.with_client(work).await?;
    if output.is_json() {
        output.object(&ChangeOutput {
            ok: true,
            changed: changed && !dry_run,
            detail,
        })?;
        return Ok(Exit::Done);
    }
    let what = match (changed, dry_run) {
        (true, false) => "done",
        (true, true) => "would be done",
        (false, _) => "nothing to change",
    };
    match detail.as_str() {
        "" | "nothing to change" => output.line(what)?,
        detail => output.line(format_args!("{what}: {detail}"))?,
    }
    Ok(Exit::Done)
}

/// Brokers that nobody has restarted yet answer that their level is the newest. That is no error,
/// because a script may use this command for a cluster that stays at the earlier version. But
/// they answer the same in the middle of an upgrade.
async fn check_older_brokers(client: &Client, output: &Output) -> Result<(), Failure> {
    let status = client.admin().cluster_status().await?;
    if status.feature_level < *FEATURE_LEVELS.end() {
        let versions = status.brokers.iter().map(|one| (&*one.name, &*one.version));
        let older = not_upgraded(versions);
        if !older.is_empty() {
            let message = format!(
                "the upgrade is not complete: an earlier version runs on {}",
                older.join(", ")
            );
            return Err(Failure::new(
                quorate::ErrorCode::PRECONDITION_FAILED,
                Exit::Failed,
                message,
            )
            .with_help(
                "install the new version there, restart those brokers, and finalize again",
            ));
        }
        output.remark(
            "the brokers run an earlier version than this command",
            "to upgrade, install the new version on every host, and run `quorate cluster restart --rolling` first",
        );
    }
    Ok(())
}

/// The names of the brokers whose version is of an earlier minor release than another's. The
/// version of a broker that is down may be unknown.
fn not_upgraded<'a>(brokers: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    let known = brokers.filter_map(|(name, version)| {
        let mut numbers = version
            .split('.')
            .map_while(|part| part.parse::<u32>().ok());
        Some((name, (numbers.next()?, numbers.next()?)))
    });
    let known: Vec<_> = known.collect();
    let newest = known.iter().map(|(_, release)| *release).max();
    let older = known
        .into_iter()
        .filter(|(_, release)| Some(*release) < newest);
    older.map(|(name, _)| name).collect()
}

impl Change {
    fn options(&self) -> &Options {
        match self {
            Self::Drain(of) | Self::Undrain(of) => &of.options,
            Self::Remove(of) => &of.options,
            Self::Replace(of) | Self::Cordon(of) | Self::Uncordon(of) => &of.options,
            Self::Add(add) => &add.options,
            Self::Transfer(transfer) => &transfer.options,
            Self::Move(moving) => &moving.options,
            Self::Finalize(finalize) => &finalize.options,
        }
    }

    /// The question before a change that cannot be undone.
    fn question(&self) -> Option<String> {
        match self {
            Self::Remove(of) if !of.cancel => {
                Some(format!("remove broker {} and its replicas?", of.broker))
            }
            Self::Replace(of) => Some(format!(
                "discard all data of broker {}? It starts again with an empty disk",
                of.broker
            )),
            Self::Finalize(_) => Some(
                "enable new formats? Brokers of the previous version can no longer join".into(),
            ),
            _ => None,
        }
    }

    async fn request(&self, client: &Client) -> Result<ChangeCluster, Failure> {
        let admin = client.admin();
        let find = async |named: &str| find(client, named).await;
        Ok(match self {
            Self::Drain(of) => {
                admin.drain_broker(find(of.broker.as_deref().unwrap_or_default()).await?)
            }
            Self::Undrain(of) => {
                admin.undrain_broker(find(of.broker.as_deref().unwrap_or_default()).await?)
            }
            Self::Remove(of) if of.cancel => admin.cancel_removal(find(&of.broker).await?),
            Self::Remove(of) => admin.remove_broker(find(&of.broker).await?),
            Self::Replace(of) => admin.replace_broker(find(&of.broker).await?),
            Self::Cordon(of) => admin.cordon_broker(find(&of.broker).await?),
            Self::Uncordon(of) => admin.uncordon_broker(find(&of.broker).await?),
            Self::Move(of) if of.cancel => {
                admin.cancel_move(&of.topic, PartitionId::new(of.partition))
            }
            Self::Move(of) if of.unpin => {
                admin.unpin_partition(&of.topic, PartitionId::new(of.partition))
            }
            Self::Add(add) => {
                let name = add
                    .name
                    .clone()
                    .unwrap_or_else(|| format!("broker-{}", add.id));
                admin.add_broker(BrokerId::new(add.id), &name, &add.peer)
            }
            Self::Transfer(transfer) => {
                let broker = find(&transfer.broker).await?;
                let partition = PartitionId::new(transfer.partition);
                admin.transfer(&transfer.topic, partition, broker)
            }
            Self::Move(moving) => {
                let mut brokers = Vec::new();
                for named in &moving.brokers {
                    brokers.push(find(named).await?);
                }
                let partition = PartitionId::new(moving.partition);
                let change = admin.move_partition(&moving.topic, partition, brokers);
                if moving.force { change.force() } else { change }
            }
            Self::Finalize(_) => admin.finalize(),
        })
    }
}

/// Finds a broker by id or name.
pub(super) async fn find(client: &Client, named: &str) -> Result<BrokerId, Failure> {
    if let Ok(id) = named.parse() {
        return Ok(BrokerId::new(id));
    }
    let status = client.admin().cluster_status().await?;
    let mut brokers = status.brokers.iter();
    let found = brokers.find(|broker| broker.name == named);
    found.map(|broker| broker.id).ok_or_else(|| {
        let known: Vec<_> = status.brokers.iter().map(|b| b.name.as_str()).collect();
        Failure::usage(format!("no broker is named {named}"))
            .with_help(format!("the cluster has {}", known.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finalize_names_the_brokers_of_an_earlier_release() {
        let older =
            |versions: [&'static str; 3]| not_upgraded(["a", "b", "c"].into_iter().zip(versions));
        assert_eq!(older(["0.9.0", "0.10.0", "0.9.1"]), ["a", "c"]);
        assert!(older(["0.5.0", "", "0.5.1"]).is_empty());
    }
}
