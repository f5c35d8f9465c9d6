//! The brokers of a cluster of processes before they are started: files, settings and addresses.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate::Client;
use quorate_certs::{BrokerRequest, Role};
use quorate_test::parts::{BrokerSettings, ClusterFiles, broker_name, client_options};

use crate::brokers::Brokers;
use crate::clients::client_builder;
use crate::network::Network;
use crate::ports::ReservedPorts;
use crate::process::{FIXED_SPACE, FailedStart, Launch, Process};

const CLUSTER: &str = "promises";
/// The port for clients on a host of a [`Network`], where nothing else runs.
const NETWORK_PORT: u16 = 4747;
const NETWORK_PORT_OF_DUPLICATE: u16 = 5747;

/// The brokers of a cluster, with ids from 1, before they are started.
#[derive(Debug)]
pub struct ClusterPlan {
    files: ClusterFiles,
    /// `[[peers]]` lists the brokers up to this id.
    listed: u16,
    hosts: BTreeMap<u16, Host>,
    settings: BrokerSettings,
    network: Option<Network>,
}

#[derive(Debug)]
struct Host {
    address: String,
    /// `None` on a network. The broker has the first two ports, and a duplicate of it the others.
    ports: Option<ReservedPorts>,
    /// A data directory that the test has chosen.
    data: Option<PathBuf>,
    variables: Vec<(String, OsString)>,
    settings: BrokerSettings,
}

impl Host {
    /// The addresses for clients and for peers.
    fn listeners(&self) -> [String; 2] {
        let first = self.ports.as_ref().map(ReservedPorts::first);
        self.listeners_from(first.unwrap_or(NETWORK_PORT))
    }

    fn listeners_of_duplicate(&self) -> [String; 2] {
        let first = self.ports.as_ref().map(|ports| ports.first() + 2);
        self.listeners_from(first.unwrap_or(NETWORK_PORT_OF_DUPLICATE))
    }

    fn listeners_from(&self, first: u16) -> [String; 2] {
        let address = self.address.parse().unwrap();
        [first, first + 1].map(|port| SocketAddr::new(address, port).to_string())
    }
}

impl ClusterPlan {
    /// A cluster of this many brokers on the loopback interface.
    #[must_use]
    pub fn of(brokers: u16) -> Self {
        Self::make(CLUSTER, brokers, None)
    }

    /// A cluster of one broker whose configuration has no `[[peers]]`.
    #[must_use]
    pub fn single() -> Self {
        Self::single_named(CLUSTER)
    }

    /// As [`Self::single`], with another name of the cluster.
    #[must_use]
    pub fn single_named(cluster: &str) -> Self {
        Self {
            listed: 0,
            ..Self::make(cluster, 1, None)
        }
    }

    /// A cluster of this many brokers, each on its own host of the network.
    #[must_use]
    pub fn in_network(network: Network, brokers: u16) -> Self {
        Self::make(CLUSTER, brokers, Some(network))
    }

    fn make(cluster: &str, brokers: u16, network: Option<Network>) -> Self {
        let hosts = (1..=brokers).map(|id| (id, new_host(id, network.as_ref())));
        let hosts: BTreeMap<_, _> = hosts.collect();
        let requests = hosts.iter().map(|(id, host)| BrokerRequest {
            name: broker_name(*id),
            hosts: vec![host.address.clone()],
        });
        let mut files = ClusterFiles::new(cluster, requests.collect(), network.is_none()).unwrap();
        if std::env::var_os("KEEP").is_some() {
            files.dir.disable_cleanup(true);
            println!("data and logs are kept in {}", files.dir.path().display());
        }
        let plan = Self {
            files,
            listed: brokers,
            hosts,
            settings: BrokerSettings::new(),
            network,
        };
        plan.with("logging.format", "json")
    }

    /// Adds a setting of every broker.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.settings.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Sets the data directory of one broker, which then reports the real space of that disk
    /// instead of a fixed one.
    #[must_use]
    pub fn with_data(mut self, id: u16, data: impl Into<PathBuf>) -> Self {
        self.host_mut(id).data = Some(data.into());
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
        settings.insert(key.to_owned(), value.to_owned());
    }

    /// Starts all brokers in empty directories.
    pub async fn start(self) -> Brokers {
        let mut brokers = self.stopped();
        brokers.start_with(&brokers.ids(), &["--init"]).await;
        brokers
    }

    /// The brokers, of which none runs yet.
    #[must_use]
    pub const fn stopped(self) -> Brokers {
        Brokers::stopped(self)
    }

    /// Expects that a broker does not start with these arguments.
    pub async fn expect_failed_start(&self, id: u16, arguments: &[&str]) -> FailedStart {
        Process::expect_failed_start(&self.launch(id, arguments)).await
    }

