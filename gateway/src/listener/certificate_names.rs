//! The host names that a certificate is valid for.

use rustls_pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

/// Checks host names against the gateway's own certificate, as clients do.
#[derive(Clone, Debug)]
pub(crate) struct CertificateNames {
    certificate: CertificateDer<'static>,
}

impl CertificateNames {
    pub(super) const fn of(certificate: CertificateDer<'static>) -> Self {
        Self { certificate }
    }

    /// Whether the certificate is valid for this host.
    pub(crate) fn include(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host) else {
            return false;
        };
        EndEntityCert::try_from(&self.certificate)
            .is_ok_and(|leaf| leaf.verify_is_valid_for_subject_name(&name).is_ok())
    }
}
