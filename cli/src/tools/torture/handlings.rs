//! Records how the members of a consumer group handled each record, replays that to the checker,
//! and counts repeats by their cause. No I/O, no clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::{
    GroupChecker, GroupPromises, KeptOffsets, MemberRecord, RecordId, RecordLease,
};
use serde::{Deserialize, Serialize};

/// The session timeout of the members.
pub(super) const SESSION: Duration = Duration::from_secs(10);
/// A member stops handling records a sixth of its session timeout before a broker reassigns them.
const REPEAT_DISTANCE_MIN: Duration = Duration::from_millis(1_500);

/// What a member did with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberEvent {
    Handled,
    /// The acknowledgement is stored.
    Confirmed,
    /// The member has lost the record before its acknowledgement was confirmed.
    Lost,
}

/// A line of a member's output.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct MemberLine {
    pub(super) event: MemberEvent,
    pub(super) partition: u32,
    pub(super) offset: u64,
    /// By a clock that all processes of the machine share.
    pub(super) time: Duration,
}

/// How often records were handled, and why some were handled again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct HandledCounts {
    /// Records that were handled at least once.
    pub(super) handled: u64,
    /// Handled again because the first member was killed.
    pub(super) again_after_kill: u64,
    /// Handled again because the first member was paused for most of its session timeout, or
    /// longer.
    pub(super) again_after_pause: u64,
    /// Handled again because all brokers were down for most of the first member's session timeout.
    pub(super) again_after_outage: u64,
    /// Handled again because the first member reached no leader for its session timeout, although
    /// brokers were up.
    pub(super) again_without_leader: u64,
}

/// One time that a member handled a record.
#[derive(Clone, Copy, Debug)]
struct Handling {
    member: u32,
    time: Duration,
    /// When the member learned the outcome of its acknowledgement, and whether it was stored.
    answer: Option<(Duration, bool)>,
}

impl RecordLease for Handling {
    fn is_valid(&self, time: Duration) -> bool {
        // A member whose session has expired releases its records as soon as it reaches a broker.
        let is_lost = self
            .answer
            .is_some_and(|(answered, stored)| !stored && answered <= time);
        !is_lost && time.saturating_sub(self.time) < REPEAT_DISTANCE_MIN
    }

    fn has_ended(&self) -> bool {
        false
    }
}

/// What happened in one round. Members are numbered.
#[derive(Debug, Default)]
pub(super) struct Handlings {
    records: BTreeMap<RecordId, Vec<Handling>>,
    killed: Vec<u32>,
    /// When members were resumed after a pause.
    continued: Vec<(u32, Duration)>,
    /// When all brokers were down.
    outages: Vec<Range<Duration>>,
}

impl Handlings {
    pub(super) fn add(&mut self, member: u32, line: MemberLine) {
        let all = self.records.entry((line.partition, line.offset));
        let (all, time) = (all.or_default(), line.time);
        if line.event == MemberEvent::Handled {
            let answer = None;
            return all.push(Handling {
                member,
                time,
                answer,
            });
        }
        let is_open =
            |handling: &&mut Handling| handling.member == member && handling.answer.is_none();
        if let Some(handling) = all.iter_mut().find(is_open) {
            handling.answer = Some((time, line.event == MemberEvent::Confirmed));
        }
    }

    pub(super) fn note_kill(&mut self, member: u32) {
        self.killed.push(member);
    }

    /// Records that a paused member is resumed.
    pub(super) fn note_pause(&mut self, member: u32, now: Duration) {
        self.continued.push((member, now));
    }

    pub(super) fn note_outage(&mut self, outage: Range<Duration>) {
        self.outages.push(outage);
    }

    /// Adds to the counts, and returns the violations. `kept` has the records that the group must
    /// have handled. With `planned` work, every repeat is a violation.
    pub(super) fn check(
        &self,
        kept: &KeptOffsets,
        counts: &mut HandledCounts,
        planned: bool,
    ) -> Vec<String> {
        // Members print neither keys nor attempts, so each record is checked by itself, as in a
        // work queue.
        let mut checker = GroupChecker::new(GroupPromises::default());
        let mut violations = Vec::new();

        for (id, all) in &self.records {
            counts.handled += 1;
            let mut all = all.clone();
            all.sort_by_key(|handling| handling.time);
            let mut stored_acks = Vec::new();
            let mut previous = None;
            for handling in all {
                for (_, acked) in stored_acks.extract_if(.., |(time, _)| *time < handling.time) {
                    violations.extend(checker.confirm(acked));
                }

                let member = Arc::from(format!("member {}", handling.member));
                let record = MemberRecord::new(&member, *id);
                let violation = checker.deliver(record, handling.time, handling);
                match (violation, previous.replace(handling)) {
                    (Some(text), first) => violations
                        .push(format!("{text}, at {:?}; before: {first:?}", handling.time)),
                    (None, Some(first)) if planned => violations.push(format!(
                        "G4 {}@{} comes to {member} without any fault; before: {first:?}",
                        id.0, id.1
                    )),
                    (None, Some(first)) => self.count_repeat(&first, counts),
                    (None, None) => {}
                }

                // The member's process may have been paused since it handled the record.
                let acked = checker.acknowledge(record, false);
                if let Some((time, true)) = handling.answer {
                    stored_acks.push((time, acked));
                }
            }
        }

        for (partition, (start, end)) in kept {
            violations.extend(checker.check_end(*partition, *start..*end, 0, |_| false));
        }
        violations
    }

