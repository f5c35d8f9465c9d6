//! CRC32C, the checksum used on the wire and on disk.

use std::fmt;

/// CRC32C (Castagnoli) of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    cfg_select! {
        feature = "small-checksum" => { ::crc32c::crc32c(bytes) }
        _ => { crc_fast::crc32_iscsi(bytes) }
    }
}

/// A CRC32C computed piece by piece.
#[derive(Clone)]
pub struct Crc32c(
    #[cfg(feature = "small-checksum")] u32,
    #[cfg(not(feature = "small-checksum"))] crc_fast::Digest,
);

impl Crc32c {
    /// The checksum of no bytes.
    pub fn new() -> Self {
        cfg_select! {
            feature = "small-checksum" => { Self(0) }
            _ => { Self(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi)) }
        }
    }

    /// Adds the next piece.
    pub fn update(&mut self, bytes: &[u8]) {
        cfg_select! {
            feature = "small-checksum" => { self.0 = ::crc32c::crc32c_append(self.0, bytes); }
            _ => { self.0.update(bytes); }
        }
    }

    /// The checksum of all pieces so far.
    pub fn value(&self) -> u32 {
        cfg_select! {
            feature = "small-checksum" => { self.0 }
            _ => {
                let [a, b, c, d, ..] = self.0.finalize().to_le_bytes();
                u32::from_le_bytes([a, b, c, d])
            }
        }
    }
}

impl Default for Crc32c {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Crc32c {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Crc32c({:08x})", self.value())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_uses_the_castagnoli_polynomial() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(&[]), 0);
    }

    #[test]
    fn checksum_of_pieces_equals_that_of_the_whole() {
        let bytes: Vec<u8> = (0..=255).cycle().take(5000).collect();
        for cut in [0, 1, 63, 255, 4096, 5000] {
            let (head, tail) = bytes.split_at(cut);
            let mut digest = Crc32c::new();
            digest.update(head);
            digest.update(tail);
            assert_eq!(digest.value(), crc32c(&bytes));
        }
    }
}
