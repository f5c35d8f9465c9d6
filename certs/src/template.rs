//! The content of certificates: names, usages and lifetimes.

use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, SanType, SerialNumber, SignatureAlgorithm,
};

use crate::identity::{Identity, Role};

/// The algorithm of every new key, and the only one that a signing request may have.
pub(crate) static KEY_ALGORITHM: &SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;

pub(crate) fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(KEY_ALGORITHM)
}

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The lifetime of a CA.
pub const CA_LIFETIME: Duration = Duration::from_secs(5 * 365 * 24 * 3600);

/// How long before the end of a CA with this lifetime operators are warned: six months, so that
/// every client can renew during the replacement, and at most a fifth of the lifetime.
#[must_use]
pub fn ca_warning(lifetime: Duration) -> Duration {
    (DAY * 183).min(lifetime / 5)
}

/// Certificates are valid from this long before their creation, for machines with clocks that are
/// behind.
const BACKDATED: Duration = Duration::from_secs(5 * 60);
/// How long before its creation a certificate becomes valid if the CA with this common name issues
/// it. It is zero for a CA that this crate has not created.
#[must_use]
pub fn backdated_by(common_name: &str) -> Duration {
    let own = [AuthorityKind::Peer, AuthorityKind::Client];
    let is_own = own.iter().any(|kind| kind.common_name() == common_name);
    if is_own { BACKDATED } else { Duration::ZERO }
}

/// The organizational unit of development CAs, which brokers accept on loopback only.
pub(crate) const DEVELOPMENT_UNIT: &str = "development";

/// The two CAs of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthorityKind {
    Peer,
    Client,
}

impl AuthorityKind {
    /// The CA that issues certificates of `role`.
    pub(crate) const fn of(role: Role) -> Self {
        match role {
            Role::Broker => Self::Peer,
            Role::Client | Role::Admin | Role::Gateway | Role::Join => Self::Client,
        }
    }

    /// The common name of the CA.
    pub(crate) const fn common_name(self) -> &'static str {
        match self {
            Self::Peer => "peer CA",
            Self::Client => "client CA",
        }
    }

    /// The file name of the CA without its extension.
    pub(crate) const fn file_stem(self) -> &'static str {
        match self {
            Self::Peer => "peer-ca",
            Self::Client => "client-ca",
        }
    }
}

/// The default lifetime of certificates of `role`.
pub(crate) fn default_lifetime(role: Role) -> Duration {
    match role {
        Role::Broker => DAY * 30,
        Role::Client | Role::Admin | Role::Gateway | Role::Join => DAY * 7,
    }
}

/// The validity of a certificate, in whole seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl Validity {
    /// A validity of `lifetime` from `now`, starting [`BACKDATED`] earlier; `None` if it ends after
    /// the year 9999.
    pub(crate) fn starting(now: SystemTime, lifetime: Duration) -> Option<Self> {
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = UNIX_EPOCH + Duration::from_secs(seconds);
        let not_after = now.checked_add(Duration::from_secs(lifetime.as_secs()))?;
        let year_9999 = UNIX_EPOCH + Duration::from_secs(253_402_300_799);
        let not_before = now.checked_sub(BACKDATED)?;
        (not_after <= year_9999).then_some(Self {
            not_before,
            not_after,
        })
    }

    /// A validity as long as this one, or as `longest` if that is shorter, from `now`. If it would
    /// pass `end`, it begins earlier instead: its length is the lifetime of all later renewals.
    pub(crate) fn renewed(
        self,
        now: SystemTime,
        longest: Option<Duration>,
        end: SystemTime,
    ) -> Option<Self> {
        let length = self.not_after.duration_since(self.not_before).ok()?;
        let lifetime = length
            .checked_sub(BACKDATED)
            .filter(|left| !left.is_zero())
            .unwrap_or(length);
        let renewed = Self::starting(now, longest.map_or(lifetime, |max| max.min(lifetime)))?;
        let excess = renewed.not_after.duration_since(end).unwrap_or_default();
        Some(Self {
            not_before: renewed.not_before - excess,
            not_after: renewed.not_after - excess,
        })
    }
}

