//! The events that a strategy receives, and the actions that it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use quorate_protocol::{
    AnswerLeases, DeliveryNumbers, Demand, ErrorCode, Fetch, Generation, HoldMode, LeaseNotice,
    LeasedRecord, MemberId, MemberProcess, MemberState, Missed, Offset, PartitionId, ProducerEpoch,
    RangeSet, ReceiptsFailed, RemoteWorker, Suspects, Text, TopicId, TopicPatterns, WorkerResumed,
    delivery_id,
};

use crate::auth::PrincipalKey;
use crate::partition::cursors::{CursorChange, GroupCursor, RetryDelay};

/// A partition of any topic.
pub(crate) type PartitionKey = (TopicId, PartitionId);

/// The hash of a record's key; `None` if it has no key. Keys whose hashes collide are ordered as
/// one key.
pub(crate) type KeyHash = Option<NonZeroU64>;

/// The hashes of the keys that have unfinished records before a boundary. `None`: any key may.
pub(crate) type OlderKeys = Option<BTreeSet<NonZeroU64>>;

/// Identifies a member's stream on this broker, counted from 1.
pub(crate) type StreamNumber = u64;

/// Takes the place of a stream in the request of an operator, or of a worker with a receipt.
pub(crate) const NO_STREAM: StreamNumber = 0;

/// Work that a strategy asks the dispatcher to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Write changes of the group's cursor to the partition's log, then call `Strategy::written`.
    Write {
        partition: PartitionKey,
        changes: Vec<CursorChange>,
    },
    /// Assign a partition to a member: it owns the partition, or may lease its records.
    Assign {
        stream: StreamNumber,
        assignment: u32,
        partition: PartitionKey,
    },
    /// Ask a member to release a partition.
    Recall {
        stream: StreamNumber,
        assignment: u32,
    },
    /// Notify a member that it has lost a partition, or that this broker no longer leads it.
    Unassign {
        stream: StreamNumber,
        assignment: u32,
        code: ErrorCode,
    },
    /// Read the records of a lease, send them to the member, and report [`QueueEvent::LeaseRead`].
    Lease(Lease),
    /// Read the keys of the records from an offset on, and report them with [`QueueEvent::Keys`].
    ReadKeys {
        partition: PartitionKey,
        from: Offset,
    },
    /// Ask the parents of the stretch that begins at an offset, and report
    /// [`QueueEvent::OlderKeys`].
    AskParents {
        partition: PartitionKey,
        start: Offset,
    },
    /// Read the delivery times of the records from an offset on, and report them with
    /// [`QueueEvent::Times`].
    ReadTimes {
        partition: PartitionKey,
        from: Offset,
    },
    /// Record a crash of the partition's owner, caused by `record` or else by any unsettled record.
    Suspect {
        partition: PartitionKey,
        record: Option<Offset>,
    },
    /// Report [`QueueEvent::RetryingLeaders`].
    CountRetryingLeaders,
    /// Log that a limit is holding records back.
    Warn {
        partition: PartitionKey,
        what: &'static str,
    },
    /// Report [`QueueEvent::Committed`] once the high watermark is above this offset.
    Await {
        partition: PartitionKey,
        above: Offset,
    },
    /// Reply to a request.
    Answer {
        stream: StreamNumber,
        request: u64,
        code: ErrorCode,
    },
    /// Notify a member that another process has answered for its records, using their receipts.
    ReceiptsAnswered {
        stream: StreamNumber,
        answered: LeaseNotice,
    },
    /// Tell a member which of the answers that follow are failures of handlers.
    ReceiptsFailed {
        stream: StreamNumber,
        failed: ReceiptsFailed,
    },
    /// Notify a member that records were removed before the group had handled them.
    Missed {
        stream: StreamNumber,
        missed: Missed,
    },
    /// End a member's stream.
    End {
        stream: StreamNumber,
        code: ErrorCode,
        detail: &'static str,
    },
}

