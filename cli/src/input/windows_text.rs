//! Text as Windows programs write it: with a byte-order mark, or in UTF-16.

/// The encoding of a text. Without a mark of UTF-16 its bytes stay as they are, valid or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// The encoding that the byte-order mark names.
    pub(crate) fn of(text: &[u8]) -> Self {
        match text {
            [0xFF, 0xFE, ..] => Self::Utf16Le,
            [0xFE, 0xFF, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    /// Whether the next byte decides if the last one of `line` has ended it.
    pub(crate) fn needs_one_byte(self, line: &[u8]) -> bool {
        self == Self::Utf16Le && !line.len().is_multiple_of(2)
    }

    /// The carriage return or newline with which a line ends.
    pub(crate) fn line_end(self, line: &[u8]) -> Option<u8> {
        let last = match line {
            [.., last] if self == Self::Utf8 => last,
            _ if !line.len().is_multiple_of(2) => return None,
            [.., last, 0] if self == Self::Utf16Le => last,
            [.., 0, last] if self == Self::Utf16Be => last,
            _ => return None,
        };
        matches!(last, b'\r' | b'\n').then_some(*last)
    }

    /// The text without its byte-order mark. UTF-16 becomes UTF-8, or `None` if it is not valid.
    pub(crate) fn decode(self, text: Vec<u8>) -> Option<Vec<u8>> {
        let mut text = match self {
            Self::Utf8 => text,
            Self::Utf16Le => String::from_utf16le(&text).ok()?.into_bytes(),
            Self::Utf16Be => String::from_utf16be(&text).ok()?.into_bytes(),
        };

        let mark = "\u{feff}".as_bytes();
        if text.starts_with(mark) {
            text.drain(..mark.len());
        }
        Some(text)
    }
}
