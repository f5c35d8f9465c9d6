//! Records what the consumers of the group did with each record, and checks the guarantees against
//! it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate::GroupRecord;

use crate::clock;
use crate::members::always_fails;
use crate::workload::Plan;

/// `group.retry_attempts_max` of the seeds that have a limit.
const ATTEMPTS_MAX: u32 = 3;
/// How many attempts of a record may have failed although no program got it: a member can crash
/// between announcing a record and delivering it.
const UNSEEN_ATTEMPTS: u32 = 1;

/// The partition and the offset of a record.
pub(crate) type RecordId = (u32, u64);
/// What one member has at a time: a partition, one of its records, or its records with one key.
type Unit = (u32, Option<u64>, Option<Bytes>);

pub(crate) fn id_of(record: &GroupRecord) -> RecordId {
    (record.partition.get(), record.offset.get())
}

/// The history of all records.
#[derive(Debug)]
pub(crate) struct Handled {
    /// `group.order`.
    pub(crate) order: &'static str,
    /// `group.retry_attempts_max`; 0: no limit.
    pub(crate) attempts_max: u32,
    /// A topic that is flushed later may lose positions with its records.
    flushed: bool,
    /// Whether no fault is injected, so that every member keeps its session.
    faultless: bool,
    records: BTreeMap<RecordId, RecordHistory>,
    /// The records that members have without an answer, with the name of the member.
    held: BTreeMap<Unit, Vec<(String, Weak<GroupRecord>)>>,
    /// The highest offset that the owner of each unit has acknowledged.
    highest: BTreeMap<Unit, u64>,
    /// When a member last got a record of each partition.
    delivered_at: BTreeMap<u32, Duration>,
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
pub(crate) struct Acknowledged {
    id: RecordId,
    /// How often the record was delivered before; `None` if the session of its member had lapsed.
    deliveries: Option<u32>,
}

impl Handled {
    pub(crate) fn new(plan: &Plan, faultless: bool) -> Self {
        Self {
            order: match plan.seed % 3 {
                0 => "partition",
                1 => "none",
                _ => "key",
            },
            attempts_max: match plan.seed / 3 % 3 {
                0 => ATTEMPTS_MAX,
                _ => 0,
            },
            flushed: plan.flushed,
            faultless,
            records: BTreeMap::new(),
            held: BTreeMap::new(),
            highest: BTreeMap::new(),
            delivered_at: BTreeMap::new(),
        }
    }

    fn unit(&self, record: &GroupRecord) -> Unit {
        let (partition, offset) = id_of(record);
        match self.order {
            "partition" => (partition, None, None),
            "none" => (partition, Some(offset), None),
            _ => (partition, None, record.key.clone()),
        }
    }

    /// A member gets a record, and has it as long as the `Arc` exists. Returns the promise that this breaks.
    pub(crate) fn deliver(&mut self, member: &str, record: &Arc<GroupRecord>) -> Option<String> {
        let id = id_of(record);
        let attempt = record.attempt();
        self.delivered_at.insert(id.0, clock::now());
        let shared = self.hold(member, record);
        let unit = self.unit(record);
        let later = self.highest.get(&unit).filter(|later| **later > id.1);
        let history = self.records.entry(id).or_default();
        let is_open = history.acked_by.is_none() && !history.rejected && !history.had_last_attempt;
        history.deliveries += 1;
        history.had_last_attempt |= attempt == self.attempts_max;
        let acked_by = history.acked_by.as_ref().and_then(Weak::upgrade);
        let (promise, why) = if let Some(other) = shared {
            ("G2", format!("while {other}"))
        } else if !self.flushed {
            return None;
        } else if history.confirmed {
            ("G3", "after it was settled".to_owned())
        } else if let Some(other) = acked_by.filter(|_| self.faultless) {
            (
                "G4",
                format!("after {other} acknowledged it, without any fault"),
            )
        } else if attempt <= history.attempts_stored {
            let stored = history.attempts_stored;
            ("G6", format!("after {stored} failed attempts were stored"))
        } else if attempt > history.deliveries.saturating_add(UNSEEN_ATTEMPTS) {
            ("G6", format!("in delivery {}", history.deliveries))
        } else if self.attempts_max > 0 && attempt > self.attempts_max {
            ("G6", "instead of being parked".to_owned())
        } else if let Some(later) = later.filter(|_| is_open) {
            ("G7", format!("after {later} was handled"))
        } else {
            return None;
        };
        Some(format!(
            "{promise} {record} comes to {member} for attempt {attempt} {why}"
        ))
    }

