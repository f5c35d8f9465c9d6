//! Attributes a crash of the application to the record that caused it, and to no other. No I/O, no
//! clock.
//!
//! A member can announce to a broker the only record that it has in flight. That costs a round trip
//! before the record is delivered, and another before the next one is. So the member announces only
//! where a crash is likely or the cost is small: its first records, records suspected of earlier
//! crashes, and long-running records.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{Announce, BrokerId, LeasedRecord, Offset};

use crate::group::owned::PartitionKey;
use crate::group::progress::Suspicion;

/// How many records are announced after a member starts. An application in a crash loop gets no
/// further than these.
const FIRST_RECORDS: u32 = 16;
/// How long a delivery waits for a broker to confirm an announcement, and an announced record for
/// the application.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a shared member keeps a record for its next batch. Its callers may not come back.
const NEXT_BATCH_TIME: Duration = Duration::from_millis(250);
/// After so long without waiting for suspects, the time spent on them is forgotten.
const SPENT_MEMORY: Duration = Duration::from_secs(60);

/// A record that is in flight, or is the next to be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GuardedRecord {
    pub(super) partition: PartitionKey,
    pub(super) record: LeasedRecord,
    /// The broker and its number of the assignment; `None` if it takes no announcement now.
    pub(super) assignment: Option<(BrokerId, u32)>,
    pub(super) suspicion: Suspicion,
}

#[derive(Debug, Clone, Copy)]
struct Announced {
    candidate: GuardedRecord,
    /// Whether the record was delivered.
    is_delivered: bool,
}

/// What a member announces, and which deliveries wait for that.
#[derive(Debug)]
pub(super) struct CrashGuard {
    /// The application is another process. The broker learns an announcement only when the member
    /// is aborted, because a record cannot have crashed this process.
    pub(super) is_forwarding: bool,
    /// Each batch goes to another process. Isolating a suspect then only ends a batch and delays no
    /// handler, so it has no limit of time.
    pub(super) is_shared: bool,
    first_left: u32,
    announced: Option<Announced>,
    unsent: BTreeMap<BrokerId, Option<(u32, LeasedRecord)>>,
    /// The brokers whose confirmation deliveries wait for, with the number of the request once it
    /// is sent.
    awaited: BTreeMap<BrokerId, Option<u64>>,
    confirm_by: Duration,
    /// How long delivery may be delayed because of suspects, and how long it has been.
    allowed: Duration,
    spent: Duration,
    /// When the application last had to wait, and whether it still does.
    held: (Duration, bool),
    /// The partition whose next record waits.
    pub(super) waiting: Option<PartitionKey>,
    waiting_until: Duration,
}

impl Default for CrashGuard {
    fn default() -> Self {
        Self {
            is_forwarding: false,
            is_shared: false,
            first_left: FIRST_RECORDS,
            announced: None,
            unsent: BTreeMap::new(),
            awaited: BTreeMap::new(),
            confirm_by: Duration::ZERO,
            allowed: Duration::ZERO,
            spent: Duration::ZERO,
            held: (Duration::ZERO, false),
            waiting: None,
            waiting_until: Duration::ZERO,
        }
    }
}

impl CrashGuard {
    /// A broker has named suspects, for which the application may wait this long.
    pub(super) fn allow(&mut self, now: Duration, time: Duration) {
        if now >= self.held.0 + SPENT_MEMORY {
            self.allowed = Duration::ZERO;
            self.spent = Duration::ZERO;
        }
        self.allowed = self.allowed.max(time);
    }

    /// Whether any record may be delivered at once.
    pub(super) fn is_passive(&self) -> bool {
        self.first_left == 0
            && self.spent >= self.allowed
            && self.announced.is_none()
            && self.awaited.is_empty()
    }

    /// Whether a record may be delivered now, with `others` in flight. If not, returns the latest
    /// time to ask again.
    pub(super) fn admit(
        &mut self,
        now: Duration,
        candidate: GuardedRecord,
        others: usize,
    ) -> Result<(), Duration> {
        if let (since, true) = self.held {
            self.spent += now.saturating_sub(since);
            self.held = (now, false);
        }
        let left = self.allowed.saturating_sub(self.spent);
        let until = self.decide(now, candidate, others, left);
        self.waiting = until.map(|_| candidate.partition);
        if let Some(until) = until {
            if !left.is_zero() && !self.is_shared {
                self.held = (now, true);
            }
            self.waiting_until = until;
            return Err(until);
        }
        self.first_left = self.first_left.saturating_sub(1);
        if let Some(announced) = &mut self.announced {
            announced.is_delivered = true;
        }
        Ok(())
    }

