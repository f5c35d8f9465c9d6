//! Loads the configuration: merges all sources, checks them, and returns typed settings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_protocol::BrokerId;

use crate::config::check::Value;
use crate::config::error::ConfigError;
use crate::config::files::{CrlFile, read_text};
use crate::config::gateway::GatewayConfig;
use crate::config::identity::{IdentityRule, NameSource};
use crate::config::merge::{Settings, env_settings, flag_settings};
use crate::config::peers::{PeerList, PeerSeed};
use crate::config::sections::{
    AuditConfig, LimitsConfig, ListenersConfig, LoggingConfig, MetricsConfig, NodeConfig,
    RaftConfig, StorageConfig, TlsFiles,
};
use crate::config::source::SettingSource;
use crate::config::{env_aliases, identity, print, toml_file};

/// The complete configuration of a broker.
#[derive(Clone, Debug)]
pub struct Config {
    /// The identity of this broker.
    pub node: NodeConfig,
    /// The addresses of this broker.
    pub listeners: ListenersConfig,
    /// The files with this broker's certificates and key.
    pub tls: TlsFiles,
    /// The file with revocation lists.
    pub(crate) crl_file: Option<CrlFile>,
    /// Further hosts that this broker's certificate names.
    pub(crate) extra_hosts: Vec<String>,
    /// The directory with the CAs that this broker renews certificates with; `None`: it renews
    /// none.
    pub authority_dir: Option<PathBuf>,
    /// The settings of partition logs and the disk.
    pub storage: StorageConfig,
    /// The settings of Raft.
    pub raft: RaftConfig,
    /// The limits of clients, topics and memory.
    pub limits: LimitsConfig,
    /// The HTTP gateway; `None` if it is off.
    pub gateway: Option<GatewayConfig>,
    /// The settings of the log.
    pub logging: LoggingConfig,
    /// The settings of the audit log.
    pub audit: AuditConfig,
    /// The settings of metrics and traces.
    pub metrics: MetricsConfig,
    /// The brokers of a new cluster; empty: this broker alone. After bootstrap, only their
    /// addresses are used.
    pub peers: Vec<PeerSeed>,
    /// The `[[identity]]` rules, in order.
    pub(crate) identity: Vec<IdentityRule>,
    pub(super) peer_list: PeerList,
    pub(super) settings: Settings,
}

impl Config {
    /// Merges default < file < environment < flags, and checks all of them.
    ///
    /// `variables` is the whole environment. `QUORATE_SECTION__KEY` sets a key. A few names of
    /// other servers, such as `PORT`, are read too, but a file overrides them. Each flag is
    /// (`section.key`, value).
    ///
    /// # Errors
    /// All problems at once, in the order file, environment, flags, missing keys, conflicts between
    /// keys.
    pub fn load(
        file: Option<&Path>,
        variables: impl IntoIterator<Item = (String, String)>,
        flags: &[(String, String)],
    ) -> Result<Self, Vec<ConfigError>> {
        let mut errors = Vec::new();
        let variables: Vec<_> = variables.into_iter().collect();
        let mut raw = Vec::new();
        let mut peers = Vec::new();
        let mut rules = Vec::new();
        if let Some(path) = file {
            let shown = path.display().to_string();
            match read_text(path) {
                Ok(text) => {
                    let contents = toml_file::contents(&shown, &text, &mut errors);
                    raw.extend(contents.settings);
                    peers = contents.peers;
                    rules = contents.identity;
                }
                Err(reason) => errors.push(ConfigError::Unreadable {
                    path: shown,
                    reason: reason.to_string(),
                }),
            }
        }
        raw.extend(env_settings(variables.iter().cloned()));
        raw.extend(flag_settings(flags));
        raw.extend(env_aliases::settings(&variables, &raw, &mut errors));
        let settings = Settings::merge(raw, &mut errors);
        let peers = PeerList::check(peers, &mut errors);
        let rules = identity::check(&rules, &mut errors);
        if !errors.is_empty() {
            return Err(errors);
        }
        let config = Self::from_settings(settings, peers, rules);
        let conflicts = config.conflicts();
        if conflicts.is_empty() {
            Ok(config)
        } else {
            Err(conflicts)
        }
    }

    /// Uses so many threads unless `node.threads` is set. Without this call the default is one, so
    /// that a simulated or embedded broker does not depend on the cores of its machine.
    #[must_use]
    pub fn with_default_threads(mut self, threads: usize) -> Self {
        self.settings
            .derive("node.threads", Value::Number(threads as u64));
        self.node.threads = NodeConfig::read(&self.settings).threads;
        self
    }

    /// The address of each broker in `peers`.
    pub(crate) fn peer_addresses(&self) -> BTreeMap<BrokerId, String> {
        let peers = self.peers.iter();
        peers.map(|peer| (peer.id, peer.address.clone())).collect()
    }

    /// The effective configuration as TOML, each line with its source.
    #[must_use]
    pub fn print(&self) -> String {
        print::toml(&self.settings, &self.peer_list) + &identity::toml(&self.identity)
    }

    /// The effective configuration as one JSON object:
    /// `{"raft.tick_ms":{"value":50,"source":"default"}}`.
    #[must_use]
    pub fn print_json(&self) -> String {
        print::json(&self.settings, &self.peer_list, &self.identity)
    }

