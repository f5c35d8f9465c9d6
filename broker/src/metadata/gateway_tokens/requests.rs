//! Creates, finds and withdraws the tokens and login links of HTTP gateways, and stores logins
//! and logouts.
//!
//! A login is stored as a link under a key that is no hash, so no secret redeems it. Every version
//! therefore removes it when its holder or its author is revoked.

use std::time::Duration;

use quorate_protocol::internal::{LOGIN_ID_PREFIX, LOGIN_LIFETIME, micros};
use quorate_protocol::{
    Bounded, CreateGatewayToken, ErrorCode, GatewayTokenCreated, GatewayTokenInfo,
    GatewayTokenList, Text,
};

use crate::auth::{Credential, Principal, Role, TrustDomain};
use crate::metadata::error::MetadataError;
use crate::metadata::gateway_tokens::state::{
    GatewayCommand, GatewayToken, ID_DIGITS, no_such_token,
};
use crate::metadata::handle::Metadata;
use crate::metadata::state::command::Command;

const HASH_DIGITS: usize = 64;
/// The longest lifetime of a token that expires: 100 years.
const VALID_MS_MAX: u64 = 36_500 * 24 * 3_600_000;

impl Metadata {
    /// The bearer token with this SHA-256, as far as this broker has applied the metadata. It may
    /// have expired.
    #[must_use]
    pub fn bearer_token(&self, hash: &str) -> Option<GatewayToken> {
        self.gateway_token(hash).filter(|token| !token.login)
    }

    fn gateway_token(&self, hash: &str) -> Option<GatewayToken> {
        self.topology().gateway_tokens.tokens.get(hash).cloned()
    }

    /// Uses up the login link with this SHA-256, for the whole cluster, and stores its login.
    /// `None`: it is unknown, used or expired.
    ///
    /// # Errors
    /// The use was not committed. The link may be used up nevertheless.
    pub async fn use_login_link(&self, hash: &str) -> Result<Option<GatewayToken>, MetadataError> {
        let now_us = self.shared.clock.now_micros();
        // An unauthenticated request must not cause a write to the metadata log.
        let link = self.gateway_token(hash);
        let Some(link) = link.filter(|link| link.login && link.is_valid(now_us)) else {
            return Ok(None);
        };
        // The login is stored first, so that a revocation finds either it or the link.
        let login = GatewayCommand::Create {
            hash: login_key(hash),
            token: GatewayToken {
                created_us: now_us,
                expires_us: Some(now_us + micros(LOGIN_LIFETIME)),
                ..link.clone()
            },
        };
        if !self.try_gateway_change(login).await? {
            return Ok(None);
        }
        let used = GatewayCommand::Remove {
            hash: hash.to_owned(),
        };
        if self.try_gateway_change(used).await? {
            return Ok(Some(link));
        }
        self.remove_login(hash).await?;
        Ok(None)
    }

    /// Whether the login that was made with the link of this SHA-256 lasts.
    #[must_use]
    pub fn has_login(&self, link: &str) -> bool {
        // A revocation that was restored or mirrored has removed no login.
        let revocations = self.revocations();
        self.gateway_token(&login_key(link)).is_some_and(|login| {
            !revocations.list.iter().any(|revocation| {
                revocation.principal == login.author
                    && login.author != login.principal
                    && (revocation.banned || login.created_us <= revocation.issued_until_us)
                    && revocation.serial.is_empty()
            })
        })
    }

    /// Ends the login that was made with the link of this SHA-256, if there is one.
    ///
    /// # Errors
    /// The change was not committed.
    pub async fn remove_login(&self, link: &str) -> Result<(), MetadataError> {
        let hash = login_key(link);
        let removed = self.try_gateway_change(GatewayCommand::Remove { hash });
        removed.await.map(drop)
    }

    /// Invalidates a login at all gateways. `expires` is the Unix time at which its cookie expires.
    ///
    /// # Errors
    /// The feature level is below 3, there are too many logouts, or the change was not committed.
    pub async fn end_login(&self, login: &str, expires: Duration) -> Result<(), MetadataError> {
        self.change_gateway(GatewayCommand::Logout {
            login: Text::<160>::clipped(login).into_string(),
            expires_us: micros(expires),
            now_us: self.shared.clock.now_micros(),
        })
        .await
    }

    /// Whether [`end_login`](Self::end_login) has ended this login.
    #[must_use]
    pub fn login_has_ended(&self, login: &str) -> bool {
        self.topology().gateway_tokens.logouts.contains_key(login)
    }

    /// Stores a token, unless the credential of its author was revoked.
    pub(crate) async fn create_gateway_token(
        &self,
        wanted: &CreateGatewayToken,
        author: Credential<'_>,
    ) -> Result<GatewayTokenCreated, MetadataError> {
        check(wanted, &self.shared.config.cluster)?;
        self.shared.proposer.catch_up().await?;
        self.check_not_revoked(author)?;
        let hash = wanted.hash.to_string();
        let created_us = self.shared.clock.now_micros();
        let token = GatewayToken {
            principal: wanted.principal.to_string(),
            author: author.principal.short_name(),
            login: wanted.login,
            created_us,
            expires_us: wanted
                .valid_ms
                .map(|valid_ms| created_us.saturating_add(valid_ms * 1_000)),
        };
        let created = info((&hash, &token));
        let command = GatewayCommand::Create {
            hash: hash.clone(),
            token,
        };
        self.change_gateway(command).await?;
        // The author has the secret already, so a revocation between the check and the creation
        // must remove the token.
        self.shared.proposer.catch_up().await?;
        if let Err(revoked) = self.check_not_revoked(author) {
            let remove = Command::Gateway(GatewayCommand::Remove { hash });
            return match self.shared.proposer.propose(&remove).await {
                Err(error) if error.code != ErrorCode::INVALID_ARGUMENT => Err(error),
                _ => Err(revoked),
            };
        }
        Ok(GatewayTokenCreated {
            token: created,
            epoch: self.topology().epoch(),
        })
    }

