//! Counts partitions for the status of the cluster, once for all pages of a listing.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::BrokerId;

use crate::metadata::reports::describe::{holders, partition_reports};
use crate::metadata::reports::leaders::{Leaders, PartitionReport};
use crate::metadata::state::topology::{Assignment, Topology};

/// How long the later pages of a listing repeat the counts of its first one.
const KEPT_FOR: Duration = Duration::from_secs(5);

/// Counts over all partitions.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct PartitionTotals {
    pub(super) all: u32,
    pub(super) leaderless: u32,
    pub(super) under_replicated: u32,
}

/// Counts of one broker.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct BrokerCounts {
    pub(super) leaders: u32,
    pub(super) replicas: u32,
}

type StatusCounts = (PartitionTotals, BTreeMap<BrokerId, BrokerCounts>);

/// The last counts, and their time.
#[derive(Debug, Default)]
pub(crate) struct KeptCounts(Mutex<Option<(Duration, StatusCounts)>>);

impl KeptCounts {
    pub(super) fn recent(&self, now: Duration) -> Option<StatusCounts> {
        let kept = self.0.lock();
        let (at, counts) = kept.as_ref()?;
        (now.saturating_sub(*at) <= KEPT_FOR).then(|| counts.clone())
    }

    pub(super) fn count(
        &self,
        topology: &Topology,
        leaders: &Leaders,
        now: Duration,
    ) -> StatusCounts {
        let (mut totals, mut by_broker) = StatusCounts::default();
        for topic in topology.topics() {
            for (_, assignment, report) in partition_reports(topic, leaders) {
                totals.all += 1;
                totals.leaderless += u32::from(report.leader.is_none());
                totals.under_replicated += u32::from(is_under_replicated(assignment, &report));
                for holder in holders(assignment) {
                    by_broker.entry(holder).or_default().replicas += 1;
                }
                if let Some(leader) = report.leader {
                    by_broker.entry(leader).or_default().leaders += 1;
                }
            }
        }
        *self.0.lock() = Some((now, (totals, by_broker.clone())));
        (totals, by_broker)
    }
}

/// Whether a replica is missing or not in sync.
fn is_under_replicated(assignment: &Assignment, report: &PartitionReport) -> bool {
    holders(assignment).any(|holder| !report.in_sync().any(|complete| complete == holder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_kept_for_five_seconds() {
        assert!(KeptCounts::default().recent(Duration::ZERO).is_none());
        let kept = KeptCounts(Mutex::new(Some((Duration::ZERO, StatusCounts::default()))));
        assert!(kept.recent(KEPT_FOR).is_some());
        assert!(kept.recent(KEPT_FOR + Duration::from_nanos(1)).is_none());
    }
}
