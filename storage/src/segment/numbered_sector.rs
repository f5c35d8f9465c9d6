//! A sector of page 0 that holds one number. The successor mark and the reuse mark are stored like
//! this.
//!
//! ```text
//! at  field
//!  0  u32 magic
//!  4  u32 fingerprint: CRC32C of the whole static sector
//!  8  u64 number
//! 16  crc; zeros up to 512
//! ```

use super::SECTOR;
use crate::layout::{FieldReader, FieldWriter, checked};

/// The magic, the fingerprint, the number and the checksum.
const LEN: usize = 20;

/// Encodes the sector. `fingerprint` is that of the segment header, so the sector is valid only in
/// its own file.
pub(super) fn encode(magic: u32, number: u64, fingerprint: u32) -> Vec<u8> {
    FieldWriter::new(SECTOR)
        .u32(magic)
        .u32(fingerprint)
        .u64(number)
        .crc()
        .padded(SECTOR)
}

/// The number, if page 0 has a valid sector of this kind at `at`.
pub(super) fn decode(page: &[u8], at: u64, magic: u32, fingerprint: u32) -> Option<u64> {
    let at = usize::try_from(at).ok()?;
    let mut fields = FieldReader::new(checked(page.get(at..)?.get(..LEN)?)?);
    let ours = fields.u32()? == magic && fields.u32()? == fingerprint;
    if !ours {
        return None;
    }
    fields.u64()
}
