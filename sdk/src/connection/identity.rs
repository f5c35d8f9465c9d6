//! The identity of this client: its certificate, its private key, and the CA that brokers are
//! verified with.
//!
//! The certificate may have any names. Brokers map them to a principal, and tell the client.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use quorate_net::{WRONG_ORDER, has_wrong_order};
use quorate_pem::PemError;
use quorate_protocol::ErrorCode;
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};
use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::config::{BrokerCheck, ClientOptions, PemSource};
use crate::connection::validity::Validity;
use crate::error::{Error, Result};
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::timers::Timers;

/// How often the files are read while the certificate and the private key do not belong together.
const READS_MAX: u32 = 5;
/// The time between two reads.
const READ_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The roles in names of Quorate's form. A SPIFFE id with another first segment names no cluster.
const ROLES: [&str; 5] = ["client", "admin", "gateway", "broker", "join"];

/// The identity files, read and checked.
pub(crate) struct Identity {
    pub(super) roots: RootCertStore,
    /// The certificate chain, and the private key that belongs to it.
    pub(super) certified_key: CertifiedKey,
    /// The cluster that brokers must belong to; `None`: any.
    pub(super) cluster: Option<String>,
    pub(super) verify: BrokerCheck,
    /// Such as `client` or `admin`; `None`: the certificate has no name of Quorate's form.
    pub(super) role: Option<String>,
    /// When this client's certificate is valid.
    pub(super) validity: Validity,
    /// A hash of the three files.
    pub(crate) fingerprint: u64,
}

impl fmt::Debug for Identity {
    /// Omits the contents of the files.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

/// Reads the identity files for each attempt, and parses them only if they have changed. Parsing
/// costs more than an attempt that a busy broker refuses.
#[derive(Debug, Default)]
pub(super) struct IdentityLoader {
    /// The last identity, with a hash of its texts.
    last: Mutex<Option<(u64, Arc<Identity>)>>,
}

impl IdentityLoader {
    /// Reads the files. When an identity is renewed, its certificate and its private key are
    /// replaced one after the other: if they do not belong together, they are read again for a
    /// second.
    pub(super) async fn load(
        &self,
        options: &ClientOptions,
        crypto: &CryptoProvider,
        executor: &ClientRuntime,
    ) -> Result<Arc<Identity>> {
        for _ in 1..READS_MAX {
            if let Some(identity) = self.read(options, crypto)? {
                return Ok(identity);
            }
            executor.sleep(READ_AGAIN_AFTER).await;
        }
        let [_, cert, key] = IdentityFile::all(options)?.map(IdentityFile::option);
        self.read(options, crypto)?.ok_or_else(|| {
            let message = format!("the private key in {key} does not belong to {cert}");
            Error::new(ErrorCode::IDENTITY_FILES, message)
                .with_help("use the cert.pem and key.pem that were issued together: quorate doctor")
        })
    }

