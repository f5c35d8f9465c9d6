//! Checks the guarantees G1 to G7 of consumer groups against what the members did with each record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_protocol::GroupOrder;

/// How many attempts of a record may have failed although no program got it: a member can crash
/// between announcing a record and delivering it.
const UNSEEN_ATTEMPTS: u32 = 1;

/// The partition and the offset of a record.
pub type RecordId = (u32, u64);
/// What one member has at a time: a partition, one of its records, or its records with one key.
type Unit = (u32, Option<u64>, Option<Vec<u8>>);

/// Tells for how long a member may work on a record that it has got.
pub trait RecordLease {
    /// Whether the member has the record at this time, and may assume that no other member has it.
    fn is_valid(&self, time: Duration) -> bool;

    /// Whether the lease cannot become valid again, so that the checker may forget it.
    fn has_ended(&self) -> bool;
}

/// What a group and its environment promise. The default is a work queue with faults, and without a
/// limit of attempts.
#[derive(Clone, Copy, Debug)]
pub struct GroupPromises {
    /// `group.order`.
    pub order: GroupOrder,
    /// `group.retry_attempts_max`; 0: no limit.
    pub attempts_max: u32,
    /// A topic that is flushed later may lose positions with its records, so only G2 holds for it.
    pub flushed: bool,
    /// Whether no fault is injected, so that every member keeps its session.
    pub faultless: bool,
}

impl Default for GroupPromises {
    fn default() -> Self {
        Self {
            order: GroupOrder::None,
            attempts_max: 0,
            flushed: true,
            faultless: false,
        }
    }
}

/// A record as one member has got it.
#[derive(Clone, Copy, Debug)]
pub struct MemberRecord<'a> {
    /// The name of the member. The member counts as alive as long as this `Arc` exists.
    pub member: &'a Arc<str>,
    /// The record.
    pub id: RecordId,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

impl<'a> MemberRecord<'a> {
    /// The first attempt of a record without a key.
    #[must_use]
    pub const fn new(member: &'a Arc<str>, id: RecordId) -> Self {
        Self {
            member,
            id,
            key: None,
            attempt: 1,
        }
    }
}

/// The history of all records of one group. A violation is a text that begins with the label of the
/// guarantee.
#[derive(Debug)]
pub struct GroupChecker<Lease> {
    promises: GroupPromises,
    records: BTreeMap<RecordId, RecordHistory>,
    /// The records that members have without an answer.
    held: BTreeMap<Unit, Vec<HeldRecord<Lease>>>,
    /// The highest offset that the owner of each unit has acknowledged.
    highest: BTreeMap<Unit, u64>,
}

#[derive(Debug)]
struct HeldRecord<Lease> {
    /// A copy of the name, which does not keep the member alive.
    member: String,
    offset: u64,
    lease: Lease,
}

#[derive(Debug, Default)]
struct RecordHistory {
    deliveries: u32,
    /// Whether a member has got it for its last attempt.
    had_last_attempt: bool,
    /// Failed attempts that are known to be stored.
    attempts_stored: u32,
    rejected: bool,
    /// The member that has acknowledged it last. It is gone if the member has exited without
    /// closing the group.
    acked_by: Option<Weak<str>>,
    /// Whether an acknowledgement is known to be stored.
    confirmed: bool,
}

/// An acknowledgement that may be confirmed later.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    id: RecordId,
    /// How often the record was delivered before; `None` if the session of its member may have
    /// lapsed.
    deliveries: Option<u32>,
}

impl<Lease: RecordLease> GroupChecker<Lease> {
    /// A group whose members have got no record yet.
    #[must_use]
    pub const fn new(promises: GroupPromises) -> Self {
        Self {
            promises,
            records: BTreeMap::new(),
            held: BTreeMap::new(),
            highest: BTreeMap::new(),
        }
    }

    fn unit(&self, record: MemberRecord<'_>) -> Unit {
        let (partition, offset) = record.id;
        match self.promises.order {
            GroupOrder::Partition => (partition, None, None),
            GroupOrder::Key => (partition, None, record.key.map(<[u8]>::to_vec)),
            _ => (partition, Some(offset), None),
        }
    }

