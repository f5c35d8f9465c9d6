//! Replaces this client's certificate with the one that a broker has issued for the same private
//! key.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_pem::Replacement;
use quorate_protocol::{CertificateRenewed, ErrorCode};
use rustls::sign::CertifiedKey;

use crate::config::{IdentityText, PemSource};
use crate::connection::identity::{Identity, spiffe_name};
use crate::connection::validity::Validity;
use crate::error::{Error, Result};

/// The certificate file, ready to be replaced.
#[derive(Debug)]
pub(crate) struct CertificateFile {
    identity: Arc<Identity>,
    place: Place,
    ca: PemSource,
}

/// Where the certificate is.
#[derive(Debug)]
enum Place {
    Disk {
        replacement: Replacement,
        cert_file: PathBuf,
    },
    Memory(IdentityText),
}

impl CertificateFile {
    /// Checks that this process may replace the file, before a broker is asked for a new
    /// certificate.
    pub(super) fn open(identity: Arc<Identity>, cert: PemSource, ca: PemSource) -> Result<Self> {
        let place = match cert {
            PemSource::File(cert_file) => Place::Disk {
                replacement: Replacement::begin(&cert_file)
                    .map_err(|error| unwritable(&cert_file, &error))?,
                cert_file,
            },
            PemSource::Text(text) => Place::Memory(text),
        };
        Ok(Self {
            identity,
            place,
            ca,
        })
    }

    /// The file. Empty if the certificate is in memory.
    pub(crate) fn path(&self) -> &Path {
        match &self.place {
            Place::Disk { cert_file, .. } => cert_file,
            Place::Memory(_) => Path::new(""),
        }
    }

    /// Checks the new certificate and writes it. Returns until when it is valid, since the Unix
    /// epoch.
    pub(crate) fn install(self, renewed: &CertificateRenewed) -> Result<Duration> {
        let not_after = self.check(renewed.certificate.as_str())?;
        // First the CA: with the old certificate, both old and new brokers are accepted then.
        // If that fails, the certificate must be renewed all the same, or it would expire.
        let added = add_ca(&self.ca, renewed.peer_ca.as_str());
        let certificate = renewed.certificate.as_str();
        match self.place {
            Place::Disk {
                replacement,
                cert_file,
            } => {
                let written = replacement.finish(certificate);
                written.map_err(|error| unwritable(&cert_file, &error))?;
            }
            Place::Memory(text) => text.replace(certificate),
        }
        added.map(|()| not_after).map_err(|error| {
            let message = format!(
                "the certificate was renewed, but the new CA of the brokers was not stored: {error}"
            );
            Error::new(error.code(), message).with_help(
                "replace this client's CA file with peer-ca.pem from the brokers' authority.dir",
            )
        })
    }

    /// Checks that the certificate has this client's name and key.
    fn check(&self, certificate: &str) -> Result<Duration> {
        let wrong = |why: &str| {
            let message = format!("the renewed certificate cannot be used: {why}");
            Error::new(ErrorCode::IDENTITY_FILES, message)
        };
        let chain = quorate_pem::certificates(certificate.as_bytes())
            .map_err(|error| wrong(&error.to_string()))?;
        let own = self.identity.certified_key.cert.first();
        let (Some(leaf), Some(own)) = (chain.first(), own) else {
            return Err(wrong("it is empty"));
        };
        let name = |der| spiffe_name(der).map_err(|why| wrong(&why));
        if name(leaf)? != name(own)? {
            return Err(wrong("it has another name"));
        }
        let validity = Validity::of(leaf).map_err(|why| wrong(&why))?;
        let key = Arc::clone(&self.identity.certified_key.key);
        let renewed = CertifiedKey::new(chain, key);
        renewed.keys_match().map_err(|_| {
            wrong("the private key was replaced after this client had connected: connect again")
        })?;
        Ok(*validity.range().end())
    }
}

/// Adds the CAs of the brokers to the client's CAs, unless they are there.
fn add_ca(ca: &PemSource, peer_ca: &str) -> Result<()> {
    let ca_file = match ca {
        PemSource::File(path) => path,
        PemSource::Text(text) => {
            if let Some(cas) = quorate_pem::with_authorities(&text.get(), peer_ca) {
                text.replace(&cas);
            }
            return Ok(());
        }
    };
    let unreadable = |error: std::io::Error| unwritable(ca_file, &error);
    let text = quorate_pem::read_file(ca_file).map_err(unreadable)?;
    let Some(text) = quorate_pem::with_authorities(&text, peer_ca) else {
        return Ok(());
    };
    Replacement::begin(ca_file)
        .and_then(|replacement| replacement.finish(&text))
        .map_err(unreadable)
}

fn unwritable(path: &Path, error: &std::io::Error) -> Error {
    let message = format!("cannot replace {}: {error}", path.display());
    Error::new(ErrorCode::IDENTITY_FILES, message).with_help(
        "let this program write the file and its directory, or renew the certificate with \
         `quorate cert renew`",
    )
}
