//! Issues certificates with the CAs in one directory.
//!
//! Identity and usages come from the request. Only the public key of a CSR is used.
//!
//! While a CA is being replaced, its file lists the new and the old certificate. The one that
//! belongs to the private key signs.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{Issuer, KeyPair, PublicKeyData, SubjectPublicKeyInfo};
use rustls_pki_types::CertificateDer;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::files::{KeyFileError, NewFiles, WriteError};
use crate::identity::{Identity, NameError, Role};
use crate::template::{AuthorityKind, Host, Validity};
use crate::{files, inspect, template};

/// Why the CAs in a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A CA certificate does not exist.
    #[error("{} does not exist; create it with `quorate cert init`", .0.display())]
    Missing(PathBuf),
    /// An I/O error occurred.
    #[error("cannot read {}: {source}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is not the expected CA certificate.
    #[error("{} is not the {expected} of a Quorate cluster: {why}", .path.display())]
    NotThisAuthority {
        /// The file.
        path: PathBuf,
        /// `peer CA` or `client CA`.
        expected: &'static str,
        /// What is wrong with it.
        why: String,
    },
    /// The two CAs belong to different clusters.
    #[error("{} has the CAs of two clusters, `{peer}` and `{client}`", .dir.display())]
    TwoClusters {
        /// The directory.
        dir: PathBuf,
        /// Cluster of the peer CA.
        peer: String,
        /// Cluster of the client CA.
        client: String,
    },
}

/// Why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A name is not valid in an identity.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A host name or address is not valid.
    #[error("`{0}` is neither a host name nor an address (no port, no wildcard)")]
    Host(String),
    /// A broker's certificate needs a host, so that clients can verify it.
    #[error(
        "broker `{0}` needs at least one host name or address at which clients reach it (--san)"
    )]
    NoHost(String),
    /// Only certificates of brokers have hosts.
    #[error(
        "a {0} certificate has no host names, because only brokers accept connections (drop --san)"
    )]
    HostsNotAllowed(Role),
    /// The lifetime is shorter than a second.
    #[error("the lifetime must be at least one second")]
    LifetimeTooShort,
    /// The certificate would expire after its CA.
    #[error("the certificate would expire after the {authority} in {}; use a shorter lifetime (--ttl) or create new CAs", .path.display())]
    BeyondAuthority {
        /// `peer CA` or `client CA`.
        authority: &'static str,
        /// The CA's certificate.
        path: PathBuf,
    },
    /// The private key of the CA cannot be used.
    #[error("{role} certificates are issued by the {authority} only: {source}")]
    AuthorityKey {
        /// The role asked for.
        role: Role,
        /// `peer CA` or `client CA`.
        authority: &'static str,
        /// What is wrong with the key.
        source: KeyFileError,
    },
    /// The private key does not belong to the CA certificate.
    #[error("{} is not the private key of {}", .key.display(), .certificate.display())]
    KeyMismatch {
        /// The key file.
        key: PathBuf,
        /// The certificate file.
        certificate: PathBuf,
    },
    /// The certificate signing request cannot be used.
    #[error("cannot use the certificate signing request: {0}")]
    Csr(String),
    /// The certificate to renew was issued by another CA, or cannot be read.
    #[error("the certificate was not issued by the {authority} in {}", .path.display())]
    IssuedElsewhere {
        /// `peer CA` or `client CA`.
        authority: &'static str,
        /// The CA's certificate.
        path: PathBuf,
    },
    /// The certificate to renew is valid as long as its CA.
    #[error("the {authority} in {} expires no later than the certificate: create new CAs", .path.display())]
    AuthorityExpires {
        /// `peer CA` or `client CA`.
        authority: &'static str,
        /// The CA's certificate.
        path: PathBuf,
    },
    /// The CA has expired, or is not valid yet.
    #[error("the {authority} in {} is not valid at this time: check the clock of this machine, or create new CAs", .path.display())]
    AuthorityNotValid {
        /// `peer CA` or `client CA`.
        authority: &'static str,
        /// The CA's certificate.
        path: PathBuf,
    },
    /// The certificate to renew cannot be read.
    #[error(transparent)]
    Read(#[from] inspect::InspectError),
    /// The files could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The cryptography library failed.
    #[error("cannot create the certificate: {0}")]
    Crypto(String),
}

