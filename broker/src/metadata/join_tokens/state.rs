//! Join tokens: their encoding, and the commands that create, use and withdraw them.

use quorate_protocol::ErrorCode;

use crate::auth::Revocation;
use crate::metadata::error::MetadataError;
use crate::partition::codec::{CodecError, Reader, Writer};

/// Maximum number of tokens that a cluster remembers.
pub(crate) const JOIN_TOKENS_MAX: usize = 1_000;
/// Maximum number of programs that may use one token.
pub(crate) const USES_MAX: u16 = 100;
/// How long a token is still listed after it expires, in microseconds.
const LISTED_US: u64 = 24 * 3_600 * 1_000_000;
const PRINCIPAL_BYTES_MAX: usize = 160;

/// A token with which programs join the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinToken {
    pub(crate) id: u64,
    /// The role and name that the holder gets, such as `client/billing`.
    pub(crate) principal: String,
    /// Until when it is valid, in microseconds since the Unix epoch.
    pub(crate) expires_us: u64,
    /// The lifetime of the certificates, in seconds; 0 = the default of the role.
    pub(crate) lifetime_s: u32,
    pub(crate) uses: u16,
    /// The keys that were certified. The same key may ask again, because an answer can be lost.
    pub(crate) keys: Vec<u128>,
    /// The administrator that made it, such as `admin/alice`; empty if it was stored below feature
    /// level 3.
    pub(crate) author: String,
}

/// A change of the join tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JoinTokenCommand {
    Create {
        token: JoinToken,
        /// The time of the command, in microseconds since the Unix epoch.
        now_us: u64,
    },
    /// A program uses a token for this key.
    Use {
        id: u64,
        key: u128,
        now_us: u64,
    },
    Withdraw {
        id: u64,
    },
}

const CREATE: u8 = 1;
const USE: u8 = 2;
const WITHDRAW: u8 = 3;

impl JoinTokenCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Create { token, now_us } => {
                writer.u8(CREATE);
                token.encode(writer);
                writer.u64(*now_us);
            }
            Self::Use { id, key, now_us } => {
                writer.u8(USE);
                writer.u64(*id);
                writer.u128(*key);
                writer.u64(*now_us);
            }
            Self::Withdraw { id } => {
                writer.u8(WITHDRAW);
                writer.u64(*id);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            CREATE => Self::Create {
                token: JoinToken::decode(reader)?,
                now_us: reader.u64()?,
            },
            USE => Self::Use {
                id: reader.u64()?,
                key: reader.u128()?,
                now_us: reader.u64()?,
            },
            WITHDRAW => Self::Withdraw { id: reader.u64()? },
            _ => return Err(CodecError::Invalid("unknown change of a join token")),
        })
    }
}

impl JoinToken {
    /// Whether another program can still join with it.
    pub(crate) fn is_open(&self, now_us: u64) -> bool {
        self.expires_us > now_us && self.keys.len() < usize::from(self.uses)
    }

    const fn is_kept(&self, now_us: u64) -> bool {
        self.expires_us.saturating_add(LISTED_US) > now_us
    }

    /// Whether a revocation withdraws the token. A used one counts too, because its key may ask
    /// again. The revocation of one certificate leaves the tokens for its principal, but that
    /// certificate may have created tokens.
    pub(crate) fn ends_with(&self, revocation: &Revocation) -> bool {
        let is_holder = self.principal == revocation.principal && revocation.serial.is_empty();
        is_holder || self.author == revocation.principal
    }

    pub(crate) fn encode_author(&self, writer: &mut Writer) {
        writer.text(&self.author);
    }

    pub(crate) fn decode_author(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        let author = reader.text("bytes of a join token's author", PRINCIPAL_BYTES_MAX)?;
        author.clone_into(&mut self.author);
        Ok(())
    }

    /// Writes the fields of feature level 2.
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.id);
        writer.text(&self.principal);
        writer.u64(self.expires_us);
        writer.u32(self.lifetime_s);
        writer.u16(self.uses);
        writer.count(self.keys.len());
        for key in &self.keys {
            writer.u128(*key);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let id = reader.u64()?;
        let principal = reader
            .text("bytes of a join token's principal", PRINCIPAL_BYTES_MAX)?
            .to_owned();
        let expires_us = reader.u64()?;
        let lifetime_s = reader.u32()?;
        let uses = reader.u16()?;
        let used = reader.count("uses of a join token", usize::from(USES_MAX))?;
        let keys = (0..used).map(|_| reader.u128());
        Ok(Self {
            id,
            principal,
            expires_us,
            lifetime_s,
            uses,
            keys: keys.collect::<Result<_, _>>()?,
            author: String::new(),
        })
    }
}

/// The join tokens of the last day.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct JoinTokens(Vec<JoinToken>);

