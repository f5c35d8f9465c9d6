//! Counts rare events in the brokers, by phrases in their logs.

use std::cell::RefCell;

/// Brokers do not log this, so the disk reports it.
pub(crate) const JOURNAL_REUSED: &str = "reused a file of the journal";

/// The name of the event, and a phrase of its log line.
const EVENTS: [(&str, &str); 14] = [
    ("journal-replayed", "restored entries from the journal"),
    ("journal-file-reused", JOURNAL_REUSED),
    ("torn-write-cut", "a torn write was cut off"),
    (
        "torn-vote-dropped",
        "dropped a torn write at the end of the state log",
    ),
    ("damage-found", "stored records are damaged"),
    ("replica-made-anew", "the directory of an earlier replica"),
    ("checkpoint-passed-over", "skipping a damaged checkpoint"),
    ("snapshot-arrived", "snapshot received"),
    ("members-changed", "partition move completed"),
    (
        "metadata-members-changed",
        "changing the members of the metadata group",
    ),
    ("follower-behind", "its subscribers continue at the leader"),
    ("volume-failed", "the volume failed"),
    ("log-compacted", "compacted a log"),
    ("write-without-room", "writes wait for space"),
];

thread_local! {
    static SEEN: RefCell<[u64; EVENTS.len()]> = const { RefCell::new([0; EVENTS.len()]) };
}

/// Counts the event of a log line, if it reports one.
pub(crate) fn count(line: &str) {
    let event = EVENTS.iter().position(|(_, phrase)| line.contains(phrase));
    if let Some(at) = event {
        SEEN.with_borrow_mut(|seen| seen[at] += 1);
    }
}

/// How often each event occurred.
pub(crate) fn seen() -> impl Iterator<Item = (&'static str, u64)> {
    let seen = SEEN.with_borrow(|seen| *seen);
    EVENTS.iter().map(|(name, _)| *name).zip(seen)
}
