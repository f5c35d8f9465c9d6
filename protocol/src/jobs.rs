//! Bodies of requests about the unfinished records of a consumer group, and about the processes
//! that hold them.

use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, Bounded, Text};
use crate::cluster::PartitionCursor;
use crate::group_admin::GroupMember;
use crate::group_control::GroupStatus;
use crate::ids::{MemberId, Offset, PartitionId};
use crate::message::{bodies, messages};
use crate::wire_code::wire_code;

wire_code! {
    /// The state of a record that a consumer group has not finished.
    JobState(u16) {
        /// It waits for its first attempt. Such records are not listed.
        WAITING = 1,
        /// A member has it, or an application with a receipt.
        RUNNING = 2,
        /// It waits for its next attempt.
        RETRYING = 3,
        /// It waits for its delivery time.
        DELAYED = 4,
        /// It gets no further attempt.
        PARKED = 5,
    }
}

/// Comes before the `GroupJoin` of a member that has a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberName {
    /// The option `group.member`.
    pub name: Text<128>,
}

/// The failed records of the `Assign` that follows which still wait for their next attempts. There
/// may be several of these frames.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoffs {
    /// Each record with the rest of its wait, in milliseconds.
    pub records: Bounded<(Offset, u64), 1024>,
}

/// What identifies the process of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProcess {
    /// From [`MemberName`]; empty = none.
    pub name: Text<128>,
    /// The `client_name` of its Hello; empty = none.
    pub client_id: Text<128>,
    /// The IP address and port from which it has joined.
    pub address: Text<64>,
}

/// A page of the members of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProcesses {
    /// The members, in the order of their ids.
    pub members: Bounded<(GroupMember, MemberProcess), 1024>,
    /// Whether there are more members.
    pub more: bool,
}

/// The place of a record in a list of jobs, which is ordered by these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobPlace {
    /// When it was appended, in microseconds since the Unix epoch.
    pub appended_us: u64,
    /// Its topic and partition.
    pub at: PartitionCursor,
    /// Its offset.
    pub offset: Offset,
}

/// Asks for a page of the unfinished records of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListJobs {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic; empty = all that the group has consumed.
    pub topic: Text<128>,
    /// Only the records in these states.
    pub states: Bounded<JobState, 8>,
    /// Only the records after this one.
    pub after: Option<JobPlace>,
    /// The most records in the reply.
    pub limit: u16,
}

/// The reply to [`ListJobs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobList {
    /// The records, oldest first.
    pub jobs: Bounded<ListedJob, 500>,
    /// Whether there are more records.
    pub more: bool,
    /// The first partition whose leader does not know all wanted records yet.
    pub loading: Option<PartitionCursor>,
    /// The clock of the broker, in microseconds since the Unix epoch.
    pub now_us: u64,
}

impl JobList {
    /// The most records in a reply. The largest ones fit a frame.
    pub const JOBS_MAX: usize = 500;
}

/// The reply to a [`ListJobs`] that was sent with `LIST_JOB_DETAILS`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDetails {
    /// The page.
    pub list: JobList,
    /// For each of its jobs that runs: when the attempt began, in microseconds since the Unix
    /// epoch.
    pub started_us: Bounded<Option<u64>, 500>,
    /// The first partition whose leader has not looked for delayed records behind a backlog.
    pub unread: Option<PartitionCursor>,
    /// The status of the group.
    pub status: GroupStatus,
}

/// What a [`JobDetails`] does not say about retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRetries {
    /// For each job of the page.
    pub jobs: Bounded<JobRetry, 500>,
}

/// The earlier attempts of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRetry {
    /// How many of them have asked for a delay.
    pub waits: u32,
    /// Whether its backoff is over, but retries have used up their share of the time.
    pub waits_for_turn: bool,
}

/// An unfinished record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedJob {
    /// Which record it is.
    pub place: JobPlace,
    /// Its state.
    pub state: JobState,
    /// The attempts that have begun, if that is stored.
    pub attempts: Option<u32>,
    /// When its delay, its backoff or its receipt lease ends, in microseconds since the Unix epoch.
    pub due_us: Option<u64>,
    /// The member that has it.
    pub holder: Option<JobHolder>,
    /// `None` if the client may not read the topic.
    pub contents: Option<JobContents>,
}

/// The member that has a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHolder {
    /// Id of the member.
    pub id: MemberId,
    /// Whether the record is leased to a receipt that this member has given out.
    pub by_receipt: bool,
    /// Its principal and its process, if the broker knows the member.
    pub process: Option<(Text<256>, MemberProcess)>,
}

/// What applications have written about a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobContents {
    /// The first bytes of its key.
    pub key: Option<Blob<256>>,
    /// Whether the key is longer.
    pub key_truncated: bool,
    /// Why its last attempt failed, if that is stored.
    pub reason: Option<Text<200>>,
}

/// Names the record to retry, or to mark as done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJob {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic and the partition.
    pub at: PartitionCursor,
    /// The record.
    pub offset: Offset,
}

/// The reply to [`ChangeJob`], sent once the change is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobChanged {
    /// The state of the record before the change.
    pub was: JobState,
}

/// Asks how many delayed and parked records a deletion or lower retention limits would remove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountRemovedJobs {
    /// The topic.
    pub topic: Text<128>,
    /// The partitions, each with the first offset that the deletion keeps.
    pub partitions: Bounded<(PartitionId, Offset), 1024>,
    /// The new limit of bytes; 0 = none, or not a lower one.
    pub retention_bytes: u64,
    /// The new retention time; 0 = none, or not a lower one.
    pub retention_time_ms: u64,
}

/// The reply to [`CountRemovedJobs`]. A record counts once, however many groups need it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedJobs {
    /// The records that would be removed before their delivery time.
    pub delayed: u64,
    /// The parked records that would be removed.
    pub parked: u64,
    /// Whether the broker does not lead one of the partitions, or could not read it in time.
    pub incomplete: bool,
}

messages! {
    MemberName: MEMBER_NAME v 1,
    Backoffs: BACKOFFS v 1,
}

bodies! {
    MemberProcesses,
    ListJobs,
    JobList,
    ChangeJob,
    JobChanged,
    JobDetails,
    JobRetries,
    CountRemovedJobs,
    RemovedJobs,
}
