//! The number of brokers of a local cluster, their zones and their ports.
//!
//! These are stored with the data, because brokers look for each other at their original addresses.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::input::toml_file;
use crate::local::free_ports::{FreePorts, PortUse};
use crate::output::encoding::counted;

/// The file beside the data.
pub(super) const FILE: &str = "dev.toml";

const COUNT_MAX: u16 = 9;
const COUNT_DEFAULT: u16 = 3;
const BASE_PORT_DEFAULT: u16 = 4747;
/// Distance between the ports of two brokers.
const STRIDE: u16 = 10;
/// Distance between the client port and the gateway port of a broker.
const GATEWAY_PORT: u16 = 3;

/// The options for a local cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterOptions {
    /// Number of brokers.
    pub(crate) nodes: Option<u16>,
    /// Number of zones; `None`: as many as the cluster had.
    pub(crate) zones: Option<u16>,
    /// Client port of the first broker; 0 = free ports.
    pub(crate) base_port: Option<u16>,
    /// Whether each broker has an HTTP gateway.
    pub(crate) gateways: bool,
}

/// Ports of all brokers. Broker n has the n-th pair of client and peer port, and the n-th gateway
/// port.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClusterPorts {
    ports: Vec<[u16; 2]>,
    /// Empty without gateways.
    #[serde(default)]
    gateways: Vec<u16>,
    /// The number of zones; 0: the brokers have none.
    #[serde(default)]
    zones: u16,
    /// Reserves the ports that were chosen because they are free.
    #[serde(skip)]
    free: FreePorts,
    /// The address of all brokers; `None`: loopback.
    #[serde(skip)]
    pub(super) host: Option<Ipv4Addr>,
}

impl ClusterPorts {
    /// Chooses the ports of a new cluster.
    pub(crate) fn new(options: ClusterOptions) -> Result<Self, Failure> {
        let nodes = options.nodes.unwrap_or(COUNT_DEFAULT);
        if !(1..=COUNT_MAX).contains(&nodes) {
            return Err(Failure::usage(format!(
                "--nodes {nodes} is not a number from 1 to {COUNT_MAX}"
            )));
        }
        let mut free = FreePorts::default();
        let pair = |_| Ok([free.take(PortUse::Udp)?, free.take(PortUse::Udp)?]);
        let ports = match options.base_port.unwrap_or(BASE_PORT_DEFAULT) {
            0 => (0..nodes).map(pair).collect::<Result<_, Failure>>()?,
            base => ports_from(base, nodes)?,
        };
        let gateways = Vec::new();
        Self {
            ports,
            gateways,
            zones: 0,
            free,
            host: None,
        }
        .with_zones(options)?
        .with_gateways(options)
    }

    fn with_zones(mut self, options: ClusterOptions) -> Result<Self, Failure> {
        self.zones = options.zones.unwrap_or(self.zones);
        if self.zones > self.nodes() {
            let message = format!(
                "{} cannot be in {} zones",
                counted(self.nodes(), "broker"),
                self.zones
            );
            return Err(Failure::usage(message).with_help("lower --zones, or raise --nodes"));
        }
        Ok(self)
    }

    /// The zone of a broker. The brokers are in the zones a, b, c and so on by turns.
    pub(crate) fn zone(&self, id: u16) -> Option<String> {
        let index = id.saturating_sub(1).checked_rem(self.zones)?;
        ('a'..='z').nth(usize::from(index)).map(String::from)
    }

    /// Adds gateway ports: 3 above the client port, or free ports if the client ports are free
    /// ones.
    fn with_gateways(mut self, options: ClusterOptions) -> Result<Self, Failure> {
        if !options.gateways || !self.gateways.is_empty() {
            return Ok(self);
        }
        let regular = |[client, _]: &[u16; 2]| client.checked_add(GATEWAY_PORT);
        let regular: Option<Vec<_>> = self.ports.iter().map(regular).collect();
        self.gateways = match regular {
            Some(ports) if options.base_port != Some(0) => ports,
            _ => {
                let free = self.ids().map(|_| self.free.take(PortUse::Tcp));
                free.collect::<Result<_, _>>()?
            }
        };
        Ok(self)
    }

