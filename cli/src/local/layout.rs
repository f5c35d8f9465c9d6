//! The directory of a local cluster: certificates, configuration and data.

use std::fs::{File, TryLockError};
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{env, fs, io};

use quorate::Client;
use quorate_certs::{Authority, BrokerRequest, InitRequest, IssueRequest, Role};
use quorate_protocol::internal::shell_word;
use toml::{Table, Value};

use crate::failure::Failure;
use crate::local::ports;
use crate::local::ports::{ClusterOptions, ClusterPorts};
use crate::process::clock;

/// The name of every development cluster.
pub(crate) const CLUSTER: &str = "dev";
/// The principal of the first administrator.
pub(crate) const ADMIN: &str = "admin/admin";
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The most directory names to try. Killed processes leave directories behind.
const TEMPORARY_NAMES_MAX: u32 = 1000;
/// Certificates that expire within this time are renewed before the start.
const RENEWED_BEFORE: Duration = Duration::from_secs(24 * 3600);

/// Locked while the cluster runs, so that a second one cannot change its files.
const LOCK: &str = "dev.lock";
/// A file that only the directory of a development cluster has.
const AUTHORITY: &str = "certs/peer-ca.pem";

/// The settings in the configuration files. A broker refuses those that it does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigKeys {
    OfThisVersion,
    /// Without the renewal of certificates, and without tunnels.
    OfEveryVersion,
}

/// The directory of a development cluster.
#[derive(Debug)]
pub(crate) struct Layout {
    root: PathBuf,
    ports: ClusterPorts,
    temporary: bool,
    _lock: File,
}

impl Layout {
    /// Creates the files of a new cluster, in a temporary directory unless `data` names one. If
    /// `data` has a cluster, its files are used.
    pub(crate) fn prepare(data: Option<PathBuf>, options: ClusterOptions) -> Result<Self, Failure> {
        Self::prepare_at(data, options, None)
    }

    /// Like [`prepare`](Self::prepare). With `host`, the brokers of a new cluster listen there.
    /// They then get ordinary CAs, because those for development allow only loopback.
    pub(crate) fn prepare_at(
        data: Option<PathBuf>,
        options: ClusterOptions,
        host: Option<Ipv4Addr>,
    ) -> Result<Self, Failure> {
        let temporary = data.is_none();
        let root = match data {
            Some(data) => make_directory(&data).map(|()| data)?,
            None => make_temporary_directory()?,
        };
        let prepared = Self::prepare_in(&root, temporary, options, host);
        if prepared.is_err() && temporary {
            remove(&root)?;
        }
        prepared
    }

    fn prepare_in(
        root: &Path,
        temporary: bool,
        options: ClusterOptions,
        host: Option<Ipv4Addr>,
    ) -> Result<Self, Failure> {
        let root = fs::canonicalize(root).map_err(|error| Failure::file("open", root, &error))?;
        let made = root.join(AUTHORITY).exists();
        if !made {
            refuse_foreign(&root)?;
        }
        let lock = lock(&root)?;
        let mut ports = if made {
            ClusterPorts::resume(&root, options)?
        } else {
            ClusterPorts::new(options)?
        };
        ports.host = host;
        ports.save(&root)?;
        let layout = Self {
            root,
            ports,
            temporary,
            _lock: lock,
        };
        if made {
            layout.renew()?;
        } else {
            layout.make_certificates()?;
        }
        layout.write_configs(ConfigKeys::OfThisVersion)?;
        if layout.ports.gateway_address(1).is_some() && !layout.tokens_file().exists() {
            layout.make_token()?;
        }
        Ok(layout)
    }

    /// The brokers and their ports.
    pub(crate) const fn ports(&self) -> &ClusterPorts {
        &self.ports
    }

    /// Whether the directory is removed when the cluster stops.
    pub(crate) const fn is_temporary(&self) -> bool {
        self.temporary
    }

    /// Keeps the directory even if it is temporary.
    pub(crate) const fn keep(&mut self) {
        self.temporary = false;
    }

    /// The directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The directory with the administrator's certificate.
    pub(crate) fn admin(&self) -> PathBuf {
        self.authorities().join("admins/admin")
    }

    /// The directory with a broker's certificate.
    pub(crate) fn identity(&self, id: u16) -> PathBuf {
        self.authorities().join("brokers").join(name(id))
    }

