//! Lists the unfinished records of a consumer group in the partitions that this broker leads.
//!
//! Append times never decrease within a partition, so the list is a merge of the partitions. A page
//! reads the batches of its own records, and one more of each partition.
//!
//! The list has no index of its own: the cursor holds the parked records, and the dispatcher the
//! others, all ordered by offset. A later page finds its start by a search for its append time. So
//! the cost of a page depends on its length and on the numbers of partitions, members and retrying
//! records, but not on the number of delayed records
//! (`page_of_jobs_costs_the_same_beside_many_more`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::internal::micros;
use quorate_protocol::{
    Blob, Bounded, ErrorCode, JobContents, JobDetails, JobList, JobPlace, JobRetries, JobRetry,
    JobState, ListJobs, ListedJob, Offset, PartitionCursor, RecordBatch, RecordView, Start, Text,
    records,
};
use tokio::sync::oneshot;

use crate::consumer_groups::admin::describe::place;
use crate::consumer_groups::admin::viewer::Viewer;
use crate::consumer_groups::log::delivery_times::delivery_time;
use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::consumer_groups::strategy::jobs::{FirstJobs, JobFilter, KnownJob};
use crate::metadata::ConsumerGroup;
use crate::partition::cursors::RetryDelay;
use crate::partition::{Partition, PartitionReadError};

/// The bytes of a key in [`JobContents`].
const KEY_BYTES_MAX: usize = 256;

impl ConsumerGroups {
    /// A page of the unfinished records of a group, oldest first.
    ///
    /// # Errors
    /// There is no such group, the limit is out of range, or a record cannot be read.
    pub(crate) async fn list_jobs(
        &self,
        wanted: &ListJobs,
        viewer: &Viewer<'_>,
    ) -> Result<JobDetails, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let limit = usize::from(wanted.limit);
        if !(1..=JobList::JOBS_MAX).contains(&limit) {
            let detail = format!(
                "the limit {limit} is not between 1 and {}",
                JobList::JOBS_MAX
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }

        let led = self.led_for(viewer, wanted.topic.as_str());
        if led.iter().any(|partition| has_unsettled(partition, &group)) {
            // A queue without members reads the delivery times of new records only to count them.
            self.work_counts(&group).await;
        }

        // The sources by the time of their next job, and then in the order of the partitions.
        let mut heads = BTreeMap::new();
        let mut gaps = ListGaps::default();
        for (number, partition) in led.iter().enumerate() {
            let mut source = JobSource {
                groups: self,
                group: &group,
                partition,
                sees_contents: viewer.sees_contents(place(partition).0),
                filter: JobFilter {
                    from: Offset::ZERO,
                    states: wanted.states.to_vec(),
                },
                unread: VecDeque::new(),
                ready: VecDeque::new(),
            };
            if let Some(after) = &wanted.after {
                source.seek(after).await?;
            }
            if let Some(job) = source.next(&mut gaps).await? {
                heads.insert((job.listed.place.appended_us, number), (job, source));
            }
        }

        let mut jobs = Vec::new();
        while jobs.len() < limit
            && let Some(((_, number), (job, mut source))) = heads.pop_first()
        {
            jobs.push(job);
            if let Some(job) = source.next(&mut gaps).await? {
                heads.insert((job.listed.place.appended_us, number), (job, source));
            }
        }

        Ok(JobDetails {
            started_us: Bounded::clipped(jobs.iter().map(|job| job.started_us)),
            list: JobList {
                jobs: Bounded::clipped(jobs.into_iter().map(|job| job.listed)),
                more: !heads.is_empty(),
                loading: gaps.loading,
                now_us: self.shared.parts.clock.now_micros(),
            },
            unread: gaps.unread,
            status: self.status(&group, viewer),
        })
    }

