//! Measures the bytes that the topics of each quota store, from the sizes that the leaders of their
//! partitions report.
//!
//! Every broker does that by itself, so nothing is lost when a leader changes, that of the metadata
//! included.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{GroupId, Text, TopicQuotaInfo};
use tokio::sync::watch;

use crate::metadata::reports::leaders::Leaders;
use crate::metadata::settings::Environment;
use crate::metadata::state::topology::{Topic, Topology};
use crate::metrics::{Metrics, Task, float};
use crate::quotas::{
    StorageAccount, TopicQuota, TopicQuotaTable, counted_bytes_max, owner, topic_quota_name,
};

/// Leaders report their sizes at this interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the accounts of this broker's partitions up to date.
#[derive(Debug)]
pub(crate) struct StorageMeter {
    topology: watch::Receiver<Arc<Topology>>,
    leaders: Leaders,
    metrics: Arc<Metrics>,
    last: Mutex<Measurement>,
}

#[derive(Debug, Default)]
struct Measurement {
    topology: Arc<Topology>,
    /// The value of [`Leaders::resizes`].
    resizes: Option<u64>,
    by_pattern: BTreeMap<String, MeteredQuota>,
}

#[derive(Debug)]
struct MeteredQuota {
    quota: TopicQuota,
    account: Arc<StorageAccount>,
    sizes: BTreeMap<GroupId, MeteredPartition>,
    /// Its limits or topics have changed since the last measurement.
    is_changed: bool,
}

#[derive(Debug)]
struct MeteredPartition {
    /// One without a leader keeps its last size.
    bytes: u64,
    counted_max: u64,
}

impl StorageMeter {
    pub(crate) fn start(
        topology: watch::Receiver<Arc<Topology>>,
        leaders: Leaders,
        environment: &Environment,
    ) -> Arc<Self> {
        let meter = Arc::new(Self {
            topology,
            leaders,
            metrics: Arc::clone(&environment.metrics),
            last: Mutex::default(),
        });
        environment.start_task(Task::background("storage meter"), Arc::clone(&meter).run());
        meter
    }

    /// Measures after each change of a limit, and at intervals while the cluster has topic quotas.
    async fn run(self: Arc<Self>) {
        let mut topology = self.topology.clone();
        loop {
            let table = Arc::clone(&topology.borrow().topic_quotas);
            self.measure();
            let changed = async {
                let newer = topology.wait_for(|now| now.topic_quotas.version != table.version);
                newer.await.is_ok()
            };
            tokio::select! {
                biased;
                is_running = changed => if !is_running { return },
                () = tokio::time::sleep(INTERVAL), if !table.by_pattern.is_empty() => {}
            }
        }
    }

    /// Also counts the partitions of this broker that no report has named yet.
    pub(crate) fn measure_all(&self) {
        self.last.lock().resizes = None;
        self.measure();
    }

    /// Does nothing unless the metadata or the reported size of a partition has changed.
    fn measure(&self) {
        let mut last = self.last.lock();
        let topology = Arc::clone(&self.topology.borrow());
        let earlier = std::mem::replace(&mut last.topology, Arc::clone(&topology));
        let resizes = Some(self.leaders.resizes());
        let is_resized = std::mem::replace(&mut last.resizes, resizes) != resizes;
        let has_none = last.by_pattern.is_empty() && topology.topic_quotas.by_pattern.is_empty();
        if earlier.epoch() != topology.epoch() && !has_none {
            self.regroup(&mut last.by_pattern, &earlier, &topology);
        }
        for metered in last.by_pattern.values_mut() {
            if !std::mem::take(&mut metered.is_changed) && !is_resized {
                continue;
            }
            let mut stored = 0u64;
            for (group, size) in &mut metered.sizes {
                size.bytes = self.leaders.size_of(*group).unwrap_or(size.bytes);
                stored = stored.saturating_add(size.bytes.min(size.counted_max));
            }
            metered.account.stored.store(stored, Ordering::Relaxed);
            self.set_gauges(metered);
        }
        if earlier.topic_quotas.version != topology.topic_quotas.version {
            let all = last.by_pattern.iter();
            let accounts =
                all.map(|(pattern, metered)| (pattern.clone(), Arc::clone(&metered.account)));
            self.leaders.registry().quotas().replace(accounts.collect());
        }
    }

