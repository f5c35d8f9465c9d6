//! Compares a history with a final read of the log, in time linear in the length of the history.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use crate::history::{Answer, Attempt, History, ObservedRecord, RecordPosition, Sent};
use crate::verdict::{Rule, Verdict};

/// The offsets that each partition stores: start, end (exclusive).
pub type KeptOffsets = BTreeMap<u32, (u64, u64)>;

/// Checks a history against all records that can be read at the end, in the order of their offsets.
#[must_use]
pub fn check(history: &History, log: &[ObservedRecord], kept: &KeptOffsets) -> Verdict {
    let sent = history.sent.lock();
    let given = history.given.lock();
    let mut check = Check {
        sent: &sent,
        kept,
        by_position: HashMap::new(),
        by_key: HashMap::new(),
        verdict: Verdict {
            records: log.len(),
            delivered: given.records.values().map(Vec::len).sum(),
            ..Verdict::default()
        },
    };
    check.log(log);
    check.answers();
    check.producer_order(log);
    for (consumer, stream) in &given.records {
        check.consumer(consumer, stream);
    }
    for consumer in &given.complete {
        let stream = given.records.get(consumer);
        check.complete(consumer, stream.map_or(&[], Vec::as_slice));
    }
    check.verdict
}

struct Check<'a> {
    sent: &'a Sent,
    kept: &'a KeptOffsets,
    by_position: HashMap<RecordPosition, &'a ObservedRecord>,
    by_key: HashMap<&'a str, RecordPosition>,
    verdict: Verdict,
}

impl<'a> Check<'a> {
    fn violated(&mut self, rule: Rule, what: fmt::Arguments<'_>) {
        self.verdict.violated(rule, what);
    }

    /// The first offset that a partition stores.
    fn start(&self, partition: u32) -> u64 {
        self.kept.get(&partition).map_or(0, |(start, _)| *start)
    }

    /// Checks that the log has no gaps and no duplicates, and has only records that were sent.
    fn log(&mut self, log: &'a [ObservedRecord]) {
        let mut next: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        for seen in log {
            let RecordPosition { partition, offset } = seen.position;
            let start = self.start(partition);
            let (expected, time) = next.get(&partition).copied().unwrap_or((start, 0));
            if offset != expected {
                let what = format_args!("{partition}@{offset}: expected {expected} here");
                self.violated(Rule::Bounds, what);
            }
            if seen.time < time {
                let what = format_args!("{partition}@{offset}: its time is before {time}");
                self.violated(Rule::Bounds, what);
            }
            next.insert(partition, (offset + 1, seen.time));
            self.check_sent(seen);
            if let Some(first) = self.by_key.insert(&seen.key, seen.position) {
                let key = &seen.key;
                let position = seen.position;
                let what = format_args!("{key} is twice in the log: {first}, {position}");
                self.violated(Rule::Duplicate, what);
            }
            self.by_position.insert(seen.position, seen);
        }
        for (partition, (start, end)) in self.kept {
            let read = next.get(partition).map_or(*start, |(next, _)| *next);
            if read != *end {
                let what = format_args!("{partition}: read up to {read}, kept up to {end}");
                self.violated(Rule::Bounds, what);
            }
        }
    }

    /// Checks that a record was sent with this content and to this partition.
    fn check_sent(&mut self, seen: &ObservedRecord) {
        let key = &seen.key;
        let position = seen.position;
        let Some(sent) = self.sent.get(key) else {
            return self.violated(
                Rule::Phantom,
                format_args!("{key} at {position} was never sent"),
            );
        };
        if sent.content != seen.content {
            let is = seen.content;
            let was = sent.content;
            let what = format_args!("{key} at {position} is {is:?}, was {was:?}");
            self.violated(Rule::Phantom, what);
        } else if sent.partition != position.partition {
            let is = position.partition;
            let was = sent.partition;
            let what = format_args!("{key} was sent to {was}, is in {is}");
            self.violated(Rule::Phantom, what);
        }
    }

    /// Checks the answers that producers received.
    fn answers(&mut self) {
        for (key, attempt) in self.sent.iter() {
            let found = self.by_key.get(key).copied();
            let mut applied = None;
            for answer in &attempt.answers {
                if let Answer::Applied { offset, duplicate } = answer {
                    self.verdict.duplicates += usize::from(*duplicate);
                    if let (Some(Some(first)), Some(again)) = (applied, *offset)
                        && first != again
                    {
                        let what = format_args!("{key}: receipts for {first} and {again}");
                        self.violated(Rule::Duplicate, what);
                    }
                    applied = Some(applied.flatten().or(*offset));
                }
            }
            match (applied, attempt.answers.last()) {
                (Some(offset), _) => self.applied(key, attempt, offset, found),
                (None, None) => self.violated(
                    Rule::Unanswered,
                    format_args!("{key}: the publish never ended"),
                ),
                (None, Some(_)) => self.without_receipt(key, attempt, found),
            }
        }
    }