    /// The value of the setting `client.servers`.
    pub(crate) fn servers(&self) -> String {
        let ports = &self.ports;
        let addresses: Vec<_> = ports.ids().map(|id| ports.client_address(id)).collect();
        addresses.join(",")
    }

    /// The environment variables with which a child process connects as the administrator.
    pub(crate) fn client_environment(&self) -> Vec<(&'static str, String)> {
        let file = |name| self.admin().join(name).display().to_string();
        vec![
            ("QUORATE_CLIENT__SERVERS", self.servers()),
            ("QUORATE_CLIENT__CA_FILE", file("ca.pem")),
            ("QUORATE_CLIENT__CERT_FILE", file("cert.pem")),
            ("QUORATE_CLIENT__KEY_FILE", file("key.pem")),
        ]
    }

    /// The file with the administrator's access token for the gateways.
    pub(crate) fn token_file(&self) -> PathBuf {
        self.root.join("gateway/token")
    }

    /// The file in which the gateways look up tokens.
    pub(crate) fn tokens_file(&self) -> PathBuf {
        self.root.join("gateway/tokens")
    }

    /// The directory of login links.
    pub(crate) fn login_dir(&self) -> PathBuf {
        self.root.join("gateway/logins")
    }

    /// Issues a certificate for a client, and returns its directory.
    pub(crate) fn issue_client(&self, name: &str) -> Result<PathBuf, Failure> {
        let directory = self.authorities().join("clients").join(name);
        let request = IssueRequest {
            role: Role::Client,
            name: name.to_owned(),
            sans: Vec::new(),
            ttl: None,
            csr: None,
            out: Some(directory.clone()),
            now: clock::wall(),
        };
        let authority = Authority::load(&self.authorities())
            .map_err(|error| Failure::identity(error.to_string()))?;
        let issued = authority.issue(&request);
        issued.map_err(|error| Failure::identity(error.to_string()))?;
        Ok(directory)
    }

    fn make_token(&self) -> Result<(), Failure> {
        make_directory(&self.root.join("gateway"))?;
        let known = self.tokens_file();
        let own = self.token_file();
        let token = quorate_gateway::add_token(&known, ADMIN, None)
            .map_err(|error| Failure::file("write", &known, &error))?;
        let mut options = fs::OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let written = options
            .open(&own)
            .and_then(|mut file| io::Write::write_all(&mut file, token.as_bytes()));
        written.map_err(|error| Failure::file("write", &own, &error))
    }

