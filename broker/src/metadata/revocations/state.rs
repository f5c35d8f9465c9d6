//! The command that changes revocations, and their encoding.

use crate::auth::{Revocation, Revocations};
use crate::partition::codec::{CodecError, Reader, Writer};

/// Maximum number of revocations of a cluster.
pub(crate) const REVOCATIONS_MAX: usize = 4_000;
const TEXT_BYTES_MAX: usize = 256;

/// Adds or replaces a revocation, or removes the one with the same principal and serial number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RevocationCommand {
    pub(crate) revocation: Revocation,
    pub(crate) undo: bool,
}

impl RevocationCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        encode_revocation(writer, &self.revocation);
        writer.u8(u8::from(self.undo));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            revocation: decode_revocation(reader)?,
            undo: reader.flag()?,
        })
    }
}

pub(crate) fn encode_revocations(writer: &mut Writer, revocations: &Revocations) {
    writer.u64(revocations.version);
    writer.count(revocations.list.len());
    for revocation in &revocations.list {
        encode_revocation(writer, revocation);
    }
}

pub(crate) fn decode_revocations(reader: &mut Reader<'_>) -> Result<Revocations, CodecError> {
    let version = reader.u64()?;
    let count = reader.count("revocations", REVOCATIONS_MAX)?;
    let list = (0..count).map(|_| decode_revocation(reader));
    let list: Vec<_> = list.collect::<Result<_, _>>()?;
    if version == 0 || !list.is_sorted_by(|revocation, next| key(revocation) < key(next)) {
        return Err(CodecError::Invalid("the revocations are not in order"));
    }
    Ok(Revocations { version, list })
}

pub(crate) fn encode_revocation(writer: &mut Writer, revocation: &Revocation) {
    writer.text(&revocation.principal);
    writer.text(&revocation.serial);
    writer.u64(revocation.issued_until_us);
    writer.u8(u8::from(revocation.banned));
}

pub(crate) fn decode_revocation(reader: &mut Reader<'_>) -> Result<Revocation, CodecError> {
    let mut text = || {
        reader
            .text("bytes of a revocation", TEXT_BYTES_MAX)
            .map(str::to_owned)
    };
    Ok(Revocation {
        principal: text()?,
        serial: text()?,
        issued_until_us: reader.u64()?,
        banned: reader.flag()?,
    })
}

/// Identifies a revocation.
pub(crate) fn key(revocation: &Revocation) -> (&str, &str) {
    (&revocation.principal, &revocation.serial)
}