impl From<rcgen::Error> for IssueError {
    fn from(error: rcgen::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}

/// The properties of a new certificate.
#[derive(Clone, Debug)]
pub struct IssueRequest {
    /// The role of the holder.
    pub role: Role,
    /// The holder's name.
    pub name: String,
    /// Host names and addresses: at least one for a broker, none for other roles.
    pub sans: Vec<String>,
    /// Default: 30 days for brokers, 7 days for others.
    pub ttl: Option<Duration>,
    /// A signing request (PKCS#10, PEM) with the public key; without it a key is created.
    pub csr: Option<String>,
    /// The directory of the new files [default: named after role and name, in the CA directory].
    pub out: Option<PathBuf>,
    /// The present time.
    pub now: SystemTime,
}

/// An issued certificate and its files.
#[derive(Clone, Debug)]
pub struct Issued {
    /// `spiffe://CLUSTER/ROLE/NAME`.
    pub identity: String,
    /// The directory of the files.
    pub dir: PathBuf,
    /// The CA certificate that verifies brokers.
    pub ca_file: PathBuf,
    /// The CA certificate that verifies clients; only for brokers.
    pub client_ca_file: Option<PathBuf>,
    /// The certificate.
    pub cert_file: PathBuf,
    /// The private key; `None` with a CSR, because its owner has the key.
    pub key_file: Option<PathBuf>,
    /// Lower-case hexadecimal.
    pub serial: String,
    /// Start of validity.
    pub not_before: SystemTime,
    /// End of validity.
    pub not_after: SystemTime,
    /// Host names and addresses.
    pub sans: Vec<String>,
}

/// The certificate file of a CA.
#[derive(Clone, Debug)]
pub(crate) struct AuthorityCertificate {
    pub(crate) path: PathBuf,
    /// The whole file.
    pub(crate) pem: String,
    /// The CA that signs.
    pub(crate) signer: ListedAuthority,
    /// That one, and those that it replaces or that will replace it.
    pub(crate) listed: Vec<ListedAuthority>,
}

/// One CA in a certificate file.
#[derive(Clone, Debug)]
pub(crate) struct ListedAuthority {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) validity: Validity,
}

/// Both CAs of a cluster. Their private keys are not kept in memory.
#[derive(Clone, Debug)]
pub struct Authority {
    dir: PathBuf,
    cluster: String,
    peer: AuthorityCertificate,
    client: AuthorityCertificate,
}

impl Authority {
    /// Reads the two CA certificates of `dir`.
    ///
    /// # Errors
    /// A certificate is missing, is not a CA, is the other CA, or belongs to another cluster.
    pub fn load(dir: &Path) -> Result<Self, LoadError> {
        let (peer_cluster, peer) = load_certificate(dir, AuthorityKind::Peer)?;
        let (client_cluster, client) = load_certificate(dir, AuthorityKind::Client)?;
        if peer_cluster != client_cluster {
            let dir = dir.to_owned();
            return Err(LoadError::TwoClusters {
                dir,
                peer: peer_cluster,
                client: client_cluster,
            });
        }
        Ok(Self {
            dir: dir.to_owned(),
            cluster: peer_cluster,
            peer,
            client,
        })
    }

    /// Combines two new CAs.
    pub(crate) fn assemble(
        dir: &Path,
        cluster: &str,
        peer: AuthorityCertificate,
        client: AuthorityCertificate,
    ) -> Self {
        Self {
            dir: dir.to_owned(),
            cluster: cluster.to_owned(),
            peer,
            client,
        }
    }

    /// The cluster's name, which is the trust domain of its certificates.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Issues a certificate and writes its files. Existing files are never overwritten.
    ///
    /// # Errors
    /// The request is not valid, the CA cannot sign, or a file exists.
    pub fn issue(&self, request: &IssueRequest) -> Result<Issued, IssueError> {
        let checked = self.checked(request)?;
        let kind = AuthorityKind::of(request.role);
        let key = self.signing_key(kind, request.role)?;
        let (issued, files) = self.sign(request, checked, &key)?;
        files.write()?;
        Ok(issued)
    }

    /// Checks the request.
    pub(crate) fn checked(&self, request: &IssueRequest) -> Result<CheckedRequest, IssueError> {
        let identity = Identity::new(&self.cluster, request.role, &request.name)?;
        let hosts = hosts(request)?;
        let kind = AuthorityKind::of(request.role);
        let lifetime = request
            .ttl
            .unwrap_or_else(|| template::default_lifetime(request.role));
        if lifetime < Duration::from_secs(1) {
            return Err(IssueError::LifetimeTooShort);
        }
        let authority = self.certificate(kind);
        let validity = Validity::starting(request.now, lifetime)
            .filter(|validity| validity.not_after <= authority.signer.validity.not_after)
            .ok_or_else(|| IssueError::BeyondAuthority {
                authority: kind.common_name(),
                path: authority.path.clone(),
            })?;
        Ok(CheckedRequest {
            identity,
            hosts,
            validity,
        })
    }

