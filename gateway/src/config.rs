//! The configuration of a gateway.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Everything a gateway needs to know before it starts.
#[derive(Clone)]
pub struct Config {
    /// The address to listen on; port 0 takes a free port.
    pub listen: SocketAddr,
    /// PEM text of the gateway's certificate, followed by its issuers.
    pub certificate: Vec<u8>,
    /// PEM text of the certificate's private key.
    pub key: Vec<u8>,
    /// PEM text of the CAs that may issue client certificates.
    pub client_ca: Vec<u8>,
    /// The cluster's name.
    pub cluster: String,
    /// The bearer token file: lines of `SHA256HEX ROLE/NAME [SECONDS]`. SECONDS since the Unix
    /// epoch is the last moment the token is valid.
    pub tokens_file: Option<PathBuf>,
    /// The directory of one-time login links for browsers.
    pub login_dir: Option<PathBuf>,
    /// Other web origins that may call the gateway, such as `https://app.example.org`.
    pub cors_origins: Vec<String>,
    /// Whether topics created by `POST /topics` keep their records in memory only.
    pub topics_in_memory: bool,
    /// Limits on what callers may use.
    pub limits: Limits,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("listen", &self.listen)
            .field("cluster", &self.cluster)
            .field("tokens_file", &self.tokens_file)
            .field("login_dir", &self.login_dir)
            .field("cors_origins", &self.cors_origins)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// Limits on what callers may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Open connections.
    pub connections_max: u32,
    /// Requests per second of one principal; `None`: unlimited.
    pub requests_per_second_max: Option<u32>,
    /// Bytes of a request's body.
    pub body_bytes_max: usize,
    /// Live subscribers of one topic; `None`: unlimited.
    pub subscribers_per_topic_max: Option<u32>,
    /// Messages that may wait for one subscriber.
    pub subscriber_queue_messages_max: u32,
    /// Bytes that may wait for one subscriber.
    pub subscriber_queue_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            requests_per_second_max: None,
            body_bytes_max: 4 << 20,
            subscribers_per_topic_max: None,
            subscriber_queue_messages_max: 100,
            subscriber_queue_bytes_max: 1 << 20,
        }
    }
}
