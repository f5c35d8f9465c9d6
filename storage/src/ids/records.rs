//! The pages of a table that hold the ids, in the order of their records.
//!
//! A page is a sequence of runs: u16 count, u64 first offset, u64 term, u64 time, and count x u128
//! id. A count of zero or the end of the page ends it. Duplicates mostly come in their first order,
//! so one page answers for many of them.

use quorate_protocol::{HybridTime, MessageId, Offset, Term};

use super::page::{CONTENT_BYTES, Page};
use crate::layout::FieldReader;

/// The u16 count, and the first offset, the term and the time as u64.
const RUN_HEADER_BYTES: usize = 26;
const ID_BYTES: usize = 16;
/// The ids in a full page if each has a run of its own.
pub(super) const PAGE_IDS_MIN: u64 = (CONTENT_BYTES / (RUN_HEADER_BYTES + ID_BYTES)) as u64;

/// Where and when a record was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdPosition {
    /// Its offset.
    pub offset: Offset,
    /// The term of its batch.
    pub term: Term,
    /// The append time of its batch.
    pub time: HybridTime,
}

/// The content of a new table.
#[derive(Debug, Default)]
pub struct NewIds {
    pub(super) pages: Vec<Vec<u8>>,
    pub(super) count: u64,
    /// The offset after the last record.
    pub(super) end: Offset,
    pub(super) oldest: HybridTime,
    pub(super) newest: HybridTime,
}

impl NewIds {
    /// Adds the ids of consecutive records of one batch, which follow those that were added before.
    #[expect(clippy::missing_panics_doc, reason = "no argument causes one")]
    pub fn push(&mut self, first: IdPosition, mut ids: impl ExactSizeIterator<Item = MessageId>) {
        if self.count == 0 {
            self.oldest = first.time;
        }
        self.newest = first.time;
        let mut offset = first.offset.get();
        while ids.len() > 0 {
            let used = self.pages.last().map_or(CONTENT_BYTES, Vec::len);
            let room = CONTENT_BYTES.saturating_sub(used + RUN_HEADER_BYTES) / ID_BYTES;
            let Some(page) = self.pages.last_mut().filter(|_| room > 0) else {
                self.pages.push(Vec::with_capacity(CONTENT_BYTES));
                continue;
            };
            let count = room.min(ids.len());
            let stored = u16::try_from(count).expect("a run fits a page");
            page.extend_from_slice(&stored.to_le_bytes());
            for field in [offset, first.term.get(), first.time.get()] {
                page.extend_from_slice(&field.to_le_bytes());
            }
            for id in ids.by_ref().take(count) {
                page.extend_from_slice(&id.get().to_le_bytes());
            }
            offset = offset.saturating_add(count as u64);
            self.count += count as u64;
        }
        self.end = Offset::new(offset);
    }
}

/// The runs of a page: the position of the first record, and the ids.
pub(super) fn runs(page: &[u8]) -> impl Iterator<Item = (IdPosition, &[[u8; ID_BYTES]])> {
    let mut fields = FieldReader::new(page);
    std::iter::from_fn(move || {
        let count = usize::from(fields.u16().filter(|count| *count > 0)?);
        let position = IdPosition {
            offset: Offset::new(fields.u64()?),
            term: Term::new(fields.u64()?),
            time: HybridTime::new(fields.u64()?),
        };
        Some((position, fields.bytes(count * ID_BYTES)?.as_chunks().0))
    })
}

/// The first record of a page that has this id and a position that `counts`.
pub(super) fn find(
    page: &Page,
    id: MessageId,
    counts: impl Fn(&IdPosition) -> bool,
) -> Option<IdPosition> {
    runs(page).find_map(|(first, ids)| {
        let at = ids
            .iter()
            .position(|bytes| u128::from_le_bytes(*bytes) == id.get())?;
        let offset = first.offset.checked_add(at as u64)?;
        Some(IdPosition { offset, ..first }).filter(&counts)
    })
}
