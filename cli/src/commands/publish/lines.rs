//! Reads messages from a file or standard input, one per line, with bounded memory.

use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;
use std::{io, mem};

use quorate_protocol::BATCH_BYTES_MAX;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};

use crate::failure::Failure;
use crate::input::windows_text::{Encoding, WindowsArtifact};

/// Large enough for few system calls with many short lines.
const BUFFER_BYTES: usize = 256 * 1024;
/// Longer lines are truncated to this length, which every topic rejects: a message is smaller than
/// a batch, and UTF-8 takes at least half the bytes of UTF-16.
const LINE_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX + 2;

/// Reads lines without their newline character.
#[derive(Debug)]
pub(crate) struct Lines {
    source: LineSource,
    /// Whether Windows text is converted; otherwise every byte except the newline is kept.
    converts: bool,
    encoding: Encoding,
    position: u64,
    line_bytes_max: usize,
    /// The last line was truncated, and its rest is still unread.
    is_cut: bool,
    has_carriage_returns: bool,
    artifacts: Vec<WindowsArtifact>,
}

#[derive(Debug)]
enum LineSource {
    /// A file. Reading it blocks the thread.
    File(Box<io::BufReader<File>>),
    /// Standard input. Reading it does not block, because input may come late.
    Stdin(tokio::io::BufReader<tokio::io::Stdin>),
}

impl LineSource {
    /// Appends the input up to the next newline, at most `most` bytes, and returns the byte count.
    async fn read(&mut self, most: usize, line: &mut Vec<u8>) -> io::Result<usize> {
        let limit = u64::try_from(most).unwrap_or(u64::MAX);
        match self {
            Self::File(reader) => Read::take(reader, limit).read_until(b'\n', line),
            Self::Stdin(reader) => {
                let mut reader = AsyncReadExt::take(reader, limit);
                reader.read_until(b'\n', line).await
            }
        }
    }
}

impl Lines {
    /// The lines of a file, and its length in bytes.
    pub(crate) fn of_file(path: &Path, converts: bool) -> Result<(Self, u64), Failure> {
        let failed = |error| Failure::file("read", path, &error);
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if metadata.is_dir() {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        }
        let length = metadata.len();
        let reader = io::BufReader::with_capacity(BUFFER_BYTES, file);
        Ok((
            Self::new(LineSource::File(Box::new(reader)), converts),
            length,
        ))
    }

    /// The lines of standard input.
    pub(crate) fn of_stdin(converts: bool) -> Self {
        let reader = tokio::io::BufReader::with_capacity(BUFFER_BYTES, tokio::io::stdin());
        Self::new(LineSource::Stdin(reader), converts)
    }

    const fn new(source: LineSource, converts: bool) -> Self {
        Self {
            source,
            converts,
            encoding: Encoding::Bytes,
            position: 0,
            line_bytes_max: LINE_BYTES_MAX,
            is_cut: false,
            has_carriage_returns: false,
            artifacts: Vec::new(),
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

    /// Takes the Windows text artifacts found since the last call, except for converted ones.
    pub(crate) fn take_artifacts(&mut self) -> Vec<WindowsArtifact> {
        mem::take(&mut self.artifacts)
    }

    /// The next line; `None` at the end. Not cancel-safe: dropping the future loses a partly read
    /// line.
    ///
    /// # Errors
    /// The input cannot be read, or is not the UTF-16 that its byte-order mark promises.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        while mem::take(&mut self.is_cut) {
            self.read_line().await?;
            // Lets a signal interrupt an endless line.
            tokio::task::yield_now().await;
        }
        let is_first = self.position == 0;
        let mut line = self.read_line().await?;
        if is_first && has_only_carriage_returns(&line) {
            self.artifacts.push(WindowsArtifact::OnlyCarriageReturns);
        }
        if !self.converts {
            self.find_artifacts(&line, is_first);
        } else if is_first {
            let (_, mark) = Encoding::of(&line);
            line.drain(..mark);
        }
        if line.is_empty() {
            return Ok(None);
        }
        if self.converts && !self.is_cut {
            let line = self.encoding.decode(line);
            return line.map(Some).ok_or_else(invalid);
        }
        line.pop_if(|last| *last == b'\n');
        Ok(Some(line))
    }

    /// The next line with its newline, truncated if it is too long. Empty at the end of the input.
    async fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        while line.len() < self.line_bytes_max {
            let most = match self.encoding {
                // The second byte of what may be a newline.
                Encoding::Utf16Little if !line.len().is_multiple_of(2) => 1,
                _ => self.line_bytes_max - line.len(),
            };
            let count = self.source.read(most, &mut line).await?;
            if self.position == 0 && self.converts {
                (self.encoding, _) = Encoding::of(&line);
            }
            self.position += u64::try_from(count).unwrap_or_default();
            if count == 0 || self.encoding.is_whole(&line) {
                return Ok(line);
            }
        }
        self.is_cut = true;
        Ok(line)
    }

    fn find_artifacts(&mut self, line: &[u8], is_first: bool) {
        if is_first {
            self.artifacts.extend(match Encoding::of(line) {
                (Encoding::Bytes, 0) => None,
                (Encoding::Bytes, _) => Some(WindowsArtifact::Mark),
                (Encoding::Utf16Little | Encoding::Utf16Big, _) => Some(WindowsArtifact::Utf16),
            });
        }
        if !self.has_carriage_returns && line.ends_with(b"\r\n") {
            self.has_carriage_returns = true;
            self.artifacts.push(WindowsArtifact::CarriageReturn);
        }
    }
}