    /// Connects as the administrator.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        let admin = self.admin();
        let client = Client::builder()
            .servers(&self.servers())
            .ca_file(admin.join("ca.pem"))
            .cert_file(admin.join("cert.pem"))
            .key_file(admin.join("key.pem"));
        Ok(client.await?)
    }

    /// The data directory of a broker.
    pub(crate) fn data_dir(&self, id: u16) -> PathBuf {
        self.root.join(name(id)).join("data")
    }

    /// The configuration file of a broker.
    pub(super) fn config(&self, id: u16) -> PathBuf {
        self.root.join(name(id)).join("quorate.toml")
    }

    /// The log file of a broker.
    pub(super) fn log(&self, id: u16) -> PathBuf {
        self.root.join(name(id)).join("broker.log")
    }

    /// Whether a broker has no data yet.
    pub(super) fn is_new(&self, id: u16) -> bool {
        let entries = fs::read_dir(self.data_dir(id));
        entries.map_or(true, |mut entries| entries.next().is_none())
    }

    /// Writes the configuration files of all brokers.
    pub(crate) fn write_configs(&self, keys: ConfigKeys) -> Result<(), Failure> {
        let mut ids = self.ports.ids();
        ids.try_for_each(|id| self.write_config(id, keys))
    }

    fn write_config(&self, id: u16, keys: ConfigKeys) -> Result<(), Failure> {
        let address = |address: String| Value::String(address);
        let leaf = self.identity(id);
        let file = |name: &str| text(&leaf.join(name));

        let mut node = entries([
            ("id", Value::Integer(id.into())),
            ("name", Value::String(name(id))),
            ("cluster", Value::String(CLUSTER.to_owned())),
            ("data_dir", text(&self.data_dir(id))),
            ("initial_access", Value::String("open".to_owned())),
        ]);
        node.extend(
            self.ports
                .zone(id)
                .map(|zone| ("zone".to_owned(), Value::String(zone))),
        );
        let listeners = table([
            ("client", address(self.ports.client_address(id))),
            ("peer", address(self.ports.peer_address(id))),
        ]);
        let tls = table([
            ("peer_ca_file", file("ca.pem")),
            ("client_ca_file", file("client-ca.pem")),
            ("cert_file", file("cert.pem")),
            ("key_file", file("key.pem")),
        ]);

        let mut config = entries([
            ("node", Value::Table(node)),
            ("listeners", listeners),
            ("tls", tls),
            (
                "limits",
                table([("auto_create_partitions", Value::Integer(1))]),
            ),
            (
                "logging",
                table([("format", Value::String("text".to_owned()))]),
            ),
            ("peers", self.peers()),
        ]);

        if keys == ConfigKeys::OfThisVersion {
            let authority = table([("dir", text(&self.authorities()))]);
            config.insert("authority".to_owned(), authority);
        }
        if let Some(listen) = self.ports.gateway_address(id) {
            let mut gateway = entries([
                ("listen", address(listen)),
                ("tokens_file", text(&self.tokens_file())),
                ("login_dir", text(&self.login_dir())),
            ]);
            if keys == ConfigKeys::OfThisVersion {
                gateway.insert("tunnel".to_owned(), Value::Boolean(true));
            }
            config.insert("gateway".to_owned(), Value::Table(gateway));
        }

        let path = self.config(id);
        make_directory(&self.data_dir(id))?;
        fs::write(&path, config.to_string()).map_err(|error| Failure::file("write", &path, &error))
    }

    fn peers(&self) -> Value {
        let peer = |id: u16| {
            table([
                ("id", Value::Integer(id.into())),
                ("name", Value::String(name(id))),
                ("addr", Value::String(self.ports.peer_address(id))),
            ])
        };
        Value::Array(self.ports.ids().map(peer).collect())
    }

    /// Removes the directory if it is temporary.
    pub(crate) fn remove_if_temporary(&self) -> Result<(), Failure> {
        if !self.temporary {
            return Ok(());
        }
        remove(&self.root)
    }

    fn authorities(&self) -> PathBuf {
        self.root.join("certs")
    }

    fn make_certificates(&self) -> Result<(), Failure> {
        let made = quorate_certs::init(&InitRequest {
            cluster: CLUSTER.to_owned(),
            out: self.authorities(),
            brokers: self
                .ports
                .ids()
                .map(|id| request(id, self.ports.host))
                .collect(),
            development: self.ports.host.is_none(),
            now: clock::wall(),
        });
        made.map(drop)
            .map_err(|error| Failure::identity(error.to_string()))
    }

    /// Renews certificates of an earlier run that expire soon.
    fn renew(&self) -> Result<(), Failure> {
        let failed = |error: String| Failure::identity(error);
        let authority =
            Authority::load(&self.authorities()).map_err(|error| failed(error.to_string()))?;
        let now = clock::wall();
        let brokers = self
            .ports
            .ids()
            .map(|id| (Role::Broker, name(id), "brokers"));
        let admin = (Role::Admin, "admin".to_owned(), "admins");
        for (role, name, directory) in brokers.chain([admin]) {
            let dir = self.authorities().join(directory).join(&name);
            if is_fresh(&dir, now) {
                continue;
            }
            match fs::remove_dir_all(&dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Failure::file("renew", &dir, &error));
                }
                _ => {}
            }
            let sans = match role {
                Role::Broker => hosts(self.ports.host),
                _ => Vec::new(),
            };
            let request = IssueRequest {
                role,
                name,
                sans,
                ttl: None,
                csr: None,
                out: None,
                now,
            };
            authority
                .issue(&request)
                .map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }
}

/// The name of a broker.
pub(crate) fn name(id: u16) -> String {
    format!("broker-{id}")
}

fn request(id: u16, host: Option<Ipv4Addr>) -> BrokerRequest {
    BrokerRequest {
        name: name(id),
        hosts: hosts(host),
    }
}

fn remove(root: &Path) -> Result<(), Failure> {
    fs::remove_dir_all(root).map_err(|error| Failure::file("remove", root, &error))
}

fn is_fresh(leaf: &Path, now: SystemTime) -> bool {
    let certificate = leaf.join("cert.pem");
    let key = leaf.join("key.pem");
    let report = quorate_certs::inspect(&certificate);
    let lives = report
        .is_ok_and(|report| report.not_before <= now && report.not_after > now + RENEWED_BEFORE);
    lives && quorate_certs::key_matches(&certificate, &key).unwrap_or(false)
}

