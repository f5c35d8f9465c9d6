//! What the brokers of one cluster have on disk, and their ports.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use quorate_broker::Environment;
use quorate_broker::config::Config;
use quorate_certs::{BrokerRequest, InitRequest, Initialised, Issued};
use tempfile::TempDir;
use toml::{Table, Value};

use crate::error::Error;

const CLUSTER: &str = "test";
const LOOPBACK: &str = "127.0.0.1";

/// The certificates, directories and ports of all brokers. They outlive each run of a broker.
#[derive(Debug)]
pub(crate) struct ClusterFiles {
    dir: TempDir,
    certificates: Initialised,
    ports: Vec<BrokerPorts>,
    settings: Vec<(String, String)>,
}

/// The sockets of a broker. They stay open while it does not run, so that no other program takes its ports.
#[derive(Debug)]
struct BrokerPorts {
    client: UdpSocket,
    peer: UdpSocket,
}

impl ClusterFiles {
    pub(crate) fn new(brokers: u16, settings: Vec<(String, String)>) -> Result<Self, Error> {
        let dir = TempDir::with_prefix("quorate-test-")?;
        let request = InitRequest {
            cluster: CLUSTER.to_owned(),
            out: dir.path().join("certificates"),
            brokers: (1..=brokers).map(request_for).collect(),
            development: true,
            now: now(),
        };
        Ok(Self {
            certificates: quorate_certs::init(&request)?,
            dir,
            ports: (1..=brokers)
                .map(|_| free_ports())
                .collect::<Result<_, _>>()?,
            settings,
        })
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=u16::try_from(self.ports.len()).unwrap_or(u16::MAX)
    }

    /// The addresses for clients.
    pub(crate) fn servers(&self) -> io::Result<Vec<SocketAddr>> {
        let ports = self.ports.iter();
        ports.map(|ports| ports.client.local_addr()).collect()
    }

    pub(crate) fn administrator(&self) -> &Issued {
        &self.certificates.admin
    }

    /// The configuration of a broker.
    pub(crate) fn config(&self, id: u16) -> Result<Config, Error> {
        let ports = self.ports_of(id)?;
        let issued = self
            .certificates
            .brokers
            .get(usize::from(id) - 1)
            .ok_or(Error::UnknownBroker(id))?;
        let file = self.dir.path().join(format!("{}.toml", name(id)));
        fs::write(&file, self.peers()?.to_string())?;
        let mut settings = vec![
            ("node.id".to_owned(), id.to_string()),
            ("node.name".to_owned(), name(id)),
            ("node.cluster".to_owned(), CLUSTER.to_owned()),
            (
                "node.data_dir".to_owned(),
                text(&self.dir.path().join(name(id))),
            ),
            (
                "listeners.client".to_owned(),
                ports.client.local_addr()?.to_string(),
            ),
            (
                "listeners.peer".to_owned(),
                ports.peer.local_addr()?.to_string(),
            ),
            ("tls.peer_ca_file".to_owned(), text(&issued.ca_file)),
            ("tls.cert_file".to_owned(), text(&issued.cert_file)),
            ("limits.auto_create_partitions".to_owned(), "1".to_owned()),
        ];
        let files = [
            ("tls.client_ca_file", &issued.client_ca_file),
            ("tls.key_file", &issued.key_file),
        ];
        for (setting, file) in files {
            settings.extend(file.as_ref().map(|file| (setting.to_owned(), text(file))));
        }
        settings.retain(|(key, _)| self.settings.iter().all(|(set, _)| set != key));
        settings.extend(self.settings.iter().cloned());
        Config::load(Some(&file), [], &settings).map_err(Error::Settings)
    }

    /// The `[[peers]]` of a configuration file.
    fn peers(&self) -> io::Result<Table> {
        let mut peers = Vec::new();
        for (id, ports) in self.ids().zip(&self.ports) {
            let address = ports.peer.local_addr()?.to_string();
            let peer = [
                ("id", Value::from(i64::from(id))),
                ("name", Value::from(name(id))),
                ("addr", Value::from(address)),
            ];
            let peer = peer.map(|(key, value)| (key.to_owned(), value));
            peers.push(Value::Table(peer.into_iter().collect()));
        }
        let peers = ("peers".to_owned(), Value::Array(peers));
        Ok([peers].into_iter().collect())
    }

    /// The environment of this machine, with the sockets that the broker has already.
    pub(crate) fn environment(&self, id: u16) -> Result<Environment, Error> {
        let ports = self.ports_of(id)?;
        let mut bound = Vec::new();
        for socket in [&ports.client, &ports.peer] {
            bound.push((socket.local_addr()?, socket.try_clone()?));
        }
        let machine = Environment::machine();
        let others = Arc::clone(&machine.sockets);
        let sockets = move |address| {
            let own = bound.iter().find(|(bound, _)| *bound == address);
            match own {
                Some((_, socket)) => socket.try_clone().map(Into::into),
                None => others(address),
            }
        };
        Ok(Environment {
            sockets: Arc::new(sockets),
            ..machine
        })
    }

    fn ports_of(&self, id: u16) -> Result<&BrokerPorts, Error> {
        let at = usize::from(id).checked_sub(1);
        let ports = at.and_then(|at| self.ports.get(at));
        ports.ok_or(Error::UnknownBroker(id))
    }
}

fn request_for(id: u16) -> BrokerRequest {
    BrokerRequest {
        name: name(id),
        hosts: vec!["localhost".to_owned(), LOOPBACK.to_owned()],
    }
}

fn free_ports() -> io::Result<BrokerPorts> {
    let socket = || UdpSocket::bind((LOOPBACK, 0));
    Ok(BrokerPorts {
        client: socket()?,
        peer: socket()?,
    })
}

/// The name of a broker.
pub(crate) fn name(id: u16) -> String {
    format!("broker-{id}")
}

/// Paths of temporary directories are text, unless `TMPDIR` is not: the broker then reports a missing file.
fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn now() -> SystemTime {
    let micros = Environment::machine().clock.now_micros();
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}
