//! One table of message ids: its layout, and the search in it.
//!
//! The sections, each in whole pages: the ids; the index, sorted; the filter; the fences, which are
//! the first entry of each page of the index; and the footer. Filter and fences are loaded by the
//! first search, so only a leader has them in memory.
//!
//! | section | content |
//! |---|---|
//! | ids | runs in the order of their records (`records.rs`), none across pages |
//! | index | a u64 for each id, ascending (`filter.rs`), 127 in a page |
//! | filter | a Bloom filter of 12 or 16 bits per id, in blocks of 8 u64, 127 u64 in a page |
//! | fences | u64 values, 127 in a page |
//!
//! The content of the footer's page:
//!
//! ```text
//! at  field
//!  0  magic "QRTIDTB", u8 version: 1 for a filter of 12 bits per id, 2 for one of 16
//!  8  u64 tag, u64 first offset, u64 end offset
//! 32  u64 ids, u64 pages of ids
//! 48  u64 first time, u64 last time
//! 64  u32 CRC32C of all pages before
//! ```

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{GroupTag, HybridTime, MessageId, Offset};

use super::filter::{FilterBlock, FilterSize, PAGE_MASK, passing};
use super::page::{PAGE_BYTES, PAGE_WORDS, Page, PageFile, words};
use super::records;
use super::records::IdPosition;
use crate::error::ReadError;
use crate::layout::{FieldReader, FieldWriter, crc32c, crc32c_joined, in_memory};

const MAGIC: &[u8; 7] = b"QRTIDTB";
/// The most ids of a table. Their pages have numbers that fit into an entry of the index.
pub(super) const TABLE_IDS_MAX: u64 = 1 << 24;
const _: () = assert!(
    TABLE_IDS_MAX / records::PAGE_IDS_MIN < PAGE_MASK,
    "an entry of the index holds the number of any page of a new table"
);

/// What a table holds. The positions of its sections follow from this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TableShape {
    pub(super) filter: FilterSize,
    pub(super) tag: GroupTag,
    pub(super) first: Offset,
    pub(super) end: Offset,
    pub(super) ids: u64,
    pub(super) id_pages: u64,
    pub(super) oldest: HybridTime,
    pub(super) newest: HybridTime,
}

/// Distinguishes the pages of this table from those of others.
pub(super) fn salt(tag: GroupTag, first: Offset) -> u32 {
    crc32c(&FieldWriter::new(16).u64(tag.get()).u64(first.get()).done())
}

impl TableShape {
    pub(super) const fn blocks(&self) -> u64 {
        self.filter.blocks_for(self.ids)
    }

    pub(super) const fn index_pages(&self) -> u64 {
        self.ids.div_ceil(PAGE_WORDS)
    }

    pub(super) const fn filter_at(&self) -> u64 {
        self.id_pages + self.index_pages()
    }

    pub(super) const fn fences_at(&self) -> u64 {
        self.filter_at() + (self.blocks() * 8).div_ceil(PAGE_WORDS)
    }

    pub(super) const fn footer_at(&self) -> u64 {
        self.fences_at() + self.index_pages().div_ceil(PAGE_WORDS)
    }

    pub(super) const fn bytes(&self) -> u64 {
        (self.footer_at() + 1) * PAGE_BYTES
    }

    /// The content of the footer. `crc` is that of all pages before it.
    pub(super) fn footer(&self, crc: u32) -> Vec<u8> {
        let fields = [
            self.tag.get(),
            self.first.get(),
            self.end.get(),
            self.ids,
            self.id_pages,
            self.oldest.get(),
            self.newest.get(),
        ];
        // The magic, the version, seven u64 and the checksum.
        let front = FieldWriter::new(68)
            .bytes(MAGIC)
            .bytes(&[self.filter as u8]);
        fields
            .into_iter()
            .fold(front, FieldWriter::u64)
            .u32(crc)
            .done()
    }

