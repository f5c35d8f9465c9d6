//! Checks the health of the cluster from the views of all brokers that answer. They differ while
//! two brokers cannot reach each other.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate::admin::{BrokerState, BrokerStatus, ClusterHealth, ClusterStatus};
use quorate::{BrokerId, Client, ErrorCode};

use crate::output::check::Check;
use crate::output::encoding;

const NAME: &str = "health";

/// The status of the cluster as each broker sees it.
pub(super) type Views = BTreeMap<BrokerId, ClusterStatus>;

/// Asks these brokers for their views. The checks say why views are missing.
pub(super) async fn views(client: &Client, brokers: Vec<BrokerId>) -> (Views, Vec<Check>) {
    let admin = client.admin();
    let answers = join_all(brokers.iter().map(|id| admin.cluster_status_at(*id))).await;
    let (mut views, mut checks) = (Views::new(), Vec::new());
    for (id, answer) in brokers.into_iter().zip(answers) {
        match answer {
            Ok(status) => drop(views.insert(id, status)),
            Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => {
                let why = "this client does not have the permission `monitor`";
                return (Views::new(), vec![Check::skip(NAME, why)]);
            }
            Err(error) => checks.push(Check::from_failure(NAME, &error.into())),
        }
    }
    (views, checks)
}

/// Finds brokers that answer this machine but not each other.
pub(super) fn between_brokers(views: &Views) -> Vec<Check> {
    let mut checks = Vec::new();
    for (id, status) in views {
        let name = find(status, *id).map_or_else(|| id.to_string(), |broker| broker.name.clone());
        let silent = |broker: &&BrokerStatus| {
            let is_silent = matches!(broker.state, BrokerState::Down | BrokerState::Suspect);
            is_silent && views.contains_key(&broker.id)
        };
        for broker in status.brokers.iter().filter(silent) {
            let address = &broker.peer_address;
            let port = address.rsplit_once(':').map_or("", |(_, port)| port);
            let detail =
                format!("{name} gets no answer from {address}, but both answer this machine");
            let check = Check::fail(format!("{name} to {}", broker.name), detail);
            checks.push(check.with_help(format!(
                "the logs of both have the cause; each must resolve the other's name and reach its \
                 UDP port {port}"
            )));
        }
    }
    checks
}

fn find(status: &ClusterStatus, id: BrokerId) -> Option<&BrokerStatus> {
    status.brokers.iter().find(|broker| broker.id == id)
}

/// The health and the alarms in the most complete view.
pub(super) fn of_cluster(views: &Views) -> Vec<Check> {
    let gaps = |status: &&ClusterStatus| {
        let has_no_leader = status.metadata.leader.is_none();
        (has_no_leader, status.partitions.leaderless)
    };
    let Some(status) = views.values().min_by_key(gaps) else {
        return Vec::new();
    };
    // A broker takes the partitions of one that it cannot reach for leaderless, but each knows what
    // it leads itself.
    let led = status.brokers.iter().map(|broker| {
        let own = views.get(&broker.id).and_then(|own| find(own, broker.id));
        own.unwrap_or(broker).leaders
    });
    let counts = status.partitions;
    let leaderless = counts
        .leaderless
        .min(counts.total.saturating_sub(led.sum()));
    let detail = format!(
        "{}, {}, {leaderless} without a leader, {} under-replicated",
        encoding::counted(status.brokers.len(), "broker"),
        encoding::counted(counts.total, "partition"),
        counts.under_replicated
    );
    let help = "quorate cluster status";
    let check = if leaderless > 0 || status.metadata.leader.is_none() {
        Check::fail(NAME, detail).with_help(help)
    } else if status.health == ClusterHealth::Ok {
        Check::ok(NAME, detail)
    } else {
        Check::warn(NAME, detail).with_help(help)
    };
    let alarms = status.alarms.iter().map(|alarm| {
        let of = alarm.broker.map(|id| format!(" of broker {id}"));
        let name = format!("alarm{}", of.unwrap_or_default());
        Check::warn(name, format!("{}: {}", alarm.code, alarm.text))
    });
    [check].into_iter().chain(alarms).collect()
}
