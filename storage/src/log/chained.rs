//! Entries together with the chain value that they continue, so that a copy is appended only to the
//! log that it was made from.

use super::writer::{LogWriter, framed};
use crate::entry::Entry;
use crate::segment::LogCursor;

/// An entry, and the chain value of the entry before it.
#[derive(Clone, Debug)]
pub(crate) struct ChainedEntry {
    pub(crate) chain: u32,
    pub(crate) entry: Entry,
}

impl ChainedEntry {
    /// Whether both are the same entry of the same log.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let (own, others) = (&self.entry, &other.entry);
        (self.chain, own.index, own.kind) == (other.chain, others.index, others.kind)
            && own.batch.bytes() == others.batch.bytes()
    }
}

/// The copies that continue a log after `end`, and its end with them. The others are in the log
/// already, were replaced, or follow entries that are lost.
pub(super) fn continuation(mut end: LogCursor, copies: &[ChainedEntry]) -> (Vec<Entry>, LogCursor) {
    let mut entries = Vec::new();
    for copy in copies {
        if copy.entry.index == end.next_index && copy.chain == end.chain {
            let (frame, batch) = framed(&copy.entry, &end);
            end.pass(&frame, &batch);
            entries.push(copy.entry.clone());
        }
    }
    (entries, end)
}

impl LogWriter {
    /// The chain value before each entry; `None` unless all of them continue the active segment.
    pub(crate) fn chains_of_append(&self, entries: &[Entry]) -> Option<Vec<u32>> {
        let mut end = self.active_file.end;
        let mut roller = self.roller;
        let chains = entries.iter().map(|entry| {
            let chain = end.chain;
            let appends = entry.index == end.next_index && !roller.note(entry);
            let (frame, batch) = framed(entry, &end);
            end.pass(&frame, &batch);
            appends.then_some(chain)
        });
        chains.collect()
    }
}