    /// A temporary directory for other files of the test.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.files.dir.path()
    }

    /// The files of the cluster, whose CA issues further identities.
    #[must_use]
    pub const fn files(&self) -> &ClusterFiles {
        &self.files
    }

    /// The data directory of a broker.
    #[must_use]
    pub fn data_dir(&self, id: u16) -> PathBuf {
        let chosen = self.host(id).data.clone();
        chosen.unwrap_or_else(|| self.files.data_dir(id))
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> {
        self.hosts.keys().copied()
    }

    pub(crate) fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    pub(crate) fn log(&self, id: u16) -> PathBuf {
        self.dir().join(format!("{}.log", broker_name(id)))
    }

    pub(crate) fn peer_address(&self, id: u16) -> String {
        let [_, peer] = self.host(id).listeners();
        peer
    }

    pub(crate) async fn client(&self, ids: &[u16], set: &[(&str, &str)]) -> Client {
        let mut builder = client_builder(&self.files.certificates.admin, &self.servers(ids));
        for (key, value) in set {
            builder = builder.set(key, value);
        }
        builder.await.expect("a broker accepts the administrator")
    }

    /// The options of a client with the administrator's identity and the addresses of these
    /// brokers.
    pub(crate) fn administrator(&self, ids: &[u16]) -> [(&'static str, String); 4] {
        client_options(&self.files.certificates.admin, &self.servers(ids))
    }

    /// The addresses of these brokers, for `client.servers`.
    #[must_use]
    pub fn servers(&self, ids: &[u16]) -> String {
        let listeners = ids.iter().map(|id| self.host(*id).listeners());
        let addresses: Vec<_> = listeners.map(|[client, _]| client).collect();
        addresses.join(",")
    }

    pub(crate) fn create_broker(&mut self) -> u16 {
        let id = self.ids().max().unwrap_or(0) + 1;
        let host = new_host(id, self.network());
        let issued = self.files.issue(Role::Broker, &broker_name(id), |request| {
            request.sans = vec![host.address.clone()];
        });
        self.files.certificates.brokers.push(issued.unwrap());
        self.hosts.insert(id, host);
        id
    }

    pub(crate) fn launch(&self, id: u16, more: &[&str]) -> Launch {
        self.launch_at(id, self.host(id).listeners(), &self.data_dir(id), more)
    }

    /// Starts a second process with the same identity, but other ports and an empty directory.
    pub(crate) fn launch_duplicate(&self, id: u16, more: &[&str]) -> Launch {
        let data = self.dir().join("duplicate");
        if data.exists() {
            fs::remove_dir_all(&data).unwrap();
        }
        Launch {
            log: self.dir().join("duplicate.log"),
            ..self.launch_at(id, self.host(id).listeners_of_duplicate(), &data, more)
        }
    }

    fn launch_at(&self, id: u16, listeners: [String; 2], data: &Path, more: &[&str]) -> Launch {
        let host = self.host(id);
        let peers = (1..=self.listed).map(|peer| (peer, self.peer_address(peer)));
        let file = self.files.write_config(id, &peers.collect::<Vec<_>>());
        let mut arguments: Vec<OsString> = vec!["serve".into(), "--json".into()];
        arguments.extend(["--config".into(), file.unwrap().into()]);
        arguments.extend(["--parent".into(), std::process::id().to_string().into()]);
        arguments.extend(more.iter().map(OsString::from));
        let [client, peer] = listeners;
        let mut settings = BrokerSettings::from([
            ("listeners.client".to_owned(), client),
            ("listeners.peer".to_owned(), peer),
            ("node.data_dir".to_owned(), data.display().to_string()),
        ]);
        settings.extend(self.settings.clone());
        settings.extend(host.settings.clone());
        for (key, value) in settings {
            arguments.extend(["--set".into(), format!("{key}={value}").into()]);
        }
        let mut variables = host.variables.clone();
        if host.data.is_none() {
            variables.push((FIXED_SPACE.0.to_owned(), FIXED_SPACE.1.into()));
        }
        let prefix = self.network().map(|network| network.command_prefix(id));
        Launch {
            prefix: prefix.unwrap_or_default(),
            arguments,
            variables,
            log: self.log(id),
        }
    }

    fn host(&self, id: u16) -> &Host {
        self.hosts.get(&id).expect("the broker exists")
    }

    fn host_mut(&mut self, id: u16) -> &mut Host {
        self.hosts.get_mut(&id).expect("the broker exists")
    }
}

fn new_host(id: u16, network: Option<&Network>) -> Host {
    let (address, ports) = match network {
        Some(network) => (network.address_of(id), None),
        None => ("127.0.0.1".to_owned(), Some(ReservedPorts::take())),
    };
    Host {
        address,
        ports,
        data: None,
        variables: Vec::new(),
        settings: BrokerSettings::new(),
    }
}
