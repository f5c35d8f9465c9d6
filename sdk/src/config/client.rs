//! Section `client`: servers, identity, timeouts and limits.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::{Congestion, Lookup, Resolver, system_lookup, without_secrets};
use quorate_protocol::{ClusterId, ZONE_NAME_FORM, is_zone_name};

use crate::config::address::with_port;
use crate::config::identity_text::{IdentityText, PemSource};
use crate::config::option_key::OptionKey;
use crate::config::proxy::HttpProxy;
use crate::text::parse;
use crate::text::parse::MILLISECOND;

/// The port of a server without a port in its address.
const PORT_DEFAULT: u16 = 4747;
/// The default port for the gateway in `client.tunnel`.
const GATEWAY_PORT_DEFAULT: u16 = 4750;

/// Says why a verified chain of DER certificates is not that of a broker.
pub(crate) type ChainCheck = dyn Fn(&[&[u8]]) -> Result<(), String> + Send + Sync;

/// What a client requires of a broker's certificate besides its chain and its host name.
#[derive(Clone)]
pub(crate) enum BrokerCheck {
    /// The name `spiffe://CLUSTER/broker/NAME`.
    Uri,
    /// Nothing.
    Host,
    Custom(Arc<ChainCheck>),
}

impl fmt::Debug for BrokerCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Uri => "Uri",
            Self::Host => "Host",
            Self::Custom(_) => "Custom",
        })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct ClientOptions {
    /// `host:port` of each server to connect to first.
    pub(crate) servers: Vec<String>,
    /// `host:port` of a gateway that relays to all brokers.
    pub(crate) tunnel: Option<String>,
    /// Whether `servers` and `tunnel` come from a weaker source than the options that are set next.
    pub(crate) inherits_target: bool,
    /// Whether `tunnel` comes from a weaker source than `servers`.
    pub(crate) inherits_tunnel: bool,
    /// Whether every connection takes the tunnel.
    pub(crate) tcp_only: bool,
    /// The proxy through which the tunnel is opened.
    pub(crate) proxy: Option<HttpProxy>,
    /// A `host:port` that is reached at these addresses, without a lookup.
    pub(crate) fixed_addresses: Option<(String, Vec<std::net::SocketAddr>)>,
    /// The certificates of the CAs that brokers are verified with.
    pub(crate) ca: Option<PemSource>,
    pub(crate) cert: Option<PemSource>,
    pub(crate) key: Option<PemSource>,
    /// The context that the identity comes from, as errors name it.
    pub(crate) identity_origin: Option<Arc<str>>,
    /// The name of the cluster; `None`: the one in this client's certificate, if there is one.
    pub(crate) cluster: Option<String>,
    pub(crate) verify: BrokerCheck,
    /// The only cluster to use.
    pub(crate) cluster_id: Option<ClusterId>,
    /// The id that the context of the identity has learned.
    pub(crate) known_cluster_id: Option<ClusterId>,
    /// The result of comparing a named context with the environment. It takes effect at the start,
    /// because until then the caller may replace the addresses of the environment.
    pub(crate) named_cluster: crate::error::Result<Option<ClusterId>>,
    pub(crate) client_id: String,
    /// Empty: the client reads from leaders.
    pub(crate) zone: String,
    /// Whether opening the client returns before a broker has accepted it.
    pub(crate) connects_lazily: bool,
    pub(crate) hosting: Hosting,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) reconnect_min: Duration,
    pub(crate) reconnect_max: Duration,
    pub(crate) in_flight_bytes_max: usize,
    /// The largest datagram to try. The network may carry less.
    pub(crate) datagram_bytes_max: u16,
    pub(crate) congestion: Congestion,
}

/// Where the tasks of a client run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hosting {
    ClientThread,
    CurrentRuntime,
    /// The current runtime, which runs no application code.
    DedicatedRuntime,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            tunnel: None,
            inherits_target: false,
            inherits_tunnel: false,
            tcp_only: false,
            proxy: None,
            fixed_addresses: None,
            ca: None,
            cert: None,
            key: None,
            identity_origin: None,
            cluster: None,
            verify: BrokerCheck::Uri,
            cluster_id: None,
            known_cluster_id: None,
            named_cluster: Ok(None),
            client_id: String::new(),
            zone: String::new(),
            connects_lazily: false,
            hosting: Hosting::ClientThread,
            connect_timeout: Duration::from_millis(5000),
            request_timeout: Duration::from_millis(5000),
            reconnect_min: Duration::from_millis(200),
            reconnect_max: Duration::from_millis(10_000),
            in_flight_bytes_max: 64 << 20,
            datagram_bytes_max: 16_384,
            congestion: Congestion::default(),
        }
    }
}

