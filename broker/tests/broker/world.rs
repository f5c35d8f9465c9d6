//! A broker with certificates and a data directory, and its clients.

use std::future::IntoFuture;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, StartError};
use quorate_certs::{
    Authority, BrokerRequest, InitRequest, Initialised, IssueRequest, Issued, Role,
};
use quorate_storage::DiskStorage;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;

use crate::client::Client;

/// The longest wait of a test. No step of a passing test takes that long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

/// Waits for a future, and fails after [`PATIENCE`].
pub(crate) async fn within<F: IntoFuture>(future: F) -> F::Output {
    tokio::time::timeout(PATIENCE, future.into_future())
        .await
        .expect("it happens in time")
}

/// A runtime like that of `quorate serve`. Dropping it kills all of its tasks.
pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// The certificates and the directory of a broker. They outlive each run of it.
#[derive(Clone)]
pub(crate) struct Site {
    dir: Arc<TempDir>,
    certificates: Initialised,
    settings: Vec<(String, String)>,
    disk: Arc<DiskStorage>,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self::with(&[])
    }

    /// A site with these settings instead of the defaults.
    pub(crate) fn with(settings: &[(&str, &str)]) -> Self {
        let dir = TempDir::new().unwrap();
        let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let request = InitRequest {
            cluster: "test".to_owned(),
            out: dir.path().join("pki"),
            brokers: vec![BrokerRequest {
                name: "one".to_owned(),
                hosts,
            }],
            development: true,
            now: now(),
        };
        let certificates = quorate_certs::init(&request).unwrap();
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self {
            dir: Arc::new(dir),
            certificates,
            settings: settings.iter().map(owned).collect(),
            disk: Arc::default(),
        }
    }

    /// The same site with one more setting.
    pub(crate) fn with_setting(&self, key: &str, value: &str) -> Self {
        let mut site = self.clone();
        site.settings.push((key.to_owned(), value.to_owned()));
        site
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn config(&self) -> Config {
        let issued = &self.certificates.brokers[0];
        let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
        let mut flags: Vec<(String, String)> = [
            ("node.id", "1".to_owned()),
            ("node.cluster", "test".to_owned()),
            ("node.data_dir", path(&self.data_dir())),
            ("listeners.client", "127.0.0.1:0".to_owned()),
            ("listeners.peer", "127.0.0.1:0".to_owned()),
            ("tls.peer_ca_file", path(&issued.ca_file)),
            (
                "tls.client_ca_file",
                path(issued.client_ca_file.as_ref().unwrap()),
            ),
            ("tls.cert_file", path(&issued.cert_file)),
            ("tls.key_file", path(issued.key_file.as_ref().unwrap())),
        ]
        .map(|(key, value)| (key.to_owned(), value))
        .to_vec();
        for (key, value) in &self.settings {
            flags.retain(|(set, _)| set != key);
            flags.push((key.clone(), value.clone()));
        }
        Config::load(None, [], &flags).unwrap()
    }

    pub(crate) async fn try_start(&self, mode: InitMode) -> Result<Broker, StartError> {
        let environment = Environment {
            storage: Arc::clone(&self.disk) as _,
            ..Environment::machine()
        };
        within(Broker::start(self.config(), mode, environment)).await
    }

    /// Waits until a broker whose runtime was dropped has no more work on its files.
    pub(crate) fn wait_for_files(&self) {
        self.disk.wait_idle();
    }

    pub(crate) async fn start(&self) -> Broker {
        self.try_start(InitMode::Init).await.unwrap()
    }

    /// A new certificate for the broker, in files of its own.
    pub(crate) fn issue_certificate(&self, lifetime: Duration) -> Issued {
        let request = IssueRequest {
            role: Role::Broker,
            name: "one".to_owned(),
            sans: vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
            ttl: Some(lifetime),
            csr: None,
            out: Some(self.dir.path().join("renewed")),
            now: now(),
        };
        let authority = Authority::load(&self.certificates.dir).unwrap();
        authority.issue(&request).unwrap()
    }

    pub(crate) fn now(&self) -> SystemTime {
        now()
    }

    /// The directory with the cluster's CAs.
    pub(crate) fn authorities(&self) -> &std::path::Path {
        &self.certificates.dir
    }

    /// How much longer the administrator's certificate is valid.
    pub(crate) fn admin_lifetime(&self) -> Duration {
        self.certificates
            .admin
            .not_after
            .duration_since(now())
            .unwrap()
    }

    /// The files with the CA, the certificate and the key of an administrator.
    pub(crate) fn admin_files(&self) -> (PathBuf, PathBuf, PathBuf) {
        let admin = &self.certificates.admin;
        (
            admin.ca_file.clone(),
            admin.cert_file.clone(),
            admin.key_file.clone().unwrap(),
        )
    }

    pub(crate) fn tls(&self) -> rustls::ClientConfig {
        tls_of(&self.certificates)
    }

    /// A connected and greeted client.
    pub(crate) async fn client(&self, address: SocketAddr) -> Client {
        within(Client::connect(self.tls(), address)).await
    }
}

/// What an administrator's client connects with.
pub(crate) fn tls_of(certificates: &Initialised) -> rustls::ClientConfig {
    let admin = &certificates.admin;
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(&admin.ca_file).unwrap())
        .unwrap();
    let chain = CertificateDer::pem_file_iter(&admin.cert_file).unwrap();
    let chain = chain.collect::<Result<Vec<_>, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_file(admin.key_file.as_ref().unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    tls.alpn_protocols = vec![b"quorate/1".to_vec()];
    tls
}

fn now() -> SystemTime {
    let micros = Environment::machine().clock.now_micros();
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}

/// A broker with one client, for tests that need no more.
pub(crate) async fn broker_and_client(site: &Site) -> (Broker, Client) {
    let broker = site.start().await;
    let client = site.client(broker.client_address()).await;
    (broker, client)
}
