//! Lists the unfinished records of a consumer group, and retries or finishes one of them.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Blob, Bounded, ChangeJob, ErrorCode, JobChanged, JobDetails, JobList, JobPlace, JobRetries,
    JobRetry, JobState as StateCode, ListJobs, ListedJob, MemberId, Rpc, Text, rpc,
};

use crate::admin::group_changes::partly;
use crate::admin::group_status::{DeadLetterSummary, GroupPause};
use crate::admin::groups::non_empty;
use crate::admin::parked::{RecordAddress, leader};
use crate::admin::survey::{Partial, Survey};
use crate::admin::{Admin, malformed};
use crate::connection::Link;
use crate::error::{Error, Result};
use crate::group::group_name;
use crate::runtime::clock::time_of;

/// The state of a record that a consumer group has not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// It waits for its first attempt. Such records are not listed.
    Waiting,
    /// A member handles it or has prefetched it, or it is leased to a receipt. In partition order,
    /// the first unsettled record of each partition with an owner counts as running.
    Running,
    /// It waits for its next attempt.
    Retrying,
    /// It waits for its delivery time.
    Delayed,
    /// It gets no further attempt.
    Parked,
}

impl JobState {
    /// The states of the records in a [`JobPage`].
    pub const LISTED: [Self; 4] = [Self::Running, Self::Retrying, Self::Delayed, Self::Parked];

    /// The name in lower case.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Delayed => "delayed",
            Self::Parked => "parked",
        }
    }

    const fn code(self) -> StateCode {
        match self {
            Self::Waiting => StateCode::WAITING,
            Self::Running => StateCode::RUNNING,
            Self::Retrying => StateCode::RETRYING,
            Self::Delayed => StateCode::DELAYED,
            Self::Parked => StateCode::PARKED,
        }
    }

    fn all() -> impl Iterator<Item = Self> {
        Self::LISTED.into_iter().chain([Self::Waiting])
    }

    fn of(code: StateCode) -> Result<Self> {
        Self::all()
            .find(|state| state.code() == code)
            .ok_or_else(|| {
                let message = format!("the broker reports the unknown state {code:?}");
                Error::new(ErrorCode::UNSUPPORTED_VERSION, message).with_help("upgrade the client")
            })
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for JobState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let state = Self::all().find(|state| state.as_str() == text);
        state.ok_or_else(|| format!("`{text}` is not one of running, retrying, delayed, parked"))
    }
}

/// Selects a page of jobs. Start with the default, and set its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobQuery {
    /// Only the records of this topic.
    pub topic: Option<String>,
    /// Only the records in these states. Empty means all of [`JobState::LISTED`].
    pub states: Vec<JobState>,
    /// [`JobPage::next`] of the page before.
    pub after: Option<JobCursor>,
    /// The most jobs on the page: from 1 to [`JobPage::LIMIT_MAX`], by default 100.
    pub limit: usize,
}

impl Default for JobQuery {
    fn default() -> Self {
        Self {
            topic: None,
            states: Vec::new(),
            after: None,
            limit: 100,
        }
    }
}

/// Where a page of jobs ends. It can be kept as text, and stays valid when its jobs are finished.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct JobCursor {
    appended_us: u64,
    address: RecordAddress,
}

impl fmt::Display for JobCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.appended_us, self.address)
    }
}

impl FromStr for JobCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (time, address) = text.split_once('-')?;
            Some(Self {
                appended_us: time.parse().ok()?,
                address: address.parse().ok()?,
            })
        };
        parse().ok_or_else(|| format!("`{text}` is not the `next` of a page of jobs"))
    }
}

/// Unfinished records of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobPage {
    /// The records of all partitions, in the order in which they were appended.
    pub jobs: Vec<Job>,
    /// If there are more: where the next page begins.
    pub next: Option<JobCursor>,
    /// Whether delayed records may be missing because they are behind a long backlog. They count as
    /// waiting until the group gets closer to them.
    pub has_unread: bool,
    /// `None` unless the group is paused.
    pub paused: Option<GroupPause>,
    /// `None` if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLetterSummary>,
}

