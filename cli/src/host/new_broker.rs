//! Writes the configuration of a new broker on this machine, and hands it to the installed service.

use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf, absolute};
use std::{fs, io};

use quorate_broker::InitMode;
use quorate_broker::config::HOSTS_MAX;
use quorate_protocol::internal::shell_word;
use serde::Serialize;

use crate::failure::Failure;
use crate::host::service::InstalledService;
use crate::input::values;
use crate::server::first_start;

/// Directory of the configuration without `--dir`.
const CONFIG_DIR: &str = "/etc/quorate";
/// Directory of the data without `--dir`.
const DATA_DIR: &str = "/var/lib/quorate";
/// Directory of the certificate that the installed service issues for its broker.
const CERTIFICATE_DIR: &str = "/var/lib/quorate-tls";
/// The default gateway port is the client port plus this offset.
const GATEWAY_OFFSET: u16 = 3;
const SERVICE_IN_USE_HELP: &str = "if that broker and its data are no longer needed, stop the quorate service and empty \
     /etc/quorate, /var/lib/quorate and /var/lib/quorate-tls";

/// Options for the host of a new broker.
#[derive(Debug, clap::Args)]
pub(crate) struct Machine {
    /// Host name or address at which clients and other brokers reach this machine
    #[arg(long, value_name = "HOST")]
    pub(crate) advertise: Option<String>,
    /// Further host name or address for the broker's certificate, such as that of a load balancer;
    /// repeatable
    #[arg(long = "san", value_name = "HOST", value_parser = values::host)]
    pub(crate) extra_hosts: Vec<String>,
    /// UDP port for clients; the next one is for other brokers
    #[arg(long, value_name = "PORT", default_value_t = 4747)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
    /// TCP port of the HTTP gateway, with dashboard, metrics and health checks [default: --port
    /// plus 3]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    gateway_port: Option<u16>,
    /// Configure no HTTP gateway
    #[arg(long, conflicts_with = "gateway_port")]
    no_gateway: bool,
    /// Directory for the broker's data [default: /var/lib/quorate, or `data` in the directory of
    /// the configuration]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Zone of the broker, such as eu-west-1a; the replicas of each partition are spread over the
    /// zones
    #[arg(long, value_name = "NAME", value_parser = values::zone)]
    pub(crate) zone: Option<String>,
}

/// A broker of the cluster: id, name and peer address.
#[derive(Debug, Serialize)]
pub(crate) struct KnownBroker {
    pub(crate) id: u16,
    pub(crate) name: String,
    pub(crate) addr: String,
}

#[derive(Debug)]
pub(crate) struct NewBroker<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) id: u16,
    pub(crate) name: &'a str,
    /// All brokers that the configuration names; none for the first one of a cluster.
    pub(crate) members: Vec<KnownBroker>,
    /// `node.initial_access` of a broker that bootstraps a cluster.
    pub(crate) initial_access: Option<&'static str>,
}

#[derive(Serialize)]
struct ConfigFile<'a> {
    node: Node<'a>,
    listeners: Listeners,
    tls: Tls,
    authority: AuthoritySection,
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<GatewaySection>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    peers: Vec<KnownBroker>,
}

#[derive(Serialize)]
struct Node<'a> {
    id: u16,
    name: &'a str,
    cluster: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    data_dir: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    initial_access: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bootstrap: Option<bool>,
}

#[derive(Serialize)]
struct Listeners {
    client: String,
    peer: String,
    advertise_client: String,
    advertise_peer: String,
}

#[derive(Serialize)]
struct Tls {
    peer_ca_file: PathBuf,
    client_ca_file: PathBuf,
    cert_file: PathBuf,
    key_file: PathBuf,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    extra_hosts: Vec<String>,
}

#[derive(Serialize)]
struct AuthoritySection {
    dir: PathBuf,
}

#[derive(Serialize)]
struct GatewaySection {
    listen: String,
    tunnel: bool,
}

#[derive(Debug)]
pub(crate) struct BrokerDirectories {
    /// The directory of `quorate.toml` and of the CAs.
    pub(crate) config: PathBuf,
    data: PathBuf,
    /// The directory of the broker's own certificate and private key.
    certificate: PathBuf,
    /// The systemd service that runs the broker; `None` if it is started by hand.
    service: Option<InstalledService>,
}

