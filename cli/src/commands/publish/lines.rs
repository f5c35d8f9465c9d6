//! Reads messages from a file or standard input, one per line, with bounded memory. A line ends
//! with LF, CRLF or CR, and may begin with a byte-order mark.

use std::fs::File;
use std::io::BufRead;
use std::path::Path;
use std::{io, mem};

use quorate_protocol::BATCH_BYTES_MAX;
use tokio::io::AsyncBufReadExt;

use crate::failure::Failure;
use crate::input::windows_text::Encoding;

/// Large enough for few system calls with many short lines.
const BUFFER_BYTES: usize = 256 * 1024;
/// Longer lines are truncated to this length, which every topic rejects: a message is smaller than
/// a batch, and UTF-8 takes at least half the bytes of UTF-16.
const LINE_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX + 2;

/// Reads lines without their ends.
#[derive(Debug)]
pub(crate) struct Lines {
    source: LineSource,
    encoding: Encoding,
    position: u64,
    line_bytes_max: usize,
    /// The last line was truncated, and its rest is still unread.
    is_cut: bool,
    /// The last line ended with a carriage return, to which a newline would belong.
    is_after_return: bool,
}

#[derive(Debug)]
enum LineSource {
    /// A file. Reading it blocks the thread.
    File(Box<io::BufReader<File>>),
    /// Standard input. Reading it does not block, because input may come late.
    Stdin(tokio::io::BufReader<tokio::io::Stdin>),
}

impl LineSource {
    /// Appends the input up to the next carriage return or newline, at most `most` bytes, and
    /// returns the byte count.
    async fn read(&mut self, most: usize, line: &mut Vec<u8>) -> io::Result<usize> {
        let mut count = 0;
        while count < most {
            let buffer = match self {
                Self::File(reader) => reader.fill_buf()?,
                Self::Stdin(reader) => reader.fill_buf().await?,
            };
            let end = buffer.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
            let length = end.map_or(buffer.len(), |end| end + 1).min(most - count);
            line.extend(buffer.iter().take(length));
            count += length;

            match self {
                Self::File(reader) => reader.consume(length),
                Self::Stdin(reader) => reader.consume(length),
            }
            if length == 0 || end.is_some() {
                break;
            }
        }
        Ok(count)
    }
}

impl Lines {
    /// The lines of a file, and its length in bytes.
    pub(crate) fn of_file(path: &Path) -> Result<(Self, u64), Failure> {
        let failed = |error| Failure::file("read", path, &error);
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if metadata.is_dir() {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        }
        let length = metadata.len();
        let reader = io::BufReader::with_capacity(BUFFER_BYTES, file);
        Ok((Self::new(LineSource::File(Box::new(reader))), length))
    }

    /// The lines of standard input.
    pub(crate) fn of_stdin() -> Self {
        let reader = tokio::io::BufReader::with_capacity(BUFFER_BYTES, tokio::io::stdin());
        Self::new(LineSource::Stdin(reader))
    }

    fn new(source: LineSource) -> Self {
        Self {
            source,
            encoding: Encoding::of(&[]),
            position: 0,
            line_bytes_max: LINE_BYTES_MAX,
            is_cut: false,
            is_after_return: false,
        }
    }

    /// Truncates lines at another length than that for plain values.
    pub(crate) const fn truncated_at(mut self, bytes: usize) -> Self {
        self.line_bytes_max = bytes;
        self
    }

