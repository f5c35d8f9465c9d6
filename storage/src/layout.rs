//! The fields of the log's files, and the CRC32C that protects them.
//!
//! All integers are little-endian. The header of each codec has a table of its layout, with
//! positions in bytes. A `crc` there is a u32 with the CRC32C of all earlier bytes of the
//! structure.

use crc_fast::{CrcAlgorithm, Digest};
use quorate_protocol::internal;
pub(crate) use quorate_protocol::internal::FieldReader;

/// CRC32C of one slice.
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    narrow(crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes))
}

/// CRC32C of two adjacent pieces, from the checksums of each and the length of the second.
pub(crate) fn crc32c_joined(front: u32, back: u32, back_len: u64) -> u32 {
    let front = u64::from(front);
    let back = u64::from(back);
    narrow(crc_fast::checksum_combine(
        CrcAlgorithm::Crc32Iscsi,
        front,
        back,
        back_len,
    ))
}

/// CRC32C of bytes that arrive in parts.
#[derive(Debug, Clone)]
pub(crate) struct Crc(Digest);

impl Crc {
    pub(crate) fn new() -> Self {
        Self(Digest::new(CrcAlgorithm::Crc32Iscsi))
    }

    /// Continues after bytes whose checksum is `value`.
    pub(crate) fn resume(value: u32) -> Self {
        // The checksum is the complement of the state.
        Self(Digest::new_with_init_state(
            CrcAlgorithm::Crc32Iscsi,
            u64::from(!value),
        ))
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(crate) fn value(&self) -> u32 {
        narrow(self.0.finalize())
    }
}

fn narrow(crc: u64) -> u32 {
    u32::try_from(crc & u64::from(u32::MAX)).unwrap_or_default()
}

/// One page of zeros.
pub(crate) static ZEROS: [u8; 4096] = [0; 4096];

/// Converts a length or position to `usize`. One that does not fit becomes the maximum, which is
/// larger than any buffer.
#[inline]
pub(crate) fn in_memory(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// A length, count or position for a field of 32 bits. The limits of each format keep these far
/// smaller.
#[inline]
#[track_caller]
pub(crate) fn field_u32(value: impl TryInto<u32>) -> u32 {
    value
        .try_into()
        .ok()
        .expect("a stored number fits its field")
}

/// Builds a structure of fixed-width fields in one expression, with its checksum and padding.
#[derive(Debug, Default)]
pub(crate) struct FieldWriter(internal::FieldWriter);

impl FieldWriter {
    pub(crate) fn new(capacity: usize) -> Self {
        Self(internal::FieldWriter::with_capacity(capacity))
    }

    /// Appends bytes without their length.
    pub(crate) fn bytes(mut self, value: &[u8]) -> Self {
        self.0.raw(value);
        self
    }

    pub(crate) fn u16(mut self, value: u16) -> Self {
        self.0.u16(value);
        self
    }

    pub(crate) fn u32(mut self, value: u32) -> Self {
        self.0.u32(value);
        self
    }

    pub(crate) fn u64(mut self, value: u64) -> Self {
        self.0.u64(value);
        self
    }

    /// Appends the CRC32C of everything before it.
    pub(crate) fn crc(self) -> Self {
        let crc = crc32c(self.0.written());
        self.u32(crc)
    }

    /// Zeros up to `len`.
    pub(crate) fn padded(self, len: usize) -> Vec<u8> {
        let mut bytes = self.done();
        assert!(bytes.len() <= len, "the fields fit their space");
        bytes.resize(len, 0);
        bytes
    }

    pub(crate) fn done(self) -> Vec<u8> {
        self.0.into_bytes()
    }
}

/// The bytes without their last four, if those are the CRC32C of the rest.
pub(crate) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    (crc32c(body) == u32::from_le_bytes(*crc)).then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_of_pieces_equals_crc32c_of_the_whole() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let mut parts = Crc::new();
        parts.update(b"1234");
        parts.update(b"56789");
        assert_eq!(parts.value(), 0xe306_9283);
        let joined = crc32c_joined(crc32c(b"1234"), crc32c(b"56789"), 5);
        assert_eq!(joined, 0xe306_9283);
        assert_eq!(crc32c_joined(crc32c(b"1"), crc32c(b""), 0), crc32c(b"1"));
    }

    #[test]
    #[should_panic(expected = "a stored number fits its field")]
    fn number_beyond_its_field_panics() {
        assert_eq!(field_u32(u64::from(u32::MAX)), u32::MAX);
        field_u32(u64::from(u32::MAX) + 1);
    }

    #[test]
    #[should_panic(expected = "the fields fit their space")]
    fn fields_beyond_their_padded_length_panic() {
        FieldWriter::new(8).u64(1).padded(7);
    }
}