    /// Reads the ports of an existing cluster. Options that contradict them are refused.
    pub(super) fn resume(root: &Path, options: ClusterOptions) -> Result<Self, Failure> {
        let path = root.join(FILE);
        let text = match quorate_pem::read_text_file(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // A cluster without this file has one broker.
                let nodes = options.nodes.or(Some(1));
                let ports = Self::new(ClusterOptions { nodes, ..options })?;
                return ports.require_brokers(1, root);
            }
            Err(error) => return Err(Failure::file("read", &path, &error)),
        };
        let ports: Self = toml_file::parse(&text).map_err(|error| {
            let what = format!("{}: {error}", path.display());
            Failure::usage(what).with_help("give --data a new directory")
        })?;
        let nodes = options.nodes.unwrap_or_else(|| ports.nodes());
        if nodes != ports.nodes() {
            let requested = Self {
                ports: vec![[0, 0]; usize::from(nodes)],
                gateways: Vec::new(),
                zones: 0,
                free: FreePorts::default(),
                host: None,
            };
            return requested.require_brokers(ports.nodes(), root);
        }
        match (options.base_port, ports.ports.first()) {
            (Some(base), Some([first, _])) if base != 0 && base != *first => {
                let shown = root.display();
                let message = format!("the cluster in {shown} uses ports from {first}, not {base}");
                Err(Failure::usage(message)
                    .with_help("omit --base-port: the brokers of a cluster keep their ports"))
            }
            _ => ports.with_zones(options)?.with_gateways(options),
        }
    }

    /// Writes the file beside the data.
    pub(super) fn save(&self, root: &Path) -> Result<(), Failure> {
        let path = root.join(FILE);
        let text = toml::to_string(self).map_err(|error| {
            let error = io::Error::other(error);
            Failure::system(format_args!("cannot write {}", path.display()), &error)
        })?;
        fs::write(&path, text).map_err(|error| Failure::file("write", &path, &error))
    }

    /// The number of brokers.
    pub(crate) fn nodes(&self) -> u16 {
        u16::try_from(self.ports.len()).unwrap_or(u16::MAX)
    }

    /// The ids of the brokers.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.nodes()
    }

    /// The address of a broker for clients.
    pub(crate) fn client_address(&self, id: u16) -> String {
        let [client, _] = self.ports_of(id);
        self.address(client)
    }

    /// The address of a broker for other brokers.
    pub(crate) fn peer_address(&self, id: u16) -> String {
        let [_, peer] = self.ports_of(id);
        self.address(peer)
    }

    /// The address of a broker's HTTP gateway, if it has one.
    pub(crate) fn gateway_address(&self, id: u16) -> Option<String> {
        let port = self.gateways.get(usize::from(id).saturating_sub(1))?;
        Some(self.address(*port))
    }

    fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host.unwrap_or(Ipv4Addr::LOCALHOST))
    }

    fn ports_of(&self, id: u16) -> [u16; 2] {
        let ports = self.ports.get(usize::from(id).saturating_sub(1));
        ports.copied().unwrap_or_default()
    }

    fn require_brokers(self, nodes: u16, root: &Path) -> Result<Self, Failure> {
        if self.nodes() == nodes {
            return Ok(self);
        }
        let shown = root.display();
        let asked = self.nodes();
        let held = counted(nodes, "broker");
        let message = format!("the cluster in {shown} has {held}, not {asked}");
        Err(Failure::usage(message).with_help("omit --nodes, or use another directory with --data"))
    }
}

fn ports_from(base: u16, nodes: u16) -> Result<Vec<[u16; 2]>, Failure> {
    let ports = |number: u16| {
        let client = base.checked_add(STRIDE.checked_mul(number)?)?;
        Some([client, client.checked_add(1)?])
    };
    let all: Option<Vec<_>> = (0..nodes).map(ports).collect();
    all.ok_or_else(|| {
        Failure::usage(format!(
            "--base-port {base} leaves too few ports for {nodes} brokers"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(nodes: u16, base_port: u16) -> ClusterOptions {
        ClusterOptions {
            nodes: Some(nodes),
            zones: None,
            base_port: Some(base_port),
            gateways: true,
        }
    }

    #[test]
    fn ports_of_brokers_have_a_distance_of_ten() {
        let ports = ClusterPorts::new(options(3, 4747)).unwrap();
        assert_eq!(ports.ids().collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(ports.client_address(1), "127.0.0.1:4747");
        assert_eq!(ports.peer_address(3), "127.0.0.1:4768");
        assert!(ClusterPorts::new(options(3, 65_530)).is_err());
        assert!(ClusterPorts::new(options(1, 65_535)).is_err());
        assert_eq!(ports.gateway_address(2).unwrap(), "127.0.0.1:4760");
        let without = ClusterPorts::new(ClusterOptions::default()).unwrap();
        assert_eq!(without.ports, ports.ports);
        assert_eq!(without.gateway_address(1), None);
    }

    #[test]
    fn cluster_has_one_to_nine_brokers() {
        for nodes in [0, 10] {
            let refused = ClusterPorts::new(options(nodes, 0)).unwrap_err();
            assert!(refused.message().contains("from 1 to 9"), "{refused}");
        }
        assert_eq!(ClusterPorts::new(options(9, 4747)).unwrap().zone(9), None);
    }

    #[test]
    fn brokers_take_the_zones_by_turns_and_keep_them() {
        let zoned = |zones| {
            ClusterPorts::new(ClusterOptions {
                zones: Some(zones),
                ..options(4, 4747)
            })
        };
        let dir = tempfile::tempdir().unwrap();
        zoned(3).unwrap().save(dir.path()).unwrap();
        let ports = ClusterPorts::resume(dir.path(), ClusterOptions::default()).unwrap();
        let zones: String = ports.ids().filter_map(|id| ports.zone(id)).collect();
        assert_eq!(zones, "abca");
        assert!(zoned(4).is_ok() && zoned(5).is_err());
    }

    #[test]
    fn existing_cluster_keeps_its_brokers_and_ports() {
        let dir = tempfile::tempdir().unwrap();
        let ports = ClusterPorts::new(options(3, 0)).unwrap();
        ports.save(dir.path()).unwrap();
        let resume = |options| ClusterPorts::resume(dir.path(), options);
        for options in [ClusterOptions::default(), options(3, 0)] {
            let resumed = resume(options).unwrap();
            assert_eq!(
                (&resumed.ports, &resumed.gateways),
                (&ports.ports, &ports.gateways)
            );
        }
        let refused = resume(options(5, 0)).unwrap_err();
        assert!(
            refused.message().contains("has 3 brokers, not 5"),
            "{refused}"
        );
        let refused = resume(options(3, 1)).unwrap_err();
        assert!(refused.message().contains("not 1"), "{refused}");
    }

    #[test]
    fn cluster_without_a_ports_file_has_one_broker() {
        let dir = tempfile::tempdir().unwrap();
        let ports = ClusterPorts::resume(dir.path(), ClusterOptions::default()).unwrap();
        assert_eq!(ports.nodes(), 1);
        assert!(ClusterPorts::resume(dir.path(), options(3, 0)).is_err());
    }
}