    /// The bytes that were read.
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// The next line; `None` at the end. Not cancel-safe: dropping the future loses a partly read
    /// line.
    ///
    /// # Errors
    /// The input cannot be read, or is not the UTF-16 that its byte-order mark promises.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        while mem::take(&mut self.is_cut) {
            let rest = self.read_line().await?;
            self.is_after_return = self.encoding.line_end(&rest) == Some(b'\r');
            // Lets a signal interrupt an endless line.
            tokio::task::yield_now().await;
        }

        loop {
            let line = self.read_line().await?;
            let end = self.encoding.line_end(&line);
            let was_after_return = mem::replace(&mut self.is_after_return, end == Some(b'\r'));
            if self.is_cut {
                return Ok(Some(line));
            }

            let mut line = self.encoding.decode(line).ok_or_else(invalid)?;
            if line.is_empty() {
                return Ok(None);
            }
            // Looking for this newline right after the return would hold back a line of a pipe.
            if was_after_return && line == b"\n" {
                continue;
            }
            line.pop_if(|_| end.is_some());
            return Ok(Some(line));
        }
    }

    /// The next line with its end, truncated if it is too long. Empty at the end of the input.
    async fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        while line.len() < self.line_bytes_max {
            let most = if self.encoding.needs_one_byte(&line) {
                1
            } else {
                self.line_bytes_max - line.len()
            };
            let count = self.source.read(most, &mut line).await?;
            if self.position == 0 {
                self.encoding = Encoding::of(&line);
            }
            self.position += u64::try_from(count).unwrap_or_default();
            if count == 0 || self.encoding.line_end(&line).is_some() {
                return Ok(line);
            }
        }
        self.is_cut = true;
        Ok(line)
    }
}

fn invalid() -> io::Error {
    let message = "the input has a UTF-16 byte-order mark, but a line is not valid UTF-16";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8]) -> Lines {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        std::fs::write(&path, text).unwrap();
        let (lines, length) = Lines::of_file(&path).unwrap();
        assert_eq!(length, u64::try_from(text.len()).unwrap());
        lines
    }

    async fn all(text: &[u8]) -> Vec<Vec<u8>> {
        let (mut lines, mut found) = (lines(text), Vec::new());
        while let Some(line) = lines.next().await.unwrap() {
            found.push(line);
        }
        assert_eq!(lines.position(), u64::try_from(text.len()).unwrap());
        found
    }

    fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[tokio::test]
    async fn bytes_of_a_line_need_not_be_text() {
        assert_eq!(all(b"\xe9\0\n\xff").await, [&b"\xe9\0"[..], b"\xff"]);
    }

    #[tokio::test]
    async fn lines_are_the_same_in_each_encoding_and_with_each_end() {
        // In UTF-16, these letters have the bytes of a newline and of a carriage return.
        let expected = ["", "one", "", "ఊਊ\u{d0d}😀", "last"];
        for end in ["\n", "\r\n", "\r"] {
            for text in [expected.join(end), expected.join(end) + end] {
                for bytes in [
                    format!("\u{feff}{text}").into_bytes(),
                    utf_16(&text, u16::to_le_bytes),
                    utf_16(&text, u16::to_be_bytes),
                    text.into_bytes(),
                ] {
                    assert_eq!(all(&bytes).await, expected.map(str::as_bytes), "{bytes:?}");
                }
            }
        }
    }

    #[tokio::test]
    async fn joined_files_may_differ_in_marks_and_ends() {
        let text = "a\r\n\u{feff}b\rc\n\u{feff}";
        assert_eq!(all(text.as_bytes()).await, [b"a", b"b", b"c"]);
    }

    #[tokio::test]
    async fn invalid_utf_16_is_refused() {
        for text in [
            &b"\xff\xfea"[..],
            b"\xff\xfe\x00\xd8",
            b"\xfe\xff\x00\x0a\x00",
        ] {
            let mut lines = lines(text);
            let mut found = lines.next().await;
            if found.as_ref().is_ok_and(Option::is_some) {
                found = lines.next().await;
            }
            assert_eq!(found.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }

    #[tokio::test]
    async fn long_line_is_cut_and_its_rest_skipped() {
        let mut text = vec![b'a'; 2 * LINE_BYTES_MAX + 1];
        text.extend(b"\r\nnext\n");

        let mut lines = lines(&text);
        let long = lines.next().await.unwrap().unwrap();
        assert_eq!(long.len(), LINE_BYTES_MAX);
        assert_eq!(lines.next().await.unwrap(), Some(b"next".to_vec()));
        assert_eq!(lines.next().await.unwrap(), None);
    }
}
