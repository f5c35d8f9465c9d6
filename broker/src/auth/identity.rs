//! The identity in a certificate: `spiffe://<cluster>/<role>/<name>`.
//!
//! Invariant: text is not normalised. A name that is not exactly of that form is refused.

use std::fmt;

use quorate_protocol::internal::mix_bits;
use thiserror::Error;

use crate::auth::certificate::Certificate;
use crate::auth::escaped_name::spelling_hint;

const SCHEME: &str = "spiffe://";
const URI_BYTES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 128;
/// How much of a refused name an error shows, so that it fits the reason of a close.
const SHOWN_CHARACTERS_MAX: usize = 128;

/// Why a certificate names no principal of this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum IdentityError {
    /// The certificate has no URI name, or more than one.
    #[error(
        "the certificate must carry exactly one URI name (spiffe://{domain}/ROLE/NAME), it carries {count}"
    )]
    UriCount {
        /// The number of its URI names.
        count: usize,
        /// The trust domain of this cluster.
        domain: TrustDomain,
    },
    /// The name does not have the required form.
    #[error(
        "the certificate's name {uri:?} is not accepted: {reason}{}",
        hint_for(uri)
    )]
    Form {
        /// The name, shortened.
        uri: String,
        /// The violated rule.
        reason: &'static str,
    },
    /// The certificate belongs to another cluster.
    #[error("the certificate belongs to cluster {found:?}, this broker to {expected}")]
    ForeignDomain {
        /// The trust domain in the certificate.
        found: String,
        /// The trust domain of this cluster.
        expected: TrustDomain,
    },
    /// No `[[identity]]` rule matches a name of the certificate or the token.
    #[error("no [[identity]] rule matches these names: {names}")]
    NoRule {
        /// The first names, each with its kind.
        names: String,
    },
    /// An `[[identity]]` rule matches a name, and gives no principal.
    #[error("[[identity]] rule {rule} matches {name}, but {cause}")]
    Rule {
        /// The number of the rule, from 1.
        rule: usize,
        /// The name, quoted and shortened.
        name: String,
        /// Why there is no principal.
        cause: String,
    },
}

/// The role of a principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// A broker of the cluster.
    Broker,
    /// An application.
    Client,
    /// A person or program that administers the cluster.
    Admin,
    /// A gateway that acts for HTTP callers.
    Gateway,
    /// The holder of a join token, which can only ask for its first certificate.
    Join,
}

impl Role {
    const ALL: [Self; 5] = [
        Self::Broker,
        Self::Client,
        Self::Admin,
        Self::Gateway,
        Self::Join,
    ];

