//! Writes a table, with constant memory. It gets its name once it is durable.

use quorate_protocol::{MessageId, Offset};

use super::directory::IdDirectory;
use super::filter::{FilterBlock, FilterSize, PAGE_MASK, block_of, hash};
use super::page::{PAGE_BYTES, PAGE_WORDS, PageFile, PageWriter};
use super::records::{NewIds, runs};
use super::table::{IdTable, TABLE_IDS_MAX, TableShape, salt};
use crate::file::{Fault, Staged};
use crate::layout::{crc32c_joined, in_memory};

/// A table that is being written.
#[derive(Debug)]
pub(super) struct TableBuilder {
    file: Staged,
    shape: TableShape,
    ids: PageWriter,
    index: PageWriter,
    filter: PageWriter,
    fences: PageWriter,
    entries: u64,
    /// The block of the filter that is being filled, and its number.
    block: FilterBlock,
    block_number: u64,
}

impl TableBuilder {
    pub(super) fn new(directory: &IdDirectory, shape: TableShape) -> Result<Self, Fault> {
        assert!(
            (1..=TABLE_IDS_MAX).contains(&shape.ids),
            "the format allows this number of ids"
        );
        let path = directory.table_path(shape.first, shape.end);
        let writer = |first| PageWriter::new(first, salt(shape.tag, shape.first));
        Ok(Self {
            file: Staged::create_unreserved(&*directory.storage, &path)?,
            shape,
            ids: writer(0),
            index: writer(shape.id_pages),
            filter: writer(shape.filter_at()),
            fences: writer(shape.fences_at()),
            entries: 0,
            block: FilterBlock::default(),
            block_number: 0,
        })
    }

    /// Adds the next page of ids.
    pub(super) fn push_ids(&mut self, page: &[u8]) -> Result<(), Fault> {
        self.ids.push_page(&self.file, page)
    }

    /// Adds the next entry of the index, in ascending order.
    #[inline]
    pub(super) fn push_entry(&mut self, entry: u64) -> Result<(), Fault> {
        if self.entries.is_multiple_of(PAGE_WORDS) {
            self.fences.push_word(&self.file, entry)?;
        }
        self.entries += 1;
        let hash = entry & !PAGE_MASK;
        let number = block_of(hash, self.shape.blocks());
        if number > self.block_number {
            self.write_blocks_before(number)?;
        }
        self.block.add(&FilterBlock::of(hash));
        self.index.push_word(&self.file, entry)
    }

    fn write_blocks_before(&mut self, number: u64) -> Result<(), Fault> {
        while self.block_number < number {
            for word in std::mem::take(&mut self.block).0 {
                self.filter.push_word(&self.file, word)?;
            }
            self.block_number += 1;
        }
        Ok(())
    }

    /// Flushes what is written so far, so that the last flush of a large table is short.
    pub(super) fn flush(&self) -> Result<(), Fault> {
        self.file.flush()
    }

    pub(super) fn finish(mut self, directory: &IdDirectory) -> Result<IdTable, Fault> {
        let shape = self.shape;
        self.write_blocks_before(shape.blocks())?;
        assert_eq!(self.entries, shape.ids, "the index has an entry per id");
        let (mut crc, mut written) = (0, 0);
        for (section, end) in [
            (&mut self.ids, shape.id_pages),
            (&mut self.index, shape.filter_at()),
            (&mut self.filter, shape.fences_at()),
            (&mut self.fences, shape.footer_at()),
        ] {
            let (next, length) = section.finish(&self.file)?;
            crc = crc32c_joined(crc, next, length);
            written += length;
            assert_eq!(
                written,
                end * PAGE_BYTES,
                "a section ends where the next begins"
            );
        }
        let salt = salt(shape.tag, shape.first);
        let mut footer = PageWriter::new(shape.footer_at(), salt);
        footer.push_page(&self.file, &shape.footer(crc))?;
        let (last, length) = footer.finish(&self.file)?;
        self.file.flush()?;
        let path = self.file.path().to_owned();
        let file = self.file.publish(&*directory.storage)?;
        let pages = PageFile { path, file, salt };
        Ok(IdTable::new(
            pages,
            shape,
            shape.end,
            crc32c_joined(crc, last, length),
        ))
    }
}

/// Writes the table that covers the offsets from `first` to the last of the new ids.
pub(super) fn write_table(
    directory: &IdDirectory,
    first: Offset,
    new: &NewIds,
) -> Result<IdTable, Fault> {
    let shape = TableShape {
        tag: directory.tag,
        filter: FilterSize::default(),
        first,
        end: new.end,
        ids: new.count,
        id_pages: new.pages.len() as u64,
        oldest: new.oldest,
        newest: new.newest,
    };
    let mut builder = TableBuilder::new(directory, shape)?;
    let mut entries = Vec::with_capacity(in_memory(new.count));
    for (number, page) in (0_u64..).zip(&new.pages) {
        builder.push_ids(page)?;
        for (_, ids) in runs(page) {
            let ids = ids
                .iter()
                .map(|id| MessageId::new(u128::from_le_bytes(*id)));
            entries.extend(ids.map(|id| hash(id, shape.tag) | number));
        }
    }
    entries.sort_unstable();
    entries
        .into_iter()
        .try_for_each(|entry| builder.push_entry(entry))?;
    builder.finish(directory)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_protocol::{GroupTag, HybridTime};

    use super::*;
    use crate::file::SimulatedStorage;

    fn builder(ids: u64) -> (TableBuilder, IdDirectory) {
        let directory = IdDirectory {
            storage: Arc::new(SimulatedStorage::inline()),
            path: ".".into(),
            tag: GroupTag::new(1),
        };
        let shape = TableShape {
            tag: directory.tag,
            filter: FilterSize::default(),
            first: Offset::ZERO,
            end: Offset::new(ids),
            ids,
            id_pages: 1,
            oldest: HybridTime::default(),
            newest: HybridTime::default(),
        };
        (TableBuilder::new(&directory, shape).unwrap(), directory)
    }

    #[test]
    #[should_panic(expected = "the format allows this number of ids")]
    fn table_beyond_the_largest_panics() {
        builder(TABLE_IDS_MAX + 1);
    }

    #[test]
    #[should_panic(expected = "the index has an entry per id")]
    fn table_that_lacks_an_entry_panics() {
        let (builder, directory) = builder(1);
        builder.finish(&directory).unwrap();
    }
}
