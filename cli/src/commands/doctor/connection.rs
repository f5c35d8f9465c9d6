//! Checks the ways into the cluster: each configured address alone, and then each broker at its
//! advertised address, dialled as the work of a client dials it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::admin::{Broker, Cluster};
use quorate::{BrokerId, BrokerLink, Client};
use quorate_certs::Identity;

use crate::client::settings::{Settings, addresses};
use crate::commands::acl::OpenCluster;
use crate::commands::doctor::{health, links};
use crate::failure::Failure;
use crate::output::check::{Check, Status};
use crate::process::clock;

/// How long a connection may take to find its largest datagram.
const DISCOVERY_MAX: Duration = Duration::from_secs(2);
/// The clocks of brokers must agree within this time too.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1);

/// Connects to each configured address, and to every broker of the cluster.
pub(super) async fn examine(
    settings: &Settings,
    identity: Option<&Identity>,
    usable: bool,
) -> Vec<Check> {
    let contacts = contacts(settings);
    let unreached = Check::skip("cluster", "skipped because no server was reached");
    if !usable {
        let why = "skipped because of the failed checks above";
        let skipped = contacts.into_iter().map(|(name, _)| Check::skip(name, why));
        return skipped.chain([unreached]).collect();
    }
    let alone = contacts.iter().map(|(name, alone)| contact(name, alone));
    let work = settings.with_client(async |client| of_cluster(client, settings, identity).await);
    let (mut checks, work) = tokio::join!(join_all(alone), Box::pin(work));
    match work {
        Ok(found) => {
            // A broker that the tunnel does not reach has a check of its own, with the cause.
            if found.reaches_all || found.is_tunnelled {
                let failed = checks.iter_mut();
                for check in failed.filter(|check| check.status == Status::Fail) {
                    if found.reaches_all || !check.name.starts_with("tunnel") {
                        excuse(check, found.is_tunnelled);
                    }
                }
            }
            checks.extend(found.checks);
        }
        // The checks of the addresses have the causes.
        Err(_) if checks.iter().any(|check| check.status == Status::Fail) => checks.push(unreached),
        Err(failure) => checks.push(Check::from_failure("cluster", &failure)),
    }
    checks
}

/// The tunnel of these settings.
pub(super) fn tunnel(settings: &Settings) -> Option<&str> {
    let tunnel = settings.get("client.tunnel");
    tunnel.filter(|tunnel| !tunnel.is_empty())
}

/// The name of each address for the first contact, with settings that allow only that one.
fn contacts(settings: &Settings) -> Vec<(String, Settings)> {
    let mut contacts = Vec::new();
    let uses_udp = settings.get("client.transport") != Some("tcp");
    let servers = settings.get("client.servers").filter(|_| uses_udp);
    for server in addresses(servers.unwrap_or_default()) {
        let mut alone = settings.clone();
        alone.flag("client.servers", server);
        alone.flag("client.tunnel", "");
        alone.flag("client.proxy", "");
        contacts.push((format!("server {server}"), alone));
    }
    if let Some(tunnel) = tunnel(settings) {
        let mut alone = settings.clone();
        alone.flag("client.transport", "tcp");
        contacts.push((format!("tunnel {tunnel}"), alone));
    }
    contacts
}

async fn contact(name: &str, settings: &Settings) -> Check {
    let asked = settings.with_client(async |client| Ok(client.admin().cluster().await?));
    match asked.await {
        Ok(cluster) => Check::ok(
            name,
            format!(
                "broker {} of cluster `{}` accepts this client as {}",
                cluster.broker, cluster.name, cluster.principal
            ),
        ),
        Err(failure) => Check::from_failure(name, &failure),
    }
}

/// Makes a warning of the failure of an address that this client does not need.
fn excuse(check: &mut Check, is_tunnelled: bool) {
    check.status = Status::Warn;
    let help = if check.name.starts_with("tunnel") {
        let help = check.help.as_deref().unwrap_or("correct client.tunnel");
        &format!("every broker answers over UDP; for the tunnel: {help}")
    } else if is_tunnelled {
        "this client works through the tunnel instead; with client.transport = tcp it tries no UDP"
    } else {
        "every broker answers at another address: remove this one from client.servers"
    };
    check.help = Some(help.to_owned());
}

/// What a client with all the settings has found.
struct ClusterChecks {
    checks: Vec<Check>,
    /// Whether it can work with every broker.
    reaches_all: bool,
    /// Whether it uses the tunnel for a broker.
    is_tunnelled: bool,
}

