//! Which certificate chains the handshakes of both planes accept.
//!
//! Chain, validity and purpose are checked during the handshake, so that a refusal is a TLS alert.
//! The principal in the certificate is checked after the handshake, when the close can carry a
//! text.

use quorate_net::{ChainPolicy, ChainVerifier, HandshakeVerifier, Purpose};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::auth::Role;
use crate::transport::identity_rules::{CurrentRules, identify};
use crate::transport::trusted_cas::TrustedCas;

/// The verifier of the accepting side: every connection needs a certificate of the right CA.
pub(crate) type ClientVerifier = HandshakeVerifier<PlaneCas>;

/// The CAs whose certificates a plane accepts.
#[derive(Debug)]
pub(crate) struct PlaneCas {
    /// The CA of the plane.
    pub(crate) chains: TrustedCas,
    /// On the client plane, the CA of brokers: their HTTP gateways connect there.
    pub(crate) brokers: Option<BrokerAuthority>,
}

/// The CA of brokers, for connections of brokers to the client plane.
#[derive(Debug)]
pub(crate) struct BrokerAuthority {
    pub(crate) rules: CurrentRules,
    pub(crate) chains: TrustedCas,
}

impl PlaneCas {
    /// The CA that must have issued this certificate. It depends on the role in the
    /// certificate, so that the CA of clients cannot issue certificates of brokers, and the
    /// other way round.
    fn authority(&self, leaf: &CertificateDer<'_>, issuers: &[CertificateDer<'_>]) -> &TrustedCas {
        match &self.brokers {
            Some(brokers) if brokers.must_have_issued(leaf, issuers) => &brokers.chains,
            _ => &self.chains,
        }
    }

    /// The trusted CAs for a certificate whose role is known.
    pub(crate) fn cas_of(&self, role: Role) -> &TrustedCas {
        let brokers = self.brokers.as_ref().filter(|_| role == Role::Broker);
        brokers.map_or(&self.chains, |brokers| &brokers.chains)
    }
}

impl BrokerAuthority {
    fn must_have_issued(&self, leaf: &CertificateDer<'_>, issuers: &[CertificateDer<'_>]) -> bool {
        let mut chain: Vec<&[u8]> = vec![leaf.as_ref()];
        chain.extend(issuers.iter().map(|der| &**der));
        identify(&self.rules, &chain).is_ok_and(|(found, _)| found.principal.role() == Role::Broker)
    }
}

impl ChainPolicy for PlaneCas {
    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), CertificateError> {
        self.authority(leaf, intermediates)
            .check_chain(leaf, intermediates, now, purpose)
    }

    fn signatures(&self) -> &ChainVerifier {
        self.chains.signatures()
    }
}

impl ChainPolicy for TrustedCas {
    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), CertificateError> {
        self.verify(leaf, intermediates, now, purpose)
            .map_err(certificate_error)
    }

    fn signatures(&self) -> &ChainVerifier {
        &self.all
    }
}

/// The rustls error for a failed verification. Malformed certificates have errors of their own
/// here, because their TLS alert shows the other broker or client what to fix.
fn certificate_error(error: webpki::Error) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::BadDer | E::BadDerTime | E::TrailingData(_) | E::MalformedExtensions => {
            CertificateError::BadEncoding
        }
        E::InvalidCertValidity => CertificateError::Expired,
        E::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
        other => quorate_net::certificate_error(other),
    }
}