    /// Notes that a member has a record. Returns the member that still holds one that must not be
    /// handled at the same time.
    fn hold(&mut self, member: &str, record: &Arc<GroupRecord>) -> Option<String> {
        let unit = self.unit(record);
        let whole_partition = self.order == "partition";
        let held = self.held.entry(unit).or_default();
        held.retain(|(_, other)| other.strong_count() > 0);
        let shared = held.iter().find_map(|(holder, other)| {
            let other = other.upgrade().filter(|other| other.is_owned())?;
            let may_have_both =
                whole_partition && holder == member && other.offset != record.offset;
            (!may_have_both).then(|| format!("{holder} has {other}"))
        });
        held.push((member.to_owned(), Arc::downgrade(record)));
        shared
    }

    /// A member is about to acknowledge a record. It counts as alive as long as the `Arc` of its name exists.
    pub(crate) fn acknowledge(&mut self, member: &Arc<str>, record: &GroupRecord) -> Acknowledged {
        let id = id_of(record);
        let owned = record.is_owned();
        if owned {
            let highest = self.highest.entry(self.unit(record)).or_default();
            *highest = id.1.max(*highest);
        }
        let history = self.records.entry(id).or_default();
        history.acked_by = Some(Arc::downgrade(member));
        Acknowledged {
            id,
            deliveries: owned.then_some(history.deliveries),
        }
    }

    /// An acknowledgement is stored, so its member has kept its session until now. Returns the promise that was broken meanwhile.
    pub(crate) fn confirm(&mut self, acked: Acknowledged) -> Option<String> {
        let history = self.records.entry(acked.id).or_default();
        history.confirmed = true;
        let repeated = acked
            .deliveries
            .is_some_and(|then| then < history.deliveries);
        (repeated && self.flushed).then(|| {
            let (partition, offset) = acked.id;
            format!(
                "G4 {partition}@{offset} was delivered again after a member that kept its session had acknowledged it"
            )
        })
    }

    pub(crate) fn reject(&mut self, id: RecordId) {
        self.records.entry(id).or_default().rejected = true;
    }

    /// The log has this many failed attempts of a record, or more.
    pub(crate) fn store_attempts(&mut self, id: RecordId, attempts: u32) {
        let history = self.records.entry(id).or_default();
        history.attempts_stored = attempts.max(history.attempts_stored);
    }

    /// Whether a member has acknowledged a record.
    pub(crate) fn is_done(&self, id: RecordId) -> bool {
        let history = self.records.get(&id);
        history.is_some_and(|history| history.acked_by.is_some())
    }

    /// Whether members have got records of this many partitions since a time.
    pub(crate) fn moves_since(&self, partitions: u32, since: Duration) -> bool {
        (0..partitions).all(|at| {
            self.delivered_at
                .get(&at)
                .is_some_and(|last| *last >= since)
        })
    }

    fn may_be_parked(&self, id: RecordId) -> bool {
        let never_delivered = RecordHistory::default();
        let history = self.records.get(&id).unwrap_or(&never_delivered);
        // Records that always fail are held to the exact number, so that one attempt too few is noticed.
        let unseen = if always_fails(id.1) {
            0
        } else {
            UNSEEN_ATTEMPTS
        };
        let failed = history.had_last_attempt
            || (self.attempts_max > 0 && history.deliveries + unseen >= self.attempts_max);
        !history.confirmed && (history.rejected || failed)
    }

    /// G1 and G6, once the group has no lag: each stored record of a partition was handled or
    /// parked. `parked` is the number in the group's description. Returns the promise that is
    /// broken.
    pub(crate) fn check_end(
        &self,
        partition: u32,
        (first, end): (u64, u64),
        parked: u64,
    ) -> Option<String> {
        if !self.flushed {
            return None;
        }
        let may_be_parked = |offset: &u64| self.may_be_parked((partition, *offset));
        let left = (first..end).filter(|offset| !self.is_done((partition, *offset)));
        if let Some(offset) = left.clone().find(|offset| !may_be_parked(offset)) {
            let history = self.records.get(&(partition, offset));
            return Some(match history.map_or(0, |history| history.deliveries) {
                0 => format!("G1 no member got {partition}@{offset}"),
                times => {
                    format!("G6 the group gave {partition}@{offset} up after {times} attempts")
                }
            });
        }
        // An answer that was not stored leaves open which of two outcomes a record had.
        let least = left.count() as u64;
        let most = (0..end).filter(may_be_parked).count() as u64;
        (!(least..=most).contains(&parked)).then(|| {
            format!(
                "G6 {parked} records of partition {partition} are parked, not {least} to {most}"
            )
        })
    }
}