    /// Reads the files once. None if the private key does not belong to the certificate.
    fn read(
        &self,
        options: &ClientOptions,
        crypto: &CryptoProvider,
    ) -> Result<Option<Arc<Identity>>> {
        let [ca, cert, key] = IdentityFile::all(options)?;
        let texts = [ca.text()?, cert.text()?, key.secret_text()?];
        let mut hasher = DefaultHasher::new();
        texts.hash(&mut hasher);
        let hash = hasher.finish();

        let mut last = self.last.lock();
        if last.as_ref().is_none_or(|(known, _)| *known != hash) {
            let parsed = Identity::parse(&texts, options, crypto)?;
            *last = parsed.map(|identity| (hash, Arc::new(identity)));
        }
        Ok(last.as_ref().map(|(_, identity)| Arc::clone(identity)))
    }
}

impl Identity {
    /// None if the private key does not belong to the certificate.
    fn parse(
        [ca, cert, key]: &[Vec<u8>; 3],
        options: &ClientOptions,
        crypto: &CryptoProvider,
    ) -> Result<Option<Self>> {
        let [ca_file, cert_file, key_file] = IdentityFile::all(options)?;
        let mut hasher = DefaultHasher::new();

        let mut roots = RootCertStore::empty();
        for root in ca_file.certificates(ca)? {
            root.as_ref().hash(&mut hasher);
            roots
                .add(root)
                .map_err(|error| ca_file.unusable(&error.to_string()))?;
        }

        let chain = cert_file.certificates(cert)?;
        chain.iter().for_each(|der| der.as_ref().hash(&mut hasher));
        if has_wrong_order(&chain) {
            let (cause, help) = WRONG_ORDER;
            return Err(cert_file.unusable(cause).with_help(help));
        }
        let Some(leaf) = chain.first() else {
            return Err(cert_file.unusable("it holds no certificate"));
        };
        EndEntityCert::try_from(leaf).map_err(|error| cert_file.unusable(&error.to_string()))?;
        let name = spiffe_name(leaf).ok();
        let name = name.filter(|name| ROLES.contains(&name.role.as_str()));
        let (cluster, role) = name.map(|name| (name.trust_domain, name.role)).unzip();
        let validity = Validity::of(leaf).map_err(|why| cert_file.unusable(&why))?;

        let key = quorate_pem::private_key(key).map_err(|error| key_file.unreadable(error))?;
        key.secret_der().hash(&mut hasher);
        let certified_key = match CertifiedKey::from_der(chain, key, crypto) {
            Ok(certified_key) => certified_key,
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => return Ok(None),
            Err(_) => return Err(key_file.unsupported()),
        };
        Ok(Some(Self {
            roots,
            certified_key,
            cluster: options.cluster.clone().or(cluster),
            verify: options.verify.clone(),
            role,
            validity,
            fingerprint: hasher.finish(),
        }))
    }
}

/// One of the three identity files, or its text. Errors name the file and never include its
/// contents.
#[derive(Clone, Copy)]
struct IdentityFile<'a> {
    /// `ca`, `cert` or `key`.
    part: &'static str,
    source: &'a PemSource,
}

impl<'a> IdentityFile<'a> {
    fn all(options: &'a ClientOptions) -> Result<[Self; 3]> {
        Ok([
            Self::new("ca", options.ca.as_ref())?,
            Self::new("cert", options.cert.as_ref())?,
            Self::new("key", options.key.as_ref())?,
        ])
    }

    fn new(part: &'static str, source: Option<&'a PemSource>) -> Result<Self> {
        let source = source.ok_or_else(|| {
            let message = format!("option `client.{part}_file` is not set");
            let variable = format!("QUORATE_CLIENT__{}", part.to_ascii_uppercase());
            Error::new(ErrorCode::IDENTITY_FILES, message).with_help(format!(
                "get a context with certificates from `quorate dev` or `quorate join`; or set this \
                 option or {variable}_FILE, or give the text of the file in {variable}_PEM"
            ))
        })?;
        Ok(Self { part, source })
    }

    /// The name of the option that has set it.
    fn option(self) -> String {
        match self.source {
            PemSource::File(_) => format!("client.{}_file", self.part),
            PemSource::Text(_) => format!("client.{}_pem", self.part),
        }
    }

    fn text(self) -> Result<Vec<u8>> {
        let text = match self.source {
            PemSource::File(path) => quorate_pem::read_file(path),
            PemSource::Text(text) => Ok(text.get()),
        };
        text.map_err(|error| self.unusable(&error.to_string()))
    }

    fn certificates(self, text: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
        quorate_pem::certificates(text).map_err(|error| self.unreadable(error))
    }

    fn secret_text(self) -> Result<Vec<u8>> {
        let PemSource::File(path) = self.source else {
            return self.text();
        };

        let failed = |error: io::Error| self.unusable(&error.to_string());
        let file = File::open(path).map_err(failed)?;
        // The permissions of the open file, because the path may name another file by now.
        let allowed = crate::runtime::platform::check_permissions(&file).map_err(failed)?;
        allowed.map_err(|error| self.unreadable(error))?;
        quorate_pem::read_at_most(file, quorate_pem::FILE_BYTES_MAX).map_err(failed)
    }

    /// The error for a private key that is valid and cannot be used in TLS.
    fn unsupported(self) -> Error {
        self.unusable("TLS does not support this kind of private key")
            .with_help(
                "use an ECDSA key on P-256, P-384 or P-521, an Ed25519 key, or an RSA key of at least \
                 2048 bits",
            )
    }

