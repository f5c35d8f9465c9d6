//! Parses the names and the validity of an X.509 certificate.

use std::time::Duration;

use quorate_protocol::internal::hex;
use thiserror::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

/// Why a certificate cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateError {
    /// The bytes are not an X.509 certificate, or an extension is malformed.
    #[error("the certificate is malformed: {reason}")]
    Malformed {
        /// The parser's message.
        reason: String,
    },
}

/// The names and the validity of one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    uri_names: Vec<String>,
    dns_names: Vec<String>,
    email_addresses: Vec<String>,
    common_names: Vec<String>,
    issuer: String,
    is_authority: bool,
    may_sign: bool,
    not_before: Duration,
    not_after: Duration,
    issued: Duration,
    serial: String,
    is_self_issued: bool,
}

impl Certificate {
    /// Parses a DER certificate. It is not verified here: the TLS verifier has done that.
    ///
    /// # Errors
    /// The bytes are not a certificate, or a subject alternative name is malformed.
    pub fn parse(der: &[u8]) -> Result<Self, CertificateError> {
        let (rest, certificate) = X509Certificate::from_der(der).map_err(malformed)?;
        if !rest.is_empty() {
            return Err(malformed("there are bytes after its end"));
        }
        let names = certificate.subject_alternative_name().map_err(malformed)?;
        let mut uri_names = Vec::new();
        let mut dns_names = Vec::new();
        let mut email_addresses = Vec::new();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) => uri_names.push((*uri).to_owned()),
                GeneralName::DNSName(host) => dns_names.push((*host).to_owned()),
                GeneralName::RFC822Name(address) => email_addresses.push((*address).to_owned()),
                GeneralName::Invalid(..) => return Err(malformed("one of its names is invalid")),
                _ => {}
            }
        }
        let usage = certificate.key_usage().ok().flatten();
        let may_sign =
            usage.is_some_and(|usage| usage.value.key_cert_sign() || usage.value.crl_sign());
        let validity = certificate.validity();
        let not_before = unix_time(validity.not_before.timestamp());
        let mut issuers = certificate.issuer().iter_common_name();
        let issuer = issuers.next().and_then(|name| name.as_str().ok());
        let common_names = certificate.subject().iter_common_name();
        let common_names = common_names.filter_map(|name| Some(name.as_str().ok()?.to_owned()));
        Ok(Self {
            uri_names,
            dns_names,
            email_addresses,
            common_names: common_names.collect(),
            issuer: certificate.issuer().to_string(),
            is_authority: certificate.is_ca(),
            may_sign,
            not_before,
            issued: not_before + quorate_certs::backdated_by(issuer.unwrap_or_default()),
            serial: hex(certificate.raw_serial()),
            not_after: unix_time(validity.not_after.timestamp()),
            is_self_issued: certificate.issuer().as_raw() == certificate.subject().as_raw(),
        })
    }

    /// The URIs among the subject alternative names.
    #[must_use]
    pub fn uri_names(&self) -> &[String] {
        &self.uri_names
    }

    /// The DNS names among the subject alternative names.
    pub(crate) fn dns_names(&self) -> &[String] {
        &self.dns_names
    }

    /// The e-mail addresses among the subject alternative names.
    pub(crate) fn email_addresses(&self) -> &[String] {
        &self.email_addresses
    }

    /// The common names of the subject.
    pub(crate) fn common_names(&self) -> &[String] {
        &self.common_names
    }

    /// The distinguished name of the issuer.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Whether a CA of `quorate cert init` has issued it. Only those are known to backdate.
    pub(crate) fn has_own_issuer(&self) -> bool {
        self.issued > self.not_before
    }

    /// Whether it is the certificate of a CA.
    pub(crate) const fn is_authority(&self) -> bool {
        self.is_authority
    }

    /// Why it is no X.509-SVID, which alone may carry a SPIFFE ID (section 5.2 of that standard).
    pub(crate) const fn svid_problem(&self) -> Option<&'static str> {
        if self.uri_names.len() > 1 {
            Some("a certificate with a SPIFFE ID must have no other URI")
        } else if self.may_sign {
            Some(
                "a certificate with a SPIFFE ID must not have the key usage keyCertSign or cRLSign",
            )
        } else {
            None
        }
    }

    /// The first moment the certificate is valid, since the Unix epoch.
    #[must_use]
    pub const fn not_before(&self) -> Duration {
        self.not_before
    }

    /// The last moment the certificate is valid, since the Unix epoch.
    #[must_use]
    pub const fn not_after(&self) -> Duration {
        self.not_after
    }

    /// When the certificate was issued, in whole seconds since the Unix epoch. For CAs other than
    /// Quorate's, this is assumed to be the start of its validity.
    #[must_use]
    pub const fn issued(&self) -> Duration {
        self.issued
    }

    /// The serial number, in lower-case hexadecimal.
    #[must_use]
    pub fn serial(&self) -> &str {
        &self.serial
    }

    /// Whether the certificate names itself as its issuer, as that of a root CA does.
    #[must_use]
    pub const fn is_self_issued(&self) -> bool {
        self.is_self_issued
    }
}