impl JobPage {
    /// The maximum number of jobs of a page.
    pub const LIMIT_MAX: usize = JobList::JOBS_MAX;
}

/// A record that a consumer group has not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// Where it is.
    pub address: RecordAddress,
    /// Its state.
    pub state: JobState,
    /// Its key, up to 256 bytes.
    pub key: Option<Bytes>,
    /// Whether the key is longer.
    pub key_truncated: bool,
    /// Whether key and reason are left out because this client may not read the topic.
    pub contents_hidden: bool,
    /// When it was appended.
    pub appended: SystemTime,
    /// The time since then, by the clock of its broker.
    pub age: Duration,
    /// For how long its attempt has run, including the time in a member's prefetch. `None` unless
    /// it is running and its leader knows that.
    pub running_time: Option<Duration>,
    /// How many attempts have begun, including a running one. `None` if that is not stored.
    pub attempts: Option<u32>,
    /// How many of them have failed. Those that asked for a delay count only for a parked record.
    pub failures: Option<u32>,
    /// Whether its backoff is over, but retries have used up their share of the time.
    pub waits_for_turn: bool,
    /// Why the last attempt failed, if that is stored.
    pub reason: Option<String>,
    /// When its delay, its backoff or the lease of its receipt ends.
    pub due: Option<SystemTime>,
    /// The member that has it.
    pub holder: Option<JobHolder>,
}

/// The member that has a record. Of one that has left, only the id is known.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobHolder {
    /// Its id.
    pub id: MemberId,
    /// The principal of its client.
    pub client: Option<String>,
    /// Its `group.member`.
    pub name: Option<String>,
    /// Its `client.client_id`.
    pub client_id: Option<String>,
    /// The IP address and port from which it has joined.
    pub address: Option<String>,
    /// Whether the record is leased to a receipt that the member has given out.
    pub by_receipt: bool,
}

impl Admin {
    /// Returns a page of the running, retrying, delayed and parked records of a consumer group,
    /// oldest first. The result names what it lacks: partitions without a leader after 3 s, or with
    /// one that does not know all their jobs yet.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group or topic, the query is not valid, no broker answers within
    /// `client.request_timeout_ms`, or this client is not authorized.
    pub async fn jobs(&self, name: &str, query: &JobQuery) -> Result<Partial<JobPage>> {
        let limit = u16::try_from(query.limit).ok();
        let Some(limit) = limit.filter(|_| (1..=JobPage::LIMIT_MAX).contains(&query.limit)) else {
            let message = format!(
                "the limit {} is not between 1 and {}",
                query.limit,
                JobPage::LIMIT_MAX
            );
            return Err(Error::invalid(message));
        };
        if query.states.contains(&JobState::Waiting) {
            return Err(Error::invalid(
                "waiting records are not listed: read them from their topic",
            ));
        }
        let is_wanted = |state: &JobState| query.states.is_empty() || query.states.contains(state);
        let states = JobState::LISTED.into_iter().filter(is_wanted);
        let states = Bounded::clipped(states.map(JobState::code));
        let scope = self
            .survey_of(group_name(name)?, query.topic.as_deref(), false)
            .await?;
        let request = ListJobs {
            name: scope.name.clone(),
            topic: scope.topic.clone(),
            states,
            after: query.after.as_ref().map(|after| JobPlace {
                appended_us: after.appended_us,
                at: after.address.cursor(),
                offset: after.address.offset,
            }),
            limit,
        };
        let read = |survey| self.job_page(survey, &request);
        let Partial { found, missing } = Box::pin(self.read_surveyed(&scope, read)).await?;
        Ok(Partial {
            found: found.found,
            missing: missing.or(found.missing),
        })
    }