/// Text has no zero bytes, unlike most binary data.
fn has_only_carriage_returns(first_line: &[u8]) -> bool {
    let before_end = first_line.split_last().map_or(first_line, |(_, rest)| rest);
    !first_line.ends_with(b"\n") && before_end.contains(&b'\r') && !first_line.contains(&0)
}

fn invalid() -> io::Error {
    let message = "the input has a UTF-16 byte-order mark, but a line is not valid UTF-16";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8], converts: bool) -> Lines {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        std::fs::write(&path, text).unwrap();
        let (lines, length) = Lines::of_file(&path, converts).unwrap();
        assert_eq!(length, u64::try_from(text.len()).unwrap());
        lines
    }

    async fn all(text: &[u8], converts: bool) -> (Vec<Vec<u8>>, Vec<WindowsArtifact>) {
        let (mut lines, mut found) = (lines(text, converts), Vec::new());
        while let Some(line) = lines.next().await.unwrap() {
            found.push(line);
        }
        assert_eq!(lines.position(), u64::try_from(text.len()).unwrap());
        (found, lines.take_artifacts())
    }

    fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[tokio::test]
    async fn line_is_read_without_its_newline() {
        let (found, artifacts) = all(b"one\n\nthree\r\n\xff", false).await;
        let expected: [&[u8]; 4] = [b"one", b"", b"three\r", b"\xff"];
        assert_eq!(
            (found, artifacts),
            (
                expected.map(Vec::from).into(),
                vec![WindowsArtifact::CarriageReturn]
            )
        );
    }

    #[tokio::test]
    async fn text_of_windows_is_reported_and_kept() {
        let (found, artifacts) = all(b"\xef\xbb\xbfone\r\ntwo\r\n", false).await;
        assert_eq!(found, [&b"\xef\xbb\xbfone\r"[..], b"two\r"]);
        assert_eq!(
            artifacts,
            [WindowsArtifact::Mark, WindowsArtifact::CarriageReturn]
        );
        let text = utf_16("one\n", u16::to_le_bytes);
        let (found, artifacts) = all(&text, false).await;
        assert_eq!(
            (found.concat().len(), artifacts),
            (text.len() - 1, vec![WindowsArtifact::Utf16])
        );
    }

    #[tokio::test]
    async fn lines_that_end_with_a_carriage_return_alone_are_reported() {
        for converts in [false, true] {
            let (found, artifacts) = all(b"one\rtwo\r", converts).await;
            assert_eq!(found, [b"one\rtwo\r"]);
            assert_eq!(artifacts, [WindowsArtifact::OnlyCarriageReturns]);

            for text in [&b"one\r"[..], b"a\rb\nc\rd", b"\0\r\x01"] {
                assert_eq!(all(text, converts).await.1, []);
            }
        }
    }

    #[tokio::test]
    async fn text_of_windows_is_converted_if_asked() {
        // The second byte of ఊ and both of ਊ are those of a newline.
        let text = "one\r\n\r\nఊਊ😀\r\nrest\r";
        let expected = ["one", "", "ఊਊ😀", "rest\r"].map(|line| line.as_bytes().to_vec());
        let utf_8 = format!("\u{feff}{text}").into_bytes();
        let little = utf_16(text, u16::to_le_bytes);
        for bytes in [utf_8, little, utf_16(text, u16::to_be_bytes)] {
            assert_eq!(all(&bytes, true).await, (expected.to_vec(), Vec::new()));
        }
        for mark in ["\u{feff}".into(), utf_16("", u16::to_le_bytes), Vec::new()] {
            assert_eq!(all(&mark, true).await.0, Vec::<Vec<u8>>::new());
        }
    }

    #[tokio::test]
    async fn invalid_utf_16_is_refused() {
        for text in [
            &b"\xff\xfea"[..],
            b"\xff\xfe\x00\xd8",
            b"\xfe\xff\x00\x0a\x00",
        ] {
            let mut lines = lines(text, true);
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
        text.extend(b"\nnext\n");
        for converts in [false, true] {
            let mut lines = lines(&text, converts);
            let long = lines.next().await.unwrap().unwrap();
            assert_eq!(long.len(), LINE_BYTES_MAX);
            assert_eq!(lines.next().await.unwrap(), Some(b"next".to_vec()));
            assert_eq!(lines.next().await.unwrap(), None);
        }
    }
}