    /// The source of a key's value, for messages about it.
    #[must_use]
    pub fn source(&self, key: &str) -> Option<&SettingSource> {
        self.settings.get(key).map(|setting| &setting.source)
    }

    pub(super) fn from_settings(
        mut settings: Settings,
        peer_list: PeerList,
        mut identity: Vec<IdentityRule>,
    ) -> Self {
        let id: u16 = settings.narrow("node.id");
        settings.derive("node.name", Value::Text(format!("broker-{id}")));
        for rule in identity
            .iter_mut()
            .filter(|rule| rule.from == NameSource::CommonName)
        {
            let keys = ["tls.peer_ca_file", "tls.client_ca_file"];
            rule.trusted_files = keys.map(|key| (key, settings.text(key).into())).into();
        }

        let crl_file = settings.optional_text("tls.crl_file");
        let extra_hosts = settings.optional_text("tls.extra_hosts").into_iter();
        let extra_hosts = extra_hosts.flat_map(|hosts| hosts.split(','));
        Self {
            node: NodeConfig::read(&settings),
            listeners: ListenersConfig::read(&settings),
            tls: TlsFiles::from_settings(&settings),
            crl_file: crl_file.map(|path| CrlFile(path.into())),
            extra_hosts: extra_hosts.map(|host| host.trim().to_owned()).collect(),
            authority_dir: settings.optional_text("authority.dir").map(PathBuf::from),
            storage: StorageConfig::read(&settings),
            raft: RaftConfig::read(&settings),
            limits: LimitsConfig::read(&settings),
            gateway: GatewayConfig::from_settings(&settings),
            logging: LoggingConfig::read(&settings),
            audit: AuditConfig::read(&settings),
            metrics: MetricsConfig::read(&settings),
            peers: peer_list.seeds(),
            identity,
            peer_list,
            settings,
        }
    }

    /// Whether there are `[[identity]]` rules.
    #[must_use]
    pub const fn has_identity_rules(&self) -> bool {
        !self.identity.is_empty()
    }

    /// Whether an `[[identity]]` rule is for tokens.
    #[must_use]
    pub fn has_jwt_rules(&self) -> bool {
        let mut rules = self.identity.iter();
        rules.any(|rule| matches!(rule.from, NameSource::Claim(_)))
    }

    /// Where the `[[identity]]` rule with this number, from 1, is written.
    #[must_use]
    pub fn rule_source(&self, number: usize) -> Option<&SettingSource> {
        Some(&self.identity.get(number.checked_sub(1)?)?.source)
    }

    /// The violated rules between keys.
    fn conflicts(&self) -> Vec<ConfigError> {
        let raft = &self.raft;
        let mut sources = self.identity.iter().map(|rule| &rule.from);
        let rules = [
            (
                raft.heartbeat
                    .as_micros()
                    .is_multiple_of(raft.tick.as_micros()),
                "raft.heartbeat_ms",
                "it must be a multiple of raft.tick_ms",
            ),
            (
                raft.election_min >= raft.heartbeat * 3,
                "raft.election_ms_min",
                "it must be at least 3 times raft.heartbeat_ms",
            ),
            (
                raft.election_max >= raft.election_min + raft.tick * 2,
                "raft.election_ms_max",
                "it must be at least raft.election_ms_min plus 2 times raft.tick_ms",
            ),
            (
                self.limits.batch_bytes_max >= self.limits.record_bytes_max,
                "limits.batch_bytes_max",
                "it must be at least limits.record_bytes_max",
            ),
            (
                self.storage.disk_stop_percent <= self.storage.disk_warn_percent,
                "storage.disk_stop_percent",
                "it must be at most storage.disk_warn_percent",
            ),
            (
                reachable(self.listeners.client, &self.listeners.advertise_client),
                "listeners.client",
                "a wildcard address needs listeners.advertise_client: HOST:PORT as clients reach it",
            ),
            (
                reachable(self.listeners.peer, &self.listeners.advertise_peer),
                "listeners.peer",
                "a wildcard address needs listeners.advertise_peer: HOST:PORT as brokers reach it",
            ),
            (
                self.authority_dir.is_none()
                    || self.identity.is_empty()
                    || sources.any(|from| *from == NameSource::Quorate),
                "authority.dir",
                "the certificates that it issues need an [[identity]] rule with from = \"quorate\"",
            ),
        ];
        let broken = rules.into_iter().filter(|(holds, ..)| !holds);
        let between_keys = broken.filter_map(|(_, path, reason)| self.conflict(path, reason));
        let between_keys = between_keys.chain(self.jwt_conflict());
        let peers = self.peer_list.conflict(self.node.id, &self.node.name);
        between_keys.chain(peers).collect()
    }

    pub(super) fn conflict(&self, path: &str, reason: &str) -> Option<ConfigError> {
        let setting = self.settings.get(path)?;
        Some(ConfigError::Conflict {
            key: path.to_owned(),
            value: print::value(path, &setting.value).to_string(),
            source_of: setting.source.clone(),
            reason: reason.to_owned(),
        })
    }
}

/// Whether others can connect: a wildcard address needs an advertised one.
fn reachable(bound: SocketAddr, advertised: &Option<String>) -> bool {
    !bound.ip().is_unspecified() || advertised.is_some()
}
