//! Finds out until when the credentials of clients can be valid, so that revocations can expire.

use quorate_certs::backdated_by;
use quorate_protocol::internal::micros;

use crate::auth::Certificate;
use crate::metadata::IssuerValidity;
use crate::transport::BrokerTls;

/// The issuers whose credentials this broker accepts now.
pub(crate) fn trusted_issuers(tls: &BrokerTls, has_tokens_file: bool) -> Vec<IssuerValidity> {
    // Identity rules can name further CAs and identity providers.
    if has_tokens_file || !tls.rules().borrow().is_empty() {
        return vec![IssuerValidity::UNKNOWN];
    }
    of_authorities(&tls.current().client_ca).unwrap_or_else(|| vec![IssuerValidity::UNKNOWN])
}

/// `None` unless `quorate cert init` has created all CAs in this PEM text. Another CA can be
/// renewed with its key, and its certificates then outlast its present end.
fn of_authorities(pem: &[u8]) -> Option<Vec<IssuerValidity>> {
    let validity = |der: &[u8]| {
        let authority = Certificate::parse(der).ok()?;
        let is_own = !backdated_by(authority.common_names().first()?).is_zero();
        is_own.then(|| IssuerValidity {
            from_us: micros(authority.not_before()),
            until_us: micros(authority.not_after()),
        })
    };
    let authorities = quorate_pem::authorities(pem).ok()?;
    authorities.iter().map(|der| validity(der)).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

    use super::*;

    fn authority(name: &str) -> String {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 1, 2);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        params.self_signed(&key).unwrap().pem()
    }

    #[test]
    fn end_of_certificates_is_known_for_own_cas_only() {
        let own = authority("client CA");
        let validity = IssuerValidity {
            from_us: 1_767_225_600_000_000,
            until_us: 1_767_312_000_000_000,
        };
        assert_eq!(of_authorities(own.as_bytes()), Some(vec![validity]));
        let both = own + &authority("Example Corp");
        assert_eq!(of_authorities(both.as_bytes()), None);
    }
}