    fn decode(footer: &Page) -> Option<(Self, u32)> {
        let mut fields = FieldReader::new(footer);
        if fields.bytes(MAGIC.len())? != MAGIC {
            return None;
        }
        let shape = Self {
            filter: match fields.bytes(1)? {
                [1] => FilterSize::Bits12,
                [2] => FilterSize::Bits16,
                _ => return None,
            },
            tag: GroupTag::new(fields.u64()?),
            first: Offset::new(fields.u64()?),
            end: Offset::new(fields.u64()?),
            ids: fields
                .u64()
                .filter(|ids| (1..=TABLE_IDS_MAX).contains(ids))?,
            id_pages: fields.u64().filter(|pages| *pages <= PAGE_MASK)?,
            oldest: HybridTime::new(fields.u64()?),
            newest: HybridTime::new(fields.u64()?),
        };
        Some((shape, fields.u32()?))
    }
}

/// What a search keeps in memory of a table.
#[derive(Debug)]
struct TableSummary {
    filter: Vec<FilterBlock>,
    fences: Vec<u64>,
}

/// An open table.
#[derive(Debug)]
pub(super) struct IdTable {
    pub(super) pages: PageFile,
    pub(super) shape: TableShape,
    /// The end in the file's name. If it is below the end in the footer, the ids from here on do
    /// not count.
    pub(super) end: Offset,
    /// The CRC32C of the whole file.
    pub(super) crc: u32,
    summary: Mutex<Option<Arc<TableSummary>>>,
}

/// One search for the ids of a batch.
#[derive(Debug)]
pub(super) struct IdSearch {
    pub(super) ids: Vec<MessageId>,
    pub(super) hashes: Vec<u64>,
    pub(super) bits: Vec<FilterBlock>,
    pub(super) found: Vec<Option<IdPosition>>,
    /// Records that were appended before this Unix time in microseconds do not count.
    pub(super) since_micros: u64,
    /// How many more pages may be read, and those only from memory. `None`: the search may block.
    pub(super) reads_left: Option<u32>,
}

/// The ids of a search that have passed the filter of one table.
#[derive(Debug)]
pub(super) struct Candidates {
    summary: Arc<TableSummary>,
    /// The indices of those that are not looked up yet, the next one last.
    left: Vec<usize>,
}

/// Why a search ended early.
pub(super) enum SearchStop {
    WouldBlock,
    Failed(ReadError),
}

impl IdTable {
    /// Reads the footer of a table whose name has these offsets.
    pub(super) fn open(
        pages: PageFile,
        tag: GroupTag,
        first: Offset,
        end: Offset,
    ) -> Result<Self, ReadError> {
        let io = |error| ReadError::io(&pages.path, error);
        let length = pages.file.len().map_err(io)?;
        let last = (length / PAGE_BYTES).saturating_sub(1);
        let footer = pages.read(last, 1)?;
        let decoded = footer.first().and_then(TableShape::decode);
        let fitting = decoded.filter(|(shape, _)| {
            (shape.tag, shape.first, shape.bytes()) == (tag, first, length) && shape.end >= end
        });
        let Some((shape, crc)) = fitting else {
            let why = "the footer of a table of message ids has another version, or does not fit the file";
            return Err(ReadError::damaged(&pages.path, last * PAGE_BYTES, why));
        };
        let mut bytes = vec![0; in_memory(PAGE_BYTES)];
        pages
            .file
            .read_at(&mut bytes, last * PAGE_BYTES)
            .map_err(io)?;
        let crc = crc32c_joined(crc, crc32c(&bytes), PAGE_BYTES);
        Ok(Self::new(pages, shape, end, crc))
    }

    pub(super) fn new(pages: PageFile, shape: TableShape, end: Offset, crc: u32) -> Self {
        Self {
            pages,
            shape,
            end,
            crc,
            summary: Mutex::default(),
        }
    }

    /// The bytes of filter and fences, if they are loaded.
    pub(super) fn memory(&self) -> usize {
        self.summary.lock().as_ref().map_or(0, |summary| {
            size_of_val(summary.filter.as_slice()) + size_of_val(summary.fences.as_slice())
        })
    }

    /// Frees the memory of filter and fences.
    pub(super) fn unload(&self) {
        *self.summary.lock() = None;
    }

    fn summary(&self, may_block: bool) -> Result<Arc<TableSummary>, SearchStop> {
        if let Some(summary) = self.summary.lock().clone() {
            return Ok(summary);
        }
        if !may_block {
            return Err(SearchStop::WouldBlock);
        }
        let summary = Arc::new(self.load().map_err(SearchStop::Failed)?);
        *self.summary.lock() = Some(Arc::clone(&summary));
        Ok(summary)
    }