    fn applied(
        &mut self,
        key: &str,
        attempt: &Attempt,
        offset: Option<u64>,
        found: Option<RecordPosition>,
    ) {
        self.verdict.applied += 1;
        let partition = attempt.partition;
        let start = self.start(partition);
        let Some(offset) = offset else {
            // The receipt of a duplicate has no offset if the first copy's position was forgotten.
            // Neither has the reply to `ingest`.
            if found.is_none() && start == 0 {
                let what = format_args!("{key}: lost; its receipt had no offset");
                self.violated(Rule::Lost, what);
            }
            return;
        };
        let position = RecordPosition { partition, offset };
        match found {
            Some(found) if found == position => {}
            Some(found) => {
                let what = format_args!("{key}: receipt for {position}, found at {found}");
                self.violated(Rule::Lost, what);
            }
            None if offset < start => {}
            None => {
                let what = format_args!("{key}: lost; its receipt was for {position}");
                self.violated(Rule::Lost, what);
            }
        }
    }

    fn without_receipt(&mut self, key: &str, attempt: &Attempt, found: Option<RecordPosition>) {
        if attempt.answers.contains(&Answer::Unknown) {
            self.verdict.unknown += 1;
            self.verdict.unknown_found += usize::from(found.is_some());
            return;
        }
        self.verdict.not_applied += 1;
        if let Some(found) = found {
            let what = format_args!("{key} was reported as not applied, but is at {found}");
            self.violated(Rule::Phantom, what);
        }
    }

    /// Checks that offsets follow the order of sending, per producer and partition.
    fn producer_order(&mut self, log: &[ObservedRecord]) {
        let mut last: BTreeMap<(u32, u32), u64> = BTreeMap::new();
        for seen in log {
            let Some(attempt) = self.sent.get(&seen.key) else {
                continue;
            };
            // A message that was sent again has no fixed order.
            if attempt.answers.len() > 1 {
                continue;
            }
            match last.entry((attempt.producer, attempt.partition)) {
                Entry::Occupied(mut before) => {
                    let before = before.insert(attempt.number);
                    if attempt.number <= before {
                        let key = &seen.key;
                        let position = seen.position;
                        let what = format_args!("{key} at {position} is after {before}");
                        self.violated(Rule::ProducerOrder, what);
                    }
                }
                Entry::Vacant(first) => {
                    first.insert(attempt.number);
                }
            }
        }
    }

    /// Checks that a consumer received records without gaps, and that the log still has them.
    fn consumer(&mut self, consumer: &str, stream: &[ObservedRecord]) {
        let mut next: BTreeMap<u32, u64> = BTreeMap::new();
        for seen in stream {
            let position = seen.position;
            let key = &seen.key;
            let RecordPosition { partition, offset } = position;
            let expected = next.insert(partition, offset + 1).unwrap_or(offset);
            if offset != expected {
                let what = format_args!("{consumer}: got {position}, expected {expected}");
                self.violated(Rule::ConsumerOrder, what);
            }
            self.check_sent(seen);
            match self.by_position.get(&position) {
                Some(kept) if kept.was_seen_as(seen) => {}
                Some(kept) => {
                    let what = format_args!("{position}: {consumer} saw {key}, now {}", kept.key);
                    self.verdict.violated(Rule::Changed, what);
                }
                None if offset < self.start(partition) => {}
                None => self.violated(
                    Rule::Vanished,
                    format_args!("{position}: {consumer} saw {key}, which has vanished"),
                ),
            }
        }
    }

