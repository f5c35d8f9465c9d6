//! Checks that one reader gets the messages of each key in the order of their publishing, whichever
//! partitions they are in. The messages of each key are numbered from 0.

use std::collections::BTreeMap;

/// The progress of one subscription or consumer group.
#[derive(Debug, Default)]
pub struct KeyOrderChecker {
    /// For each key, the number after those that are done.
    next: BTreeMap<Vec<u8>, u64>,
    violation: Option<String>,
}

impl KeyOrderChecker {
    /// A subscription has returned a message. It must be the next one of its key.
    pub fn read(&mut self, key: &[u8], number: u64) {
        if number < self.next_of(key) {
            self.note(key, number, "is stored twice");
        }
        self.begun(key, number);
        self.finished(key, number);
    }

    /// A handler has got a message. It may have had that one before, but no earlier one of the key
    /// may be unfinished.
    pub fn begun(&mut self, key: &[u8], number: u64) {
        let next = self.next_of(key);
        if number > next {
            self.note(key, number, &format!("has overtaken message {next}"));
        }
    }

    /// A handler is done with a message.
    pub fn finished(&mut self, key: &[u8], number: u64) {
        let next = self.next.entry(key.to_vec()).or_default();
        *next = (number + 1).max(*next);
    }

    /// How many messages are done, unless there is a violation.
    pub fn done(&self) -> u64 {
        self.next.values().sum()
    }

    /// The first violation.
    pub fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    fn next_of(&self, key: &[u8]) -> u64 {
        self.next.get(key).copied().unwrap_or(0)
    }

    fn note(&mut self, key: &[u8], number: u64, what: &str) {
        let key = key.escape_ascii();
        self.violation
            .get_or_insert_with(|| format!("message {number} of the key {key} {what}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_neither_repeats_nor_skips_a_message() {
        for (last, violation) in [
            (2, None),
            (1, Some("message 1 of the key a is stored twice")),
            (3, Some("message 3 of the key a has overtaken message 2")),
        ] {
            let mut checker = KeyOrderChecker::default();
            for (key, number) in [(b"a", 0), (b"b", 0), (b"a", 1), (b"a", last)] {
                checker.read(key, number);
            }
            assert_eq!(checker.violation(), violation);
        }
    }

    #[test]
    fn handler_may_repeat_a_message_but_not_begin_beside_an_earlier_one() {
        let mut checker = KeyOrderChecker::default();
        checker.begun(b"a", 0);
        checker.finished(b"a", 0);
        checker.begun(b"a", 0);
        checker.begun(b"a", 1);
        assert_eq!((checker.violation(), checker.done()), (None, 1));

        checker.begun(b"a", 2);
        assert!(checker.violation().is_some());
    }
}
