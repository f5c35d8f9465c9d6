//! Text as Windows programs write it: with a byte-order mark, in UTF-16, or with a carriage return
//! before each newline.

use std::path::Path;
use std::{fmt, fs};

use crate::failure::Failure;

/// The byte-order mark in each encoding.
const UTF_8: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LITTLE: &[u8] = b"\xff\xfe";
const UTF_16_BIG: &[u8] = b"\xfe\xff";

/// An artifact of Windows text that ends up in messages if lines are published unconverted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowsArtifact {
    /// The text is UTF-16, in which a newline has two bytes.
    Utf16,
    /// The first line begins with a byte-order mark.
    Mark,
    /// Lines end with a carriage return.
    CarriageReturn,
    /// The input has carriage returns and no newline, so it is one line.
    OnlyCarriageReturns,
}

impl WindowsArtifact {
    pub(crate) const fn help(self) -> &'static str {
        match self {
            Self::Utf16 | Self::Mark | Self::CarriageReturn => {
                "add --windows-text to convert the text"
            }
            Self::OnlyCarriageReturns => "for a message per line, convert it with tr '\\r' '\\n'",
        }
    }
}

impl fmt::Display for WindowsArtifact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf16 => "the input is UTF-16: messages contain its bytes, not UTF-8 text",
            Self::Mark => {
                "the input begins with a byte-order mark, which is part of the first message"
            }
            Self::CarriageReturn => {
                "lines end with CRLF: messages contain the carriage return at their end"
            }
            Self::OnlyCarriageReturns => "lines end with CR alone: the whole input is one message",
        })
    }
}

/// The encoding of a text, from its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// UTF-8, or any other encoding in which a newline is one byte.
    Bytes,
    Utf16Little,
    Utf16Big,
}

impl Encoding {
    /// Detects the encoding from the byte-order mark, and returns the mark's length too.
    pub(crate) fn of(text: &[u8]) -> (Self, usize) {
        match text {
            text if text.starts_with(UTF_8) => (Self::Bytes, UTF_8.len()),
            text if text.starts_with(UTF_16_LITTLE) => (Self::Utf16Little, UTF_16_LITTLE.len()),
            text if text.starts_with(UTF_16_BIG) => (Self::Utf16Big, UTF_16_BIG.len()),
            _ => (Self::Bytes, 0),
        }
    }

    /// Whether a line ends with its newline.
    pub(crate) fn is_whole(self, line: &[u8]) -> bool {
        let newline: &[u8] = match self {
            Self::Bytes => b"\n",
            Self::Utf16Little => b"\n\0",
            Self::Utf16Big => b"\0\n",
        };
        line.len().is_multiple_of(newline.len()) && line.ends_with(newline)
    }

    /// A line without its newline and the carriage return before it, in UTF-8. None if it is not
    /// valid UTF-16.
    pub(crate) fn decode(self, line: Vec<u8>) -> Option<Vec<u8>> {
        let read = match self {
            Self::Bytes => return Some(without_end(line)),
            Self::Utf16Little => u16::from_le_bytes,
            Self::Utf16Big => u16::from_be_bytes,
        };
        let (units, []) = line.as_chunks::<2>() else {
            return None;
        };
        let units = units.iter().map(|unit| read(*unit));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        Some(without_end(text.ok()?.into_bytes()))
    }
}

/// A text in UTF-8 or, after a byte-order mark, in UTF-16, without the mark and the last newline.
/// None for other bytes.
pub(crate) fn decode_text(bytes: &[u8]) -> Option<String> {
    let (encoding, mark) = Encoding::of(bytes);
    String::from_utf8(encoding.decode(bytes.get(mark..)?.to_vec())?).ok()
}

/// Reads a file as [`decode_text`] does.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).map_err(|error| Failure::file("read", path, &error))?;
    decode_text(&bytes).ok_or_else(|| {
        let message = format!("{} is not UTF-8 or UTF-16 text", path.display());
        Failure::usage(message).with_help("save it as UTF-8 text")
    })
}

fn without_end(mut line: Vec<u8>) -> Vec<u8> {
    if line.pop_if(|last| *last == b'\n').is_some() {
        line.pop_if(|last| *last == b'\r');
    }
    line
}