    fn load(&self) -> Result<TableSummary, ReadError> {
        let shape = &self.shape;
        let blocks = shape.blocks();
        let mut filter = vec![FilterBlock::default(); in_memory(blocks)];
        let mut slots = filter.iter_mut().flat_map(|block| &mut block.0);
        self.pages
            .read_words(shape.filter_at(), blocks * 8, |word| {
                *slots.next().expect("the filter has a slot per word") = word;
            })?;
        let mut fences = Vec::with_capacity(in_memory(shape.index_pages()));
        self.pages
            .read_words(shape.fences_at(), shape.index_pages(), |word| {
                fences.push(word)
            })?;
        Ok(TableSummary { filter, fences })
    }

    /// Asks the filter for the ids of a search.
    pub(super) fn candidates(&self, search: &IdSearch) -> Result<Candidates, SearchStop> {
        let summary = self.summary(search.reads_left.is_none())?;
        let mut left = passing(&summary.filter, &search.hashes, &search.bits);
        left.reverse();
        Ok(Candidates { summary, left })
    }

    /// Looks up the candidates that are not found yet. After `WouldBlock`, the next call continues.
    #[expect(
        clippy::indexing_slicing,
        reason = "a search has a hash and a result per id"
    )]
    pub(super) fn search(
        &self,
        search: &mut IdSearch,
        candidates: &mut Candidates,
    ) -> Result<(), SearchStop> {
        let Candidates { summary, left } = candidates;
        let since = search.since_micros;
        let counts = |found: &IdPosition| found.offset < self.end && found.time.micros() >= since;
        let mut last: Option<Page> = None;
        while let Some(&at) = left.last() {
            let (id, hash, found) = (&search.ids[at], &search.hashes[at], &mut search.found[at]);
            *found = found.or_else(|| records::find(last.as_ref()?, *id, counts));
            if found.is_none() {
                for number in self.pages_of(*hash, &summary.fences, &mut search.reads_left)? {
                    let page = last.insert(self.read(number, &mut search.reads_left)?);
                    *found = found.or_else(|| records::find(page, *id, counts));
                }
            }
            left.pop();
        }
        Ok(())
    }

    /// Lets the device read the pages of the index together, instead of one after the other. Linux
    /// begins a read although it must not wait. A page in memory ends that, as the others probably
    /// are there too. So does an error, which the search then reports.
    #[expect(clippy::indexing_slicing, reason = "a search has a hash per id")]
    pub(super) fn read_ahead(&self, search: &IdSearch, candidates: &Candidates) {
        for at in &candidates.left {
            let page = first_index_page(search.hashes[*at], &candidates.summary.fences);
            let number = self.shape.id_pages + page as u64;
            if !matches!(self.pages.read_one(number, false), Ok(None)) {
                return;
            }
        }
    }

    /// The pages that have an id with this hash.
    fn pages_of(
        &self,
        hash: u64,
        fences: &[u64],
        reads_left: &mut Option<u32>,
    ) -> Result<Vec<u64>, SearchStop> {
        let first = first_index_page(hash, fences);
        let end = fences.partition_point(|fence| *fence <= hash | PAGE_MASK);
        let mut numbers = Vec::new();
        for at in first as u64..end as u64 {
            let page = self.read(self.shape.id_pages + at, reads_left)?;
            let entries = words(&page).take(in_memory(self.shape.ids - at * PAGE_WORDS));
            let equal = entries.filter(|entry| entry & !PAGE_MASK == hash);
            numbers.extend(equal.map(|entry| entry & PAGE_MASK));
        }
        Ok(numbers)
    }

    fn read(&self, number: u64, reads_left: &mut Option<u32>) -> Result<Page, SearchStop> {
        if let Some(left) = reads_left {
            *left = left.checked_sub(1).ok_or(SearchStop::WouldBlock)?;
        }
        let read = self.pages.read_one(number, reads_left.is_none());
        read.map_err(SearchStop::Failed)?
            .ok_or(SearchStop::WouldBlock)
    }
}

fn first_index_page(hash: u64, fences: &[u64]) -> usize {
    fences
        .partition_point(|fence| *fence < hash)
        .saturating_sub(1)
}