    /// The valid tokens, links and logins of a principal; all for an empty text.
    pub(crate) fn list_gateway_tokens(&self, principal: &str) -> GatewayTokenList {
        let topology = self.topology();
        let now_us = self.shared.clock.now_micros();
        let is_wanted = |token: &GatewayToken| {
            token.is_valid(now_us) && (principal.is_empty() || token.principal == principal)
        };
        let tokens = topology.gateway_tokens.tokens.iter();
        let mut tokens: Vec<_> = tokens
            .filter(|(_, token)| is_wanted(token))
            .map(info)
            .collect();
        tokens.sort_by_key(|token| token.created_us);
        GatewayTokenList {
            tokens: Bounded::clipped(tokens),
        }
    }

    /// Makes a token, a link or a login invalid, and returns it.
    pub(crate) async fn withdraw_gateway_token(
        &self,
        id: &str,
    ) -> Result<GatewayTokenInfo, MetadataError> {
        self.shared.proposer.catch_up().await?;
        let topology = self.topology();
        let mut tokens = topology.gateway_tokens.tokens.iter();
        let found = tokens.find(|(hash, _)| hash.get(..ID_DIGITS) == Some(id));
        let (hash, token) = found.ok_or_else(no_such_token)?;
        self.change_gateway(GatewayCommand::Remove { hash: hash.clone() })
            .await?;
        Ok(info((hash, token)))
    }

    async fn change_gateway(&self, command: GatewayCommand) -> Result<(), MetadataError> {
        self.propose_and_apply(Command::Gateway(command)).await
    }

    /// `false`: another change was first, such as a second use of the same link.
    async fn try_gateway_change(&self, command: GatewayCommand) -> Result<bool, MetadataError> {
        match self.change_gateway(command).await {
            Err(error) if error.code == ErrorCode::INVALID_ARGUMENT => Ok(false),
            changed => changed.map(|()| true),
        }
    }
}

fn login_key(link: &str) -> String {
    format!("{LOGIN_ID_PREFIX}{link}")
}

fn check(wanted: &CreateGatewayToken, cluster: &str) -> Result<(), MetadataError> {
    let hash = wanted.hash.as_str();
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let domain = TrustDomain::parse(cluster).ok();
    let holder =
        domain.and_then(|domain| Principal::named(wanted.principal.as_str(), &domain).ok());
    // A revocation finds a token by this text, so no other spelling is stored.
    let holder = holder.filter(|holder| holder.short_name() == wanted.principal.as_str());
    let problem = if hash.len() != HASH_DIGITS || !hash.bytes().all(is_digit) {
        "the SHA-256 of a token must have 64 lower-case hexadecimal digits"
    } else if !matches!(
        holder.map(|holder| holder.role()),
        Some(Role::Client | Role::Admin)
    ) {
        "the principal of a token must be client/NAME or admin/NAME"
    } else if wanted
        .valid_ms
        .is_some_and(|valid_ms| !(1..=VALID_MS_MAX).contains(&valid_ms))
    {
        "the lifetime of a token must be between 1 ms and 100 years"
    } else {
        return Ok(());
    };
    Err(MetadataError::invalid(problem))
}

fn info((hash, token): (&String, &GatewayToken)) -> GatewayTokenInfo {
    GatewayTokenInfo {
        id: Text::clipped(hash.get(..ID_DIGITS).unwrap_or_default()),
        principal: Text::clipped(&token.principal),
        author: Text::clipped(&token.author),
        login: token.login,
        created_us: token.created_us,
        expires_us: token.expires_us,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_needs_a_hash_a_caller_and_a_lifetime() {
        let is_valid = |hash: &str, principal, valid_ms| {
            let wanted = CreateGatewayToken {
                hash: Text::clipped(hash),
                principal: Text::clipped(principal),
                login: false,
                valid_ms,
            };
            check(&wanted, "prod").is_ok()
        };
        let hash = "0f".repeat(32);
        assert!(is_valid(&hash, "client/web", None));
        assert!(is_valid(&hash, "admin/root", Some(VALID_MS_MAX)));
        assert!(!is_valid(&hash, "admin/root", Some(VALID_MS_MAX + 1)));
        assert!(!is_valid(&hash, "admin/root", Some(0)));
        assert!(!is_valid(&hash[1..], "client/web", None));
        assert!(!is_valid(&hash.to_uppercase(), "client/web", None));
        for principal in ["broker/one", "join/1", "gateway/web", "web", ""] {
            assert!(!is_valid(&hash, principal, None), "{principal}");
        }
    }
}