    /// Creates the certificate and its files, which are not written yet.
    pub(crate) fn sign(
        &self,
        request: &IssueRequest,
        checked: CheckedRequest,
        authority_key: &KeyPair,
    ) -> Result<(Issued, NewFiles), IssueError> {
        let (certificate, serial, key) = match &request.csr {
            Some(csr) => {
                let public = csr_public_key(csr)?;
                let (certificate, serial) = self.certify(&checked, &public, authority_key)?;
                (certificate, serial, None)
            }
            None => {
                let key = template::generate_key()?;
                let (certificate, serial) = self.certify(&checked, &key, authority_key)?;
                (certificate, serial, Some(key))
            }
        };
        let issued = self.describe(request, &checked, &serial);
        let files = self.leaf_files(&issued, &certificate, key.as_ref());
        Ok((issued, files))
    }

    /// Signs a certificate for a public key. Returns it as PEM, and its serial number.
    pub(crate) fn certify(
        &self,
        checked: &CheckedRequest,
        key: &impl PublicKeyData,
        authority_key: &KeyPair,
    ) -> Result<(String, [u8; 16]), IssueError> {
        let serial = random_serial()?;
        let params = template::leaf(&checked.identity, &checked.hosts, checked.validity, &serial)?;
        let authority = self.certificate(AuthorityKind::of(checked.identity.role()));
        let issuer = Issuer::from_ca_cert_der(&authority.signer.der, authority_key)?;
        Ok((params.signed_by(key, &issuer)?.pem(), serial))
    }

    fn describe(&self, request: &IssueRequest, checked: &CheckedRequest, serial: &[u8]) -> Issued {
        let default = || self.dir.join(request.role.dir()).join(&request.name);
        let dir = request.out.clone().unwrap_or_else(default);
        let broker = request.role == Role::Broker;
        Issued {
            identity: checked.identity.to_string(),
            ca_file: dir.join("ca.pem"),
            client_ca_file: broker.then(|| dir.join("client-ca.pem")),
            cert_file: dir.join("cert.pem"),
            key_file: request.csr.is_none().then(|| dir.join("key.pem")),
            serial: inspect::hexadecimal(serial),
            not_before: checked.validity.not_before,
            not_after: checked.validity.not_after,
            sans: checked.hosts.iter().map(ToString::to_string).collect(),
            dir,
        }
    }

    fn leaf_files(&self, issued: &Issued, certificate: &str, key: Option<&KeyPair>) -> NewFiles {
        let mut files = NewFiles::default();
        if let (Some(path), Some(key)) = (&issued.key_file, key) {
            files.private(path, &key.serialize_pem());
        }
        files.public(&issued.cert_file, certificate);
        files.public(&issued.ca_file, &self.peer.pem);
        if let Some(path) = &issued.client_ca_file {
            files.public(path, &self.client.pem);
        }
        files
    }

    pub(crate) const fn certificate(&self, kind: AuthorityKind) -> &AuthorityCertificate {
        match kind {
            AuthorityKind::Peer => &self.peer,
            AuthorityKind::Client => &self.client,
        }
    }

    pub(crate) fn signing_key(
        &self,
        kind: AuthorityKind,
        role: Role,
    ) -> Result<KeyPair, IssueError> {
        let path = key_path(&self.dir, kind);
        let der = files::read_key_file(&path).map_err(|source| IssueError::AuthorityKey {
            role,
            authority: kind.common_name(),
            source,
        })?;
        let certificate = self.certificate(kind);
        let mismatch = || IssueError::KeyMismatch {
            key: path.clone(),
            certificate: certificate.path.clone(),
        };
        let key = KeyPair::try_from(&der).map_err(|_| mismatch())?;
        if !inspect::has_key(&certificate.signer.der, &key) {
            return Err(mismatch());
        }
        Ok(key)
    }
}

/// The content of a new certificate.
pub(crate) struct CheckedRequest {
    pub(crate) identity: Identity,
    pub(crate) hosts: Vec<Host>,
    pub(crate) validity: Validity,
}

