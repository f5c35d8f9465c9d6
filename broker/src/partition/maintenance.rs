//! Starts the periodic tasks on a broker's partitions (compaction, scrubbing, promotion), runs
//! retention, and previews the effect of other retention limits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{Bounded, PeerExpired, PeerRetention, TopicSettings};

use crate::metrics::Task;
use crate::partition::compactor::Compactor;
use crate::partition::handle::Partition;
use crate::partition::registry::{Config, Environment, Registry};
use crate::partition::retention::Reclaim;
use crate::partition::scrub::Scrubber;
use crate::partition::scrub_schedule::SCHEDULE_FILE;
use crate::replication::GroupError;

/// How long retention waits for one partition before it continues with the next.
const RETAIN_TIME_MAX: Duration = Duration::from_secs(1);

impl Registry {
    /// An empty registry with its periodic tasks, which end with `stop`.
    #[must_use]
    pub fn new(config: Config, environment: Environment) -> Self {
        let tracker = environment.tracker.clone();
        let stop = environment.stop.clone();
        let storage = Arc::clone(&environment.storage);
        let clock = Arc::clone(&environment.clock);
        let metrics = Arc::clone(&environment.metrics);
        let interval = config.retention_interval;
        let schedule_file = config.data_dir.join(SCHEDULE_FILE);
        let registry = Self::without_tasks(config, environment);

        let compactor = Compactor {
            registry: registry.clone(),
            storage: Arc::clone(&storage),
        };
        metrics.start_task(
            &tracker,
            Task::background("compaction"),
            compactor.run(stop.clone()),
        );

        let scrubber = Scrubber {
            schedule_file,
            schedule: tokio::sync::Mutex::default(),
            registry: registry.clone(),
            storage,
            clock: Arc::clone(&clock),
            turn: tokio::sync::Mutex::default(),
        };
        metrics.start_task(
            &tracker,
            Task::background("scrubbing"),
            scrubber.run(stop.clone()),
        );

        let promotion = stop
            .clone()
            .run_until_cancelled_owned(registry.clone().promote_copies());
        metrics.start_task(&tracker, Task::background("promotion"), promotion);

        let retained = registry.clone();
        metrics.start_task(&tracker, Task::background("retention"), async move {
            while stop
                .run_until_cancelled(tokio::time::sleep(retained.space().pause(interval)))
                .await
                .is_some()
            {
                retained.retain(clock.now_micros()).await;
            }
        });
        registry
    }

    /// Runs one retention step in every partition that this broker leads.
    pub async fn retain(&self, now_micros: u64) {
        let all = self.all();
        // No other task visits the idle partitions.
        self.count_logs(&all);

        for partition in all {
            let spec = partition.spec();
            // A copy takes records also when its quota is full.
            let is_full = !partition.is_read_only() && self.quotas().is_full(&spec.name);
            let reclaim = if is_full {
                Reclaim::ForQuota
            } else if self.space().is_low_for(&partition) {
                Reclaim::Urgently
            } else {
                Reclaim::Soon
            };

            // On a full disk a proposal waits for space, which the other partitions must be able to
            // free. After the timeout the proposal may still be applied; the next run sees the
            // result.
            let steady = self.clock().monotonic();
            let retained = partition.retain(now_micros, steady, reclaim);
            let step = tokio::time::timeout(RETAIN_TIME_MAX, retained).await;
            match step.unwrap_or(Err(GroupError::Unknown)) {
                Ok(Some(step)) => {
                    tracing::debug!(topic = %spec.name, partition = %spec.partition, ?step, "retention step applied");
                }
                Ok(None) => {}
                Err(failure) => {
                    tracing::debug!(topic = %spec.name, partition = %spec.partition, %failure, "retention step failed; will retry");
                }
            }
        }
    }

    /// The records that other retention limits of a topic would delete from the partitions that
    /// this broker leads.
    pub(crate) async fn expiring_records(
        &self,
        request: &PeerExpired,
        now_micros: u64,
    ) -> PeerRetention {
        let (led, limits) = self.led_with_limits(request);
        let mut partitions = Vec::new();
        for partition in led {
            match partition.expiring_records(&limits, now_micros).await {
                Ok(expiring) => partitions.push(expiring),
                // The broker that asks reports a partition without an answer as unknown.
                Err(error) => {
                    let partition = partition.spec().label();
                    tracing::warn!(partition, %error, "cannot count the records that other retention limits would delete");
                }
            }
        }
        PeerRetention::new(Bounded::clipped(partitions))
    }

    fn led_with_limits(&self, request: &PeerExpired) -> (Vec<Partition>, TopicSettings) {
        let limits = TopicSettings {
            retention_bytes: request.retention_bytes,
            retention_time_ms: request.retention_time_ms,
            ..TopicSettings::default()
        };
        let mut led = self.led();
        led.retain(|partition| partition.spec().topic == request.topic);
        (led, limits)
    }

    /// The topics whose partitions on this broker lead with a deduplication window that is cut
    /// short: of each the partition with the shortest one, and its length. The shortest comes
    /// first.
    pub(crate) fn short_dedup_windows(&self, now_micros: u64) -> Vec<(Partition, Duration)> {
        let with_window = |partition: Partition| {
            partition
                .short_dedup_window(now_micros)
                .map(|window| (partition, window))
        };
        let cut = self.of_groups(&self.worklists().cut_window.get());
        let led = cut.into_iter().filter(Partition::is_ready_leader);
        let mut short: Vec<_> = led.filter_map(with_window).collect();
        short.sort_by_key(|(_, window)| *window);
        let mut topics = BTreeSet::new();
        short.retain(|(partition, _)| topics.insert(partition.spec().topic));
        short
    }
}