    fn count_repeat(&self, first: &Handling, counts: &mut HandledCounts) {
        // A session may expire shortly after its member resumes, and the member handles records
        // until then.
        let since = first.time.saturating_sub(REPEAT_DISTANCE_MIN);
        let waited = since..first.answer.map_or(Duration::MAX, |(time, _)| time);
        *match first.answer {
            None if self.killed.contains(&first.member) => &mut counts.again_after_kill,
            _ if self.was_paused(first.member, &waited) => &mut counts.again_after_pause,
            _ if self.had_outage(&waited) => &mut counts.again_after_outage,
            _ => &mut counts.again_without_leader,
        } += 1;
    }

    fn had_outage(&self, during: &Range<Duration>) -> bool {
        let mut outages = self.outages.iter();
        outages.any(|outage| outage.start < during.end && during.start < outage.end)
    }

    fn was_paused(&self, member: u32, during: &Range<Duration>) -> bool {
        let mut pauses = self.continued.iter();
        pauses.any(|(paused, end)| *paused == member && during.contains(end))
    }
}

#[cfg(test)]
mod tests {
    use super::MemberEvent::{Confirmed, Handled, Lost};
    use super::*;

    /// Checks what members did with the only record, and in which second. Member 1 was killed,
    /// member 2 paused until second 12. All brokers were down from second 30 to 38.
    fn check(events: &[(u32, MemberEvent, u64)]) -> ([u64; 4], Vec<String>) {
        check_with(events, false)
    }

    fn check_with(events: &[(u32, MemberEvent, u64)], planned: bool) -> ([u64; 4], Vec<String>) {
        let mut handlings = Handlings::default();
        handlings.note_kill(1);
        handlings.note_outage(Duration::from_secs(30)..Duration::from_secs(38));
        handlings.note_pause(2, Duration::from_secs(12));
        for (member, event, second) in events {
            let line = MemberLine {
                event: *event,
                partition: 0,
                offset: 0,
                time: Duration::from_secs(*second),
            };
            handlings.add(*member, line);
        }
        let mut counts = HandledCounts::default();
        let violations = handlings.check(&KeptOffsets::from([(0, (0, 1))]), &mut counts, planned);
        assert_eq!(counts.handled, u64::from(!events.is_empty()));
        let again = [
            counts.again_after_kill,
            counts.again_after_pause,
            counts.again_after_outage,
            counts.again_without_leader,
        ];
        (again, violations)
    }

    #[test]
    fn repeat_after_a_session_is_counted_by_its_cause() {
        let again = (4, Handled, 11);
        assert_eq!(check(&[again]), ([0, 0, 0, 0], vec![]));
        assert_eq!(check(&[again, (1, Handled, 0)]), ([1, 0, 0, 0], vec![]));
        for (member, counts) in [(2, [0, 1, 0, 0]), (3, [0, 0, 0, 1])] {
            let events = [(member, Handled, 0), again, (member, Lost, 13)];
            assert_eq!(check(&events), (counts, vec![]));
        }
        let events = [(2, Handled, 13), (2, Lost, 13), (3, Handled, 14)];
        assert_eq!(check(&events), ([0, 1, 0, 0], vec![]));
        let events = [(3, Handled, 29), (3, Lost, 37), (4, Handled, 40)];
        assert_eq!(check(&events), ([0, 0, 1, 0], vec![]));
    }

    #[test]
    fn repeat_during_planned_work_is_a_violation() {
        let (_, found) = check_with(&[(3, Handled, 0), (3, Lost, 9), (4, Handled, 11)], true);
        assert!(found[0].starts_with("G4"), "{found:?}");
    }

    #[test]
    fn missing_early_and_confirmed_records_are_violations() {
        assert_eq!(check(&[]).1, ["G1 no member got 0@0"]);
        let (_, early) = check(&[(1, Handled, 0), (3, Handled, 1)]);
        assert!(early[0].starts_with("G2"), "{early:?}");
        let (_, both) = check(&[(2, Handled, 13), (3, Handled, 14), (2, Lost, 15)]);
        assert!(both[0].starts_with("G2"), "{both:?}");
        let (_, confirmed) = check(&[(1, Handled, 0), (1, Confirmed, 1), (3, Handled, 20)]);
        assert!(confirmed[0].starts_with("G3"), "{confirmed:?}");
    }
}
