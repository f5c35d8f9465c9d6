//! What the state of a consumer group is told, and what it asks for.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use quorate_protocol::Demand;
use quorate_protocol::ErrorCode;
use quorate_protocol::Generation;
use quorate_protocol::LentRecord;
use quorate_protocol::LoansAnswered;
use quorate_protocol::MemberId;
use quorate_protocol::Missed;
use quorate_protocol::Offset;
use quorate_protocol::PartitionId;
use quorate_protocol::ProducerEpoch;
use quorate_protocol::RangeSet;
use quorate_protocol::SettleLoans;
use quorate_protocol::Suspects;
use quorate_protocol::TopicId;
use quorate_protocol::TopicPatterns;

use crate::auth::PrincipalKey;
use crate::partition::cursors::CursorChange;
use crate::partition::cursors::GroupCursor;

/// A partition of any topic.
pub(crate) type PartitionKey = (TopicId, PartitionId);

/// The hash of a record's key; None if it has no key. Records whose keys have the same hash are ordered too.
pub(crate) type KeyHash = Option<NonZeroU64>;

/// Number of a member's stream on this broker, from 1. The broker's own requests have number 0.
pub(crate) type StreamNumber = u64;

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Write changes of the group's cursor to the log of a partition, and call `PartitionedGroup::written`.
    Write {
        partition: PartitionKey,
        changes: Vec<CursorChange>,
    },
    /// A member owns a partition, or may get records of it.
    Assign {
        stream: StreamNumber,
        assignment: u32,
        partition: PartitionKey,
    },
    /// A member is to release a partition.
    Recall {
        stream: StreamNumber,
        assignment: u32,
    },
    /// A member has lost a partition, or this broker does not lead it any more.
    Unassign {
        stream: StreamNumber,
        assignment: u32,
        code: ErrorCode,
    },
    /// Read records of a work queue, send them to a member, and report it with [`QueueEvent::LeaseRead`].
    Lease(Lease),
    /// Read the keys of the records from an offset on, and report them with [`QueueEvent::Keys`].
    ReadKeys {
        partition: PartitionKey,
        from: Offset,
    },
    /// Read the delivery times of the records from an offset on, and report them with [`QueueEvent::Times`].
    ReadTimes {
        partition: PartitionKey,
        from: Offset,
    },
    /// The owner of a partition has crashed, with this record or with any that is not settled.
    Suspect {
        partition: PartitionKey,
        record: Option<Offset>,
    },
    /// Tell operators that a limit holds records back.
    Warn {
        partition: PartitionKey,
        what: &'static str,
    },
    /// Report with [`QueueEvent::Committed`] when there are records from this offset on.
    Await {
        partition: PartitionKey,
        above: Offset,
    },
    /// The answer to a request.
    Answer {
        stream: StreamNumber,
        request: u64,
        code: ErrorCode,
    },
    /// Tell a member what another program has answered for its records.
    ReceiptsAnswered {
        stream: StreamNumber,
        answered: LoansAnswered,
    },
    /// Tell a member that records were removed before the group had handled them.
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

/// Records of a work queue that a member gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) stream: StreamNumber,
    pub(crate) assignment: u32,
    pub(crate) partition: PartitionKey,
    pub(crate) records: RangeSet,
    /// Those that were delivered before, with the number of failed attempts.
    pub(crate) failed: Vec<(Offset, u32)>,
    /// Those that a member may have had when it crashed.
    pub(crate) suspects: Vec<Suspects>,
    /// How many bytes the member may still get.
    pub(crate) bytes_max: u64,
}

/// What became of a loan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseResult {
    /// The records before `to` were sent.
    Sent { to: Offset, bytes: u64 },
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// The keys of records that follow each other.
#[derive(Debug)]
pub(crate) enum KeysRead {
    /// The hash of each key.
    Keys(Vec<KeyHash>),
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// The delivery times of records that follow each other.
#[derive(Debug)]
pub(crate) enum TimesRead {
    /// The records before `to` were read. `times` has those with a time, which is a Unix time in microseconds.
    Times {
        to: Offset,
        times: Vec<(Offset, u64)>,
    },
    /// The log begins at this offset: retention has removed the records before it.
    Removed { start: Offset },
    /// The records cannot be read now.
    Failed,
}

/// The open records of one partition of a work queue that do not wait for a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WorkCounts {
    /// Members have them, or programs with receipts.
    pub(crate) running: u64,
    /// Their time of delivery has not come, or their wait after a failure is not over.
    pub(crate) delayed: u64,
    /// The first open record that is not delayed.
    pub(crate) first_due: Option<Offset>,
}