impl ClientOptions {
    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new(
            "servers",
            "",
            "brokers to connect to first: `quorate://a:4747,b:4747`; the client finds the others",
        ),
        OptionKey::new(
            "tunnel",
            "",
            "`host:4750` of a gateway with `gateway.tunnel`, or of a TCP load balancer before such gateways: all brokers are reached through it where UDP does not work; it can replace `servers`, and the two are overridden together",
        ),
        OptionKey::new(
            "transport",
            "auto",
            "`auto`: each connection tries UDP, and after 300 ms `tunnel` too; `tcp`: it uses only `tunnel`",
        ),
        OptionKey::new(
            "proxy",
            "",
            "an HTTP proxy through which `tunnel` is reached: `http://USER:PASSWORD@HOST:PORT`, or without user and password; the default port is 80",
        ),
        OptionKey::new(
            "ca_file",
            "",
            "certificates of the CAs that brokers are verified with",
        ),
        OptionKey::new("cert_file", "", "this client's certificate"),
        OptionKey::new("key_file", "", "its private key"),
        OptionKey::new("ca_pem", "", "the text of `ca_file`, instead of that file"),
        OptionKey::new(
            "cert_pem",
            "",
            "the text of `cert_file`, instead of that file; a renewed certificate is kept only in memory",
        ),
        OptionKey::new(
            "key_pem",
            "",
            "the text of `key_file`, instead of that file; errors, logs and commands never show these three texts",
        ),
        OptionKey::new(
            "cluster",
            "",
            "brokers of a cluster with another name are refused; by default the cluster in this client's certificate, if that has a URI `spiffe://CLUSTER/ROLE/NAME`",
        ),
        OptionKey::new(
            "verify",
            "uri",
            "`uri`: a broker's certificate must have the URI `spiffe://CLUSTER/broker/NAME`; `host`: only its chain and its host name are checked",
        ),
        OptionKey::new(
            "cluster_id",
            "",
            "brokers of a cluster with another id are refused; by default the id that the context has learned, or that of the first broker",
        ),
        OptionKey::new(
            "client_id",
            "",
            "a name that brokers show in logs and lists of connections",
        ),
        OptionKey::new(
            "zone",
            "",
            "the zone of this program, as in `node.zone` of the brokers: subscriptions and reads use a replica there if one is in sync",
        ),
        OptionKey::new(
            "connect",
            "eager",
            "`eager`: opening a client fails unless a broker accepts it; `lazy`: it returns at once, and the client connects in the background",
        ),
        OptionKey::new(
            "connect_timeout_ms",
            "5000",
            "how long an attempt to connect may get no answer; a DNS lookup does not count",
        ),
        OptionKey::new(
            "request_timeout_ms",
            "5000",
            "how long a request may take, including retries; for a read, a copy or a large answer, how long it may make no progress",
        ),
        OptionKey::new(
            "reconnect_ms_min",
            "200",
            "the shortest pause between attempts to connect; a third of the time for which they have failed is added",
        ),
        OptionKey::new(
            "reconnect_ms_max",
            "10000",
            "the longest pause between attempts",
        ),
        OptionKey::new(
            "in_flight_bytes_max",
            "64MiB",
            "bytes of messages that all producers together may have accepted and not yet answered",
        ),
        OptionKey::new(
            "datagram_bytes_max",
            "16384",
            "the largest datagram to try; the network may carry less",
        ),
        OptionKey::new(
            "congestion",
            "cubic",
            "congestion control of what this client sends: `cubic`, or `bbr` for a long link that loses packets",
        ),
    ];

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        let wait = |min| parse::duration_from(text, MILLISECOND, Duration::from_millis(min));
        let given = Some(text).filter(|text| !text.is_empty());
        match key {
            "servers" => {
                self.servers = servers(text)?;
                self.named_cluster = Ok(None);
                self.inherits_tunnel |= std::mem::take(&mut self.inherits_target);
            }
            "tunnel" if text.is_empty() => self.tunnel = None,
            "tunnel" => {
                self.tunnel = Some(tunnel(text)?);
                self.named_cluster = Ok(None);
                self.inherits_tunnel = false;
                // The servers of a weaker source may belong to another cluster.
                if std::mem::take(&mut self.inherits_target) {
                    self.servers.clear();
                }
            }
            "transport" => self.tcp_only = parse::word(text, &[("auto", false), ("tcp", true)])?,
            "proxy" => self.proxy = given.map(HttpProxy::parse).transpose()?,
            "ca_file" | "cert_file" | "key_file" => self.set_file(key, PathBuf::from(text))?,
            "ca_pem" | "cert_pem" | "key_pem" => self.set_text(key, text.into()),
            "cluster" => self.cluster = cluster(text)?,
            "verify" => {
                self.verify = if parse::word(text, &[("uri", true), ("host", false)])? {
                    BrokerCheck::Uri
                } else {
                    BrokerCheck::Host
                };
            }
            "cluster_id" => {
                let id = given.map(str::parse);
                self.cluster_id = id
                    .transpose()
                    .map_err(|_| "it takes the UUID that `quorate doctor` shows".to_owned())?;
            }
            "client_id" => self.client_id = text.to_owned(),
            "zone" if text.is_empty() || is_zone_name(text) => self.zone = text.to_owned(),
            "zone" => return Err(format!("the name of a zone is {ZONE_NAME_FORM}")),
            "connect" => {
                self.connects_lazily = parse::word(text, &[("eager", false), ("lazy", true)])?;
            }
            "connect_timeout_ms" => self.connect_timeout = wait(1)?,
            "request_timeout_ms" => self.request_timeout = wait(1)?,
            "reconnect_ms_min" => self.reconnect_min = wait(1)?,
            "reconnect_ms_max" => self.reconnect_max = wait(1)?,
            "in_flight_bytes_max" => {
                self.in_flight_bytes_max = parse::bytes_between(text, 1 << 16, 1 << 40)?;
            }
            "datagram_bytes_max" => {
                let bytes = parse::bytes_between(text, 1200, 16_384)?;
                self.datagram_bytes_max = u16::try_from(bytes).unwrap_or(u16::MAX);
            }
            "congestion" => {
                self.congestion = Congestion::named(text).ok_or("it takes cubic or bbr")?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Looks up names, except that of `fixed_addresses`.
    pub(crate) fn resolver(&self) -> Resolver {
        let fixed = self.fixed_addresses.clone();
        Arc::new(move |name: String| -> Lookup {
            match &fixed {
                Some((server, addresses)) if *server == name => {
                    Box::pin(std::future::ready(Ok(addresses.clone())))
                }
                _ => system_lookup(name),
            }
        })
    }

    /// The host of the first of [`Self::seeds`], by which telemetry names the cluster.
    pub(crate) fn first_host(&self) -> Option<&str> {
        let (host, _port) = self.seeds().first()?.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']))
    }

    /// The addresses to connect to first.
    pub(crate) fn seeds(&self) -> &[String] {
        if self.tcp_only || self.servers.is_empty() {
            return self.tunnel.as_slice();
        }
        &self.servers
    }

    /// The option that has no effect without `client.tunnel`, if that is missing.
    pub(crate) fn option_without_tunnel(&self) -> Option<&'static str> {
        let transport = self.tcp_only.then_some("client.transport");
        let proxy = self.proxy.as_ref().map(|_| "client.proxy");
        transport.or(proxy).filter(|_| self.tunnel.is_none())
    }

    /// Sets one of the identity files: `ca_file`, `cert_file` or `key_file`.
    pub(crate) fn set_file(&mut self, key: &str, path: PathBuf) -> Result<(), String> {
        if quorate_pem::is_content(&path) {
            return Err(format!(
                "it takes the path of a file, not the text of a key or certificate: write the text \
                 to a file that only you can read, and name that, or set client.{}",
                key.replace("_file", "_pem")
            ));
        }
        self.set_source(key, PemSource::File(path));
        Ok(())
    }

    /// Sets `ca_pem`, `cert_pem` or `key_pem`.
    pub(crate) fn set_text(&mut self, key: &str, text: Vec<u8>) {
        self.set_source(key, PemSource::Text(IdentityText::new(text)));
    }

    fn set_source(&mut self, key: &str, source: PemSource) {
        match key {
            "ca_file" | "ca_pem" => self.ca = Some(source),
            "cert_file" | "cert_pem" => self.cert = Some(source),
            _ => self.key = Some(source),
        }
        self.identity_origin = None;
        self.known_cluster_id = None;
    }
}