async fn of_cluster(
    client: &Client,
    settings: &Settings,
    identity: Option<&Identity>,
) -> Result<ClusterChecks, Failure> {
    let cluster = client.admin().cluster().await?;
    let brokers = cluster.brokers.iter();
    let dialled = join_all(brokers.map(|broker| dial(client, settings, broker))).await;
    let (mut checks, links): (Vec<_>, Vec<_>) = dialled.into_iter().unzip();
    let links: BTreeMap<BrokerId, BrokerLink> = links
        .into_iter()
        .flatten()
        .map(|link| (link.stats().broker, link))
        .collect();
    // The first contact serves all the work of a single broker, as far as one connection can.
    if let [check] = checks.as_mut_slice()
        && check.status == Status::Fail
    {
        check.status = Status::Warn;
    }
    let reached = cluster.brokers.iter().map(|broker| broker.id);
    let reached = reached.filter(|id| *id == cluster.broker || links.contains_key(id));
    let (views, unanswered) = health::views(client, reached.collect()).await;
    checks.extend(health::between_brokers(&views));
    if let Some(longest) = links.values().max_by_key(|link| link.stats().rtt_min) {
        checks.push(links::to_broker(settings, longest).await);
    }
    for (id, status) in &views {
        checks.extend(links::of_broker(client, *id, status).await);
        if cluster.brokers.len() > 1 {
            checks.extend(links::datagrams_of_broker(client, *id).await);
        }
    }
    checks.push(same_cluster(&cluster, identity));
    checks.push(own_clock(client));
    checks.extend(unanswered);
    checks.extend(health::of_cluster(&views));
    checks.extend(match OpenCluster::find(&client.admin()).await {
        Ok(open) => open.map(|open| Check::warn("access", open.message).with_help(open.help)),
        Err(failure) => Some(Check::warn("access", failure.message())),
    });
    Ok(ClusterChecks {
        checks,
        reaches_all: links.len() == cluster.brokers.len(),
        is_tunnelled: links.values().any(|link| link.stats().tunnelled),
    })
}

/// Dials a broker as the work does, and describes the route.
async fn dial(
    client: &Client,
    settings: &Settings,
    broker: &Broker,
) -> (Check, Option<BrokerLink>) {
    let address = broker.client_address.as_str();
    let name = format!("{} {address}", broker.name);
    let connected = async {
        let link = client.connect_to(broker.id).await?;
        // On a long link, the size that is known by then has to do.
        let pinged = tokio::time::timeout(DISCOVERY_MAX, link.discover()).await;
        pinged.unwrap_or(Ok(())).map(|()| link)
    };
    let link = match connected.await {
        Ok(link) => link,
        Err(error) => return (Check::from_failure(name, &error.into()), None),
    };
    let (route, names) = match tunnel(settings).filter(|_| link.stats().tunnelled) {
        Some(tunnel) => (format!("through the tunnel at {tunnel}"), String::new()),
        None => (
            format!("directly at {}", link.path().0),
            resolved(address).await,
        ),
    };
    let (id, datagram_bytes) = (broker.id, link.path().1);
    let detail = format!("broker {id} answers {route}, datagrams of {datagram_bytes} bytes{names}");
    let check = Check::ok(name, detail).with_datagram_bytes(datagram_bytes);
    (check, Some(link))
}

/// The end of a line that lists all addresses of a name.
async fn resolved(address: &str) -> String {
    if address.parse::<SocketAddr>().is_ok() {
        return String::new();
    }
    match tokio::net::lookup_host(address).await {
        Ok(found) => {
            let found: Vec<_> = found.map(|found| found.ip().to_string()).collect();
            format!("; the name resolves to {}", found.join(", "))
        }
        Err(error) => format!("; another lookup of the name has failed: {error}"),
    }
}

fn own_clock(client: &Client) -> Check {
    let (difference, side) = match clock::wall().duration_since(client.cluster_time()) {
        Ok(ahead) => (ahead, "ahead of"),
        Err(behind) => (behind.duration(), "behind"),
    };
    let seconds = difference.as_secs_f64();
    let detail = format!("this machine is {seconds:.3} s {side} the cluster");

    if difference <= CLOCK_OFFSET_MAX {
        return Check::ok("clock", detail);
    }
    Check::warn("clock", detail).with_help(
        "durations follow the cluster's clock, but not the timestamps of messages and the times \
         that programs compute: set the clock, or check NTP",
    )
}

fn same_cluster(cluster: &Cluster, identity: Option<&Identity>) -> Check {
    // A broker accepts a certificate that does not name its cluster only through an identity rule.
    let name = &cluster.name;
    let same = if identity.is_some_and(|identity| identity.cluster() == name) {
        ", the same as in the certificate"
    } else {
        ""
    };
    let id = cluster
        .id
        .map(|id| format!("; id {id}"))
        .unwrap_or_default();
    Check::ok("cluster", format!("`{name}`{same}{id}"))
}