/// Records of one work queue partition that are leased to a member together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) stream: StreamNumber,
    pub(crate) assignment: u32,
    pub(crate) partition: PartitionKey,
    pub(crate) records: RangeSet,
    /// The records that were delivered before, with their numbers of failed attempts.
    pub(crate) failed: Vec<(Offset, u32)>,
    /// The records that a member may have held when it crashed.
    pub(crate) suspects: Vec<Suspects>,
    /// How many more bytes the member may receive.
    pub(crate) bytes_max: u64,
}

/// The result of reading a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseResult {
    /// The records before `to` were sent.
    Sent { to: Offset, bytes: u64 },
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// The keys of consecutive records.
#[derive(Debug)]
pub(crate) enum KeysRead {
    /// The hash of each key.
    Keys(Vec<KeyHash>),
    /// The same for records of the stretch that begins at `start`, which has parents.
    BehindBoundary { start: Offset, keys: Vec<KeyHash> },
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// The delivery times of consecutive records.
#[derive(Debug)]
pub(crate) enum TimesRead {
    /// The records before `to` were read. `times` lists those with a delivery time, as Unix time in
    /// microseconds.
    Times {
        to: Offset,
        times: Vec<(Offset, u64)>,
    },
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// Counts the unsettled records of one work queue partition that are not waiting for a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WorkCounts {
    /// Records leased to a member or to a receipt.
    pub(crate) running: u64,
    /// Records that wait for their delivery time or for a retry backoff.
    pub(crate) delayed: u64,
    /// The first unsettled record that is not delayed.
    pub(crate) first_due: Option<Offset>,
}

/// Answers that a process gives with receipts instead of a member's stream.
#[derive(Debug)]
pub(crate) struct ReceiptAnswers {
    pub(crate) answers: AnswerLeases,
    pub(crate) mode: HoldMode,
    /// The principal and the process that get these leases.
    pub(crate) worker: Option<(Text<256>, RemoteWorker)>,
    /// The numbers of deliveries, where they may differ from that in the member's id.
    pub(crate) numbers: BTreeMap<Offset, u64>,
    pub(crate) dead_letters: DeadLetterWriter,
}

impl ReceiptAnswers {
    /// For how long the held records are leased to their receipts.
    pub(crate) const fn hold(&self) -> Duration {
        Duration::from_millis(self.answers.hold_ms)
    }

    /// The id in the receipt of a record.
    pub(crate) fn id_of(&self, record: &LeasedRecord) -> MemberId {
        let member = self.answers.member;
        self.numbers
            .get(&record.offset)
            .map_or(member, |number| delivery_id(member, *number))
    }
}

/// Who publishes the dead letter of a record that was failed or rejected by receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadLetterWriter {
    /// The member that gets the record next. It does so after an attempt without an answer.
    NextMember,
    /// The caller, which then answers again.
    Caller,
    /// No dead letter is published; the record is parked.
    None,
}

/// The answers by receipt that had no effect.
#[derive(Debug, Default)]
pub(crate) struct UnusedAnswers {
    /// Records whose receipt is no longer valid.
    pub(crate) lost: Vec<Offset>,
    /// Records whose dead letter the caller has to publish first.
    pub(crate) to_copy: Vec<Offset>,
}