    /// A member gets a record at a time. Returns the violation, if this is one.
    pub fn deliver(
        &mut self,
        record: MemberRecord<'_>,
        time: Duration,
        lease: Lease,
    ) -> Option<String> {
        let MemberRecord {
            member,
            id,
            attempt,
            ..
        } = record;
        let (partition, offset) = id;
        let GroupPromises {
            attempts_max,
            flushed,
            faultless,
            ..
        } = self.promises;
        let shared = self.hold(record, time, lease);
        let unit = self.unit(record);
        let later = self.highest.get(&unit).filter(|later| **later > offset);
        let history = self.records.entry(id).or_default();
        let is_open = history.acked_by.is_none() && !history.rejected && !history.had_last_attempt;
        history.deliveries += 1;
        history.had_last_attempt |= attempt == attempts_max;
        let acked_by = history.acked_by.as_ref().and_then(Weak::upgrade);
        let (promise, why) = if let Some(other) = shared {
            ("G2", format!("while {other}"))
        } else if !flushed {
            return None;
        } else if history.confirmed {
            ("G3", "after it was settled".to_owned())
        } else if let Some(other) = acked_by.filter(|_| faultless) {
            (
                "G4",
                format!("after {other} acknowledged it, without any fault"),
            )
        } else if attempt <= history.attempts_stored {
            let stored = history.attempts_stored;
            ("G6", format!("after {stored} failed attempts were stored"))
        } else if attempt > history.deliveries.saturating_add(UNSEEN_ATTEMPTS) {
            ("G6", format!("in delivery {}", history.deliveries))
        } else if attempts_max > 0 && attempt > attempts_max {
            ("G6", "instead of being parked".to_owned())
        } else {
            let later = later.filter(|_| is_open)?;
            ("G7", format!("after {later} was handled"))
        };
        Some(format!(
            "{promise} {partition}@{offset} comes to {member} for attempt {attempt} {why}"
        ))
    }

    /// Notes that a member has a record. Returns the member that still holds one that must not be
    /// handled at the same time.
    fn hold(&mut self, record: MemberRecord<'_>, time: Duration, lease: Lease) -> Option<String> {
        let (partition, offset) = record.id;
        let member = record.member.to_string();
        let whole_partition = self.promises.order == GroupOrder::Partition;
        let held = self.held.entry(self.unit(record)).or_default();
        held.retain(|other| !other.lease.has_ended());
        let shared = held.iter().find(|other| {
            let may_have_both = whole_partition && other.member == member && other.offset != offset;
            other.lease.is_valid(time) && !may_have_both
        });
        let shared =
            shared.map(|other| format!("{} has {partition}@{}", other.member, other.offset));
        held.push(HeldRecord {
            member,
            offset,
            lease,
        });
        shared
    }

    /// A member is about to acknowledge a record. `owned`: its lease is known to be valid.
    pub fn acknowledge(&mut self, record: MemberRecord<'_>, owned: bool) -> Acknowledged {
        let id = record.id;
        if owned {
            let highest = self.highest.entry(self.unit(record)).or_default();
            *highest = id.1.max(*highest);
        }
        let history = self.records.entry(id).or_default();
        history.acked_by = Some(Arc::downgrade(record.member));
        Acknowledged {
            id,
            deliveries: owned.then_some(history.deliveries),
        }
    }

    /// An acknowledgement is stored, so its member has kept its session until now. Returns the
    /// violation that happened meanwhile.
    pub fn confirm(&mut self, acked: Acknowledged) -> Option<String> {
        let history = self.records.entry(acked.id).or_default();
        history.confirmed = true;
        let repeated = acked
            .deliveries
            .is_some_and(|then| then < history.deliveries);
        (repeated && self.promises.flushed).then(|| {
            let (partition, offset) = acked.id;
            format!(
                "G4 {partition}@{offset} was delivered again after a member that kept its session had acknowledged it"
            )
        })
    }

    /// A member rejects a record, which may therefore be parked.
    pub fn reject(&mut self, id: RecordId) {
        self.records.entry(id).or_default().rejected = true;
    }

    /// The log has this many failed attempts of a record, or more.
    pub fn store_attempts(&mut self, id: RecordId, attempts: u32) {
        let history = self.records.entry(id).or_default();
        history.attempts_stored = attempts.max(history.attempts_stored);
    }

    /// Whether a member has acknowledged a record.
    #[must_use]
    pub fn is_done(&self, id: RecordId) -> bool {
        let history = self.records.get(&id);
        history.is_some_and(|history| history.acked_by.is_some())
    }

    fn may_be_parked(&self, id: RecordId, always_fails: bool) -> bool {
        let never_delivered = RecordHistory::default();
        let history = self.records.get(&id).unwrap_or(&never_delivered);
        // Records that always fail are held to the exact number, so that one attempt too few is
        // noticed.
        let unseen = if always_fails { 0 } else { UNSEEN_ATTEMPTS };
        let attempts_max = self.promises.attempts_max;
        let failed = history.had_last_attempt
            || (attempts_max > 0 && history.deliveries + unseen >= attempts_max);
        !history.confirmed && (history.rejected || failed)
    }

