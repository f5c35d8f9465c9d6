//! State shared by all HTTP gateways of the cluster: bearer tokens, login links and logouts. Only
//! hashes of secrets are stored.

use std::collections::BTreeMap;

use quorate_protocol::ErrorCode;

use crate::auth::{Revocation, Revocations};
use crate::metadata::error::MetadataError;
use crate::partition::codec::{CodecError, Reader, Writer};

/// Maximum number each of bearer tokens, unused links and logins, and logouts of unexpired cookies
/// in a cluster.
pub(crate) const PER_KIND_MAX: usize = 1_000;
/// How many digits of its hash identify a token for administrators.
pub(crate) const ID_DIGITS: usize = 16;
const TEXT_BYTES_MAX: usize = 160;

/// A bearer token, or the token of a login link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayToken {
    /// The role and name of its holder, such as `client/billing`.
    pub principal: String,
    /// The administrator that created it.
    pub author: String,
    /// Whether it belongs to a login link.
    pub login: bool,
    /// When it was created, as Unix time in microseconds.
    pub created_us: u64,
    /// When it expires, as Unix time in microseconds; `None`: never.
    pub expires_us: Option<u64>,
}

impl GatewayToken {
    pub(crate) fn is_valid(&self, now_us: u64) -> bool {
        self.expires_us.is_none_or(|expires_us| now_us < expires_us)
    }

    /// Revoking its author also invalidates a link or a login, like a join token. A bearer token
    /// stays valid, like a certificate.
    fn ends_with(&self, revocation: &Revocation) -> bool {
        let is_holder = self.principal == revocation.principal && revocation.serial.is_empty();
        is_holder || (self.login && self.author == revocation.principal)
    }

    fn encode(&self, writer: &mut Writer) {
        writer.text(&self.principal);
        writer.text(&self.author);
        writer.u8(u8::from(self.login));
        writer.u64(self.created_us);
        writer.u64(self.expires_us.unwrap_or_default());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            principal: text(reader)?,
            author: text(reader)?,
            login: reader.flag()?,
            created_us: reader.u64()?,
            expires_us: Some(reader.u64()?).filter(|expires_us| *expires_us != 0),
        })
    }
}

fn text(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    Ok(reader
        .text("bytes of a field of a gateway token", TEXT_BYTES_MAX)?
        .to_owned())
}

/// A change of tokens or logouts. Times are Unix times in microseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GatewayCommand {
    Create {
        hash: String,
        token: GatewayToken,
    },
    /// Withdraws a token, or uses up a link. Of two commands for the same hash, the second fails.
    Remove {
        hash: String,
    },
    /// Refuses the cookie of a login until it expires.
    Logout {
        login: String,
        expires_us: u64,
        now_us: u64,
    },
}

const CREATE: u8 = 1;
const REMOVE: u8 = 2;
const LOGOUT: u8 = 3;

impl GatewayCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Create { hash, token } => {
                writer.u8(CREATE);
                writer.text(hash);
                token.encode(writer);
            }
            Self::Remove { hash } => {
                writer.u8(REMOVE);
                writer.text(hash);
            }
            Self::Logout {
                login,
                expires_us,
                now_us,
            } => {
                writer.u8(LOGOUT);
                writer.text(login);
                writer.u64(*expires_us);
                writer.u64(*now_us);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            CREATE => Self::Create {
                hash: text(reader)?,
                token: GatewayToken::decode(reader)?,
            },
            REMOVE => Self::Remove {
                hash: text(reader)?,
            },
            LOGOUT => Self::Logout {
                login: text(reader)?,
                expires_us: reader.u64()?,
                now_us: reader.u64()?,
            },
            _ => return Err(CodecError::Invalid("unknown change of a gateway token")),
        })
    }
}

/// The tokens and logouts of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GatewayTokens {
    /// Incremented on each change.
    pub(crate) version: u64,
    /// By the SHA-256 of the secret.
    pub(crate) tokens: BTreeMap<String, GatewayToken>,
    /// When the cookie of each ended login expires.
    pub(crate) logouts: BTreeMap<String, u64>,
}

impl GatewayTokens {
    pub(crate) fn apply(
        &mut self,
        command: GatewayCommand,
        revocations: &Revocations,
    ) -> Result<(), MetadataError> {
        match command {
            GatewayCommand::Create { hash, token } => self.create(hash, token, revocations)?,
            GatewayCommand::Remove { hash } => {
                self.tokens.remove(&hash).ok_or_else(no_such_token)?;
            }
            GatewayCommand::Logout {
                login,
                expires_us,
                now_us,
            } => {
                self.logouts.retain(|_, expires_us| *expires_us >= now_us);
                check_room(
                    self.logouts.len(),
                    "logouts: end this login with `quorate cert revoke`",
                )?;
                self.logouts.insert(login, expires_us);
            }
        }
        self.version += 1;
        Ok(())
    }

    fn create(
        &mut self,
        hash: String,
        mut token: GatewayToken,
        revocations: &Revocations,
    ) -> Result<(), MetadataError> {
        self.tokens
            .retain(|_, known| known.is_valid(token.created_us));
        if self.tokens.contains_key(&hash) {
            return Err(MetadataError::invalid(
                "this token exists already: create a new secret",
            ));
        }
        let alike = self
            .tokens
            .values()
            .filter(|known| known.login == token.login);
        let what = if token.login {
            "unused login links: withdraw some with `quorate gateway token --withdraw ID`"
        } else {
            "gateway tokens: withdraw some with `quorate gateway token --withdraw ID`"
        };
        check_room(alike.count(), what)?;
        let mut revoked = revocations.list.iter();
        if let Some(revoked) = revoked.find(|revocation| {
            revocation.principal == token.principal && revocation.serial.is_empty()
        }) {
            if revoked.banned {
                let detail = format!(
                    "{0} is banned: first run `quorate cert revoke {0} --undo`",
                    token.principal
                );
                return Err(MetadataError::invalid(detail));
            }
            // The order of the log shows that the token is newer, regardless of clock skew.
            token.created_us = token
                .created_us
                .max(revoked.issued_until_us.saturating_add(1));
        }
        self.tokens.insert(hash, token);
        Ok(())
    }