/// An event that concerns only work queues.
#[derive(Debug)]
pub(crate) enum QueueEvent {
    /// How many records a member is ready to hold.
    Demand {
        stream: StreamNumber,
        demand: Demand,
    },
    /// How a member handles its records.
    State {
        stream: StreamNumber,
        state: MemberState,
    },
    /// A member's worker has listed what it holds from its earlier connections.
    Resumed {
        stream: StreamNumber,
        resumed: WorkerResumed,
    },
    /// How many other brokers lead a partition in which retries may keep failing.
    RetryingLeaders { others: u32 },
    /// A member asks for a batch.
    Fetch { stream: StreamNumber, fetch: Fetch },
    /// A member reports which records of a partition it holds.
    Claim {
        stream: StreamNumber,
        assignment: u32,
        held: Vec<(Offset, Offset)>,
    },
    /// A member reports the receipts that it has given out.
    Numbers {
        stream: StreamNumber,
        report: DeliveryNumbers,
    },
    /// A lease was read. `term` is the term in which it was granted.
    LeaseRead {
        lease: Lease,
        term: u64,
        result: LeaseResult,
    },
    /// The keys of the records from an offset on.
    Keys {
        partition: PartitionKey,
        term: u64,
        from: Offset,
        read: KeysRead,
    },
    /// What the parents of the stretch that begins at `start` have left.
    OlderKeys {
        partition: PartitionKey,
        term: u64,
        start: Offset,
        keys: OlderKeys,
    },
    /// The delivery times of the records from an offset on.
    Times {
        partition: PartitionKey,
        term: u64,
        from: Offset,
        read: TimesRead,
    },
    /// The high watermark of a partition has risen.
    Committed {
        partition: PartitionKey,
        term: u64,
        high_watermark: Offset,
    },
}

/// The partitions that are relevant to a group.
pub(crate) struct GroupPartitions<'a> {
    /// All partitions of the topics that members consume, with the names of the topics.
    pub(crate) cluster: Vec<(PartitionKey, String)>,
    /// Those that this broker leads.
    pub(crate) led: BTreeMap<PartitionKey, Led>,
    /// Returns the group's cursor as the partition's log stores it.
    pub(crate) cursor: &'a dyn Fn(PartitionKey) -> Option<GroupCursor>,
    /// The time since the Unix epoch.
    pub(crate) wall: Duration,
}

/// A member's request to join.
#[derive(Debug, Clone)]
pub(crate) struct Joining {
    pub(crate) member: MemberId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) principal: PrincipalKey,
    /// The principal's name.
    pub(crate) client: String,
    pub(crate) topics: TopicPatterns,
    pub(crate) session: Duration,
    /// Whether the member keeps its partitions for the session timeout after it has closed its
    /// stream.
    pub(crate) stays: bool,
    /// Whether it passes its records to a worker that continues them after a lost connection.
    pub(crate) resumes: bool,
    pub(crate) process: MemberProcess,
}

/// Why a member cannot join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinRefusal {
    /// The member id belongs to another principal.
    ForeignId,
    /// A newer process has the same member name.
    Replaced,
    /// The group has too many members.
    Full,
}

/// The ownership of a partition as its log stores it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    /// The owner and its session timeout.
    pub(crate) owner: Option<(MemberId, Duration)>,
    pub(crate) generation: Generation,
    /// The offset after the highest settled record.
    pub(crate) reach: Offset,
    /// Whether records behind the owner's position were reopened.
    pub(crate) passed: bool,
    /// The wait before the next attempt of the first record that is not settled.
    pub(crate) delay: RetryDelay,
}

impl Ownership {
    /// Reads a cursor. Without one, nothing is settled and there is no owner.
    pub(crate) fn of(cursor: Option<&GroupCursor>) -> Self {
        cursor.map_or_else(Self::default, |cursor| Self {
            owner: cursor
                .owner()
                .map(|(owner, ms)| (owner, Duration::from_millis(u64::from(ms)))),
            generation: cursor.generation(),
            reach: cursor.reach(),
            passed: cursor.has_passed_records(),
            delay: cursor
                .failed()
                .next()
                .filter(|(offset, _)| *offset == cursor.next())
                .map(|(_, failure)| failure.delay)
                .unwrap_or_default(),
        })
    }
}

/// A partition that this broker leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Led {
    /// Distinguishes two leaderships of the same partition.
    pub(crate) term: u64,
    /// The latest time at which an earlier leader may have received a heartbeat from the owner.
    pub(crate) since: Duration,
    pub(crate) ownership: Ownership,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
}
