//! The pages of a table: 1 KiB each, a u32 checksum and 1,020 bytes of content.
//!
//! The checksum is the CRC32C of the content, combined by exclusive or with the page's number and
//! the table's salt, which is the CRC32C of its u64 tag and u64 first offset. So a page is valid
//! only at its own position in its own file.

use std::path::PathBuf;
use std::sync::Arc;

use crate::error::ReadError;
use crate::file::{Fault, File, Staged};
use crate::layout::{Crc, crc32c, in_memory};

pub(super) const PAGE_BYTES: u64 = 4 + CONTENT_BYTES as u64;
/// A page without its u32 checksum.
pub(super) const CONTENT_BYTES: usize = 1_020;
/// The u64 words in a page of the index, the filter or the fences. As many as fit into its content.
pub(super) const PAGE_WORDS: u64 = CONTENT_BYTES as u64 / 8;
/// Pages that are read or written at once.
pub(super) const RUN_PAGES: u64 = 64;

pub(super) type Page = [u8; CONTENT_BYTES];

fn checksum(content: &[u8], number: u64, salt: u32) -> u32 {
    // The number of a page that is read comes from a file, and may be any.
    crc32c(content) ^ u32::try_from(number).unwrap_or(u32::MAX) ^ salt
}

/// The words of a page.
pub(super) fn words(page: &Page) -> impl Iterator<Item = u64> {
    let (words, _) = page.as_chunks();
    words.iter().map(|word| u64::from_le_bytes(*word))
}

/// The open file of a table.
#[derive(Debug)]
pub(super) struct PageFile {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    pub(super) salt: u32,
}

impl PageFile {
    /// Reads and checks `count` pages.
    pub(super) fn read(&self, first: u64, count: u64) -> Result<Vec<Page>, ReadError> {
        let mut bytes = vec![0; in_memory(count * PAGE_BYTES)];
        let read = self.file.read_at(&mut bytes, first * PAGE_BYTES);
        let length = read.map_err(|error| ReadError::io(&self.path, error))?;
        bytes.truncate(length);
        let mut pages = bytes.chunks(in_memory(PAGE_BYTES));
        (first..first + count)
            .map(|number| self.check(pages.next().unwrap_or_default(), number))
            .collect()
    }

    /// Reads and checks one page. Unless `may_block`, returns `None` instead of waiting for the
    /// device.
    pub(super) fn read_one(&self, number: u64, may_block: bool) -> Result<Option<Page>, ReadError> {
        let mut bytes = [0; CONTENT_BYTES + 4];
        let position = number * PAGE_BYTES;
        let read = if may_block {
            self.file.read_at(&mut bytes, position).map(Some)
        } else {
            self.file.read_at_nowait(&mut bytes, position)
        };
        let length = read.map_err(|error| ReadError::io(&self.path, error))?;
        let check = |length| self.check(bytes.get(..length).unwrap_or_default(), number);
        length.map(check).transpose()
    }

    /// Passes `count` words to `take`, from the start of page `first` on.
    pub(super) fn read_words(
        &self,
        first: u64,
        count: u64,
        mut take: impl FnMut(u64),
    ) -> Result<(), ReadError> {
        let (mut next, mut left) = (first, count);
        while left > 0 {
            let pages = left.div_ceil(PAGE_WORDS).min(RUN_PAGES);
            let run = self.read(next, pages)?;
            run.iter()
                .flat_map(words)
                .take(in_memory(left))
                .for_each(&mut take);
            next += pages;
            left = left.saturating_sub(pages * PAGE_WORDS);
        }
        Ok(())
    }

    fn check(&self, bytes: &[u8], number: u64) -> Result<Page, ReadError> {
        let intact = bytes.split_first_chunk().and_then(|(sum, content)| {
            let page = Page::try_from(content).ok()?;
            (u32::from_le_bytes(*sum) == checksum(content, number, self.salt)).then_some(page)
        });
        let why = "a page of message ids is missing or fails its checksum";
        intact.ok_or_else(|| ReadError::damaged(&self.path, number * PAGE_BYTES, why))
    }
}

/// Writes consecutive pages of a new table.
#[derive(Debug)]
pub(super) struct PageWriter {
    salt: u32,
    first: u64,
    /// The number of the next page.
    next: u64,
    /// Pages that are not written yet.
    buffer: Vec<u8>,
    /// The words of the next page.
    words: [[u8; 8]; CONTENT_BYTES / 8],
    filled: usize,
    crc: Crc,
}

impl PageWriter {
    pub(super) fn new(first: u64, salt: u32) -> Self {
        Self {
            salt,
            first,
            next: first,
            buffer: Vec::new(),
            words: [[0; 8]; CONTENT_BYTES / 8],
            filled: 0,
            crc: Crc::new(),
        }
    }

    /// Adds a page; zeros follow the content.
    #[expect(clippy::indexing_slicing, reason = "the length is asserted")]
    pub(super) fn push_page(&mut self, file: &Staged, content: &[u8]) -> Result<(), Fault> {
        assert!(content.len() <= CONTENT_BYTES, "the content fits a page");
        let mut page = [0; CONTENT_BYTES];
        page[..content.len()].copy_from_slice(content);
        let sum = checksum(&page, self.next, self.salt);
        self.buffer.extend_from_slice(&sum.to_le_bytes());
        self.buffer.extend_from_slice(&page);
        self.next += 1;
        if self.buffer.len() as u64 >= RUN_PAGES * PAGE_BYTES {
            self.write(file)
        } else {
            Ok(())
        }
    }

    #[inline]
    #[expect(clippy::indexing_slicing, reason = "a full page is ended at once")]
    pub(super) fn push_word(&mut self, file: &Staged, word: u64) -> Result<(), Fault> {
        self.words[self.filled] = word.to_le_bytes();
        self.filled += 1;
        if self.filled == self.words.len() {
            self.end_page(file)
        } else {
            Ok(())
        }
    }

    #[expect(clippy::indexing_slicing, reason = "a full page is ended at once")]
    fn end_page(&mut self, file: &Staged) -> Result<(), Fault> {
        let (words, filled) = (self.words, std::mem::take(&mut self.filled));
        self.push_page(file, words[..filled].as_flattened())
    }

    fn write(&mut self, file: &Staged) -> Result<(), Fault> {
        if !self.buffer.is_empty() {
            file.write(
                &self.buffer,
                self.next * PAGE_BYTES - self.buffer.len() as u64,
            )?;
            self.crc.update(&self.buffer);
            self.buffer.clear();
        }
        Ok(())
    }

    /// Writes the rest. Returns the CRC32C and the length of all pages.
    pub(super) fn finish(&mut self, file: &Staged) -> Result<(u32, u64), Fault> {
        if self.filled > 0 {
            self.end_page(file)?;
        }
        self.write(file)?;
        Ok((self.crc.value(), (self.next - self.first) * PAGE_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::file::SimulatedStorage;

    fn push(bytes: usize) {
        let file = Staged::create(&SimulatedStorage::inline(), Path::new("table")).unwrap();
        PageWriter::new(0, 0)
            .push_page(&file, &vec![1; bytes])
            .unwrap();
    }

    #[test]
    #[should_panic(expected = "the content fits a page")]
    fn content_beyond_a_page_panics() {
        push(CONTENT_BYTES + 1);
    }
}