    /// Follows the changes of the metadata. Visits only the topics that have changed, or whose
    /// quota may be another one.
    fn regroup(
        &self,
        by_pattern: &mut BTreeMap<String, MeteredQuota>,
        earlier: &Topology,
        now: &Topology,
    ) {
        let old = &earlier.topic_quotas;
        let new = &now.topic_quotas;
        let removed = old
            .by_pattern
            .keys()
            .filter(|pattern| !new.by_pattern.contains_key(*pattern));
        let added = new
            .by_pattern
            .keys()
            .filter(|pattern| !old.by_pattern.contains_key(*pattern));
        let patterns: Vec<_> = removed.chain(added).map(String::as_str).collect();
        let [mut leaving, mut joining] =
            [earlier, now].map(|topology| topology.topics_of_quotas(&patterns));
        for difference in now.topics.differences(&earlier.topics) {
            leaving.extend(difference.earlier);
            joining.extend(difference.now);
        }
        let mut known = BTreeMap::new();
        for topic in leaving {
            if let Some(metered) = metered_of(by_pattern, old, topic) {
                let groups = topic.partitions.iter().map(|assignment| assignment.group);
                known.extend(groups.filter_map(|group| metered.sizes.remove_entry(&group)));
            }
        }
        self.adopt_limits(by_pattern, new);
        for topic in joining {
            if let Some(metered) = metered_of(by_pattern, new, topic) {
                let counted_max = counted_bytes_max(&topic.settings).unwrap_or(u64::MAX);
                for group in topic.partitions.iter().map(|assignment| assignment.group) {
                    let bytes = known.get(&group).map_or(0, |size| size.bytes);
                    let size = MeteredPartition { bytes, counted_max };
                    metered.sizes.insert(group, size);
                }
            }
        }
    }

    /// Makes the quotas those of `table`. One whose limits have changed gets a new account.
    fn adopt_limits(
        &self,
        by_pattern: &mut BTreeMap<String, MeteredQuota>,
        table: &TopicQuotaTable,
    ) {
        let metrics = &self.metrics;
        let removed =
            by_pattern.extract_if(.., |pattern, _| !table.by_pattern.contains_key(pattern));
        for (_, MeteredQuota { account, .. }) in removed {
            metrics.quota_used_ratio.remove("quota", &account.name);
            metrics.quota_stored_bytes.remove("quota", &account.name);
            metrics.quota_throttled.remove("quota", &account.name);
        }
        for (pattern, quota) in &table.by_pattern {
            if let Some(metered) = by_pattern
                .get_mut(pattern)
                .filter(|metered| metered.quota.limits == quota.limits)
            {
                metered.quota = *quota;
                continue;
            }
            let name = topic_quota_name(pattern);
            metrics.quota_used_ratio.remove("quota", &name);
            let account = StorageAccount {
                refused: metrics
                    .quota_throttled
                    .with(&[("quota", &name), ("limit", "bytes")]),
                name,
                limit: quota.limits.bytes,
                stored: AtomicU64::new(0),
            };
            let metered = MeteredQuota {
                quota: *quota,
                account: Arc::new(account),
                sizes: by_pattern
                    .remove(pattern)
                    .map(|before| before.sizes)
                    .unwrap_or_default(),
                is_changed: true,
            };
            by_pattern.insert(pattern.clone(), metered);
        }
    }

    fn set_gauges(&self, metered: &MeteredQuota) {
        let MeteredQuota { quota, account, .. } = metered;
        let name = account.name.as_str();
        let stored = account.stored();
        self.metrics
            .quota_stored_bytes
            .of("quota", name)
            .set(float(stored));
        let uses = [
            ("bytes", stored, quota.limits.bytes),
            ("topics", quota.topics.into(), quota.limits.topics.into()),
            (
                "partitions",
                quota.partitions.into(),
                quota.limits.partitions.into(),
            ),
        ];
        for (limit, used, most) in uses.into_iter().filter(|(.., most)| *most > 0) {
            let ratio = self
                .metrics
                .quota_used_ratio
                .with(&[("quota", name), ("limit", limit)]);
            ratio.set(float(used) / float(most));
        }
    }

    /// The quotas whose patterns are `wanted`, with their use.
    pub(crate) fn list(&self, wanted: impl Fn(&str) -> bool) -> Vec<TopicQuotaInfo> {
        self.measure();
        let last = self.last.lock();
        let listed = last
            .by_pattern
            .iter()
            .filter(|(pattern, _)| wanted(pattern));
        let infos = listed.map(|(pattern, metered)| TopicQuotaInfo {
            pattern: Text::clipped(pattern),
            limits: metered.quota.limits,
            bytes: metered.account.stored(),
            topics: metered.quota.topics,
            partitions: metered.quota.partitions,
        });
        infos.collect()
    }
}

/// The quota that a topic has in `table`, marked as changed.
fn metered_of<'a>(
    by_pattern: &'a mut BTreeMap<String, MeteredQuota>,
    table: &TopicQuotaTable,
    topic: &Topic,
) -> Option<&'a mut MeteredQuota> {
    let metered = by_pattern.get_mut(owner(&table.by_pattern, topic.name.as_str())?.0)?;
    metered.is_changed = true;
    Some(metered)
}
