//! Creating segment files, and their first page.

use std::io::IoSlice;
use std::path::Path;

use quorate_protocol::HybridTime;

use crate::checkpoint::Checkpoint;
use crate::file::{Fault, File, Staged, Storage};
use crate::identity::LogIdentity;
use crate::layout::in_memory;
use crate::segment::{
    DurableMark, LogCursor, MARK_SECTORS, PAGE, REUSE_SECTOR, SECTOR, SUCCESSOR_SECTOR,
    SegmentHeader, encode_reuse,
};

/// The header of the first segment after a checkpoint.
pub(crate) fn first_header(identity: LogIdentity, checkpoint: &Checkpoint) -> SegmentHeader {
    SegmentHeader {
        group: identity.group,
        tag: identity.tag,
        base_index: checkpoint.index.next(),
        base_offset: checkpoint.next_offset,
        term_before: checkpoint.term,
        chain_seed: checkpoint.chain,
    }
}

/// Creates an empty segment file under a temporary name: header and both durable marks, flushed.
pub(crate) fn stage_segment(
    storage: &dyn Storage,
    path: &Path,
    header: &SegmentHeader,
) -> Result<Staged, Fault> {
    let staged = Staged::create(storage, path)?;
    let start = LogCursor::start(header, HybridTime::new(0));
    if let Err(fault) = staged.write(&first_page(header, DurableMark::at(&start)), 0) {
        if matches!(fault, Fault::Temporary { .. }) {
            staged.discard(storage)?;
        }
        return Err(fault);
    }
    staged.flush()?;
    Ok(staged)
}

/// As [`stage_segment`], in a file whose frames all have lower indices than the new segment. Also
/// returns the length of the file.
pub(super) fn stage_reused(
    storage: &dyn Storage,
    staged: Staged,
    header: &SegmentHeader,
) -> Result<(Staged, u64), Fault> {
    let stale = staged.len()?;
    let start = LogCursor::start(header, HybridTime::new(0));
    let mut page = first_page(header, DurableMark::at(&start));
    let mark = encode_reuse(stale, header.fingerprint());
    put_sector(&mut page, REUSE_SECTOR, &mark);

    if let Err(fault) = staged.write(&page, 0) {
        if matches!(fault, Fault::Temporary { .. }) {
            staged.discard(storage)?;
        }
        return Err(fault);
    }
    staged.flush()?;
    Ok((staged, stale))
}

/// Page 0 of a segment, with the same durable mark in both sectors.
pub(crate) fn first_page(header: &SegmentHeader, mark: DurableMark) -> Vec<u8> {
    let mut page = header.encode();
    page.resize(in_memory(PAGE), 0);
    let sector = mark.encode(header.fingerprint());
    for at in MARK_SECTORS {
        put_sector(&mut page, at, &sector);
    }
    page
}

/// Puts a sector at its position in page 0.
#[expect(
    clippy::indexing_slicing,
    reason = "the positions are constants of the format"
)]
fn put_sector(page: &mut [u8], at: u64, sector: &[u8]) {
    page[in_memory(at)..][..SECTOR].copy_from_slice(sector);
}

/// Clears the successor mark of a sealed segment. Durable when this returns.
pub(crate) fn clear_successor_mark(file: &dyn File, path: &Path) -> Result<(), Fault> {
    file.write_vectored_at(&[IoSlice::new(&[0; SECTOR])], SUCCESSOR_SECTOR)
        .map_err(|error| Fault::of(path, error))?;
    file.sync_data().map_err(|error| Fault::fatal(path, error))
}

/// The durable mark of a segment file.
pub(crate) fn read_mark(
    file: &dyn File,
    path: &Path,
    fingerprint: u32,
) -> Result<DurableMark, Fault> {
    let mut page = vec![0; in_memory(PAGE)];
    file.read_at(&mut page, 0)
        .map_err(|error| Fault::fatal(path, error))?;
    DurableMark::newest(&page, fingerprint).ok_or_else(|| {
        let error = std::io::Error::other("the segment has no valid durable mark");
        Fault::fatal(path, error)
    })
}