fn hosts(further: Option<Ipv4Addr>) -> Vec<String> {
    let usual = HOSTS.map(str::to_owned).into_iter();
    usual.chain(further.map(|host| host.to_string())).collect()
}

/// Refuses a directory with other files.
fn refuse_foreign(root: &Path) -> Result<(), Failure> {
    let failed = |error| Failure::file("open", root, &error);
    for entry in fs::read_dir(root).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if name != LOCK && name != ports::FILE {
            let message = format!(
                "{} is not empty and has no development cluster",
                root.display()
            );
            return Err(Failure::usage(message).with_help("give --data a new directory"));
        }
    }
    Ok(())
}

fn lock(root: &Path) -> Result<File, Failure> {
    let path = root.join(LOCK);
    let file = File::create(&path).map_err(|error| Failure::file("open", &path, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let message = format!("another `quorate dev` is using {}", root.display());
            Err(Failure::usage(message).with_help("stop it, or give --data another directory"))
        }
        Err(TryLockError::Error(error)) => Err(Failure::file("lock", &path, &error)),
    }
}

/// Creates a temporary directory that other users cannot read or replace.
fn make_temporary_directory() -> Result<PathBuf, Failure> {
    let parent = env::temp_dir();
    let process = std::process::id();
    for attempt in 0..TEMPORARY_NAMES_MAX {
        let path = parent.join(format!("quorate-dev-{process}-{attempt}"));
        match fs::DirBuilder::new().mode(0o700).create(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Failure::file("create", &path, &error)),
        }
    }
    let shown = parent.display();
    Err(
        Failure::usage(format!("{shown} has too many old development clusters"))
            .with_help(format!("rm -r {}/quorate-dev-*", shell_word(&shown))),
    )
}

fn make_directory(path: &Path) -> Result<(), Failure> {
    let mut builder = fs::DirBuilder::new();
    let made = builder.recursive(true).mode(0o700).create(path);
    made.map_err(|error| Failure::file("create", path, &error))
}

fn entries<const N: usize>(entries: [(&str, Value); N]) -> Table {
    Table::from_iter(entries.map(|(key, value)| (key.to_owned(), value)))
}

fn table<const N: usize>(values: [(&str, Value); N]) -> Value {
    Value::Table(entries(values))
}

fn text(path: &Path) -> Value {
    Value::String(path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: ClusterOptions = ClusterOptions {
        nodes: Some(3),
        zones: None,
        base_port: Some(0),
        gateways: false,
    };

    #[test]
    fn second_start_uses_the_same_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let first = Layout::prepare(Some(data.clone()), ANY).unwrap();
        let before = fs::read(first.admin().join("cert.pem")).unwrap();
        let config = fs::read_to_string(first.config(2)).unwrap();
        drop(first);
        let second = Layout::prepare(Some(data), ANY).unwrap();
        assert_eq!(fs::read(second.admin().join("cert.pem")).unwrap(), before);
        assert_eq!(fs::read_to_string(second.config(2)).unwrap(), config);
        second.remove_if_temporary().unwrap();
        assert!(second.root().exists());
    }

    #[test]
    fn damaged_certificate_is_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(Some(dir.path().join("data")), ANY).unwrap();
        let certificate = layout.admin().join("cert.pem");
        fs::write(&certificate, "").unwrap();
        drop(layout);
        drop(Layout::prepare(Some(dir.path().join("data")), ANY).unwrap());
        quorate_certs::inspect(&certificate).unwrap();
    }

    #[test]
    fn dir_with_other_files_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.txt"), "mine").unwrap();
        let refused = Layout::prepare(Some(dir.path().to_owned()), ANY).unwrap_err();
        assert!(refused.message().contains("not empty"));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(dir.path().join("thesis.txt").exists());
    }

    #[test]
    fn second_cluster_in_the_same_dir_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let first = Layout::prepare(Some(data.clone()), ANY).unwrap();
        assert!(first.is_new(1));
        let refused = Layout::prepare(Some(data), ANY).unwrap_err();
        assert!(refused.message().contains("another `quorate dev`"));
    }

    #[test]
    fn temporary_cluster_removes_its_dir() {
        let layout = Layout::prepare(None, ANY).unwrap();
        assert!(layout.is_new(3));
        layout.remove_if_temporary().unwrap();
        assert!(!layout.root().exists());
    }
}
