//! Verifies a broker's certificate: the usual checks, and that it belongs to a broker of this
//! cluster.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::config::BrokerCheck;
use crate::connection::environment::Environment;
use crate::connection::identity::{Identity, spiffe_name};
use crate::connection::validity::Validity;

/// When a certificate must name the host that was dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameCheck {
    Always,
    /// Only if nothing else shows that it is a broker's. A tunnel may end at any broker, and its
    /// address is often that of a forwarded port.
    UnlessBroker,
}

/// Checks chain, validity and host name, then what `client.verify` asks for.
#[derive(Debug)]
pub(super) struct BrokerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    /// Verifies the chain alone, if the host name is not checked.
    without_name: Option<(RootCertStore, WebPkiSupportedAlgorithms)>,
    cluster: Option<String>,
    check: BrokerCheck,
    /// Replaces the wall clock: returns microseconds since the Unix epoch.
    wall: Option<fn() -> u64>,
}

impl BrokerVerifier {
    pub(super) fn new(
        webpki: Arc<WebPkiServerVerifier>,
        identity: &Identity,
        environment: &Environment,
        name: NameCheck,
    ) -> Self {
        let skips_name =
            name == NameCheck::UnlessBroker && !matches!(identity.verify, BrokerCheck::Host);
        let algorithms = environment.crypto.signature_verification_algorithms;
        Self {
            webpki,
            without_name: skips_name.then(|| (identity.roots.clone(), algorithms)),
            cluster: identity.cluster.clone(),
            check: identity.verify.clone(),
            wall: environment.wall,
        }
    }

    /// Requires the name `spiffe://<this cluster>/broker/*`.
    fn check_uri(&self, leaf: &CertificateDer<'_>) -> Result<(), String> {
        let foreign = |why: String| {
            format!("{why}; if [[identity]] rules name the brokers, set client.verify = \"host\"")
        };
        let name = spiffe_name(leaf).map_err(foreign)?;
        if name.role != "broker" {
            return Err(foreign(format!(
                "`{}` has the role `{}`, not `broker`",
                name.name, name.role
            )));
        }
        match (&name.trust_domain, &self.cluster) {
            (theirs, Some(ours)) if theirs != ours => Err(format!(
                "it belongs to cluster `{theirs}`, this client to `{ours}`"
            )),
            _ => Ok(()),
        }
    }
}

impl ServerCertVerifier for BrokerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let now = self.wall.map_or(now, |wall| {
            UnixTime::since_unix_epoch(Duration::from_micros(wall()))
        });
        // A certificate that the CA has issued proves that its first moment has come. Without this,
        // a clock that is behind would lock this client out after each renewal of a broker.
        let begin = Validity::of(end_entity).map_or(Duration::ZERO, |leaf| *leaf.range().start());
        let now = now.max(UnixTime::since_unix_epoch(begin));

        let verified = match &self.without_name {
            Some((roots, algorithms)) => {
                let leaf = ParsedCertificate::try_from(end_entity)?;
                let all = algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, all)?;
                ServerCertVerified::assertion()
            }
            None => self.webpki.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            )?,
        };
        let checked = match &self.check {
            BrokerCheck::Uri => self.check_uri(end_entity),
            BrokerCheck::Host => Ok(()),
            BrokerCheck::Custom(check) => {
                let mut chain: Vec<&[u8]> = vec![end_entity.as_ref()];
                chain.extend(intermediates.iter().map(|der| &**der));
                check(&chain)
            }
        };
        checked.map_err(|why| rustls::Error::General(format!("broker certificate: {why}")))?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
