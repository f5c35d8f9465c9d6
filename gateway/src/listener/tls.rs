//! The TLS 1.3 acceptor, made from PEM text. Another certificate can replace it while the gateway
//! runs.
//!
//! Early data, tickets and a session store are disabled: a resumed session would skip the check of
//! the client certificate.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_net::{ChainVerifier, HandshakeVerifier, RevocationLists};
use quorate_pem::PemError;
use rustls::crypto::aws_lc_rs;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::version::TLS13;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::CertificateDer;
use thiserror::Error;
use tokio_rustls::TlsAcceptor;

use crate::listener::certificate_names::CertificateNames;

/// Why the certificates or the key cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TlsConfigError {
    /// A file does not hold the PEM text it should.
    #[error("`{key}` holds no usable {what}: {reason}")]
    Pem {
        /// The configuration key that names the file.
        key: &'static str,
        /// The kind of PEM section that was expected.
        what: &'static str,
        /// The reason from the parser.
        reason: String,
    },
    /// The certificate and the key do not belong together, or the key's type is not supported.
    #[error("`gateway.cert_file` and `gateway.key_file` cannot be used together: {reason}")]
    KeyMismatch {
        /// The reason from the TLS library.
        reason: String,
    },
}

/// The PEM text of a gateway's certificates and key.
#[derive(Clone, Copy)]
pub struct GatewayCertificate<'a> {
    /// The gateway's certificate, followed by its issuers.
    pub certificate: &'a [u8],
    /// The certificate's private key.
    pub key: &'a [u8],
    /// The CAs that may issue client certificates.
    pub client_ca: &'a [u8],
}

impl fmt::Debug for GatewayCertificate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayCertificate").finish_non_exhaustive()
    }
}

/// The TLS configuration for new connections. Clones share it.
#[derive(Clone)]
pub(crate) struct GatewayTls(Arc<RwLock<AcceptTls>>);

struct AcceptTls {
    acceptor: TlsAcceptor,
    names: CertificateNames,
    lists: RevocationLists,
    asks_for_certificates: bool,
}

impl fmt::Debug for GatewayTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayTls").finish_non_exhaustive()
    }
}

impl GatewayTls {
    pub(crate) fn load(
        pem: GatewayCertificate<'_>,
        lists: RevocationLists,
        asks_for_certificates: bool,
    ) -> Result<Self, TlsConfigError> {
        Ok(Self(Arc::new(RwLock::new(accept_tls(
            pem,
            lists,
            asks_for_certificates,
        )?))))
    }

    /// Uses another certificate for new connections. After an error the current one stays in use.
    pub(crate) fn replace(&self, pem: GatewayCertificate<'_>) -> Result<(), TlsConfigError> {
        let lists = self.0.read().lists.clone();
        let asks_for_certificates = self.0.read().asks_for_certificates;
        let other = accept_tls(pem, lists, asks_for_certificates)?;
        *self.0.write() = other;
        Ok(())
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.0.read().acceptor.clone()
    }

    /// Whether the certificate is valid for this host.
    pub(crate) fn is_valid_for(&self, host: &str) -> bool {
        self.0.read().names.include(host)
    }
}

fn accept_tls(
    pem: GatewayCertificate<'_>,
    lists: RevocationLists,
    asks_for_certificates: bool,
) -> Result<AcceptTls, TlsConfigError> {
    let chain = certificates("gateway.cert_file", pem.certificate)?;
    let leaf = quorate_pem::certificate(pem.certificate);
    let leaf = leaf.map_err(|error| pem_error("gateway.cert_file", "certificate", error))?;
    let names = CertificateNames::of(leaf);
    let key = quorate_pem::private_key(pem.key);
    let key = key.map_err(|error| pem_error("gateway.key_file", "private key", error))?;
    let mut roots = RootCertStore::empty();
    for root in certificates("tls.client_ca_file", pem.client_ca)? {
        roots.add(root).map_err(|error| TlsConfigError::Pem {
            key: "tls.client_ca_file",
            what: "CA certificate",
            reason: error.to_string(),
        })?;
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let issuers = roots.subjects();
    let chains = ChainVerifier::new(roots.roots, algorithms).with_lists(&lists);
    let verifier: Arc<dyn ClientCertVerifier> = if asks_for_certificates {
        Arc::new(HandshakeVerifier::optional(chains, issuers))
    } else {
        Arc::new(NoClientAuth)
    };
    let mismatch = |error: rustls::Error| TlsConfigError::KeyMismatch {
        reason: error.to_string(),
    };
    let mut tls = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(mismatch)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(mismatch)?;
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    tls.max_early_data_size = 0;
    tls.send_tls13_tickets = 0;
    tls.session_storage = Arc::new(NoServerSessionStorage {});
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    Ok(AcceptTls {
        acceptor,
        names,
        lists,
        asks_for_certificates,
    })
}

fn certificates(
    key: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    quorate_pem::certificates(pem).map_err(|error| pem_error(key, "certificate", error))
}

fn pem_error(key: &'static str, what: &'static str, error: PemError) -> TlsConfigError {
    TlsConfigError::Pem {
        key,
        what,
        reason: error.explained("FILE"),
    }
}
