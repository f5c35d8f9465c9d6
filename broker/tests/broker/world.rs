//! Brokers with certificates and data directories, and their clients.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_broker::Broker;
use quorate_certs::{Initialised, Issued, Role};
use quorate_protocol::{ClusterStatus, ClusterStatusRequest, Op};
use quorate_tests::{
    InProcess, RunningBroker, broker_name, client_builder, eventually, now, servers,
    with_long_timeouts,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;

use crate::client::Client;

/// A runtime like that of `quorate serve`. Dropping it kills all of its tasks.
pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Brokers, and clients that send them single frames.
#[derive(Clone)]
pub(crate) struct Site(InProcess);

impl Deref for Site {
    type Target = InProcess;

    fn deref(&self) -> &InProcess {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut InProcess {
        &mut self.0
    }
}

impl Site {
    /// Prepares `count` brokers and starts none.
    pub(crate) fn of(count: u16) -> Self {
        Self(InProcess::of(count))
    }

    pub(crate) fn new() -> Self {
        Self(InProcess::single("test"))
    }

    /// A site with these settings instead of the defaults.
    pub(crate) fn with(settings: &[(&str, &str)]) -> Self {
        let settings = settings.iter();
        settings.fold(Self::new(), |site, (key, value)| {
            site.with_setting(key, value)
        })
    }

    pub(crate) fn with_setting(&self, key: &str, value: &str) -> Self {
        Self(self.0.with_setting(key, value))
    }

    pub(crate) fn with_fixed_address(&self) -> Self {
        Self(self.0.with_fixed_address())
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.files.data_dir(1)
    }

    /// A new certificate for the broker, in files of its own.
    pub(crate) fn issue_certificate(&self, lifetime: Duration) -> Issued {
        let issued = self.files.issue(Role::Broker, "one", |request| {
            request.ttl = Some(lifetime);
            request.out = Some(self.files.dir.path().join("renewed"));
        });
        issued.unwrap()
    }

    /// Issues a certificate with another lifetime to a broker, for its next start.
    pub(crate) fn replace_certificate(&mut self, id: u16, lifetime: Duration) {
        let issued = self.files.issue(Role::Broker, &broker_name(id), |request| {
            request.ttl = Some(lifetime);
            request.out = Some(self.files.dir.path().join(format!("certificate-{id}")));
        });
        self.files_mut().certificates.brokers[usize::from(id) - 1] = issued.unwrap();
    }

    pub(crate) fn now(&self) -> SystemTime {
        now()
    }

    /// The directory with the cluster's CAs.
    pub(crate) fn authorities(&self) -> &std::path::Path {
        &self.files.certificates.dir
    }

    /// How much longer the administrator's certificate is valid.
    pub(crate) fn admin_lifetime(&self) -> Duration {
        self.files
            .certificates
            .admin
            .not_after
            .duration_since(now())
            .unwrap()
    }

    /// The files with the CA, the certificate and the key of an administrator.
    pub(crate) fn admin_files(&self) -> (PathBuf, PathBuf, PathBuf) {
        let admin = &self.files.certificates.admin;
        (
            admin.ca_file.clone(),
            admin.cert_file.clone(),
            admin.key_file.clone().unwrap(),
        )
    }

    pub(crate) fn tls(&self) -> rustls::ClientConfig {
        tls_of(&self.files.certificates)
    }

    /// A connected and greeted client.
    pub(crate) async fn client(&self, address: SocketAddr) -> Client {
        Client::connect(self.tls(), address).await
    }

    /// Such a client at each of these brokers.
    pub(crate) async fn clients(&self, runs: &[RunningBroker]) -> Vec<Client> {
        let mut clients = Vec::new();
        for run in runs {
            clients.push(self.client(run.client).await);
        }
        clients
    }

    /// The Rust client at these brokers, with a new certificate of a client with this name.
    pub(crate) async fn application_of(
        &self,
        runs: &[RunningBroker],
        name: &str,
    ) -> quorate::Client {
        let out = Some(TempDir::new_in(&self.files.dir).unwrap().keep());
        let issued = self.files.issue(Role::Client, name, |new| new.out = out);
        client_builder(&issued.unwrap(), &servers(runs))
            .await
            .unwrap()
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

/// A broker with one client, for tests that need no more.
pub(crate) async fn broker_and_client(site: &Site) -> (Broker, Client) {
    let broker = site.start().await;
    let client = site.client(broker.client_address()).await;
    (broker, client)
}

/// The Rust client, with the administrator's identity.
pub(crate) async fn connect(site: &Site, address: SocketAddr) -> quorate::Client {
    let (ca, cert, key) = site.admin_files();
    let builder = with_long_timeouts(quorate::Client::builder())
        .servers(&format!("quorate://{address}"))
        .ca_file(ca)
        .cert_file(cert)
        .key_file(key);
    builder.await.unwrap()
}

/// A broker with these topics, and the Rust client.
pub(crate) async fn broker_with(site: &Site, topics: &[&str]) -> (Broker, quorate::Client) {
    let broker = site.start().await;
    let client = connect(site, broker.client_address()).await;
    for topic in topics {
        client.admin().create_topic(topic).await.unwrap();
    }
    (broker, client)
}

/// Waits until the status of the cluster meets a condition, and returns it.
pub(crate) async fn status_when(
    client: &mut Client,
    wanted: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    let request = ClusterStatusRequest {
        partitions: true,
        after: None,
    };
    eventually("the wanted status", async || {
        Some(client.ask(Op::CLUSTER_STATUS, &request).await).filter(&wanted)
    })
    .await
}
