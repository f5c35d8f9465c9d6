//! Counts elections, and waits until leaderships have returned after a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::Client;
use quorate_tests::eventually_every;
use tokio::time::Instant;

use crate::tally::Tally;

/// Brokers report to the cluster's status this often.
pub(crate) const REPORT_PERIOD: Duration = Duration::from_secs(1);

/// The highest terms seen, because a broker's status may lag behind that of another.
#[derive(Default)]
pub(crate) struct Terms {
    metadata: u64,
    partitions: BTreeMap<(String, u32), u64>,
}

impl Terms {
    /// Each election adds one.
    pub(crate) fn sum(&self) -> u64 {
        self.metadata + self.partitions.values().sum::<u64>()
    }

    /// Also says whether all replicas are in sync, under their preferred leaders.
    pub(crate) async fn update(&mut self, operator: &Client, tally: &Tally) -> bool {
        let admin = operator.admin();
        let status = tally.repeat("status", || admin.cluster_status()).await;
        self.metadata = self.metadata.max(status.metadata.term.get());
        let mut settled = status.metadata.leader.is_some();
        for one in tally.repeat("status", || admin.cluster_partitions()).await {
            settled &= one.leader.as_ref() == one.replicas.first();
            settled &= one.in_sync.len() == one.replicas.len();
            let term = self
                .partitions
                .entry((one.topic, one.partition.get()))
                .or_default();
            *term = one.term.get().max(*term);
        }
        settled
    }

    /// Waits until there have been elections since the last update, the preferred leaders lead, and
    /// nothing has changed for `quiet`.
    pub(crate) async fn wait_settled(&mut self, operator: &Client, tally: &Tally, quiet: Duration) {
        let first = self.sum();
        let mut changed = Instant::now();
        eventually_every(REPORT_PERIOD / 4, "settled leaders", async || {
            let before = self.sum();
            if !self.update(operator, tally).await || self.sum() != before || before == first {
                changed = Instant::now();
            }
            (changed.elapsed() >= quiet).then_some(())
        })
        .await;
    }
}