    /// The role as it is written in certificates.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Client => "client",
            Self::Admin => "admin",
            Self::Gateway => "gateway",
            Self::Join => "join",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The name of a cluster in certificates: 1 to 128 of `[a-z0-9._-]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TrustDomain(Box<str>);

impl TrustDomain {
    /// Checks a cluster name.
    ///
    /// # Errors
    /// The text is empty, too long, or has other characters.
    pub fn parse(text: &str) -> Result<Self, IdentityError> {
        check_segment(text).map_err(|reason| form(text, reason))?;
        Ok(Self(text.into()))
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TrustDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The 64-bit key of a principal in replicated state. It never changes, not even between releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PrincipalKey(u64);

impl PrincipalKey {
    /// The key with this stored value.
    #[must_use]
    pub const fn new(raw: u64) -> Self {
        Self(raw)
    }

    /// The value to store.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// An authenticated identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    domain: TrustDomain,
    role: Role,
    name: Box<str>,
}

impl Principal {
    /// The principal a certificate names.
    ///
    /// # Errors
    /// The certificate has no URI name or several, or its name is not one of this cluster.
    pub fn from_certificate(
        certificate: &Certificate,
        domain: &TrustDomain,
    ) -> Result<Self, IdentityError> {
        match certificate.uri_names() {
            [uri] => Self::parse(uri, domain),
            others => Err(IdentityError::UriCount {
                count: others.len(),
                domain: domain.clone(),
            }),
        }
    }

    /// Parses `spiffe://<cluster>/<role>/<name>`.
    ///
    /// # Errors
    /// The text is not of that form, or of another cluster.
    pub fn parse(uri: &str, domain: &TrustDomain) -> Result<Self, IdentityError> {
        if uri.len() > URI_BYTES_MAX {
            return Err(form(uri, "it is longer than 256 bytes"));
        }
        let rest = uri
            .strip_prefix(SCHEME)
            .ok_or_else(|| form(uri, "it must begin with spiffe://"))?;
        let mut parts = rest.splitn(3, '/');
        let (Some(found), Some(role), Some(name)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(form(uri, "it must be spiffe://CLUSTER/ROLE/NAME"));
        };
        check_segment(found).map_err(|reason| form(uri, reason))?;
        check_name(name).map_err(|reason| form(uri, reason))?;
        let role = Role::parse(role)
            .ok_or_else(|| form(uri, "the role must be broker, client, admin or gateway"))?;
        if found != domain.as_str() {
            return Err(IdentityError::ForeignDomain {
                found: found.to_owned(),
                expected: domain.clone(),
            });
        }
        Ok(Self {
            domain: domain.clone(),
            role,
            name: name.into(),
        })
    }

    /// The principal with a name such as `client/billing`.
    ///
    /// # Errors
    /// The name is not of that form.
    pub fn named(name: &str, domain: &TrustDomain) -> Result<Self, IdentityError> {
        Self::parse(&format!("{SCHEME}{domain}/{name}"), domain)
    }

    /// The principal as access rules name it, such as `client/billing`.
    #[must_use]
    pub fn short_name(&self) -> String {
        format!("{}/{}", self.role, self.name)
    }

    /// The cluster of the principal.
    #[must_use]
    pub const fn trust_domain(&self) -> &TrustDomain {
        &self.domain
    }

    /// The role of the principal.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The name of the principal within its role.
    #[must_use]
    pub const fn name(&self) -> &str {
        &self.name
    }

    /// The principal's key in replicated state: FNV-1a of the URI, followed by a mix of all bits.
    ///
    /// The operator of the certificate authority chooses all names, so only an accidental collision
    /// is possible, and with 64 bits its probability is negligible.
    #[must_use]
    pub fn key(&self) -> PrincipalKey {
        PrincipalKey(stable_hash(self.to_string().bytes()))
    }

    /// The id of the join token that this principal holds.
    pub(crate) fn join_token(&self) -> Option<u64> {
        let id = u64::from_str_radix(self.name(), 16).ok();
        id.filter(|_| self.role() == Role::Join)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}/{}", self.domain, self.role, self.name)
    }
}

/// FNV-1a, followed by a mix of all bits. It never changes, not even between releases.
pub(super) fn stable_hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in bytes {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    mix_bits(hash)
}

/// Checks a name: one or more segments, such as `name` or `tenant/name`.
fn check_name(name: &str) -> Result<(), &'static str> {
    if name.len() > NAME_BYTES_MAX {
        return Err("its name is longer than 128 bytes");
    }
    name.split('/').try_for_each(check_segment)
}

fn check_segment(segment: &str) -> Result<(), &'static str> {
    if segment.is_empty() {
        return Err("it has an empty part");
    }
    if segment.len() > NAME_BYTES_MAX {
        return Err("a part is longer than 128 bytes");
    }
    if segment.contains("..") || segment == "." {
        return Err("it has a part with dots only or two dots in a row");
    }
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    if !segment.bytes().all(allowed) {
        return Err("it may have only a-z, 0-9, '.', '_' and '-' in each part");
    }
    Ok(())
}