    /// Until when a record waits. `left`: how long it may wait because of suspects.
    fn decide(
        &mut self,
        now: Duration,
        candidate: GuardedRecord,
        others: usize,
        left: Duration,
    ) -> Option<Duration> {
        let is_careful = !left.is_zero();
        let running = self.announced.filter(|announced| announced.is_delivered);
        let is_alone = |candidate: GuardedRecord| candidate.suspicion == Suspicion::Alone;
        if is_careful
            && others > 0
            && (is_alone(candidate) || running.is_some_and(|running| is_alone(running.candidate)))
        {
            return Some(
                now + if self.is_shared {
                    NEXT_BATCH_TIME
                } else {
                    left
                },
            );
        }
        if running.is_some()
            || self
                .announced
                .is_some_and(|announced| announced.candidate != candidate)
        {
            self.withdraw(now);
        }
        let is_wanted =
            self.first_left > 0 || (is_careful && candidate.suspicion != Suspicion::None);
        if is_wanted && others == 0 && self.announced.is_none() {
            self.announce(now, candidate, false);
        }
        if !self.awaited.is_empty() && now >= self.confirm_by {
            // The broker is slow or gone, and the records of others must not wait for it again and
            // again.
            self.awaited.clear();
            self.give_up();
        }
        (!self.awaited.is_empty()).then_some(self.confirm_by)
    }

    /// The application takes several records at once, so none of its first ones is alone in flight.
    pub(super) const fn skip_first_records(&mut self) {
        self.first_left = 0;
    }

    /// A batch has ended before the record that waits. Its handlers may take long, so other members
    /// may have that record.
    pub(super) const fn end_batch(&mut self) {
        if !self.is_shared {
            self.waiting = None;
        }
    }

    /// Whether a delivery waits for a broker to confirm an announcement.
    pub(super) fn is_confirming(&self) -> bool {
        self.waiting.is_some() && !self.awaited.is_empty()
    }

    fn give_up(&mut self) {
        self.first_left = 0;
        self.spent = self.spent.max(self.allowed);
    }

    /// Announces the only record that is in flight, or is about to be.
    pub(super) fn announce(&mut self, now: Duration, candidate: GuardedRecord, is_delivered: bool) {
        if let (None, Some((broker, number))) = (self.announced, candidate.assignment) {
            self.announced = Some(Announced {
                candidate,
                is_delivered,
            });
            self.tell(now, broker, Some((number, candidate.record)));
        }
    }

    fn withdraw(&mut self, now: Duration) {
        let announced = self.announced.take();
        if let Some((broker, _)) = announced.and_then(|announced| announced.candidate.assignment) {
            self.tell(now, broker, None);
        }
    }

    fn tell(&mut self, now: Duration, broker: BrokerId, record: Option<(u32, LeasedRecord)>) {
        if self.is_forwarding {
            return;
        }
        self.unsent.insert(broker, record);
        self.awaited.insert(broker, None);
        self.confirm_by = now + CONFIRM_TIME_MAX;
    }

    /// A record is no longer in flight; without an offset, no record of the partition is. After a
    /// failure the announcement stays until the broker receives the failure, so that it counts even
    /// if the application exits first.
    pub(super) fn finished(
        &mut self,
        now: Duration,
        partition: PartitionKey,
        offset: Option<Offset>,
        has_failed: bool,
    ) {
        let is_it = |Announced { candidate, .. }: Announced| {
            candidate.partition == partition
                && offset.is_none_or(|offset| offset == candidate.record.offset)
        };
        if !self.announced.is_some_and(is_it) {
            return;
        }
        if has_failed {
            self.announced = None;
        } else {
            self.withdraw(now);
        }
    }

    /// The member is aborted, perhaps only because a connection broke. That counts for a record
    /// only if it is a suspect already.
    pub(super) fn abort(&mut self, now: Duration) {
        if self.announced.is_some_and(|running| {
            !running.is_delivered || running.candidate.suspicion == Suspicion::None
        }) {
            self.withdraw(now);
        }
        if let Some(Announced { candidate, .. }) = self.announced.filter(|_| self.is_forwarding)
            && let Some((broker, number)) = candidate.assignment
        {
            self.unsent.insert(broker, Some((number, candidate.record)));
        }
    }

    /// The member has lost a partition, whose announcement then counts for nothing.
    pub(super) fn forget(&mut self, partition: PartitionKey) {
        self.announced
            .take_if(|running| running.candidate.partition == partition);
    }

    /// A partition has another leader than `former`, which may be dead and confirm nothing.
    pub(super) fn replace_leader(&mut self, partition: PartitionKey, former: BrokerId) {
        self.forget(partition);
        self.awaited.remove(&former);
    }

    /// Withdraws the announcement of a record that the application has not polled for again.
    pub(super) fn expire(&mut self, now: Duration) {
        if now >= self.confirm_by
            && self
                .announced
                .is_some_and(|announced| !announced.is_delivered)
        {
            self.withdraw(now);
            self.give_up();
        }
        if now >= self.waiting_until {
            self.waiting = None;
        }
    }

    /// The brokers with an unsent announcement or withdrawal.
    pub(super) fn unsent(&self) -> impl Iterator<Item = BrokerId> {
        self.unsent.keys().copied()
    }

    /// What to send to a broker, as the request with this number.
    pub(super) fn take_frame(&mut self, broker: BrokerId, request: u64) -> Option<Announce> {
        let record = self.unsent.remove(&broker)?;
        self.awaited
            .entry(broker)
            .and_modify(|sent| *sent = Some(request));
        Some(Announce { request, record })
    }

