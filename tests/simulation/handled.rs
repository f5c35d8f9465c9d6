//! Chooses the settings of the group by the seed, and tells the checker what its members do.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate::GroupRecord;
use quorate_checker::{
    Acknowledged, GroupChecker, GroupPromises, MemberRecord, RecordId, RecordLease,
};
use quorate_protocol::GroupOrder;

use crate::clock;
use crate::workload::Plan;

/// `group.retry_attempts_max` of the seeds that have a limit.
const ATTEMPTS_MAX: u32 = 3;

pub(crate) fn id_of(record: &GroupRecord) -> RecordId {
    (record.partition.get(), record.offset.get())
}

/// A member has a record as long as its `Arc` exists.
#[derive(Debug)]
pub(crate) struct LiveRecord(Weak<GroupRecord>);

impl RecordLease for LiveRecord {
    fn is_valid(&self, _now: Duration) -> bool {
        self.0.upgrade().is_some_and(|record| record.is_owned())
    }

    fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }
}

/// The history of all records.
#[derive(Debug)]
pub(crate) struct Handled {
    /// `group.order`.
    pub(crate) order: &'static str,
    /// `group.retry_attempts_max`; 0: no limit.
    pub(crate) attempts_max: u32,
    pub(crate) checker: GroupChecker<LiveRecord>,
    /// When a member last got a record of each partition.
    delivered_at: BTreeMap<u32, Duration>,
}

impl Handled {
    pub(crate) fn new(plan: &Plan, faultless: bool) -> Self {
        let (name, order) = match plan.seed % 3 {
            0 => ("partition", GroupOrder::Partition),
            1 => ("none", GroupOrder::None),
            _ => ("key", GroupOrder::Key),
        };
        let promises = GroupPromises {
            order,
            attempts_max: match plan.seed / 3 % 3 {
                0 => ATTEMPTS_MAX,
                _ => 0,
            },
            flushed: plan.flushed,
            faultless,
        };
        Self {
            order: name,
            attempts_max: promises.attempts_max,
            checker: GroupChecker::new(promises),
            delivered_at: BTreeMap::new(),
        }
    }

    /// A member gets a record. Returns the promise that this breaks.
    pub(crate) fn deliver(
        &mut self,
        member: &Arc<str>,
        record: &Arc<GroupRecord>,
    ) -> Option<String> {
        let now = clock::now();
        self.delivered_at.insert(record.partition.get(), now);
        let lease = LiveRecord(Arc::downgrade(record));
        self.checker.deliver(as_got(member, record), now, lease)
    }

    /// A member is about to acknowledge a record.
    pub(crate) fn acknowledge(&mut self, member: &Arc<str>, record: &GroupRecord) -> Acknowledged {
        self.checker
            .acknowledge(as_got(member, record), record.is_owned())
    }

    /// Whether members have got records of this many partitions since a time.
    pub(crate) fn moves_since(&self, partitions: u32, since: Duration) -> bool {
        (0..partitions).all(|at| {
            self.delivered_at
                .get(&at)
                .is_some_and(|last| *last >= since)
        })
    }
}

fn as_got<'a>(member: &'a Arc<str>, record: &'a GroupRecord) -> MemberRecord<'a> {
    let mut got = MemberRecord::new(member, id_of(record));
    got.key = record.key.as_deref();
    got.attempt = record.attempt();
    got
}