    /// G1 and G6, once the group has no lag: each of the `stored` records of a partition was
    /// handled or parked. `parked` is the number in the group's description. `always_fails` tells
    /// the offsets with which every attempt fails. Returns the violations.
    #[must_use]
    pub fn check_end(
        &self,
        partition: u32,
        stored: Range<u64>,
        parked: u64,
        always_fails: fn(u64) -> bool,
    ) -> Vec<String> {
        if !self.promises.flushed {
            return Vec::new();
        }
        let may_be_parked =
            |offset: &u64| self.may_be_parked((partition, *offset), always_fails(*offset));
        let end = stored.end;
        let left = stored.filter(|offset| !self.is_done((partition, *offset)));
        let missing = left.clone().filter(|offset| !may_be_parked(offset));
        let missing = missing.map(|offset| {
            let history = self.records.get(&(partition, offset));
            match history.map_or(0, |history| history.deliveries) {
                0 => format!("G1 no member got {partition}@{offset}"),
                times => {
                    format!("G6 the group gave {partition}@{offset} up after {times} attempts")
                }
            }
        });
        let mut violations: Vec<String> = missing.collect();
        // An answer that was not stored leaves open which of two outcomes a record had.
        let least = left.count() as u64;
        let most = (0..end).filter(may_be_parked).count() as u64;
        if violations.is_empty() && !(least..=most).contains(&parked) {
            violations.push(format!(
                "G6 {parked} records of partition {partition} are parked, not {least} to {most}"
            ));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Valid before this second.
    struct Until(u64);

    impl RecordLease for Until {
        fn is_valid(&self, time: Duration) -> bool {
            time.as_secs() < self.0
        }

        fn has_ended(&self) -> bool {
            false
        }
    }

    fn checker(order: GroupOrder, attempts_max: u32) -> GroupChecker<Until> {
        GroupChecker::new(GroupPromises {
            order,
            attempts_max,
            ..GroupPromises::default()
        })
    }

    fn label(violation: Option<String>) -> String {
        violation.unwrap_or_default().chars().take(2).collect()
    }

    /// Delivers a record for 10 s. Returns the label of the violation.
    fn deliver(checker: &mut GroupChecker<Until>, record: MemberRecord<'_>, second: u64) -> String {
        label(checker.deliver(record, Duration::from_secs(second), Until(second + 10)))
    }

    #[test]
    fn two_members_may_not_hold_the_same_unit() {
        let (first, second) = (Arc::from("a"), Arc::from("b"));
        for (order, expected) in [
            (GroupOrder::Partition, ["G2", "G2"]),
            (GroupOrder::Key, ["G2", ""]),
            (GroupOrder::None, ["", ""]),
        ] {
            let found = [b"k", b"l"].map(|key| {
                let mut checker = checker(order, 0);
                let held = MemberRecord {
                    key: Some(b"k"),
                    ..MemberRecord::new(&first, (0, 0))
                };
                let next = MemberRecord {
                    key: Some(key),
                    ..MemberRecord::new(&second, (0, 1))
                };
                assert_eq!(deliver(&mut checker, held, 0), "");
                deliver(&mut checker, next, 9)
            });
            assert_eq!(found, expected, "{order:?}");
        }
    }

    #[test]
    fn repeat_is_a_violation_once_an_ack_is_confirmed() {
        let (member, mut checker) = (Arc::from("a"), checker(GroupOrder::None, 0));
        let record = MemberRecord::new(&member, (0, 0));
        assert_eq!(deliver(&mut checker, record, 0), "");
        let acked = checker.acknowledge(record, true);
        assert_eq!(deliver(&mut checker, record, 10), "");
        assert_eq!(label(checker.confirm(acked)), "G4");
        assert_eq!(deliver(&mut checker, record, 20), "G3");
    }

    #[test]
    fn record_after_a_later_one_breaks_the_order() {
        let (member, mut checker) = (Arc::from("a"), checker(GroupOrder::Partition, 0));
        let later = MemberRecord::new(&member, (0, 1));
        assert_eq!(deliver(&mut checker, later, 0), "");
        checker.acknowledge(later, true);
        assert_eq!(
            deliver(&mut checker, MemberRecord::new(&member, (0, 0)), 1),
            "G7"
        );
    }

    #[test]
    fn record_is_parked_after_its_last_attempt_only() {
        let (member, mut checker) = (Arc::from("a"), checker(GroupOrder::None, 2));
        let end = |checker: &GroupChecker<Until>, parked| {
            label(checker.check_end(0, 0..1, parked, |_| true).pop())
        };
        let attempt = |attempt| MemberRecord {
            attempt,
            ..MemberRecord::new(&member, (0, 0))
        };
        assert_eq!(end(&checker, 1), "G1");
        assert_eq!(deliver(&mut checker, attempt(1), 0), "");
        assert_eq!(end(&checker, 1), "G6");
        assert_eq!(deliver(&mut checker, attempt(2), 10), "");
        assert_eq!([end(&checker, 1), end(&checker, 0)], ["", "G6"]);
        assert_eq!(deliver(&mut checker, attempt(3), 20), "G6");
    }
}
