//! The `[[peers]]` of the configuration file: the brokers that bootstrap a new cluster, and their
//! addresses afterwards.
//!
//! Only the file can set them. Environment and flags do not change them.

use std::collections::BTreeSet;

use quorate_protocol::BrokerId;

use crate::config::check::{Value, check_form};
use crate::config::error::ConfigError;
use crate::config::key::Form;
use crate::config::raw::RawSetting;
use crate::config::source::SettingSource;
use crate::config::value::{PrintedValue, Unit};

/// Maximum number of brokers of a cluster.
const PEERS_MAX: usize = 64;
const ID: Form = Form::Number {
    unit: Unit::One,
    min: 1,
    max: 65_535,
};

/// The required fields of each entry: name, form, example and description.
pub(crate) const FIELDS: [(&str, Form, &str, &str); 3] = [
    ("id", ID, "1", "The broker's node.id."),
    (
        "name",
        Form::Name,
        "\"broker-1\"",
        "The broker's node.name.",
    ),
    (
        "addr",
        Form::HostPort,
        "\"broker-1.example.org:4748\"",
        "The address that other brokers connect to: the broker's listeners.advertise_peer.",
    ),
];

/// One of the brokers of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSeed {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's name.
    pub name: String,
    /// The address that other brokers connect to: `HOST:PORT`.
    pub address: String,
}

/// One `[[peers]]` before it is checked.
#[derive(Debug)]
pub(crate) struct RawPeer {
    pub(crate) fields: Vec<RawSetting>,
    pub(crate) source: SettingSource,
}

/// The checked entries, each with its source.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerList(Vec<(PeerSeed, SettingSource)>);

impl PeerList {
    /// Checks each entry, and that no two entries have a field in common.
    pub(crate) fn check(raw: Vec<RawPeer>, errors: &mut Vec<ConfigError>) -> Self {
        if let Some(beyond) = raw.get(PEERS_MAX) {
            let reason = format!("a cluster has at most {PEERS_MAX} brokers");
            errors.push(refused(&beyond.source, reason));
        }
        let mut peers = Self::default();
        for peer in raw.into_iter().take(PEERS_MAX) {
            let source = peer.source.clone();
            if let Some(seed) = seed(peer, errors) {
                peers.0.push((seed, source));
            }
        }
        peers.refuse_duplicates(errors);
        peers
    }

    /// The brokers, in the order of the file.
    pub(crate) fn seeds(&self) -> Vec<PeerSeed> {
        self.0.iter().map(|(seed, _)| seed.clone()).collect()
    }

    /// Checks that the entry of this broker has the id and name of the `[node]` section.
    pub(crate) fn conflict(&self, id: BrokerId, name: &str) -> Option<ConfigError> {
        let other_name =
            |(seed, _): &&(PeerSeed, SettingSource)| seed.id == id && seed.name != name;
        let other_id = |(seed, _): &&(PeerSeed, SettingSource)| seed.id != id && seed.name == name;
        if let Some((seed, source)) = self.0.iter().find(other_name) {
            let given = &seed.name;
            let reason = format!("broker {id} is `{given}` here, but its node.name is `{name}`");
            return Some(refused(source, reason));
        }
        let (seed, source) = self.0.iter().find(other_id)?;
        let given = seed.id;
        let reason = format!("`{name}` is broker {given} here, but its node.id is {id}");
        Some(refused(source, reason))
    }

    /// The entries as TOML.
    pub(crate) fn toml(&self) -> String {
        let entry = |(seed, source): &(PeerSeed, SettingSource)| {
            let name = PrintedValue::Text(seed.name.clone());
            let address = PrintedValue::Text(seed.address.clone());
            format!(
                "\n[[peers]] # {source}\nid = {}\nname = {name}\naddr = {address}\n",
                seed.id
            )
        };
        self.0.iter().map(entry).collect()
    }

    /// The entries as a member of a JSON object; `None` if there are none.
    pub(crate) fn json(&self) -> Option<String> {
        let (_, first) = self.0.first()?;
        let entry = |(seed, _): &(PeerSeed, SettingSource)| {
            let name = PrintedValue::Text(seed.name.clone());
            let address = PrintedValue::Text(seed.address.clone());
            format!("{{\"id\":{},\"name\":{name},\"addr\":{address}}}", seed.id)
        };
        let entries: Vec<_> = self.0.iter().map(entry).collect();
        let source = PrintedValue::Text(first.to_string());
        Some(format!(
            "\"peers\":{{\"value\":[{}],\"source\":{source}}}",
            entries.join(",")
        ))
    }

    fn refuse_duplicates(&self, errors: &mut Vec<ConfigError>) {
        let mut known = BTreeSet::new();
        for (seed, source) in &self.0 {
            for (field, value) in [
                ("id", seed.id.to_string()),
                ("name", seed.name.clone()),
                ("addr", seed.address.clone()),
            ] {
                if !known.insert((field, value.clone())) {
                    let reason = format!("two brokers have the {field} {value}");
                    errors.push(refused(source, reason));
                }
            }
        }
    }
}

fn refused(source: &SettingSource, reason: String) -> ConfigError {
    ConfigError::Peer {
        source_of: source.clone(),
        reason,
    }
}

fn seed(peer: RawPeer, errors: &mut Vec<ConfigError>) -> Option<PeerSeed> {
    let mut number = None;
    let mut texts = [None, None];
    let before = errors.len();
    for entry in &peer.fields {
        let Some((index, (_, form, ..))) = field(&entry.key) else {
            let shown: String = entry.key.chars().take(64).collect();
            let reason = format!("`{shown}` is not one of its keys id, name and addr");
            errors.push(refused(&entry.source, reason));
            continue;
        };
        match check_form(&with_full_key(entry), *form) {
            Ok(Value::Number(id)) => number = u16::try_from(id).ok(),
            Ok(Value::Text(text)) => {
                if let Some(slot) = texts.get_mut(index.saturating_sub(1)) {
                    *slot = Some(text);
                }
            }
            Err(error) => errors.push(error),
        }
    }
    for (name, _, example, _) in &FIELDS {
        if !peer.fields.iter().any(|entry| entry.key == *name) {
            let reason = format!("`{name}` is not set: add `{name} = {example}`");
            errors.push(refused(&peer.source, reason));
        }
    }
    if errors.len() > before {
        return None;
    }
    let [name, address] = texts;
    Some(PeerSeed {
        id: BrokerId::new(number?),
        name: name?,
        address: address?,
    })
}

type Field = (&'static str, Form, &'static str, &'static str);

fn field(name: &str) -> Option<(usize, &'static Field)> {
    let mut fields = FIELDS.iter().enumerate();
    fields.find(|(_, (known, ..))| *known == name)
}

/// The field with the key that error messages show.
fn with_full_key(entry: &RawSetting) -> RawSetting {
    RawSetting {
        key: format!("peers.{}", entry.key),
        ..entry.clone()
    }
}
