//! Says in an operator's words why a certificate chain is refused.

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// What is wrong with a certificate, and what to do.
pub type ChainCause = (&'static str, &'static str);

/// The cause for a file that does not begin with its holder's certificate.
pub const WRONG_ORDER: ChainCause = (
    "its certificates are in the wrong order: the first one is that of a CA",
    "put the holder's own certificate first, followed by the intermediate CAs",
);

/// By the name of the error in the TLS library.
const CAUSES: [(&str, ChainCause); 7] = [
    (
        "NameConstraintViolation",
        (
            "a name constraint of a CA in its chain does not permit it",
            "use a CA that permits all of its names; constraints on DNS names and IP addresses are supported, and one on \
             URIs, e-mail addresses or directory names refuses every certificate with such a name",
        ),
    ),
    (
        "PathLenConstraintViolated",
        (
            "its chain has more intermediate CAs than the path length constraint of a CA permits",
            "get it from a CA nearer to the root",
        ),
    ),
    (
        "EndEntityUsedAsCa",
        (
            "its issuer is not a CA",
            "get it from an issuer with the basic constraint CA:TRUE",
        ),
    ),
    (
        "CaUsedAsEndEntity",
        (
            "it is the certificate of a CA",
            "use one with the basic constraint CA:FALSE",
        ),
    ),
    (
        "CriticalExtension",
        (
            "its chain has a critical extension that is not supported",
            "`openssl x509 -text` shows the extensions; have the CA leave that one out, or not mark it as critical",
        ),
    ),
    (
        "UnsupportedSignatureAlgorithm",
        (
            "its chain has a signature of an algorithm that is not supported",
            "have the CA sign with ECDSA, Ed25519, or RSA of at least 2048 bits, and not with SHA-1",
        ),
    ),
    (
        "CertRevoked",
        (
            "it or one of its CAs is revoked by a list in `tls.crl_file`",
            "get a new certificate from the CA",
        ),
    ),
];

/// Explains a message of the TLS library, which may be that of the other side. `None` if it has no
/// error that is known here.
#[must_use]
pub fn chain_cause(message: &str) -> Option<ChainCause> {
    let known = CAUSES.iter().find(|(name, _)| message.contains(name));
    known.map(|(_, cause)| *cause)
}

/// Whether the first certificate has issued a later one.
#[must_use]
pub fn has_wrong_order(chain: &[CertificateDer<'_>]) -> bool {
    let mut parsed = chain.iter().map(EndEntityCert::try_from);
    let Some(Ok(first)) = parsed.next() else {
        return false;
    };
    // A leaf may have the same subject as one of its CAs.
    parsed.flatten().any(|later| {
        later.issuer() == first.subject()
            && later.subject() != first.subject()
            && later.subject() != first.issuer()
    })
}

#[cfg(test)]
mod tests {
    use webpki::Error;

    use super::*;

    #[test]
    fn each_cause_belongs_to_an_error_of_the_library() {
        let errors = [
            Error::NameConstraintViolation,
            Error::PathLenConstraintViolated,
            Error::EndEntityUsedAsCa,
            Error::CaUsedAsEndEntity,
            Error::UnsupportedCriticalExtension,
            Error::UnsupportedSignatureAlgorithmContext(
                webpki::UnsupportedSignatureAlgorithmContext {
                    signature_algorithm_id: Vec::new(),
                    supported_algorithms: Vec::new(),
                },
            ),
            Error::CertRevoked,
        ];
        let found = errors.map(|error| chain_cause(&error.to_string()));
        assert_eq!(found, CAUSES.map(|(_, cause)| Some(cause)));
        assert_eq!(chain_cause(&Error::UnknownIssuer.to_string()), None);
    }
}