impl JoinTokens {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.0.len());
        for token in &self.0 {
            token.encode(writer);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let count = reader.count("join tokens", JOIN_TOKENS_MAX)?;
        let tokens = (0..count).map(|_| JoinToken::decode(reader));
        Ok(Self(tokens.collect::<Result<_, _>>()?))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ids, in the order in which the tokens were created.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|token| token.id)
    }

    /// The number of tokens that count against the limit at this time.
    pub(crate) fn kept(&self, now_us: u64) -> usize {
        self.0.iter().filter(|token| token.is_kept(now_us)).count()
    }

    pub(crate) fn has_authors(&self) -> bool {
        self.0.iter().any(|token| !token.author.is_empty())
    }

    /// Writes the author of each token, in the order of [`encode`](Self::encode).
    pub(crate) fn encode_authors(&self, writer: &mut Writer) {
        for token in &self.0 {
            token.encode_author(writer);
        }
    }

    pub(crate) fn decode_authors(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        let mut tokens = self.0.iter_mut();
        tokens.try_for_each(|token| token.decode_author(reader))
    }

    /// Removes the tokens that a revocation withdraws.
    pub(crate) fn withdraw_for(&mut self, revocation: &Revocation) {
        self.0.retain(|token| !token.ends_with(revocation));
    }

    /// The tokens, ordered by expiry.
    pub(crate) fn sorted(&self) -> Vec<JoinToken> {
        let mut tokens = self.0.clone();
        tokens.sort_by_key(|token| (token.expires_us, token.id));
        tokens
    }

    pub(crate) fn apply(&mut self, command: JoinTokenCommand) -> Result<(), MetadataError> {
        match command {
            JoinTokenCommand::Create { token, now_us } => {
                self.0.retain(|known| known.is_kept(now_us));
                if self.0.len() >= JOIN_TOKENS_MAX {
                    let detail = format!(
                        "the cluster remembers {JOIN_TOKENS_MAX} join tokens of the last day: withdraw some"
                    );
                    return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
                }
                self.0.push(token);
            }
            JoinTokenCommand::Use { id, key, now_us } => return self.use_token(id, key, now_us),
            JoinTokenCommand::Withdraw { id } => {
                let before = self.0.len();
                self.0.retain(|token| token.id != id);
                if self.0.len() == before {
                    return Err(MetadataError::invalid(format!(
                        "there is no join token {id:016x}"
                    )));
                }
            }
        }
        Ok(())
    }

    fn use_token(&mut self, id: u64, key: u128, now_us: u64) -> Result<(), MetadataError> {
        let known = self.0.iter_mut().find(|token| token.id == id);
        let token = known.ok_or_else(|| refused("was withdrawn"))?;
        if token.expires_us <= now_us {
            return Err(refused("has expired"));
        }
        if !token.keys.contains(&key) {
            if token.keys.len() >= usize::from(token.uses) {
                return Err(refused("was used"));
            }
            token.keys.push(key);
        }
        Ok(())
    }
}

/// The error for the holder of a token that cannot be used.
pub(crate) fn refused(reason: &str) -> MetadataError {
    let detail = format!("the join token {reason}: ask an administrator for a new one");
    MetadataError::new(ErrorCode::REVOKED, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(id: u64, uses: u16) -> JoinToken {
        JoinToken {
            id,
            principal: "client/billing".to_owned(),
            expires_us: 1_000,
            lifetime_s: 0,
            uses,
            keys: Vec::new(),
            author: String::new(),
        }
    }

    fn tokens() -> JoinTokens {
        let mut tokens = JoinTokens::default();
        let create = |token| JoinTokenCommand::Create { token, now_us: 0 };
        tokens.apply(create(token(7, 2))).unwrap();
        tokens
    }

    fn refusal(tokens: &mut JoinTokens, id: u64, key: u128, now_us: u64) -> String {
        let used = tokens.apply(JoinTokenCommand::Use { id, key, now_us });
        used.map_or_else(|error| error.detail, |_| String::new())
    }

    #[test]
    fn token_is_used_once_by_each_key() {
        let mut tokens = tokens();
        assert_eq!(refusal(&mut tokens, 7, 1, 10), "");
        assert_eq!(refusal(&mut tokens, 7, 1, 20), "", "the answer was lost");
        assert_eq!(refusal(&mut tokens, 7, 2, 30), "");
        assert!(refusal(&mut tokens, 7, 3, 40).contains("was used"));
        assert!(refusal(&mut tokens, 7, 1, 1_000).contains("has expired"));
        assert!(refusal(&mut tokens, 8, 1, 10).contains("was withdrawn"));
        let withdraw = || JoinTokenCommand::Withdraw { id: 7 };
        tokens.apply(withdraw()).unwrap();
        assert!(refusal(&mut tokens, 7, 1, 10).contains("was withdrawn"));
        assert!(tokens.apply(withdraw()).is_err());
    }

    #[test]
    fn tokens_are_forgotten_a_day_after_their_end() {
        let mut tokens = tokens();
        let create = |id, now_us| JoinTokenCommand::Create {
            token: token(id, 1),
            now_us,
        };
        tokens.apply(create(8, LISTED_US)).unwrap();
        assert_eq!(tokens.0.len(), 2);
        let later = LISTED_US + 1_000;
        tokens.apply(create(9, later)).unwrap();
        assert_eq!(tokens.0.len(), 1);
    }
}
