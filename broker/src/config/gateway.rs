//! The settings of the HTTP gateway, which runs in the process of the broker.

use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_protocol::ByteSize;

use crate::config::merge::Settings;

/// The settings of the HTTP gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// The address the gateway listens on.
    pub listen: SocketAddr,
    /// The gateway's certificate.
    pub cert_file: PathBuf,
    /// The gateway's private key.
    pub key_file: PathBuf,
    /// The file with the hashes of bearer tokens.
    pub tokens_file: Option<PathBuf>,
    /// The directory with the one-time login links for browsers.
    pub login_dir: Option<PathBuf>,
    /// Whether the TLS handshake of HTTPS asks for a client certificate.
    pub client_certificates: bool,
    /// Other origins whose web pages may call the gateway.
    pub cors_origins: Vec<String>,
    /// Open connections.
    pub connections_max: u32,
    /// Requests of a principal per second; `None`: no limit.
    pub requests_per_second_max: Option<u32>,
    /// The largest request body.
    pub body_bytes_max: ByteSize,
    /// Whether topics created by `POST /topics` keep their records in memory only.
    pub topics_in_memory: bool,
    /// Live subscribers of a topic at this gateway; `None`: no limit.
    pub subscribers_per_topic_max: Option<u32>,
    /// Messages in the queue of one subscriber.
    pub subscriber_queue_messages_max: u32,
    /// Bytes in the queue of one subscriber.
    pub subscriber_queue_bytes_max: ByteSize,
    /// The limits of tunnels; `None`: the gateway accepts none.
    pub tunnel: Option<TunnelConfig>,
}

/// The limits of the tunnels that a gateway relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TunnelConfig {
    /// Open tunnels of one principal.
    pub per_principal_max: u32,
    /// New tunnels per second.
    pub handshakes_per_second_max: u32,
}

impl GatewayConfig {
    /// `None` unless the gateway has an address to listen on.
    pub(crate) fn from_settings(settings: &Settings) -> Option<Self> {
        let text = |path: &str| settings.optional_text(path);
        let or =
            |path: &str, other: &str| text(path).unwrap_or_else(|| settings.text(other)).into();
        let origins = text("gateway.cors_origins").unwrap_or_default();
        Some(Self {
            listen: text("gateway.listen")?.parse().ok()?,
            cert_file: or("gateway.cert_file", "tls.cert_file"),
            key_file: or("gateway.key_file", "tls.key_file"),
            tokens_file: text("gateway.tokens_file").map(PathBuf::from),
            login_dir: text("gateway.login_dir").map(PathBuf::from),
            client_certificates: settings.text("gateway.client_certificates") == "true",
            cors_origins: origins
                .split(',')
                .map(|origin| origin.trim().to_owned())
                .filter(|origin| !origin.is_empty())
                .collect(),
            tunnel: (settings.text("gateway.tunnel") == "true").then(|| TunnelConfig {
                per_principal_max: settings.narrow("gateway.tunnels_per_principal_max"),
                handshakes_per_second_max: settings
                    .narrow("gateway.tunnel_handshakes_per_second_max"),
            }),
            connections_max: settings.narrow("gateway.connections_max"),
            requests_per_second_max: settings.nonzero("gateway.requests_per_second_max"),
            body_bytes_max: settings.size("gateway.body_bytes_max"),
            topics_in_memory: settings.text("gateway.topic_storage") == "memory",
            subscribers_per_topic_max: settings.nonzero("gateway.subscribers_per_topic_max"),
            subscriber_queue_messages_max: settings.narrow("gateway.subscriber_queue_messages_max"),
            subscriber_queue_bytes_max: settings.size("gateway.subscriber_queue_bytes_max"),
        })
    }
}
