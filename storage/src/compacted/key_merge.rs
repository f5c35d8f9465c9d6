//! Merges key tables, keeping the newest record of each key.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use quorate_protocol::Offset;

use crate::compacted::key_table::{KeyEntry, KeyScan, KeyTable};
use crate::compacted::new_keys::key_prefix;
use crate::error::ReadError;

/// A key with its newest record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MergedKey {
    pub(crate) key: Vec<u8>,
    pub(crate) newest: KeyEntry,
    /// The record in the older table that a newer one replaces.
    pub(crate) replaced: Option<Offset>,
}

/// The next entry of a table. Equal keys come in the order of their tables.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key_prefix: u64,
    key: Vec<u8>,
    table: usize,
    entry: KeyEntry,
}

/// The keys of several tables in order.
#[derive(Debug)]
pub(crate) struct KeyMerge {
    /// From the oldest to the newest one.
    scans: Vec<KeyScan>,
    heads: BinaryHeap<Reverse<Head>>,
    has_older: bool,
    /// What the newer tables say about records below this offset is left out.
    from: Offset,
    merged: MergedKey,
}

impl KeyMerge {
    /// Merges newer tables, the oldest first, with an older one that has everything below the
    /// offset `from`.
    #[expect(clippy::indexing_slicing, reason = "the loop counts the scans")]
    pub(crate) fn new<'a>(
        older: Option<&'a KeyTable>,
        newer: impl IntoIterator<Item = &'a KeyTable>,
        from: Offset,
    ) -> Result<Self, ReadError> {
        let scans = older.into_iter().chain(newer).map(KeyTable::scan);
        let mut merge = Self {
            scans: scans.collect(),
            heads: BinaryHeap::new(),
            has_older: older.is_some(),
            from,
            merged: MergedKey::default(),
        };
        for table in 0..merge.scans.len() {
            let lowest = merge.lowest(table);
            let scan = &mut merge.scans[table];
            if let Some(entry) = next_from(scan, lowest)? {
                merge.heads.push(Reverse(Head {
                    key_prefix: key_prefix(scan.key()),
                    key: scan.key().to_vec(),
                    table,
                    entry,
                }));
            }
        }
        Ok(merge)
    }

    /// The lowest offset that counts in a table.
    fn lowest(&self, table: usize) -> Offset {
        if self.has_older && table == 0 {
            Offset::ZERO
        } else {
            self.from
        }
    }

    /// The next key; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<&MergedKey>, ReadError> {
        let Some(Reverse(first)) = self.heads.peek() else {
            return Ok(None);
        };
        self.merged.key.clone_from(&first.key);
        self.merged.newest = first.entry;
        self.merged.replaced = None;
        let older = (self.has_older && first.table == 0).then_some(first.entry.offset);
        self.advance_first()?;
        while let Some(Reverse(next)) = self.heads.peek()
            && next.key == self.merged.key
        {
            self.merged.newest = next.entry;
            self.merged.replaced = older;
            self.advance_first()?;
        }
        Ok(Some(&self.merged))
    }

    /// Replaces the first of the next entries by the one after it.
    #[expect(clippy::indexing_slicing, reason = "each head belongs to a scan")]
    fn advance_first(&mut self) -> Result<(), ReadError> {
        let table = self
            .heads
            .peek()
            .expect("the caller has seen a head")
            .0
            .table;
        let lowest = self.lowest(table);
        let mut first = self.heads.peek_mut().expect("the caller has seen a head");
        let scan = &mut self.scans[table];
        if let Some(entry) = next_from(scan, lowest)? {
            first.0.key_prefix = key_prefix(scan.key());
            first.0.entry = entry;
            first.0.key.clear();
            first.0.key.extend_from_slice(scan.key());
        } else {
            PeekMut::pop(first);
        }
        Ok(())
    }
}

/// The next entry whose record is not below an offset.
fn next_from(scan: &mut KeyScan, lowest: Offset) -> Result<Option<KeyEntry>, ReadError> {
    loop {
        let next = scan.next()?;
        if next.is_none_or(|entry| entry.offset >= lowest) {
            return Ok(next);
        }
    }
}
