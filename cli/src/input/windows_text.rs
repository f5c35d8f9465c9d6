//! Text as Windows programs write it: with a byte-order mark, or in UTF-16.

/// The byte-order mark in each encoding.
const UTF_8: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LITTLE: &[u8] = b"\xff\xfe";
const UTF_16_BIG: &[u8] = b"\xfe\xff";

/// The encoding of a text, from its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// UTF-8, or any other encoding in which a newline is one byte.
    Bytes,
    Utf16Little,
    Utf16Big,
}

impl Encoding {
    /// The encoding that the byte-order mark names.
    pub(crate) fn of(text: &[u8]) -> Self {
        match text {
            text if text.starts_with(UTF_16_LITTLE) => Self::Utf16Little,
            text if text.starts_with(UTF_16_BIG) => Self::Utf16Big,
            _ => Self::Bytes,
        }
    }

    /// The carriage return or newline with which a line ends.
    pub(crate) fn line_end(self, line: &[u8]) -> Option<u8> {
        let last = match (self, line) {
            (Self::Bytes, [.., last]) => last,
            _ if !line.len().is_multiple_of(2) => return None,
            (Self::Utf16Little, [.., last, 0]) | (Self::Utf16Big, [.., 0, last]) => last,
            _ => return None,
        };
        matches!(last, b'\r' | b'\n').then_some(*last)
    }

    /// The text without its byte-order mark. UTF-16 becomes UTF-8, or `None` if it is not valid.
    pub(crate) fn decode(self, text: Vec<u8>) -> Option<Vec<u8>> {
        let mut text = match self {
            Self::Bytes => text,
            Self::Utf16Little => from_utf_16(&text, u16::from_le_bytes)?,
            Self::Utf16Big => from_utf_16(&text, u16::from_be_bytes)?,
        };
        if text.starts_with(UTF_8) {
            text.drain(..UTF_8.len());
        }
        Some(text)
    }
}

fn from_utf_16(text: &[u8], read: fn([u8; 2]) -> u16) -> Option<Vec<u8>> {
    let (units, []) = text.as_chunks::<2>() else {
        return None;
    };
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(read)).collect();
    text.ok().map(String::into_bytes)
}
