//! The commands of feature level 5 about the names of producers.

use quorate_protocol::{ProducerId, matches_pattern};

use crate::auth::PrincipalKey;
use crate::partition::codec::{CodecError, Reader, Writer};

/// The longest name of a producer.
pub(crate) const NAME_BYTES_MAX: usize = 128;
/// The longest principal, such as `client/billing`.
const PRINCIPAL_BYTES_MAX: usize = 160;

const OPEN: u8 = 1;
const DELETE: u8 = 2;

/// The names that match a pattern, of one principal or of all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NameSelection {
    pub(crate) owner: Option<PrincipalKey>,
    pub(crate) pattern: String,
}

impl NameSelection {
    pub(crate) fn has(&self, owner: PrincipalKey, name: &str) -> bool {
        self.owner.is_none_or(|wanted| wanted == owner) && matches_pattern(&self.pattern, name)
    }
}

/// A change of the names of producers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NameCommand {
    /// Gives a named producer its next epoch. A new name gets the candidate as its id.
    Open {
        owner: PrincipalKey,
        /// The owner as text; empty if it is not known.
        principal: String,
        name: String,
        candidate: ProducerId,
        now_us: u64,
    },
    Delete(NameSelection),
}

impl NameCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Open {
                owner,
                principal,
                name,
                candidate,
                now_us,
            } => {
                writer.u8(OPEN);
                writer.u64(owner.get());
                writer.text(principal);
                writer.text(name);
                writer.u64(candidate.get());
                writer.u64(*now_us);
            }
            Self::Delete(NameSelection { owner, pattern }) => {
                writer.u8(DELETE);
                writer.u8(u8::from(owner.is_some()));
                if let Some(owner) = owner {
                    writer.u64(owner.get());
                }
                writer.text(pattern);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            OPEN => Self::Open {
                owner: PrincipalKey::new(reader.u64()?),
                principal: decode_principal(reader)?,
                name: decode_producer_name(reader)?,
                candidate: ProducerId::new(reader.u64()?),
                now_us: reader.u64()?,
            },
            DELETE => {
                let owner = reader.flag()?.then(|| reader.u64()).transpose()?;
                Self::Delete(NameSelection {
                    owner: owner.map(PrincipalKey::new),
                    pattern: decode_producer_name(reader)?,
                })
            }
            _ => return Err(CodecError::Invalid("unknown change of a producer's name")),
        })
    }
}

pub(crate) fn decode_producer_name(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let name = reader.text("bytes of a producer's name", NAME_BYTES_MAX)?;
    Ok(name.to_owned())
}

pub(super) fn decode_principal(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let principal = reader.text("bytes of a producer's principal", PRINCIPAL_BYTES_MAX)?;
    Ok(principal.to_owned())
}
