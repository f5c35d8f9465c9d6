//! The unfinished records of a consumer group.

use quorate::admin::{Job, JobPage, JobState, Partial, RecordAddress};
use serde::Serialize;

use crate::group_status::{DeadLettersView, PauseView};
use crate::record::text_or_base64;
use crate::time::timestamp;

const UNREAD: &str = "delayed jobs behind a long backlog are not listed yet, and count as waiting";

/// The output of `quorate group jobs --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobsView {
    /// The group.
    pub name: String,
    /// One page of its unfinished records, oldest first.
    pub jobs: Vec<JobView>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// Null unless the group is paused.
    pub paused: Option<PauseView>,
    /// Null if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLettersView>,
    /// Only beside a long backlog: which jobs the brokers have not looked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<&'static str>,
    /// Only in a partial result: what is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// A record that a group has not finished.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobView {
    /// `TOPIC/PARTITION@OFFSET`.
    pub record: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// Its state.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["running", "retrying", "delayed", "parked"])))]
    pub state: &'static str,
    /// Its key, up to 256 bytes, if that is UTF-8.
    pub key: Option<String>,
    /// Any other key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Whether the key is longer.
    pub key_truncated: bool,
    /// Whether key and reason are left out because the caller may not read the topic.
    pub contents_hidden: bool,
    /// When it was appended.
    pub appended: String,
    /// The time since then.
    pub age_seconds: f64,
    /// For how long its attempt has run; null unless it is running and its leader knows that.
    pub running_seconds: Option<f64>,
    /// How many attempts have begun, if that is stored.
    pub attempts: Option<u32>,
    /// How many of them have failed, and not only asked for a delay.
    pub failures: Option<u32>,
    /// Whether its backoff is over, but retries have used up their share of the time.
    pub waits_for_turn: bool,
    /// Why the last attempt failed, if that is stored.
    pub reason: Option<String>,
    /// When its delay, its backoff or the lease of its receipt ends.
    pub due: Option<String>,
    /// The member that has it.
    pub holder: Option<JobHolderView>,
}

/// The member that has a record. Of one that has left, only the id is known.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobHolderView {
    /// Its id.
    pub id: String,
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

/// A record that was retried, or marked as done.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobChangeView {
    /// The group.
    pub name: String,
    /// `TOPIC/PARTITION@OFFSET`.
    pub record: String,
    /// What was done with it.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["retry", "done"])))]
    pub action: &'static str,
    /// Its state before.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["waiting", "running", "retrying", "delayed", "parked"])))]
    pub was: &'static str,
}

impl JobsView {
    /// A page of the jobs of a group.
    #[must_use]
    pub fn new(name: &str, page: &Partial<JobPage>) -> Self {
        Self {
            name: name.to_owned(),
            jobs: page.found.jobs.iter().map(JobView::from).collect(),
            next: page.found.next.as_ref().map(ToString::to_string),
            paused: page.found.paused.map(PauseView::from),
            dead_letters: page.found.dead_letters.as_ref().map(DeadLettersView::from),
            note: page.found.has_unread.then_some(UNREAD),
            incomplete: page.missing.as_ref().map(ToString::to_string),
        }
    }
}

impl From<&Job> for JobView {
    fn from(job: &Job) -> Self {
        let (key, key_base64) = text_or_base64(job.key.as_deref());
        Self {
            record: job.address.to_string(),
            topic: job.address.topic.clone(),
            partition: job.address.partition.get(),
            offset: job.address.offset.get(),
            state: job.state.as_str(),
            key: key.flatten().map(str::to_owned),
            key_base64,
            key_truncated: job.key_truncated,
            contents_hidden: job.contents_hidden,
            appended: timestamp(job.appended),
            age_seconds: job.age.as_secs_f64(),
            running_seconds: job.running_time.map(|time| time.as_secs_f64()),
            attempts: job.attempts,
            failures: job.failures,
            waits_for_turn: job.waits_for_turn,
            reason: job.reason.clone(),
            due: job.due.map(timestamp),
            holder: job.holder.clone().map(|holder| JobHolderView {
                id: holder.id.to_string(),
                client: holder.client,
                name: holder.name,
                client_id: holder.client_id,
                address: holder.address,
                by_receipt: holder.by_receipt,
            }),
        }
    }
}

impl JobChangeView {
    /// A record that was retried.
    #[must_use]
    pub fn retried(name: &str, record: &RecordAddress, was: JobState) -> Self {
        Self {
            name: name.to_owned(),
            record: record.to_string(),
            action: "retry",
            was: was.as_str(),
        }
    }

    /// A record that was marked as done.
    #[must_use]
    pub fn finished(name: &str, record: &RecordAddress, was: JobState) -> Self {
        Self {
            action: "done",
            ..Self::retried(name, record, was)
        }
    }
}