impl BrokerDirectories {
    /// Starts the broker if a service for it is installed. Returns whether one is.
    pub(crate) fn start_service(&self) -> Result<bool, Failure> {
        let Some(service) = &self.service else {
            return Ok(false);
        };
        let authority = authority_dir(&self.config);
        for path in [&self.config, &config_file(&self.config), &authority] {
            service.share(path)?;
        }
        let failed = |error| Failure::file("read", &authority, &error);
        for entry in fs::read_dir(&authority).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            // The administrator's certificate is in a directory, and is not for the service.
            if path.is_file() {
                service.share(&path)?;
            }
        }
        create_private_dir(&self.data)
            .map_err(|error| Failure::file("create", &self.data, &error))?;
        first_start::mark(&self.data, InitMode::Init)?;
        service.start()?;
        Ok(true)
    }
}

/// The next step for the user after a broker has been set up.
pub(crate) fn next_step(config: &str, runs: bool, gateway: Option<&str>) -> String {
    let start = if runs {
        "it runs as the service quorate; its log: journalctl -u quorate".to_owned()
    } else {
        format!(
            "start it with: quorate serve --config {} --init",
            shell_word(config)
        )
    };
    match gateway {
        Some(url) => format!("{start}\ndashboard: {url}; to log in: quorate gateway login"),
        None => start,
    }
}

/// The host to listen on for an advertised `HOST:PORT`. A name gets both families: other machines
/// may resolve it to other addresses than this one does.
fn wildcard(advertised: &str) -> &'static str {
    let is_ipv4 = match advertised.parse::<SocketAddr>() {
        Ok(address) => address.is_ipv4(),
        Err(_) => {
            // This fails without IPv6, and where `[::]` does not take IPv4 (`bindv6only`).
            let takes_both = UdpSocket::bind((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), 0)).is_ok();
            let resolved = || advertised.to_socket_addrs().into_iter().flatten();
            !takes_both && resolved().any(|address| address.is_ipv4())
        }
    };
    if is_ipv4 { "0.0.0.0" } else { "[::]" }
}

fn config_file(dir: &Path) -> PathBuf {
    dir.join("quorate.toml")
}

/// Creates a directory that only its owner may use.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
}

/// The directory of the CAs that belongs to a configuration.
pub(crate) fn authority_dir(dir: &Path) -> PathBuf {
    dir.join("authority")
}

impl Machine {
    /// The address of this machine for clients.
    pub(crate) fn client_address(&self) -> Result<String, Failure> {
        self.address(self.port)
    }

    /// The address of this machine for other brokers.
    pub(crate) fn peer_address(&self) -> Result<String, Failure> {
        self.address(self.port + 1)
    }

    /// The URL of this machine's gateway; `None`: it gets none.
    pub(crate) fn gateway_url(&self) -> Result<Option<String>, Failure> {
        let url = |port| Ok(format!("https://{}", self.address(port)?));
        self.gateway_port()?.map(url).transpose()
    }

    fn gateway_port(&self) -> Result<Option<u16>, Failure> {
        if self.no_gateway {
            return Ok(None);
        }
        let port = self
            .gateway_port
            .or_else(|| self.port.checked_add(GATEWAY_OFFSET));
        port.map(Some).ok_or_else(|| {
            Failure::usage(format!(
                "--port {} leaves no port for the gateway",
                self.port
            ))
            .with_help("add --gateway-port PORT, or --no-gateway")
        })
    }

    fn address(&self, port: u16) -> Result<String, Failure> {
        let missing = || {
            Failure::usage("--advertise is missing")
                .with_help("add --advertise HOST, the name or address at which clients and other brokers reach this machine")
        };
        let host = self.advertise.as_deref().ok_or_else(missing)?;
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        if bare.parse::<Ipv6Addr>().is_ok() {
            return Ok(format!("[{bare}]:{port}"));
        }
        if host.contains(':') {
            let message = "--advertise takes a host name or an address without a port";
            return Err(Failure::usage(message).with_help("set the port with --port PORT"));
        }
        if !quorate_certs::is_host(host) {
            let message = format!(
                "--advertise `{}` is neither a host name nor an address",
                host.escape_debug()
            );
            return Err(Failure::usage(message)
                .with_help("a name has letters, digits, `-` and dots, and no dot at its end"));
        }
        Ok(format!("{host}:{port}"))
    }