/// A URI that was shortened gets no hint, which would name another principal.
fn hint_for(uri: &str) -> String {
    let name = uri
        .splitn(4, '/')
        .nth(3)
        .filter(|_| uri.len() < SHOWN_CHARACTERS_MAX);
    name.map(spelling_hint).unwrap_or_default()
}

fn form(uri: &str, reason: &'static str) -> IdentityError {
    IdentityError::Form {
        uri: uri.chars().take(SHOWN_CHARACTERS_MAX).collect(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn prod() -> TrustDomain {
        TrustDomain::parse("prod").unwrap()
    }

    #[test]
    fn principal_prints_as_its_uri() {
        for uri in [
            "spiffe://prod/client/till-7",
            "spiffe://prod/admin/a",
            "spiffe://prod/gateway/acme/web.1",
            "spiffe://prod/broker/broker_1",
        ] {
            let principal = Principal::parse(uri, &prod()).unwrap();
            assert_eq!(principal.to_string(), uri);
        }
        let principal = Principal::parse("spiffe://prod/client/acme/app", &prod()).unwrap();
        assert_eq!(principal.role(), Role::Client);
        assert_eq!(principal.name(), "acme/app");
        assert_eq!(principal.trust_domain(), &prod());
    }

    #[test]
    fn uri_of_any_other_form_is_refused() {
        let long = format!("spiffe://prod/client/{}", "a".repeat(129));
        let huge = format!("spiffe://prod/client/{}", "a".repeat(10_000));
        for uri in [
            "",
            "prod/client/a",
            "https://prod/client/a",
            "SPIFFE://prod/client/a",
            "spiffe://",
            "spiffe://prod",
            "spiffe://prod/client",
            "spiffe://prod/client/",
            "spiffe://prod/client/a/",
            "spiffe://prod/client//a",
            "spiffe://prod//a",
            "spiffe:///client/a",
            "spiffe://prod/client/..",
            "spiffe://prod/client/../admin/a",
            "spiffe://prod/client/a..b",
            "spiffe://prod/client/.",
            "spiffe://prod/client/a%2fb",
            "spiffe://prod/client/%2e%2e",
            "spiffe://prod/client/A",
            "spiffe://prod/client/a b",
            "spiffe://prod/client/a\0",
            "spiffe://prod/client/a\u{e9}",
            "spiffe://prod/client/a?x",
            "spiffe://prod/client/a#x",
            "spiffe://user@prod/client/a",
            "spiffe://prod:4747/client/a",
            "spiffe://prod/server/a",
            "spiffe://prod/Client/a",
            &long,
            &huge,
        ] {
            assert!(
                matches!(
                    Principal::parse(uri, &prod()),
                    Err(IdentityError::Form { .. })
                ),
                "{uri:?}"
            );
        }
    }

    #[test]
    fn principal_of_another_cluster_is_refused() {
        let error = Principal::parse("spiffe://test/client/a", &prod()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the certificate belongs to cluster \"test\", this broker to prod"
        );
    }

    #[test]
    fn keys_are_stable_and_differ() {
        let a = Principal::parse("spiffe://prod/client/a", &prod()).unwrap();
        let b = Principal::parse("spiffe://prod/client/b", &prod()).unwrap();
        assert_eq!(a.key(), PrincipalKey::new(a.key().get()));
        assert_ne!(a.key(), b.key());
        assert_eq!(a.key().get(), KEY_OF_A);
    }

    /// This value is in the replicated state of existing clusters and must never change.
    const KEY_OF_A: u64 = 17_232_683_802_753_600_463;

    proptest! {
        #[test]
        fn parser_accepts_only_text_that_prints_the_same(uri in "(spiffe://prod/(client|admin)/)?[a-z./%A-Z0-9\\x00]{0,40}") {
            if let Ok(principal) = Principal::parse(&uri, &prod()) {
                prop_assert_eq!(principal.to_string(), uri);
            }
        }
    }
}
