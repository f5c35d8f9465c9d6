//! The commands of feature level 3 that keep certificates and join tokens from escaping a
//! revocation, and those of level 5 that let revocations expire.

use crate::auth::Revocation;
use crate::metadata::join_tokens::state::JoinToken;
use crate::metadata::revocations::issuers::IssuerValidity;
use crate::metadata::revocations::state::{decode_revocation, encode_revocation};
use crate::partition::codec::{CodecError, Reader, Writer};

/// An issue time that is further ahead came from a wrong clock. It must not keep a principal from
/// joining again.
const AHEAD_US_MAX: u64 = 60 * 1_000_000;

const ISSUE: u8 = 1;
const CREATE_TOKEN: u8 = 2;
const REVOKE: u8 = 3;
const TRUST: u8 = 4;
const EXPIRE: u8 = 5;

/// A change that concerns the credentials of clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CredentialCommand {
    /// A broker is about to issue a certificate with this time, as Unix time in microseconds.
    Issue { issued_us: u64 },
    /// Creates a join token, and keeps its author.
    CreateToken { token: JoinToken, now_us: u64 },
    /// Adds a revocation that covers every earlier `Issue`, keeps a ban, and withdraws the
    /// principal's join tokens.
    Revoke(Revocation),
    /// A broker accepts the credentials of this issuer. Needs feature level 5.
    Trust(IssuerValidity),
    /// Removes the revocations that cover no credential which can be valid. Needs feature level 5.
    Expire { now_us: u64 },
}

impl CredentialCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Issue { issued_us } => {
                writer.u8(ISSUE);
                writer.u64(*issued_us);
            }
            Self::CreateToken { token, now_us } => {
                writer.u8(CREATE_TOKEN);
                token.encode(writer);
                token.encode_author(writer);
                writer.u64(*now_us);
            }
            Self::Revoke(revocation) => {
                writer.u8(REVOKE);
                encode_revocation(writer, revocation);
            }
            Self::Trust(issuer) => {
                writer.u8(TRUST);
                issuer.encode(writer);
            }
            Self::Expire { now_us } => {
                writer.u8(EXPIRE);
                writer.u64(*now_us);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            ISSUE => Self::Issue {
                issued_us: reader.u64()?,
            },
            CREATE_TOKEN => {
                let mut token = JoinToken::decode(reader)?;
                token.decode_author(reader)?;
                let now_us = reader.u64()?;
                Self::CreateToken { token, now_us }
            }
            REVOKE => Self::Revoke(decode_revocation(reader)?),
            TRUST => Self::Trust(IssuerValidity::decode(reader)?),
            EXPIRE => Self::Expire {
                now_us: reader.u64()?,
            },
            _ => return Err(CodecError::Invalid("unknown change of credentials")),
        })
    }
}

/// The later of a command's time and the newest issue time before that command.
pub(crate) fn covering(time_us: u64, last_issued_us: u64) -> u64 {
    if last_issued_us.saturating_sub(time_us) > AHEAD_US_MAX {
        time_us
    } else {
        time_us.max(last_issued_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_issue_counts_unless_it_is_far_ahead() {
        assert_eq!(covering(10, 5), 10);
        assert_eq!(covering(10, 10 + AHEAD_US_MAX), 10 + AHEAD_US_MAX);
        assert_eq!(covering(10, 11 + AHEAD_US_MAX), 10);
    }
}
