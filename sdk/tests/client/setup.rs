//! A broker with real certificates and a real data directory, and clients for it.

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate::{Client, ClientBuilder};
use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode};
use quorate_certs::{
    Authority, BrokerRequest, InitRequest, Initialised, IssueRequest, Issued, Role,
};
use tempfile::TempDir;

/// The longest wait of a test. No passing test takes that long.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// Fails if `future` takes too long.
pub(crate) async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(WAIT_MAX, future)
        .await
        .expect("the future completes in time")
}

/// Certificates, settings and a data directory, which several brokers can use one after the other.
#[derive(Clone)]
pub(crate) struct BrokerFiles {
    dir: Arc<TempDir>,
    pub(crate) certificates: Initialised,
    settings: Vec<(String, String)>,
}

impl BrokerFiles {
    pub(crate) fn new() -> Self {
        Self::named("test")
    }

    pub(crate) fn named(cluster: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let request = InitRequest {
            cluster: cluster.to_owned(),
            out: dir.path().join("pki"),
            brokers: vec![BrokerRequest {
                name: "one".to_owned(),
                hosts,
            }],
            development: true,
            now: now(),
        };
        Self {
            certificates: quorate_certs::init(&request).unwrap(),
            dir: Arc::new(dir),
            settings: vec![("limits.auto_create_partitions".to_owned(), "1".to_owned())],
        }
    }

    pub(crate) fn with_setting(&self, key: &str, value: &str) -> Self {
        let mut files = self.clone();
        files.settings.retain(|(set, _)| set != key);
        files.settings.push((key.to_owned(), value.to_owned()));
        files
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn config(&self) -> Config {
        let issued = &self.certificates.brokers[0];
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let flags = [
            ("node.id", "1".to_owned()),
            ("node.cluster", self.cluster()),
            ("node.data_dir", text(&self.dir.path().join("data"))),
            ("listeners.client", "127.0.0.1:0".to_owned()),
            ("listeners.peer", "127.0.0.1:0".to_owned()),
            ("tls.peer_ca_file", text(&issued.ca_file)),
            (
                "tls.client_ca_file",
                text(issued.client_ca_file.as_ref().unwrap()),
            ),
            ("tls.cert_file", text(&issued.cert_file)),
            ("tls.key_file", text(issued.key_file.as_ref().unwrap())),
        ];
        let mut flags = flags.map(|(key, value)| (key.to_owned(), value)).to_vec();
        for (key, value) in &self.settings {
            flags.retain(|(set, _)| set != key);
            flags.push((key.clone(), value.clone()));
        }
        Config::load(None, [], &flags).unwrap()
    }

    fn cluster(&self) -> String {
        let identity = &self.certificates.admin.identity;
        let rest = identity.strip_prefix("spiffe://").unwrap();
        rest.split('/').next().unwrap().to_owned()
    }

    pub(crate) async fn start(&self) -> Broker {
        let started = Broker::start(self.config(), InitMode::Init, Environment::machine());
        within(started).await.unwrap()
    }

    /// Issues a certificate for a client. The clock of the CA is ahead by this much.
    pub(crate) fn issue(&self, name: &str, ahead: Duration) -> Issued {
        let authority = Authority::load(&self.certificates.dir).unwrap();
        let request = IssueRequest {
            role: Role::Client,
            name: name.to_owned(),
            sans: Vec::new(),
            ttl: None,
            csr: None,
            out: None,
            now: now() + ahead,
        };
        authority.issue(&request).unwrap()
    }

    /// A client builder with the identity of the administrator.
    pub(crate) fn builder(&self, address: SocketAddr) -> ClientBuilder {
        let admin = &self.certificates.admin;
        Client::builder()
            .servers(&address.to_string())
            .ca_file(&admin.ca_file)
            .cert_file(&admin.cert_file)
            .key_file(admin.key_file.as_ref().unwrap())
    }

    pub(crate) async fn client(&self, address: SocketAddr) -> Client {
        within(self.builder(address).into_future()).await.unwrap()
    }
}

pub(crate) fn now() -> SystemTime {
    let micros = Environment::machine().clock.now_micros();
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}

/// Starts a broker and connects a client.
pub(crate) async fn broker_and_client(files: BrokerFiles) -> (TestBroker, Client) {
    let broker = files.start().await;
    let client = files.client(broker.client_address()).await;
    (
        TestBroker {
            broker,
            _files: files,
        },
        client,
    )
}

/// A broker with the files that it needs.
pub(crate) struct TestBroker {
    pub(crate) broker: Broker,
    _files: BrokerFiles,
}