    async fn job_page(&self, survey: Arc<Survey>, request: &ListJobs) -> Result<Partial<JobPage>> {
        let asking = Vec::from_iter(survey.links.iter().map(|link| self.jobs_at(link, request)));

        let mut missing = None;
        let mut jobs = BTreeMap::new();
        let mut more = false;
        let mut has_unread = false;
        let mut paused = None;
        let mut dead_letters = None;
        for (details, retries) in try_join_all(asking).await? {
            has_unread |= details.unread.is_some();
            paused = paused.or_else(|| GroupPause::of(&details.status));
            DeadLetterSummary::add(&mut dead_letters, DeadLetterSummary::of(&details.status));

            let list = details.list;
            more |= list.more;
            if let Some(at) = &list.loading {
                let message = format!(
                    "the leader of {}/{} does not know all jobs yet",
                    at.topic, at.partition
                );
                let help = "repeat this once it has read the log and heard from the members";
                missing.get_or_insert_with(|| {
                    Error::new(ErrorCode::LEADER_UNKNOWN, message).with_help(help)
                });
            }

            let mut starts = details.started_us.into_iter();
            let mut retries = retries.into_iter();
            for listed in list.jobs {
                let appended_us = listed.place.appended_us;
                let retry = retries.next().unwrap_or_default();
                let job = job(listed, starts.next().flatten(), retry, list.now_us)?;
                let address = job.address.clone();
                jobs.insert(
                    JobCursor {
                        appended_us,
                        address,
                    },
                    job,
                );
            }
        }

        // A broker that has more has sent a full page, so none of its other jobs belongs here.
        let limit = usize::from(request.limit);
        more |= jobs.len() > limit;
        let found = JobPage {
            next: jobs
                .keys()
                .take(limit)
                .next_back()
                .filter(|_| more)
                .cloned(),
            jobs: jobs.into_values().take(limit).collect(),
            has_unread,
            paused,
            dead_letters,
        };
        Ok(Partial { found, missing })
    }

    /// The page of one broker.
    async fn jobs_at(
        &self,
        link: &Link,
        request: &ListJobs,
    ) -> Result<(JobDetails, Vec<JobRetry>)> {
        let limit = self.handle.core.options.client.request_timeout;
        let op = rpc::LIST_JOB_DETAILS;
        let asking = self.ask_broker_with_fields(limit, link.broker, op, request);
        let (details, fields) = asking.await?;

        let retries: Option<JobRetries> = fields.get().map_err(malformed)?;
        Ok((
            details,
            retries.map_or_else(Vec::new, |retries| retries.jobs.into_vec()),
        ))
    }

    /// Makes an unfinished record of a consumer group due now, and returns its state before. A
    /// running record is taken from its member, whose handler is not interrupted. A parked record
    /// starts again with its first attempt. The order of its key or its partition still applies.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// The record is done or not stored
    /// ([`PreconditionFailed`](crate::ErrorKind::PreconditionFailed)), there is no such group or
    /// partition, the partition has no leader, or this client is not authorized. If no answer
    /// comes, the outcome of the error is `Unknown`.
    pub async fn retry_job(&self, name: &str, record: &RecordAddress) -> Result<JobState> {
        Box::pin(self.change_job(rpc::RETRY_JOB, name, record)).await
    }

    /// Marks an unfinished record of a consumer group as done, and returns its state before. A
    /// running handler is not interrupted, and its answer has no effect.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// As for [`Self::retry_job`].
    pub async fn finish_job(&self, name: &str, record: &RecordAddress) -> Result<JobState> {
        Box::pin(self.change_job(rpc::FINISH_JOB, name, record)).await
    }