/// Reads the name of a cluster; `None` if the text is empty.
fn cluster(text: &str) -> Result<Option<String>, String> {
    let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-');
    if text.len() > 128 || !text.bytes().all(allowed) {
        return Err(
            "it takes node.cluster of the brokers: up to 128 of a-z, 0-9, '.', '_' and '-'"
                .to_owned(),
        );
    }
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn tunnel(text: &str) -> Result<String, String> {
    with_port(text, GATEWAY_PORT_DEFAULT).ok_or_else(|| {
        let shown = without_secrets(text);
        format!("`{shown}` is not the address of one gateway; write `host:4750`")
    })
}

/// Reads `quorate://a:4747,b:4747`. Scheme and ports may be omitted.
fn servers(text: &str) -> Result<Vec<String>, String> {
    let list = text
        .strip_prefix("quorate://")
        .unwrap_or(text)
        .trim_end_matches('/');
    let servers: Result<Vec<_>, _> = list
        .split(',')
        .map(str::trim)
        .filter(|server| !server.is_empty())
        .map(server)
        .collect();
    let servers = servers?;
    if servers.is_empty() {
        return Err(format!(
            "`{}` names no server; write `quorate://host:4747`",
            without_secrets(text)
        ));
    }
    Ok(servers)
}

fn server(text: &str) -> Result<String, String> {
    let wrong = || {
        let shown = without_secrets(text);
        format!("`{shown}` is not a server address; write `host:4747`")
    };
    if text.contains("://") || text.contains(char::is_whitespace) {
        return Err(wrong());
    }
    let bare_v6 = text.matches(':').count() > 1 && !text.starts_with('[');
    let (host, port) = if bare_v6 {
        let (address, _zone) = text.split_once('%').unwrap_or((text, ""));
        address.parse::<std::net::Ipv6Addr>().map_err(|_| wrong())?;
        return Ok(format!("[{text}]:{PORT_DEFAULT}"));
    } else if text.ends_with(']') {
        (text, None)
    } else {
        text.rsplit_once(':')
            .map_or((text, None), |(host, port)| (host, Some(port)))
    };
    let port = match port {
        Some(port) => port.parse().map_err(|_| wrong())?,
        None => PORT_DEFAULT,
    };
    if host.is_empty() || port == 0 {
        return Err(wrong());
    }
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ipv6_address_has_several_colons() {
        assert_eq!(server("fe80::1%eth0").unwrap(), "[fe80::1%eth0]:4747");
        let refusal = server("host:7101:7102").unwrap_err();
        assert!(refusal.contains("is not a server address"), "{refusal}");
    }

    #[test]
    fn server_is_read_without_scheme_or_port() {
        assert_eq!(
            servers("quorate://a:1,b"),
            Ok(vec!["a:1".to_owned(), "b:4747".to_owned()])
        );
        assert_eq!(servers("[::1]:9"), Ok(vec!["[::1]:9".to_owned()]));
        assert_eq!(servers("::1"), Ok(vec!["[::1]:4747".to_owned()]));
        assert_eq!(servers("[::1]"), Ok(vec!["[::1]:4747".to_owned()]));
    }

    #[test]
    fn invalid_cluster_or_check_is_refused() {
        let set = |key, text: &str| ClientOptions::default().set(key, text);
        assert_eq!(set("cluster", &"a".repeat(128)), Ok(true));
        assert!(set("cluster", &"a".repeat(129)).is_err());
        assert!(set("cluster", "spiffe://prod").is_err());
        assert!(set("verify", "none").unwrap_err().contains("host"));
    }

    #[test]
    fn invalid_server_is_refused() {
        for text in ["", "quorate://", "http://a", "a:b", "a:0", ":1", "a b"] {
            assert!(servers(text).is_err(), "{text}");
        }
    }
}
