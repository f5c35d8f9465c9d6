//! Reads the configuration file, certificates and private keys.
//!
//! A private key that other users can access is refused, not loaded with a warning.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_pem::{FILE_BYTES_MAX, PemError, read_at_most, read_file};
use thiserror::Error;

use crate::config::gateway::GatewayConfig;
use crate::config::sections::TlsFiles;

/// The largest `tls.crl_file`: about 150,000 revoked certificates.
const CRL_BYTES_MAX: u64 = 8 << 20;

/// Why a certificate or key file cannot be used.
#[derive(Debug, Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("cannot read `{key}` {}: {source}", path.display())]
    Unreadable {
        /// The configuration key that names the file.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Other users have access to the file.
    #[error("`{key}` {} has mode {mode:04o}: {}", path.display(), why.explained(path.display()))]
    Shared {
        /// The configuration key that names the file.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The permission bits.
        mode: u32,
        /// Why this is refused.
        why: PemError,
    },
}

/// The PEM text of the files for TLS.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsMaterial {
    /// Certificates of the CAs that issue broker certificates.
    pub peer_ca: Vec<u8>,
    /// Certificates of the CAs that issue client certificates.
    pub client_ca: Vec<u8>,
    /// The certificate chain that this side presents.
    pub certificate: Vec<u8>,
    /// The private key of that certificate.
    pub key: Vec<u8>,
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial").finish_non_exhaustive()
    }
}

impl TlsFiles {
    /// Reads all four files.
    ///
    /// # Errors
    /// A file cannot be read, or others have access to the private key.
    pub fn read(&self) -> Result<TlsMaterial, FileError> {
        let (peer_ca, client_ca) = self.read_authorities()?;
        Ok(TlsMaterial {
            peer_ca,
            client_ca,
            certificate: self.read_certificate()?,
            key: read_private("tls.key_file", &self.key_file)?,
        })
    }
}

impl TlsFiles {
    /// Reads the certificates of the CAs that issue broker certificates, and of those that issue
    /// client certificates.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_authorities(&self) -> Result<(Vec<u8>, Vec<u8>), FileError> {
        Ok((
            read("tls.peer_ca_file", &self.peer_ca_file)?,
            read("tls.client_ca_file", &self.client_ca_file)?,
        ))
    }

    /// Reads this broker's certificate.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_certificate(&self) -> Result<Vec<u8>, FileError> {
        read("tls.cert_file", &self.cert_file)
    }
}

impl GatewayConfig {
    /// Reads the certificate and key of the gateway, and the CAs in `tls`.
    ///
    /// # Errors
    /// A file cannot be read, or others have access to the private key.
    pub fn read(&self, tls: &TlsFiles) -> Result<TlsMaterial, FileError> {
        let (peer_ca, client_ca) = tls.read_authorities()?;
        Ok(TlsMaterial {
            peer_ca,
            client_ca,
            certificate: read("gateway.cert_file", &self.cert_file)?,
            key: read_private("gateway.key_file", &self.key_file)?,
        })
    }
}

/// Reads a file of CAs, such as the `ca_file` of an identity rule.
pub(crate) fn read_cas(key: &'static str, path: &Path) -> Result<Vec<u8>, FileError> {
    read(key, path)
}

/// The file that `tls.crl_file` names.
#[derive(Clone, Debug)]
pub(crate) struct CrlFile(pub(super) PathBuf);

impl CrlFile {
    pub(crate) fn read(&self) -> Result<Vec<u8>, FileError> {
        let text = File::open(&self.0).and_then(|file| read_at_most(&file, CRL_BYTES_MAX));
        text.map_err(unreadable("tls.crl_file", &self.0))
    }
}

/// The text of a configuration file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_file(path)?;
    String::from_utf8(bytes).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "not UTF-8"))
}

fn read(key: &'static str, path: &Path) -> Result<Vec<u8>, FileError> {
    read_file(path).map_err(unreadable(key, path))
}

fn read_private(key: &'static str, path: &Path) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(unreadable(key, path))?;
    // The mode of the open file, because the path may refer to another file by now.
    let metadata = file.metadata().map_err(unreadable(key, path))?;
    let own_uid = rustix::process::geteuid().as_raw();
    quorate_pem::check_key_permissions(metadata.mode(), metadata.uid(), own_uid).map_err(
        |why| FileError::Shared {
            key,
            path: path.to_owned(),
            mode: metadata.mode() & 0o7777,
            why,
        },
    )?;
    read_at_most(&file, FILE_BYTES_MAX).map_err(unreadable(key, path))
}

fn unreadable(key: &'static str, path: &Path) -> impl Fn(io::Error) -> FileError {
    move |source| FileError::Unreadable {
        key,
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn files(dir: &Path) -> TlsFiles {
        for name in ["peer", "client", "cert", "key"] {
            fs::write(dir.join(name), name).unwrap();
        }
        TlsFiles {
            peer_ca_file: dir.join("peer"),
            client_ca_file: dir.join("client"),
            cert_file: dir.join("cert"),
            key_file: dir.join("key"),
        }
    }

    #[test]
    fn key_that_others_can_access_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        for mode in [0o644, 0o604, 0o620, 0o666, 0o601] {
            fs::set_permissions(&files.key_file, fs::Permissions::from_mode(mode)).unwrap();
            let error = files.read().unwrap_err().to_string();
            assert!(error.contains(&format!("{mode:04o}")), "{error}");
            assert!(error.contains("chmod 600"), "{error}");
        }
        for mode in [0o600, 0o400] {
            fs::set_permissions(&files.key_file, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(files.read().unwrap().key, b"key");
        }
    }

    #[test]
    fn error_names_a_missing_file_and_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = files(dir.path());
        files.client_ca_file = dir.path().join("nowhere");
        let error = files.read().unwrap_err().to_string();
        assert!(error.contains("tls.client_ca_file"), "{error}");
        assert!(error.contains("nowhere"), "{error}");
    }

    #[test]
    fn oversized_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("big");
        let file = File::create(&path).unwrap();
        file.set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(read_text(&path).is_err());
        file.set_len(FILE_BYTES_MAX).unwrap();
        assert!(read_text(&path).is_ok());
        let lists = CrlFile(path);
        file.set_len(CRL_BYTES_MAX).unwrap();
        assert!(lists.read().is_ok());
        file.set_len(CRL_BYTES_MAX + 1).unwrap();
        let error = lists.read().unwrap_err().to_string();
        assert!(error.contains("tls.crl_file") && error.ends_with("than 8 MiB"));
    }
}