    /// What the log says about the earlier attempts of listed jobs.
    pub(crate) async fn job_retries(&self, name: &str, list: &JobList) -> Option<JobRetries> {
        let group = self.group(name).ok()?;
        let is_due = |job: &ListedJob| job.state == JobState::RETRYING && job.due_us.is_none();
        let mut attempts_max = u32::MAX;
        if list.jobs.iter().any(is_due) {
            let (answer, turn) = oneshot::channel();
            self.send(&group, Input::RetryTurn, answer).await.ok()?;
            attempts_max = turn.await.ok()?;
        }

        let led = self.led_in("");
        let led: BTreeMap<_, _> = led.iter().map(|led| (place(led), led)).collect();

        let retry = |job: &ListedJob| {
            let JobPlace { at, offset, .. } = &job.place;
            let partition = led.get(&(at.topic.as_str(), at.partition))?;
            let failure = partition.cursors().read().get(group.id)?.failure(*offset)?;

            // A retry that an operator has asked for has no time of failure.
            let yields = failure.attempts > attempts_max && failure.delay != RetryDelay::default();
            Some(JobRetry {
                waits: failure.waits.count,
                waits_for_turn: is_due(job) && yields,
            })
        };
        let jobs = list.jobs.iter().map(|job| retry(job).unwrap_or_default());
        let jobs = Bounded::clipped(jobs);
        Some(JobRetries { jobs })
    }
}

/// The first partitions whose leader may not know all jobs.
#[derive(Default)]
struct ListGaps {
    loading: Option<PartitionCursor>,
    unread: Option<PartitionCursor>,
}

/// A job whose record has been read.
struct ReadJob {
    listed: ListedJob,
    started_us: Option<u64>,
}

/// Whether the dispatcher may have jobs of a partition. It serves no read-only copy.
fn has_unsettled(partition: &Partition, group: &ConsumerGroup) -> bool {
    let (_, end) = range(partition);
    let lag = partition
        .cursors()
        .read()
        .get(group.id)
        .map(|cursor| cursor.lag(end));
    lag > Some(0) && !partition.is_read_only()
}

/// The jobs of one partition, in offset order.
struct JobSource<'a> {
    groups: &'a ConsumerGroups,
    group: &'a Arc<ConsumerGroup>,
    partition: &'a Partition,
    sees_contents: bool,
    /// Selects the jobs after `unread`.
    filter: JobFilter,
    /// The jobs after `ready`, whose records are not read yet.
    unread: VecDeque<KnownJob>,
    ready: VecDeque<ReadJob>,
}

