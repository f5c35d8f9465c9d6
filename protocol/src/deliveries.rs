//! Numbered deliveries of a work queue, and the workers that get them through a gateway.
//!
//! A member numbers the deliveries for which it gives out receipts. A *delivery id* is the member's
//! id with that number in its upper half. It takes the place of the member's id in a receipt, so an
//! answer with the receipt names the delivery too.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{MemberId, Offset};
use crate::leases::{AnswerLeases, LEASES_MAX, LeasedRecord, LeasesAnswered};
use crate::message::{bodies, messages};
use crate::wire_code::wire_code;

/// The id of a delivery. `member` may be the id of another delivery of that member.
pub fn delivery_id(member: MemberId, number: u64) -> MemberId {
    let lower_half = member.get() & u128::from(u64::MAX);
    MemberId::new(u128::from(number) << u64::BITS | lower_half)
}

/// The number in a delivery id.
pub const fn delivery_number(id: MemberId) -> u64 {
    (id.get() >> 64) as u64
}

/// Whether the id in a receipt is that of a member, or of one of its deliveries.
pub fn is_delivery_of(id: MemberId, member: MemberId) -> bool {
    id == delivery_id(member, delivery_number(id))
}

/// Gives the member of a work queue the range of its delivery numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberDeliveries {
    /// The member uses higher numbers than this. The processes of a named member share its id, so
    /// each epoch has its own range.
    pub after: u64,
}

/// The receipts that a member has given out for records of one partition. Before a `Claim`, it
/// repeats those of the records that it still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryNumbers {
    /// Number of the assignment.
    pub assignment: u32,
    /// Each record with the number of its delivery.
    pub records: Bounded<(Offset, u64), LEASES_MAX>,
    /// The member has reported all current deliveries up to this number.
    pub last: u64,
}

/// Comes before a `LeaseNotice`, for the member's circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptsFailed {
    /// The records whose handlers have failed without asking for a delay.
    pub records: Bounded<LeasedRecord, 128>,
}

/// The process that handles records which a gateway passes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteWorker {
    /// The name that it has given; empty = none.
    pub name: Text<128>,
    /// The IP address and port from which it has reached the gateway.
    pub address: Text<64>,
}

/// Comes before the `GroupJoin` of a member that passes all its records to one worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberWorker {
    /// The worker.
    pub worker: RemoteWorker,
    /// Whether the worker continues its jobs after it has lost its connection. If not, its leases
    /// end when the member reports that loss.
    pub resumes: bool,
}

/// Follows the `GroupJoin` of a member whose worker has had other connections. The leases of those
/// end, unless the worker holds them. A broker may skip this frame: then they expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerResumed {
    /// The members of those connections, or ids of their deliveries.
    pub members: Bounded<MemberId, 64>,
    /// All their deliveries that the worker holds: the index in `members`, and the number.
    pub held: Bounded<(u8, u64), 4_096>,
}

/// How the member of a work queue handles its records. It comes before the demand that it applies
/// to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    /// No record reaches a worker before its lease is stored. This never changes.
    pub stores_leases: bool,
    /// The application has enough work, so it gets no retries that yield to other jobs.
    pub is_occupied: bool,
}

wire_code! {
    /// When the time of a stored lease begins, and what its expiry means.
    HoldMode(u16) {
        /// The member gives the record up at once. The expiry is a failed attempt.
        TAKE = 1,
        /// The member keeps the record, and the time begins when the member ends. The expiry is a
        /// crash of the worker.
        KEEP = 2,
        /// The worker of a kept record has another connection, so the time begins again now.
        RESUME = 3,
        /// As `TAKE`, for a worker that gets several records at once.
        TAKE_SEVERAL = 4,
    }
}

/// An `AnswerLeases` for several deliveries of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerDeliveries {
    /// The answers.
    pub leases: AnswerLeases,
    /// Records with the numbers of their deliveries, which replace that in `member`.
    pub numbers: Bounded<(Offset, u64), LEASES_MAX>,
    /// For the records in `held`.
    pub mode: HoldMode,
    /// The process that gets the records in `held`.
    pub worker: Option<RemoteWorker>,
}

/// The answer to [`AnswerDeliveries`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveriesAnswered {
    /// The results of the answers.
    pub leases: LeasesAnswered,
    /// Those of the lost records that the log has as done or parked.
    pub finished: Bounded<Offset, LEASES_MAX>,
}

messages! {
    NumberDeliveries: NUMBER_DELIVERIES v 1,
    DeliveryNumbers: DELIVERY_NUMBERS v 1,
    MemberWorker: MEMBER_WORKER v 1,
    ReceiptsFailed: RECEIPTS_FAILED v 1,
    MemberState: MEMBER_STATE v 1,
    WorkerResumed: WORKER_RESUMED v 1,
}

bodies! {
    AnswerDeliveries,
    DeliveriesAnswered,
}
