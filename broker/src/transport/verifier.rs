//! The certificate verifiers of both planes.
//!
//! Chain, validity and purpose are checked during the handshake, so that a refusal is a TLS alert.
//! The principal in the certificate is checked after the handshake, when the close can carry a
//! text.

use quorate_net::{Purpose, refuse_tls12};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::auth::Role;
use crate::transport::identity_rules::{CurrentRules, identify};
use crate::transport::trusted_cas::TrustedCas;

/// The verifier of the accepting side: every connection needs a certificate of the right CA.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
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

impl ClientVerifier {
    /// The CA that must have issued this certificate. It depends on the role in the
    /// certificate, so that the CA of clients cannot issue certificates of brokers, and the
    /// other way round.
    fn authority(&self, leaf: &CertificateDer<'_>, issuers: &[CertificateDer<'_>]) -> &TrustedCas {
        match &self.brokers {
            Some(brokers) if brokers.must_have_issued(leaf, issuers) => &brokers.chains,
            _ => &self.chains,
        }
    }

    /// The same for a certificate whose role is known.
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

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        true
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authority(leaf, intermediates)
            .verify(leaf, intermediates, now, Purpose::Client)
            .map(|()| ClientCertVerified::assertion())
            .map_err(|error| Error::InvalidCertificate(certificate_error(error)))
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.all.verify_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.all.supported_schemes()
    }
}

/// The verifier of the dialling side of the peer plane. It accepts any certificate of the peer CA,
/// at any address. The name of the broker is checked after the handshake.
#[derive(Debug)]
pub(crate) struct BrokerVerifier(pub(crate) TrustedCas);

impl ServerCertVerifier for BrokerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0
            .verify(leaf, intermediates, now, Purpose::Server)
            .map(|()| ServerCertVerified::assertion())
            .map_err(|error| Error::InvalidCertificate(certificate_error(error)))
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.all.verify_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.all.supported_schemes()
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
