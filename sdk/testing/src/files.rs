//! What the brokers of one cluster have on disk: certificates, configuration files and data
//! directories.

use std::collections::BTreeMap;
use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_broker::Environment;
use quorate_broker::config::Config;
use quorate_certs::{
    Authority, BrokerRequest, InitRequest, Initialised, IssueRequest, Issued, Role,
};
use tempfile::{NamedTempFile, TempDir};
use toml::{Table, Value};

use crate::error::Error;

/// The loopback interface, with a port that the kernel chooses.
pub(crate) const ANY_PORT: &str = "127.0.0.1:0";

/// The files of brokers with the ids from 1, in a temporary directory. They outlive each run of a
/// broker.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClusterFiles {
    /// The directory.
    pub dir: TempDir,
    /// The CAs, and the certificates that the brokers use from their next start on.
    pub certificates: Initialised,
}

impl ClusterFiles {
    /// The cluster `test`, with this many brokers on the loopback interface.
    ///
    /// # Errors
    /// The directory or the certificates cannot be created.
    pub fn of(brokers: u16) -> Result<Self, Error> {
        let brokers = (1..=brokers).map(|id| on_loopback(broker_name(id)));
        Self::new("test", brokers.collect(), true)
    }

    /// A cluster of one broker on the loopback interface, whose certificate has the name `one`.
    ///
    /// # Errors
    /// The directory or the certificates cannot be created.
    pub fn single(cluster: &str) -> Result<Self, Error> {
        Self::new(cluster, vec![on_loopback("one".to_owned())], true)
    }

    /// A cluster of these brokers. `development` is as in [`InitRequest`].
    ///
    /// # Errors
    /// The directory or the certificates cannot be created.
    pub fn new(
        cluster: &str,
        brokers: Vec<BrokerRequest>,
        development: bool,
    ) -> Result<Self, Error> {
        let dir = TempDir::with_prefix("quorate-test-")?;
        let certificates = quorate_certs::init(&InitRequest {
            cluster: cluster.to_owned(),
            out: dir.path().join("certificates"),
            brokers,
            development,
            now: now(),
        })?;
        Ok(Self { dir, certificates })
    }

    /// The data directory of a broker, unless a setting names another.
    #[must_use]
    pub fn data_dir(&self, id: u16) -> PathBuf {
        self.dir.path().join(format!("data-{id}"))
    }

    /// Issues a certificate that is valid from now on, and for the loopback interface if it is a
    /// broker's, unless `change` says otherwise.
    ///
    /// # Errors
    /// The CA refuses the request, or its files cannot be used.
    pub fn issue(
        &self,
        role: Role,
        name: &str,
        change: impl FnOnce(&mut IssueRequest),
    ) -> io::Result<Issued> {
        let mut request = IssueRequest {
            role,
            name: name.to_owned(),
            sans: match role {
                Role::Broker => loopback_hosts(),
                _ => Vec::new(),
            },
            ttl: None,
            csr: None,
            out: None,
            now: now(),
        };
        change(&mut request);
        let authority = Authority::load(&self.certificates.dir).map_err(io::Error::other)?;
        authority.issue(&request).map_err(io::Error::other)
    }