impl JobSource<'_> {
    fn at(&self) -> PartitionCursor {
        let spec = self.partition.spec();
        PartitionCursor {
            topic: spec.name.to_text(),
            partition: spec.partition,
        }
    }

    fn read_error(&self, error: &PartitionReadError) -> GroupError {
        let label = self.partition.spec().label();
        GroupError::new(error.code(), format!("{label}: {error}"))
    }

    /// Skips the jobs up to a place in the list.
    async fn seek(&mut self, after: &JobPlace) -> Result<(), GroupError> {
        let own = place(self.partition);
        let other = (after.at.topic.as_str(), after.at.partition);
        if own == other {
            self.filter.from = Offset::new(after.offset.get().saturating_add(1));
        } else if self.look_up().await?.jobs.is_empty() {
            // Most partitions have no jobs, and need no search by time.
            self.filter.from = range(self.partition).1;
        } else {
            let time = after.appended_us.saturating_add(u64::from(own < other));
            let first = self.partition.resolve_start(Start::Time(time)).await;
            self.filter.from = first.map_err(|error| self.read_error(&error))?;
        }
        Ok(())
    }

    async fn look_up(&self) -> Result<FirstJobs, GroupError> {
        let from = self.filter.from.max(range(self.partition).0);
        let mut first = FirstJobs::default();
        if has_unsettled(self.partition, self.group) {
            let spec = self.partition.spec();
            let filter = JobFilter {
                from,
                states: self.filter.states.clone(),
            };
            let input = |answer| Input::Jobs((spec.topic, spec.partition), filter, answer);
            let (answer, found) = oneshot::channel();
            self.groups.send(self.group, input, answer).await?;
            first = found.await.unwrap_or(FirstJobs::LOADING);
        }
        let cursors = self.partition.cursors().read();
        if self.filter.wants(JobState::PARKED)
            && let Some(cursor) = cursors.get(self.group.id)
        {
            let parked = cursor.parked_from(from);
            first.add(parked.map(|offset| KnownJob::new(offset, JobState::PARKED)));
        }
        Ok(first)
    }

    /// The next job. Adds to `gaps` if the leader may not know all jobs before it.
    async fn next(&mut self, gaps: &mut ListGaps) -> Result<Option<ReadJob>, GroupError> {
        while self.ready.is_empty() {
            if let Some(job) = self.unread.front() {
                self.read(job.offset).await?;
                continue;
            }

            let first = self.look_up().await?;
            if first.is_loading {
                gaps.loading.get_or_insert_with(|| self.at());
            }
            if first.has_unread {
                gaps.unread.get_or_insert_with(|| self.at());
            }

            let Some(last) = first.jobs.last() else {
                break;
            };
            self.filter.from = last.offset.next();
            self.unread = first.jobs.into();
        }
        Ok(self.ready.pop_front())
    }

    /// Reads the batch of the first unread job.
    async fn read(&mut self, offset: Offset) -> Result<(), GroupError> {
        let batches = match self.partition.read(offset, 1).await {
            Ok(batches) => batches,
            Err(PartitionReadError::OutOfRange { .. }) => Vec::new(),
            Err(error) => return Err(self.read_error(&error)),
        };
        match batches.iter().find(|batch| batch.next_offset() > offset) {
            Some(batch) => self.take_batch(batch),
            // Retention or compaction has removed the record.
            None => drop(self.unread.pop_front()),
        }
        // Reads from the cache never wait, and a page may decompress hundreds of batches.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Completes the jobs up to the end of a batch. One whose record cannot be decoded, or was
    /// compacted, has no key.
    fn take_batch(&mut self, batch: &RecordBatch) {
        let plain = batch.decompressed().ok();
        let payload = plain.map(|plain| plain.payload()).unwrap_or_default();
        let records = records(&payload, batch.record_count(), batch.base_timestamp_us());
        let offsets = (batch.base_offset().get()..).map(Offset::new);
        let mut records = offsets.zip(records.map_while(Result::ok));

        let count = self
            .unread
            .partition_point(|job| job.offset < batch.next_offset());
        for job in self.unread.drain(..count).collect::<Vec<_>>() {
            let record = if job.offset < batch.base_offset() {
                None
            } else {
                records.find_map(|(offset, record)| (offset == job.offset).then_some(record))
            };
            let appended_us = batch.append_time().micros();
            // In partition order, the owner may have waited for the record.
            let started_us = job.started.map(|started| micros(started).max(appended_us));
            let listed = self.listed(job, appended_us, record.as_ref());
            self.ready.push_back(ReadJob { listed, started_us });
        }
    }

    fn listed(
        &self,
        job: KnownJob,
        appended_us: u64,
        record: Option<&RecordView<'_>>,
    ) -> ListedJob {
        let cursors = self.partition.cursors().read();
        let cursor = cursors.get(self.group.id);
        let failure = cursor.and_then(|cursor| cursor.park_reason(job.offset));
        let key = record.and_then(|record| record.key);
        ListedJob {
            place: JobPlace {
                appended_us,
                at: self.at(),
                offset: job.offset,
            },
            state: job.state,
            attempts: match job.state {
                JobState::PARKED => failure.map(|failure| failure.attempts),
                _ => Some(job.attempts),
            },
            due_us: match job.state {
                JobState::DELAYED => record.and_then(delivery_time),
                _ => job.due.map(micros),
            },
            holder: job.holder,
            contents: self.sees_contents.then(|| JobContents {
                key: key.map(key_prefix),
                key_truncated: key.is_some_and(|key| key.len() > KEY_BYTES_MAX),
                reason: failure.map(|failure| Text::clipped(&failure.reason)),
            }),
        }
    }
}

/// The first bytes of a key. Text is cut between characters.
fn key_prefix(key: &[u8]) -> Blob<KEY_BYTES_MAX> {
    let prefix: Bytes = match std::str::from_utf8(key) {
        Ok(text) => Text::<KEY_BYTES_MAX>::clipped(text).into_string().into(),
        Err(_) => key.iter().copied().take(KEY_BYTES_MAX).collect(),
    };
    Blob::new(prefix).expect("the key was cut to the limit")
}
