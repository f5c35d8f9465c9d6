//! The parts of a message that come from the input of `pub`.

use quorate::MessageId;

/// The most bytes of the lengths of a header. Without them, many empty headers would not count.
pub(super) const HEADER_FRAMING_BYTES: usize = 20;

/// A message before the options of the command are applied to it.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// `None` for a tombstone.
    pub(super) value: Option<Vec<u8>>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(super) id: Option<MessageId>,
    /// With `--records`, the line in which the record begins, counted from 1.
    pub(super) line: Option<u64>,
}

impl Draft {
    pub(super) fn of_value(value: Vec<u8>) -> Self {
        Self {
            value: Some(value),
            ..Self::default()
        }
    }

    /// The bytes of the value, the key and the headers.
    pub(super) fn bytes(&self) -> usize {
        let length = |field: &Option<Vec<u8>>| field.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter();
        let headers =
            headers.map(|(name, value)| name.len() + length(value) + HEADER_FRAMING_BYTES);
        length(&self.value) + length(&self.key) + headers.sum::<usize>()
    }
}
