//! The engine's `Storage`: recent entries come from memory, older ones from asynchronous disk
//! reads.
//!
//! Nothing here blocks on a disk. If the engine can wait for entries, a read is started. Otherwise
//! it gets them without their content: index, term and kind.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::{LogIndex, Offset, Term};
use quorate_storage::{Entry, HardState, SegmentRoller};
use raft::{Error, GetEntriesContext, RaftState, Result, StorageError, eraftpb};

use crate::replication::engine;
use crate::replication::log_end::{Discontinuity, LogEnd};
use crate::replication::membership::Membership;
use crate::replication::tail::Tail;
use crate::replication::term_runs::TermRuns;

/// Limit on the pages that one group holds for its followers.
const PAGES_MAX: usize = 8;
/// The engine repeats a request with every append and heartbeat, also while a read waits for the
/// throttle.
const REQUESTS_PER_PAGE_MAX: usize = 64;

/// The retention point: the entry before the log's first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) index: LogIndex,
    pub(super) term: Term,
}

/// Reads for followers that need older entries than the tail has.
#[derive(Debug, Default)]
struct Fetches {
    /// Requests of the engine, by the first index that they wait for.
    wanted: BTreeMap<LogIndex, Vec<GetEntriesContext>>,
    /// The indexes in `wanted` whose read has not been started.
    unread: BTreeSet<LogIndex>,
    /// Reads that have failed, and are not repeated yet.
    failed: BTreeSet<LogIndex>,
    /// Entries that were read, by first index.
    pages: BTreeMap<LogIndex, EntryPage>,
    headers_only: u64,
}

impl Fetches {
    fn pages(&self) -> usize {
        self.pages.len() + self.wanted.len() - self.unread.len()
    }
}

#[derive(Debug)]
struct EntryPage {
    entries: Vec<Entry>,
    /// Whether the engine has read them.
    used: bool,
}

/// One replica's log as its engine sees it.
#[derive(Debug)]
pub(super) struct Store {
    /// The state with which the engine starts.
    initial: (HardState, Membership),
    terms: TermRuns,
    point: Point,
    tail: Tail,
    /// First index and base offset of each segment, including those that are not written yet.
    bases: BTreeMap<LogIndex, Offset>,
    fetches: RefCell<Fetches>,
}

/// A log as recovery found it.
#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) hard: HardState,
    pub(super) membership: Membership,
    pub(super) terms: TermRuns,
    pub(super) point: Point,
    pub(super) bases: BTreeMap<LogIndex, Offset>,
    pub(super) end: LogEnd,
    pub(super) roller: SegmentRoller,
}

impl Store {
    pub(super) fn new(log: RecoveredLog) -> Self {
        Self {
            initial: (log.hard, log.membership),
            terms: log.terms,
            point: log.point,
            tail: Tail::new(log.end, log.roller),
            bases: log.bases,
            fetches: RefCell::default(),
        }
    }

    /// Sets the hard state with which the engine starts.
    pub(super) fn set_initial(&mut self, hard: HardState) {
        self.initial.0 = hard;
    }

