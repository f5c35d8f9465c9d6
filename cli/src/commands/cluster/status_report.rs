//! Prints the status of a cluster: tables, or one JSON object.

use std::collections::BTreeMap;

use quorate_json::{
    ClusterView, LagView, MetadataView, PartitionCountsView, PartitionHealthView, ZoneView,
};
use quorate_protocol::quantity::rounded_size;

use crate::commands::acl::OpenCluster;
use crate::failure::Failure;
use crate::output::{Output, encoding};

/// A longer table of partitions would push the health and the brokers off the screen.
const LISTED_MAX: usize = 32;

/// The status of a cluster.
#[derive(Debug)]
pub(super) struct StatusReport {
    pub(super) cluster: ClusterView,
    /// All brokers run a new version, but the cluster still has the feature level of the earlier
    /// one.
    pub(super) upgraded: bool,
    pub(super) open: Option<OpenCluster>,
}

impl StatusReport {
    /// Whether some partition has no leader.
    pub(super) fn is_down(&self) -> bool {
        self.cluster.health == "down"
    }

    /// `all`: lists the healthy partitions even if there are many.
    pub(super) fn show(&self, output: &Output, all: bool) -> Result<(), Failure> {
        let brokers = self.cluster.brokers.iter();
        for message in shared_addresses(brokers.map(|broker| (broker.id, broker.client.as_str()))) {
            output.remark(
                &message,
                "clients must reach each broker at an address of its own: set listeners.advertise_client",
            );
        }
        if output.is_json() {
            return output.object(&self.cluster);
        }
        let MetadataView { leader, term, .. } = &self.cluster.metadata;
        // Some alarms, such as that of a slow disk, leave the health `ok`.
        let alarms = match self.cluster.alarms.len() {
            0 => String::new(),
            count => format!("; see {} below", encoding::counted(count, "alarm")),
        };
        output.line(format_args!(
            "cluster `{}`: {}, metadata led by {} in term {term}{alarms}",
            self.cluster.cluster,
            self.cluster.health,
            one(*leader),
        ))?;
        self.show_brokers(output)?;
        if self.cluster.survives_zone_loss == Some(true) {
            output.line("survives the loss of any zone")?;
        }
        for line in self.cluster.zones.iter().filter_map(majorities) {
            output.line(line)?;
        }
        if self.cluster.balancer_paused {
            output.line("the balancer is paused: continue with quorate cluster balance resume")?;
        }
        self.show_partitions(output, all)?;
        for alarm in &self.cluster.alarms {
            output.line(format_args!("alarm {}: {}", alarm.code, alarm.text))?;
        }
        if let Some(OpenCluster { message, help }) = &self.open {
            output.line(format_args!("{message}\n  help: {help}"))?;
        }
        if self.upgraded {
            output.line(
                "all brokers run the new version: finish the upgrade with quorate cluster finalize",
            )?;
        }
        Ok(())
    }

    fn show_brokers(&self, output: &Output) -> Result<(), Failure> {
        let mut head = vec![
            "BROKER", "NAME", "STATE", "CLIENT", "PEER", "LEADS", "HOLDS", "CLOCK", "FREE", "UP",
        ];
        // The column comes last, so that the others have the same positions in every cluster.
        let has_zones = !self.cluster.zones.is_empty();
        head.extend(has_zones.then_some("ZONE"));

        let rows = self.cluster.brokers.iter().map(|broker| {
            let clock = broker.clock_offset_us.zip(broker.clock_error_us);
            let state = match broker.opened_replicas {
                Some(opened) => format!("starting {opened}/{}", broker.replicas),
                None => broker.state.to_owned(),
            };
            let mut row = vec![
                broker.id.to_string(),
                broker.name.clone(),
                state_text(&state, broker.leaving, broker.cordoned),
                broker.client.clone(),
                broker.peer.clone(),
                broker.leaders.to_string(),
                broker.replicas.to_string(),
                encoding::if_known(clock.map(|(offset, error)| format!("{offset:+}us ±{error}"))),
                // A broker measures its disk once it has started.
                encoding::if_known(
                    broker
                        .disk_free_bytes
                        .filter(|_| !broker.starting)
                        .map(rounded_size),
                ),
                encoding::if_known(broker.uptime_s.map(encoding::rounded_time)),
            ];
            row.extend(has_zones.then(|| broker.zone.as_deref().unwrap_or("-").to_owned()));
            row
        });
        output.table(&head, rows.collect())
    }