    /// The tokens without those that a revocation invalidates; `None` if it invalidates none.
    pub(crate) fn after(&self, revocation: &Revocation) -> Option<Self> {
        let mut left = self.clone();
        left.tokens.retain(|_, token| !token.ends_with(revocation));
        left.version += 1;
        (left.tokens.len() < self.tokens.len()).then_some(left)
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.version);
        writer.count(self.tokens.len());
        for (hash, token) in &self.tokens {
            writer.text(hash);
            token.encode(writer);
        }
        writer.count(self.logouts.len());
        for (login, expires_us) in &self.logouts {
            writer.text(login);
            writer.u64(*expires_us);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut all = Self {
            version: reader.u64()?,
            ..Self::default()
        };
        let twice = CodecError::Invalid("a gateway token or a logout appears twice");
        for _ in 0..reader.count("gateway tokens", 2 * PER_KIND_MAX)? {
            if all
                .tokens
                .insert(text(reader)?, GatewayToken::decode(reader)?)
                .is_some()
            {
                return Err(twice);
            }
        }
        for _ in 0..reader.count("logouts", PER_KIND_MAX)? {
            if all.logouts.insert(text(reader)?, reader.u64()?).is_some() {
                return Err(twice);
            }
        }
        Ok(all)
    }
}

fn check_room(count: usize, what: &str) -> Result<(), MetadataError> {
    if count < PER_KIND_MAX {
        return Ok(());
    }
    let detail = format!("a cluster stores at most {PER_KIND_MAX} {what}");
    Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail))
}

pub(crate) fn no_such_token() -> MetadataError {
    MetadataError::invalid(
        "there is no gateway token with this id: see `quorate gateway token --list`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(hash: impl ToString, login: bool, created_us: u64) -> GatewayCommand {
        let token = GatewayToken {
            principal: "client/web".to_owned(),
            author: "admin/alice".to_owned(),
            login,
            created_us,
            expires_us: Some(created_us + 100),
        };
        let hash = hash.to_string();
        GatewayCommand::Create { hash, token }
    }

    fn revocation(principal: &str, serial: &str, banned: bool) -> Revocation {
        Revocation {
            principal: principal.to_owned(),
            serial: serial.to_owned(),
            issued_until_us: 50,
            banned,
        }
    }

    fn refusal(all: &mut GatewayTokens, command: GatewayCommand) -> Option<ErrorCode> {
        let applied = all.apply(command, &Revocations::default());
        applied.err().map(|error| error.code)
    }

    #[test]
    fn token_is_created_once_and_removed_once() {
        let mut all = GatewayTokens::default();
        let remove = GatewayCommand::Remove { hash: "a".into() };
        for command in [create("a", true, 0), remove] {
            assert_eq!(refusal(&mut all, command.clone()), None);
            assert_eq!(
                refusal(&mut all, command),
                Some(ErrorCode::INVALID_ARGUMENT)
            );
        }
    }

    #[test]
    fn each_kind_is_limited_until_some_expire() {
        let logout = |number: usize, now_us| GatewayCommand::Logout {
            login: number.to_string(),
            expires_us: now_us + 100,
            now_us,
        };
        let each = |number, now_us| {
            let link = create(format!("link {number}"), true, now_us);
            [create(number, false, now_us), link, logout(number, now_us)]
        };
        let mut all = GatewayTokens::default();
        for command in (0..PER_KIND_MAX).flat_map(|number| each(number, 0)) {
            assert_eq!(refusal(&mut all, command), None);
        }
        let mut writer = Writer::default();
        all.encode(&mut writer);
        let decoded = GatewayTokens::decode(&mut Reader::new(&writer.into_bytes()));
        assert_eq!(decoded.as_ref(), Ok(&all));
        for (now_us, expected) in [(99, Some(ErrorCode::QUOTA_EXCEEDED)), (101, None)] {
            for command in each(PER_KIND_MAX, now_us) {
                assert_eq!(refusal(&mut all, command), expected);
            }
        }
    }

    #[test]
    fn revocation_ends_own_tokens_and_created_links() {
        let mut all = GatewayTokens::default();
        assert_eq!(refusal(&mut all, create("token", false, 0)), None);
        assert_eq!(refusal(&mut all, create("link", true, 0)), None);
        let left = |principal, serial| {
            let left = all.after(&revocation(principal, serial, false));
            left.map(|left| left.tokens.into_keys().collect::<Vec<_>>())
        };
        assert_eq!(left("client/web", ""), Some(vec![]));
        assert_eq!(left("client/web", "0b"), None);
        assert_eq!(left("admin/alice", "0b"), Some(vec!["token".to_owned()]));
    }

    #[test]
    fn token_after_a_revocation_is_newer_unless_banned() {
        let mut all = GatewayTokens::default();
        let revocations = |banned| Revocations {
            version: 1,
            list: vec![revocation("client/web", "", banned)],
        };
        assert!(
            all.apply(create("a", false, 10), &revocations(true))
                .is_err()
        );
        all.apply(create("a", false, 10), &revocations(false))
            .unwrap();
        assert_eq!(all.tokens["a"].created_us, 51);
    }
}