    fn unreadable(self, error: PemError) -> Error {
        let unusable = self.unusable(&error.to_string());
        match self.source {
            PemSource::File(path) => unusable.with_help(error.remedy(path.display())),
            PemSource::Text(_) => unusable,
        }
    }

    fn unusable(self, why: &str) -> Error {
        let (option, part) = (self.option(), self.part);
        let (message, help) = match self.source {
            PemSource::File(path) => (
                format!("`{option}` {}: {why}", path.display()),
                "client.ca_file, client.cert_file and client.key_file name the ca.pem, cert.pem and \
                 key.pem of one identity: quorate doctor"
                    .to_owned(),
            ),
            PemSource::Text(_) => (
                format!("`{option}`: {why}"),
                format!(
                    "{option} takes the whole text of {part}.pem with its line breaks; client.{part}_file takes a path"
                ),
            ),
        };
        Error::new(ErrorCode::IDENTITY_FILES, message).with_help(help)
    }
}

/// `spiffe://<trust domain>/<role>/<name>`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SpiffeName {
    pub(super) trust_domain: String,
    pub(super) role: String,
    pub(super) name: String,
}

/// The name in a certificate, which must have exactly one URI.
pub(super) fn spiffe_name(der: &CertificateDer<'_>) -> std::result::Result<SpiffeName, String> {
    let certificate = EndEntityCert::try_from(der).map_err(|error| error.to_string())?;
    let mut uris = certificate.valid_uri_names();
    match (uris.next(), uris.next()) {
        (Some(uri), None) => parse_spiffe(uri)
            .ok_or_else(|| format!("`{uri}` does not have the form spiffe://cluster/role/name")),
        (None, _) => Err("it has no URI name".to_owned()),
        (Some(_), Some(_)) => Err("it has more than one URI name".to_owned()),
    }
}

fn parse_spiffe(uri: &str) -> Option<SpiffeName> {
    if uri.len() > 256 || !uri.is_ascii() || uri.contains(['%', '?', '#']) {
        return None;
    }
    let (trust_domain, path) = uri.strip_prefix("spiffe://")?.split_once('/')?;
    let (role, name) = path.split_once('/')?;
    let segments = [trust_domain, role].into_iter().chain(name.split('/'));
    for segment in segments {
        if segment.is_empty() || segment == "." || segment == ".." {
            return None;
        }
    }
    Some(SpiffeName {
        trust_domain: trust_domain.to_owned(),
        role: role.to_owned(),
        name: name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_spiffe_name_is_refused() {
        let name = parse_spiffe("spiffe://dev/broker/broker-1").unwrap();
        assert_eq!(
            (name.trust_domain.as_str(), name.role.as_str()),
            ("dev", "broker")
        );
        for uri in [
            "spiffe://dev/broker",
            "spiffe://dev/broker/",
            "spiffe:///broker/x",
            "spiffe://dev//x",
            "spiffe://dev/broker/../x",
            "spiffe://dev/broker/%2e",
            "https://dev/broker/x",
        ] {
            assert_eq!(parse_spiffe(uri), None, "{uri}");
        }
    }

    fn read(options: &ClientOptions) -> Result<Option<Arc<Identity>>> {
        IdentityLoader::default().read(options, &crate::connection::Environment::default().crypto)
    }

    #[test]
    fn error_names_an_unreadable_identity_file() {
        let options = ClientOptions {
            ca: Some(PemSource::File("/none/ca.pem".into())),
            cert: Some(PemSource::File("/none/cert.pem".into())),
            key: Some(PemSource::File("/none/key.pem".into())),
            ..ClientOptions::default()
        };
        let error = read(&options).unwrap_err();
        assert!(error.to_string().contains("/none/ca.pem"), "{error}");
        assert!(error.help().unwrap().contains("client.ca_file"));
    }

    #[test]
    fn error_for_a_missing_option_names_the_variable() {
        let error = read(&ClientOptions::default()).unwrap_err();
        assert_eq!(error.code(), ErrorCode::IDENTITY_FILES);
        assert!(error.help().unwrap().contains("QUORATE_CLIENT__CA_FILE"));
    }
}
