//! The id and the brokers of a cluster, as the `quorate` command has last seen them.
//!
//! They have a file of their own, because people edit the contexts file while commands run.

use std::path::Path;

use quorate_protocol::ClusterId;
use toml::de::DeTable;

/// What is known about the cluster of a context, or of a directory that `quorate join` wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownCluster {
    /// The settings with which this was learned.
    pub learnt_with: String,
    /// The cluster's id.
    pub id: Option<ClusterId>,
    /// `host:port` of its brokers.
    pub brokers: Vec<String>,
}

impl KnownCluster {
    /// Reads the file. Nothing is known if it is missing or damaged, or was learned with other
    /// settings.
    #[must_use]
    pub fn read(file: &Path, learnt_with: &str) -> Self {
        let text = quorate_pem::read_text_file(file).unwrap_or_default();
        let table = DeTable::parse(&text).ok();
        let value = |key: &str| table.as_ref()?.get_ref().get(key)?.get_ref().as_str();
        let counts = value("learnt_with") == Some(learnt_with);
        let value = |key: &str| value(key).filter(|_| counts).unwrap_or_default();
        let brokers = value("brokers").split_terminator(',');
        Self {
            learnt_with: learnt_with.to_owned(),
            id: value("id").parse().ok(),
            brokers: brokers.map(str::to_owned).collect(),
        }
    }

    /// The keys and values of the file.
    #[must_use]
    pub fn entries(&self) -> [(&'static str, String); 3] {
        [
            ("learnt_with", self.learnt_with.clone()),
            ("id", self.id.map(|id| id.to_string()).unwrap_or_default()),
            ("brokers", self.brokers.join(",")),
        ]
    }

    /// Adds the brokers that the list lacks.
    pub fn extend(&self, servers: &mut Vec<String>) {
        for broker in &self.brokers {
            if !servers.contains(broker) {
                servers.push(broker.clone());
            }
        }
    }
}
