//! Creates both CAs of a new cluster, the certificates of its brokers and that of an administrator.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rcgen::{CertificateParams, KeyPair};

use crate::authority::{
    Authority, AuthorityCertificate, IssueError, IssueRequest, Issued, ListedAuthority,
};
use crate::files::NewFiles;
use crate::identity::Role;
use crate::inspect::key_matches;
use crate::template::{AuthorityKind, CA_LIFETIME, Validity};
use crate::{authority, identity, template};

/// The name of the first administrator.
const FIRST_ADMIN: &str = "admin";

/// Why the certificates of a cluster cannot be created. No file was written.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// A certificate cannot be created or written.
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// Two brokers of the same name.
    #[error("broker `{0}` is named twice")]
    DuplicateBroker(String),
}

/// A broker of the new cluster.
#[derive(Clone, Debug)]
pub struct BrokerRequest {
    /// Its name.
    pub name: String,
    /// Host names and addresses at which it is reached.
    pub hosts: Vec<String>,
}

/// A new cluster.
#[derive(Clone, Debug)]
pub struct InitRequest {
    /// The cluster's name: the trust domain of every certificate.
    pub cluster: String,
    /// The directory for CAs and certificates.
    pub out: PathBuf,
    /// The first brokers.
    pub brokers: Vec<BrokerRequest>,
    /// Marks the CAs as development CAs, which brokers accept on loopback only.
    pub development: bool,
    /// The present time.
    pub now: SystemTime,
}

/// The files of a new cluster.
#[derive(Clone, Debug)]
pub struct Initialised {
    /// The cluster's name.
    pub cluster: String,
    /// The directory.
    pub dir: PathBuf,
    /// The CA certificate for brokers.
    pub peer_ca: PathBuf,
    /// The CA certificate for clients, administrators and gateways.
    pub client_ca: PathBuf,
    /// The brokers' certificates, as requested.
    pub brokers: Vec<Issued>,
    /// The first administrator's certificate.
    pub admin: Issued,
}

/// Creates the CAs and first certificates of a cluster. Writes all files or none.
///
/// # Errors
/// A name or host is not valid, or a file exists.
pub fn init(request: &InitRequest) -> Result<Initialised, InitError> {
    identity::check_cluster(&request.cluster).map_err(IssueError::from)?;
    let mut files = NewFiles::default();
    let (peer_key, peer) = authority(request, AuthorityKind::Peer, &mut files)?;
    let (client_key, client) = authority(request, AuthorityKind::Client, &mut files)?;
    let peer_ca = peer.path.clone();
    let client_ca = client.path.clone();
    let authority = Authority::assemble(&request.out, &request.cluster, peer, client);
    let mut brokers: Vec<Issued> = Vec::with_capacity(request.brokers.len());
    for broker in &request.brokers {
        let leaf = leaf(
            Role::Broker,
            &broker.name,
            broker.hosts.clone(),
            request.now,
        );
        let issued = add(&authority, &leaf, &peer_key, &mut files)?;
        if brokers.iter().any(|earlier| earlier.dir == issued.dir) {
            return Err(InitError::DuplicateBroker(broker.name.clone()));
        }
        brokers.push(issued);
    }
    let leaf = leaf(Role::Admin, FIRST_ADMIN, Vec::new(), request.now);
    let admin = add(&authority, &leaf, &client_key, &mut files)?;
    files.write().map_err(IssueError::from)?;
    let cluster = request.cluster.clone();
    let dir = request.out.clone();
    Ok(Initialised {
        cluster,
        dir,
        peer_ca,
        client_ca,
        brokers,
        admin,
    })
}

/// The cluster for which [`init`] has finished in this directory. `None` if a file is missing or
/// damaged, as after an interrupted run.
#[must_use]
pub fn initialised_cluster(dir: &Path) -> Option<String> {
    let authority = Authority::load(dir).ok()?;
    let can_sign = |role| authority.signing_key(AuthorityKind::of(role), role).is_ok();
    let admin = dir.join(Role::Admin.dir()).join(FIRST_ADMIN);
    let is_complete = can_sign(Role::Broker)
        && can_sign(Role::Client)
        && admin.join("ca.pem").is_file()
        && key_matches(&admin.join("cert.pem"), &admin.join("key.pem")).ok()?;
    is_complete.then(|| authority.cluster().to_owned())
}

fn authority(
    request: &InitRequest,
    kind: AuthorityKind,
    files: &mut NewFiles,
) -> Result<(KeyPair, AuthorityCertificate), IssueError> {
    let validity = Validity::starting(request.now, CA_LIFETIME)
        .ok_or_else(|| IssueError::Crypto("the CA would expire after the year 9999".to_owned()))?;
    let key = template::generate_key()?;
    let params: CertificateParams =
        template::authority(kind, &request.cluster, request.development, validity)?;
    let certificate = params.self_signed(&key)?;
    let (pem, der) = (certificate.pem(), certificate.der().clone());
    let signer = ListedAuthority { der, validity };
    let path = authority::certificate_path(&request.out, kind);
    files.private(
        &authority::key_path(&request.out, kind),
        &key.serialize_pem(),
    );
    files.public(&path, &pem);
    Ok((
        key,
        AuthorityCertificate {
            path,
            pem,
            listed: vec![signer.clone()],
            signer,
        },
    ))
}

fn leaf(role: Role, name: &str, sans: Vec<String>, now: SystemTime) -> IssueRequest {
    IssueRequest {
        role,
        name: name.to_owned(),
        sans,
        ttl: None,
        csr: None,
        out: None,
        now,
    }
}

fn add(
    authority: &Authority,
    request: &IssueRequest,
    key: &KeyPair,
    files: &mut NewFiles,
) -> Result<Issued, IssueError> {
    let checked = authority.checked(request)?;
    let (issued, leaf_files) = authority.sign(request, checked, key)?;
    files.extend(leaf_files);
    Ok(issued)
}
