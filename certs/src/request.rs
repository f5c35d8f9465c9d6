//! Certificate signing requests (CSRs): a program keeps its private key, and only the public one is
//! certified.

use std::fmt;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, PublicKeyData};

use crate::authority::{Authority, IssueError, IssueRequest, csr_public_key};
use crate::identity::Role;
use crate::renew::Renewed;
use crate::template::{self, AuthorityKind, default_lifetime};

/// A new private key with a signing request for it.
pub struct SigningRequest {
    /// The private key (PKCS#8, PEM).
    pub key: String,
    /// The signing request (PKCS#10, PEM).
    pub request: String,
}

impl SigningRequest {
    /// Creates a key.
    ///
    /// # Errors
    /// The cryptography library failed.
    pub fn create() -> Result<Self, IssueError> {
        let key = template::generate_key()?;
        let request = CertificateParams::default().serialize_request(&key)?;
        Ok(Self {
            key: key.serialize_pem(),
            request: request.pem()?,
        })
    }
}

impl fmt::Debug for SigningRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningRequest").finish_non_exhaustive()
    }
}

/// A number that identifies the public key in a signing request. It has 128 bits of the key, so it
/// cannot be forged.
///
/// # Errors
/// The request is not valid, or its key is not a P-256 key.
pub fn key_number(request: &str) -> Result<u128, IssueError> {
    let key = csr_public_key(request)?;
    // The first byte of an uncompressed point is its form. The first coordinate follows.
    let start = key
        .der_bytes()
        .get(1..17)
        .and_then(|bytes| bytes.try_into().ok());
    let number = start.map(u128::from_be_bytes);
    number.ok_or_else(|| IssueError::Csr("its key is too short".to_owned()))
}

impl Authority {
    /// Checks that the CA outlasts a certificate that is issued at this time. Without a lifetime
    /// it has the default of the role.
    ///
    /// # Errors
    /// The longest lifetime that is possible then.
    pub fn check_lifetime(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        issued: SystemTime,
    ) -> Result<(), Duration> {
        let signer = &self.certificate(AuthorityKind::of(role)).signer;
        let left = signer.validity.not_after.duration_since(issued);
        let left = left.map_err(|_| Duration::ZERO)?;
        if lifetime.unwrap_or_else(|| default_lifetime(role)) > left {
            return Err(left);
        }
        Ok(())
    }

    /// Issues a certificate for the key of a signing request, and writes no files. Without a
    /// lifetime it has the default of the role.
    ///
    /// # Errors
    /// The name or the request is not valid, or the CA cannot sign.
    pub fn certify_request(
        &self,
        (role, name): (Role, &str),
        request: &str,
        lifetime: Option<Duration>,
        now: SystemTime,
    ) -> Result<Renewed, IssueError> {
        let checked = self.checked(&IssueRequest {
            role,
            name: name.to_owned(),
            sans: Vec::new(),
            ttl: lifetime,
            csr: None,
            out: None,
            now,
        })?;
        let key = csr_public_key(request)?;
        let authority_key = self.signing_key(AuthorityKind::of(role), role)?;
        let (certificate, _) = self.certify(&checked, &key, &authority_key)?;
        Ok(Renewed {
            certificate,
            not_after: checked.validity.not_after,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_number_follows_the_key() {
        let [one, other] = [(); 2].map(|()| SigningRequest::create().unwrap());
        let number = |request: &SigningRequest| key_number(&request.request).unwrap();
        assert_eq!(number(&one), number(&one));
        assert_ne!(number(&one), number(&other));
        assert!(key_number(&one.key).is_err());
        let shown = format!("{one:?}");
        assert!(!shown.contains("PRIVATE"), "{shown}");
    }
}