    /// A broker has answered a request. Returns whether deliveries have waited for that.
    pub(super) fn confirm(&mut self, broker: BrokerId, request: u64) -> bool {
        self.awaited.get(&broker) == Some(&Some(request)) && self.awaited.remove(&broker).is_some()
    }

    /// The stream to a broker has ended.
    pub(super) fn disconnect(&mut self, broker: BrokerId) {
        self.unsent.remove(&broker);
        self.awaited.remove(&broker);
        self.announced.take_if(|running| {
            running
                .candidate
                .assignment
                .is_some_and(|(of, _)| of == broker)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId::new(1);
    const NOW: Duration = Duration::from_secs(100);

    fn candidate(offset: u64, suspicion: Suspicion) -> GuardedRecord {
        GuardedRecord {
            partition: PartitionKey::default(),
            record: LeasedRecord {
                offset: Offset::new(offset),
                attempt: 1,
            },
            assignment: Some((BROKER, 1)),
            suspicion,
        }
    }

    /// Delivers a record, with a broker that answers at once. Returns what was announced:
    /// `Some(None)` is a withdrawal.
    fn deliver(
        guard: &mut CrashGuard,
        candidate: GuardedRecord,
        others: usize,
    ) -> Option<Option<u64>> {
        guard.admit(NOW, candidate, others).err()?;
        let frame = guard.take_frame(BROKER, 7).unwrap();
        assert!(!guard.confirm(BROKER, 6) && guard.admit(NOW, candidate, others).is_err());
        assert!(guard.confirm(BROKER, 7) && guard.admit(NOW, candidate, others).is_ok());
        Some(frame.record.map(|(_, record)| record.offset.get()))
    }

    #[test]
    fn only_the_first_records_are_announced() {
        let mut guard = CrashGuard::default();
        for offset in 0..18 {
            let expected = match offset {
                0..16 => Some(Some(offset)),
                16 => Some(None),
                _ => None,
            };
            assert_eq!(
                deliver(&mut guard, candidate(offset, Suspicion::None), 0),
                expected
            );
            guard.finished(
                NOW,
                PartitionKey::default(),
                Some(Offset::new(offset)),
                false,
            );
        }
        assert!(guard.is_passive());
    }

    #[test]
    fn second_record_waits_until_the_first_is_withdrawn() {
        let mut guard = CrashGuard::default();
        let mut told = |at, others| deliver(&mut guard, candidate(at, Suspicion::None), others);
        assert_eq!(
            [told(0, 0), told(1, 1), told(2, 2)],
            [Some(Some(0)), Some(None), None]
        );
    }

    #[test]
    fn forwarding_member_announces_only_an_aborted_suspect() {
        for (suspicion, announces) in [(Suspicion::None, false), (Suspicion::Announce, true)] {
            let mut guard = CrashGuard {
                is_forwarding: true,
                ..CrashGuard::default()
            };
            assert_eq!(deliver(&mut guard, candidate(0, suspicion), 0), None);
            assert_eq!(guard.unsent().count(), 0);
            guard.abort(NOW);
            let frame = guard.take_frame(BROKER, 1);
            assert_eq!(frame.and_then(|frame| frame.record).is_some(), announces);
        }
    }

    #[test]
    fn suspect_is_alone_for_the_allowed_time() {
        let mut guard = CrashGuard::default();
        let allowed = Duration::from_secs(4);
        guard.allow(NOW, allowed);
        deliver(&mut guard, candidate(0, Suspicion::Alone), 0);
        let next = candidate(1, Suspicion::None);
        assert_eq!(guard.admit(NOW, next, 1), Err(NOW + allowed));
        assert_eq!(
            guard.admit(NOW + allowed, next, 1),
            Err(NOW + allowed + CONFIRM_TIME_MAX)
        );
        assert_eq!(guard.take_frame(BROKER, 8).unwrap().record, None);
        guard.allow(NOW + allowed, allowed);
        assert_eq!(guard.spent, allowed);
        guard.allow(NOW + allowed + SPENT_MEMORY, allowed);
        assert_eq!(guard.spent, Duration::ZERO);
    }

    #[test]
    fn record_does_not_wait_for_a_replaced_leader() {
        let mut guard = CrashGuard::default();
        let former = BrokerId::new(2);
        let record = candidate(0, Suspicion::None);
        let announced = GuardedRecord {
            assignment: Some((former, 1)),
            ..record
        };
        guard.admit(NOW, announced, 0).unwrap_err();

        guard.replace_leader(record.partition, former);

        assert_eq!(deliver(&mut guard, record, 0), Some(Some(0)));
    }

    #[test]
    fn silent_broker_holds_back_one_record_only() {
        let mut guard = CrashGuard::default();
        let until = guard
            .admit(NOW, candidate(0, Suspicion::None), 0)
            .unwrap_err();
        assert_eq!(guard.admit(until, candidate(0, Suspicion::None), 0), Ok(()));
        assert_eq!(guard.first_left, 0);
    }
}