    /// Checks that a consumer received all records.
    fn complete(&mut self, consumer: &str, stream: &[ObservedRecord]) {
        let mut got: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        for RecordPosition { partition, offset } in stream.iter().map(|seen| seen.position) {
            let (_, end) = got.entry(partition).or_insert((offset, offset));
            *end = offset + 1;
        }
        for (partition, (start, end)) in self.kept.iter().filter(|(_, (start, end))| start < end) {
            let (first, next) = got.get(partition).copied().unwrap_or((*start, *start));
            if first > *start || next != *end {
                let what = format_args!(
                    "{consumer}: {partition} has {start}..{end}, received {first}..{next}"
                );
                self.verdict.violated(Rule::Undelivered, what);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Content;

    /// A history of three messages with receipts for offsets 0, 1 and 2, and the matching log.
    fn example() -> (History, Vec<ObservedRecord>, BTreeMap<u32, (u64, u64)>) {
        let history = History::new();
        let mut log = Vec::new();
        for number in 0..3 {
            let key = number.to_string();
            invoke(&history, number);
            settle(&history, &key, applied(number));
            log.push(seen(&key, number));
        }
        (history, log, BTreeMap::from([(0, (0, 3))]))
    }

    fn invoke(history: &History, number: u64) {
        let attempt = Attempt {
            producer: 1,
            partition: 0,
            number,
            content: Content::of(b"value"),
            answers: Vec::new(),
        };
        history.invoke(&number.to_string(), attempt);
    }

    fn settle(history: &History, key: &str, answer: Answer) {
        history.settle(key, answer);
    }

    fn applied(offset: u64) -> Answer {
        Answer::Applied {
            offset: Some(offset),
            duplicate: false,
        }
    }

    fn seen(key: &str, offset: u64) -> ObservedRecord {
        ObservedRecord {
            position: RecordPosition {
                partition: 0,
                offset,
            },
            key: key.to_owned(),
            content: Content::of(b"value"),
            time: 100 + offset,
        }
    }

    fn found(history: &History, log: &[ObservedRecord], end: u64) -> String {
        let verdict = check(history, log, &BTreeMap::from([(0, (0, end))]));
        let violations = verdict.violations.iter();
        let rules: Vec<_> = violations
            .filter_map(|violation| violation.split(' ').next())
            .collect();
        rules.join(" ")
    }

    #[test]
    fn correct_history_has_no_violations() {
        let (history, log, kept) = example();
        let verdict = check(&history, &log, &kept);
        assert_eq!((verdict.applied, verdict.records), (3, 3));
        verdict.assert_holds();
    }

    #[test]
    fn lost_record_is_reported() {
        let (history, log, _) = example();
        assert_eq!(found(&history, &log[..2], 2), "I1");
    }

    #[test]
    fn moved_or_changed_record_is_reported() {
        let (history, mut log, _) = example();
        log.swap(1, 2);
        log[1].position.offset = 1;
        log[2].position.offset = 2;
        log[1].time = 101;
        log[2].time = 102;
        assert_eq!(found(&history, &log, 3), "I1 I1 I6");
        let (history, mut log, _) = example();
        log[1].content = Content::of(b"other");
        assert_eq!(found(&history, &log, 3), "I4");
    }

    #[test]
    fn duplicate_and_unsent_records_are_reported() {
        let (history, mut log, _) = example();
        log.push(seen("2", 3));
        assert_eq!(found(&history, &log, 4), "I3 I1 I6");
        let (history, mut log, _) = example();
        log.push(seen("unknown", 3));
        assert_eq!(found(&history, &log, 4), "I4");
        let (history, mut log, _) = example();
        invoke(&history, 3);
        settle(&history, "3", Answer::NotApplied);
        assert_eq!(found(&history, &log, 3), "");
        log.push(seen("3", 3));
        assert_eq!(found(&history, &log, 4), "I4");
    }

    #[test]
    fn unknown_outcome_allows_both_and_missing_outcome_fails() {
        let (history, mut log, _) = example();
        invoke(&history, 3);
        assert_eq!(found(&history, &log, 3), "I12");
        settle(&history, "3", Answer::Unknown);
        assert_eq!(found(&history, &log, 3), "");
        log.push(seen("3", 3));
        assert_eq!(found(&history, &log, 4), "");
    }

    #[test]
    fn gap_and_decreasing_time_are_reported() {
        let (history, mut log, _) = example();
        log[2].time = 0;
        assert_eq!(found(&history, &log, 3), "I10");
        assert_eq!(found(&history, &log, 9), "I10 I10");
        let (history, mut log, _) = example();
        log.remove(1);
        assert_eq!(found(&history, &log, 3), "I10 I1");
    }

    #[test]
    fn skipped_repeated_and_changed_deliveries_are_reported() {
        let log = example().1;
        let streams: [(&[usize], &str); 4] = [
            (&[0, 1, 2], ""),
            (&[0, 2], "I7"),
            (&[0, 1, 1, 2], "I7"),
            (&[1, 0, 1], "I7"),
        ];
        for (stream, expected) in streams {
            let (history, _, _) = example();
            for at in stream {
                history.see("c", log[*at].clone());
            }
            let found = found(&history, &log, 3);
            assert!(found.starts_with(expected), "{stream:?}: {found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{stream:?}: {found}");
        }
        let (history, log, _) = example();
        let mut other = log[1].clone();
        other.time += 1;
        history.see("c", other);
        assert_eq!(found(&history, &log, 3), "I2");
    }

    #[test]
    fn incomplete_delivery_is_reported() {
        let log = example().1;
        let streams: [(&[usize], &str); 4] = [
            (&[0, 1, 2], ""),
            (&[0, 1], "I9"),
            (&[1, 2], "I9"),
            (&[], "I9"),
        ];
        for (stream, expected) in streams {
            let (history, _, _) = example();
            history.wants_everything("c");
            for at in stream {
                history.see("c", log[*at].clone());
            }
            assert_eq!(found(&history, &log, 3), expected, "{stream:?}");
        }
    }

    #[test]
    fn lost_duplicate_without_offset_is_reported() {
        let (history, log, _) = example();
        invoke(&history, 3);
        let forgotten = Answer::Applied {
            offset: None,
            duplicate: true,
        };
        settle(&history, "3", forgotten);
        assert_eq!(found(&history, &log, 3), "I1");
    }
}
