//! Reads and writes the fields of binary formats: little-endian numbers, varints and bytes.
//!
//! The methods are `#[inline]` because the log calls them for each entry, from another crate.

use crate::varint::{put_varint, take_varint};

/// Appends fields to a buffer.
#[derive(Debug, Default)]
pub struct FieldWriter(Vec<u8>);

/// Appends to bytes that were written before.
impl From<Vec<u8>> for FieldWriter {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl FieldWriter {
    /// A writer with space for this many bytes.
    #[inline]
    pub fn with_capacity(capacity: usize) -> Self {
        Self(Vec::with_capacity(capacity))
    }

    /// Bytes without their length.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// One byte.
    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    /// Two bytes.
    #[inline]
    pub fn u16(&mut self, value: u16) {
        self.raw(&value.to_le_bytes());
    }

    /// Four bytes.
    #[inline]
    pub fn u32(&mut self, value: u32) {
        self.raw(&value.to_le_bytes());
    }

    /// Eight bytes.
    #[inline]
    pub fn u64(&mut self, value: u64) {
        self.raw(&value.to_le_bytes());
    }

    /// Sixteen bytes.
    #[inline]
    pub fn u128(&mut self, value: u128) {
        self.raw(&value.to_le_bytes());
    }

    /// One to ten bytes.
    #[inline]
    pub fn varint(&mut self, value: u64) {
        put_varint(&mut self.0, value);
    }

    /// Several varints, without their number.
    pub fn varints(&mut self, values: impl IntoIterator<Item = u64>) {
        values.into_iter().for_each(|value| self.varint(value));
    }

    /// A length or a number of items, as a varint.
    #[inline]
    pub fn count(&mut self, count: usize) {
        self.varint(count as u64);
    }

    /// Bytes after their length.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.raw(bytes);
    }

    /// UTF-8 after its length.
    #[inline]
    pub fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// The fields so far.
    #[inline]
    pub fn written(&self) -> &[u8] {
        &self.0
    }

    /// All fields.
    #[inline]
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Reads fields from the front of a slice. A method returns `None`, and reads nothing, if the
/// slice ends inside the field.
#[derive(Debug, Clone, Copy)]
pub struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    /// A reader at the first of these bytes.
    #[inline]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The next `count` bytes.
    #[inline]
    pub fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*taken)
    }

    /// One byte.
    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Two bytes.
    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// Four bytes.
    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes.
    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Sixteen bytes.
    #[inline]
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// A varint. Also `None` if it does not fit into `N`.
    #[inline]
    pub fn varint<N: TryFrom<u64>>(&mut self) -> Option<N> {
        let mut rest = self.0;
        let value = N::try_from(take_varint(&mut rest)?).ok()?;
        self.0 = rest;
        Some(value)
    }

    /// How many bytes are left.
    #[inline]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// The bytes that are left.
    #[inline]
    pub const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Whether all bytes are read.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_slice_gives_no_field() {
        let mut fields = FieldReader::new(&[1, 0, 0, 0, 9]);
        assert_eq!(fields.u32(), Some(1));
        assert_eq!(fields.u16(), None);
        assert_eq!(fields.u8(), Some(9));
        assert!(fields.is_empty());
    }

    #[test]
    fn fields_have_their_low_bits_first() {
        let mut writer = FieldWriter::default();
        writer.u16(0x0102);
        writer.varint(300);
        writer.text("a");
        assert_eq!(writer.written(), [2, 1, 0xac, 2, 1, b'a']);
        let mut fields = FieldReader::new(writer.written());
        assert_eq!(fields.u16(), Some(0x0102));
        assert_eq!(fields.varint::<u8>(), None);
        assert_eq!(fields.varint::<u16>(), Some(300));
    }
}
