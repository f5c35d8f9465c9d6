//! Verifies certificate chains for TLS 1.3, and maps the errors to those with a precise TLS alert.

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, PeerIncompatible, SignatureScheme,
};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, VerifiedPath};

use crate::revocation_lists::RevocationLists;

/// Extended key usages, as DER object identifiers without tag and length.
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];

/// The purpose that a certificate must state in its extended key usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// `clientAuth`: the certificate of the side that connects.
    Client,
    /// `serverAuth`: the certificate of the side that accepts.
    Server,
}

impl Purpose {
    const fn usage(self) -> &'static [u8] {
        match self {
            Self::Client => CLIENT_AUTH,
            Self::Server => SERVER_AUTH,
        }
    }
}

/// Requires that the first certificate of a chain, the leaf, states a purpose. The issuers behind
/// it need not state any; one that does is limited to what it states.
struct LeafPurpose {
    purpose: Purpose,
    /// The next certificate is the leaf: chains are checked from there on.
    is_leaf: Cell<bool>,
}

impl ExtendedKeyUsageValidator for LeafPurpose {
    fn validate(&self, stated: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let usage = self.purpose.usage();
        if self.is_leaf.replace(false) {
            KeyUsage::required(usage).validate(stated)
        } else {
            KeyUsage::required_if_present(usage).validate(stated)
        }
    }
}

/// Verifies chains against a set of trust anchors.
#[derive(Debug)]
pub struct ChainVerifier {
    anchors: Vec<TrustAnchor<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    lists: Option<RevocationLists>,
}

impl ChainVerifier {
    /// A verifier that trusts these CAs, for signatures of these algorithms.
    #[must_use]
    pub const fn new(
        anchors: Vec<TrustAnchor<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self {
            anchors,
            algorithms,
            lists: None,
        }
    }

    /// The same verifier, which also refuses what the lists in force have revoked. An outdated list
    /// counts, and an issuer without a list is not checked.
    #[must_use]
    pub fn with_lists(self, lists: &RevocationLists) -> Self {
        let lists = Some(lists.clone());
        Self { lists, ..self }
    }

    /// Checks the chain, its validity at `now` and its purpose. A leaf without an extended key
    /// usage is refused.
    ///
    /// # Errors
    /// The first check that failed. [`certificate_error`] converts it for rustls.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), webpki::Error> {
        let usage = LeafPurpose {
            purpose,
            is_leaf: Cell::new(true),
        };
        let lists = self.lists.as_ref().map(RevocationLists::current);
        let check_path = |path: &VerifiedPath<'_>| {
            let lists = lists.as_deref();
            if lists.is_some_and(|lists| lists.refuses(path, intermediates)) {
                return Err(webpki::Error::CertRevoked);
            }
            Ok(())
        };
        EndEntityCert::try_from(leaf)?.verify_for_usage(
            self.algorithms.all,
            &self.anchors,
            intermediates,
            now,
            usage,
            None,
            Some(&check_path),
        )?;
        Ok(())
    }

    /// Checks the signature by which the other side proves that it has the private key of `leaf`.
    ///
    /// # Errors
    /// The signature is invalid, or of an unknown algorithm.
    pub fn verify_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    /// The signature algorithms, in the order of preference.
    #[must_use]
    pub fn supported_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The answer to a TLS 1.2 signature, which no side of Quorate accepts.
///
/// # Errors
/// Always.
pub fn refuse_tls12() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
}

/// The rustls error whose TLS alert describes a failed verification best.
#[must_use]
pub fn certificate_error(error: webpki::Error) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        E::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        // A CA with the expected name and another key is an unknown CA.
        E::UnknownIssuer | E::CaUsedAsEndEntity | E::InvalidSignatureForPublicKey => {
            CertificateError::UnknownIssuer
        }
        E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => CertificateError::InvalidPurpose,
        E::CertRevoked => CertificateError::Revoked,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