    pub(super) const fn tail(&self) -> &Tail {
        &self.tail
    }

    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.terms.at(index)
    }

    pub(super) const fn last(&self) -> LogIndex {
        self.terms.last()
    }

    pub(super) const fn point(&self) -> Point {
        self.point
    }

    /// The base offset of the segment that begins at `index`, if one does.
    pub(super) fn segment_at(&self, index: LogIndex) -> Option<Offset> {
        self.bases.get(&index).copied()
    }

    /// The last segment that begins at `index` or before it: its first index and base offset.
    pub(super) fn segment_up_to(&self, index: LogIndex) -> Option<(LogIndex, Offset)> {
        let (base, offset) = self.bases.range(..=index).next_back()?;
        Some((*base, *offset))
    }

    /// The last segment that begins at `applied` or before it, and at an offset up to `below`: its
    /// first index.
    pub(super) fn segment_before_offset(
        &self,
        below: Offset,
        applied: LogIndex,
    ) -> Option<LogIndex> {
        let mut begun = self.bases.range(..=applied).rev();
        let found = begun.find(|(_, offset)| **offset <= below);
        found.map(|(base, _)| *base)
    }

    /// Appends an entry. It replaces the entry at its index and all after it.
    pub(super) fn append(
        &mut self,
        entry: Entry,
        keep: bool,
    ) -> std::result::Result<(), Discontinuity> {
        let index = entry.index;
        let term = entry.batch.term();
        let base = entry.batch.base_offset();
        if index <= self.last() {
            self.tail.truncate(index);
            drop(self.bases.split_off(&index));
        }
        if self.tail.push(entry, keep, None)? {
            self.bases.insert(index, base);
        }
        self.terms.append(index, term);
        Ok(())
    }

    /// During recovery: appends an entry that is on disk already.
    pub(super) fn recovered(
        &mut self,
        entry: Entry,
        keep: bool,
    ) -> std::result::Result<(), Discontinuity> {
        let begins = self.bases.contains_key(&entry.index);
        self.tail.push(entry, keep, Some(begins)).map(drop)
    }

    /// Moves the retention point up to `index`.
    pub(super) fn trim(&mut self, index: LogIndex) {
        let term = self
            .terms
            .at(index)
            .expect("a retention point is in the log");
        self.terms.trim(index);
        self.bases = self.bases.split_off(&index.next());
        self.point = Point { index, term };
    }

    pub(super) fn evict(&mut self, limit: LogIndex, bytes_max: usize) {
        self.tail.evict(limit, bytes_max);
    }

    pub(super) fn unload(&mut self, limit: LogIndex) {
        self.tail.unload(limit);
    }

    pub(super) fn fill(&mut self, entry: Entry) {
        self.tail.fill(entry);
    }

    /// The entry at `index`, if it is in the tail or on a page.
    pub(super) fn lookup(&self, index: LogIndex) -> Option<Entry> {
        if let Some(entry) = self.tail.entry(index) {
            return Some(entry.clone());
        }
        let fetches = self.fetches.borrow();
        let pages = fetches.pages.range(..=index).rev();
        let mut holding =
            pages.filter_map(|(_, page)| page.entries.iter().find(|e| e.index == index));
        holding.next().cloned()
    }

    /// Whether there are reads to start.
    pub(super) fn wants_pages(&self) -> bool {
        !self.fetches.borrow().unread.is_empty()
    }

    /// The next read to start, as first index and exclusive end. None if there is none, or if all
    /// pages of the group are taken by reads in progress.
    pub(super) fn next_fetch(&mut self) -> Option<(LogIndex, LogIndex)> {
        let until = self.last().next();
        let fetches = self.fetches.get_mut();
        if fetches.pages() >= PAGES_MAX {
            fetches.pages.pop_first()?;
        }
        fetches.unread.pop_first().map(|from| (from, until))
    }

    /// Drops all pages. They are read again if the engine still needs them.
    pub(super) fn drop_pages(&mut self) {
        self.fetches.get_mut().pages.clear();
    }

    /// Number of pages that are held or being read.
    pub(super) fn pages(&self) -> usize {
        self.fetches.borrow().pages()
    }

    /// Takes entries that were read. Returns the engine's requests that can be repeated now.
    pub(super) fn fetched(
        &mut self,
        from: LogIndex,
        entries: Vec<Entry>,
    ) -> Vec<GetEntriesContext> {
        // The disk may still have entries that were replaced in memory meanwhile.
        let current = |entry: &Entry| self.terms.at(entry.index) == Some(entry.batch.term());
        let entries: Vec<_> = entries.into_iter().take_while(current).collect();
        let fetches = self.fetches.get_mut();
        let contexts = fetches.wanted.remove(&from).unwrap_or_default();
        if !entries.is_empty() {
            fetches.pages.insert(
                from,
                EntryPage {
                    entries,
                    used: false,
                },
            );
        }
        contexts
    }

    /// Ends a read that has failed. Every append would repeat it, so it is not started again before
    /// [`Self::allow_failed_fetches`].
    pub(super) fn fetch_failed(&mut self, from: LogIndex) {
        let fetches = self.fetches.get_mut();
        fetches.wanted.remove(&from);
        fetches.unread.remove(&from);
        fetches.failed.insert(from);
    }

    pub(super) fn allow_failed_fetches(&mut self) {
        self.fetches.get_mut().failed.clear();
    }

    /// Drops the pages that the engine has read. The messages made of them must have been sent.
    pub(super) fn drop_used_pages(&mut self) {
        self.fetches.get_mut().pages.retain(|_, page| !page.used);
    }

    /// How often the engine got entries without their content.
    pub(super) fn headers_only(&self) -> u64 {
        self.fetches.borrow().headers_only
    }

    fn collect<'a>(
        entries: impl Iterator<Item = &'a Entry>,
        high: u64,
        max: Option<u64>,
    ) -> Vec<eraftpb::Entry> {
        let mut out = Vec::new();
        let mut bytes = 0_u64;
        for entry in entries {
            bytes = bytes.saturating_add(entry.batch.len() as u64);
            let full = max.is_some_and(|max| bytes > max) && !out.is_empty();
            if entry.index.get() >= high || full {
                break;
            }
            // Every entry of the store was converted once before, so this does not fail.
            let Ok(entry) = engine::entry(entry) else {
                break;
            };
            out.push(entry);
        }
        out
    }

    /// All entries of the range; those that are not in memory come without their content.
    fn at_once(&self, low: u64, high: u64, max: Option<u64>) -> Vec<eraftpb::Entry> {
        let mut next = low;
        let mut out = Vec::new();
        while next < high {
            let cached = (next..high).map_while(|raw| self.tail.entry(LogIndex::new(raw)));
            let cached = Self::collect(cached, high, max);
            if cached.is_empty() {
                self.fetches.borrow_mut().headers_only += 1;
                let Some(header) = self.header(LogIndex::new(next)) else {
                    break;
                };
                out.push(header);
                next += 1;
            } else if max.is_some() {
                out.extend(cached);
                break;
            } else {
                next += cached.len() as u64;
                out.extend(cached);
            }
        }
        out
    }

    fn header(&self, index: LogIndex) -> Option<eraftpb::Entry> {
        let kind = self.tail.kind(index)?;
        Some(engine::header(index, self.terms.at(index)?, kind))
    }

    fn page(&self, low: u64, high: u64, max: Option<u64>) -> Option<Vec<eraftpb::Entry>> {
        let mut fetches = self.fetches.borrow_mut();
        let page = fetches.pages.get_mut(&LogIndex::new(low))?;
        let current = |entry: &&Entry| self.terms.at(entry.index) == Some(entry.batch.term());
        let found = Self::collect(page.entries.iter().take_while(current), high, max);
        page.used = true;
        (!found.is_empty()).then_some(found)
    }
}