/// The parameters of a CA certificate.
pub(crate) fn authority(
    kind: AuthorityKind,
    cluster: &str,
    development: bool,
    validity: Validity,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = base(validity);
    params
        .distinguished_name
        .push(DnType::OrganizationName, cluster);
    if development {
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, DEVELOPMENT_UNIT);
    }
    params
        .distinguished_name
        .push(DnType::CommonName, kind.common_name());
    params.subject_alt_names = vec![SanType::URI(format!("spiffe://{cluster}").try_into()?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// The parameters of a certificate with one identity.
pub(crate) fn leaf(
    identity: &Identity,
    hosts: &[Host],
    validity: Validity,
    serial: &[u8; 16],
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = base(validity);
    params
        .distinguished_name
        .push(DnType::OrganizationName, identity.cluster());
    params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];
    for host in hosts {
        params.subject_alt_names.push(match host {
            Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
            Host::Address(address) => SanType::IpAddress(*address),
        });
    }
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match identity.role() {
        Role::Broker => {
            vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ]
        }
        Role::Client | Role::Admin | Role::Gateway | Role::Join => {
            vec![ExtendedKeyUsagePurpose::ClientAuth]
        }
    };
    params.serial_number = Some(SerialNumber::from_slice(serial));
    Ok(params)
}

fn base(validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = validity.not_before.into();
    params.not_after = validity.not_after.into();
    params.distinguished_name = DistinguishedName::new();
    params.key_identifier_method = KeyIdMethod::Sha256;
    params
}

/// A host name or address at which a broker is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Host {
    Name(String),
    Address(IpAddr),
}

impl Host {
    /// Reads a host name or an address; returns `None` for any other text.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bare = text
            .strip_prefix('[')
            .and_then(|text| text.strip_suffix(']'))
            .unwrap_or(text);
        if let Ok(address) = bare.parse() {
            return Some(Self::Address(address));
        }
        let letters = |label: &str| {
            label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
        };
        let label_ok = |label: &str| {
            (1..=63).contains(&label.len())
                && letters(label)
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        let numeric = text
            .rsplit('.')
            .next()
            .is_some_and(|last| last.parse::<u64>().is_ok());
        let ok = text.len() <= 253 && text.split('.').all(label_ok) && !numeric;
        ok.then(|| Self::Name(text.to_ascii_lowercase()))
    }
}

/// Whether a certificate can name this host name or address.
#[must_use]
pub fn is_host(text: &str) -> bool {
    Host::parse(text).is_some()
}

impl std::fmt::Display for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_a_name_or_an_address() {
        assert_eq!(
            Host::parse("Broker-1.example"),
            Some(Host::Name("broker-1.example".to_owned()))
        );
        assert_eq!(
            Host::parse("10.0.0.1"),
            Some(Host::Address([10, 0, 0, 1].into()))
        );
        assert_eq!(Host::parse("[::1]"), Host::parse("::1"));
        for text in [
            "",
            "a:4747",
            "-a",
            "a..b",
            "10.0.0.256",
            "*.example",
            "a b",
            "a/b",
        ] {
            assert_eq!(Host::parse(text), None, "accepted {text:?}");
        }
    }

    #[test]
    fn validity_is_back_dated_and_ends_before_year_10000() {
        let now = UNIX_EPOCH + Duration::from_millis(1_800_000_000_700);
        let validity = Validity::starting(now, DAY).unwrap();
        assert_eq!(
            validity.not_before,
            UNIX_EPOCH + Duration::from_secs(1_799_999_700)
        );
        assert_eq!(
            validity.not_after,
            UNIX_EPOCH + Duration::from_secs(1_800_086_400)
        );
        assert!(Validity::starting(now, Duration::MAX).is_none());
    }

    #[test]
    fn renewed_validity_is_as_long_as_before() {
        let issued = UNIX_EPOCH + DAY * 100;
        let end = UNIX_EPOCH + DAY * 107;
        let first = Validity::starting(issued, DAY * 3).unwrap();
        let renewed = first.renewed(issued + DAY * 2, None, end).unwrap();
        assert_eq!(renewed.not_after, issued + DAY * 5);
        let last = renewed.renewed(issued + DAY * 5, None, end).unwrap();
        assert_eq!(last.not_after, end);
        let under_new_ca = last.renewed(end, None, end + DAY * 9).unwrap();
        assert_eq!(under_new_ca.not_after, end + DAY * 3);
        for (wanted, expected) in [(DAY, DAY), (DAY * 9, DAY * 3)] {
            let renewed = first.renewed(issued, Some(wanted), end).unwrap();
            assert_eq!(renewed.not_after, issued + expected);
        }
    }

    #[test]
    fn warning_comes_six_months_or_a_fifth_before_a_ca_ends() {
        let warnings = [CA_LIFETIME, DAY * 90].map(ca_warning);
        assert_eq!(warnings, [DAY * 183, DAY * 18]);
    }
}