    /// Parks unfinished records, and returns their number. It skips those that are done by now, and
    /// in a work queue those that are running.
    ///
    /// If this future is dropped, some of the records may be parked.
    ///
    /// # Errors
    /// As for [`Self::finish_job`]. The error says how many records were parked.
    #[doc(hidden)]
    pub async fn park_jobs(&self, name: &str, records: &[RecordAddress]) -> Result<u64> {
        /// So many requests share a commit.
        const AT_ONCE: usize = 32;

        let mut records: Vec<_> = records.iter().collect();
        records.sort_unstable();
        let topics = records.chunk_by(|one, other| one.topic == other.topic);

        let mut parked = 0;
        for part in topics.flat_map(|of_topic| of_topic.chunks(AT_ONCE)) {
            let result = Box::pin(self.park_in_topic(name, part, &mut parked)).await;
            result.map_err(|error| {
                partly(
                    error,
                    parked > 0,
                    &format!("{} parked", counted(parked, "record")),
                )
            })?;
        }
        Ok(parked)
    }

    async fn park_in_topic(
        &self,
        name: &str,
        records: &[&RecordAddress],
        parked: &mut u64,
    ) -> Result<()> {
        let topic = records.first().map(|record| record.topic.as_str());
        let scope = self.survey_of(group_name(name)?, topic, true).await?;
        let survey = self.survey(&scope).await?;

        let mut parking = Vec::new();
        for record in records {
            let link = leader(&survey, &record.topic, record.partition)?;
            let request = ChangeJob {
                name: scope.name.clone(),
                at: record.cursor(),
                offset: record.offset,
            };
            parking.push(async move { self.change_at(link.broker, rpc::PARK_JOB, &request).await });
        }

        let mut result = Ok(());
        for changed in join_all(parking).await {
            match changed {
                Ok(_) => *parked += 1,
                Err(error) if error.code() == ErrorCode::PRECONDITION_FAILED => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn change_job(
        &self,
        op: Rpc<ChangeJob, JobChanged>,
        name: &str,
        record: &RecordAddress,
    ) -> Result<JobState> {
        let scope = self
            .survey_of(group_name(name)?, Some(&record.topic), true)
            .await?;
        let survey = self.survey(&scope).await?;
        let link = leader(&survey, &record.topic, record.partition)?;
        let request = ChangeJob {
            name: scope.name,
            at: record.cursor(),
            offset: record.offset,
        };
        let changed = self.change_at(link.broker, op, &request).await;
        let changed = changed.map_err(|error| match error.code() {
            ErrorCode::PRECONDITION_FAILED | ErrorCode::AMBIGUOUS_COMMIT => {
                error.with_help(format!("quorate group jobs {name}"))
            }
            _ => error,
        })?;
        JobState::of(changed.was)
    }
}

fn job(listed: ListedJob, started_us: Option<u64>, retry: JobRetry, now_us: u64) -> Result<Job> {
    let JobPlace {
        appended_us,
        at,
        offset,
    } = listed.place;
    let contents_hidden = listed.contents.is_none();
    let contents = listed.contents.unwrap_or_default();
    let holder = listed.holder.map(|holder| {
        let (client, process) = holder.process.unwrap_or_default();
        JobHolder {
            id: holder.id,
            client: non_empty(&client),
            name: non_empty(&process.name),
            client_id: non_empty(&process.client_id),
            address: non_empty(&process.address),
            by_receipt: holder.by_receipt,
        }
    });

    let not_failed = retry
        .waits
        .saturating_add(u32::from(listed.state == StateCode::RUNNING));
    Ok(Job {
        address: RecordAddress {
            topic: at.topic.into_string(),
            partition: at.partition,
            offset,
        },
        state: JobState::of(listed.state)?,
        key: contents.key.map(Blob::into_bytes),
        key_truncated: contents.key_truncated,
        contents_hidden,
        appended: time_of(appended_us),
        age: Duration::from_micros(now_us.saturating_sub(appended_us)),
        running_time: started_us.map(|start| Duration::from_micros(now_us.saturating_sub(start))),
        attempts: listed.attempts,
        failures: listed
            .attempts
            .map(|begun| begun.saturating_sub(not_failed)),
        waits_for_turn: retry.waits_for_turn,
        reason: contents.reason.map(Text::into_string),
        due: listed.due_us.map(time_of),
        holder,
    })
}