impl raft::Storage for Store {
    fn initial_state(&self) -> Result<RaftState> {
        let (hard, members) = &self.initial;
        let hard = eraftpb::HardState {
            term: hard.term.get(),
            vote: hard.vote.get(),
            commit: hard.commit.get(),
            ..Default::default()
        };
        Ok(RaftState::new(hard, engine::conf_state(members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<eraftpb::Entry>> {
        let max = max_size.into();
        if low <= self.point.index.get() {
            return Err(Error::Store(StorageError::Compacted));
        }
        if !context.can_async() {
            return Ok(self.at_once(low, high, max));
        }
        let cached = (low..high).map_while(|raw| self.tail.entry(LogIndex::new(raw)));
        let cached = Self::collect(cached, high, max);
        if !cached.is_empty() {
            return Ok(cached);
        }
        if let Some(page) = self.page(low, high, max) {
            return Ok(page);
        }
        let from = LogIndex::new(low);
        let mut fetches = self.fetches.borrow_mut();
        if fetches.failed.contains(&from) {
            return Err(Error::Store(StorageError::LogTemporarilyUnavailable));
        }
        if !fetches.wanted.contains_key(&from) {
            fetches.unread.insert(from);
        }
        let requests = fetches.wanted.entry(from).or_default();
        if requests.len() < REQUESTS_PER_PAGE_MAX {
            requests.push(context);
        }
        Err(Error::Store(StorageError::LogTemporarilyUnavailable))
    }

    fn term(&self, index: u64) -> Result<u64> {
        let point = self.point.index;
        let index = LogIndex::new(index);
        if index < point {
            return Err(Error::Store(StorageError::Compacted));
        }
        let term = self.terms.at(index).map(Term::get);
        term.ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.point.index.next().get())
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last().get())
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> Result<eraftpb::Snapshot> {
        let mut snapshot = eraftpb::Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.point.index.get();
        metadata.term = self.point.term.get();
        Ok(snapshot)
    }
}
