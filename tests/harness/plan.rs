//! Certificates, configuration, directories and ports of a cluster with several brokers.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::Client;
use quorate_certs::{Authority, BrokerRequest, InitRequest, Initialised, IssueRequest, Role};
use tempfile::TempDir;

use crate::brokers::Brokers;
use crate::cluster::now;
use crate::network::Network;
use crate::process::Launch;
use crate::timeouts::within;

const LOOPBACK: &str = "127.0.0.1";
/// Below the range of ephemeral ports, so that no client takes the port of a stopped broker.
const PORTS: std::ops::Range<u32> = 10_000..32_000;

static PORTS_TAKEN: AtomicU32 = AtomicU32::new(0);

/// The brokers of a cluster, with ids from 1, before they are started.
#[derive(Debug)]
pub struct ClusterPlan {
    dir: TempDir,
    certificates: Initialised,
    /// The number of initial brokers.
    initial: u16,
    hosts: BTreeMap<u16, Host>,
    settings: Vec<(String, String)>,
    network: Option<Network>,
}

#[derive(Debug)]
struct Host {
    address: String,
    ports: [u16; 2],
    data: PathBuf,
    variables: Vec<(String, OsString)>,
    settings: Vec<(String, String)>,
}

impl ClusterPlan {
    /// A cluster of this many brokers on the loopback interface.
    #[must_use]
    pub fn of(brokers: u16) -> Self {
        Self::make(brokers, None)
    }

    /// A cluster of this many brokers, each on its own host of the network.
    #[must_use]
    pub fn in_network(network: Network, brokers: u16) -> Self {
        Self::make(brokers, Some(network))
    }

    fn make(initial: u16, network: Option<Network>) -> Self {
        let mut dir = TempDir::new().unwrap();
        if std::env::var_os("KEEP").is_some() {
            dir.disable_cleanup(true);
            println!("data and logs are kept in {}", dir.path().display());
        }
        let host = |id| match network {
            Some(_) => Network::address(id),
            None => LOOPBACK.to_owned(),
        };
        let request = InitRequest {
            cluster: "promises".to_owned(),
            out: dir.path().join("certificates"),
            brokers: (1..=initial)
                .map(|id| BrokerRequest {
                    name: name(id),
                    hosts: vec![host(id)],
                })
                .collect(),
            development: network.is_none(),
            now: now(),
        };
        let certificates = quorate_certs::init(&request).unwrap();
        let mut plan = Self {
            dir,
            certificates,
            initial,
            hosts: BTreeMap::new(),
            settings: Vec::new(),
            network,
        };
        for id in 1..=initial {
            plan.add_host(id);
        }
        plan
    }

    /// Adds a setting of every broker.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.settings.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Sets the data directory of one broker.
    #[must_use]
    pub fn with_data(mut self, id: u16, data: impl Into<PathBuf>) -> Self {
        self.host_mut(id).data = data.into();
        self
    }

    /// Adds an environment variable of one broker.
    #[must_use]
    pub fn with_variable(mut self, id: u16, name: &str, value: impl Into<OsString>) -> Self {
        let variable = (name.to_owned(), value.into());
        self.host_mut(id).variables.push(variable);
        self
    }

    /// Changes a setting of one broker; it applies from its next start.
    pub fn set(&mut self, id: u16, key: &str, value: &str) {
        let settings = &mut self.host_mut(id).settings;
        settings.retain(|(known, _)| known != key);
        settings.push((key.to_owned(), value.to_owned()));
    }

    /// Starts all brokers in empty directories.
    pub async fn start(self) -> Brokers {
        Brokers::start(self).await
    }

