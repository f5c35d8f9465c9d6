//! Certificates, configuration and data directory of a cluster with one broker.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate::Client;
use quorate_certs::{BrokerRequest, InitRequest, Initialised};
use tempfile::TempDir;

use crate::broker::TestBroker;
use crate::process::{FailedStart, Launch};
use crate::timeouts::within;

/// A cluster of one broker that is not running.
#[derive(Debug)]
pub struct TestCluster {
    dir: TempDir,
    certificates: Initialised,
    settings: Vec<(String, String)>,
    environment: Vec<(String, OsString)>,
    data: PathBuf,
}

impl TestCluster {
    /// A new cluster named `promises`, with default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::named("promises")
    }

    /// A new cluster with this name and default settings.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let request = InitRequest {
            cluster: name.to_owned(),
            out: dir.path().join("certificates"),
            brokers: vec![BrokerRequest {
                name: "broker-1".to_owned(),
                hosts: vec!["127.0.0.1".to_owned()],
            }],
            development: true,
            now: now(),
        };
        Self {
            certificates: quorate_certs::init(&request).unwrap(),
            settings: Vec::new(),
            environment: Vec::new(),
            data: dir.path().join("data"),
            dir,
        }
    }

    /// Adds a setting.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.set(key, value);
        self
    }

    /// Uses this data directory.
    #[must_use]
    pub fn with_data(mut self, data: impl Into<PathBuf>) -> Self {
        self.data = data.into();
        self
    }

    /// Adds an environment variable of the broker.
    #[must_use]
    pub fn with_variable(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Changes a setting; it applies from the next start.
    pub fn set(&mut self, key: &str, value: &str) {
        self.settings.retain(|(known, _)| known != key);
        self.settings.push((key.to_owned(), value.to_owned()));
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data
    }

    /// A temporary directory for other files of the test.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts the broker in an empty or existing data directory.
    pub async fn start(self) -> TestBroker {
        TestBroker::start(self).await
    }

    /// Expects that the broker does not start.
    pub async fn expect_failed_start(&self, init: bool) -> FailedStart {
        TestBroker::expect_failed_start(self, init).await
    }

    /// A client with the administrator's identity and the options in `set`.
    pub(crate) async fn client(&self, address: &str, set: &[(&str, &str)]) -> Client {
        let admin = &self.certificates.admin;
        let mut builder = Client::builder()
            .servers(&format!("quorate://{address}"))
            .ca_file(&admin.ca_file)
            .cert_file(&admin.cert_file)
            .key_file(admin.key_file.as_ref().unwrap());
        for (key, value) in set {
            builder = builder.set(key, value);
        }
        within(builder)
            .await
            .expect("the broker accepts the administrator")
    }

    /// Writes the configuration file; returns how to start the process.
    pub(crate) fn launch(&self, init: bool, address: &str) -> Launch {
        let file = self.dir.path().join("quorate.toml");
        fs::write(&file, self.configuration(address)).unwrap();
        let mut arguments: Vec<OsString> = vec!["serve".into(), "--json".into()];
        arguments.extend(["--config".into(), file.into()]);
        arguments.extend(["--parent".into(), std::process::id().to_string().into()]);
        if init {
            arguments.push("--init".into());
        }
        for (key, value) in &self.settings {
            arguments.extend(["--set".into(), format!("{key}={value}").into()]);
        }
        Launch {
            prefix: Vec::new(),
            arguments,
            variables: self.environment.clone(),
            log: self.log(),
        }
    }

    /// The file with the standard error of its processes.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.path().join("broker.log")
    }

    fn configuration(&self, address: &str) -> String {
        let issued = self.certificates.brokers.first().unwrap();
        let cluster = &self.certificates.cluster;
        let data = self.data.display();
        let peer_ca = issued.ca_file.display();
        let cert = issued.cert_file.display();
        let client_ca = issued.client_ca_file.as_ref().unwrap().display();
        let key = issued.key_file.as_ref().unwrap().display();
        format!(
            "[node]\nid = 1\nname = 'broker-1'\ncluster = '{cluster}'\ndata_dir = '{data}'\n\
             [listeners]\nclient = '{address}'\npeer = '127.0.0.1:0'\n\
             [tls]\npeer_ca_file = '{peer_ca}'\nclient_ca_file = '{client_ca}'\n\
             cert_file = '{cert}'\nkey_file = '{key}'\n\
             [logging]\nformat = 'json'\n"
        )
    }
}

impl Default for TestCluster {
    fn default() -> Self {
        Self::new()
    }
}

/// The time of the wall clock.
#[expect(
    clippy::disallowed_methods,
    reason = "certificates are valid from now on"
)]
#[must_use]
pub fn now() -> SystemTime {
    SystemTime::now()
}