    /// The directories of a new broker with its configuration in `dir`. Fails if one of them is in
    /// use.
    pub(crate) fn directories(&self, dir: Option<&Path>) -> Result<BrokerDirectories, Failure> {
        // Fails before a file is written or a token is used.
        self.gateway_port()?;
        if self.extra_hosts.len() > HOSTS_MAX {
            return Err(Failure::usage(format!(
                "--san may be given {HOSTS_MAX} times at most"
            )));
        }
        let found = |dir| absolute(dir).map_err(|error| Failure::file("find", dir, &error));
        let config = found(dir.unwrap_or_else(|| Path::new(CONFIG_DIR)))?;
        let is_default = config == Path::new(CONFIG_DIR);
        let data = match &self.data {
            Some(data) => found(data)?,
            None if is_default => PathBuf::from(DATA_DIR),
            None => config.join("data"),
        };
        let service = if is_default && data == Path::new(DATA_DIR) {
            InstalledService::find()
        } else {
            None
        };
        let mut taken = vec![config_file(&config), authority_dir(&config)];
        let (certificate, help) = match service {
            Some(_) => {
                let certificate = PathBuf::from(CERTIFICATE_DIR);
                taken.extend([data.join("storage.json"), certificate.join("cert.pem")]);
                (certificate, SERVICE_IN_USE_HELP)
            }
            None => (
                config.clone(),
                "choose another directory for a second broker, with `cluster create --dir` or `join --out`",
            ),
        };
        if let Some(path) = taken.iter().find(|path| path.exists()) {
            let message = format!("this machine has a broker: {} exists", path.display());
            return Err(Failure::usage(message).with_help(help));
        }
        Ok(BrokerDirectories {
            config,
            data,
            certificate,
            service,
        })
    }

    /// Writes `quorate.toml`. The broker issues its certificate at its first start. Returns the
    /// file.
    pub(crate) fn write_config(
        &self,
        directories: &BrokerDirectories,
        broker: NewBroker<'_>,
    ) -> Result<PathBuf, Failure> {
        let client = self.client_address()?;
        let peer = self.peer_address()?;
        let any = wildcard(&client);
        let authority = authority_dir(&directories.config);
        let config = ConfigFile {
            node: Node {
                id: broker.id,
                name: broker.name,
                cluster: broker.cluster,
                zone: self.zone.as_deref(),
                data_dir: directories.data.clone(),
                initial_access: broker.initial_access,
                // The service may lose its data and its membership file with one disk, and the
                // first broker lists no peers, so it must not bootstrap again on its own.
                bootstrap: (directories.service.is_some() && broker.members.is_empty())
                    .then_some(false),
            },
            listeners: Listeners {
                client: format!("{any}:{}", self.port),
                peer: format!("{any}:{}", self.port + 1),
                advertise_client: client,
                advertise_peer: peer,
            },
            tls: Tls {
                peer_ca_file: authority.join("peer-ca.pem"),
                client_ca_file: authority.join("client-ca.pem"),
                cert_file: directories.certificate.join("cert.pem"),
                key_file: directories.certificate.join("key.pem"),
                extra_hosts: self.extra_hosts.clone(),
            },
            authority: AuthoritySection { dir: authority },
            gateway: self.gateway_port()?.map(|port| GatewaySection {
                listen: format!("{any}:{port}"),
                tunnel: true,
            }),
            peers: broker.members,
        };
        let text = toml::to_string(&config).map_err(|error| Failure::local(error.to_string()))?;
        let path = config_file(&directories.config);
        create_private_dir(&directories.config)
            .and_then(|()| fs::File::create_new(&path))
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| Failure::file("write", &path, &error))?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_the_port_once() {
        let address = |host: &str| {
            let machine = Machine {
                advertise: Some(host.to_owned()),
                extra_hosts: Vec::new(),
                port: 4747,
                gateway_port: None,
                no_gateway: false,
                data: None,
                zone: None,
            };
            machine.peer_address().ok()
        };
        assert_eq!(address("b1.example.com").unwrap(), "b1.example.com:4748");
        assert_eq!(address("2001:db8::1").unwrap(), "[2001:db8::1]:4748");
        assert_eq!(address("[2001:db8::1]").unwrap(), "[2001:db8::1]:4748");
        for wrong in ["b1.example.com:4747", "b1.example.com.", "a b", ""] {
            assert_eq!(address(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn listener_has_the_family_of_an_advertised_address() {
        assert_eq!(wildcard("192.0.2.1:4747"), "0.0.0.0");
        assert_eq!(wildcard("[2001:db8::1]:4747"), "[::]");
    }

    #[test]
    fn gateway_port_follows_the_port_unless_it_is_set() {
        let url = |port, gateway_port, no_gateway| {
            let machine = Machine {
                advertise: Some("b1".to_owned()),
                extra_hosts: Vec::new(),
                port,
                gateway_port,
                no_gateway,
                data: None,
                zone: None,
            };
            machine.gateway_url().ok()
        };
        assert_eq!(url(4747, None, false).unwrap().unwrap(), "https://b1:4750");
        assert_eq!(
            url(65_532, None, false).unwrap().unwrap(),
            "https://b1:65535"
        );
        assert_eq!(url(65_533, None, false), None);
        assert_eq!(
            url(65_533, Some(443), false).unwrap().unwrap(),
            "https://b1:443"
        );
        assert_eq!(url(65_533, None, true), Some(None));
    }
}