fn unix_time(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

fn malformed(reason: impl ToString) -> CertificateError {
    CertificateError::Malformed {
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::string::Ia5String;
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;
    use crate::auth::{IdentityError, Principal, TrustDomain};

    fn uri(text: &str) -> SanType {
        SanType::URI(Ia5String::try_from(text).unwrap())
    }

    fn certificate(names: Vec<SanType>) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 1, 2);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        params.self_signed(&key).unwrap().der().to_vec()
    }

    fn principal(names: Vec<SanType>) -> Result<Principal, IdentityError> {
        let domain = TrustDomain::parse("prod").unwrap();
        let certificate = Certificate::parse(&certificate(names)).unwrap();
        Principal::from_certificate(&certificate, &domain)
    }

    #[test]
    fn principal_is_the_only_uri_among_other_names() {
        let names = vec![
            SanType::DnsName(Ia5String::try_from("spiffe.example.org").unwrap()),
            uri("spiffe://prod/client/a"),
            SanType::IpAddress([127, 0, 0, 1].into()),
        ];
        let principal = principal(names).unwrap();
        assert_eq!(principal.to_string(), "spiffe://prod/client/a");
    }

    #[test]
    fn certificate_without_exactly_one_uri_is_refused() {
        let count = |names| match principal(names) {
            Err(IdentityError::UriCount { count, .. }) => count,
            other => panic!("{other:?}"),
        };
        assert_eq!(count(vec![]), 0);
        let dns = SanType::DnsName(Ia5String::try_from("a.example.org").unwrap());
        assert_eq!(count(vec![dns]), 0);
        let (a, b) = (uri("spiffe://prod/client/a"), uri("spiffe://prod/admin/b"));
        assert_eq!(count(vec![a.clone(), b]), 2);
        let malformed = uri("not a uri at all");
        assert_eq!(count(vec![a.clone(), malformed]), 2);
        assert_eq!(count(vec![a.clone(), a]), 2);
    }

    #[test]
    fn validity_is_parsed() {
        let certificate = Certificate::parse(&certificate(vec![])).unwrap();
        assert_eq!(certificate.not_before(), Duration::from_secs(1_767_225_600));
        assert_eq!(certificate.not_after(), Duration::from_secs(1_767_312_000));
    }

    #[test]
    fn bytes_after_a_certificate_are_refused() {
        let mut der = certificate(vec![]);
        der.push(0);
        assert!(Certificate::parse(&der).is_err());
    }

    proptest! {
        #[test]
        fn damaged_certificate_never_panics(at in 0..300_usize, bit in 0..8_u8) {
            let mut der = certificate(vec![uri("spiffe://prod/client/a")]);
            if let Some(byte) = der.get_mut(at) {
                *byte ^= 1 << bit;
            }
            if let Ok(parsed) = Certificate::parse(&der) {
                prop_assert!(parsed.uri_names().len() <= 1);
            }
        }
    }
}