    fn show_partitions(&self, output: &Output, all: bool) -> Result<(), Failure> {
        let PartitionCountsView {
            total,
            leaderless,
            under_replicated,
        } = &self.cluster.partitions;
        output.line(format_args!(
            "{}, {leaderless} without a leader, {under_replicated} under-replicated",
            encoding::counted(*total, "partition"),
        ))?;
        let partitions = &self.cluster.partition_list;
        let shown = listed(partitions, all);
        if shown.len() < partitions.len() {
            let healthy = encoding::counted(partitions.len() - shown.len(), "healthy partition");
            output.line(format_args!("--all also lists the {healthy}"))?;
        }
        if shown.is_empty() {
            return Ok(());
        }
        let head = [
            "PARTITION",
            "LEADER",
            "TERM",
            "REPLICAS",
            "IN SYNC",
            "LAG",
            "HIGH WATERMARK",
        ];
        let rows = shown.iter().map(|partition| {
            vec![
                format!("{}/{}", partition.topic, partition.partition),
                one(partition.leader),
                encoding::if_known(partition.term),
                list(&partition.replicas),
                list(&partition.in_sync),
                lags(&partition.lags),
                encoding::if_known(partition.high_watermark),
            ]
        });
        output.table(&head, rows.collect())
    }
}

/// The partitions of the table: of many, only those that need attention.
fn listed(partitions: &[PartitionHealthView], all: bool) -> Vec<&PartitionHealthView> {
    let all = all || partitions.len() <= LISTED_MAX;
    let is_healthy =
        |at: &PartitionHealthView| at.leader.is_some() && at.in_sync.len() >= at.replicas.len();
    partitions
        .iter()
        .filter(|at| all || !is_healthy(at))
        .collect()
}

/// The column `STATE`. A broker that is being removed or is cordoned can have any state besides.
pub(super) fn state_text(state: &str, leaving: bool, cordoned: bool) -> String {
    let words = [
        (state != "up" || !leaving).then_some(state),
        leaving.then_some("leaving"),
        cordoned.then_some("cordoned"),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// A warning for each address that several brokers advertise to clients.
fn shared_addresses<'a>(brokers: impl Iterator<Item = (u16, &'a str)>) -> Vec<String> {
    let mut by_address = BTreeMap::<_, Vec<_>>::new();
    // A broker that has never started has no address.
    for (id, address) in brokers.filter(|(_, address)| !address.is_empty()) {
        by_address.entry(address).or_default().push(id);
    }
    let shared = by_address.into_iter().filter(|(_, ids)| ids.len() > 1);
    shared
        .map(|(address, ids)| {
            format!(
                "brokers {} advertise the same address, {address}",
                list(&ids)
            )
        })
        .collect()
}

/// What has no majority without a zone, if anything.
fn majorities(zone: &ZoneView) -> Option<String> {
    let partitions = encoding::counted(zone.partition_majorities, "partition");
    let what = match (zone.partition_majorities, zone.metadata_majority) {
        (0, false) => return None,
        (0, true) => "the metadata".to_owned(),
        (_, false) => partitions,
        (_, true) => format!("{partitions} and of the metadata"),
    };
    Some(match &zone.name {
        Some(name) => format!("zone {name} has a majority of {what}"),
        None => format!("the brokers without a zone have a majority of {what}"),
    })
}

fn one(broker: Option<u16>) -> String {
    broker.map_or_else(|| "none".to_owned(), |id| id.to_string())
}

fn list(ids: &[u16]) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    ids.join(",")
}

/// Only replicas that are behind.
fn lags(lags: &[LagView]) -> String {
    let behind: Vec<_> = lags
        .iter()
        .filter(|lag| lag.entries > 0)
        .map(|lag| format!("{}:{}", lag.broker, lag.entries))
        .collect();
    match behind.as_slice() {
        [] => "-".to_owned(),
        some => some.join(" "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_shows_a_removal_and_a_cordon() {
        assert_eq!(state_text("up", false, false), "up");
        assert_eq!(state_text("up", true, false), "leaving");
        assert_eq!(state_text("up", false, true), "up, cordoned");
        assert_eq!(state_text("down", true, true), "down, leaving, cordoned");
    }

    #[test]
    fn brokers_with_the_same_address_are_named() {
        let brokers = [(1, "a:1"), (2, "a:2"), (3, "a:1"), (4, ""), (5, "")];
        assert_eq!(
            shared_addresses(brokers.into_iter()),
            ["brokers 1,3 advertise the same address, a:1"]
        );
    }

    #[test]
    fn healthy_partitions_are_left_out_of_a_long_list() {
        let healthy = |partition| PartitionHealthView {
            topic: "orders".to_owned(),
            partition,
            leader: Some(1),
            term: Some(1),
            replicas: vec![1, 2],
            in_sync: vec![1, 2],
            lags: Vec::new(),
            high_watermark: Some(0),
        };
        let mut partitions: Vec<_> = (0..).map(healthy).take(LISTED_MAX + 1).collect();
        partitions[3].leader = None;
        partitions[7].in_sync = vec![1];
        let shown = listed(&partitions, false);
        assert_eq!(Vec::from_iter(shown.iter().map(|at| at.partition)), [3, 7]);
        assert_eq!(listed(&partitions, true).len(), LISTED_MAX + 1);
        assert_eq!(listed(&partitions[1..], false).len(), LISTED_MAX);
    }

    #[test]
    fn only_replicas_that_are_behind_are_shown() {
        let lag = |broker, entries| LagView { broker, entries };
        assert_eq!(lags(&[lag(2, 0), lag(3, 0)]), "-");
        assert_eq!(lags(&[lag(2, 7), lag(3, 0)]), "2:7");
    }
}