/// The certificate file of a CA in `dir`.
pub(crate) fn certificate_path(dir: &Path, kind: AuthorityKind) -> PathBuf {
    dir.join(format!("{}.pem", kind.file_stem()))
}

/// The private key file of a CA in `dir`.
pub(crate) fn key_path(dir: &Path, kind: AuthorityKind) -> PathBuf {
    dir.join(format!("{}.key", kind.file_stem()))
}

fn hosts(request: &IssueRequest) -> Result<Vec<Host>, IssueError> {
    if request.role != Role::Broker && !request.sans.is_empty() {
        return Err(IssueError::HostsNotAllowed(request.role));
    }
    if request.role == Role::Broker && request.sans.is_empty() {
        return Err(IssueError::NoHost(request.name.clone()));
    }
    let parse = |text: &String| {
        Host::parse(text).ok_or_else(|| IssueError::Host(text.escape_default().to_string()))
    };
    request.sans.iter().map(parse).collect()
}

fn load_certificate(
    dir: &Path,
    kind: AuthorityKind,
) -> Result<(String, AuthorityCertificate), LoadError> {
    let path = certificate_path(dir, kind);
    let pem = quorate_pem::read_text_file(&path).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => LoadError::Missing(path.clone()),
        _ => LoadError::Io {
            path: path.clone(),
            source,
        },
    })?;
    let expected = kind.common_name();
    let refuse = |why: String| LoadError::NotThisAuthority {
        path: path.clone(),
        expected,
        why,
    };
    let der = quorate_pem::certificate(pem.as_bytes())
        .map_err(|error| refuse(error.explained(path.display())))?;
    let facts = inspect::authority_facts(&der).map_err(&refuse)?;
    if facts.common_name != expected {
        return Err(refuse(format!(
            "it is the `{}`",
            facts.common_name.escape_default()
        )));
    }
    // The file may also list CAs of others, whose certificates are not renewed here.
    let listed: Vec<_> = quorate_pem::certificates(pem.as_bytes())
        .map_err(|error| refuse(error.explained(path.display())))?
        .into_iter()
        .filter_map(|der| {
            let other = inspect::authority_facts(&der).ok()?;
            let validity = other.validity;
            let is_own = other.cluster == facts.cluster && other.common_name == expected;
            is_own.then_some(ListedAuthority { der, validity })
        })
        .collect();
    let validity = facts.validity;
    // Signing reports a key that cannot be read, or that belongs to none of them.
    let signer = owner_of_key(&listed, &key_path(dir, kind));
    let signer = signer.unwrap_or(ListedAuthority { der, validity });
    Ok((
        facts.cluster,
        AuthorityCertificate {
            path,
            pem,
            signer,
            listed,
        },
    ))
}

fn owner_of_key(listed: &[ListedAuthority], key_file: &Path) -> Option<ListedAuthority> {
    let key = KeyPair::try_from(&files::read_key_file(key_file).ok()?).ok()?;
    let mut owners = listed.iter().filter(|ca| inspect::has_key(&ca.der, &key));
    owners.next().cloned()
}

/// A random positive number of 16 bytes, without leading zeros.
fn random_serial() -> Result<[u8; 16], IssueError> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(|error| IssueError::Crypto(error.to_string()))?;
    let [first, ..] = &mut bytes;
    *first = (*first & 0x7f) | 0x40;
    Ok(bytes)
}

/// The public key of a signing request. Its signature proves that the sender has the private key.
pub(crate) fn csr_public_key(pem: &str) -> Result<SubjectPublicKeyInfo, IssueError> {
    let refuse = |why: &str| IssueError::Csr(why.to_owned());
    let der =
        quorate_pem::signing_request(pem.as_bytes()).map_err(|error| refuse(&error.to_string()))?;
    let (rest, csr) =
        X509CertificationRequest::from_der(&der).map_err(|_| refuse("it is not valid PKCS#10"))?;
    if !rest.is_empty() {
        return Err(refuse("there are extra bytes after it"));
    }
    csr.verify_signature()
        .map_err(|_| refuse("its signature is wrong"))?;
    let key = SubjectPublicKeyInfo::from_der(csr.certification_request_info.subject_pki.raw)
        .map_err(|_| refuse("the type of its key is not supported; use P-256"))?;
    if key.algorithm() != template::KEY_ALGORITHM {
        return Err(refuse("its key must be a P-256 key"));
    }
    Ok(key)
}