/// Answers that a program gives with receipts.
#[derive(Debug)]
pub(crate) struct ReceiptAnswers {
    pub(crate) answers: SettleLoans,
    /// Records to keep for their receipts, whatever becomes of the member, and for how long.
    pub(crate) held: Vec<LentRecord>,
    pub(crate) hold: Duration,
    pub(crate) dead_letters: DeadLetterWriter,
}

/// What publishes the dead letter of a record that a program has failed or rejected by its receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadLetterWriter {
    /// The member that gets the record next. Clients of version 0.2 rely on this.
    NextMember,
    /// The program, which then answers again.
    Caller,
    /// The record is parked.
    None,
}

/// The answers with receipts that have changed nothing.
#[derive(Debug, Default)]
pub(crate) struct UnusedAnswers {
    /// The receipt does not hold any more.
    pub(crate) lost: Vec<Offset>,
    /// The program has to publish the dead letter first.
    pub(crate) to_copy: Vec<Offset>,
}

/// What only a work queue is told.
#[derive(Debug)]
pub(crate) enum QueueEvent {
    /// How many records a member may have.
    Demand {
        stream: StreamNumber,
        demand: Demand,
    },
    /// The records of a partition that a member has.
    Claim {
        stream: StreamNumber,
        assignment: u32,
        held: Vec<(Offset, Offset)>,
    },
    /// The result of a loan, in the term in which it was made.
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

/// The partitions that concern a group.
pub(crate) struct GroupPartitions<'a> {
    /// All partitions of the topics that members consume, with the names of the topics.
    pub(crate) cluster: Vec<(PartitionKey, String)>,
    /// Those that this broker leads.
    pub(crate) led: BTreeMap<PartitionKey, Led>,
    /// What the log of a partition says about the group.
    pub(crate) cursor: &'a dyn Fn(PartitionKey) -> Option<GroupCursor>,
    /// The time since the Unix epoch.
    pub(crate) wall: Duration,
}

/// A member that joins.
#[derive(Debug, Clone)]
pub(crate) struct Joining {
    pub(crate) member: MemberId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) principal: PrincipalKey,
    /// The principal's name.
    pub(crate) client: String,
    pub(crate) topics: TopicPatterns,
    pub(crate) session: Duration,
    /// Whether the member keeps its partitions for the session time after it has closed its stream.
    pub(crate) stays: bool,
    /// Whether the member announces records and knows suspects, as clients do from version 0.3 on.
    pub(crate) announces: bool,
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

/// What the log of a partition says about the group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    /// The owner, and how long it may be silent.
    pub(crate) owner: Option<(MemberId, Duration)>,
    pub(crate) generation: Generation,
    /// The first record after all that are settled.
    pub(crate) reach: Offset,
    /// Whether records were opened again that the owner has passed.
    pub(crate) passed: bool,
}

impl Ownership {
    /// What a cursor says; without a cursor nothing is settled and there is no owner.
    pub(crate) fn of(cursor: Option<&GroupCursor>) -> Self {
        cursor.map_or_else(Self::default, |cursor| Self {
            owner: cursor
                .owner()
                .map(|(owner, ms)| (owner, Duration::from_millis(u64::from(ms)))),
            generation: cursor.generation(),
            reach: cursor.reach(),
            passed: cursor.has_passed_records(),
        })
    }
}

/// A partition that this broker leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Led {
    /// Distinguishes two leaderships of the same partition.
    pub(crate) term: u64,
    /// Until when an earlier leader may have heard from the owner.
    pub(crate) since: Duration,
    pub(crate) ownership: Ownership,
    pub(crate) high_watermark: Offset,
}