    /// Writes the configuration file of a broker, and returns its path. `peers` has the id and the
    /// address of each `[[peers]]`. The kernel chooses the ports, unless settings name them.
    ///
    /// # Errors
    /// There is no such broker, or the file cannot be written.
    pub fn write_config(&self, id: u16, peers: &[(u16, String)]) -> Result<PathBuf, Error> {
        let index = usize::from(id).checked_sub(1);
        let issued = index.and_then(|index| self.certificates.brokers.get(index));
        let issued = issued.ok_or(Error::UnknownBroker(id))?;
        let node = table([
            ("id", i64::from(id).into()),
            ("name", broker_name(id).into()),
            ("cluster", self.certificates.cluster.as_str().into()),
            ("data_dir", text(&self.data_dir(id)).into()),
            ("initial_access", "open".into()),
        ]);
        let listeners = table([("client", ANY_PORT.into()), ("peer", ANY_PORT.into())]);
        let tls = [
            ("peer_ca_file", Some(&issued.ca_file)),
            ("client_ca_file", issued.client_ca_file.as_ref()),
            ("cert_file", Some(&issued.cert_file)),
            ("key_file", issued.key_file.as_ref()),
        ];
        let tls = tls.map(|(key, file)| Some((key, text(file?).into())));
        let mut config = table([
            ("node", node.into()),
            ("listeners", listeners.into()),
            ("tls", table(tls.into_iter().flatten()).into()),
        ]);
        if !peers.is_empty() {
            let peers = peers.iter().map(|(id, address)| {
                Value::Table(table([
                    ("id", i64::from(*id).into()),
                    ("name", broker_name(*id).into()),
                    ("addr", address.as_str().into()),
                ]))
            });
            config.insert("peers".to_owned(), Value::Array(peers.collect()));
        }
        // Renamed into place, because a broker that is starting may be reading the file.
        let mut file = NamedTempFile::new_in(&self.dir)?;
        file.write_all(config.to_string().as_bytes())?;
        let path = self.dir.path().join(format!("{}.toml", broker_name(id)));
        file.persist(&path).map_err(io::Error::from)?;
        Ok(path)
    }

    /// The configuration of a broker: its file, overridden by `settings`.
    ///
    /// # Errors
    /// As for [`Self::write_config`], or a setting is wrong.
    pub fn config(
        &self,
        id: u16,
        peers: &[(u16, String)],
        settings: &BrokerSettings,
    ) -> Result<Config, Error> {
        let file = self.write_config(id, peers)?;
        let flags: Vec<_> = settings.clone().into_iter().collect();
        Config::load(Some(&file), [], &flags).map_err(Error::Settings)
    }
}

/// Settings that override a broker's configuration file, as `--set` does.
pub type BrokerSettings = BTreeMap<String, String>;

/// The options of a client with this identity.
#[must_use]
pub fn client_options(identity: &Issued, servers: &str) -> [(&'static str, String); 4] {
    // Only a certificate for a signing request has no key file; the client then reports that it
    // lacks one.
    let key_file = identity.key_file.as_deref().map(text).unwrap_or_default();
    [
        ("client.servers", servers.to_owned()),
        ("client.ca_file", text(&identity.ca_file)),
        ("client.cert_file", text(&identity.cert_file)),
        ("client.key_file", key_file),
    ]
}

/// A client with this identity, whose options can be changed before it connects.
pub fn client_builder(identity: &Issued, servers: &str) -> quorate::ClientBuilder {
    let options = client_options(identity, servers).into_iter();
    options.fold(quorate::Client::builder(), |builder, (name, value)| {
        builder.set(name, &value)
    })
}

/// The same options as environment variables, for other programs.
#[must_use]
pub fn client_variables(options: [(&str, String); 4]) -> [(String, String); 4] {
    options.map(|(name, value)| {
        let name = name.to_uppercase().replace('.', "__");
        (format!("QUORATE_{name}"), value)
    })
}

/// The name of a broker.
#[must_use]
pub fn broker_name(id: u16) -> String {
    format!("broker-{id}")
}

/// The time of the machine's wall clock.
#[must_use]
pub fn now() -> SystemTime {
    let micros = Environment::machine().clock.now_micros();
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}

fn on_loopback(name: String) -> BrokerRequest {
    BrokerRequest {
        name,
        hosts: loopback_hosts(),
    }
}

fn loopback_hosts() -> Vec<String> {
    vec!["localhost".to_owned(), "127.0.0.1".to_owned()]
}

fn table(entries: impl IntoIterator<Item = (&'static str, Value)>) -> Table {
    let entries = entries.into_iter();
    entries
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

/// Paths of temporary directories are text, unless `TMPDIR` is not: the broker then reports a
/// missing file.
fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
