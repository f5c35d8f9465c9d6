//! Says how many delayed and parked jobs a deletion or lower retention limits would remove.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Bounded, CountRemovedJobs, Offset, PartitionId, RemovedJobs, TopicInfo, TopicSettings, rpc,
};

use crate::admin::delete_records::DeletedRecords;
use crate::admin::{Admin, CHANGE_LIMIT};
use crate::error::Result;

impl Admin {
    /// How many delayed and parked jobs are among the records from a dry run of
    /// [`Self::delete_records`], as sentences. Changes nothing.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// There is no such topic, or this client may not see it.
    pub async fn effects_of_record_deletion(
        &self,
        topic: &str,
        planned: &[DeletedRecords],
    ) -> Result<Vec<String>> {
        let topic = self.handle.core.topic_now(topic, false).await?;
        let ranges = planned.iter().filter(|range| range.from < range.to);
        let first_kept = ranges.map(|range| (range.partition, range.to)).collect();
        Ok(self.removed_jobs(&topic, &topic.settings, first_kept).await)
    }

    /// The sentences for those retention limits of `new` that are lower than the present ones.
    pub(super) async fn effects_of_retention(
        &self,
        topic: &str,
        new: &TopicSettings,
    ) -> Result<Vec<String>> {
        let topic = self.handle.core.topic_now(topic, false).await?;
        if new.is_compacted() || lower_limits(&topic.settings, new) == [0, 0] {
            return Ok(Vec::new());
        }

        let all = (0..).zip(&topic.partitions);
        let first_kept = all
            .map(|(number, _)| (PartitionId::new(number), Offset::ZERO))
            .collect();
        Ok(self.removed_jobs(&topic, new, first_kept).await)
    }

    async fn removed_jobs(
        &self,
        topic: &TopicInfo,
        new: &TopicSettings,
        first_kept: Vec<(PartitionId, Offset)>,
    ) -> Vec<String> {
        let mut total = RemovedJobs::default();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (partition, offset) in first_kept {
            let info = topic.partitions.get(partition.get() as usize);
            match info.and_then(|info| info.leader) {
                Some(leader) => by_leader
                    .entry(leader)
                    .or_default()
                    .push((partition, offset)),
                None => total.incomplete = true,
            }
        }

        let [retention_bytes, retention_time_ms] = lower_limits(&topic.settings, new);
        let asking = by_leader
            .into_iter()
            .map(|(leader, partitions)| async move {
                let request = CountRemovedJobs {
                    topic: topic.name.clone(),
                    partitions: Bounded::clipped(partitions),
                    retention_bytes,
                    retention_time_ms,
                };
                // The leader reads for up to a second, so the usual limit is too short.
                self.ask_broker_within(CHANGE_LIMIT, leader, rpc::COUNT_REMOVED_JOBS, &request)
                    .await
            });

        for answer in join_all(asking).await {
            match answer {
                Ok(part) => {
                    total.delayed = total.delayed.saturating_add(part.delayed);
                    total.parked = total.parked.saturating_add(part.parked);
                    total.incomplete |= part.incomplete;
                }
                Err(_) => total.incomplete = true,
            }
        }
        sentences(total)
    }
}

/// The new limits of bytes and time. Each is 0, which means no limit, unless it is lower.
fn lower_limits(old: &TopicSettings, new: &TopicSettings) -> [u64; 2] {
    let limits = [
        (old.retention_bytes, new.retention_bytes),
        (old.retention_time_ms, new.retention_time_ms),
    ];
    limits.map(|(old, new)| if old == 0 || new < old { new } else { 0 })
}

fn sentences(jobs: RemovedJobs) -> Vec<String> {
    let mut effects = Vec::new();
    if jobs.delayed > 0 {
        let delayed = counted(jobs.delayed, "delayed job");
        effects.push(format!("removes {delayed} before the time of delivery"));
    }
    if jobs.parked > 0 {
        effects.push(format!("removes {}", counted(jobs.parked, "parked job")));
    }
    if jobs.incomplete {
        let effect = "removes an unknown number of delayed or parked jobs: a leader did not \
                      answer, or could not read its backlog within 1 s";
        effects.push(effect.to_owned());
    }
    effects
}
