//! Text as Windows programs write it: with a byte-order mark, or in UTF-16.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};

/// The encoding of a text. Without a mark of UTF-16 its bytes stay as they are, valid or not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding(&'static encoding_rs::Encoding);

impl Encoding {
    /// The encoding that the byte-order mark names.
    pub(crate) fn of(text: &[u8]) -> Self {
        Self(encoding_rs::Encoding::for_bom(text).map_or(UTF_8, |(encoding, _)| encoding))
    }

    /// Whether the next byte decides if the last one of `line` has ended it.
    pub(crate) fn needs_one_byte(self, line: &[u8]) -> bool {
        self.0 == UTF_16LE && !line.len().is_multiple_of(2)
    }

    /// The carriage return or newline with which a line ends.
    pub(crate) fn line_end(self, line: &[u8]) -> Option<u8> {
        let last = match line {
            [.., last] if self.0 == UTF_8 => last,
            _ if !line.len().is_multiple_of(2) => return None,
            [.., last, 0] if self.0 == UTF_16LE => last,
            [.., 0, last] if self.0 == UTF_16BE => last,
            _ => return None,
        };
        matches!(last, b'\r' | b'\n').then_some(*last)
    }

    /// The text without its byte-order mark. UTF-16 becomes UTF-8, or `None` if it is not valid.
    pub(crate) fn decode(self, mut text: Vec<u8>) -> Option<Vec<u8>> {
        if self.0 != UTF_8 {
            let decoded = self
                .0
                .decode_without_bom_handling_and_without_replacement(&text)?;
            text = decoded.into_owned().into_bytes();
        }

        let mark = "\u{feff}".as_bytes();
        if text.starts_with(mark) {
            text.drain(..mark.len());
        }
        Some(text)
    }
}