    /// A temporary directory for other files of the test.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> {
        self.hosts.keys().copied()
    }

    pub(crate) fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    pub(crate) fn data_dir(&self, id: u16) -> PathBuf {
        self.host(id).data.clone()
    }

    pub(crate) fn log(&self, id: u16) -> PathBuf {
        self.dir.path().join(format!("{}.log", name(id)))
    }

    pub(crate) fn peer_address(&self, id: u16) -> String {
        let Host { address, ports, .. } = self.host(id);
        format!("{address}:{}", ports[1])
    }

    pub(crate) async fn client(&self, ids: &[u16], set: &[(&str, &str)]) -> Client {
        let mut builder = Client::builder();
        for (key, value) in self.administrator(ids) {
            builder = builder.set(key, &value);
        }
        for (key, value) in set {
            builder = builder.set(key, value);
        }
        let connected = within(builder).await;
        connected.expect("a broker accepts the administrator")
    }

    /// The options of a client with the administrator's identity and the addresses of these brokers.
    pub(crate) fn administrator(&self, ids: &[u16]) -> [(&'static str, String); 4] {
        let admin = &self.certificates.admin;
        let addresses = ids.iter().map(|id| {
            let Host { address, ports, .. } = self.host(*id);
            format!("{address}:{}", ports[0])
        });
        let addresses: Vec<_> = addresses.collect();
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        [
            ("client.servers", addresses.join(",")),
            ("client.ca_file", text(&admin.ca_file)),
            ("client.cert_file", text(&admin.cert_file)),
            ("client.key_file", text(admin.key_file.as_ref().unwrap())),
        ]
    }

    pub(crate) fn create_broker(&mut self) -> u16 {
        let id = self.ids().max().unwrap_or(0) + 1;
        let authority = Authority::load(&self.certificates.dir).unwrap();
        let host = match self.network {
            Some(_) => Network::address(id),
            None => LOOPBACK.to_owned(),
        };
        let request = IssueRequest {
            role: Role::Broker,
            name: name(id),
            sans: vec![host],
            ttl: None,
            csr: None,
            out: None,
            now: now(),
        };
        authority.issue(&request).unwrap();
        self.add_host(id);
        id
    }

    pub(crate) fn launch(&self, id: u16, more: &[&str]) -> Launch {
        let file = self.dir.path().join(format!("{}.toml", name(id)));
        fs::write(&file, self.configuration(id)).unwrap();
        self.launch_from(file, id, more)
    }

    /// Starts a second process with the same identity, but other ports and an empty directory.
    pub(crate) fn launch_duplicate(&self, id: u16, more: &[&str]) -> Launch {
        let Host { address, ports, .. } = self.host(id);
        let [client, peer] = match self.network {
            Some(_) => [5747, 5748],
            None => free_ports(),
        };
        let data = self.dir.path().join("duplicate");
        if data.exists() {
            fs::remove_dir_all(&data).unwrap();
        }
        let text = self.configuration(id);
        // The list of peers keeps the addresses of the real broker.
        let (own, peers) = text.split_once("[[peers]]").unwrap();
        let own = own
            .replace(
                &format!("{address}:{}", ports[0]),
                &format!("{address}:{client}"),
            )
            .replace(
                &format!("{address}:{}", ports[1]),
                &format!("{address}:{peer}"),
            )
            .replace(
                &self.data_dir(id).display().to_string(),
                &data.display().to_string(),
            );
        let file = self.dir.path().join("duplicate.toml");
        fs::write(&file, format!("{own}[[peers]]{peers}")).unwrap();
        let launch = self.launch_from(file, id, more);
        Launch {
            log: self.dir.path().join("duplicate.log"),
            ..launch
        }
    }

    fn launch_from(&self, file: PathBuf, id: u16, more: &[&str]) -> Launch {
        let mut arguments: Vec<OsString> = vec!["serve".into(), "--json".into()];
        arguments.extend(["--config".into(), file.into()]);
        arguments.extend(["--parent".into(), std::process::id().to_string().into()]);
        arguments.extend(more.iter().map(OsString::from));
        let host = self.host(id);
        for (key, value) in self.settings.iter().chain(&host.settings) {
            arguments.extend(["--set".into(), format!("{key}={value}").into()]);
        }
        Launch {
            prefix: self
                .network
                .as_ref()
                .map_or_else(Vec::new, |n| n.command_prefix(id)),
            arguments,
            variables: host.variables.clone(),
            log: self.log(id),
        }
    }

    fn configuration(&self, id: u16) -> String {
        let leaf = self.certificates.dir.join("brokers").join(name(id));
        let leaf = leaf.display();
        let cluster = &self.certificates.cluster;
        let Host {
            address,
            ports: [client, peer],
            data,
            ..
        } = self.host(id);
        let name = name(id);
        let data = data.display();
        let mut text = format!(
            "[node]\nid = {id}\nname = '{name}'\ncluster = '{cluster}'\ndata_dir = '{data}'\n\
             [listeners]\nclient = '{address}:{client}'\npeer = '{address}:{peer}'\n\
             [tls]\npeer_ca_file = '{leaf}/ca.pem'\nclient_ca_file = '{leaf}/client-ca.pem'\n\
             cert_file = '{leaf}/cert.pem'\nkey_file = '{leaf}/key.pem'\n\
             [logging]\nformat = 'json'\n"
        );
        for id in 1..=self.initial {
            let address = self.peer_address(id);
            let name = self::name(id);
            text += &format!("[[peers]]\nid = {id}\nname = '{name}'\naddr = '{address}'\n");
        }
        text
    }

    fn add_host(&mut self, id: u16) {
        let on_network = self.network.is_some();
        let host = Host {
            address: match on_network {
                true => Network::address(id),
                false => LOOPBACK.to_owned(),
            },
            ports: match on_network {
                true => [4747, 4748],
                false => free_ports(),
            },
            data: self.dir.path().join(name(id)),
            variables: Vec::new(),
            settings: Vec::new(),
        };
        self.hosts.insert(id, host);
    }

    fn host(&self, id: u16) -> &Host {
        self.hosts.get(&id).expect("the broker exists")
    }

    fn host_mut(&mut self, id: u16) -> &mut Host {
        self.hosts.get_mut(&id).expect("the broker exists")
    }
}

fn name(id: u16) -> String {
    format!("broker-{id}")
}

/// Two consecutive free ports, in a range that depends on the process so that parallel tests do not
/// collide.
#[must_use]
pub fn free_ports() -> [u16; 2] {
    let count = PORTS.end - PORTS.start;
    let process = std::process::id();
    for _ in 0..count {
        let taken = PORTS_TAKEN.fetch_add(2, Ordering::Relaxed);
        let first = PORTS.start + process.wrapping_mul(62).wrapping_add(taken) % count;
        let ports = [first, first + 1].map(|port| u16::try_from(port).unwrap());
        let free = |port: &u16| UdpSocket::bind((LOOPBACK, *port)).is_ok();
        if ports.iter().all(free) {
            return ports;
        }
    }
    panic!("no free ports")
}
