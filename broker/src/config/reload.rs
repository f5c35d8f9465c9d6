//! Configuration reload: which changed settings a running broker applies, and which need a restart.

use std::pin::Pin;

use crate::config::identity;
use crate::config::key::KEYS;
use crate::config::load::Config;

/// The settings that apply without a restart.
pub(crate) const LIVE_KEYS: [&str; 12] = [
    "limits.connections_max",
    "limits.connections_per_principal_max",
    "limits.connections_per_address_max",
    "limits.session_age_h_max",
    "limits.streams_per_connection_max",
    "limits.producer_credit_bytes",
    "limits.connection_credit_bytes",
    "limits.partitions_per_topic_max",
    "limits.partitions_max",
    "limits.topics_max",
    "limits.auto_create_partitions",
    "logging.level",
];

/// What a running broker did with its changed settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReloadReport {
    /// Settings that are in use now.
    pub applied: Vec<String>,
    /// Settings that take effect at the next restart.
    pub needs_restart: Vec<String>,
}

/// Reads the configuration of a running broker again.
pub trait ConfigSource: Send + Sync {
    /// Reads and checks the configuration.
    ///
    /// # Errors
    /// All problems, for an operator.
    fn read(&self) -> Result<Config, String>;

    /// The broker uses this configuration from now on.
    fn applied(&self, config: &Config);

    /// Checks that the broker could start again with what is on the disk now. The error has the
    /// problems, for an operator. The future runs on the broker's thread and must not block it. By
    /// default, only the configuration is read.
    fn check_start(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> {
        Box::pin(std::future::ready(self.read().map(drop)))
    }
}

impl Config {
    /// Applies the changed settings that apply without a restart.
    pub(crate) fn reload(&mut self, new: &Self) -> ReloadReport {
        let mut report = ReloadReport::default();
        let mut settings = self.settings.clone();
        for path in KEYS.iter().map(|key| key.path()) {
            let value = |config: &Self| config.settings.get(&path).map(|found| found.value.clone());
            if value(self) == value(new) {
                continue;
            }
            if LIVE_KEYS.contains(&path.as_str()) {
                settings.copy(&path, &new.settings);
                report.applied.push(path);
            } else {
                report.needs_restart.push(path);
            }
        }
        if self.peers != new.peers {
            report.needs_restart.push("peers".to_owned());
        }
        if !identity::are_equal(&self.identity, &new.identity) {
            report.applied.push("identity".to_owned());
        }
        *self = Self::from_settings(settings, self.peer_list.clone(), new.identity.clone());
        report
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::BrokerId;

    use super::*;
    use crate::config::key::Key;
    use crate::config::peers::PeerSeed;

    fn config(flags: &[(&str, &str)]) -> Config {
        let required = [
            ("node.id", "3"),
            ("node.cluster", "prod"),
            ("tls.peer_ca_file", "/c/ca.pem"),
            ("tls.client_ca_file", "/c/client-ca.pem"),
            ("tls.cert_file", "/c/cert.pem"),
            ("tls.key_file", "/c/key.pem"),
            ("listeners.client", "127.0.0.1:0"),
            ("listeners.peer", "127.0.0.1:0"),
        ];
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let flags: Vec<_> = required.iter().chain(flags).map(pair).collect();
        Config::load(None, [], &flags).unwrap()
    }

    #[test]
    fn live_settings_apply_and_others_wait_for_a_restart() {
        for key in LIVE_KEYS {
            assert!(Key::find(key).is_some(), "{key}");
        }
        let mut running = config(&[("limits.topics_max", "7")]);
        let changed = [("limits.connections_max", "5"), ("raft.tick_ms", "20")];
        let new = config(&changed);
        let report = running.reload(&new);
        assert_eq!(
            report.applied,
            ["limits.connections_max", "limits.topics_max"]
        );
        assert_eq!(report.needs_restart, ["raft.tick_ms"]);
        assert_eq!(running.limits.connections_max, 5);
        assert_eq!(running.limits.topics_max, 10_000);
        assert_eq!(running.raft, config(&[]).raft);
        let mut moved = new.clone();
        moved.peers.push(PeerSeed {
            id: BrokerId::new(4),
            name: "broker-4".to_owned(),
            address: "10.0.0.4:4748".into(),
        });
        let report_of_peers = running.reload(&moved);
        assert_eq!(report_of_peers.needs_restart, ["raft.tick_ms", "peers"]);
        let again = running.reload(&new);
        assert!(again.applied.is_empty());
        assert_eq!(again.needs_restart, report.needs_restart);
    }
}
